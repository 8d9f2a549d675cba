"""Define the interface of network models, the default FIFO model, and timer policies.

A model is a rule for which sent messages are enabled. The world keeps one sorted list of enabled
events, and the model updates it as messages come and go, so the cost of a delivery does not grow with
the number of pending messages.

In the FIFO model, the oldest message of each (sender, receiver) pair may arrive. A lossy FIFO also lets
a later message arrive, and the older ones that it overtakes are lost.

A timer policy says which armed timers may fire next. Every trace records its policy:

    free        any armed timer, as in DEMi; each node has its own clock
    bounded(h)  timers due within h seconds may overtake messages; one clock
    ordered     the earliest timer, once no message can be delivered; one clock

The other network models are in `delivery.py`.
"""

from __future__ import annotations

import re
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol
from zlib import crc32

from demi.core.errors import ContractError, TargetError
from demi.core.events import NEXT_TURN, Event, Kind, remove_sorted, valid_label
from demi.interpose.canonical import canonical

DELIVER = int(Kind.DELIVER)
Packet = Any
Mark = Callable[[Packet], bytes]
"""A function that returns the 16-byte digest of a message."""


class Network(Protocol):
    """A network model: it holds the messages in flight and decides which may arrive next.

    It keeps its deliveries up to date in the world's sorted list of enabled events.
    """

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        """Add a sent message and return its delivery event."""

    def take(self, event: Event, lost: list[Event]) -> Packet:
        """Remove and return a message for delivery; the messages that it overtakes are added to `lost`."""

    def note_lost(self) -> None:
        """Note that the message just taken did not reach its receiver."""

    def allowed(self, event: Event) -> bool:
        """Return whether this delivery may happen now."""

    def peek(self, event: Event) -> Packet:
        """Return a message in flight without removing it; raise KeyError if it is not in flight."""

    def channel(self, dst: int, src: int) -> list[Event]:
        """Return the delivery events of the messages in flight on one channel, oldest first."""

    def channels(self) -> list[tuple[int, int]]:
        """Return the sorted (dst, src) pairs of the non-empty channels."""

    def contents(self) -> list[tuple[int, int, list[Packet]]]:
        """Return (dst, src, packets from oldest to newest) for each non-empty channel, sorted."""

    def duplicate(self, event: Event) -> Event:
        """Send the same content once more on the same channel; returns the copy's event."""

    def drop(self, event: Event) -> None:
        """Drop a message in flight."""

    def order(self) -> object:
        """Return any state besides the channel contents that affects delivery order, for digests."""

    def digests(self, mark: Mark) -> list[bytes]:
        """Return self-delimiting byte strings that describe the network's state, for a state digest."""

    def save(self) -> object:
        """Return a snapshot of the network, without the list of enabled events."""

    def load(self, saved: Any) -> None:
        """Restore a snapshot from `save`; the world restores its enabled events afterwards."""


