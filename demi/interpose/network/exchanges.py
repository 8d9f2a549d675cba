"""Let time go on while nodes answer each other without a pause.

Under the policy `ordered`, timers wait until no message is in flight. That moment never comes if a client
repeats its request as soon as it is refused. So each message has a *depth*: the length of the chain of
messages that has led to it. Beyond a limit, a message gets a time of arrival, and takes its turn among the
timers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf

from demi.core.events import Event, Kind
from demi.core.world import Step
from demi.interpose.network.model import DELIVERY_SECONDS, is_continuation

LONG_DEPTH = 1000
"""Half a virtual second. It is a guess that leaves the queries of a request free to race in any order."""
CLUSTER_DEPTH = 64
"""The limit in a ready-made workload, whose servers' heartbeats must not be late. It is a guess."""
ENDLESS_DEPTH = 20_000
"""An exchange that has lasted for ten virtual seconds is taken for a flood."""
MAX_DELAY_SECONDS = 0.025
"""The latency of an exchange that is slowed, so that a virtual second of it costs 40 steps and not 2,000."""
FLOOD_CONDITION = (
    f"an exchange of over {ENDLESS_DEPTH:,} messages without a pause would not have ended"
)


class LongExchanges:
    """The chains of messages of one run.

    A retry cannot be told from useful work such as catching up. So an exchange is slowed only while
    `may_slow` says that no deadline is running, or once it has become a flood.

    Attributes:
        arrivals: When each message of a long exchange is due, in virtual seconds.
        has_slowed_flood: Whether a flood was slowed while a deadline may have been running.
    """

    def __init__(self, limit: int = LONG_DEPTH, may_slow: Callable[[], bool] | None = None) -> None:
        self._limit = limit
        self._may_slow = may_slow
        self._depths: dict[Event, int] = {}
        self.arrivals: dict[Event, float] = {}
        self.has_slowed_flood = False

    def note(self, step: Step, now: float) -> None:
        """Pass the depth of a step's event on to the messages and preempted threads that it leaves."""
        depths = self._depths
        depth = depths.pop(step.event, 0) + 1
        for event in step.sent:
            depths[event] = depth
        for event in step.armed:
            if is_continuation(event):
                depths[event] = depth - 1
        if self.arrivals:
            for event in (step.event, *step.lost):
                self.arrivals.pop(event, None)
        if depth > self._limit:
            self.arrivals.update(dict.fromkeys(step.sent, now + self._choose_delay(depth)))

    def _choose_delay(self, depth: int) -> float:
        if self._may_slow is None:
            return 0.0
        if self._may_slow():
            return min((depth - self._limit) * DELIVERY_SECONDS, MAX_DELAY_SECONDS)
        if depth <= ENDLESS_DEPTH:
            return 0.0
        self.has_slowed_flood = True
        return MAX_DELAY_SECONDS

    def without_later(self, events: Sequence[Event], now: float, timer_due: float) -> list[Event]:
        """Return the events without the messages that arrive after the next timer or another message."""
        arrivals = self.arrivals
        first = min(
            (arrivals.get(one, now) for one in events if one[0] == Kind.DELIVER), default=now
        )
        until = min(max(first, now), timer_due)
        return [event for event in events if arrivals.get(event, -inf) <= until]
