"""What is written down of a run: the entries of its trace, and the names of events.

Writing only observes, so a run reads the same whoever chooses, and a hunt may go bare and
be recorded by running its choices again.  The n-th *of its label on its link* counts sends, so a name is
fixed at the send and no later choice can change it.  What is written many steps at a time takes a third less
time, since the processor stays with one thing.

Not here: files (`demi/trace/codec.py`), runs as lists of requested events (`candidate.py`).
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from demi.core.events import FIRST_EXTERNAL, Drawn, Event, External, delivery_id, timer_id
from demi.core.world import Facts, Step, SupportsDeferredRecording, World, supports
from demi.interpose.payload import to_json
from demi.trace.model import ALSO, DRAWN, Entry

Taken = Event | External
"""One element of a schedule: an internal event, or an external to offer and take at once."""

_NO_NAMES: tuple[str, ...] = ()
Named = tuple[str, str, tuple[str, ...], tuple[str, ...], tuple[str, ...]]
"""The ids of a step: its own, that of its cause, and of what it sent, armed and lost."""


class Namer:
    """Names of pending deliveries and armed timers; memory follows what is pending."""

    __slots__ = ("_by_name", "_counts", "_label", "_pending", "_timers", "_world", "boot")

    def __init__(self, world: World, boot: Step) -> None:
        self._world = world
        self._label = world.label
        self._counts: dict[tuple[int, int, str], tuple[str, Iterator[int]]] = {}  # stem, next
        self._timers: dict[tuple[int, int], str] = {}  # node and slot -> stem of the ids
        self._pending: dict[Event, tuple[str, str]] = {}  # -> its id, the id of its cause
        self._by_name: dict[str, Event] | None = None  # made when somebody asks for a name
        self._pending[boot.event] = "", ""
        self.boot = self.happened(boot)

    def happened(self, step: Step) -> Named:
        """Name what a step sent and armed; itself, and what it lost, is no longer pending."""
        return self.labeled(step, [self._label(event) for event in step.sent])

    def labeled(self, step: Step, labels: Sequence[str]) -> Named:
        """`happened`, where the labels of what was sent are known."""
        pending, armed, lost = self._pending, _NO_NAMES, _NO_NAMES
        found = pending.pop(step.event, None)
        if found is None:
            mine, cause = self._world.external(step.event).id, ""
        else:
            mine, cause = found
        out: list[str] = []
        counts = self._counts
        for event, label in zip(step.sent, labels):  # noqa: B905 - for each step: an option takes long
            _, dst, src, _ = event
            key = src, dst, label
            stem, nth = counts.get(key) or self._count(key)
            name = f"{stem}{next(nth)}"
            pending[event] = name, mine
            out.append(name)
        if self._by_name is not None:
            self._by_name.pop(mine, None)
            self._by_name.update(zip(out, step.sent, strict=True))
        if step.lost:
            lost = tuple([self._forget(gone) for gone in step.lost])
        if step.armed:
            armed = tuple([self._name_timer(event, mine) for event in step.armed])
        for event in step.cancelled:
            self._forget(event)
        return mine, cause, tuple(out), armed, lost

    def _count(self, key: tuple[int, int, str]) -> tuple[str, Iterator[int]]:
        """The first message of its label on its link."""
        src, dst, label = key
        names = self._world.names
        found = delivery_id(names[src], names[dst], label, 0)[:-1], itertools.count(1)
        self._counts[key] = found
        return found

    def _name_timer(self, event: Event, by: str) -> str:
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
        """The id of a pending event and of the step that created it; "" for boot and externals."""
        return self._pending.get(event) or (self._world.external(event).id, "")

    def name(self, event: Event) -> str:
        """The id of a pending event, external ones included."""
        return self.named(event)[0]

    def find(self, name: str) -> Event | None:
        """The pending delivery or timer of that id."""
        if self._by_name is None:
            self._by_name = {known: event for event, (known, _) in self._pending.items()}
        return self._by_name.get(name)

    def _forget(self, event: Event) -> str:
        """The event was lost or cancelled; returns its id."""
        name, _ = self._pending.pop(event, ("", ""))
        if name and self._by_name is not None:
            del self._by_name[name]
        return name


_NONE: dict[str, Any] = {}  # what did not change; never written to


def _facts(world: World, step: Step) -> Facts:
    """For a world that can only be asked now."""
    event = step.event
    digest = world.node_digest(event[1]) if event[1] >= 0 else ""
    return world.payload(event), [world.label(one) for one in step.sent], digest


BLOCK = 64  # steps that are written down together
Noticed = tuple[Step, External | None, int, dict[str, Any], dict[str, Any]]
"""A step, the External behind it, how many events were enabled, `delta` and `extra` of its entry."""


class Recorder:
    """An Observer.  sink(entry) gets each entry, at the latest after `write`; `namer` resolves ids.

    block: how many steps may be written down together, where the world can tell of them later; that is
    quicker, unless somebody needs each entry before the next step.
    """

    def __init__(self, world: World, sink: Callable[[Entry], object], block: int = BLOCK) -> None:
        self._world = world
        self._sink = sink
        self._later = world if block > 1 and supports(world, SupportsDeferredRecording) else None
        self._block = block
        self._waiting: list[Noticed] = []
        self._noted: list[Any] = []  # of the same steps
        self._seen: list[Any] = []
        self.boot: dict[str, Any] = {}
        self._event: Event = (0, 0, 0, 0)
        self._external: External | None = None  # what happens, if it comes from outside
        self._enabled = 0

    def began(self, boot: Step) -> None:
        world = self._world
        self._waiting, self._noted = [], []
        self._namer = Namer(world, boot)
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
        """The names of what is pending."""
        self.write()
        return self._namer

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        self._event = event
        outside = event[0] >= FIRST_EXTERNAL
        self._external = self._world.external(event) if outside else None
        self._enabled = count = len(enabled)
        if count and enabled[-1][0] >= FIRST_EXTERNAL:
            self._enabled = internal_count(enabled)

    def begun(self) -> Entry:
        """The event that is about to happen, without what it does."""
        mine, cause = self.namer.named(self._event)
        group = self._external.group if self._external is not None else ""
        said = self._world.payload(self._event)
        return Entry(mine, cause, said, en=self._enabled, group=group)

    def after(self, step: Step) -> None:
        node, external = step.event[1], self._external
        delta, extra = _NONE, _NONE
        if node >= 0:
            state = self._state  # a local, as in `Context.send`
            now, before = state(node), self._seen[node]
            if now is not before and now != before:
                delta = changes(before, now)
                self._seen[node] = now
        if external is not None or step.wide or step.involved:
            extra = self._more(step, node)
        row = step, external, self._enabled, delta, extra
        if self._later is None:
            self._enter(row, _facts(self._world, step))
            return
        self._waiting.append(row)
        self._noted.append(self._later.noted(step))
        if len(self._noted) >= self._block:
            self.write()

    def write(self) -> None:
        """Hand over the entries of all steps so far."""
        if self._later is None or not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        noted, self._noted = self._noted, []
        for row, facts in zip(waiting, self._later.facts(noted), strict=True):
            self._enter(row, facts)

    def _enter(self, row: Noticed, facts: Facts) -> None:
        (step, external, enabled, delta, extra), (said, labels, digest) = row, facts
        mine, cause, out, armed, lost = self._namer.labeled(step, labels)
        fail = None
        if step.failure is not None:
            found = step.failure
            fail = {"error": found.error, "where": found.where, "text": found.message}
        sink = self._sink
        sink(
            Entry(
                mine, cause, said, out, armed, lost, enabled, digest, not step.received, fail, delta,
                tuple(step.log) if step.log else (), external.group if external else "", extra,
            )
        )  # fmt: skip

    def _more(self, step: Step, node: int) -> dict[str, Any]:
        """What few entries have."""
        extra: dict[str, Any] = {}
        if step.wide or step.involved:
            also = self._elsewhere(node)
            if also:
                extra[ALSO] = also
        if self._external is not None and self._external.drawn is not None:
            extra[DRAWN] = _drawn(self._external.drawn)
        return extra

    def _elsewhere(self, home: int) -> dict[str, Any]:
        """What a wide step changed at other nodes: node -> changes."""
        found: dict[str, Any] = {}
        for node in self._view.touched:
            now, before = self._view.state(node), self._seen[node]
            if node != home and now != before:
                found[self._world.names[node]] = changes(before, now)
                self._seen[node] = now
        return found


def _drawn(drawn: Drawn) -> dict[str, Any]:
    return {"choice": drawn.choice, "number": drawn.number, "draws": list(drawn.draws)}


def internal_count(enabled: Sequence[Event]) -> int:
    """How many deliveries and timers are enabled: equal however the externals are offered."""
    count = len(enabled)
    while count and enabled[count - 1][0] >= FIRST_EXTERNAL:
        count -= 1
    return count


def changes(before: Any, now: Any) -> dict[str, Any]:
    """The observed fields that differ, in JSON; a tuple that grew is `{"+": [new items]}`.

    A node that is down is `{"up": false}`; one that came up gives all its fields.
    """
    if now is None:
        return {"up": False}
    if before is None or not hasattr(now, "_fields"):
        was = shown(before) if before is not None else {}
        return {k: to_json(v) for k, v in shown(now).items() if k not in was or was[k] != v}
    delta: dict[str, Any] = {}
    for name, old, new in zip(now._fields, before, now, strict=True):
        if old is new or old == new:
            continue
        if type(new) is tuple and type(old) is tuple and new[: len(old)] == old:
            delta[name] = {"+": to_json(new[len(old) :])}
        else:
            delta[name] = to_json(new)
    return delta


def shown(seen: Any) -> dict[str, Any]:
    """What a node shows, by the names of its fields."""
    if hasattr(seen, "_fields"):
        return dict(zip(seen._fields, seen, strict=True))
    return dict(seen) if isinstance(seen, dict) else {"state": seen}
