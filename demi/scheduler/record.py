"""Assign ids to events, and record the steps of a run as trace entries.

Recording only observes, so a run is the same whether or not it is recorded. A search can therefore
run without recording, and record a failure afterwards by repeating its choices.

A message's number counts the messages with its label that were sent on its link, so its id is fixed
when it is sent and no later choice can change it.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from demi.core.events import FIRST_EXTERNAL, Drawn, Event, External, delivery_id, timer_id
from demi.core.invariant import HANG, Diagnosis, Violation
from demi.core.locations import (
    CITED,
    DEADLOCKED,
    WORKLOAD_CLIENT,
    CodePoint,
    SupportsLocations,
    SupportsLostWrites,
    Suspension,
)
from demi.core.redaction import known_secrets
from demi.core.topology import SupportsTopology
from demi.core.world import (
    Facts,
    Step,
    SupportsDeferredRecording,
    SupportsSharedClock,
    World,
    node_time_of,
    supports,
)
from demi.faults.recognize import has_label_of_fault
from demi.history.report_rows import RACE
from demi.interpose.payload import to_json
from demi.trace.clusters.stored_triggers import trigger_to_json
from demi.trace.locations import LOCATIONS, SourceFiles
from demi.trace.model import ALSO, CUE, DRAWN, IS_INPUT, TIME, UNSYNCED, Entry
from demi.trace.output_limit import OutputLimit

Taken = Event | External
"""One element of a schedule: an internal event, or an external one to offer and execute."""

_CITED_LINE = re.compile(r"(\S+):(\d{1,9})\b")
_NO_NAMES: tuple[str, ...] = ()
Named = tuple[str, str, tuple[str, ...], tuple[str, ...], tuple[str, ...]]
"""The ids of a step, of its cause, and of the events that it sent, armed and lost."""


class Namer:
    """Tracks the ids of pending messages and timers. An id is forgotten once its event is gone."""

    __slots__ = ("_by_name", "_counts", "_label", "_pending", "_timers", "_world", "boot")

    def __init__(self, world: World, boot: Step) -> None:
        self._world = world
        self._label = world.label
        self._counts: dict[
            tuple[int, int, str], tuple[str, Iterator[int]]
        ] = {}  # the id prefix and a counter
        self._timers: dict[tuple[int, int], str] = {}  # the id prefix for each node and slot
        self._pending: dict[Event, tuple[str, str]] = {}  # each event's id and its cause's id
        self._by_name: dict[str, Event] | None = None  # built by the first call of `find`
        self._pending[boot.event] = "", ""
        self.boot = self.happened(boot)

    def happened(self, step: Step) -> Named:
        """Assign ids to the events that a step created, and forget those that it executed or lost."""
        return self.labeled(step, [self._label(event) for event in step.sent])

    def labeled(self, step: Step, labels: Sequence[str]) -> Named:
        """Assign ids to the events that a step created, given the labels of the messages that it sent."""
        pending = self._pending
        armed = _NO_NAMES
        lost = _NO_NAMES
        found = pending.pop(step.event, None)
        if found is None:
            event_id = self._world.external(step.event).id
            cause = ""
        else:
            event_id, cause = found
        out: list[str] = []
        counts = self._counts
        for event, label in zip(step.sent, labels):  # noqa: B905 - strict= is slow on this hot path
            _, dst, src, _ = event
            key = src, dst, label
            stem, nth = counts.get(key) or self._start_counter(key)
            name = f"{stem}{next(nth)}"
            pending[event] = name, event_id
            out.append(name)
        if self._by_name is not None:
            self._by_name.pop(event_id, None)
            self._by_name.update(zip(out, step.sent, strict=True))
        if step.lost:
            lost = tuple([self._forget(gone) for gone in step.lost])
        if step.armed:
            armed = tuple([self._name_timer(event, event_id) for event in step.armed])
        for event in step.cancelled:
            self._forget(event)
        return event_id, cause, tuple(out), armed, lost

    def _start_counter(self, key: tuple[int, int, str]) -> tuple[str, Iterator[int]]:
        """Start numbering the messages with one label on one link."""
        src, dst, label = key
        names = self._world.names
        shown = known_secrets().masks.text(label)
        found = delivery_id(names[src], names[dst], shown, 0)[:-1], itertools.count(1)
        # Labels that differ only in their secrets are counted together.
        self._counts[key] = self._counts.setdefault((src, dst, shown), found)
        return self._counts[key]

    def _name_timer(self, event: Event, by: str) -> str:
        """Assign an id to a timer that was set by the event `by`, and return it."""
        _, node, slot, nth = event
        stem = self._timers.get((node, slot))
        if stem is None:  # a slot never changes its name
            stem = timer_id(self._world.names[node], self._label(event), 0)[:-1]
            self._timers[node, slot] = stem
        name = f"{stem}{nth + 1}"
        self._pending[event] = name, by
        if self._by_name is not None:
            self._by_name[name] = event
        return name

    def named(self, event: Event) -> tuple[str, str]:
        """Return the ids of a pending event and of its cause. The latter is empty if it has none."""
        return self._pending.get(event) or (self._world.external(event).id, "")

    def name(self, event: Event) -> str:
        """Return the id of a pending event, which may be external."""
        return self.named(event)[0]

    def find(self, name: str) -> Event | None:
        """Return the pending delivery or timer with this id, if there is one."""
        if self._by_name is None:
            self._by_name = {known: event for event, (known, _) in self._pending.items()}
        return self._by_name.get(name)

    def _forget(self, event: Event) -> str:
        """Forget an event that was lost or cancelled, and return its id."""
        name, _ = self._pending.pop(event, ("", ""))
        if name and self._by_name is not None:
            del self._by_name[name]
        return name


_EMPTY: dict[str, object] = {}  # the shared empty delta, which must never be modified


def _facts(world: World, step: Step) -> Facts:
    """Return a step's JSON payload, the labels of its sent messages and its node's digest, for a world
    without deferred recording.
    """
    event = step.event
    digest = world.node_digest(event[1]) if event[1] >= 0 else ""
    return world.payload(event), [world.label(sent) for sent in step.sent], digest


def _virtual_time(world: World, node: int) -> float:
    """Return the time of a run to a microsecond, or 0 if its nodes have no common virtual clock."""
    if not world.capabilities.exact or world.capabilities.timers != "ordered":
        return 0.0
    if supports(world, SupportsTopology):
        return round(world.network_time, 6)
    if supports(world, SupportsSharedClock):
        return round(world.now, 6)
    return round(node_time_of(world, node), 6) if node >= 0 else 0.0


BLOCK = 64  # recording steps in batches is about a third faster
Noticed = tuple[Step, External | None, int, dict[str, Any], dict[str, Any]]
"""A step, its external event, the number of enabled events, and its entry's `delta` and `extra`."""


