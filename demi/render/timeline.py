"""Reconstruct the state at any step of a recorded run, for all views, exports and comparisons.

A trace stores only new values, so showing `1→2` requires remembering the 1. A `Fold` applies the steps
one by one, and tracks the observed fields, the nodes that are down, the links that are cut, and repeated
messages. Its data is copied on write and bounded in size. A `Story` keeps a checkpoint of it every 128
steps, so that any step of a long run is quick to reach.

A story of a file is read in slices by `advance`, which also builds the vector clocks that answer whether
one step happened before another; see `demi/trace/causality.py`.
"""

from __future__ import annotations

from array import array
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

import msgspec

from demi.core.events import EventName, Kind
from demi.faults import kinds
from demi.faults.in_force import ends
from demi.faults.recognize import kind_of_entry
from demi.machine.tcp import FIN
from demi.trace.compare import DOWN
from demi.trace.model import Entry, RunHeader, Trace

VALUE_MAX = 24  # characters of one value in a change
ITEMS_MAX = 64
"""A list with more items, or a value with more than `TEXT_MAX` characters, is kept in its short form."""
TEXT_MAX = 2000
HEARD_MAX = 512
"""How many pairs of a sender and a message type are remembered for each node."""
LAST_LINE = "says"
"""The field in which a process without other fields shows its last line of output."""
_LIFE = (Kind.START, Kind.RESTART, Kind.CRASH)


def is_crash(entry: Entry) -> bool:
    """Return whether a step is a fault that brings its node down."""
    kind = kind_of_entry(entry)
    return kind is not None and kind.stops_node


UNKNOWN: object = object()
"""The prior value of a field that had none."""


@dataclass(frozen=True, slots=True)
class Change:
    """A new value of an observed field.

    Attributes:
        field: The field. One of another node than the step's own is prefixed, as in `s3 port 2`.
        old: The previous value, or `UNKNOWN`.
        new: The new value.
        grown: Whether `new` holds only the items that were appended.
    """

    field: str
    old: object
    new: object
    grown: bool = False


@dataclass(frozen=True, slots=True)
class StepDiff:
    """What a step has changed, and the situation in which it happened.

    `down`, `cut` and `paused` describe the state before the step. `repeats` is the earlier step that
    delivered an equal message on the same link, or 0.
    """

    changes: tuple[Change, ...] = ()
    down: frozenset[str] = frozenset()
    cut: frozenset[tuple[str, str]] = frozenset()
    repeats: int = 0
    paused: frozenset[str] = frozenset()
    seconds: float = 0.0
    """The virtual time after the step, if the trace records it."""


UNREAD = StepDiff()
"""Stands for the changes of a step that the reading has not reached yet."""


@dataclass(slots=True)
class ObservedState:
    """The observed state of one node.

    Attributes:
        fields: The value of each field.
        since: The step that set each field.
        heard: For each sender and message type, the last step and the hash of its content.
    """

    fields: dict[str, Any] = field(default_factory=dict)
    since: dict[str, int] = field(default_factory=dict)
    heard: dict[tuple[str, str], tuple[int, int]] = field(default_factory=dict)

    def copy(self) -> ObservedState:
        """Return a copy whose dictionaries can be changed independently."""
        return ObservedState(dict(self.fields), dict(self.since), dict(self.heard))


@dataclass(frozen=True, slots=True)
class FoldMark:
    """An immutable checkpoint of a `Fold` after some steps."""

    steps: int
    nodes: Mapping[str, ObservedState]
    down: frozenset[str]
    cut: frozenset[tuple[str, str]]
    paused: frozenset[str] = frozenset()
    seconds: float = 0.0


