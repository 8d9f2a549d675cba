"""End the replay of a candidate for a hang as soon as the system has recovered.

Such a candidate fails only after the obligation's whole time limit, but most candidates pass, and show
that within seconds. One that recovers and hangs again later is taken to pass, so the certificate of
minimality does not use this.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from demi.core.events import Event
from demi.core.invariant import View
from demi.core.world import Step, World, now_of
from demi.minimizer.problem import Problem
from demi.scheduler.strategies.deviate import Chosen, Scheduled

CALM_SECONDS, CALM_CHECK_SECONDS = 4.5, 0.5
"""A candidate for a hang passes once nothing has been owed for so long, which is tested so often."""


class UntilRecovered(Scheduled):
    """Follows a plan, and ends once `is_owed`, if it is given, has been false for a while after it."""

    def __init__(
        self, plan: Sequence[Chosen], steps: int, is_owed: Callable[[View], bool] | None
    ) -> None:
        super().__init__(plan, steps)
        self._is_owed = is_owed

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._owed_at = self._checked_at = 0.0
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        now = now_of(self._world)
        if self._at < len(self._events):
            self._owed_at = now
        elif self._has_recovered(now):
            return None
        return super().choose(enabled, last)

    def _has_recovered(self, now: float) -> bool:
        if self._is_owed is None or now < self._checked_at + CALM_CHECK_SECONDS:
            return False
        self._checked_at = now
        if self._is_owed(self._world.observe()):
            self._owed_at = now
        return now - self._owed_at >= CALM_SECONDS


def find_obligations(problem: Problem) -> Callable[[View], bool] | None:
    """Return a test for whether any obligation is open, if the best run violates one whose being open
    does not depend on the past.
    """
    for invariant in problem.subject.invariants:
        is_violated = invariant.name == problem.first.violation.invariant
        if (
            is_violated
            and hasattr(invariant, "deferred_verdict")
            and not getattr(invariant, "premise", None)
        ):
            obligations = [
                one for one in problem.subject.invariants if hasattr(one, "deferred_verdict")
            ]
            return lambda view: any(one.check(view, None)[0] is not None for one in obligations)
    return None
