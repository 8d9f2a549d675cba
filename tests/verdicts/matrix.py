"""The matrix of verdicts: one store with switches for defects and harmless habits, under every workload.

    python -m tests.verdicts.matrix 7:150                     150 cells that the seed 7 draws
    python -m tests.verdicts.matrix "set restart forgets"     one cell
    python -m tests.verdicts.matrix --forms 7:20              also with a program, and a workload of one's own

A cell is a workload, one of `FAULTS`, at most one defect, and any habits and options. A habit
or an option must never turn a finding into a pass, nor a pass into a violation. A new feature adds the
defect that it should see, and the one that it might hide.
"""

from __future__ import annotations

import json
import os
import random
import re
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from itertools import chain, count, islice
from pathlib import Path
from typing import NamedTuple

from tests.printed_steps import check_printed_steps
from tests.starter import run_demi

SETS = "set", "removal", "log"
LOCAL_READS = *SETS, "keys"
"""The workloads in which n2 reads from its own copy. In the others it forwards reads to n1."""
WITH_DATA = *LOCAL_READS, "register", "queue", "transactions"
WITH_ROWS = "register", "transactions"
WORKLOADS = *WITH_DATA, "lock"
FAULTS = "restart", "cut", "upgrade", "move", "send_signal", "freeze"
WRONG_DATA = "nothing_lost", "consistent", "Linearizability", "Transactions"


class Defect(NamedTuple):
    what: str
    fault: str
    workloads: tuple[str, ...]
    invariants: tuple[str, ...] = WRONG_DATA


OF_A_REPLICA = "nothing_lost", "replicas_agree"
DEFECTS = {
    "forgets": Defect("a restart erases everything", "restart", WITH_DATA),
    "forgets_oldest": Defect("a restart erases the first writes", "restart", LOCAL_READS),
    "forgets_later": Defect("everything is erased 10 s after a restart", "restart", LOCAL_READS),
    "forgets_and_wedges": Defect("it also takes no more writes", "restart", LOCAL_READS),
    "forgets_new_keys": Defect("a restart erases the keys of a burst", "restart", WITH_ROWS),
    "undoes_overwrites": Defect("a restart keeps each key's first value", "restart", ("keys",)),
    "swallows": Defect("after a restart, writes are only acknowledged", "restart", WORKLOADS),
    "keeps_removed": Defect("after a restart, removals are undone", "restart", ("removal",)),
    "flickers": Defect("after a restart, half of the reads lack a value", "restart", SETS),
    "wedges": Defect("after a restart, it takes no writes", "restart", WORKLOADS, ("available",)),
    "goes_blind": Defect(
        "after a restart, it takes no reads", "restart", LOCAL_READS, ("available",)
    ),
    "misses": Defect("n2 drops what it should catch up on", "cut", WITH_DATA, OF_A_REPLICA),
    "goes_deaf": Defect("from 3 s after a cut, n2 drops copies", "cut", WITH_DATA, OF_A_REPLICA),
    "forgets_in_upgrade": Defect("the second release ignores the log", "upgrade", WITH_DATA),
    "forgets_in_reload": Defect("SIGHUP erases everything", "send_signal", WITH_DATA),
    "keeps_address": Defect("n1 resolves the name of n2 once", "move", LOCAL_READS, OF_A_REPLICA),
}
HABITS = {
    "refuses": "refuses one request in eight",
    "closes_idle": "closes connections after 1.3 idle seconds",
    "slow": "responds after 0.3 s",
    "spikes": "responds to one request in twenty after the client's timeout",
    "bursts": "refuses everything for two seconds in nine",
    "read_only": "takes no writes for 6 s after a fault",
    "sheds": "refuses two requests in three for 6 s after a fault",
    "loads": "reads return nothing for 5 s after a restart",
    "primary": "only n1 takes writes",
    "standby": "n2 takes neither reads nor writes",
    "two_rows": "ignores writes to other keys than k1 and k2",
    "polls": "n2 polls five times a second",
    "lags": "n2 shows a write after 2.5 s",
    "batches": "n2 shows new writes every 5 s",
    "throttles": "n2 shows at most five new writes a second",
    "few_connections": "closes every connection beyond the fifth",
    "sessions": "serves only a connection that has logged in",
    "expires": "also ends that session after 7 s",
}
NEVER_DRAWN = {
    "spins": "after a fault, the servers exchange messages without a pause",
    "cached_reads": "the client of a set adds its own writes to what it reads",
}
OPTIONS = {
    "state": 0.4,
    "endpoints": 0.2,
    "recovery": 0.6,
    "background": 0.3,
    "exactly_once": 0.2,
    "period": 0.1,
    "burst": 0.15,
    "requests": 0.25,
}
"""The share of the drawn cells that have each. `project/target.py` has their values, or their load."""
FORMS = "program", "own"
"""The operations are performed by a lasting program, or a set is checked by a workload of the user's."""
BROKEN_RUNS = 4
"""A fault may find a queue empty, or a register may be overwritten, so one run need not lose anything."""

FOUND, PASSES = "found", "passes"
MISSED, BLAMED, MISNAMED, INCONCLUSIVE = "missed", "blamed", "misnamed", "inconclusive"