class Fold:
    """The observed state, the nodes that are down or paused, and the cut links, updated step by step."""

    __slots__ = ("_nodes", "_owned", "cut", "down", "paused", "seconds", "steps")

    def __init__(self, mark: FoldMark) -> None:
        """Resume from the checkpoint `mark`, sharing its node states until they are modified."""
        self.steps = mark.steps
        self.down = mark.down
        self.cut = mark.cut
        self.paused = mark.paused
        self.seconds = mark.seconds
        self._nodes: dict[str, ObservedState] = dict(mark.nodes)
        self._owned: set[str] = set()

    def mark(self) -> FoldMark:
        """Return a checkpoint. The fold copies a node's state before it next modifies it."""
        self._owned.clear()
        return FoldMark(
            self.steps, dict(self._nodes), self.down, self.cut, self.paused, self.seconds
        )

    def node(self, name: str) -> ObservedState:
        """Return the current state of a node, which the caller must not modify. One that is down has none."""
        return ObservedState() if name in self.down else self._last_state(name)

    def _last_state(self, name: str) -> ObservedState:
        """Return the state that a node has, or had before it went down, to compare a restart with."""
        return self._nodes.get(name) or ObservedState()

    def _writable_node(self, name: str) -> ObservedState:
        """Return a node's state for modification, copying it first if a checkpoint shares it."""
        if name not in self._owned:
            self._nodes[name] = self._last_state(name).copy()
            self._owned.add(name)
        return self._nodes[name]

    def take(self, entry: Entry, name: EventName) -> StepDiff:
        """Apply the next step, and return what it has changed."""
        self.steps += 1
        down = self.down
        cut = self.cut
        paused = self.paused
        kind = kind_of_entry(entry) if name.kind >= Kind.START else None
        if kind in (kinds.PAUSE, kinds.FREEZE) and not entry.msg:  # A timed one is over at once.
            self.paused |= {name.node}
        elif kind is not None and ends(kind, name.nodes, kinds.PAUSE, (name.node,)):
            self.paused -= {name.node}
        if kind is not None and kind.stops_node:
            self.down |= {name.node}
        elif name.kind in _LIFE:
            self.down -= {name.node}
        elif name.kind in (Kind.CUT, Kind.HEAL) and len(name.nodes) == 2:
            first, second = name.nodes
            links = {(first, second)} if ">" in entry.id else {(first, second), (second, first)}
            self.cut = cut | links if name.kind == Kind.CUT else cut - links
        changes = (
            self._apply_delta(name.node, entry.delta, name.node in down) if entry.delta else ()
        )
        if entry.log and LAST_LINE in entry.delta:  # the step's log already shows that line
            changes = tuple([change for change in changes if change.field != LAST_LINE])
        for node, delta in entry.also.items() if entry.extra else ():
            changes += tuple(
                [
                    replace(change, field=f"{node} {change.field}")
                    for change in self._apply_delta(node, delta, node in down)
                ]
            )
        if entry.extra:
            self.seconds = entry.time or self.seconds
        return StepDiff(changes, down, cut, self._find_duplicate(entry, name), paused, self.seconds)

    def _apply_delta(
        self, node: str, delta: dict[str, object], was_down: bool
    ) -> tuple[Change, ...]:
        """Apply a step's state delta to a node, and return the fields that really changed."""
        fields = self._last_state(node).fields
        has_own_field = "up" in fields and len(fields) > 1 and node not in self.down
        if delta == DOWN and not has_own_field:
            self.down |= {node}
            return ()  # The mark of the crash says it.
        seen = self._writable_node(node)
        if was_down:  # The first delta after that lists every field.
            self.down -= {node}
            for name in seen.fields.keys() - delta.keys():
                del seen.fields[name]
                seen.since.pop(name, None)
        changes: list[Change] = []
        for name, value in delta.items():
            old = seen.fields.get(name, UNKNOWN)
            items = _appended_items(value)
            if items is not None:
                seen.fields[name] = _extend_list(old, items)
                changes.append(Change(name, old, abbreviate_if_large(items), grown=True))
            else:
                now = abbreviate_if_large(value)
                if old is not UNKNOWN and old == now:
                    continue
                seen.fields[name] = now
                changes.append(Change(name, old, now))
            seen.since[name] = self.steps
        return tuple(changes)

    def _find_duplicate(self, entry: Entry, name: EventName) -> int:
        """Return the step that delivered the same message as this one just before, or 0.

        Only the last message of each sender and type is remembered.
        """
        if name.kind != Kind.DELIVER or entry.fell or entry.msg in (None, {}, []):
            return 0
        seen = self._writable_node(name.node)
        key = name.peer, name.label
        content = self._hash_content(entry.msg)
        step, before = seen.heard.pop(key, (0, 0))
        if len(seen.heard) >= HEARD_MAX:
            del seen.heard[next(iter(seen.heard))]
        seen.heard[key] = self.steps, content
        return step if before == content else 0

    def _hash_content(self, message: object) -> int:
        """Hash a message's content. One that cannot be encoded gets a value that matches no other."""
        try:
            return hash(msgspec.json.encode(message))
        except msgspec.MsgspecError, ValueError, TypeError, RecursionError:
            return -self.steps  # not JSON: a trace made by hand; it equals no other


