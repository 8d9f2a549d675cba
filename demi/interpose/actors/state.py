"""The contents of a world of actors: nodes, messages in flight, timers, links; observed, saved, restored.

A step changes one node, so what was observed of every other node, its text and its place
in a checkpoint are the ones made before, and a digest or a checkpoint costs what changed.

Not here: what happens (`world.py`); the text and the copy of one node (`interpose/canonical.py`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple
from zlib import crc32

import msgspec

from demi.core.errors import ContractError
from demi.core.events import Event, External, Kind
from demi.core.invariant import Duty, Moment
from demi.core.world import Capabilities, Facts, Step
from demi.history.operations import Journal
from demi.interpose.actors.faults import ActorFaults
from demi.interpose.actors.node import Context, Node
from demi.interpose.canonical import (
    Canon,
    Saved,
    Written,
    canonical,
    copy_state,
    load_object,
    save_object,
)
from demi.interpose.network.model import TIMER, Armed, Network
from demi.interpose.node_view import UNREAD, CachingView
from demi.interpose.payload import RECORDS, Freezer, Serialized, holds_nan, label_of, to_json

DELIVER = int(Kind.DELIVER)
SHOWN_MAX = 256  # messages whose JSON is remembered: a broadcast sends one object several times
MARKS_MAX = 50_000  # digests of saved nodes and packets that are remembered
_NOTHING: list[Any] = []  # never written to
_NO_LABELS: list[str] = []
RESTS_MAX = 1_000  # sets of timers, cut links and offers whose text is remembered
BOOT: Event = (int(Kind.START), -1, -1, 0)
NodeSaved = tuple[Saved | None, int | None, dict[str, Any]]
"""A node in a checkpoint: its object (None while down), its stream's state, its durable items."""


Noted = tuple[Event, Any, list[Any], Written | None, Any]
"""An event that happened, the newest message that arrived, those that were sent, and the parts of its node;
or None and the digest of the node."""


class Anatomy(NamedTuple):
    """Live parts of a world's state, to be read before its next step.

    nodes: None while down.  saved: per node what the last checkpoint holds, None if it changed since.
    flight: (dst, src, packets).  timers: (node, slot) under free timers, else `ActorWorld.armed`.
    open: externals offered and not taken.  clocks: () unless some node reads them.
    """

    nodes: Sequence[Node | None]
    saved: Sequence[NodeSaved | None]
    contexts: Sequence[Context]
    flight: list[tuple[int, int, list[Any]]]
    order: object
    timers: Sequence[tuple[Any, ...]]
    cut: frozenset[tuple[int, int]]
    open: Sequence[External]
    clocks: tuple[float, ...]


