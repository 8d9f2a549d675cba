"""The names of the built-in operations mean nothing in a workload of the user's own."""

from dataclasses import replace

import pytest

import demi
from demi.authoring.workloads.kinds import KINDS, WITH_REMOVALS, make_checker
from demi.authoring.workloads.workload import effects_of
from demi.core.clusters.client_lines import FIRST_REQUEST_CLIENT, OK, is_read_only
from demi.core.clusters.effects import CHANGES_STATE, UNSTATED_EFFECTS
from demi.core.clusters.operations import Call
from demi.core.target import configure
from demi.faults.clusters.load import ListedOperation
from demi.history.workloads.checker import Promises
from demi.targets.maelstrom.kinds import KINDS as MAELSTROM_KINDS
from demi.trace.clusters.calls import read_history
from demi.trace.codec import load
from tests.verdicts.small_project import SmallProject

BUILT_IN = [*KINDS.values(), *WITH_REMOVALS.values()]
# That a name beginning with `read` changes nothing is the documented rule for every workload.
NAMES = sorted(
    {name for kind in BUILT_IN for name in kind.operations if not is_read_only(name)} | {"poll"}
)
TARGET = """
import demi
from wire import add, connect, read

def generate(turn):
    yield turn.call({name!r}, turn.new_value())
    yield turn.call("read")

def check(operations):
    done = [operation for operation in operations if operation.status == "ok"]
    for reading in (operation for operation in done if operation.f == "read"):
        for change in done:
            is_due = change.f != "read" and change.back < reading.call
            if is_due and change.argument not in reading.result:
                return "a value is missing"

def read_list(client):
    return sorted(read(client))

target = demi.replicated(
    "case",
    {{"n1": "python3 -S server.py"}},
    connect=connect,
    workload=demi.Workload({{{name!r}: ["value"], "read": []}}, generate, check),
    operations={{{name!r}: add, "read": read_list}},
    recovery=10,
)

@target.scenario
def restart(run):
    yield run.operation({name!r}, run.new_value())
    yield demi.crash("n1")
    yield demi.restart("n1")
"""
SERVER = """
    from base import load, serve, store

    if {forgets}:
        store("log", [], "w")
    serve({{"add": lambda value: store("log", [value]), "read": lambda: load("log")}})
"""


def make_workload(name):
    def generate(turn):
        yield turn.call(name, turn.new_value())

    return demi.Workload({name: ["value"], "read": []}, generate, lambda _: None)


def describe_clients(name):
    operations = {name: "true {value}", "read": "true"}
    builder = demi.replicated(
        "case", {"n1": "true"}, workload=make_workload(name), operations=operations
    )
    return builder.target.profile(configure(builder.target)).steady_clients


@pytest.mark.parametrize("name", NAMES)
def test_lower_layers_know_nothing_of_an_own_operation(name):
    clients = describe_clients(name)
    assert clients.effects.find(name) == CHANGES_STATE
    assert clients.effects.is_write(name)
    assert ListedOperation("n1", name, (700001,)).is_allowed_after([], clients.effects)
    unnamed = replace(clients, operations=(), effects=UNSTATED_EFFECTS)
    assert unnamed == replace(describe_clients("change"), operations=())


@pytest.mark.parametrize("name", NAMES)
def test_a_requested_own_operation_counts_as_load(name):
    checker = make_checker(make_workload(name), ["n1"], Promises())
    loads = []
    checker.owed.note_load = loads.append
    checker.add_line(f"n1+{FIRST_REQUEST_CLIENT} {name}(700001) begins")
    checker.add_line(f"n1+{FIRST_REQUEST_CLIENT} {name}(700001) ok")
    assert loads == [2]


def test_the_built_in_set_removes_only_what_its_server_has_returned():
    effects = effects_of(WITH_REMOVALS["set"])
    removal = ListedOperation("n1", "remove", (700001,))
    assert not removal.is_allowed_after([], effects)
    assert removal.is_allowed_after([Call("n1", "read", [], 1, 2, OK, "700001")], effects)


def test_earlier_traces_of_built_in_workloads_get_the_effects_of_their_rows():
    for workload in *BUILT_IN, *MAELSTROM_KINDS.values():
        assert effects_of(workload) == UNSTATED_EFFECTS, [*workload.operations]


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("forgets", [False, True], ids=["correct", "forgets"])
@pytest.mark.parametrize("name", NAMES)
def test_renaming_an_own_operation_changes_no_verdict(tmp_path, name, forgets):
    project = SmallProject(tmp_path, server=SERVER.format(forgets=forgets))
    (tmp_path / "target.py").write_text(TARGET.format(name=name))
    answer = project.fuzz("-n 1 --scenario restart")
    assert answer.code == int(forgets), answer
    if forgets:
        trace = load(tmp_path / answer.lines["violation"]["saved"])
        effects = {call.effect for call in read_history(trace) if call.name == name}
        assert effects == {CHANGES_STATE}
