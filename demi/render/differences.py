"""Describe what a step has changed, and how two traces differ.

Two runs are aligned by the longest increasing subsequence of their shared event ids (Schensted 1961),
which takes n log n time. A shared event outside that subsequence has moved. The counts and digests of the
whole state (`en`, `st`) are not compared, because removing any event changes them.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from demi.core.events import EventName
from demi.core.formatting import plural
from demi.render.cells import AbbreviatedValue, Glyphs, brief, safe
from demi.render.timeline import UNKNOWN, VALUE_MAX, Change
from demi.trace.model import Entry, Trace


def describe_changes(changes: Iterable[Change], glyphs: Glyphs, plain: bool) -> list[str]:
    """Return changes as phrases such as `role follower→leader`, those of scalars first."""

    def format_value(value: object) -> str:
        """Format a state value briefly."""
        return brief(value, VALUE_MAX, glyphs.more, plain)

    texts = []
    for change in changes:
        if _is_client_bookkeeping(change):
            continue
        name = safe(change.field[:VALUE_MAX], plain)
        if change.grown:
            texts.append(f"{name} +{format_value(change.new)}")
        elif more := _appended_items(change.old, change.new):
            texts.append(f"{name} +{format_value(more)}")
        else:
            was = "" if change.old is UNKNOWN else f"{format_value(change.old)}{glyphs.to}"
            texts.append(f"{name} {was}{format_value(change.new)}")
    return sorted(texts, key=lambda text: "[" in text or "{" in text)


def _is_client_bookkeeping(change: Change) -> bool:
    """Return whether a change is demi's HTTP client noting a request, which the messages show anyway."""
    if change.field != "history":
        return False
    if isinstance(change.new, AbbreviatedValue):
        return "ask(" in change.new.text
    return (
        isinstance(change.new, list)
        and bool(change.new)
        and all(isinstance(event, dict) and event.get("f") == "ask" for event in change.new)
    )


def _appended_items(old: Any, new: Any) -> list[object]:
    """Return the items that were appended to a list. Abbreviated, the old and the new list would look
    alike.
    """
    longer = isinstance(old, list) and isinstance(new, list) and old and new[: len(old)] == old
    return list(new[len(old) :]) if longer else []


COMPARED = ("msg", "delta", "fell", "fail", "out", "armed", "lost", "log")
SIDE_MAX = 60  # characters of one side of a difference


@dataclass(frozen=True, slots=True)
class Pair:
    """One row in the side-by-side alignment of two traces: an event and its position in each.

    Attributes:
        id: The event's id.
        left: Its index in the left trace, or None if it does not happen there at this point.
        right: The same for the right trace.
        moved: Its index in the other trace, if it happens there at another point.
    """

    id: str
    left: int | None
    right: int | None
    moved: int | None = None


def align(left: Trace, right: Trace) -> list[Pair]:
    """Merge the events of two traces into one sequence, in which those that match appear once."""
    return align_ids([entry.id for entry in left.entries], [entry.id for entry in right.entries])


def align_ids(left: Sequence[str], right: Sequence[str]) -> list[Pair]:
    """Align two lists of event ids, neither of which has duplicates."""
    theirs = {event: index for index, event in enumerate(right)}
    ours = {event: index for index, event in enumerate(left)}
    shared = [(index, theirs[event]) for index, event in enumerate(left) if event in theirs]
    kept = [shared[index] for index in longest_increasing_indices([there for _, there in shared])]
    pairs: list[Pair] = []
    here = there = 0
    for a, b in [*kept, (len(left), len(right))]:
        for unshared in range(here, a):
            event = left[unshared]
            pairs.append(Pair(event, unshared, None, theirs.get(event)))
        for unshared in range(there, b):
            event = right[unshared]
            pairs.append(Pair(event, None, unshared, ours.get(event)))
        if a < len(left):
            pairs.append(Pair(left[a], a, b))
        here = a + 1
        there = b + 1
    return pairs


def longest_increasing_indices(values: Sequence[int]) -> list[int]:
    """Return the indices of a longest strictly increasing subsequence of distinct values."""
    tails: list[int] = []  # the smallest last value of a subsequence of each length
    ends: list[int] = []  # its position
    before: list[int] = []  # for each position, the one before it in the best subsequence there
    for index, value in enumerate(values):
        length = bisect_left(tails, value)
        before.append(ends[length - 1] if length else -1)
        if length == len(tails):
            tails.append(value)
            ends.append(index)
        else:
            tails[length] = value
            ends[length] = index
    found = []
    index = ends[-1] if ends else -1
    while index >= 0:
        found.append(index)
        index = before[index]
    return found[::-1]


def differences(left: Entry, right: Entry) -> list[str]:
    """Return how two records of one event differ, as in `delta {term: 1} -> {term: 2}`."""
    return [
        f"{part} {_format_value(getattr(left, part))} -> {_format_value(getattr(right, part))}"
        for part in COMPARED
        if getattr(left, part) != getattr(right, part)
    ]


def _format_value(value: object) -> str:
    """Format a value briefly for one side of a difference."""
    return safe(value) if isinstance(value, str) else brief(value, SIDE_MAX)


@dataclass(frozen=True, slots=True)
class Race:
    """Two events of a node that two traces order differently. The ids are in the first trace's order."""

    node: str
    first: str
    second: str


def races(left: Sequence[tuple[str, EventName]], right: Sequence[str]) -> list[Race]:
    """Return the adjacent shared events of each node that the right trace has in the opposite order."""
    place = {event: index for index, event in enumerate(right)}
    last: dict[str, str] = {}
    found = []
    for event, name in left:
        if event not in place:
            continue
        before = last.get(name.node)
        if before is not None and place[before] > place[event]:
            found.append(Race(name.node, before, event))
        last[name.node] = event
    return found


def describe_experiment(ending: str, absent: int) -> str:
    """Return how a changed run has ended, and how many of the recorded events it lacks."""
    return f"{ending}; {plural(absent, 'event')} could not happen" if absent else ending