class ActorState:
    """The parts of a world of actors and how they are read; `ActorWorld` moves them.

    names: of the nodes.  seed: of the run.  current: the newest step.
    reads_clock: some node has read its clock, which is state from then on.
    delivered: the message of the newest delivery.  promised: repairs that belong to faults that happened.
    """

    __slots__ = (  # what each step reads: Python is slow where an object has over 30 other fields
        "__dict__", "_canon", "_clocks", "_contexts", "_free", "_late", "_marks", "_nodes", "_outside",
        "_saved", "_shown", "_take", "_view", "current", "delivered", "events", "network", "push",
    )  # fmt: skip
    names: Sequence[str]
    capabilities: Capabilities
    seed: int
    current: Step
    reads_clock: bool
    delivered: Any
    freezer: Freezer
    _canon: Canon
    _contexts: list[Context]
    _known_marks: dict[int, tuple[object, bytes]]
    _marks: list[bytes | None]  # digest of each node; None: changed since
    _rests: dict[tuple[object, ...], bytes]  # see `_rest`
    _shown: dict[int, tuple[object, Any]]  # id -> an immutable message in flight and its JSON
    _prints: dict[int, tuple[object, object]]  # likewise, and what `fingerprint` says of it
    _nodes: list[Node | None]
    _saved: list[NodeSaved | None]  # per node what the last checkpoint holds; None: changed since
    events: list[Event]
    network: Network
    push: Callable[[int, int, Any], Event]
    _armed: Armed
    _armings: dict[tuple[int, int], int]
    _timer_names: dict[int, str]
    _late: dict[tuple[int, int], tuple[int, int]]  # by the timer that ends it: a slow link
    _clocks: list[float]
    cut: frozenset[tuple[int, int]]
    promised: frozenset[Duty]
    _free: bool
    _view: CachingView
    _outside: ActorFaults

    def enabled(self) -> Sequence[Event]:
        """See `World`."""
        raise NotImplementedError

    # ---- time

    def clock(self, node: int) -> float:
        """Virtual seconds at a node: its own under free timers, the world's otherwise."""
        return self._clocks[node] if self._free else max(self._clocks)

    def _fields(self, node: Any) -> dict[str, Any]:
        """What is observed of a node whose target does not say: its fields, copied where possible."""
        fields: dict[str, Any] = {}
        for name, value in vars(node).items():
            if isinstance(value, Journal):
                fields[name] = value.events
                continue
            try:
                fields[name] = copy_state(value, self.freezer, {}, name)
            except ContractError:
                fields[name] = value
        return fields

    # ---- reading

    def external(self, event: Event) -> External:
        return self._outside.external(event)

    def label(self, event: Event) -> str:
        kind = event[0]
        if kind == DELIVER:
            return _label(self.network.peek(event))
        if kind == TIMER:
            return self._timer_names[event[2]]
        return self.external(event).label

    def fingerprint(self, event: Event) -> object:
        if event[0] != DELIVER:
            return None
        packet = self.network.peek(event)
        known = self._prints.get(id(packet))
        if known is None:
            if len(self._prints) >= SHOWN_MAX:
                self._prints.clear()
            known = self._prints[id(packet)] = packet, _print(packet)
        return known[1]

    def payload(self, event: Event) -> Any:
        kind = event[0]
        if kind != DELIVER:
            return None if kind == TIMER else self.external(event).args
        newest = event is self.current.event
        return self._json(self.delivered if newest else self.network.peek(event))

    def _json(self, packet: Any) -> Any:
        shown = self._shown.get(id(packet))
        if shown is None:
            if type(packet) is Serialized:
                return to_json(packet.open())
            if len(self._shown) >= SHOWN_MAX:
                self._shown.clear()
            shown = self._shown[id(packet)] = packet, to_json(packet)
        return shown[1]

    def noted(self, step: Step) -> Noted:
        """See `Deferring`.  A node that saves itself is written out later, any other at once."""
        event = step.event
        node, sent = event[1], [*map(self.network.peek, step.sent)] if step.sent else _NOTHING
        actor = self._nodes[node] if node >= 0 else None
        if actor is not None:
            context = self._contexts[node]
            if context._random is None and not context.durable.kept:  # most nodes
                written, parts = self._canon.snapshot(actor, node)
                if parts is not None:
                    return event, self.delivered, sent, written, parts
        return event, self.delivered, sent, None, self.node_digest(node) if node >= 0 else ""

    def facts(self, noted: Sequence[Noted]) -> list[Facts]:
        """See `Deferring`."""
        found: list[Facts] = []
        canon, shown = self._canon, self._shown
        for event, packet, sent, written, state in noted:
            digest = state if written is None else _digest(canon.written(written, state))
            if event[0] != DELIVER:
                said = self.payload(event)
            else:
                known = shown.get(id(packet))
                said = self._json(packet) if known is None else known[1]
            found.append((said, [_label(one) for one in sent] if sent else _NO_LABELS, digest))
        return found

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        return self.network.channel(dst, src)

    def channels(self) -> Sequence[tuple[int, int]]:
        return self.network.channels()

    def node_digest(self, node: int) -> str:
        actor, context = self._nodes[node], self._contexts[node]
        if actor is None or context._random is not None or context.durable.kept:
            return _short(self.node_text(node))
        return _digest(self._canon.node(actor, node))

    def node_text(self, node: int) -> str:
        """Canonical text of a node's state, its stream and its durable items."""
        actor, context = self._nodes[node], self._contexts[node]
        text = "down" if actor is None else self._canon.node(actor, node).whole
        if context._random is None and not context.durable.kept:  # most nodes
            return text
        if context.durable.kept:
            text += canonical({key: _opened(kept) for key, kept in context.durable.saved().items()})
        drawn = context.drawn() if actor is not None else None  # a restart begins the stream again
        return text if drawn is None else f"{text}~{drawn}"

    def _mark_node(self, node: int) -> bytes:
        """A digest of a node's state; remembered while a checkpoint holds the node as it is."""
        kept = self._saved[node]
        known = self._known_marks.get(id(kept)) if kept is not None else None
        if known is None:
            known = kept, _mark(self.node_text(node))
            if kept is not None:
                self._keep_mark(known)
        self._marks[node] = known[1]
        return known[1]

    def _mark_packet(self, packet: Any) -> bytes:
        known = self._known_marks.get(id(packet))
        if known is None:
            known = packet, _mark(canonical(_opened(packet)))
            self._keep_mark(known)
        return known[1]

    def _keep_mark(self, known: tuple[object, bytes]) -> None:
        """Remember the digest of an immutable object; the object is kept so that its id stays taken."""
        if len(self._known_marks) >= MARKS_MAX:
            self._known_marks.clear()
        self._known_marks[id(known[0])] = known

    def digest(self) -> bytes:
        return self._digest(self._outside.waiting())

    def _digest(self, offered: Sequence[str]) -> bytes:
        """offered: ids of what may come from outside, where that counts.

        Nodes, channels and the rest are written out only where they changed since the last digest.
        """
        parts = [mark or self._mark_node(node) for node, mark in enumerate(self._marks)]
        parts.append(self._rest(offered))
        parts += self.network.digests(self._mark_packet)
        return hashlib.blake2b(b"".join(parts), digest_size=16).digest()

    def _rest(self, offered: Sequence[str]) -> bytes:
        """Timers, cut links and offers, and the clocks if some node reads them."""
        if not self._free or self.reads_clock:
            clocks = [round(clock, 9) for clock in self._clocks] if self._free else ()
            return msgspec.msgpack.encode((self.armed(), sorted(self.cut), offered, clocks))
        key = (self.cut, *offered, *self._armed)
        found = self._rests.get(key)
        if found is None:
            if len(self._rests) >= RESTS_MAX:
                self._rests.clear()
            found = msgspec.msgpack.encode((self.armed(), sorted(self.cut), offered, ()))
            self._rests[key] = found
        return found

    def duty(self, event: Event) -> Duty:
        """What goes on in an enabled event; see `Moment`."""
        return self._duty(event, self.network.peek(event) if event[0] == DELIVER else None)

    def _duty(self, event: Event, packet: Any) -> Duty:
        """In a bag any message can wait while others pass, so there its content counts too."""
        if event[0] != DELIVER:
            return (*event[:3], "")
        if self.capabilities.network == "bag":
            return (*event[:3], canonical(_opened(packet)))
        return (*event[:3], label_of(packet.original if type(packet) is Serialized else packet))

    def moment(self, whole: bool) -> Moment:
        """See `View.moment`.  What is offered from outside does not count: a replay offers it later."""
        due = dict.fromkeys([self.duty(e) for e in self.enabled() if e[0] <= TIMER])
        promised = sorted(self.promised)
        due.update(dict.fromkeys(promised))
        taken = self._duty(self.current.event, self.delivered)
        state = self._digest(()) + repr(promised).encode() if whole else b""
        return Moment(tuple(due), taken, state)

    def armed(self) -> list[tuple[int, str, float]]:
        """(node, timer, seconds until its deadline), sorted; deadlines decide only with one clock."""
        now = self.clock(0)
        return sorted(
            (node, name, 0.0 if self._free else round(deadline - now, 9))
            for (node, _), (_, name, deadline) in self._armed.items()
        )

    def anatomy(self) -> Anatomy:
        """The state in its parts, for searches over states; see `Anatomy`."""
        return Anatomy(
            self._nodes, self._saved, self._contexts, self.network.contents(), self.network.order(),
            [(node, slot) for node, slot in self._armed] if self._free else self.armed(), self.cut,
            self._outside.open(), tuple(self._clocks) if self._free and self.reads_clock else (),
        )  # fmt: skip

    # ---- checkpoints

    def checkpoint(self) -> object:
        saved = self._saved
        for node, kept in enumerate(saved):
            if kept is None:
                saved[node] = self._save_node(node)
        return (
            self.seed,
            tuple(saved),
            tuple(self.events),
            self.network.save(),
            dict(self._armed),
            dict(self._armings),
            tuple(self._clocks),
            self.cut,
            self.promised,
            dict(self._late),
            self._outside.save(),
            tuple(self._view._cache),
        )

    def _save_node(self, node: int) -> NodeSaved:
        actor, context = self._nodes[node], self._contexts[node]
        image = None if actor is None else save_object(actor, self.freezer)
        return image, context.drawn(), context.durable.saved()

    def _load_node(self, node: int, kept: NodeSaved) -> None:
        image, state, durable = kept
        self._nodes[node] = None if image is None else load_object(image, self.freezer)
        context = self._contexts[node]
        context.rewind(state)
        context.durable.load(durable)

    def restore(self, saved: Any) -> None:
        (
            seed, nodes, enabled, network, armed, armings, clocks, cut, promised, late, outside, seen
        ) = saved  # fmt: skip
        mine, view, immutable = self._saved, self._view, self.freezer.immutable
        if seed != self.seed:
            self.seed = seed
            for node, context in enumerate(self._contexts):
                context.begin(seed)
                mine[node] = self._marks[node] = None
        for node, kept in enumerate(nodes):
            if kept is not mine[node]:  # else untouched since that checkpoint
                mine[node] = kept
                self._marks[node] = None
                shown = seen[node]  # kept only if it cannot have followed the old object
                view._cache[node] = shown if shown is UNREAD or immutable(shown) else UNREAD
                self._load_node(node, kept)
        self.network.load(network)
        self.events[:] = enabled
        self._armed = dict(armed)
        self._armings = dict(armings)
        self._clocks[:] = clocks
        self.cut, self.promised, self._late = cut, promised, dict(late)
        self._outside.load(outside)
        self.current = Step(BOOT)  # the newest step may not have happened here


def _label(packet: Any) -> str:
    if type(packet) in RECORDS:  # most messages; the rest costs a call
        return type(packet).__name__
    return label_of(packet.original if type(packet) is Serialized else packet)


def _digest(written: Written) -> str:
    if not written.digest:
        written.digest = _short(written.whole)
    return written.digest


def _short(text: str) -> str:
    return "%08x" % crc32(text.encode())  # noqa: UP031 - for each step: an f-string takes longer


def _mark(text: str) -> bytes:
    return hashlib.blake2b(text.encode(), digest_size=16).digest()


def _print(packet: Any) -> object:
    """What is equal in messages that are; see `World.fingerprint`."""
    if type(packet) is Serialized:
        return canonical(packet.open())
    return canonical(packet) if holds_nan(packet) else packet


def _opened(packet: Any) -> Any:
    return packet.open() if type(packet) is Serialized else packet
