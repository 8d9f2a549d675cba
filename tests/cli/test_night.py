"""A long search of a cluster loses nothing, keeps bugs apart, and says what it never reached."""

import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from demi.store.database import open_store
from demi.store.finding_code import load_code
from demi.store.findings import findings
from demi.store.originals import list_originals

from .conftest import ENVIRONMENT, TIMEOUT

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


@pytest.fixture(autouse=True)
def _programs(demi):
    shutil.copytree(Path(__file__).with_name("night"), demi.folder, dirs_exist_ok=True)


def edit(demi, name, old, new):
    text = (demi.folder / name).read_text()
    assert old in text
    demi.write(name, text.replace(old, new))


def stored(demi):
    with open_store(demi.folder / ".demi") as store:
        return findings(store)


def forget_on_restart(demi):
    edit(demi, "server.py", '"a+"', '"w+"')


def signal_in(demi, module, function, statement):
    """Make the command line of a demi that signals itself in place of calling a function."""
    demi.write(
        "signalling.py",
        f"import os, signal, time, {module} as module\nfrom demi.cli.main import run\n"
        f"def send(*a, **k):\n    {statement}\n    time.sleep({TIMEOUT})\n"
        f"module.{function} = send\nsignal.signal(signal.SIGINT, signal.default_int_handler)\nrun()\n",
    )

    def run(*words):
        command = [sys.executable, "signalling.py", *map(str, words)]
        return subprocess.run(
            command, cwd=demi.folder, env=ENVIRONMENT, capture_output=True, text=True, check=False
        )

    return run


def test_a_search_that_is_killed_while_minimizing_has_its_finding_and_resumes(demi):
    forget_on_restart(demi)
    search = "fuzz", "odd.py", "--seed", 1, "--each", "-n", 3, "-j", 1
    killing = signal_in(
        demi, "demi.engine.searching.findings", "_minimize", "os.kill(os.getpid(), 9)"
    )
    assert killing(*search).returncode == -signal.SIGKILL
    (entered,) = stored(demi)
    assert entered.trace.is_file() and len(demi.traces()) == 1
    resumed = demi(*search, "--resume", "--json")
    assert (resumed.code, resumed.last("summary")["runs"]) == (1, 3)
    found = stored(demi)
    assert found[0].id == entered.id and list_originals(found[0])
    assert sum(one.seen for one in found) == sum(resumed.last("summary")["others"].values())
    for folder in ".demi", "traces":
        tests = re.findall(r'name="finding (\d+)', demi("export", folder, "--to", "junit").out)
        assert sorted(map(int, tests)) == [one.id for one in found]


def test_a_resumed_search_takes_up_a_possible_violation_that_was_postponed(demi):
    with (demi.folder / "odd.py").open("a") as file:
        file.write(
            "from demi.engine.searching import collector\ncollector.POSTPONED_EVENTS = 1\n"
            "import demi.fuzzer.run\ndemi.fuzzer.run.SETTLED_SECONDS = 0\n"
            "@target.invariant\ndef stays_up(view):\n"
            "    return demi.Detail(('n1',), 'down', condition='it must') if view.faults else None\n"
        )
    search = "fuzz", "odd.py", "--seed", 1, "--each", "-j", 1
    ending = "FindingCollector.process_postponed"
    killing = signal_in(demi, "demi.engine.searching.collector", ending, "os.kill(os.getpid(), 9)")
    assert killing(*search, "-n", 3).returncode == -signal.SIGKILL
    (entered,) = stored(demi)
    assert demi(*search, "-n", 6, "--resume", "--json").last("advisory")["minimized"]
    assert [one.id for one in stored(demi)] == [entered.id]


