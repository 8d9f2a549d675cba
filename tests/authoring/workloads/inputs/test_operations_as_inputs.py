"""A run's seed or a list decides its operations, bursts overlap them, and users can define their own."""

import ast
import shutil
from collections import Counter
from pathlib import Path

import pytest
from small_cluster import SmallCluster
from starter import run_python

from demi.authoring.workloads.bundle import read_sources
from demi.authoring.workloads.client.generators import generate_set
from demi.authoring.workloads.client.rounds import Result
from demi.authoring.workloads.client.schedule import Schedule
from demi.authoring.workloads.kinds import KINDS
from demi.authoring.workloads.workload import describe_kinds
from demi.core.clusters.client_lines import LISTED, NO_NEW_KEYS, OK, PROBES
from demi.faults.clusters.load import ListedOperation, switch_load
from demi.trace.clusters.calls import read_operations
from demi.trace.codec import load

HERE = Path(__file__).parent
TARGET = """import demi
from line_protocol import Client

def transact(client, steps):
    results = [client.ask(*step) for step in steps]
    if not client.ask("commit"):
        raise demi.Refused("conflict")
    return [result for step, result in zip(steps, results) if step[0] == "r"]
"""
KEYS = (
    "write=lambda client, key, value: client.ask('put', key, value),"
    " read=lambda client, key: client.ask('get', key)"
)
COUNTER = """
def generate(turn):
    yield turn.call("take")

def tickets_differ(operations):
    done = [one for one in operations if one.status == "ok"]
    same = [one for one in done if one.result == done[-1].result]
    if len(same) > 1:
        return f"two clients have the ticket {same[0].result}", same

def take(client):
    while True:
        seen = client.ask("r", "k1")
        client.ask("append", "k1", 1)
        if client.ask("commit"):
            return len(seen)

tickets = demi.Workload({"take": []}, generate, tickets_differ)
"""
OWN = "workload=tickets, operations={'take': take}"


def with_processes(test):
    return pytest.mark.slow(pytest.mark.needs("ptrace")(test))


@pytest.fixture
def write(tmp_path):
    def write(arguments, switches="", faults=(), before="", after="", servers=None):
        for name in "lists.py", "line_protocol.py":
            shutil.copy(HERE / name, tmp_path)
        servers = servers or {"db": f"python3 -S lists.py {switches}"}
        options = f"connect=lambda host: Client(host), faults={[*faults]}, recovery=8, {arguments}"
        source = (
            f"{TARGET}{before}\ntarget = demi.replicated('lists', {servers}, {options})\n{after}"
        )
        (tmp_path / "target.py").write_text(source)
        return SmallCluster(tmp_path)

    return write


def read_finding(cluster):
    return load(cluster.folder / cluster.last("violation")["saved"])


CLIENT = "demi.authoring.workloads.client"


@pytest.mark.parametrize(
    "modules",
    [
        tuple(f"{CLIENT}.{name}" for name in ("administration", "side_clients", "stale_keys")),
        ("demi.targets.maelstrom.messages",),
    ],
)
def test_the_modules_of_one_program_define_different_names(modules):
    names = Counter()
    for node in ast.parse("\n".join(read_sources(modules).values())).body:
        if isinstance(node, ast.FunctionDef | ast.ClassDef):
            names[node.name] += 1
        elif isinstance(node, ast.Assign):
            names.update(one.id for one in ast.walk(node.targets[0]) if isinstance(one, ast.Name))
    assert names["main"] == 1
    assert [name for name, count in names.items() if count > 1] == []


@pytest.mark.parametrize("values", [[5, 6, 7], [5, 7], []])
def test_removing_a_listed_operation_changes_no_other_and_no_probe(tmp_path, values):
    plan = {
        "endpoints": ["n1"],
        "operations": [],
        "is_concurrent": False,
        "period": 1e6,
    }
    with open(tmp_path / "log", "w") as log:
        schedule = Schedule(
            plan | {"kinds": describe_kinds(KINDS["set"])}, generate_set, id, log.fileno()
        )
        schedule.start()

        def obey(*inputs):
            for one in inputs:
                schedule.obey(one.args["order"])
            calls = []
            while call := schedule.advance(schedule.clients["n1"], Result(OK)):
                calls.append((call.name, *call.arguments))
            return calls

        assert obey() == [("read",), ("add", 700001)]
        listed = (ListedOperation("n1", "add", (value,)).to_input() for value in values)
        assert obey(switch_load(LISTED), *listed) == [("add", value) for value in values]
        assert obey(switch_load(PROBES)) == [("read",), ("add", 800001)]


@with_processes
def test_runs_that_share_their_start_get_their_own_operations_whatever_was_drawn_before(write):
    stop = "@target.history\ndef stop(operations):\n    return 'enough' if len(operations) > 5 else None\n"

    def draw(seed, before=""):
        cluster = write("transact=transact", "slow-start", before=before, after=stop)
        shutil.rmtree(cluster.folder / ".demi", ignore_errors=True)
        assert cluster.demi(f"fuzz target.py --seed {seed} -j 1 -n 1 --no-minimize") == 1
        trace = read_finding(cluster)
        assert trace.header.shared_start.steps
        return [call.arguments for call in read_operations(trace)]

    assert draw(1) != draw(2) == draw(2, "import os; os.urandom(32)")


