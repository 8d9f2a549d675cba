"""Order the events of a history file by their indexes or times, which can contradict the file."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import pairwise
from math import inf, isfinite
from typing import NamedTuple

from demi.history.operations import INVOKE, ClientEvent

_FIRST = 0
_BETWEEN = 1
_LAST = 2


class EventRecord(NamedTuple):
    """An event, with what its file says about its place in the history."""

    event: ClientEvent
    time: float | None = None
    sequence_number: int | None = None
    """Jepsen's `index`."""
    is_final: bool = False
    """Whether it is marked as one of the reads that follow the recovery."""


def parse_time(value: object) -> float | None:
    """Return a number, a numeral or an ISO 8601 timestamp as a number, and anything else as None."""
    if isinstance(value, str):
        for parse in (int, float, _parse_timestamp):
            with suppress(ValueError):
                return parse_time(parse(value))
    if isinstance(value, float):
        return value if isfinite(value) else None
    return value if type(value) is int else None


def _parse_timestamp(text: str) -> float:
    moment = datetime.fromisoformat(text)
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()


def sort_by_index(records: Sequence[EventRecord]) -> list[EventRecord] | None:
    """Return None unless each event has an index of its own. Joined logs repeat theirs."""
    indexes = {record.sequence_number for record in records}
    if None in indexes or len(indexes) < len(records):
        return None
    return sorted(records, key=lambda record: record.sequence_number or 0)


def find_step_back(records: Sequence[EventRecord]) -> int:
    """Return the line of the first event whose time is before that of the previous one, or 0."""
    times = [(record.time, record.event.at) for record in records if record.time is not None]
    return next((line for (before, _), (time, line) in pairwise(times) if time < before), 0)


def sort_by_time(records: Sequence[EventRecord]) -> list[EventRecord]:
    """Sort by time, but keep the order of each process, whose clock may have been set back.

    Operations that touch at one time overlap, as far as one order of events can express that.
    """
    positions_by_process: dict[str, list[int]] = {}
    for position, record in enumerate(records):
        positions_by_process.setdefault(record.event.process, []).append(position)
    keys: list[tuple[float, int, int]] = []
    for positions in positions_by_process.values():
        times = [-inf, *_fill_times([records[position] for position in positions]), inf]
        for index, position in enumerate(positions, 1):
            if records[position].event.type == INVOKE:
                rank = _FIRST if times[index - 1] < times[index] else _BETWEEN
            else:
                rank = _LAST if times[index] < times[index + 1] else _BETWEEN
            keys.append((times[index], rank, position))
    return [records[position] for _, _, position in sorted(keys)]


def _fill_times(records: Sequence[EventRecord]) -> list[float]:
    """Return ascending times for one process. A missing time makes its operation as long as possible."""
    limits: list[float] = []
    limit = inf
    for record in reversed(records):
        limit = limit if record.time is None else record.time
        limits.append(limit)
    times: list[float] = []
    latest = -inf
    for record, limit in zip(records, reversed(limits), strict=True):
        if record.time is not None or record.event.type != INVOKE:
            latest = max(latest, limit)
        times.append(latest)
    return times
