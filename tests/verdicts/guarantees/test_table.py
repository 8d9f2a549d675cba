"""The table of guarantees, and runs that go on after a violation, on one server with known defects."""

import os
import re
import signal
import subprocess
import sys
from xml.etree import ElementTree

import pytest
from small_cluster import ENVIRONMENT

from demi.core.invariant import same_bug
from demi.history.clusters.reader import listed_steps_of
from demi.trace.codec import load
from tests.verdicts.guarantees.projects import Registers

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
STALE = "Linearizability/register/stale read"
LOST = "Linearizability/read, then lost/hang"
FORMER = "Linearizability/register"
FAILS_WITH_A_REQUEST = """
@target.invariant
def few_requests(view):
    return "too many requests" if len(view.printed("client")) > 20 else None
"""


def test_a_correct_store_holds_each_guarantee_that_its_faults_can_break(tmp_path):
    project = Registers(tmp_path, "")
    assert project.restart() == 0
    assert project.list_rows("held") == ["fresh_reads", "restart", "recovery"]
    reason = "no run has tested each server's own copy; search without --scenario"
    assert project.table()["durability"]["reason"] == reason
    assert project.table()["power_loss"]["reason"] == "add power_loss to faults="


def test_an_invariant_of_the_user_has_its_own_row_although_it_fails_in_a_step_of_the_client(
    tmp_path,
):
    project = Registers(tmp_path, "")
    with (tmp_path / "target.py").open("a") as target:
        target.write(FAILS_WITH_A_REQUEST)
    assert project.restart("--no-minimize") == 1
    (path,) = tmp_path.glob("traces/*.jsonl")
    assert load(path).violation.detail.nodes == ("client",)
    assert project.list_rows("broken") == ["few_requests"]


def test_a_stale_read_keeps_its_name_when_it_is_minimized(tmp_path):
    project = Registers(tmp_path, "stale")
    assert project.restart() == 1
    assert project.list_rows("broken") == ["fresh_reads"]
    assert project.list_rows("held") == []
    (path,) = tmp_path.glob("traces/*.min.jsonl")
    violation = load(path).violation
    assert violation.fingerprint == STALE and "stale_reads=True" in violation.detail.advice
    assert same_bug(FORMER, STALE)
    assert project.demi(f"replay {path}") == 1


def test_a_stale_read_is_not_minimized_into_a_lost_write(tmp_path):
    """With few writes, the same restart and read would lose the value for good."""
    project = Registers(tmp_path, "stale_or_loses", seconds=20)
    assert project.restart() == 1
    (path,) = tmp_path.glob("traces/*.min.jsonl")
    trace = load(path)
    assert trace.violation.fingerprint == STALE
    steps = listed_steps_of(trace)
    # Between the write and the read, one operation meets the connection that the crash has closed.
    assert len(steps.operations) <= 3 and 0 < sum(fill.writes for fill in steps.injections) <= 13


def test_a_stale_read_that_ctrl_c_leaves_half_minimized_is_one_finding(tmp_path):
    project = Registers(tmp_path, "stale", seconds=20)
    assert project.restart("--no-minimize") == 1
    project.demi("minimize 1 -j 1 --max-replays 4")
    (path,) = tmp_path.glob("traces/*.min.jsonl")
    assert load(path).violation.fingerprint == STALE
    assert project.restart("--no-minimize") == 1
    assert project.last("violation")["finding"]["id"] == 1


def test_a_lost_write_is_not_called_a_stale_read(tmp_path):
    project = Registers(tmp_path, "loses")
    assert project.restart("--no-minimize") == 1
    assert project.list_fingerprints() == [LOST]
    assert project.list_rows("broken") == ["durability"]


@pytest.mark.parametrize("defect", ["stale", "loses"])
def test_the_former_name_is_still_expected(tmp_path, defect):
    project = Registers(tmp_path, defect)
    project.restart(f"--no-minimize --expect {FORMER}")
    assert project.list_fingerprints() == [STALE if defect == "stale" else LOST]


def test_one_run_shows_a_stale_read_and_a_lost_write(tmp_path):
    project = Registers(tmp_path, "stale loses")
    assert project.restart("--no-minimize --each") == 1
    assert project.list_rows("broken") == ["fresh_reads", "durability"]
    assert project.list_rows("held") == ["restart", "recovery"]
    for finding in 1, 2:
        assert project.demi(f"replay {finding}") == 1

    assert project.demi("export .demi --to junit --out report.xml") == 0
    suites = ElementTree.parse(tmp_path / "report.xml").getroot()
    (suite,) = (suite for suite in suites if suite.get("name").endswith("guarantees"))
    outcomes = [case[0].tag for case in suite]
    assert outcomes == ["failure"] * 2 + ["skipped"] * 4 + ["system-out"] * 2
    assert project.demi("export 1 --to html --out page.html") == 0
    assert (
        '<dt>reads are fresh</dt><dd class="">broken: finding'
        in (tmp_path / "page.html").read_text()
    )


def test_a_server_that_crashes_after_a_wrong_read_is_reported_for_both(tmp_path):
    project = Registers(tmp_path, "garbles")
    assert project.restart("--no-minimize --each") == 1
    assert project.list_rows("broken") == ["restart", "right_results"]
    assert project.list_rows("held") == []


