"""`demi races` with little time, with mistakes in its command, and under the limits of a process."""

import json
import sys

import pytest
from test_races import Project

from demi.core.errors import ExitCode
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
