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
    """A message may arrive when every message to the same receiver sent causally before it has.

    Each node knows how many messages it believes were sent on every channel; a message carries that
    matrix's column for its receiver, and the receiver waits until it has seen as many.  A message that is
    lost teaches nobody: `_before` is what its receiver knew without it.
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
        """Nothing to the same receiver that this message's stamp knows of is still in flight."""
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
        node, before = self._before
        self._known[node] = before

    def _leave(self, event: Event) -> Packet:
        packet = self._flight[event[1], event[2]].pop(event[3])
        remove_sorted(self._enabled, event)
        for dst, src in self.channels():
            if dst == event[1]:
                for waiting in self.channel(dst, src):
                    if not self._listed(waiting) and self._ready(waiting):
                        insort(self._enabled, waiting)
        return packet

    def _listed(self, event: Event) -> bool:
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
        """Per node and per message: how many of those in flight on each channel must come before."""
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
    """Every message in flight, in any order."""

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
    """One inbox per node: messages arrive in the order in which they were sent, whoever sent them."""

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
    """The network of that name.  Raises TargetError for an unknown one."""
    if model not in NETWORKS:
        raise TargetError(
            f"unknown network model {model!r}", remedy="known: " + ", ".join(sorted(NETWORKS))
        )
    if lossy and model != "fifo":
        raise TargetError(f"lossy is a property of fifo channels, not of {model}")
    return NETWORKS[model](enabled, nodes, lossy)


def network_of(capabilities: Capabilities) -> str:
    """`fifo`, `fifo lossy`, `bag`...: how reports name the model."""
    return capabilities.network + (" lossy" if capabilities.lossy else "")