def start(header: RunHeader, first: Iterable[Entry]) -> FoldMark:
    """Return the checkpoint before step 1. `first` holds the trace's opening entries, which show the
    nodes that start later and so are initially down.
    """
    nodes = {
        node: ObservedState({name: abbreviate_if_large(value) for name, value in fields.items()})
        for node, fields in header.boot.get("state", {}).items()
    }
    return FoldMark(0, nodes, _initially_down_nodes(first), frozenset())


def abbreviate_if_large(value: object) -> object:
    """Return a value, or its short form if it is large, so that memory stays bounded."""
    if value is None or isinstance(value, (bool, int, float)):
        return value
    left = [TEXT_MAX]
    if not isinstance(value, (list, tuple)) or len(value) <= ITEMS_MAX:
        _weigh(value, left)
        if left[0] >= 0:
            return value
    from demi.render.cells import (
        AbbreviatedValue,
        brief,
    )  # imported late, because rich is slow to import

    count = len(value) if isinstance(value, (list, tuple)) else 0
    return AbbreviatedValue(brief(value, 4 * VALUE_MAX), count)


def _weigh(value: object, left: list[int]) -> None:
    """Subtract the size of a value from `left[0]`, and stop as soon as that is negative."""
    left[0] -= len(value) if isinstance(value, str) else 1
    if left[0] < 0 or not isinstance(value, (dict, list, tuple)):
        return
    for part in value.items() if isinstance(value, dict) else value:
        _weigh(part, left)
        if left[0] < 0:
            return


def _extend_list(old: object, items: list[object]) -> object:
    """Return a list with items appended. Of an abbreviated list, only the end and the count remain."""
    from demi.render.cells import (
        AbbreviatedValue,
        brief,
    )  # imported late, because rich is slow to import

    if isinstance(old, AbbreviatedValue):
        return AbbreviatedValue(f"[… {brief(items, 2 * VALUE_MAX)[1:]}", old.count + len(items))
    return abbreviate_if_large([*old, *items] if isinstance(old, (list, tuple)) else items)


def _appended_items(value: object) -> list[object] | None:
    """Return the items of a delta `{"+": [items]}`, or None for any other value."""
    if isinstance(value, dict) and len(value) == 1 and isinstance(value.get("+"), list):
        items: list[object] = value["+"]
        return items
    return None


def _initially_down_nodes(entries: Iterable[Entry]) -> frozenset[str]:
    """Return the nodes that are down at first, because their first event is a start or restart."""
    seen: set[str] = set()
    unborn: set[str] = set()
    for entry in entries:
        if entry.id.startswith("ext:"):
            name = entry.name
            if (name.kind in _LIFE or is_crash(entry)) and name.node not in seen:
                seen.add(name.node)
                if not is_crash(entry):
                    unborn.add(name.node)
        if entry.delta == DOWN:
            seen.add(entry.name.node)
    return frozenset(unborn)


def why_lost(entry: Entry, name: EventName, diff: StepDiff) -> str:
    """Return why a message was not received, or "" if it was."""
    if not entry.fell:
        return ""
    if name.node in diff.down:
        return f"{name.node} is down"
    return "the link is cut" if (name.peer, name.node) in diff.cut else "not received"


STREAM_ENDS = (FIN, "eof", "closed")
"""The labels of the end of a stream, in the worlds that have connections."""


def ends_stream(event_id: str) -> bool:
    """Return whether an event id is that of a message which ends a stream."""
    return event_id.rpartition("#")[0].partition(":")[2] in STREAM_ENDS


def losses(entry: Entry) -> tuple[str, ...]:
    """Return the messages that a step has lost, not counting the end of a stream that its reader closed."""
    if not entry.lost or entry.is_external or entry.fail is not None:
        return entry.lost
    reader = f">{entry.name.node}:"
    return tuple(gone for gone in entry.lost if not (reader in gone and ends_stream(gone)))


