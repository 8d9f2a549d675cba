"""A minimized run is the same failure as its original, and has all of its steps."""

import pytest
from small_cluster import SmallCluster

from demi.engine.clusters.ran_lines import has_ran_lines
from demi.history.clusters.operations_result import operations_result_of
from demi.history.clusters.reader import listed_steps_of
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.trace.codec import load
from tests.minimizer.reproducers.journal_cluster import PAUSE, RESTART, WORK, load_result, search

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

CHECKER = """
def generate(turn):
    yield turn.call("read")
    yield turn.call("add", turn.new_value())

def check(operations):
    done = [one for one in operations if one.status == "ok"]
    for last in [one for one in done if one.f == "read"][-1:]:
        values = [*map(int, last.result)]
        if len(values) > len({*values}):
            return "a value is there twice", [last]
        for one in done:
            if one.f == "add" and one.back < last.call and one.argument not in values:
                return f"the value {one.argument} is lost", [one, last]

workload = demi.Workload({"add": ["value"], "read": []}, generate, check)
"""
REPLICA = """import os, socket, sys
state = sys.argv[1] if os.path.exists("started") else "new"
open("started", "w").close()
link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
link.bind(("", 7000))
while True:
    link.sendto(state.encode(), link.recvfrom(9)[1])
"""
REPLICAS = """import socket
import demi

def state(host):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
        link.sendto(b"?", (host, 7000))
        return link.recv(99).decode()

servers = {f"n{at}": f"python3 -S replica.py {word}" for at, word in enumerate(%r, 1)}
workload = demi.Workload({"ping": []}, lambda turn: (yield turn.call("ping")), lambda calls: None)
target = demi.replicated(
    "replicas", servers, workload=workload, operations={"ping": state}, state=state,
    faults=["crash"], recovery=4,
)

@target.scenario
def incident(run):
    for name in "n1", "n2":
        yield [demi.crash(name), demi.restart(name)]
        yield run.seconds(1)
"""


def list_steps(trace):
    return [event.text.partition(". ")[2] for event in tell_story(chart_of(trace)) if event.number]


def list_notes(cluster, about):
    return [one for one in cluster.messages if one.get("about") == about]


def test_a_wait_does_not_let_the_data_expire_by_design(tmp_path):
    cluster = search(tmp_path, "expires, and unless used", "run.seconds(21)", PAUSE[0], PAUSE[2])
    trace = load_result(cluster)
    assert listed_steps_of(trace).keeps_reading
    assert list_steps(trace)[0].endswith("while the clients read")
    assert cluster.demi("again 1 -j 1") == 1
    (tmp_path / "defect").write_text("expires unless used")
    assert cluster.demi("replay 1 --lenient") == 0


def test_the_write_that_a_loss_needs_is_a_step(tmp_path):
    trace = load_result(search(tmp_path, "truncates at first", WORK, RESTART))
    *_, crash, write, failure = list_steps(trace)
    assert crash.startswith("n1 crashes") and write.startswith("add(") and "missing" in failure
    assert operations_result_of(trace).is_minimal


def test_a_loss_that_reads_show_needs_no_write(tmp_path):
    trace = load_result(search(tmp_path, "forgets", WORK, RESTART))
    assert all(step.operation.name == "read" for step in listed_steps_of(trace).operations)
    assert listed_steps_of(trace).rereads and operations_result_of(trace).is_minimal


def test_other_code_is_a_caution_and_leaves_the_original_as_a_finding(tmp_path):
    cluster = search(tmp_path, "forgets, short", "run.seconds(20)", RESTART)
    assert len(list_steps(load_result(cluster))) <= 3
    (caution,) = list_notes(cluster, "caution")
    assert (cluster.last("violation")["finding"]["id"], caution["id"]) == (1, 2)
    assert all(has_ran_lines(load(path)) for path in tmp_path.glob(".demi/traces/*.jsonl"))
    assert cluster.demi("minimize 2 -j 1") == 0
    assert list_notes(cluster, "caution") and not list_notes(cluster, "stored")

    twin = tmp_path / "twin"
    twin.mkdir()
    cluster = search(twin, "forgets", "run.seconds(20)", RESTART)
    assert len(list_steps(load_result(cluster))) <= 3 and not list_notes(cluster, "caution")


def test_another_complaint_of_a_checker_is_another_finding(tmp_path):
    options = "--no-minimize --expect check"
    cluster = search(tmp_path, "forgets", WORK, RESTART, options=options, workload=CHECKER)
    assert cluster.last("violation")["fingerprint"] == "check/the-value-is-lost"
    assert cluster.demi("again 1 -j 1") == 1
    (tmp_path / "defect").write_text("repeats")
    cluster.demi("again 1 -j 1")
    answer = cluster.last("again")
    assert answer["verdict"] == "unclear" and "check/a-value-is-there-twice" in str(answer)


@pytest.mark.parametrize(("states_after_restart", "restarts"), [("abc", 2), ("aaa", 1)])
def test_each_difference_between_replicas_keeps_its_fault(tmp_path, states_after_restart, restarts):
    cluster = SmallCluster(tmp_path)
    (tmp_path / "replica.py").write_text(REPLICA)
    (tmp_path / "target.py").write_text(REPLICAS % states_after_restart)
    assert cluster.fuzz("--scenario incident -n 1 --no-coverage") == 1
    assert len(chart_of(load_result(cluster)).faults) == restarts
