"""Guess which kinds of messages have to be late for a run to fail."""

from __future__ import annotations

from collections.abc import Iterator

from demi.faults.clusters.roles import Message
from demi.history.clusters.late_messages import find_late_messages
from demi.trace.model import Trace

MAX_SINGLE_KINDS = 6
MAX_KINDS_TOGETHER = 4
"""So many are tried alone, and up to so many together. Both are guesses."""


def guess_late_kinds(trace: Trace, start: int, end: int) -> Iterator[tuple[Message, ...]]:
    """Yield sets of the kinds that were late between two steps, each in the order of their arrival."""
    arrivals: dict[Message, int] = {}
    for message in find_late_messages(trace, start, end):
        arrivals.setdefault(message.kind, message.arrival_step or len(trace) + 1)
    kinds = [*arrivals]
    yield from ((kind,) for kind in kinds[:MAX_SINGLE_KINDS])
    for count in range(2, min(len(kinds), MAX_KINDS_TOGETHER) + 1):
        yield tuple(sorted(kinds[:count], key=arrivals.__getitem__))