class Channels:
    """The base of the non-FIFO network models.

    For each channel (dst, src), it stores the packets in flight by sequence number.
    """

    __slots__ = ("_enabled", "_flight", "_total")

    def __init__(self, enabled: list[Event]) -> None:
        self._enabled = enabled
        self._flight: dict[tuple[int, int], dict[int, Packet]] = {}
        self._total: dict[tuple[int, int], int] = {}

    def _enter(self, src: int, dst: int, packet: Packet) -> tuple[Event, dict[int, Packet]]:
        """Store a sent packet and return (its delivery event, the packets in flight on its channel)."""
        key = (dst, src)
        flight = self._flight.get(key)
        if flight is None:
            flight = self._flight[key] = {}
            self._total[key] = 0
        k = self._total[key]
        self._total[key] = k + 1
        flight[k] = packet
        return (DELIVER, dst, src, k), flight

    def note_lost(self) -> None:
        """Do nothing, because a lost message does not affect the delivery order in this model."""

    def peek(self, event: Event) -> Packet:
        """Return a message in flight without removing it. Raise KeyError if it is not in flight."""
        return self._flight[event[1], event[2]][event[3]]

    def channel(self, dst: int, src: int) -> list[Event]:
        """Return the delivery events of the messages in flight from `src` to `dst`, oldest first."""
        flight = self._flight.get((dst, src))
        return [(DELIVER, dst, src, k) for k in flight] if flight else []

    def channels(self) -> list[tuple[int, int]]:
        """Return the sorted (receiver, sender) pairs of the channels with a message in flight."""
        return sorted(key for key, flight in self._flight.items() if flight)

    def contents(self) -> list[tuple[int, int, list[Packet]]]:
        """Return (receiver, sender, packets from oldest to newest) for each non-empty channel."""
        found = [(key, self._flight[key]) for key in self.channels()]
        return [(dst, src, list(flight.values())) for (dst, src), flight in found]

    def order(self) -> object:
        """Return no further state, since the channels' contents alone determine the delivery order."""
        return ()

    def digests(self, mark: Mark) -> list[bytes]:
        """Return byte strings that describe each channel and the delivery order, for a state digest."""
        parts = [part_of(dst, src, packets, mark) for dst, src, packets in self.contents()]
        return [*parts, canonical(self.order()).encode()]

    def _in_flight(self, event: Event) -> bool:
        """Return whether the message of a delivery event is still in flight."""
        flight = self._flight.get((event[1], event[2]))
        return flight is not None and event[3] in flight

    def save(self) -> object:
        """Return a snapshot of the messages in flight and of each channel's message count."""
        flights = tuple([(key, tuple(flight.items())) for key, flight in self._flight.items()])
        return flights, tuple(self._total.items())

    def load(self, saved: Any) -> None:
        """Restore a snapshot that `save` has returned."""
        flights, totals = saved
        self._flight = {key: dict(items) for key, items in flights}
        self._total = dict(totals)


def part_of(dst: int, src: int, packets: Sequence[Packet], mark: Mark) -> bytes:
    """Encode one channel for a state digest: its ends, its length and the digests of its messages."""
    return b"%d %d %d " % (dst, src, len(packets)) + b"".join([mark(packet) for packet in packets])


TIMER = int(Kind.TIMER)
DELIVERY_SECONDS = 0.0005  # virtual time a step takes: small against any timeout, above zero


@dataclass(frozen=True, slots=True)
class TimerPolicy:
    """The rule for which armed timers may fire next.

    Attributes:
        word: `free`, `bounded` or `ordered`.
        horizon: For `bounded`, how many seconds ahead a timer may be due and still overtake messages.
    """

    word: str
    horizon: float = 0.0

    def __str__(self) -> str:
        return f"bounded({self.horizon:g})" if self.word == "bounded" else self.word


def parse_policy(text: str) -> TimerPolicy:
    """Parse a timer policy such as `free`, `ordered` or `bounded(0.25)`; raise TargetError if invalid."""
    if text in ("free", "ordered"):
        return TimerPolicy(text)
    match = re.fullmatch(r"bounded\((\d+(?:\.\d+)?)\)", text)
    if match is None:
        raise TargetError(
            f"unknown timer policy {text!r}", remedy="known: free, ordered, bounded(SECONDS)"
        )
    return TimerPolicy("bounded", float(match.group(1)))


_SLOTS: dict[str, int] = {}
_NAMES: dict[int, str] = {}


def timer_slot(name: str) -> int:
    """Return the integer that stands for a timer name in events.

    It is a hash of the name, so it does not depend on the order in which names appear.
    """
    slot = _SLOTS.get(name)
    if slot is None:
        if not (isinstance(name, str) and valid_label(name)):
            raise ContractError(
                f"{name!r} cannot be a timer name", remedy="use printable text without #"
            )
        slot = crc32(name.encode())
        other = _NAMES.setdefault(slot, name)
        if other != name:
            raise ContractError(
                f"the timer names {other!r} and {name!r} have the same hash", remedy="rename one"
            )
        _SLOTS[name] = slot
    return slot


TURN = timer_slot(NEXT_TURN)
"""The timer slot of the event that resumes a node stopped between two event loop iterations."""
_TURNS = {TURN}