def test_ctrl_c_keeps_a_run_that_is_still_followed(demi):
    edit(demi, "odd.py", "recovery=5,", "")
    edit(demi, "odd.py", "steps=120", "steps=600")
    edit(demi, "server.py", "7000", "7000 + again")
    statement = "time.sleep(1); os.kill(os.getppid(), signal.SIGINT)"
    # By then the outage has been reported as unconfirmed.
    interrupting = signal_in(
        demi, "demi.scheduler.clusters.executor", "ClusterExecutor.judge", statement
    )
    done = interrupting("fuzz", "odd.py", "--seed", 1, "-j", 1)
    (trace,) = demi.traces()
    assert re.search(r"unconfirmed seed \d+ showed available", done.stdout), done.stdout
    assert trace.name in done.stdout


def test_the_night_fails_only_for_what_is_new(demi):
    edit(
        demi, "server.py", "import sys\n", "import sys\n\nif os.path.exists('luck'): sys.exit(3)\n"
    )
    night = "fuzz", "odd.py", "--nightly", "--max-time", "1h", "-n", 2, "-j", 1, "--json"
    assert demi(*night, "--seed", 1).code == 1
    files = demi.traces()
    second = demi(*night, "--seed", 10)
    assert [one["id"] for one in second.json if one.get("about") == "still"] == [1]
    assert second.last("summary")["violations"] == 0
    assert demi.traces() == files
    assert [one.seen for one in stored(demi)] == [4]
    assert demi("fuzz", "odd.py", "--nightly").code == 2


def recheck_briefly(demi, limit="0.5"):
    """Return the exit code and the recheck of a night, which by default has no time for a run of that."""
    night = demi(
        "fuzz",
        "odd.py",
        "--nightly",
        "--max-time",
        limit,
        "-n",
        1,
        "-j",
        1,
        "--out",
        "found",
        "--json",
    )
    return night.code, next(one for one in night.json if "counts" in one)


def test_a_recheck_continues_until_the_program_changes_and_a_return_fails_the_night(demi):
    edit(demi, "server.py", "import sys\n", "import sys\nimport helper\n")
    demi.write("helper.py", "")
    forget_on_restart(demi)
    assert demi("fuzz", "odd.py", "--seed", 1, "-j", 1).code == 1
    edit(demi, "server.py", '"w+"', '"a+"')
    assert [recheck_briefly(demi)[1]["counts"]["variations"] for _ in range(2)] == [0, 1]
    assert recheck_briefly(demi)[1]["counts"]["variations"] == 1
    demi.write("helper.py", "LIMIT = 2")
    assert recheck_briefly(demi)[1]["counts"]["variations"] == 0
    forget_on_restart(demi)
    assert recheck_briefly(demi)[0] == 1 and any((demi.folder / "found").iterdir())
    assert recheck_briefly(demi)[0] != 1


def test_a_finding_that_is_gone_is_rechecked_and_fails_the_night_when_it_returns(demi):
    forget_on_restart(demi)
    assert demi("fuzz", "odd.py", "--seed", 1, "-j", 1).code == 1
    edit(demi, "server.py", '"w+"', '"a+"')
    _, complete = recheck_briefly(demi, "10h")
    assert complete["about"] == "gone" and recheck_briefly(demi)[1] == complete
    (progress,) = demi.folder.glob(".demi/**/recheck.msgpack")
    progress.write_bytes(progress.read_bytes()[:-5])
    assert recheck_briefly(demi)[1]["counts"]["variations"] == 0
    assert [one.state for one in stored(demi)] == ["gone"]
    forget_on_restart(demi)
    assert recheck_briefly(demi)[0] == 1


def test_a_trace_file_is_checked_without_a_store(demi):
    forget_on_restart(demi)
    demi("fuzz", "odd.py", "--seed", 1, "-j", 1, "--no-minimize", "--out", "found")
    shutil.rmtree(demi.folder / ".demi")
    check = "again", *(demi.folder / "found").iterdir(), "-j", 1, "--max-time", "0.01"
    assert demi(*check, "--target", "odd.py").code == 1
    assert "--target" in demi(*check).out
    edit(demi, "server.py", '"w+"', '"a+"')
    assert demi(*check, "--target", "odd.py").code == 5
    assert demi("again", "absent.jsonl").code == 2


