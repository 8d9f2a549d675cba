"""Decide when a wait has become too costly to go on.

Each wait has a limit in virtual time. A broken cluster can make that time very expensive, by a loop of
messages or by ever more threads. Cost is counted in steps and in system calls, so that the decision repeats.
"""

from __future__ import annotations

from typing import NamedTuple

from demi.core.branching import count_system_calls
from demi.interpose.network.exchanges import ENDLESS_DEPTH
from demi.scheduler.session import Session

COST_FACTOR = 4
"""A wait may cost so many times the run before it, in all or else for each virtual second. It is a guess."""
STEPS_PER_LOOK = 64
"""The cost is read after so many steps of a wait. Counting system calls is a question to the real processes,
which a run that follows a checkpoint could otherwise leave asleep."""


class Cost(NamedTuple):
    steps: int
    calls: int


WHILE_CERTAIN = Cost(2_000, 20_000)
"""What any wait may cost in a run that already has a violation to report: about two CPU seconds."""
WHILE_OPEN = Cost(ENDLESS_DEPTH + 5_000, 100_000)
"""The same in any other run. An exchange that long may still be a server's catching up."""
UNDER_STATED_LIMIT = WHILE_OPEN._replace(calls=1_000_000)
"""The same if the user has said how long a recovery may take, and so has asked for that wait."""


class WaitCost:
    """What a run spends in one wait, from the first look on."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._steps = 0
        self._began = 0.0
        self._before = Cost(0, 0)

    def count_step(self, seconds: float) -> bool:
        """Count a step at a virtual time, and return whether it is time to look at the cost."""
        self._steps += 1
        if self._steps == STEPS_PER_LOOK:
            self._began = seconds
            self._before = self._measure()
        return self._steps % STEPS_PER_LOOK == 0

    def _measure(self) -> Cost:
        return Cost(self._session.steps, count_system_calls(self._session.world))

    def describe_excess(self, seconds: float, allowed: Cost) -> str:
        """Return what the wait has cost by a virtual time if that is too much, and else ""."""
        waited = seconds - self._began
        # A start can take next to no virtual time, which says nothing about the pace of the servers.
        usual_seconds = max(self._began, 1.0)
        amounts = zip(
            ("steps", "system calls"), self._before, self._measure(), allowed, strict=True
        )
        for unit, before, total, least in amounts:
            spent = total - before
            is_large = spent > max(least, COST_FACTOR * before)
            is_unusual = spent * usual_seconds > COST_FACTOR * before * waited
            if is_large and is_unusual:
                return (
                    f"a wait was given up after {waited:.0f} virtual seconds, since it had taken"
                    f" {spent:,} {unit} and the run before it {before:,}"
                )
        return ""