@pytest.mark.parametrize(("switches", "code"), [("siblings", 0), ("siblings stale", 1)])
def test_a_read_may_return_siblings_if_the_newest_is_among_them(tmp_path, switches, code):
    assert Registers(tmp_path, switches).restart("--no-minimize") == code


@pytest.mark.parametrize(("switches", "code"), [("expires", 0), ("expires loses_three", 1)])
def test_keys_may_expire_but_not_be_lost(tmp_path, switches, code):
    options = "faults=['crash'], settings={'keys_expire': True}"
    assert Registers(tmp_path, switches, options, seconds=40).restart("--no-minimize") == code


@pytest.mark.parametrize(("switches", "code"), [("expires", 5), ("", 0)])
def test_only_the_target_can_say_that_its_keys_expire(tmp_path, switches, code):
    project = Registers(tmp_path, switches, seconds=40)
    assert project.restart("--no-minimize") == code
    assert ("keys_expire" in project.text, bool(project.list_rows("held"))) == (code > 0, not code)


def test_later_runs_let_the_servers_settle_after_a_failure_without_a_fault(tmp_path):
    project = Registers(tmp_path, "stale_at_first")
    assert project.fuzz("-n 3 --each --no-minimize --no-coverage") == 1
    assert "the clients of later runs wait" in project.text
    assert project.table()["fresh_reads"]["runs"] == 1
    assert project.table()["recovery"]["runs"] == 3


def interrupt(folder, options, mark):
    """Press Ctrl-C at the line with a mark. Return the output up to there, the rest, and the exit code."""
    words = f"fuzz target.py --scenario restart -j 1 --seed 0 --no-coverage {options}"
    with subprocess.Popen(
        [sys.executable, "-m", "demi", *words.split()],
        cwd=folder,
        env=ENVIRONMENT | {"COLUMNS": "400"},
        text=True,
        start_new_session=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as process:
        earlier = ""
        for line in process.stdout:
            earlier += line
            if mark in line:
                break
        os.killpg(process.pid, signal.SIGINT)  # A terminal signals the whole group.
        rest = process.stdout.read()
    print(earlier, rest)
    return earlier, rest, process.returncode


def test_ctrl_c_saves_an_outage_that_is_still_being_followed(tmp_path):
    Registers(tmp_path, "stuck", "faults=['crash'], recovery=3000, timeout=1")
    source = (tmp_path / "target.py").read_text()
    # Without a stated limit, demi speaks up after ten seconds. The run must then take long enough.
    (tmp_path / "target.py").write_text(source.replace("recovery=3000", "period=0.02"))
    earlier, rest, _ = interrupt(tmp_path, "-n 1 --no-minimize", "seen  ")
    seen = earlier.splitlines()[-1]
    assert "unconfirmed" in seen and "n1 does not serve" in seen
    assert "the table was not reopened" in seen + rest
    assert rest.index("stopping  ") < rest.index("saved  ")
    (path,) = tmp_path.glob("traces/*.jsonl")
    assert load(path).violation.invariant == "available"


def test_a_wrong_read_is_not_announced_again_when_it_turns_out_to_be_stale(tmp_path):
    Registers(tmp_path, "stale")
    earlier, _, _ = interrupt(tmp_path, "-n 1 --no-minimize", "VIOLATED")
    assert sum(line.startswith("seen  ") for line in earlier.splitlines()) == 1


def test_the_runs_go_on_before_a_reported_symptom_is_examined_again(tmp_path):
    project = Registers(tmp_path, "stale")
    assert project.restart("--each -n 3") == 1
    assert project.table()["fresh_reads"]["findings"] == [1]
    assert project.table()["fresh_reads"]["runs"] == 3
    assert project.last("summary")["uncompared"] == []


_DEFER_EVERY_FAILURE = """
import sys

if "demi.cli.main" in sys.modules:  # The client imports this file too.
    from demi.engine.searching import collector

    collector.POSTPONED_EVENTS = 1
"""


def defer_every_failure(folder):
    with (folder / "target.py").open("a") as target:
        target.write(_DEFER_EVERY_FAILURE)


def test_each_failure_is_confirmed_before_a_long_one_is_minimized(tmp_path):
    Registers(tmp_path, "stale loses")
    defer_every_failure(tmp_path)
    earlier, rest, _ = interrupt(tmp_path, "--each -n 2", "VIOLATED")
    assert len(re.findall(r"(?m)^confirmed ", earlier)) == 2
    assert list(tmp_path.glob("traces/*.min.jsonl"))
    assert re.search(r"reads are fresh +broken: finding \d\n", rest)
    assert re.search(r"acknowledged writes survive +broken: finding \d\n", rest)


def test_ctrl_c_reports_a_deferred_failure(tmp_path):
    Registers(tmp_path, "stale")
    defer_every_failure(tmp_path)
    earlier, rest, code = interrupt(tmp_path, "--each", "run 21")
    assert "VIOLATED" not in earlier and code == 130
    assert "VIOLATED A stale read" in rest and "Ctrl-C now gives up" in rest
    assert re.search(r"reads are fresh +broken: finding 1\n", rest)
