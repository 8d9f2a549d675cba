"""Define the delivery orders of a network: FIFO, causal and unordered."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable
from typing import Any

from demi.core.errors import TargetError
from demi.core.events import Event, remove_sorted
from demi.core.world import Capabilities
from demi.interpose.network.model import Channels, Fifo, Network, Packet


class Causal(Channels):
    """A network with causal delivery order.

    A message may arrive once all messages to the same receiver that causally precede it have arrived.
    Each node keeps a matrix clock that counts the messages it knows were sent on every channel, and
    each message carries a copy. A lost message must not advance its receiver's clock, so `_before`
    keeps the previous value.
    """

    __slots__ = ("_before", "_known", "_nodes", "_stamps")

    def __init__(self, enabled: list[Event], nodes: int, lossy: bool) -> None:
        super().__init__(enabled)
        self._nodes = nodes
        self._known: list[dict[tuple[int, int], int]] = [{} for _ in range(nodes)]
        self._before: tuple[int, dict[tuple[int, int], int]] = 0, {}
        self._stamps: dict[Event, dict[tuple[int, int], int]] = {}

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        event, _ = self._enter(src, dst, packet)
        known = self._known[src] if 0 <= src < self._nodes else {}
        self._stamps[event] = dict(known)
        known[dst, src] = self._total[dst, src]
        if self._ready(event):
            insort(self._enabled, event)
        return event

    def _ready(self, event: Event) -> bool:
        """Return whether no causal predecessor of this message to its receiver is still in flight."""
        _, dst, src, k = event
        stamp = self._stamps[event]
        for (to, sender), flight in self._flight.items():
            if to != dst or not flight:
                continue
            oldest = next(iter(flight))
            limit = k if sender == src else stamp.get((to, sender), 0)
            if oldest < limit:
                return False
        return True

    def take(self, event: Event, lost: list[Event]) -> Packet:
        packet = self._leave(event)
        stamp = self._stamps.pop(event)
        node = event[1]
        before = self._known[node]
        self._before = node, before
        known = self._known[node] = dict(before)
        for key, count in stamp.items():
            if count > known.get(key, 0):
                known[key] = count
        key = (node, event[2])
        known[key] = max(known.get(key, 0), event[3] + 1)
        return packet

    def missed(self) -> None:
        """Undo the receiver's clock update, because the message just taken was lost."""
        node, before = self._before
        self._known[node] = before

    def _leave(self, event: Event) -> Packet:
        """Remove a message from the network and enable the messages that were waiting for it."""
        packet = self._flight[event[1], event[2]].pop(event[3])
        remove_sorted(self._enabled, event)
        for dst, src in self.channels():
            if dst == event[1]:
                for waiting in self.channel(dst, src):
                    if not self._listed(waiting) and self._ready(waiting):
                        insort(self._enabled, waiting)
        return packet

    def _listed(self, event: Event) -> bool:
        """Return whether a delivery is in the list of enabled events."""
        at = bisect_left(self._enabled, event)
        return at < len(self._enabled) and self._enabled[at] == event

    def allowed(self, event: Event) -> bool:
        return self._in_flight(event) and self._listed(event)

    def duplicate(self, event: Event) -> Event:
        return self.push(event[2], event[1], self.peek(event))

    def drop(self, event: Event) -> None:
        self._leave(event)
        del self._stamps[event]

    def order(self) -> object:
        """Return the ordering constraints for a state digest.

        For each node and message, this counts the messages in flight on each channel that precede it.
        """
        clocks = [*self._known, *[self._stamps[event] for event in sorted(self._stamps)]]
        return [
            {
                key: sum(1 for k in flight if k < clock[key])
                for key, flight in self._flight.items()
                if clock.get(key, 0) > next(iter(flight), clock.get(key, 0))
            }
            for clock in clocks
        ]

    def save(self) -> object:
        known = tuple([dict(one) for one in self._known])
        return super().save(), known, dict(self._stamps)  # stamps are never changed once made

    def load(self, saved: Any) -> None:
        base, known, stamps = saved
        super().load(base)
        self._known = [dict(one) for one in known]
        self._stamps = dict(stamps)


class Bag(Channels):
    """An unordered network: any message in flight may arrive next."""

    __slots__ = ()

    def __init__(self, enabled: list[Event], nodes: int, lossy: bool) -> None:
        super().__init__(enabled)

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        event, _ = self._enter(src, dst, packet)
        insort(self._enabled, event)
        return event

    def take(self, event: Event, lost: list[Event]) -> Packet:
        remove_sorted(self._enabled, event)
        return self._flight[event[1], event[2]].pop(event[3])

    def allowed(self, event: Event) -> bool:
        return self._in_flight(event)

    def duplicate(self, event: Event) -> Event:
        return self.push(event[2], event[1], self.peek(event))

    def drop(self, event: Event) -> None:
        self.take(event, [])


class Mailbox(Channels):
    """A network with one inbox per node: messages arrive in the order sent, across all senders."""

    __slots__ = ("_inbox",)

    def __init__(self, enabled: list[Event], nodes: int, lossy: bool) -> None:
        super().__init__(enabled)
        self._inbox: list[deque[Event]] = [deque() for _ in range(nodes)]

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        event, _ = self._enter(src, dst, packet)
        inbox = self._inbox[dst]
        if not inbox:
            insort(self._enabled, event)
        inbox.append(event)
        return event

    def take(self, event: Event, lost: list[Event]) -> Packet:
        packet = self._flight[event[1], event[2]].pop(event[3])
        inbox = self._inbox[event[1]]
        inbox.remove(event)
        if remove_sorted(self._enabled, event) and inbox:
            insort(self._enabled, inbox[0])
        return packet

    def allowed(self, event: Event) -> bool:
        return self._in_flight(event) and self._inbox[event[1]][0] == event

    def duplicate(self, event: Event) -> Event:
        return self.push(event[2], event[1], self.peek(event))

    def drop(self, event: Event) -> None:
        self.take(event, [])

    def order(self) -> object:
        return [[src for _, _, src, _ in inbox] for inbox in self._inbox]

    def save(self) -> object:
        return super().save(), tuple([tuple(inbox) for inbox in self._inbox])

    def load(self, saved: Any) -> None:
        base, inboxes = saved
        super().load(base)
        self._inbox = [deque(inbox) for inbox in inboxes]


NETWORKS: dict[str, Callable[[list[Event], int, bool], Network]] = {
    "fifo": Fifo,
    "bag": Bag,
    "causal": Causal,
    "mailbox": Mailbox,
}


def make_network(model: str, enabled: list[Event], nodes: int, lossy: bool) -> Network:
    """Create the network model with the given name; raise TargetError if the name is unknown."""
    if model not in NETWORKS:
        raise TargetError(
            f"unknown network model {model!r}", remedy="known: " + ", ".join(sorted(NETWORKS))
        )
    if lossy and model != "fifo":
        raise TargetError(f"only the fifo network can be lossy, not {model}")
    return NETWORKS[model](enabled, nodes, lossy)


def network_of(capabilities: Capabilities) -> str:
    """Return the name of the network model for reports, such as `fifo`, `fifo lossy` or `bag`."""
    return capabilities.network + (" lossy" if capabilities.lossy else "")
