"""Plain delta debugging: ddmin of 2002 over externals, then over deliveries and timers, by content.

What anybody would try first; it knows nothing of channels, clocks or causes.
"""

from __future__ import annotations

from collections.abc import Sequence

from baselines.oracle import by_content
from demi.minimizer.engine import ddmin
from demi.minimizer.model import ShorterRun
from demi.minimizer.passes.inputs import Positions, external_ddmin
from demi.minimizer.pipelines.default import Pipeline
from demi.minimizer.problem import Problem


class Trial:
    """Does the run fail with these groups of externals only?  best: the smallest failing run met."""

    def __init__(self, problem: Problem, run: ShorterRun) -> None:
        self._problem = problem
        self._run = run
        self.best = run

    def __call__(self, kept: Sequence[Positions]) -> bool:
        wanted = {at for group in kept for at in group}
        plan = self._run.plan
        found = self._problem.test(
            [w for at, w in enumerate(plan) if w.external is None or at in wanted]
        )
        if found is not None and found.size < self.best.size:
            self.best = found
        return found is not None


class InternalTrial:
    """Does the run fail with these internal events only?  best: the smallest failing run met."""

    def __init__(self, problem: Problem, run: ShorterRun) -> None:
        self._problem = problem
        self._run = run
        self.best = run

    def __call__(self, kept: Sequence[int]) -> bool:
        wanted = set(kept)
        plan = self._run.plan
        found = self._problem.test(
            [w for at, w in enumerate(plan) if w.external is not None or at in wanted]
        )
        if found is not None and found.size < self.best.size:
            self.best = found
        return found is not None


def internal_ddmin(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Remove deliveries and timers; the smallest failing run met."""
    fails = InternalTrial(problem, run)
    ddmin([at for at, want in enumerate(run.plan) if want.external is None], fails)
    return fails.best


DDMIN = Pipeline(
    "plain ddmin over externals, then over deliveries and timers",
    once={"externals": external_ddmin, "internals": internal_ddmin},
    oracle=by_content,
)
