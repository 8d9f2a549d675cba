"""Put into words what has become of the copies of a value, and where to look."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby

from demi.core.formatting import plural
from demi.render.facts import Fact, Priority, with_priority
from demi.render.sites import bare_place
from demi.trace.clusters.copies import Change, Copies, Place, copies_of
from demi.trace.model import Trace

MAX_CHANGES = 8
FUNCTIONS_SHOWN = 5
_FOLDERS = re.compile(r"[^\s(]*/")


def list_copy_facts(trace: Trace) -> list[Fact]:
    """Return the sentence, the rows and the places of the most telling value, and then of the others."""
    facts: list[Fact] = []
    for copies in copies_of(trace):
        # The rows alone say little.
        is_telling = not facts and (copies.rule or copies.limit)
        facts += with_priority(
            _describe(copies), Priority.ESSENTIAL if is_telling else Priority.DETAIL
        )
    return facts


def _describe(copies: Copies) -> Iterator[Fact]:
    yield Fact("copies", f"of {copies.value}: {copies.sentence or copies.limit}".removesuffix(": "))
    priority = Priority.SUPPORTING if copies.rule else Priority.DETAIL
    for node, changes in copies.rows.items():
        yield Fact(f"  {node}", _describe_row(changes), priority=priority)
    if copies.sentence and copies.limit:
        yield Fact("", copies.limit, "dim", Priority.SUPPORTING)
    for index, place in enumerate(copies.places):
        yield from with_priority(
            _describe_place(place), Priority.DETAIL if index else Priority.ESSENTIAL
        )


def _describe_row(changes: Sequence[Change]) -> str:
    if len(changes) > MAX_CHANGES:
        half = MAX_CHANGES // 2
        return f"{_describe_row(changes[:half])}; ...; {_describe_row(changes[-half:])}"
    by_time = groupby(changes, lambda change: f"{change.seconds:.1f} s")
    parts = (f"{time} {', '.join(map(_describe_change, same))}" for time, same in by_time)
    return "; ".join(parts) or "is not seen to have it"


def _describe_change(change: Change) -> str:
    text = f"{change.what} {change.other}".strip()
    return _FOLDERS.sub("", f"{text} ({change.cause})" if change.cause else text)


def _describe_place(place: Place) -> Iterator[Fact]:
    stack = " < ".join(map(bare_place, place.stack))
    where = f"event {place.step}, where {place.node} {place.what}"
    yield Fact("look at", f"{where}: {stack}" if stack else where)
    if place.functions:
        names = [bare_place(function.first) for function in place.functions[:FUNCTIONS_SHOWN]]
        more = ", ..." if len(place.functions) > FUNCTIONS_SHOWN else ""
        yield Fact("", f"{plural(place.line_count, 'line')} ran, in {', '.join(names)}{more}")