class Recorder:
    """An observer that turns each step into a trace entry and passes it to `sink`.

    If the world supports deferred recording, up to `block` steps are converted together, and
    `write` flushes them. Pass `block=1` if each entry is needed before the next step, and
    `locate=False` if nobody will read the source locations.
    """

    def __init__(
        self,
        world: World,
        sink: Callable[[Entry], object],
        block: int = BLOCK,
        locate: bool = True,
        with_times: bool = False,
    ) -> None:
        """Record the steps of `world`, passing the entries to `sink` in batches of up to `block` steps.
        With `locate`, also record the source locations of threads and tasks. That implies `with_times`.
        """
        self._world = world
        self._sink = sink
        self._deferred_world = (
            world if block > 1 and supports(world, SupportsDeferredRecording) else None
        )
        self._located_world = world if locate and supports(world, SupportsLocations) else None
        self._has_times = (locate or with_times) and supports(world, SupportsLocations)
        self._resumed: Sequence[Suspension] = ()
        self._sources = SourceFiles()
        self._block = block
        self._buffered: list[Noticed] = []
        self._noted: list[object] = []  # of the same steps
        self._seen: list[object] = []
        self.boot: dict[str, Any] = {}
        self._event: Event = (0, 0, 0, 0)
        self._external: External | None = None  # what happens, if it comes from outside
        self._enabled = 0

    def began(self, boot: Step) -> None:
        """Start recording a run: note each node's initial state, and the start-up's messages and timers."""
        world = self._world
        self._buffered = []
        self._noted = []
        self._namer = Namer(world, boot)
        self._output = OutputLimit() if world.capabilities.how == "processes" else None
        self._seconds = 0.0
        self._view = view = world.observe()
        self._state = view.state
        self._seen = [view.state(node) for node in range(len(world.names))]
        states = {
            name: changes(None, seen)
            for name, seen in zip(world.names, self._seen, strict=True)
            if seen is not None
        }
        _, _, out, armed, _ = self._namer.boot
        self.boot = {"out": list(out), "armed": list(armed), "state": states}

    @property
    def namer(self) -> Namer:
        """The ids of the pending events, brought up to date."""
        self.write()
        return self._namer

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Note the chosen event, how many events were enabled, and which thread it resumes."""
        self._event = event
        is_external = event[0] >= FIRST_EXTERNAL
        self._external = self._world.external(event) if is_external else None
        self._enabled = count = len(enabled)
        if count and enabled[-1][0] >= FIRST_EXTERNAL:
            self._enabled = internal_count(enabled)
        if self._located_world is not None:
            self._resumed = self._located_world.locate_before(event)

    def pending_entry(self) -> Entry:
        """Return an entry for the event that is about to be executed, without its effects."""
        event_id, cause = self.namer.named(self._event)
        group = self._external.group if self._external is not None else ""
        payload = self._world.payload(self._event)
        return Entry(event_id, cause, payload, en=self._enabled, group=group)

    def after(self, step: Step) -> None:
        """Record a finished step with its state changes and source locations, now or in a later batch."""
        node = step.event[1]
        external = self._external
        delta = _EMPTY
        extra = _EMPTY
        if node >= 0:
            state = self._state  # a local, as in `Context.send`
            now = state(node)
            before = self._seen[node]
            if now is not before and now != before:
                delta = changes(before, now)
                self._seen[node] = now
        if external is not None or step.wide or step.involved:
            extra = self._extra_keys(step, node)
        if self._located_world is not None:
            suspensions = [*self._resumed, *self._located_world.locate_after(step)]
            if suspensions and (locations := self._sources.encode(suspensions, self._world.names)):
                extra = {**extra, LOCATIONS: locations}
        if self._has_times and (seconds := _virtual_time(self._world, node)) > self._seconds:
            self._seconds = seconds
            extra = {**extra, TIME: seconds}
        row = step, external, self._enabled, delta, extra
        if self._deferred_world is None:
            self._emit_entry(row, _facts(self._world, step))
            return
        self._buffered.append(row)
        self._noted.append(self._deferred_world.noted(step))
        if len(self._noted) >= self._block:
            self.write()

    def write(self) -> None:
        """Pass the entries of all buffered steps to the sink."""
        if self._deferred_world is None or not self._buffered:
            return
        waiting = self._buffered
        self._buffered = []
        noted = self._noted
        self._noted = []
        for row, facts in zip(waiting, self._deferred_world.facts(noted), strict=True):
            self._emit_entry(row, facts)

    def _emit_entry(self, row: Noticed, facts: Facts) -> None:
        """Build the trace entry of one recorded step and pass it to the sink."""
        step, external, enabled, delta, extra = row
        payload, labels, digest = facts
        event_id, cause, out, armed, lost = self._namer.labeled(step, labels)
        fail = None
        if step.failure is not None:
            found = step.failure
            fail = {"error": found.error, "where": found.where, "text": found.message}
        sink = self._sink
        sink(
            Entry(
                event_id,
                cause,
                payload,
                out,
                armed,
                lost,
                enabled,
                digest,
                not step.received,
                fail,
                delta,
                self._list_lines(step) if step.log else (),
                external.group if external else "",
                extra,
            )
        )

    def _list_lines(self, step: Step) -> tuple[str, ...]:
        node = step.event[1]
        # The lines of a workload's client are its history, which has to stay whole.
        if self._output is None or self._world.names[node] == WORKLOAD_CLIENT:
            return tuple(step.log)
        return self._output.apply(node, step.log, step.remarks, has_failed=step.failure is not None)

    def _extra_keys(self, step: Step, node: int) -> dict[str, object]:
        """Return the entry's optional keys, which few steps have."""
        extra: dict[str, object] = {}
        if step.wide or step.involved:
            also = self._changes_at_other_nodes(node)
            if also:
                extra[ALSO] = also
        if (external := self._external) is None:
            return extra
        if external.drawn is not None:
            extra[DRAWN] = _draws_to_json(external.drawn)
        if external.cue is not None:
            extra[CUE] = trigger_to_json(external.cue)
        if external.is_input is not None and has_label_of_fault(external):
            extra[IS_INPUT] = external.is_input
        if supports(self._world, SupportsLostWrites):
            lost = self._world.lost_writes(external)
            extra |= {UNSYNCED: [*lost]} if lost else {}
        return extra

    def _changes_at_other_nodes(self, home: int) -> dict[str, object]:
        """Return the changes that a step made to nodes other than its own, by node name."""
        found: dict[str, object] = {}
        for node in self._view.touched:
            now = self._view.state(node)
            before = self._seen[node]
            if node != home and now != before:
                found[self._world.names[node]] = changes(before, now)
                self._seen[node] = now
        return found


