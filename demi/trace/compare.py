"""Did an event happen again as it was recorded?

A trace outlives the code that wrote it, so what today's code says *besides* is no
difference: another observed field, another key in a message, a timer whose function has another name.  All
that the trace names must be as it was.

The digest of a state covers all that its world knows of a node, so it decides only where the node shows no
field that the trace does not name, and where the machine that ran it is the recorded one.  Elsewhere the
fields that the trace names are compared themselves.

Two records made by the same code are compared whole (`first_difference`): there, anything more is a choice
that escaped us.  Not here: running a trace again (`demi/scheduler/replay.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any

from demi.trace.model import ALSO, Entry, RunHeader
from demi.trace.oversize import shorten_entry

PARTS = {
    "msg": "the message", "out": "the list of sent messages", "armed": "the list of armed timers",
    "lost": "the list of lost messages", "fell": "what reached nobody", "fail": "the exception",
    "en": "the number of enabled events", "st": "the state of the node",
}  # fmt: skip
"""The fields of an entry that are compared, as people read them."""
Difference = tuple[str, str, str]
"""Which part differs, what was expected, what came."""
DOWN = {"up": False}
NEW_MAX = 20  # things that are told of one replay


def first_difference(want: Entry, got: Entry) -> Difference | None:
    """What differs in two entries of one event that the same code wrote, or None."""
    if want == got or want == shorten_entry(got):
        return None
    if want.id != got.id:
        return "the event", want.id, got.id
    for part in PARTS:
        expected, seen = getattr(want, part), getattr(got, part)
        if expected != seen and not (
            (part == "st" and not expected) or (part == "fail" and _moved(expected, seen))
        ):
            return part, short(expected), short(seen)
    return None


class ExactComparison:
    """One replay of a trace that the same code has just written: any difference counts."""

    new: tuple[str, ...] = ()

    def __init__(self, header: RunHeader) -> None:
        self._boot = header.boot

    def today(self, event_id: str) -> str:
        return event_id

    def start(self, boot: Mapping[str, Any]) -> Difference | None:
        for part, got in boot.items():
            if self._boot.get(part, got) != got:
                return part, short(self._boot[part]), short(got)
        return None

    def entry(self, want: Entry, got: Entry) -> Difference | None:
        return first_difference(want, got)


class Comparison:
    """One replay of a stored trace, event by event.

    entries: of the trace, which are read where something is new.  machine: which one runs it now; see
    `RunHeader.machine`.
    """

    def __init__(self, header: RunHeader, entries: Iterable[Entry], machine: int = 1) -> None:
        self._boot = header.boot
        self._same_machine = header.machine == machine
        self._entries = entries
        self._grown: set[str] = set()  # nodes that show more than the trace names
        self._today: dict[str, str] = {}  # id of a timer in the trace -> its id now
        self._new: dict[str, None] = {}

    @property
    def new(self) -> tuple[str, ...]:
        """What today's code says and the trace does not, in words."""
        return tuple(self._new)

    def today(self, event_id: str) -> str:
        """What an event of the trace is called now."""
        return self._today.get(event_id, event_id)

    @cached_property
    def _named(self) -> dict[str, set[str]]:
        """node -> the fields that the trace names.  Most replays never ask."""
        found = {node: set(shown) for node, shown in self._boot.get("state", {}).items()}
        for entry in self._entries:
            for node, delta in _deltas(entry):
                found.setdefault(node, set()).update(delta)
        return found

    def start(self, boot: Mapping[str, Any]) -> Difference | None:
        """What differs before the first event.  boot: as in a header."""
        for part, got in boot.items():
            want = self._boot.get(part, got)
            if not (want == got or self._starts(part, want, got)):
                return part, short(want), short(got)
        return None

    def _starts(self, part: str, want: Any, got: Any) -> bool:
        if part == "armed":
            return self._renamed(want, got)
        same_nodes = part == "state" and want.keys() == got.keys()
        return same_nodes and all(self._shows(node, want[node], now) for node, now in got.items())

    def entry(self, want: Entry, got: Entry) -> Difference | None:
        """What differs after an event, or None."""
        if want == got:
            return None
        if self.today(want.id) != got.id:
            return "the event", want.id, got.id
        for node, delta in _deltas(got):
            self._note_fields(node, delta)
        if want.msg != got.msg and want.msg == (shortened := shorten_entry(got)).msg:
            got = shortened
        for part in PARTS:
            expected, seen = getattr(want, part), getattr(got, part)
            if expected != seen and not self._alike(part, want, got):
                return part, short(expected), short(seen)
        return None

    def _alike(self, part: str, want: Entry, got: Entry) -> bool:
        """Does a part that is not equal say the same, as far as the trace can tell?"""
        if part == "msg":
            return self._says(want.msg, got.msg, "messages have")
        if part == "armed":
            return self._renamed(want.armed, got.armed)
        if part == "fail":
            return _moved(want.fail, got.fail)
        if part == "en":
            return not self._same_machine
        if part == "st":
            node = got.name.node
            known = self._same_machine and node not in self._grown
            return not want.st or (not known and self._shows(node, want.delta, got.delta))
        return False

    def _renamed(self, want: Sequence[str], got: Sequence[str]) -> bool:
        """Are these the same timers?  The second name of a timer is who armed it, and which one that was."""
        gone = [name for name in want if name not in got]
        if not gone or len(want) != len(got):
            return False
        for old, now in zip(gone, [name for name in got if name not in want], strict=True):
            self._today[old] = now
            self._tell(f"the timer {old.rpartition('#')[0]} is {now.rpartition('#')[0]}")
        return True

    def _shows(self, node: str, want: Mapping[str, Any], got: Mapping[str, Any]) -> bool:
        """Are the fields that the trace names as they were?"""
        if DOWN in (want, got):
            return want == got
        self._note_fields(node, got)
        named = self._named.get(node, set())
        shown = {field: value for field, value in got.items() if field in named}
        if want == shown:
            return True
        if want.keys() != shown.keys() or not self._says(want, shown, f"{node} shows"):
            return False
        self._grown.add(node)
        return True

    def _note_fields(self, node: str, delta: Mapping[str, Any]) -> None:
        if delta == DOWN:
            return
        for field in sorted(delta.keys() - self._named.get(node, set())):
            self._grown.add(node)
            self._tell(f"{node} shows {field}")

    def _says(self, want: Any, got: Any, what: str) -> bool:
        """Is all that was said said again?  More keys of an object are more, not another message."""
        if want == got:
            return True
        if isinstance(want, dict) and isinstance(got, dict):
            if not all(key in got and self._says(want[key], got[key], what) for key in want):
                return False
            for key in sorted(got.keys() - want.keys()):
                self._tell(f"{what} {key}")
            return True
        lists = isinstance(want, list | tuple) and isinstance(got, list | tuple)
        return (
            lists
            and len(want) == len(got)
            and all(self._says(old, now, what) for old, now in zip(want, got, strict=True))
        )

    def _tell(self, text: str) -> None:
        if len(self._new) < NEW_MAX:
            self._new[text] = None


def _deltas(entry: Entry) -> list[tuple[str, Mapping[str, Any]]]:
    """(node, the fields of it that changed) for each node that an event has changed."""
    found: list[tuple[str, Mapping[str, Any]]] = []
    if entry.delta:
        found.append((entry.name.node, entry.delta))
    if entry.extra:
        found += entry.extra.get(ALSO, {}).items()
    return found


def _moved(want: object, got: object) -> bool:
    """Are these the same failure, on a line that has another number now?"""
    if not isinstance(want, dict) or not isinstance(got, dict):
        return False
    place, now = (str(fail.get("where", "")).rpartition(":")[0] for fail in (want, got))
    return place == now and {**want, "where": ""} == {**got, "where": ""}


def short(value: object) -> str:
    """A value in a line of a message."""
    text = ", ".join(map(str, value)) if isinstance(value, tuple) else repr(value)
    return text[:300] or "nothing"
