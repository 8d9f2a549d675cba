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
        """Create an empty network of `nodes` nodes that keeps the list `enabled` up to date."""
        super().__init__(enabled)
        self._nodes = nodes
        self._known: list[dict[tuple[int, int], int]] = [{} for _ in range(nodes)]
        self._before: tuple[int, dict[tuple[int, int], int]] = 0, {}
        self._stamps: dict[Event, dict[tuple[int, int], int]] = {}

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        """Put a message in flight, stamped with its sender's vector clock, and return its event."""
        event, _ = self._enter(src, dst, packet)
        known = self._known[src] if 0 <= src < self._nodes else {}
        self._stamps[event] = dict(known)
        known[dst, src] = self._total[dst, src]
        if self._is_deliverable(event):
            insort(self._enabled, event)
        return event

    def _is_deliverable(self, event: Event) -> bool:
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
        """Remove and return a message for delivery, and merge its stamp into the receiver's clock."""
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

    def note_lost(self) -> None:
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
                    if not self._is_listed(waiting) and self._is_deliverable(waiting):
                        insort(self._enabled, waiting)
        return packet

    def _is_listed(self, event: Event) -> bool:
        """Return whether a delivery is in the list of enabled events."""
        index = bisect_left(self._enabled, event)
        return index < len(self._enabled) and self._enabled[index] == event

    def allowed(self, event: Event) -> bool:
        """Return whether a message is in flight and no causal predecessor holds it back."""
        return self._in_flight(event) and self._is_listed(event)

    def duplicate(self, event: Event) -> Event:
        """Send the same content once more on the same channel, and return the copy's event."""
        return self.push(event[2], event[1], self.peek(event))

    def drop(self, event: Event) -> None:
        """Drop a message in flight, together with its stamp."""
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
        """Return a snapshot of the messages in flight, their stamps and the nodes' vector clocks."""
        known = tuple([dict(clock) for clock in self._known])
        return super().save(), known, dict(self._stamps)  # stamps are never changed once made

    def load(self, saved: Any) -> None:
        """Restore a snapshot that `save` has returned."""
        base, known, stamps = saved
        super().load(base)
        self._known = [dict(clock) for clock in known]
        self._stamps = dict(stamps)


class Bag(Channels):
    """An unordered network: any message in flight may arrive next."""

    __slots__ = ()

    def __init__(self, enabled: list[Event], nodes: int, lossy: bool) -> None:
        """Create an empty network of `nodes` nodes that keeps the list `enabled` up to date."""
        super().__init__(enabled)

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        """Put a message in flight, enable its delivery at once, and return that event."""
        event, _ = self._enter(src, dst, packet)
        insort(self._enabled, event)
        return event

    def take(self, event: Event, lost: list[Event]) -> Packet:
        """Remove a message from the network, and return it for delivery."""
        remove_sorted(self._enabled, event)
        return self._flight[event[1], event[2]].pop(event[3])

    def allowed(self, event: Event) -> bool:
        """Return whether the message is in flight, since any such message may arrive next."""
        return self._in_flight(event)

    def duplicate(self, event: Event) -> Event:
        """Send the same content once more on the same channel, and return the copy's event."""
        return self.push(event[2], event[1], self.peek(event))

    def drop(self, event: Event) -> None:
        """Drop a message in flight."""
        self.take(event, [])


class Mailbox(Channels):
    """A network with one inbox per node: messages arrive in the order sent, across all senders."""

    __slots__ = ("_inbox",)

    def __init__(self, enabled: list[Event], nodes: int, lossy: bool) -> None:
        """Create an empty network of `nodes` nodes that keeps the list `enabled` up to date."""
        super().__init__(enabled)
        self._inbox: list[deque[Event]] = [deque() for _ in range(nodes)]

    def push(self, src: int, dst: int, packet: Packet) -> Event:
        """Append a message to its receiver's inbox, and return its delivery event."""
        event, _ = self._enter(src, dst, packet)
        inbox = self._inbox[dst]
        if not inbox:
            insort(self._enabled, event)
        inbox.append(event)
        return event

    def take(self, event: Event, lost: list[Event]) -> Packet:
        """Remove and return a message for delivery, and enable the next one in its inbox."""
        packet = self._flight[event[1], event[2]].pop(event[3])
        inbox = self._inbox[event[1]]
        inbox.remove(event)
        if remove_sorted(self._enabled, event) and inbox:
            insort(self._enabled, inbox[0])
        return packet

    def allowed(self, event: Event) -> bool:
        """Return whether the message is the first in its receiver's inbox."""
        return self._in_flight(event) and self._inbox[event[1]][0] == event

    def duplicate(self, event: Event) -> Event:
        """Send the same content once more on the same channel, and return the copy's event."""
        return self.push(event[2], event[1], self.peek(event))

    def drop(self, event: Event) -> None:
        """Drop a message in flight."""
        self.take(event, [])

    def order(self) -> object:
        """Return the senders of the messages in each inbox, in order, for a state digest."""
        return [[src for _, _, src, _ in inbox] for inbox in self._inbox]

    def save(self) -> object:
        """Return a snapshot of the messages in flight and of the order in each inbox."""
        return super().save(), tuple([tuple(inbox) for inbox in self._inbox])

    def load(self, saved: Any) -> None:
        """Restore a snapshot that `save` has returned."""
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