def footer_locations(world: World, violation: Violation) -> list[object]:
    """Return where threads wait at a deadlock, hang or leak, and the lines that a violation cites."""
    names = world.names
    detail = violation.detail
    unfinished = world.locate_unfinished() if supports(world, SupportsLocations) else ()
    is_stuck = detail.diagnosis in (Diagnosis.DEADLOCK, Diagnosis.LIVELOCK, HANG)
    if not (is_stuck or detail.is_leak):
        unfinished = [suspension for suspension in unfinished if suspension.kind == DEADLOCKED]
    guilty_first = sorted(
        unfinished,
        key=lambda suspension: (
            suspension.kind != DEADLOCKED,
            names[suspension.node] not in violation.detail.nodes,
        ),
    )
    cited = [
        Suspension(CITED, 0, "", (CodePoint(match[1], int(match[2]), ""),))
        for label, request, _ in violation.detail.rows
        if label == RACE and (match := _CITED_LINE.search(request))
    ]
    return SourceFiles().encode([*cited, *guilty_first], names)


def _draws_to_json(drawn: Drawn) -> dict[str, object]:
    """Convert the random draws behind a generated input to JSON for the trace."""
    return {"choice": drawn.choice, "number": drawn.number, "draws": list(drawn.draws)}


def internal_count(enabled: Sequence[Event]) -> int:
    """Count the enabled deliveries and timers. This does not depend on how inputs are offered."""
    count = len(enabled)
    while count and enabled[count - 1][0] >= FIRST_EXTERNAL:
        count -= 1
    return count


def changes(before: Any, now: Any) -> dict[str, Any]:
    """Return the observed fields that differ, as JSON. A tuple that grew is `{"+": [new items]}`.

    A node that is down gives `{"up": false}`, and one that has just started gives all of its
    fields.
    """
    if now is None:
        return {"up": False}
    if before is None or not hasattr(now, "_fields"):
        was = state_fields(before) if before is not None else {}
        return {k: to_json(v) for k, v in state_fields(now).items() if k not in was or was[k] != v}
    delta: dict[str, object] = {}
    for name, old, new in zip(now._fields, before, now, strict=True):
        if old is new or old == new:
            continue
        if type(new) is tuple and type(old) is tuple and new[: len(old)] == old:
            delta[name] = {"+": to_json(new[len(old) :])}
        else:
            delta[name] = to_json(new)
    return delta


def state_fields(seen: Any) -> dict[str, object]:
    """Return a node's observed state as a dict of its fields."""
    if hasattr(seen, "_fields"):
        return dict(zip(seen._fields, seen, strict=True))
    return dict(seen) if isinstance(seen, dict) else {"state": seen}
