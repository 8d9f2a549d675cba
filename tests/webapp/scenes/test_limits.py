"""`demi races` with little time, with mistakes in its command, and under the limits of a process."""

import json
import resource
import sys

import pytest
from test_races import Project, library

from demi.core.errors import ExitCode
from demi.core.exhaustion import name_exhausted
from demi.webapp.scenes import handover, racing_time
from demi.webapp.scenes.messages import RaceOptions, SceneReport

PYTEST = sys.executable, "-m", "pytest"


def summary_of(done):
    return json.loads(done.stdout.splitlines()[-1])


def test_only_racing_uses_up_the_time(monkeypatch):
    now = [0.0]
    monkeypatch.setattr(racing_time, "monotonic", lambda: now[0])
    time, report = racing_time.RacingTime(RaceOptions(max_time=10, seconds_spent=1)), SceneReport()
    now[0] += 3600  # the tests
    with time.running(report):
        now[0] += 4
        assert (time.seconds_left(), time.cuts_off("POST /a", report, True)) == (5, False)
    now[0] += 3600
    with time.running(report):
        now[0] += 5
        assert time.cuts_off("POST /b", report, True)
    assert (report.seconds, report.is_out_of_time) == (9, True)
    assert [(skip.operation, skip.is_failure) for skip in report.skips] == [("POST /b", True)]


def test_runners_in_a_row_share_the_time(tmp_path, monkeypatch):
    monkeypatch.setenv(handover.VARIABLE, str(tmp_path))
    assert handover.seconds_spent() == 0
    for seconds in (3, 4):
        handover.hand_over(handover.RunnerReport(SceneReport(seconds=seconds)))
    assert handover.seconds_spent() == 7


@pytest.mark.slow
def test_what_the_time_leaves_out_is_counted_and_the_tests_go_on(tmp_path):
    done = Project("door", tmp_path).demi(
        "--json", "races", "--max-time", "0.000001s", "--", *PYTEST
    )
    summary = summary_of(done)
    assert (done.returncode, summary["limit"], summary["raced"]) == (
        ExitCode.NOTHING,
        "max_time",
        [],
    )
    assert [*summary["skipped"]] == ["PUT /sign", "POST /open"]
    assert "2 operations not raced" in summary["why"]
    assert "--max-time" in summary["remedy"]
    assert "2 passed" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "named"),
    [
        ("check_broken.py", "cannot collect check_broken.py"),
        ("check_dor.py", "not found: check_dor.py"),
    ],
)
def test_a_wrapper_cannot_swallow_tests_that_did_not_run(tmp_path, first, named):
    project = Project("door", tmp_path, FIXED="1")
    project.environment.pop("PYTEST_ADDOPTS")
    (project.folder / "check_broken.py").write_text("import no_such_module\n")
    runner = " ".join(PYTEST)
    script = f"{runner} {first}; {runner} --ignore check_broken.py -k pin"
    done = project.demi("--json", "races", "--", "sh", "-c", script)
    summary = summary_of(done)
    assert (done.returncode, summary["raced"]) == (ExitCode.USAGE, ["POST /open"])
    assert [named in error for error in summary["errors"]] == [True]


@pytest.mark.slow
def test_a_mistyped_name_is_an_error_under_djangos_runner(tmp_path):
    command = sys.executable, "manage.py", "test", "library.check_veiws"
    done = library(tmp_path).demi("--json", "races", "--", *command)
    assert (done.returncode, summary_of(done)["errors"]) == (
        ExitCode.USAGE,
        ["Django's runner cannot load check_veiws"],
    )


@pytest.mark.parametrize(
    ("error", "may_be_lock", "named"),
    [
        ("OSError: [Errno 24] Too many open files", True, "`ulimit -n` is 2048"),
        ("OperationalError: disk I/O error", True, "`ulimit -f` is 2"),
        ("MemoryError: ", True, "`ulimit -v` is 2"),
        ("BlockingIOError(11, 'Resource temporarily unavailable')", False, "`ulimit -u` is 2048"),
        ("BlockingIOError: [Errno 11] Resource temporarily unavailable", True, ""),
        ("IntegrityError: UNIQUE constraint failed", True, ""),
    ],
)
def test_the_limit_behind_an_error_is_named(monkeypatch, error, may_be_lock, named):
    def limit(kind):
        return (resource.RLIM_INFINITY if kind == resource.RLIMIT_DATA else 2048,) * 2

    monkeypatch.setattr(resource, "getrlimit", limit)
    assert name_exhausted(error, may_be_lock) == named


@pytest.mark.slow
def test_a_request_that_runs_into_a_limit_is_neither_a_finding_nor_passed(tmp_path):
    project = Project("door", tmp_path, FIXED="1")
    (file,) = project.folder.glob("check_*.py")
    # Only a repetition sees the words that it is about to write.
    leak = """    while sql("select words from sign") == [(request.json["words"],)]:
        OPEN.extend(open(os.devnull) for _ in range(1000))
"""
    project.edit(file.name, "def replace_sign():\n", f"def replace_sign():\n{leak}")
    project.edit(file.name, "app = Flask", "OPEN = []\napp = Flask")
    command = "-m", "demi", "--json", "races", "--", *PYTEST
    done = project.run(*command, wrap=lambda words: ["sh", "-c", 'ulimit -n 200; "$@"', "", *words])
    summary = summary_of(done)
    assert (done.returncode, summary["raced"]) == (ExitCode.NOTHING, ["POST /open"])
    assert "`ulimit -n` is 200" in summary["skipped"]["PUT /sign"]


@pytest.mark.slow
@pytest.mark.needs("redis")
def test_a_limit_that_stops_the_proxies_is_no_internal_error(tmp_path):
    command = "-m", "demi", "races", "--with", "redis", "--", "true"
    done = Project("door", tmp_path).run(
        *command, wrap=lambda words: ["sh", "-c", 'ulimit -n 10; "$@"', "", *words]
    )
    assert (done.returncode, "ulimit -" in done.stdout + done.stderr) == (ExitCode.USAGE, True)


@pytest.mark.slow
def test_a_library_that_does_not_fit_is_named_and_the_tests_still_pass(tmp_path):
    project = Project("door", tmp_path)
    (project.folder / "sqlalchemy.py").write_text(
        "__version__ = '1.3.24'\nclass engine:\n    class Connection: ...\n"
    )
    (project.folder / "conftest.py").write_text("import sqlalchemy\n")
    done = project.demi("--json", "races", "--", *PYTEST)
    summary = summary_of(done)
    assert (done.returncode, summary["raced"]) == (ExitCode.USAGE, [])
    assert summary["errors"] == [
        "demi cannot race with sqlalchemy 1.3.24: it needs version 1.4 or later"
    ]
    assert "2 passed" in done.stderr