MARK_EVERY = 128  # steps; a screen of 60 filtered rows folds 60 * 64 steps in about 20 ms
BIRTHS_SCANNED = 2000  # steps in which every node has started
DIFFS_CACHED = 4096
EFFECTS_MAX = 10_000  # of one step that are looked through; more is a flood
EFFECTS_SHOWN = 100
PENDING_MAX = 500_000  # messages and timers under way that are remembered; the oldest go first
CLOCK_CELLS_MAX = 16_000_000  # 64 MB; steps * nodes


class RecordedSteps(Protocol):
    """The events of a run: a file that may still grow, or a trace in memory."""

    header: RunHeader

    def __len__(self) -> int: ...

    def entry(self, index: int) -> Entry:
        """Return the event at an index, counted from 0."""


class InMemorySteps:
    """Adapts a trace in memory to `RecordedSteps`."""

    def __init__(self, trace: Trace) -> None:
        self.header = trace.header
        self._entries = trace.entries

    def __len__(self) -> int:
        return len(self._entries)

    def entry(self, index: int) -> Entry:
        """Return the trace entry at an index, counted from 0."""
        return self._entries[index]


class Story[Source: "RecordedSteps"]:
    """An index over a run's steps that answers queries about state, causes and effects.

    Steps are counted from 1.
    """

    def __init__(self, source: Source) -> None:
        """Set up the initial state and an empty causal index for `source`. `advance` then indexes its
        steps.
        """
        self.source = source
        self._whole = isinstance(source, InMemorySteps)
        names = source.header.nodes
        self._column = {node: index for index, node in enumerate(names)}
        first = (source.entry(index) for index in range(min(len(source), BIRTHS_SCANNED)))
        self._marks: list[FoldMark] = [start(source.header, first)]
        self._fold = Fold(self._marks[0])
        self._cursor = Fold(self._marks[0])
        self._diffs: OrderedDict[int, StepDiff] = OrderedDict()
        self._home = array("i")  # column of the node, -1 for none
        self._place = array("I")  # which event of its node, from 1
        self._previous = array("I")  # the step before on that node
        self._following = array("I")  # the step behind on that node
        self._source = array("I")  # the step that sent or armed it
        self._effect = array("I")  # the last step that it caused
        self._sibling = array("I")  # the effect of its source before it
        self._clocks = array("I")
        self._last = [0] * len(names)
        self._count = [0] * len(names)
        boot = source.header.boot
        self._made: dict[str, int] = dict.fromkeys(
            [*boot.get("out", ()), *boot.get("armed", ())], 0
        )

    @property
    def known(self) -> int:
        """The number of steps that can be queried. For a file, these are the ones that `advance` has read."""
        return len(self.source) if self._whole else self._fold.steps

    @property
    def complete(self) -> bool:
        """Whether `advance` has processed every step."""
        return self._fold.steps >= len(self.source)

    def advance(self, steps: int) -> bool:
        """Process some more steps, and return whether any are left."""
        end = min(len(self.source), self._fold.steps + steps)
        for index in range(self._fold.steps, end):
            entry = self.source.entry(index)
            name = entry.name
            self._link(index, entry, name)
            self._fold.take(entry, name)
            if self._fold.steps == len(self._marks) * MARK_EVERY:
                self._marks.append(self._fold.mark())
        return not self.complete

    def _link(self, index: int, entry: Entry, name: EventName) -> None:
        """Add a step to the causal index: its cause, its effects, and its neighbours on the same node."""
        step = index + 1
        made = self._made
        source = made.pop(entry.id, 0)
        others = [made.pop(gone, 0) for gone in entry.lost]
        touched = [self._column[node] for node in entry.touched if node in self._column]
        home = touched[0] if touched else -1
        causes = {self._last[node_column] for node_column in touched} | {source, *others}
        causes.discard(0)
        self._append_vector_clock(causes, home, touched)
        self._home.append(home)
        self._place.append(self._count[home] if home >= 0 else 0)
        self._previous.append(self._last[home] if home >= 0 else 0)
        self._following.append(0)
        self._source.append(source)
        self._effect.append(0)
        self._sibling.append(self._effect[source - 1] if source else 0)
        if source:
            self._effect[source - 1] = step
        if home >= 0 and self._last[home]:
            self._following[self._last[home] - 1] = step
        for column in touched:
            self._last[column] = step
        for produced in (*entry.out, *entry.armed):
            made[produced] = step
        while len(made) > PENDING_MAX:
            del made[next(iter(made))]

    def _append_vector_clock(self, causes: set[int], home: int, touched: list[int]) -> None:
        """Store a step's vector clock, merged from those of its causes, if the memory limit allows."""
        width = len(self._column)
        if home >= 0:
            self._count[home] += 1
        if not width or len(self._clocks) + width > CLOCK_CELLS_MAX:
            return
        clock = [0] * width
        for cause in causes:
            other = self._clocks[(cause - 1) * width : cause * width]
            clock = list(map(max, clock, other, strict=False)) if other else clock
        if home >= 0:
            clock[home] = self._count[home]
        self._clocks.extend(clock)

    # ---- questions

    def entry(self, step: int) -> Entry:
        """Return the entry of a step."""
        return self.source.entry(step - 1)

    def read_step(self, step: int) -> tuple[Entry, EventName, StepDiff]:
        """Return the entry of a step with its parsed name and its changes."""
        entry = self.entry(step)
        return entry, entry.name, self.diff(step)

    def diff(self, step: int) -> StepDiff:
        """Return the changes of a step. They are empty if it has not been read yet."""
        found = self._diffs.get(step)
        if found is not None:
            return found
        if step > self.known:
            return UNREAD
        fold = self.state_after(step - 1)
        entry = self.entry(step)
        diff = fold.take(entry, entry.name)
        self._diffs[step] = diff
        if len(self._diffs) > DIFFS_CACHED:
            self._diffs.popitem(last=False)
        return diff

    def state_after(self, steps: int) -> Fold:
        """Return the state after some steps, or after all known ones. It is valid until the next query."""
        steps = min(steps, self.known)
        mark = self._marks[min(steps // MARK_EVERY, len(self._marks) - 1)]
        if not mark.steps <= self._cursor.steps <= steps:
            self._cursor = Fold(mark)
        while self._cursor.steps < steps:
            entry = self.source.entry(self._cursor.steps)
            self._cursor.take(entry, entry.name)
            if self._cursor.steps == len(self._marks) * MARK_EVERY:
                self._marks.append(self._cursor.mark())
        return self._cursor

    def node_state_after(self, node: str, steps: int) -> ObservedState:
        """Return the observed state of a node after some steps."""
        return self.state_after(steps).node(node)

    def relation(self, step: int, other: int) -> str:
        """Return how `other` relates to `step`: "past", "future", "concurrent", "self", or "" if unknown."""
        if step == other:
            return "self"
        if max(step, other) * len(self._column) > len(self._clocks) or not step or not other:
            return ""
        if self._happens_before(other, step):
            return "past"
        return "future" if self._happens_before(step, other) else "concurrent"

    def _happens_before(self, step: int, other: int) -> bool:
        """Return whether the first step happens before the second, according to their vector clocks."""
        home = self._home[step - 1]
        if home < 0:
            return False
        return self._clocks[(other - 1) * len(self._column) + home] >= self._place[step - 1]

    def cause(self, step: int) -> int:
        """Return the step that sent this step's message or armed its timer, or 0 if none is known."""
        return self._source[step - 1] if 0 < step <= self.known else 0

    def previous(self, step: int) -> int:
        """Return the previous step on the same node, or 0."""
        return self._previous[step - 1] if 0 < step <= self.known else 0

    def next(self, step: int) -> int:
        """Return the next step on the same node, or 0."""
        return self._following[step - 1] if 0 < step <= self.known else 0

    def effects(self, step: int) -> list[int]:
        """Return the first steps that deliver a message or fire a timer that this step has created."""
        found: list[int] = []
        effect = self._effect[step - 1] if 0 < step <= self.known else 0
        while effect and len(found) < EFFECTS_MAX:
            found.append(effect)
            effect = self._sibling[effect - 1]
        return found[::-1][:EFFECTS_SHOWN]

    def __iter__(self) -> Iterator[tuple[Entry, EventName, StepDiff]]:
        """Yield each step in order, with its parsed name and its changes."""
        fold = Fold(self._marks[0])
        for index in range(self.known):
            entry = self.source.entry(index)
            name = entry.name
            yield entry, name, fold.take(entry, name)


def story_of(trace: Trace) -> Story[InMemorySteps]:
    """Build the `Story`, an index of state and causality, for a trace in memory."""
    return Story(InMemorySteps(trace))
