"""The virtual clock of a network, which decides which timers may fire.

Each input allows `settle` more seconds to pass, and a wait allows more. Timers fire in order up to that
horizon, so a network with periodic timers still becomes quiescent. A controller has one timer, `clock`,
for its next deadline; a switch has `expire`, for its next flow entry timeout, and `reconnect`; a host has
`ping`, for the next attempt of a final ping, and `stream`, for the next ping of a series.
"""

from __future__ import annotations

from bisect import insort

from demi.core.events import Event, Kind, remove_sorted
from demi.core.world import Step
from demi.interpose.network.model import (
    TIMER,
    Armed,
    TimerPolicy,
    may_fire,
    timer_slot,
)

CLOCK = "clock"
EXPIRE = "expire"
PING = "ping"
STREAM = "stream"
RECONNECT = "reconnect"
NAMES = {timer_slot(name): name for name in (CLOCK, EXPIRE, PING, STREAM, RECONNECT)}
_START = int(Kind.START)


class Clock:
    """The virtual time `now`, the `horizon` up to which it may advance, and the `armed` timers."""

    def __init__(self, events: list[Event], policy: TimerPolicy, settle: float) -> None:
        """Start at time 0. The clock keeps the timers that `policy` enables in the world's list `events`,
        and lets `settle` seconds pass after each input.
        """
        self.now = 0.0
        self.horizon = settle
        self.settle = settle
        self.armed: Armed = {}
        self._policy = policy
        self._waits = policy.word == "ordered"  # no timer fires while something can be delivered
        self._events = events
        self._listed: list[Event] = []
        self._nth: dict[tuple[int, int], int] = {}

    def set(self, node: int, name: str, deadline: float | None, step: Step) -> None:
        """Set a node's named timer to `deadline`, or cancel it if that is None."""
        key = (node, timer_slot(name))
        known = self.armed.get(key)
        if deadline is None:
            if known is not None:
                del self.armed[key]
                self._nth[key] = known[0] + 1
                step.cancelled = [*step.cancelled, (TIMER, *key, known[0])]
            return
        n = self._nth.get(key, 0) if known is None else known[0]
        self.armed[key] = (n, name, max(deadline, self.now))
        if known is None:
            step.armed = [*step.armed, (TIMER, *key, n)]

    def fire(self, event: Event) -> float:
        """Fire the timer of this event, and return the new virtual time."""
        key = (event[1], event[2])
        n, _, deadline = self.armed.pop(key)
        self._nth[key] = n + 1
        self.now = max(self.now, deadline)
        return self.now

    def grant(self, seconds: float = 0.0) -> None:
        """Let virtual time advance further after an input: move the horizon by `seconds`, and to at least
        `settle` seconds from now.
        """
        self.horizon = max(self.horizon + seconds, self.now + self.settle)

    def refresh(self) -> None:
        """Update the enabled timer events. If nothing is left to do, advance time to the horizon."""
        events = self._events
        deliveries = bool(events) and events[0][0] < TIMER
        if deliveries and self._waits and not self._listed:
            return
        for event in self._listed:
            remove_sorted(events, event)
        due = may_fire(self._policy, self.armed, self.now, deliveries) if self.armed else []
        self._listed = [e for e in due if self.armed[e[1], e[2]][2] <= self.horizon]
        for event in self._listed:
            insort(events, event)
        if not deliveries and not self._listed and self.now < self.horizon:
            self.now = self.horizon

    def restart(self, node: int, step: Step) -> None:
        """Cancel the timers of a node that has gone down."""
        for name in (CLOCK, EXPIRE, RECONNECT):
            self.set(node, name, None, step)