def turn_slot(name: str) -> int:
    """Return the timer id for `name`, and register it as one whose events resume a woken thread instead
    of firing a real timer.
    """
    slot = timer_slot(name)
    _TURNS.add(slot)
    return slot


def is_continuation(event: Event) -> bool:
    """Return whether a timer event only resumes work that an earlier event began."""
    return event[0] == TIMER and event[2] in _TURNS


Armed = dict[tuple[int, int], tuple[int, str, float]]
"""(node, slot) -> (n-th arming, name, deadline in virtual seconds)."""


def may_fire(policy: TimerPolicy, armed: Armed, now: float, deliveries: bool) -> list[Event]:
    """Return the sorted timer events that an `ordered` or `bounded` policy enables.

    `deliveries` says whether any message can be delivered now.
    """
    if not armed:
        return []
    earliest = min(deadline for _, _, deadline in armed.values())
    if policy.word == "ordered":
        if deliveries:
            return []
        limit = earliest
    else:
        limit = now + policy.horizon if deliveries else max(earliest, now + policy.horizon)
    return sorted(
        (TIMER, node, slot, n)
        for (node, slot), (n, _, deadline) in armed.items()
        if deadline <= limit
    )


class Flight:
    """An immutable snapshot of one FIFO channel.

    Attributes:
        items: The (sequence number, packet) pairs in flight.
        total: The number of messages ever sent on the channel.
        part: The channel's part of the state digest, computed on demand.
    """

    __slots__ = ("items", "part", "total")

    def __init__(self, items: tuple[tuple[int, Packet], ...], total: int) -> None:
        """Store the packets in flight on a channel, and how many were ever sent on it."""
        self.items = items
        self.total = total
        self.part: bytes | None = None


