"""The table of faults is complete, the manual shows it, and no other module has one of its own."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from math import inf
from pathlib import Path

import pytest

import demi
from demi.faults import kinds
from demi.faults.in_force import faults_after
from demi.faults.kinds import BY_LABEL, BY_NAME, Runtime, Scope
from demi.faults.recognize import kind_of
from demi.interpose.processes.faults.apply import FUNCTIONS

ROOT = Path(__file__).parents[2]
MANUAL = ROOT / "docs" / "targets" / "faults.md"
BEGIN, END = "<!-- faults: made by tests/faults/test_table.py -->", "<!-- end of faults -->"
SHORT = {kinds.EVERYWHERE: "All", kinds.WITH_SOCKETS: "Sockets", kinds.ONLY_PROCESSES: "Processes"}


def with_table(text: str) -> str:
    """Return the manual's page with the table that the rows give."""
    rows = ["| Fault | Targets | Effect |", "|---|---|---|"]
    for kind in BY_NAME.values():
        listed = ", ".join(runtime.value for runtime in Runtime if runtime in kind.runtimes)
        if kind.effect:
            rows.append(f"| `{kind.name}` | {SHORT.get(kind.runtimes, listed)} | {kind.effect} |")
    table = "\n".join(rows)
    return f"{text.partition(BEGIN)[0]}{BEGIN}\n\n{table}\n\n{END}{text.partition(END)[2]}"


def test_the_manual_has_the_rows_of_the_table():
    text = MANUAL.read_text("utf-8")
    assert text == with_table(text), "run: python tests/faults/test_table.py"


def test_no_further_fault_gets_a_label_that_an_input_could_have():
    assert {label for label in BY_LABEL if not label.startswith("fault.")} == {
        *("resume", "disk_works", "pause", "skew", "power_loss", "torn_write", "damage_file"),
        *("disk_full", "disk_error", "connection_fault", "interrupt", "time_passes", "stale_dns"),
        *("delay", "pieces", "refuse", "fail_before", "fail_after", "wrong_status", "slow_body"),
        "reset_midway",
    }


def test_each_fault_of_a_process_has_its_function():
    at_node = {kind for kind in BY_NAME.values() if kind.label and kind.scope is Scope.NODE}
    assert at_node - FUNCTIONS.keys() == {kinds.PAUSE, kinds.RESUME}


@pytest.mark.parametrize(
    ("event", "kind"),
    [
        (demi.crash("a"), kinds.CRASH),
        (demi.cut("a", "b"), kinds.CUT),
        (demi.cut("a", "b", silent=True), kinds.SILENT_CUT),
        (demi.heal("a", "b", one_way=True), kinds.HEAL_ONE_WAY),
        (demi.input("a", "disk_works"), kinds.DISK_WORKS),
        (demi.input("a", "put"), None),
        (demi.interrupt("a", 2), kinds.PREEMPTION),
        (demi.interrupt("a", workers=1), kinds.OTHER_WORKER),
        (demi.stall("a", "main", seconds=1), kinds.STALL),
        (demi.hold("a", "log.go:7", seconds=1), kinds.LINE_HOLD),
        (demi.input("a", "interrupt", {"at": "poll"}), kinds.BREAKPOINT),
        (demi.input("a", "interrupt", {"seconds": 1}), kinds.TIMER_RACE),
        (demi.input("a", "interrupt", {"seconds": 1, "turns": 2}), kinds.LOOP_STALL),
    ],
)
def test_an_event_finds_its_row(event, kind):
    assert kind_of(event) is kind


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([demi.power_loss("a"), demi.restart("a")], []),
        ([demi.crash("a"), demi.restart("b")], [("crash", ("a",), inf)]),
        ([demi.pause("a"), demi.torn_write("a")], [("torn_write", ("a",), inf)]),
        ([demi.input("a", "disk_error"), demi.input("a", "disk_works")], []),
        ([demi.cut("a", "b", one_way=True), demi.heal("b", "a")], []),
        ([demi.cut("a", "b"), demi.heal("a", "b", one_way=True)], [("cut", ("b", "a"), inf)]),
        ([demi.delay("a", "b", 2), demi.skew("a", 60)], [("delay", ("a", "b"), 12)]),
        ([demi.hold("a", "log.go:7", seconds=1)], [("stall", ("a",), 11)]),
        ([demi.input("a", "sleep", {"seconds": 5})], []),
    ],
)
def test_what_is_in_force(events, expected):
    faults = ()
    for event in events:
        faults = faults_after(faults, event, 10.0)
    assert [fault[:3] for fault in faults] == expected


# ---- no second table

LABEL_CONSTANTS = {"INTERRUPT", "TIME_PASSES", "DELAY", "CONNECTION_FAULT"}
PAIRS = {(kind.name, kind.repair.name) for kind in BY_NAME.values() if kind.repair}
EXEMPT = "faults/", "targets/", "authoring/faults.py", "export/native/attempt.py"
"""The table, systems with faults of their own, the synonyms of names, and what runs without demi."""


def spelled(node: ast.AST | None) -> str:
    """Return the word that a node spells out, as `"crash"` and `Kind.CRASH` do."""
    if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") == "Kind":
        return node.attr.lower()
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def names_fault(node: ast.AST) -> bool:
    return spelled(node) in BY_LABEL or getattr(node, "id", "") in LABEL_CONSTANTS


def find_own_knowledge(source: str) -> Iterator[int]:
    """Yield the lines that compare a label with a fault's, or map a fault to its repair."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Compare):
            sides = node.left, *node.comparators
            words = {getattr(side, "attr", getattr(side, "id", "")) for side in sides}
            if words & {"label", "word"} and any(map(names_fault, ast.walk(node))):
                yield node.lineno
        elif isinstance(node, ast.Dict):
            pairs = {*zip(map(spelled, node.keys), map(spelled, node.values), strict=True)}
            if any(pair in PAIRS or pair[::-1] in PAIRS for pair in pairs):
                yield node.lineno


@pytest.mark.slow
def test_no_other_module_knows_faults_by_their_labels():
    found, words = [], (*BY_LABEL, *LABEL_CONSTANTS, "restart", "RESTART", "heal", "HEAL")
    for path in sorted((ROOT / "demi").rglob("*.py")):
        name, source = path.relative_to(ROOT / "demi").as_posix(), path.read_text("utf-8")
        is_exempt = name.startswith(EXEMPT)
        if not is_exempt and any(word in source for word in words):
            found += [f"{name}:{line}" for line in find_own_knowledge(source)]
    assert not found, "ask demi.faults instead"


@pytest.mark.parametrize(
    "source",
    [
        'entry.name.label in ("pause", "resume")',
        "external.label != INTERRUPT",
        '{"pause": "resume"}',
        '{"crash": Kind.RESTART}',
    ],
)
def test_that_check_can_fail(source):
    assert [*find_own_knowledge(source)] == [1]


if __name__ == "__main__":
    MANUAL.write_text(with_table(MANUAL.read_text("utf-8")), "utf-8")
