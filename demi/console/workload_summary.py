"""Fit the summary of a workload's search on one screen: its verdict, its guarantees, and their evidence."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from demi.console.reach import describe_share, name_function
from demi.console.writer import HEAD, WIDTH, Line
from demi.core.exercise import FAULT, NO_CLIENT_FAULTS, NO_COMPARISON, Exercise
from demi.core.formatting import count, plural
from demi.engine.searching.unreached import ReachSummary
from demi.fuzzer.clusters.run_kinds import CHAIN

_VERDICT = "result", "remedy", "stopped", "nothing"
_DETAILS = {
    *("judged", "faults", "elections", "actions", "points", "control", "left out", "untested"),
    *("runs", "states", "logged", "tried", "tactics", "bounds", "given", "in all"),
    *("reached", "never ran", "advice"),
}
"""The rows `tested` and `untested` sum these up. They need `--verbose`, unless the search is inconclusive."""
_USUAL_OMISSIONS = NO_CLIENT_FAULTS, NO_COMPARISON
"""Every workload has the first, and the table of guarantees has the second."""
_UNSEEN_EVENTS = "happened"
ROW_WIDTH = WIDTH - HEAD
MAX_SEEDS_NAMED = 8


def arrange(
    lines: Sequence[Line],
    table: Sequence[Line],
    record: Exercise,
    reach: ReachSummary | None,
    *,
    is_conclusive: bool,
) -> list[Line]:
    """Return the lines of a summary in their order, with the table and those about the judged runs."""
    rows = [*_with_heads([*_describe_judged(record), *_describe_elections(record), *lines])]
    verdict = [line for head, line in rows if head in _VERDICT]
    rest = [(head, line) for head, line in rows if head not in _VERDICT]
    if not is_conclusive:
        return [*verdict, *table, *(line for _, line in rest)]
    evidence = [*_describe_tested(record, reach), *_describe_untested(record, reach)]
    shown = [
        replace(line, is_detail=True) if _is_detail(head, line) else line for head, line in rest
    ]
    return [*verdict, *table, *(evidence if verdict else ()), *shown]


def _is_detail(head: str, line: Line) -> bool:
    return head in _DETAILS or (head == "never" and line.text.startswith(_UNSEEN_EVENTS))


def _with_heads(lines: Sequence[Line]) -> Iterator[tuple[str, Line]]:
    head = ""
    for line in lines:
        head = line.head or head
        yield head, line


def _describe_tested(record: Exercise, reach: ReachSummary | None) -> Iterator[Line]:
    if not record.passed:
        return
    parts = [plural(record.count_judged()["successful_operations"], "operation")]
    parts.append(plural(sum(record.count_effects(FAULT).values()), "fault"))
    if _has_elections(record):
        parts.append(plural(record.elections["seen"], "election"))
    if reach is not None:
        parts.append(describe_share(reach))
    yield Line("tested", ", ".join(parts))


def _describe_untested(record: Exercise, reach: ReachSummary | None) -> Iterator[Line]:
    names = [name for name in sorted(record.left_out) if name not in _USUAL_OMISSIONS]
    names += [name for name in record.missed_faults if f"the fault {name}" not in names]
    names += [f"{name_function(function)}()" for function in (reach.unreached if reach else ())]
    if not names:
        return
    texts = (_list_some(names, number) for number in range(len(names), 1, -1))
    fitting = (text for text in texts if len(text) <= ROW_WIDTH)
    yield Line("untested", next(fitting, _list_some(names, 1)), "warn")


def _list_some(names: Sequence[str], number: int) -> str:
    rest = f" and {len(names) - number} more" if names[number:] else ""
    return f"{', '.join(names[:number])}{rest}; --verbose says why"


def _has_elections(record: Exercise) -> bool:
    """Only a cluster that has had chains is known to elect. In any other, routine work may look like that."""
    return bool(record.elections.get("seen")) and CHAIN in record.tactics


def _describe_elections(record: Exercise) -> Iterator[Line]:
    if _has_elections(record):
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