def test_a_known_bug_does_not_hide_another_with_its_symptom(demi):
    search = "fuzz", "three_defects.py", "--seed", 1, "-n", 30, "-j", 1, "--new-only"
    for defect in "tail", "expiry":
        demi.write("defects.txt", defect)
        assert demi(*search).code == 1
    first, second = stored(demi)
    assert first.fingerprint == second.fingerprint


NOTICES_A_LONG_STOP = """
def warm_up():
%s
with open("alive", "a+") as file:
    file.seek(0)
    if time.time() - float(file.read() or "inf") > 0.6:
        warm_up()
while True:
    with open("alive", "w") as file:
        file.write(str(time.time()))
""" % ("    time.time()\n" * 30)
"""Harmless code that only a long crash sets off, even one that the minimizer has cut to a second."""


@pytest.mark.parametrize("order", [("long", "short"), ("short", "long")], ids="-".join)
def test_a_long_and_a_short_crash_that_lose_the_same_way_are_one_finding(demi, order):
    demi.write("defects.txt", "tail")
    store = (demi.folder / "store.py").read_text().replace("[], [], 1)", "[], [], 0.25)")
    demi.write("store.py", store.replace("\nwhile True:\n", NOTICES_A_LONG_STOP))
    scenarios = "".join(
        f"@target.scenario\ndef {name}(run):\n    yield run.age(3)\n"
        "    yield run.line('add.* ok', 'client')\n"
        f"    yield run.seconds(0.05)\n    yield [demi.crash(one) for one in run.servers[:2]]\n"
        f"    yield run.seconds({seconds})\n    yield run.repairs()\n"
        for name, seconds in (("long", 2), ("short", 0.01))
    )
    demi.write("three_defects.py", (demi.folder / "three_defects.py").read_text() + scenarios)
    for name in order:
        assert demi("fuzz", "three_defects.py", "--scenario", name, "--seed", 1, "-j", 1).code == 1
    (finding,) = stored(demi)
    runs = load_code(finding.trace.parent, finding.id).minimized
    assert finding.seen == 2 and len({run.reaction for run in runs}) > 1


@pytest.mark.parametrize("setting", ["odd=start", "odd=shape"])
def test_an_odd_run_is_counted_with_its_seed(demi, setting):
    edit(demi, "server.py", "< 64", "< 128")
    for seed in range(20):  # An error in the very first run ends the search.
        done = demi("fuzz", "odd.py", "--set", setting, "-n", 12, "--seed", seed, "-j", 1, "--json")
        if done.code != 2:
            break
    summary, odd = done.last("summary"), done.last("refused")
    assert (done.code, summary["runs"], summary["refused"]) == (5, 12, len(odd["seeds"]))
    assert demi("fuzz", "odd.py", "--set", setting, "-n", 1, "--seed", odd["seed"]).code == 2


@pytest.mark.needs("cc")
def test_the_summary_names_what_never_ran(demi):
    search = "fuzz", "never_told.py", "--seed", 1, "-n", 2, "--steps", 200, "--json"
    subprocess.run(["cc", "-g", "-o", "server", "server.c"], cwd=demi.folder, check=True)
    reach = demi(*search, "-j", 1, "--lcov", "one.lcov").last("summary")["reach"]
    assert [one["function"] for one in reach["unreached"]] == ["rotate_log"]
    assert [one["limit"] for one in reach["thresholds"]] == [50_000]
    assert demi(*search, "-j", 2, "--lcov", "two.lcov").last("summary")["reach"] == reach
    lcov = (demi.folder / "one.lcov").read_text()
    assert lcov == (demi.folder / "two.lcov").read_text()
    assert "DA:30,1\nDA:31,0\n" in lcov
    page = (Path(__file__).parents[2] / "docs/clusters/nightly-search.md").read_text("utf-8")
    shown = page.partition("test_night.py -->\n```text\n")[2].partition("```")[0]
    assert shown and shown in demi("-v", *search[:-1], "-j", 1).out
    subprocess.run(["strip", "server"], cwd=demi.folder, check=True)
    stripped = demi(*search, "-j", 1).last("summary")
    assert stripped["reach"] is None and "-g" in stripped["unmeasured"][0]


