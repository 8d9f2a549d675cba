"""The messages in flight in a network, on one FIFO channel per ordered pair of nodes.

Blocking a channel or pausing its receiver only removes the channel's first message from the enabled
events; the message stays in flight.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Sequence
from typing import NamedTuple

from demi.core.events import Event, Kind, remove_sorted
from demi.core.world import Step
from demi.interpose.network.model import Fifo
from demi.targets.sdn.causes import Causes
from demi.targets.sdn.controllers.interface import Between
from demi.targets.sdn.packets import Packet

DELIVER = int(Kind.DELIVER)


class Frame(NamedTuple):
    """A packet on a link, with the port at which it will arrive."""

    packet: Packet
    port: int


Item = Frame | bytes | Between
"""What is in flight: a frame, a control message, or a datagram between controllers."""


class Flight:
    """The part of `NetworkWorld` that tracks the messages in flight.

    Attributes:
        events: The enabled events, sorted.
        current: The step being executed.
        held: The blocked (source, destination) channels.
        paused: The nodes that receive nothing for now.
    """

    causes: Causes
    events: list[Event]
    current: Step
    network: Fifo
    held: set[tuple[int, int]]
    paused: set[int]

    def allowed(self, event: Event) -> bool:
        """Return whether an event is currently enabled."""
        index = bisect_left(self.events, event)
        return index < len(self.events) and self.events[index] == event

    def push(self, src: int, dst: int, item: Item) -> Event:
        """Put an item in flight from `src` to `dst`, record it in the current step, and return its event."""
        event = self.network.push(src, dst, item)
        self.causes.note_sent(event)
        if (src, dst) in self.held or dst in self.paused:
            remove_sorted(self.events, event)
        step = self.current
        if step.sent:
            step.sent.append(event)
        else:
            step.sent = [event]
        return event

    def lose(self, src: int, dst: int) -> None:
        """Drop everything in flight from `src` to `dst`."""
        for event in self.network.channel(dst, src):
            self._drop(event)

    def lose_frames(self, src: int, dst: int, port: int) -> None:
        """Drop the frames in flight from `src` to one port of `dst`."""
        for event in self.network.channel(dst, src):
            item = self.network.peek(event)
            if isinstance(item, Frame) and item.port == port:
                self._drop(event)

    def _drop(self, event: Event) -> None:
        self.network.drop(event)
        remove_sorted(self.events, event)
        step = self.current
        if event in step.sent:  # As when a controller writes and then exits. No trace shows it.
            step.sent = [sent for sent in step.sent if sent != event]
        else:
            step.lost = [*step.lost, event]

    def hold(self, node: int, switch: int) -> None:
        """Block delivery in both directions between a controller and a switch."""
        for src, dst in ((node, switch), (switch, node)):
            self.held.add((src, dst))
            for event in self.network.channel(dst, src)[:1]:
                remove_sorted(self.events, event)

    def release(self, node: int, switch: int) -> None:
        """Unblock delivery in both directions between a controller and a switch."""
        for src, dst in ((node, switch), (switch, node)):
            if (src, dst) in self.held:
                self.held.discard((src, dst))
                self.show(src, dst)

    def show(self, src: int, dst: int) -> None:
        """Enable delivery of a channel's first message, unless the channel is blocked or its receiver
        paused.
        """
        if (src, dst) not in self.held and dst not in self.paused:
            for event in self.network.channel(dst, src)[:1]:
                if not self.allowed(event):
                    insort(self.events, event)

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Return the messages in flight from `src` to `dst`, oldest first."""
        return self.network.channel(dst, src)

    def channels(self) -> Sequence[tuple[int, int]]:
        """Return the network's channels as (destination, source) pairs."""
        return self.network.channels()


def control_link(node: int, other: int) -> tuple[int, int]:
    """Return the key of the control link between two nodes: their indexes in ascending order."""
    return (node, other) if node < other else (other, node)
