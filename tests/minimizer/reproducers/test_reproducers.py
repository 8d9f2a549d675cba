"""A cluster's run is reduced to a few operations, faults and waits, which can be told and run again."""

import json
import shutil
from pathlib import Path

import pytest
from small_cluster import SmallCluster

from demi.history.clusters.operations_result import operations_result_of
from demi.history.clusters.reader import listed_steps_of
from demi.minimizer.clusters.shrink import list_fills
from demi.minimizer.clusters.source import FIXED_INPUTS
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import format_story, tell_story
from demi.render.headline import describe_needs
from demi.trace.clusters.calls import read_operations
from demi.trace.codec import load
from tests.minimizer.reproducers.journal_cluster import (
    PAUSE,
    RESTART,
    TARGET,
    WORK,
    load_result,
    search,
)
from tests.verdicts.matrix import Project

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]


def list_steps(trace):
    return [event.text for event in tell_story(chart_of(trace)) if event.number]


@pytest.fixture(scope="module")
def lost_write(tmp_path_factory):
    steps = WORK, RESTART, WORK, *PAUSE, WORK, RESTART
    cluster = search(tmp_path_factory.mktemp("lost"), "journals only at first", *steps)
    return cluster, load_result(cluster)


@pytest.mark.always
def test_the_story_is_the_whole_reproducer(lost_write):
    _, trace = lost_write
    *steps, last = list_steps(trace)
    (value,) = trace.violation.detail.evidence.values
    assert steps == [
        "1. n1 crashes, and restarts at once",
        f"2. add({value}) on n1: ok",
        "3. n1 crashes, and restarts at once",
    ]
    assert last.startswith(f"4. n1 read(): - {value}  missing")
    assert describe_needs(trace).startswith("two crashes; 1 operation, of ")
    assert trace.violation.detail.text.endswith("no progress for 4 virtual seconds")
    short = [row.text for row in format_story(chart_of(trace), 80, 5)]
    assert [row[10:] for row in short[1:4]] == steps
    assert "start: " in short[0] and "confirmed: " in short[-1]


def test_a_loss_keeps_its_finding_and_both_of_its_names(lost_write):
    cluster, trace = lost_write
    assert trace.violation.fingerprint == "nothing_lost/never read/hang"
    assert "read back" in trace.header.original
    for name in "never read", "read, then lost":
        search = "fuzz target.py --scenario incident -n 1 --seed 1 -j 1 --no-minimize --expect"
        assert cluster.demi(f"{search} 'nothing_lost/{name}/hang'") == 1
        assert cluster.last("violation")["finding"]["id"] == 1
    assert cluster.demi(f"{search} 'nothing_lost/missing on a server/hang'") != 1


def test_minimizing_again_keeps_the_steps(lost_write):
    cluster, trace = lost_write
    assert cluster.demi("minimize 1 -j 1 -o again.jsonl") == 0
    again = load(cluster.folder / "again.jsonl")
    assert list_steps(again)[:-1] == list_steps(trace)[:-1]
    assert describe_needs(again) == describe_needs(trace)


def test_the_exported_steps_fail_only_while_the_defect_is_there(lost_write, tmp_path):
    cluster, _ = lost_write
    assert cluster.demi("export 1 --to scenario -o steps.py") == 0
    source = (cluster.folder / "steps.py").read_text()
    assert 'yield run.operation("add", a, on="n1")' in source
    body = source.partition("(run):\n")[2].replace("run.choice(range(3))", "0")
    steps = f"run.seconds(0)\n{body}"
    failed = load_result(search(tmp_path, "journals only at first", steps, options="--no-minimize"))
    assert failed.violation.detail.evidence.values == (600001,)
    search(tmp_path, "none", steps, code=0)


def test_the_native_plan_has_the_operations(lost_write):
    cluster, _ = lost_write
    assert cluster.demi("export 1 --to native -o native") == 0
    steps = json.loads((cluster.folder / "native/plan.json").read_text())["faults"]
    assert " ".join(step["do"] for step in steps) == (
        "rest_clients crash restart operation crash restart resume_clients"
    )
    assert json.loads(steps[3]["action"]) == ["", "add", [600001]]
    assert cluster.last("export")["missed_moments"] == []


def test_no_fault_stays_to_pass_time(tmp_path):
    trace = load_result(search(tmp_path, "expires", "run.seconds(3)", *PAUSE))
    assert describe_needs(trace).startswith("no fault") and not listed_steps_of(trace).keeps_reading
    waits = [float(step.split()[2]) for step in list_steps(trace) if ". wait " in step]
    # The data expires after 20 seconds, and the clients read every two.
    assert len(waits) == 1 and 20 <= waits[0] <= 22


def test_resting_clients_do_not_replace_the_fault(tmp_path):
    trace = load_result(search(tmp_path, "expires unless used", "run.seconds(3)", *PAUSE))
    assert describe_needs(trace).startswith("one pause; ") and listed_steps_of(trace).keeps_reading


