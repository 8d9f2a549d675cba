"""Fit the summary of a workload's search on one screen: first its evidence, and last its verdict."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from demi.console.writer import Line
from demi.core.exercise import Exercise
from demi.core.formatting import count, plural
from demi.fuzzer.tactics import CHAIN

_EVIDENCE = "judged", "unjudged", "faults", "elections", "actions", "points", "control"
_VERDICT = "result", "remedy"
_MAX_ROWS = {
    **dict.fromkeys(("runs", "states", "logged", "tried", "tactics", "bounds"), 0),
    **{"reached": 1, "never ran": 2, "threshold": 1},
}
"""A search that passes shows any further rows under these heads only with `--verbose`."""
MAX_SEEDS_NAMED = 8


def arrange(lines: Sequence[Line], record: Exercise, *, has_passed: bool) -> list[Line]:
    """Return the lines of a summary in their order, with those about the judged runs."""
    lines = [*_describe_judged(record), *_describe_elections(record), *lines]
    arranged: list[Line] = []
    rows = sorted(_with_heads(lines), key=lambda row: _rank(row[0]))
    for head, group in groupby(rows, key=lambda row: row[0]):
        most = _MAX_ROWS.get(head, len(lines)) if has_passed else len(lines)
        for index, (_, line) in enumerate(group):
            arranged.append(replace(line, is_detail=True) if index >= most else line)
    return arranged


def _with_heads(lines: Sequence[Line]) -> Iterator[tuple[str, Line]]:
    head = ""
    for line in lines:
        head = line.head or head
        yield head, line


def _rank(head: str) -> int:
    if head in _EVIDENCE:
        return _EVIDENCE.index(head) - len(_EVIDENCE)
    return int(head in _VERDICT)


def _describe_elections(record: Exercise) -> Iterator[Line]:
    """Only a cluster that has had chains is known to elect. In any other, routine work may look like that."""
    if record.elections and CHAIN.name in record.tactics:
        seen = record.elections["seen"]
        interrupted = record.elections["interrupted"]
        yield Line("elections", f"{count(seen)}, of which a fault interrupted {count(interrupted)}")


def _describe_judged(record: Exercise) -> Iterator[Line]:
    if record.passed:
        totals = record.count_judged()
        yield Line(
            "judged",
            f"{plural(totals['runs'], 'run')} passed, {count(totals['runs_with_faults'])} with faults;"
            f" {plural(totals['successful_operations'], 'operation')} succeeded,"
            f" {count(totals['failed_operations'])} did not",
        )
        if repeated := totals["repeated_runs"]:
            text = f"equal runs count once: {count(repeated)} more had the same history and faults"
            yield Line("", text, "warn")
    if record.unjudged:
        seeds = sorted({run.seed for run in record.unjudged})
        named = ", ".join(map(str, seeds[:MAX_SEEDS_NAMED])) + ", ..." * (
            len(seeds) > MAX_SEEDS_NAMED
        )
        text = f"{plural(len(record.unjudged), 'run')}, with {'seeds' if seeds[1:] else 'seed'} {named}"
        yield Line("unjudged", text, "warn")
