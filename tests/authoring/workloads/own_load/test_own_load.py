"""demi's own load never counts against a server, and hides no defect of it."""

import shutil
from pathlib import Path

import pytest
from small_cluster import SmallCluster

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

HERE = Path(__file__).parent
TARGET = """import demi
import limited_workloads as own
from limited_calls import *

servers = {{"n1": "python3 -S limited.py {switches}"}}
target = demi.replicated("limited", servers, faults={faults}, {arguments})

@target.scenario
def calm(run):
    yield run.seconds(5)
    yield demi.pause("n1")
    yield run.seconds(1)

@target.scenario
def burst(run):
    yield demi.input("client", "demi_burst", {{"rounds": 48}})
    yield from calm(run)

@target.scenario
def requests(run):
    yield demi.input("client", "demi_quiet", {{"seconds": 5}})
    for _ in range(30):
        yield demi.input("client", "demi_request", {{"server": "n1", "kind": "write"}})
        yield run.steps(8)
    yield from calm(run)
"""
SET = "connect=connect, add=add, read=read, recovery=8"
QUEUE = "connect=connect, enqueue=add, dequeue=take, recovery=8"
REGISTERS = "connect=connect, write=put, read=get, recovery=8"
PROGRAM = "client='python3 -S limited_calls.py', recovery=8, operations="
COUNTER = "connect=connect, add=add, read=count, workload=own.counter, recovery=8"


def write_project(folder, switches, arguments, faults=("pause",)):
    for file in HERE.glob("limited*.py"):
        shutil.copy(file, folder)
    source = TARGET.format(switches=switches, arguments=arguments, faults=[*faults])
    (folder / "target.py").write_text(source)
    return SmallCluster(folder)


def search(folder, switches, arguments, scenario):
    """Return the invariant that one run violates, or "" if it passes."""
    cluster = write_project(folder, switches, arguments)
    code = cluster.fuzz(f"-n 1 --no-minimize --no-coverage --scenario {scenario}")
    assert code in (0, 1)
    return cluster.last("violation")["invariant"] if code else ""


@pytest.mark.parametrize("defect", ["", "loses"])
@pytest.mark.parametrize(
    ("switches", "arguments", "scenario"),
    [
        pytest.param("slow", SET, "burst", id="burst"),
        pytest.param("slow", SET, "requests", id="requests"),
        pytest.param("slow lifo", SET, "burst", id="newest first"),
        pytest.param("slow", QUEUE, "burst", id="queue"),
        pytest.param("slow", COUNTER, "burst", id="own counter"),
    ],
)
def test_a_backlog_only_has_to_shrink(tmp_path, switches, arguments, scenario, defect):
    found = search(tmp_path, f"{switches} {defect}", arguments, scenario)
    assert found == ("nothing_lost" if defect else "")


def test_a_search_without_faults_outlasts_the_backlog_of_all_its_bursts(tmp_path):
    cluster = write_project(tmp_path, "slow", "connect=connect, add=add, read=read", faults=())
    target = tmp_path / "target.py"
    target.write_text(target.read_text().partition("@target.scenario")[0])
    assert cluster.fuzz("-n 1 --no-minimize --no-coverage") == 0


@pytest.mark.parametrize(
    ("switches", "arguments", "scenario"),
    [
        pytest.param("few", SET, "burst", id="burst"),
        pytest.param("few", SET, "requests", id="requests"),
        pytest.param("few silent", SET, "burst", id="unanswered"),
        pytest.param("few silent", SET.replace("=connect", "=Foreign"), "burst", id="library in C"),
        pytest.param("few", f"{PROGRAM}['add', 'read']", "burst", id="program"),
        pytest.param("few", f"{PROGRAM}['add', 'read']", "requests", id="requests of a program"),
        pytest.param("limits", REGISTERS, "requests", id="rate"),
    ],
)
def test_the_steady_clients_are_not_locked_out(tmp_path, switches, arguments, scenario):
    assert search(tmp_path, switches, arguments, scenario) == ""


def test_each_client_of_a_program_keeps_its_connection(tmp_path):
    arguments = f"{PROGRAM}['stage', 'commit', 'read'], workload=own.staging"
    assert search(tmp_path, "", arguments, "burst") == ""


@pytest.mark.parametrize(
    ("switches", "workload", "found"),
    [
        ("lags", "values", ""),
        ("lags loses", "values", "nothing_lost"),
        ("flickers", "values", "nothing_lost"),
        ("", "values", ""),
    ],
)
def test_the_writers_rest_before_eventually_decides(tmp_path, switches, workload, found):
    assert search(tmp_path, switches, f"{SET}, workload=own.{workload}", "calm") == found


@pytest.mark.parametrize("defect", ["", "loses"])
@pytest.mark.parametrize("workload", ["insisting", "giving_up"])
def test_reads_go_on_while_a_generator_waits_for_its_write(tmp_path, workload, defect):
    found = search(tmp_path, f"lags {defect}", f"{SET}, workload=own.{workload}", "calm")
    assert found == ("nothing_lost" if defect else "")


def test_a_refusal_that_is_a_right_answer_gets_advice(tmp_path):
    cluster = write_project(tmp_path, "sells", f"{SET}, workload=own.plain")
    assert cluster.fuzz("-n 1 --no-minimize --no-coverage --scenario burst") == 1
    assert "let add return it" in cluster.last("violation")["advice"]
