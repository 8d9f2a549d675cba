"""Observe, digest, save and restore the state of a world of actors.

A step changes one node. The observations, digests and saved states of all other nodes are reused, so
a digest or a checkpoint costs only as much as has changed. `interpose/canonical.py` copies and
serializes a single node.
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
MAX_CACHED_MESSAGES = 256  # a broadcast sends one object several times, so its JSON is cached
MAX_CACHED_DIGESTS = 50_000  # of saved nodes and of messages
_NOTHING: list[object] = []  # never written to
_NO_LABELS: list[str] = []
MAX_CACHED_RESTS = 1_000  # results of `_encode_rest`
BOOT: Event = (int(Kind.START), -1, -1, 0)
NodeSaved = tuple[Saved | None, int | None, dict[str, Any]]
"""A node in a checkpoint: its object (None if it is down), its random state and its durable items."""


Noted = tuple[Event, Any, list[Any], Written | None, Any]
"""A step for deferred recording: the event, the delivered message, the sent messages, and either a
snapshot of the node in two parts or None and the node's digest.
"""


class Anatomy(NamedTuple):
    """Direct references to an actor world's nodes, messages, timers and links, which are valid until the
    next step.

    Attributes:
        nodes: The node objects; None for one that is down.
        saved: Each node's state in the last checkpoint; None if it has changed since.
        flight: The (receiver, sender, messages) of each channel.
        timers: (node, slot) pairs under free timers, and otherwise the result of `armed`.
        open: The external events that are on offer.
        clocks: The nodes' clocks, or the one that they share; empty unless one has been read.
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
    """The state of a world of actors, and all operations that only read or copy it.

    Attributes:
        current: The latest step.
        reads_clock: A node has read its clock, so the time is part of the state.
        clock_read_at: The time at which a node or an invariant has last read the clock in this run.
        delivered: The message of the latest delivery.
        promised: The restarts and heals that are still due.
    """

    __slots__ = (  # the fields of the hot path: attribute access slows down beyond 30 dict entries
        "__dict__",
        "_canon",
        "_clocks",
        "_contexts",
        "_free",
        "_late",
        "_marks",
        "_nodes",
        "_outside",
        "_saved",
        "_shown",
        "_take",
        "_view",
        "current",
        "delivered",
        "events",
        "network",
        "push",
    )
    names: Sequence[str]
    capabilities: Capabilities
    seed: int
    current: Step
    reads_clock: bool
    clock_read_at: float
    _step_with_clock: Step | None = None  # the last one that has read the shared clock
    delivered: object
    freezer: Freezer
    _canon: Canon
    _contexts: list[Context]
    _known_marks: dict[int, tuple[object, bytes]]
    _marks: list[bytes | None]  # digest of each node; None: changed since
    _rests: dict[tuple[object, ...], bytes]  # see `_encode_rest`
    _shown: dict[int, tuple[object, object]]  # id -> an immutable message in flight and its JSON
    _prints: dict[int, tuple[object, object]]  # id -> the same, and its fingerprint
    _nodes: list[Node | None]
    _saved: list[NodeSaved | None]  # each node in the last checkpoint; None if it has changed
    events: list[Event]
    network: Network
    push: Callable[[int, int, Any], Event]
    _armed: Armed
    _armings: dict[tuple[int, int], int]
    _timer_names: dict[int, str]
    _late: dict[tuple[int, int], tuple[int, int]]  # the delayed links, by the timer that ends each
    _clocks: list[float]
    cut: frozenset[tuple[int, int]]
    promised: frozenset[Duty]
    _free: bool
    _view: CachingView
    _outside: ActorFaults

    def enabled(self) -> Sequence[Event]:
        """Return the events that may happen now, sorted."""
        raise NotImplementedError

    # ---- time

    def clock(self, node: int) -> float:
        """Return a node's virtual time: its own under free timers, and otherwise the shared one."""
        if self._free:
            return self._clocks[node]
        self._step_with_clock = self.current
        return max(self._clocks)

    def note_clock_read(self, now: float) -> None:
        """Note that a node or an invariant has seen the time, which is thus part of the state."""
        self.reads_clock = True
        self.clock_read_at = now

    def _visible_clocks(self) -> tuple[float, ...]:
        """Return the clocks that are part of the state: none until one has been read."""
        if not self.reads_clock:
            return ()
        return tuple(self._clocks) if self._free else (max(self._clocks),)

    def _fields(self, node: object) -> dict[str, object]:
        """Observe a node whose target has no `observe`: return its fields, copied where possible."""
        fields: dict[str, object] = {}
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
        """Return the external input or fault that an event stands for."""
        return self._outside.external(event)

    def label(self, event: Event) -> str:
        """Return an event's short name: its message type, timer name or input label."""
        kind = event[0]
        if kind == DELIVER:
            return _label(self.network.peek(event))
        if kind == TIMER:
            return self._timer_names[event[2]]
        return self.external(event).label

    def fingerprint(self, event: Event) -> object:
        """Return a pending message's hashable content, or None for other events."""
        if event[0] != DELIVER:
            return None
        packet = self.network.peek(event)
        known = self._prints.get(id(packet))
        if known is None:
            if len(self._prints) >= MAX_CACHED_MESSAGES:
                self._prints.clear()
            known = self._prints[id(packet)] = packet, _fingerprint(packet)
        return known[1]

    def payload(self, event: Event) -> Any:
        """Return the JSON form of an event's message or arguments."""
        kind = event[0]
        if kind != DELIVER:
            return None if kind == TIMER else self.external(event).args
        newest = event is self.current.event
        return self._json(self.delivered if newest else self.network.peek(event))

    def _json(self, packet: object) -> object:
        """Convert a message to JSON, with a cache for immutable ones."""
        shown = self._shown.get(id(packet))
        if shown is None:
            if type(packet) is Serialized:
                return to_json(packet.open())
            if len(self._shown) >= MAX_CACHED_MESSAGES:
                self._shown.clear()
            shown = self._shown[id(packet)] = packet, to_json(packet)
        return shown[1]

    def noted(self, step: Step) -> Noted:
        """Return a cheap record of the step that has just happened, which `facts` later turns into trace
        data. Only nodes with a `snapshot` method are serialized later.
        """
        event = step.event
        node = event[1]
        sent = [*map(self.network.peek, step.sent)] if step.sent else _NOTHING
        actor = self._nodes[node] if node >= 0 else None
        if actor is not None:
            context = self._contexts[node]
            if context._random is None and not context.durable.kept:  # most nodes
                written, parts = self._canon.snapshot(actor, node)
                if parts is not None:
                    return event, self.delivered, sent, written, parts
        return event, self.delivered, sent, None, self.node_digest(node) if node >= 0 else ""

    def facts(self, noted: Sequence[Noted]) -> list[Facts]:
        """Convert records from `noted` into each step's JSON payload, the labels of its sent messages and
        its node's digest.
        """
        found: list[Facts] = []
        canon = self._canon
        shown = self._shown
        for event, packet, sent, written, state in noted:
            digest = state if written is None else _digest(canon.update_text(written, state))
            if event[0] != DELIVER:
                payload = self.payload(event)
            else:
                known = shown.get(id(packet))
                payload = self._json(packet) if known is None else known[1]
            found.append(
                (payload, [_label(message) for message in sent] if sent else _NO_LABELS, digest)
            )
        return found

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Return the messages in flight from `src` to `dst`, oldest first."""
        return self.network.channel(dst, src)

    def channels(self) -> Sequence[tuple[int, int]]:
        """Return (receiver, sender) of every channel with a message in flight."""
        return self.network.channels()

    def node_digest(self, node: int) -> str:
        """Return a short hash of one node's state."""
        actor = self._nodes[node]
        context = self._contexts[node]
        if actor is None or context._random is not None or context.durable.kept:
            return _short_digest(self.node_text(node))
        return _digest(self._canon.node(actor, node))

    def node_text(self, node: int) -> str:
        """Return the canonical text of a node's state, random stream and durable items."""
        actor = self._nodes[node]
        context = self._contexts[node]
        text = "down" if actor is None else self._canon.node(actor, node).whole
        if context._random is None and not context.durable.kept:  # most nodes
            return text
        if context.durable.kept:
            text += canonical(
                {key: _open_message(kept) for key, kept in context.durable.saved().items()}
            )
        drawn = context.drawn() if actor is not None else None  # a restart begins the stream again
        return text if drawn is None else f"{text}~{drawn}"

    def _mark_node(self, node: int) -> bytes:
        """Return the digest of a node, which is cached while a checkpoint holds that state."""
        kept = self._saved[node]
        known = self._known_marks.get(id(kept)) if kept is not None else None
        if known is None:
            known = kept, _mark(self.node_text(node))
            if kept is not None:
                self._keep_mark(known)
        self._marks[node] = known[1]
        return known[1]

    def _mark_packet(self, packet: object) -> bytes:
        """Return the (cached) digest of a message."""
        known = self._known_marks.get(id(packet))
        if known is None:
            known = packet, _mark(canonical(_open_message(packet)))
            self._keep_mark(known)
        return known[1]

    def _keep_mark(self, known: tuple[object, bytes]) -> None:
        """Cache the digest of an immutable object. The object is kept so that its id is not reused."""
        if len(self._known_marks) >= MAX_CACHED_DIGESTS:
            self._known_marks.clear()
        self._known_marks[id(known[0])] = known

    def digest(self) -> bytes:
        """Return a digest of the whole world's state."""
        offered = self._outside.waiting()
        if self.reads_clock and not self._free:
            offered = [*offered, f"{max(self._clocks):.9f}"]
        return self._digest(offered)

    def _digest(self, offered: Sequence[str]) -> bytes:
        """Digest the state together with the ids of the external events on offer."""
        parts = [mark or self._mark_node(node) for node, mark in enumerate(self._marks)]
        parts.append(self._encode_rest(offered))
        parts += self.network.digests(self._mark_packet)
        return hashlib.blake2b(b"".join(parts), digest_size=16).digest()

    def _encode_rest(self, offered: Sequence[str]) -> bytes:
        """Encode the timers, cut links and offered events, and free clocks if a node reads them."""
        if not self._free or self.reads_clock:
            clocks = [round(clock, 9) for clock in self._clocks] if self._free else ()
            return msgspec.msgpack.encode((self.armed(), sorted(self.cut), offered, clocks))
        key = (self.cut, *offered, *self._armed)
        found = self._rests.get(key)
        if found is None:
            if len(self._rests) >= MAX_CACHED_RESTS:
                self._rests.clear()
            found = msgspec.msgpack.encode((self.armed(), sorted(self.cut), offered, ()))
            self._rests[key] = found
        return found

    def duty(self, event: Event) -> Duty:
        """Return the key under which fairness checks track an enabled event. It omits the sequence
        number, so that repetitions of an event are equal.
        """
        return self._duty(event, self.network.peek(event) if event[0] == DELIVER else None)

    def _duty(self, event: Event, packet: object) -> Duty:
        """Return an event's key for fairness checks. It includes the message's label or, on an unordered
        (`bag`) network, where any message can be starved, its whole content.
        """
        if event[0] != DELIVER:
            return (*event[:3], "")
        if self.capabilities.network == "bag":
            return (*event[:3], canonical(_open_message(packet)))
        return (*event[:3], label_of(packet.original if type(packet) is Serialized else packet))

    def moment(self, whole: bool) -> Moment:
        """Return the events that fairness requires, the last event and, if `whole` is set, a digest of
        the state, for livelock detection. Offered events are left out, since a replay offers them later.
        """
        due = dict.fromkeys([self.duty(e) for e in self.enabled() if e[0] <= TIMER])
        promised = sorted(self.promised)
        due.update(dict.fromkeys(promised))
        taken = self._duty(self.current.event, self.delivered)
        # Steps that have looked at the shared clock need not do the same again, so they form no loop.
        read_at = () if self._free else (repr(self.clock_read_at),)
        state = self._digest(read_at) + repr(promised).encode() if whole else b""
        return Moment(tuple(due), taken, state)

    def armed(self) -> list[tuple[int, str, float]]:
        """Return (node, name, seconds left) of all timers, sorted. Under free timers the time is 0."""
        now = self.clock(0)
        return sorted(
            (node, name, 0.0 if self._free else round(deadline - now, 9))
            for (node, _), (_, name, deadline) in self._armed.items()
        )

    def anatomy(self) -> Anatomy:
        """Return direct references to the nodes, messages, timers and links, for a stateful search to
        read.
        """
        return Anatomy(
            self._nodes,
            self._saved,
            self._contexts,
            self.network.contents(),
            self.network.order(),
            [(node, slot) for node, slot in self._armed] if self._free else self.armed(),
            self.cut,
            self._outside.open(),
            self._visible_clocks(),
        )

    # ---- checkpoints

    def checkpoint(self) -> object:
        """Return an immutable copy of the world's state, saving only the nodes that have changed."""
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
            self.clock_read_at,
            self.cut,
            self.promised,
            dict(self._late),
            self._outside.save(),
            tuple(self._view._cache),
        )

    def _save_node(self, node: int) -> NodeSaved:
        """Save a node's object, random stream and durable storage."""
        actor = self._nodes[node]
        context = self._contexts[node]
        image = None if actor is None else save_object(actor, self.freezer)
        return image, context.drawn(), context.durable.saved()

    def _load_node(self, node: int, kept: NodeSaved) -> None:
        """Restore a node's object, random stream and durable storage."""
        image, state, durable = kept
        self._nodes[node] = None if image is None else load_object(image, self.freezer)
        context = self._contexts[node]
        context.rewind(state)
        context.durable.load(durable)

    def restore(self, saved: Any) -> None:
        """Return the world to a checkpoint, reloading only the nodes that differ."""
        (
            seed,
            nodes,
            enabled,
            network,
            armed,
            armings,
            clocks,
            self.clock_read_at,
            cut,
            promised,
            late,
            outside,
            seen,
        ) = saved
        current_states = self._saved
        view = self._view
        immutable = self.freezer.immutable
        if seed != self.seed:
            self.seed = seed
            for node, context in enumerate(self._contexts):
                context.begin(seed)
                current_states[node] = self._marks[node] = None
        for node, kept in enumerate(nodes):
            if kept is not current_states[node]:  # else untouched since that checkpoint
                current_states[node] = kept
                self._marks[node] = None
                shown = seen[node]  # a mutable observation may have changed with the old object
                view._cache[node] = shown if shown is UNREAD or immutable(shown) else UNREAD
                self._load_node(node, kept)
        self.network.load(network)
        self.events[:] = enabled
        self._armed = dict(armed)
        self._armings = dict(armings)
        self._clocks[:] = clocks
        self.cut = cut
        self.promised = promised
        self._late = dict(late)
        self._outside.load(outside)
        self.current = Step(BOOT)  # the newest step may not have happened here


def _label(packet: object) -> str:
    """Return a message's label for event ids, usually its type name."""
    if type(packet) in RECORDS:  # most messages; the rest costs a call
        return type(packet).__name__
    return label_of(packet.original if type(packet) is Serialized else packet)


def _digest(written: Written) -> str:
    """Return the short digest of a serialized node state, computing it on first use."""
    if not written.digest:
        written.digest = _short_digest(written.whole)
    return written.digest


def _short_digest(text: str) -> str:
    """Return the CRC-32 of a text as eight hexadecimal digits."""
    return "%08x" % crc32(text.encode())  # noqa: UP031 - faster than an f-string, on the hot path


def _mark(text: str) -> bytes:
    """Return a 16-byte hash of a text."""
    return hashlib.blake2b(text.encode(), digest_size=16).digest()


def _fingerprint(packet: object) -> object:
    """Return a value that is equal for equal messages; see `World.fingerprint`."""
    if type(packet) is Serialized:
        return canonical(packet.open())
    return canonical(packet) if holds_nan(packet) else packet


def _open_message(packet: object) -> object:
    """Return a message's value, deserializing it if it was frozen when sent."""
    return packet.open() if type(packet) is Serialized else packet