def defect_of(cell: str) -> Defect | None:
    return next((DEFECTS[word] for word in cell.split() if word in DEFECTS), None)


def is_meaningful(cell: str) -> bool:
    """Return whether the habits are harmless under the workload, and the target can see the defect."""
    words, defect = {*cell.split()}, defect_of(cell)
    has_local_reads = not words.isdisjoint(LOCAL_READS)
    if "two_rows" in words and (words.isdisjoint(WITH_ROWS) or "forgets_new_keys" in words):
        return False
    if defect and defect.invariants == OF_A_REPLICA and "state" not in words:
        return has_local_reads and words.isdisjoint(("endpoints", "standby"))
    return has_local_reads or "loads" not in words


def draw_cells(seed: int) -> Iterator[str]:
    """Yield cells without end. Every third one is correct."""
    draws = random.Random(seed)
    for number in count():
        cell = ""
        while not (cell and is_meaningful(cell)):
            if number % 3:
                name, defect = draws.choice([*DEFECTS.items()])
                words = [draws.choice(defect.workloads), defect.fault, name]
            else:
                words = [draws.choice(WORKLOADS), draws.choice(FAULTS)]
            words += draws.sample([*HABITS], draws.randint(1, 2))
            cell = " ".join(words + [one for one in OPTIONS if draws.random() < OPTIONS[one]])
        yield cell


def list_forms(cell: str) -> list[str]:
    """Return a cell with those that must give the same verdict."""
    words = cell.split()
    has_own = "set" in words and "exactly_once" not in words
    return [cell, f"{cell} program", *[f"{cell} own"] * has_own]


class Answer(NamedTuple):
    """The exit code of a command, and its last line of JSON of each type."""

    code: int
    lines: dict[str, dict]


class Project:
    """The folder of a user who tests the store."""

    def __init__(self, folder: Path, cell: str) -> None:
        self.folder = folder
        shutil.copytree(Path(__file__).with_name("project"), folder, dirs_exist_ok=True)
        self.switch_to(cell)

    def switch_to(self, cell: str) -> None:
        known = {*WORKLOADS, *FAULTS, *DEFECTS, *HABITS, *NEVER_DRAWN, *OPTIONS, *FORMS}
        assert {*cell.split()} <= known, cell
        self.cell = cell
        (self.folder / "switches").write_text(cell)

    def add_to_target(self, source: str) -> None:
        with (self.folder / "target.py").open("a") as file:
            print(source, file=file)

    def demi(self, line: str) -> Answer:
        done = run_demi(["--json", "-q", *line.split()], self.folder, os.environ)
        lines = [json.loads(one) for one in done.stdout.splitlines()]
        check_printed_steps(lines, self.folder, os.environ, run_demi)
        return Answer(done.returncode, {one["type"]: one for one in lines})

    def fuzz(self, options: str = "") -> Answer:
        runs = BROKEN_RUNS if defect_of(self.cell) else 1
        common = "--scenario trigger --seed 1 -j 1 --no-minimize --no-coverage"
        return self.demi(f"fuzz target.py {common} -n {runs} {options}")

    def explore(self) -> Answer:
        return self.demi("explore target.py -j 1 --no-minimize --max-executions 2")

    def grade(self, answer: Answer) -> str:
        """Compare the answer of a search with the truth."""
        defect, violation = defect_of(self.cell), answer.lines.get("violation")
        if answer.code not in (0, 1):
            return INCONCLUSIVE
        if defect is None:
            return BLAMED if violation else PASSES
        if not answer.code:
            return MISSED
        dropped = re.findall(r"DEFECT[ \d]*", (self.folder / violation["saved"]).read_text())
        is_stuck = violation["fingerprint"] == "available/stuck/hang"  # A lock has lost a release.
        if "client" in violation["nodes"]:
            return MISNAMED
        is_own = dropped and (violation["invariant"] in defect.invariants or is_stuck)
        if violation["invariant"] == "nothing_lost":
            named = re.findall(r"\b\d{6,}\b", f"{violation['text']} {violation['rows']}")
            is_own = is_own and not {*named}.isdisjoint(" ".join(dropped).split())
        return FOUND if is_own else MISNAMED


def describe(answer: Answer) -> str:
    summary, violation = answer.lines.get("summary", {}), answer.lines.get("violation", {})
    why = violation.get("fingerprint") or summary.get("inconclusive") or answer.lines.get("error")
    return f"{summary.get('runs')} runs, {summary.get('steps')} steps  {why or ''}"


def main(arguments: list[str]) -> int:
    grades = Counter[str]()
    has_forms = arguments[:1] == ["--forms"]
    for argument in arguments[has_forms:]:
        seed, _, size = argument.partition(":")
        cells = islice(draw_cells(int(seed)), int(size)) if size else [argument]
        for cell in chain.from_iterable(map(list_forms, cells)) if has_forms else cells:
            with tempfile.TemporaryDirectory() as folder:
                project = Project(Path(folder), cell)
                grades[grade := project.grade(answer := project.fuzz())] += 1
            print(f"{grade:12} {cell:60} {describe(answer)}", flush=True)
    print(dict(grades))
    return int(not {*grades} <= {FOUND, PASSES})


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