class Fifo:
    """A FIFO network: only the oldest message of each ordered pair of nodes may arrive.

    Each channel's snapshot and digest are cached until a message enters or leaves it.
    """

    __slots__ = ("_enabled", "_kept", "_lossy", "_nodes", "_queues", "_total", "_used")

    def __init__(self, enabled: list[Event], nodes: int, lossy: bool) -> None:
        """Create an empty network of `nodes` nodes that keeps the list `enabled` up to date."""
        self._enabled = enabled
        self._nodes = nodes
        self._lossy = lossy
        self._queues: list[deque[tuple[int, Packet]]] = [deque() for _ in range(nodes * nodes)]
        self._total = [0] * (nodes * nodes)
        self._used: list[int] = []  # channels that ever carried a message: a checkpoint's length
        self._kept: list[Flight | None] = [None] * (nodes * nodes)  # None: changed since

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        """Append a message to its channel, enabling it if it is the oldest, and return its event."""
        channel = dst * self._nodes + src
        queue = self._queues[channel]
        k = self._total[channel]
        self._total[channel] = k + 1
        if not k:
            self._used.append(channel)
        event = (DELIVER, dst, src, k)
        if not queue:
            insort(self._enabled, event)
        queue.append((k, packet))
        self._kept[channel] = None
        return event

    def take(self, event: Event, lost: list[Event]) -> Packet:
        """Remove and return a message for delivery. Older ones on its channel are added to `lost`."""
        _, dst, src, k = event
        channel = dst * self._nodes + src
        queue = self._queues[channel]
        oldest = event
        found, packet = queue.popleft()
        if found != k:
            oldest = (DELIVER, dst, src, found)
            while found != k:
                lost.append((DELIVER, dst, src, found))
                found, packet = queue.popleft()
        self._kept[channel] = None
        enabled = self._enabled
        index = bisect_left(enabled, oldest)
        if queue:  # the successor takes the same place in the canonical order
            enabled[index] = (DELIVER, dst, src, queue[0][0])
        else:
            del enabled[index]
        return packet

    def note_lost(self) -> None:
        """Do nothing, because a lost message does not affect the delivery order in this model."""

    def allowed(self, event: Event) -> bool:
        """Return whether a message is the oldest on its channel or, if lossy, anywhere on it."""
        queue = self._queues[event[1] * self._nodes + event[2]]
        k = event[3]
        if not queue or k < queue[0][0]:
            return False
        guess = k - queue[0][0]  # exact unless something in between was dropped
        if not guess or not self._lossy:
            return not guess
        if guess < len(queue) and queue[guess][0] == k:
            return True
        return any(found == k for found, _ in queue)

    def peek(self, event: Event) -> Packet:
        """Return a message in flight without removing it. Raise KeyError if it is not in flight."""
        _, dst, src, k = event
        queue = self._queues[dst * self._nodes + src]
        try:
            found, packet = queue[k - queue[0][0]]  # exact unless something in between was dropped
            if found == k:
                return packet
        except IndexError:
            pass
        for found, packet in queue:
            if found == k:
                return packet
        raise KeyError(event)

    def channel(self, dst: int, src: int) -> list[Event]:
        """Return the delivery events of the messages in flight from `src` to `dst`, oldest first."""
        return [(DELIVER, dst, src, k) for k, _ in self._queues[dst * self._nodes + src]]

    def channels(self) -> list[tuple[int, int]]:
        """Return the sorted (receiver, sender) pairs of the channels with a message in flight."""
        return [divmod(index, self._nodes) for index, queue in enumerate(self._queues) if queue]

    def contents(self) -> list[tuple[int, int, list[Packet]]]:
        """Return (receiver, sender, packets from oldest to newest) for each non-empty channel."""
        nodes = self._nodes
        queues = self._queues
        return [
            (dst, src, [packet for _, packet in queues[dst * nodes + src]])
            for kind, dst, src, _ in self._enabled
            if kind == DELIVER
        ]

    def duplicate(self, event: Event) -> Event:
        """Send the same content once more on the same channel, and return the copy's event."""
        return self.push(event[2], event[1], self.peek(event))

    def drop(self, event: Event) -> None:
        """Drop a message in flight, and enable the next one if it was the oldest."""
        _, dst, src, k = event
        channel = dst * self._nodes + src
        queue = self._queues[channel]
        self._kept[channel] = None
        queue.remove(next(item for item in queue if item[0] == k))
        if remove_sorted(self._enabled, event) and queue:
            insort(self._enabled, (DELIVER, dst, src, queue[0][0]))

    def order(self) -> object:
        """Return no further state, since the channels' contents alone determine the delivery order."""
        return ()

    def _flight(self, channel: int) -> Flight:
        """Return the current snapshot of channel number `channel`, from the cache if possible."""
        kept = self._kept[channel]
        if kept is None:
            kept = self._kept[channel] = Flight(tuple(self._queues[channel]), self._total[channel])
        return kept

    def digests(self, mark: Mark) -> list[bytes]:
        """Return the digest part of each non-empty channel, recomputing only those that changed."""
        nodes = self._nodes
        kept = self._kept
        parts = []
        for kind, dst, src, _ in self._enabled:
            if kind != DELIVER:
                break
            flight = kept[dst * nodes + src]
            if flight is None or flight.part is None:
                flight = self._flight(dst * nodes + src)
                flight.part = part_of(dst, src, [packet for _, packet in flight.items], mark)
            parts.append(flight.part)
        return parts

    def save(self) -> object:
        """Return a snapshot of the channels that have been used, sharing those that are unchanged."""
        return self._used[:], [
            self._kept[channel] or self._flight(channel) for channel in self._used
        ]

    def load(self, saved: Any) -> None:
        """Restore a snapshot from `save`, touching only the channels that have changed since."""
        used, flights = saved
        kept = self._kept
        queues = self._queues
        total = self._total
        if used != self._used:
            for channel in self._used:
                queues[channel].clear()
                total[channel] = 0
                kept[channel] = None
            self._used[:] = used
        for channel, flight in zip(used, flights, strict=True):
            if kept[channel] is not flight:
                queue = queues[channel]
                queue.clear()
                queue.extend(flight.items)
                total[channel] = flight.total
                kept[channel] = flight
