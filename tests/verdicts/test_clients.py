"""A library's bug is put down to the client, and a server's to the server, however the client is written."""

from dataclasses import replace

import pytest

from demi.history.clusters.forms import list_forms
from demi.history.clusters.operations_result import may_depend_on_results
from demi.history.clusters.reader import read_steps
from demi.trace.codec import load
from tests.verdicts.small_project import SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

SERVER = """
    import os, sys
    from base import load, serve, store

    is_restarted, holders = os.path.exists("log"), set()
    store("log", load("log")["forgets" in sys.argv :], "w")

    def add(value):
        if is_restarted and "wedges" in sys.argv:
            raise ValueError("busy")
        store("log", [value])

    def take():
        values = load("log")
        store("log", values[1:], "w")
        return values[:1]

    def acquire(owner):
        if not holders or "grants" in sys.argv:
            holders.add(owner)
        return [owner in holders]

    requests = {"add": add, "read": lambda: load("log"), "take": take}
    serve({**requests, "acquire": acquire, "release": holders.discard})
"""
TARGET = """import demi
from library import Library

def connect(host):
    return Library(host, {switches!r})

def generate(turn):
    yield turn.call("add", turn.new_value())
    yield turn.call("read")

def has_all(operations):
    done = [one for one in operations if one.status == "ok"]
    for read in [one for one in done if one.f == "read"][-1:]:
        for add in done:
            if add.f == "add" and add.back < read.call and add.argument not in read.result:
                return f"{{add.argument}} is missing", [add, read]

OWN = demi.Workload({{"add": ["value"], "read": []}}, generate, lambda _: None, eventually=has_all)
PROGRAM = "python3 -S library.py {{host}} {switches} wire.py"
target = demi.replicated(
    "clients", {{"n1": "python3 -S server.py {switches}"}}, {client}, recovery=20, faults={faults}
)

@target.scenario
def restart(run):
    yield run.seconds(4)
    yield demi.crash("n1")
    yield run.seconds(4)

@target.scenario
def kill(run):
    yield [demi.crash("client"), demi.restart("client")]
"""
FUNCTIONS = "add=lambda client, value: client.add(value), read=lambda client: client.read()"
FORMS = {
    "program": "client=PROGRAM, operations=['add', 'read']",
    "own": "client=PROGRAM, operations=['add', 'read'], workload=OWN",
    "queue": "client=PROGRAM, operations=['enqueue', 'dequeue']",
    "lock": "client=PROGRAM, operations=['acquire', 'release']",
    "functions": f"connect=connect, {FUNCTIONS}",
    "own functions": f"connect=connect, {FUNCTIONS}, workload=OWN",
    "kept": f"connect=demi.reconnects(connect), {FUNCTIONS}",
}
STUCK, STALE = "available/client stuck/hang", "nothing_lost/client stale/hang"
LOST = "nothing_lost/read, then lost/hang"


def write_project(folder, form, switches, faults=("crash",)):
    project = SmallProject(folder, server=SERVER)
    source = TARGET.format(client=FORMS[form], switches=switches, faults=faults)
    (folder / "target.py").write_text(source)
    return project


@pytest.mark.parametrize(
    ("form", "switches", "fingerprint"),
    [
        ("program", "sticks", STUCK),
        ("program", "hangs", STUCK),
        ("program", "dies", "client_survives"),
        ("program", "deaf", STALE),
        ("program", "wedges", "available/hang"),
        ("program", "caches nulls", None),
        ("program", "caches forgets", LOST),
        ("program", "eager", None),
        ("own", "deaf", STALE),
        ("own", "caches", None),
        ("queue", "deaf", STALE),
        ("queue", "", None),
        ("lock", "grants", "consistent/two holders"),
        ("lock", "", None),
        ("functions", "sticks", None),
        ("kept", "sticks", STUCK),
        ("kept", "deaf", STALE),
        ("kept", "wedges", "available/hang"),
        ("kept", "caches", None),
    ],
)
def test_the_finding_names_whoever_has_the_defect(tmp_path, form, switches, fingerprint):
    answer = write_project(tmp_path, form, switches).fuzz("-n 1 --scenario restart")
    found = answer.lines.get("violation", {}).get("fingerprint")
    assert (answer.code, found) == (int(bool(fingerprint)), fingerprint), answer
    broken = [
        row["name"] for row in answer.lines["summary"]["guarantees"] if row["state"] == "broken"
    ]
    assert ("clients" in broken) == (fingerprint in (STUCK, STALE, "client_survives"))


def test_a_kept_library_that_hangs_is_shown_where_it_waits(tmp_path):
    answer = write_project(tmp_path, "kept", "hangs").fuzz("-n 1 --scenario restart")
    violation = answer.lines["violation"]
    assert violation["fingerprint"] == STUCK
    assert "waits in ask (library.py:" in str(violation["rows"])


@pytest.mark.parametrize(
    ("faults", "options"),
    [({"crash": ["client"]}, ""), ({"terminate": ["n1", "client"]}, ""), ([], "--scenario kill")],
)
def test_a_fault_that_would_end_the_client_is_refused(tmp_path, faults, options):
    answer = write_project(tmp_path, "functions", "", faults).fuzz(f"-n 1 {options}")
    assert answer.code == 2 and "cannot hit the client" in answer.lines["error"]["what"], answer


@pytest.mark.parametrize(
    ("faults", "omitted"),
    [
        (
            ["cut", "isolate"],
            {"the fault cut", "the fault isolate", "disturbing the clients' connections"},
        ),
        ({"cut": ["client", "n1"]}, set()),
    ],
)
def test_the_summary_names_the_faults_that_no_run_has(tmp_path, faults, omitted):
    answer = write_project(tmp_path, "functions", "", faults).fuzz("-n 1 --scenario restart")
    assert {*answer.lines["summary"]["activity"].get("left_out", ())} == omitted, answer


def test_the_operations_of_ones_own_workload_reach_its_exports(tmp_path):
    project = write_project(tmp_path, "own functions", "")
    project.edit("server.py", 'load("log")["forgets" in sys.argv :]', 'load("log")[:2]')
    project.edit("target.py", "recovery=20", "recovery=7")
    answer = project.demi("fuzz target.py -j 1 --no-coverage --seed 0 -n 1 --scenario restart")
    trace = load(tmp_path / answer.lines["violation"]["minimized"]["saved"])
    operations = list_forms(trace, read_steps(trace), has_dependent_operations=True)[0].operations
    assert "add" in [step.operation.name for step in operations]
    # A write that follows another in its round may be wrong without that.
    assert may_depend_on_results([replace(operations[0], round=0)] * 2)
