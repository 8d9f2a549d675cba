"""Decide whether a replayed event matches the recorded one.

A trace outlives the code that wrote it, so additions are not differences: a new observed field, a
new key in a message, or a timer whose function was renamed. Everything that the trace recorded must
be unchanged.

A state digest covers everything that the world knows about a node. It is therefore only compared if
the node exposes no new fields. Otherwise the recorded fields are compared directly.

Two traces from the same code are compared exactly (`first_difference`), because there any addition
is a sign of nondeterminism.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from itertools import takewhile, zip_longest
from operator import eq
from typing import Any

from demi.core.secrets import MASK, MIN_VARIABLE_LENGTH
from demi.trace.model import ALSO, Entry, RunHeader
from demi.trace.oversize import shorten_entry

PARTS = {
    "msg": "the message",
    "out": "the list of sent messages",
    "armed": "the list of armed timers",
    "lost": "the list of lost messages",
    "fell": "what reached nobody",
    "fail": "the exception",
    "en": "the number of enabled events",
    "st": "the state of the node",
}
"""The fields of an entry that are compared, with their descriptions for messages."""
Difference = tuple[str, str, str]
"""The part that differs, its expected value and its actual value."""
DOWN = {"up": False}
SHOWN_CHARACTERS = 300
CONTEXT_CHARACTERS = 60
NEW_MAX = 20  # the most additions to report for one replay


def first_difference(want: Entry, got: Entry) -> Difference | None:
    """Return the first difference between two entries that the same code recorded, or None."""
    if want == got or want == shorten_entry(got):
        return None
    if want.id != got.id:
        return "the event", want.id, got.id
    for part in PARTS:
        expected = getattr(want, part)
        seen = getattr(got, part)
        if expected != seen and not (
            (part == "st" and not expected)
            or (part == "fail" and _is_same_exception(expected, seen))
        ):
            return part, *format_both(expected, seen)
    return None


class ExactComparison:
    """Compares a replay with a trace that the same code has just recorded. Any difference counts."""

    new: tuple[str, ...] = ()

    def __init__(self, header: RunHeader) -> None:
        self._boot = header.boot

    def current_id(self, event_id: str) -> str:
        """Return a recorded event's id unchanged, since the same code made the trace."""
        return event_id

    def start(self, boot: Mapping[str, object]) -> Difference | None:
        """Return the first difference in the initial state, or None."""
        for part, got in boot.items():
            if self._boot.get(part, got) != got:
                return part, *format_both(self._boot[part], got)
        return None

    def entry(self, want: Entry, got: Entry) -> Difference | None:
        """Return the first difference between a recorded and a replayed entry, or None."""
        return first_difference(want, got)


