"""Every command ends a cluster's run in the same way, and no wait delays what is already certain."""

import re
import shutil
from pathlib import Path

import pytest

from demi.history.clusters.reader import listed_steps_of
from demi.scheduler.clusters.wait_cost import WHILE_OPEN
from demi.trace.codec import load
from tests.verdicts.matrix import Project
from tests.verdicts.small_project import QUICK, SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
LOSS = "nothing_lost/read, then lost/hang"
COMMANDS = {
    "search": f"fuzz target.py {QUICK} -n 1",
    "scenario": f"fuzz target.py {QUICK} -n 1 --scenario restart",
    "fault points": "explore target.py -j 1 --no-minimize --max-executions 2",
}


class Case(Project):
    def __init__(self, folder, name):
        self.folder = folder
        shutil.copytree(Path(__file__).with_name("endings") / name, folder, dirs_exist_ok=True)

    edit = SmallProject.edit


@pytest.mark.parametrize("delay", [0, 50])
@pytest.mark.parametrize("command", COMMANDS)
def test_a_loss_that_only_a_new_client_sees_is_found(tmp_path, monkeypatch, command, delay):
    if command == "scenario":
        monkeypatch.setenv("WITH_SCENARIO", "1")
    project = Case(tmp_path, "cached-loss")
    code, lines = project.demi(f"{COMMANDS[command]} --set delay={delay}")
    assert (code, lines["violation"]["fingerprint"]) == (1, LOSS)
    assert project.demi(f"{COMMANDS[command]} --set delay={delay} --set defect=none").code == 0


@pytest.mark.parametrize("delay", [0, 50])
def test_it_is_minimized_to_a_list_and_rechecked_after_an_edit(tmp_path, delay):
    project = Case(tmp_path, "cached-loss")
    assert project.demi(f"{COMMANDS['search']} --set delay={delay}").code == 1
    _, lines = project.demi("minimize 1 -j 1")
    (smallest,) = (tmp_path / "traces").glob("*.min.jsonl")
    steps = listed_steps_of(load(smallest))
    assert len(steps.injections) == 2 and len(steps.operations) <= 2, lines
    # The recorded events no longer happen, so only the ending of a variation can show the loss.
    project.edit("server.py", "values = []\n", "values = []\ntime.sleep(0.3)\n")
    assert project.demi("again 1 -j 1").code == 1


def test_an_outage_is_followed_for_minutes_but_its_trace_ends_early(tmp_path):
    project = Case(tmp_path, "cached-loss")
    code, lines = project.demi(f"{COMMANDS['search']} --set delay=1000 --set defect=none")
    trace = load(tmp_path / lines["violation"]["saved"])
    assert (code, trace.violation.invariant) == (1, "available")
    assert trace.header.config["assumed_recovery"] == "40"
    assert project.demi("replay 1").code == 1
    # This edit leaves all recorded events as they are.
    project.edit("server.py", "time.sleep(delay)", "time.sleep(delay / 16)")
    assert project.demi("replay 1 --lenient").code == 0


def test_a_loop_of_messages_does_not_delay_a_wrong_read(tmp_path):
    code, lines = Case(tmp_path, "loop-after-loss").demi(
        "fuzz target.py -j 1 --seed 2 --no-minimize"
    )
    assert (code, lines["violation"]["invariant"]) == (1, "Linearizability")
    assert len(load(tmp_path / lines["violation"]["saved"])) < 1000
    assert lines["summary"]["steps"] < 5000


def test_an_outage_that_grows_ever_more_costly_is_reported_as_far_as_it_was_seen(tmp_path):
    code, lines = Case(tmp_path, "slow-run").demi(f"{COMMANDS['search']} --strict")
    violation = lines["violation"]
    assert (code, violation["fingerprint"], violation["severity"]) == (
        1,
        "available/hang",
        "possible",
    )


def test_a_relay_gives_up_its_waits_for_one_write_together(tmp_path):
    """Seed 1 is a relay. Each of its waits for a write alone could cost four times all before it."""
    code, lines = Case(tmp_path, "slow-run").demi("fuzz target.py -j 1 --no-minimize --seed 1 -n 1")
    (unjudged,) = lines["summary"]["activity"]["unjudged"]
    calls = re.search(r"had taken ([\d,]+) system calls", unjudged["why"])[1]
    assert code == 5 and int(calls.replace(",", "")) < 2 * WHILE_OPEN.calls
