"""Count what each packet of a host, and each message that time or an input sets off, goes on to cause.

A storm is one such beginning whose consequences do not end. Many packets at once, or a flood over a large
network, are none.

Hosts respond to each copy of a circling packet, and their responses circle too. The queues then grow so fast
that no single packet gets far, so the hops that repeat an earlier one are also counted for all together.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from demi.core.events import Event


@dataclass(slots=True)
class Consequences:
    """What one beginning has caused so far, through switches and controllers."""

    hops: int = 0
    messages: int = 0
    arrivals: set[tuple[str, int, bytes]] = field(default_factory=set)


class Causes:
    """The beginnings of everything that is in flight. `current` is that of the latest step."""

    def __init__(self) -> None:
        self.current = Consequences()
        self._of_event: dict[Event, Consequences] = {}
        self._is_passed_on = False
        self.repeated_hops = 0
        """How often, since the last input or timer, a packet has come to a port where it had been."""

    def begin_step(self, delivery: Event | None, is_passed_on: bool) -> None:
        """Note that a step begins. With `is_passed_on`, what it sends has the cause of its delivery."""
        known = self._of_event.pop(delivery, None) if delivery else None
        self.current = known or Consequences()
        self._is_passed_on = is_passed_on
        if delivery is None:
            self.repeated_hops = 0

    def note_arrival(self, switch: str, port: int, packet: bytes) -> None:
        """Note that the current step delivers a packet to a switch."""
        self.current.hops += 1
        if (switch, port, packet) in self.current.arrivals:
            self.repeated_hops += 1
        self.current.arrivals.add((switch, port, packet))

    def note_sent(self, event: Event) -> None:
        """Note that the current step has put something in flight."""
        if self._is_passed_on:
            self._of_event[event] = self.current