class Comparison:
    """Compares a replay with a stored trace, event by event, and tolerates additions.

    `entries` are those of the trace, and are only read if something looks new.
    """

    def __init__(self, header: RunHeader, entries: Iterable[Entry]) -> None:
        self._boot = header.boot
        self._entries = entries
        self._extended_nodes: set[str] = set()  # the nodes that expose fields that the trace lacks
        self._current_ids: dict[str, str] = {}  # the current id of each renamed timer
        self._new: dict[str, None] = {}

    @property
    def new(self) -> tuple[str, ...]:
        """Descriptions of what the current code has added since the trace was recorded."""
        return tuple(self._new)

    def current_id(self, event_id: str) -> str:
        """Return the current id of a recorded event."""
        return self._current_ids.get(event_id, event_id)

    @cached_property
    def _recorded_fields(self) -> dict[str, set[str]]:
        """The fields that the trace records for each node. Most replays never need this."""
        found = {node: set(shown) for node, shown in self._boot.get("state", {}).items()}
        for entry in self._entries:
            for node, delta in _deltas(entry):
                found.setdefault(node, set()).update(delta)
        return found

    def start(self, boot: Mapping[str, object]) -> Difference | None:
        """Return the first difference in the initial state, which has the form of `RunHeader.boot`."""
        for part, got in boot.items():
            want = self._boot.get(part, got)
            if not (want == got or self._initial_part_matches(part, want, got)):
                return part, *format_both(want, got)
        return None

    def _initial_part_matches(self, part: str, want: Any, got: Any) -> bool:
        """Return whether a part of the initial state matches, allowing for renamed timers and new fields."""
        if part == "armed":
            return self._match_renamed_timers(want, got)
        same_nodes = part == "state" and want.keys() == got.keys()
        return same_nodes and all(
            self._fields_match(node, want[node], now) for node, now in got.items()
        )

    def entry(self, want: Entry, got: Entry) -> Difference | None:
        """Return the first difference between a recorded and a replayed entry, or None."""
        if want == got:
            return None
        if self.current_id(want.id) != got.id:
            return "the event", want.id, got.id
        for node, delta in _deltas(got):
            self._note_fields(node, delta)
        if want.msg != got.msg and want.msg == (shortened := shorten_entry(got)).msg:
            got = shortened
        for part in PARTS:
            expected = getattr(want, part)
            seen = getattr(got, part)
            if expected != seen and not self._part_matches(part, want, got):
                return part, *(
                    _format_states(want, got) if part == "st" else format_both(expected, seen)
                )
        return None

    def _part_matches(self, part: str, want: Entry, got: Entry) -> bool:
        """Return whether a part that is not equal still matches, as far as the trace can tell."""
        if part == "msg":
            # With another value of a secret, the lengths and checksums around it differ too.
            return _is_redacted(want.msg) or self._contains(want.msg, got.msg, "messages have")
        if part == "armed":
            return self._match_renamed_timers(want.armed, got.armed)
        if part == "fail":
            return _is_same_exception(want.fail, got.fail)
        if part == "st":
            node = got.name.node
            known = node not in self._extended_nodes
            return not want.st or (not known and self._fields_match(node, want.delta, got.delta))
        return False

    def _match_renamed_timers(self, want: Sequence[str], got: Sequence[str]) -> bool:
        """Return whether these are the same timers under new names, and record the renaming."""
        gone = [name for name in want if name not in got]
        if not gone or len(want) != len(got):
            return False
        for old, now in zip(gone, [name for name in got if name not in want], strict=True):
            self._current_ids[old] = now
            self._report_addition(f"the timer {old.rpartition('#')[0]} is {now.rpartition('#')[0]}")
        return True

    def _fields_match(
        self, node: str, want: Mapping[str, object], got: Mapping[str, object]
    ) -> bool:
        """Return whether the fields that the trace records have their recorded values."""
        if DOWN in (want, got):
            return want == got
        self._note_fields(node, got)
        named = self._recorded_fields.get(node, set())
        shown = {field: value for field, value in got.items() if field in named}
        if want == shown:
            return True
        if want.keys() != shown.keys() or not self._contains(want, shown, f"{node} shows"):
            return False
        self._extended_nodes.add(node)
        return True

    def _note_fields(self, node: str, delta: Mapping[str, object]) -> None:
        """Report the observed fields of a node that the trace never recorded."""
        if delta == DOWN:
            return
        for field in sorted(delta.keys() - self._recorded_fields.get(node, set())):
            self._extended_nodes.add(node)
            self._report_addition(f"{node} shows {field}")

    def _contains(self, want: Any, got: Any, what: str) -> bool:
        """Return whether `got` contains everything in `want`. Additional keys in objects are allowed."""
        if want == got:
            return True
        if isinstance(want, dict) and isinstance(got, dict):
            if not all(key in got and self._contains(want[key], got[key], what) for key in want):
                return False
            for key in sorted(got.keys() - want.keys()):
                self._report_addition(f"{what} {key}")
            return True
        lists = isinstance(want, list | tuple) and isinstance(got, list | tuple)
        return (
            lists
            and len(want) == len(got)
            and all(self._contains(old, now, what) for old, now in zip(want, got, strict=True))
        )

    def _report_addition(self, text: str) -> None:
        """Remember one addition for the report, up to a limit."""
        if len(self._new) < NEW_MAX:
            self._new[text] = None


def _is_redacted(message: object) -> bool:
    """Return whether a secret was taken out of a message, which is text or in hexadecimal."""
    text = repr(message)
    return MASK in text or b"*".hex() * MIN_VARIABLE_LENGTH in text


def _format_states(want: Entry, got: Entry) -> tuple[str, str]:
    """Show how two states differ. Their digests are the last resort, since they tell a reader nothing."""
    if want.delta != got.delta:
        return format_both(want.delta, got.delta)
    lines = zip_longest(want.log, got.log, fillvalue="")
    return format_both(*next((pair for pair in lines if pair[0] != pair[1]), (want.st, got.st)))


def _deltas(entry: Entry) -> list[tuple[str, Mapping[str, Any]]]:
    """Return (node, changed fields) for each node that an event changed."""
    found: list[tuple[str, Mapping[str, object]]] = []
    if entry.delta:
        found.append((entry.name.node, entry.delta))
    if entry.extra:
        found += entry.extra.get(ALSO, {}).items()
    return found


def _is_same_exception(want: object, got: object) -> bool:
    """Return whether two exceptions are the same apart from their line numbers."""
    if not isinstance(want, dict) or not isinstance(got, dict):
        return False
    place, now = (str(fail.get("where", "")).rpartition(":")[0] for fail in (want, got))
    return place == now and {**want, "where": ""} == {**got, "where": ""}


def format_both(expected: object, seen: object) -> tuple[str, str]:
    """Format two values for a one-line message. Long ones begin shortly before their first difference."""
    texts = [
        ", ".join(map(str, value)) if isinstance(value, tuple) else repr(value)
        for value in (expected, seen)
    ]
    equal = sum(takewhile(bool, map(eq, *texts, strict=False)))
    if equal > SHOWN_CHARACTERS - CONTEXT_CHARACTERS:
        texts = [f"...{text[equal - CONTEXT_CHARACTERS :]}" for text in texts]
    first, second = (text[:SHOWN_CHARACTERS] or "nothing" for text in texts)
    return first, second
