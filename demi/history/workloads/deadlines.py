"""Decide when something that the servers owe is overdue, in a simulation and in a native export alike.

Each debt has a clock of its own, which only a fault restarts. Time alone proves nothing, though, since nobody
may have asked: a debt is overdue only if a call still shows it after the limit.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from demi.core.invariant import Detail

SECONDARY_LIMITS = 2
"""A secondary debt is reported after so many times the limit, in case its cause is not checked."""
PATIENCE_LIMITS = 4
LEAST_PATIENCE_SECONDS = 120.0
"""A run that is in debt, but never overdue, is unjudged after so many times the limit. Both are guesses."""


class Debt(NamedTuple):
    """Something without which a run cannot pass.

    Attributes:
        identity: Stays the same for as long as one deadline applies.
        proof: Grows with each call that shows the servers to be at fault. It is 0 if only evidence lacks.
        is_secondary: Another debt says more, and is to be reported first.
        grace: For so many seconds its clock does not count.
    """

    identity: Hashable
    detail: Detail
    proof: int = 0
    is_secondary: bool = False
    grace: float = 0.0


class Clock(NamedTuple):
    """When a debt has begun, and for how long its latest proof has shown it to last."""

    identity: Hashable
    since: float
    proof: int
    seconds: float = 0.0


def advance_clocks(clocks: Iterable[Clock], debts: Sequence[Debt], now: float) -> tuple[Clock, ...]:
    """Return the clock of each debt, at a time without any fault."""
    running = {clock.identity: clock for clock in clocks}
    advanced = []
    for debt in debts:
        clock = running.get(debt.identity) or Clock(debt.identity, now, debt.proof)
        if debt.proof > clock.proof:
            clock = Clock(debt.identity, clock.since, debt.proof, now - clock.since)
        advanced.append(clock)
    return tuple(advanced)


def find_oldest(clocks: Sequence[Clock], debts: Sequence[Debt]) -> tuple[float, Debt]:
    """Return the debt that is nearest to being overdue, after the seconds that count toward its limit."""
    ages = (
        (
            max(clock.seconds - debt.grace, 0.0) / (SECONDARY_LIMITS if debt.is_secondary else 1),
            debt,
        )
        for clock, debt in zip(clocks, debts, strict=True)
    )
    return max(ages, key=lambda aged: aged[0])


def choose_patience(limit: float) -> float:
    """Return for how many seconds a run is followed to its verdict."""
    return max(PATIENCE_LIMITS * limit, LEAST_PATIENCE_SECONDS)