@pytest.mark.needs("cc")
def test_a_threshold_beside_another_condition_is_not_blamed(demi):
    edit(demi, "server.c", "count > 50000", "count > 50000 && getpid() == 1")
    edit(demi, "server.c", "#include <stdio.h>", "#include <stdio.h>\n#include <unistd.h>")
    subprocess.run(["cc", "-g", "-o", "server", "server.c"], cwd=demi.folder, check=True)
    done = demi("fuzz", "never_told.py", "--seed", 1, "-n", 1, "--steps", 200, "-j", 1, "--json")
    assert done.last("summary")["reach"]["thresholds"] == []


def test_the_start_up_hooks_of_packages_are_not_measured(demi):
    packages = demi.folder / "site-packages"
    packages.mkdir()
    (packages / "a.pth").write_text("import os; __import__('hook')\n")
    for name in "hook", "library":
        (packages / f"{name}.py").write_text("def unused(one):\n    return one + 1\n")
    edit(
        demi,
        "server.py",
        "import sys\n",
        f"import sys, site\nsite.addsitedir('{packages}')\nimport library\n",
    )
    demi("fuzz", "odd.py", "--seed", 1, "-n", 1, "-j", 1, "--lcov", "a.lcov")
    files = re.findall(r"SF:.*/(.*)", (demi.folder / "a.lcov").read_text())
    assert sorted(files) == ["library.py", "server.py"]


def test_a_report_quotes_the_fatal_line(demi):
    noise = "['closing an idle connection ' * 9] * 3"
    edit(
        demi,
        "server.py",
        "link = ",
        f"if again: print(*{noise}, 'stepping down', *{noise}, sep=chr(10))\nlink = ",
    )
    edit(
        demi,
        "odd.py",
        'lambda odd: f"python3 -S server.py {odd}"',
        'demi.Server("python3 -S server.py no", fatal="stepping")',
    )
    edit(demi, "odd.py", 'settings={"odd": "none"},', "")
    assert "stepping down" in demi("fuzz", "odd.py", "--seed", 1, "-j", 1, "--no-minimize").out


COPIES_CODE = """import sys

def at_start(one):
    return one + 1

def copied(one):
    return one + 2

def never(one):
    return one + 3

copied.__code__ = copied.__code__.replace(co_name="copy")
assert at_start(copied(1)) == 4
"""


def test_python_is_measured_from_its_first_line_and_runs_as_it_would(demi):
    edit(demi, "server.py", "import sys\n", COPIES_CODE)
    search = "fuzz", "odd.py", "--seed", 1, "-n", 2, "-j", 1, "--json"
    measured = demi(*search).last("summary")
    assert [one["function"] for one in measured["reach"]["unreached"]] == ["never"]
    plain = demi(*search, "--no-coverage").last("summary")
    assert (plain["reach"], plain["steps"], plain["exit"]) == (None, measured["steps"], 0)


ANCESTOR = """
import ctypes, subprocess, sys, psutil
ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)  # It adopts orphans, and reaps none.
code = subprocess.call(sys.argv[1:], stdout=subprocess.DEVNULL)
print(code, len(psutil.Process().children()))
"""


def test_ended_processes_are_not_left_to_an_ancestor(demi):
    forget_on_restart(demi)
    command = [sys.executable, "-c", ANCESTOR, *demi.argv("fuzz", "odd.py", "--seed", 1, "-j", 1)]
    code, left = subprocess.check_output(command, cwd=demi.folder, env=ENVIRONMENT).split()
    assert code == b"1"
    assert int(left) <= 2  # A helper that cleans up after demi ends after it.