def test_a_load_that_only_reaches_a_threshold_becomes_one_fill(tmp_path):
    """The 25th value hides the first."""
    trace = load_result(search(tmp_path, "overflows", RESTART, "run.seconds(30)"))
    steps = listed_steps_of(trace)
    (fill,) = list_fills(steps.steps)
    assert 16 < fill.writes <= 24 * 8 / 7 and len(steps.operations) <= 2


def test_a_load_that_is_needed_is_not_called_minimal(tmp_path):
    """A fill makes no reads between its writes."""
    trace = load_result(search(tmp_path, "tires of reads", RESTART, "run.seconds(30)"))
    assert "at most" in describe_needs(trace) and not operations_result_of(trace).is_minimal
    assert any("times read" in step for step in list_steps(trace))


def test_damage_that_heals_after_the_short_wait_is_no_result(tmp_path):
    steps = WORK, RESTART, "run.seconds(28)", RESTART
    trace = load_result(search(tmp_path, "loads slowly, then never", *steps, recovery=30))
    assert describe_needs(trace).startswith("two crashes")
    assert trace.violation.detail.text.endswith("no progress for 30 virtual seconds")
    assert listed_steps_of(trace) is not None


def test_a_run_that_cannot_be_listed_still_loses_its_needless_faults(tmp_path):
    """The postfix makes the fifth restart, so the run needs four of its own, and no pause."""
    cluster = SmallCluster(tmp_path)
    shutil.copy(Path(__file__).with_name("journal_server.py"), tmp_path / "store.py")
    (tmp_path / "defect").write_text("lost from the fifth restart on")
    steps = [*PAUSE[::2], "run.seconds(1)", RESTART, "run.seconds(1)"] * 4
    source = TARGET.format(f"recovery=4, postfix={RESTART},")
    (tmp_path / "target.py").write_text(source + "".join(f"    yield {step}\n" for step in steps))
    assert cluster.demi("fuzz target.py --scenario incident -n 1 --seed 1 -j 1 --no-coverage") == 1
    trace = load_result(cluster)
    assert describe_needs(trace).startswith("five crashes")
    assert operations_result_of(trace).obstacle == FIXED_INPUTS
    assert cluster.demi("replay 1") == 1


def test_a_spent_budget_leaves_a_confirmed_result(tmp_path):
    steps = WORK, RESTART, WORK, RESTART
    cluster = search(tmp_path, "journals only at first", *steps, options="--no-minimize")
    cluster.demi("minimize 1 -j 1 --max-replays 10 -o small.jsonl")
    trace = load(tmp_path / "small.jsonl")
    assert "at most" in describe_needs(trace) and listed_steps_of(trace) is not None
    assert trace.violation.detail.text.endswith("no progress for 4 virtual seconds")
    assert cluster.demi("replay small.jsonl --target target.py") == 1


@pytest.mark.parametrize("workload", ["register", "keys", "queue", "transactions", "lock"])
def test_each_workload_keeps_few_operations(tmp_path, workload):
    project = Project(tmp_path, f"{workload} restart swallows recovery")
    answer = project.demi("fuzz target.py --scenario trigger --seed 1 -j 1 -n 4 --no-coverage")
    trace = load(tmp_path / answer.lines["violation"]["minimized"]["saved"])
    assert operations_result_of(trace).is_minimal, describe_needs(trace)
    # Two rounds of the lock stay whole, and the crash makes one of them five operations long.
    most = 7 if workload == "lock" else 4
    assert len(listed_steps_of(trace).operations) <= most < len(read_operations(trace))
    assert any("DEFECT" in line for entry in trace for line in entry.log)


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ('run.operation("ad", run.new_value())', "there is no operation 'ad'"),
        ('run.operation("add")', "add cannot take ()"),
        ('run.operation("add", 700001)', "700001 is not a new value"),
    ],
    ids=["name", "count", "value"],
)
def test_a_wrong_operation_is_an_error_with_its_line(tmp_path, step, error):
    found = search(tmp_path, "none", step, code=2).last("error")
    assert error in found["what"] and found["where"].endswith("target.py:16")


def test_a_failure_before_every_server_has_taken_a_write_is_listed(tmp_path):
    """n2 refuses all writes. It answers with the values of n1, but drops the last of more than three."""
    cluster = SmallCluster(tmp_path)
    shutil.copy(Path(__file__).with_name("journal_server.py"), tmp_path / "store.py")
    (tmp_path / "defect").write_text("none")
    (tmp_path / "target.py").write_text(
        TARGET.partition("target = ")[0]
        + """
def add(host, value):
    if host.endswith("2"):
        raise demi.Refused("not the leader")
    ask(host, f"add {value}")

def read(host):
    values = ask(host[:-1] + "1", "read")
    return values[:-1] if host.endswith("2") and len(values) > 3 else values

servers = dict.fromkeys(["n1", "n2"], "python3 -S store.py defect")
target = demi.replicated("store", servers, add=add, read=read, fresh_reads=True, timeout=1)
"""
    )
    assert cluster.demi("fuzz target.py -n 1 --seed 1 -j 1 --no-coverage") == 1
    trace = load_result(cluster)
    assert not operations_result_of(trace).obstacle
    assert len(listed_steps_of(trace).operations) <= 5