@with_processes
@pytest.mark.parametrize(("switches", "code"), [("three-skip-validation", 1), ("", 0)])
def test_a_burst_opens_three_transactions_on_one_server(write, switches, code):
    assert write("transact=transact", switches).fuzz("-n 2 --no-minimize") == code


@with_processes
@pytest.mark.parametrize("fresh_reads", [True, False])
def test_in_a_burst_a_read_overtakes_the_replication(write, fresh_reads):
    servers = {"n1": "python3 -S lists.py {n2}", "n2": "python3 -S lists.py {n1}"}
    calls = "add=lambda client, value: client.ask('add', value), read=lambda client: client.ask('values')"
    cluster = write(f"{calls}, {fresh_reads=}", servers=servers)
    assert cluster.fuzz("-n 2") == fresh_reads
    if fresh_reads:
        assert read_finding(cluster).violation.fingerprint == "consistent/stale read"
        assert cluster.demi("replay --target target.py") == 1


@with_processes
@pytest.mark.parametrize("arguments", ["transact=transact", KEYS], ids=["lists", "registers"])
def test_a_store_with_rows_for_only_the_steady_keys_is_inconclusive(write, arguments):
    cluster = write(arguments, "two-rows")
    assert cluster.fuzz() == 5
    assert NO_NEW_KEYS in cluster.text


@with_processes
@pytest.mark.parametrize("has_defect", [True, False])
@pytest.mark.parametrize(
    ("defect", "stale_reads"), [("oldest-wins", True), ("forgets-new-keys", False)]
)
def test_a_crash_must_keep_overwrites_and_the_keys_of_a_burst(
    write, defect, stale_reads, has_defect
):
    cluster = write(f"{KEYS}, {stale_reads=}", defect * has_defect, ["crash"])
    assert cluster.fuzz("-n 6 --no-minimize") == has_defect
    if has_defect:
        assert read_finding(cluster).violation.detail.key == (
            "lost overwrite/hang" if stale_reads else "read, then lost/hang"
        )


@with_processes
def test_a_workload_of_ones_own_is_found_cited_and_rechecked(write):
    cluster = write(OWN, "three-skip-validation", before=COUNTER)
    assert cluster.fuzz("-n 2") == 1
    violation = read_finding(cluster).violation
    assert (violation.invariant, len(violation.detail.evidence.causes)) == ("tickets_differ", 1)
    assert cluster.demi("again 1") == 1
    assert write(OWN, before=COUNTER).fuzz() == 0


@with_processes
@pytest.mark.parametrize(
    ("right", "wrong", "message"),
    [
        ('turn.call("take")', "1 / 0", "ZeroDivisionError"),
        ('turn.call("take")', 'turn.call("taek")', "there is no operation 'taek'"),
        ('turn.call("take")', 'turn.call("take", 1)', "take takes ()"),
        ("len(same) > 1", "same[99]", "IndexError"),
    ],
)
def test_a_mistake_in_a_generator_or_a_checker_gives_its_line(write, right, wrong, message):
    cluster = write(OWN, before=COUNTER.replace(right, wrong))
    line = (TARGET + COUNTER).partition(right)[0].count("\n") + 1
    assert cluster.fuzz() == 2
    assert message in cluster.text
    assert f"target.py:{line}" in cluster.text


REQUESTS = """
@target.scenario
def requests(run):
    yield run.seconds(2)
    yield demi.input("client", "demi_quiet", {"seconds": 20})
    yield demi.input("client", "demi_request", {"server": "db", "kind": "write"})
    yield run.seconds(1)
    yield demi.crash("db")
    yield run.repairs()
"""


@with_processes
@pytest.mark.parametrize("has_defect", [True, False])
def test_a_requested_write_is_read_back_after_a_break_that_outlasts_the_recovery(write, has_defect):
    cluster = write(KEYS, "forgets-new-keys" * has_defect, ["crash"], after=REQUESTS)
    assert cluster.fuzz("-n 1 --scenario requests") == has_defect
    if has_defect:
        assert cluster.demi("replay --target target.py") == 1


@with_processes
@pytest.mark.needs("namespaces")
def test_a_native_export_makes_the_requested_write(write):
    cluster = write(KEYS, "forgets-new-keys", ["crash"], after=REQUESTS.replace(": 20", ": 2"))
    assert cluster.fuzz("-n 1 --no-minimize --scenario requests") == 1
    assert cluster.demi("export 1 --target target.py --to native -o native") == 0
    done = run_python(["native/run.py", "-n", "1"], cluster.folder)
    assert done.returncode == 1, done
    logs = (file.read_text(errors="replace") for file in cluster.folder.glob("native/**/*.log"))
    assert any("db+8 write(" in log for log in logs)


@with_processes
@pytest.mark.parametrize("arguments", ["transact=transact", KEYS], ids=["lists", "registers"])
def test_a_store_whose_keys_share_a_place_is_inconclusive(write, arguments):
    cluster = write(arguments, "shared-rows")
    assert cluster.fuzz("-n 2") == 5
    assert NO_NEW_KEYS in cluster.text
