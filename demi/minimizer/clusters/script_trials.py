"""Run scripts of inputs and faults as candidates, between the events that the target prescribes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import takewhile

from demi.faults.clusters.plan import Episode, Injection
from demi.faults.clusters.roles import Roles
from demi.minimizer.clusters.candidate import (
    CandidateRun,
    CandidateSettings,
    RunSummary,
    injections_of,
)
from demi.minimizer.engine import Plans, Questioning
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.orders import AssignRoles, Order, Recover, exactly

GAP_SECONDS = 2.0
"""The least time between two episodes."""


class ScriptTrials:
    """Runs no script twice, and keeps track of the best run.

    Attributes:
        summary: That of the best run.
        first_moment: When the first input or fault of the original run has come.
        prefix: The prescribed events before that.
    """

    def __init__(self, problem: Problem, settings: CandidateSettings, summary: RunSummary) -> None:
        self._problem = problem
        self.settings = settings
        self.summary = summary
        self.first_moment = summary.plan.episodes[0].injections[0].moment
        injections = injections_of(problem.best.moments)
        fixed = [one for one in injections if one.name in settings.cluster.fixed]
        self.prefix = [one for one in fixed if one.moment < self.first_moment]
        self._postfix = [one for one in fixed if one.moment >= self.first_moment]
        self._tried_texts: set[str] = set()

    @property
    def injections(self) -> list[Injection]:
        return [one for episode in self.summary.plan.episodes for one in episode.injections]

    def try_scripts(
        self, scripts: Iterable[list[Order]], *, is_replaced: bool = False
    ) -> Questioning[bool]:
        """Run scripts until one gives a smaller failing run, and return whether one did."""
        last_orders = [*self._write_postfix(), Recover(self.summary.watch_seconds)]
        whole = ([*exactly(self.prefix), *script, *last_orders] for script in scripts)
        plans = {text: one for one in whole if (text := repr(one)) not in self._tried_texts}
        known = self._problem.known
        best = self._problem.best
        # A smaller run is saved before this method hears of it.
        known.is_replacing = is_replaced
        found = yield Plans(
            plans.items(),
            fits=lambda plan, run: self._problem.best is not best,
            follow=lambda orders: CandidateRun(orders, self.settings),
        )
        known.is_replacing = False
        if found is None:
            self._tried_texts.update(plans)
            return False
        self._tried_texts.update(takewhile(found.key.__ne__, plans))
        self.summary = found.run.course
        return True

    def _write_postfix(self) -> list[Order]:
        if not self._postfix:
            return []
        first = self._postfix[0].seconds
        episode = Episode((), first, first, Roles("", Counter()))
        return [Recover(GAP_SECONDS), AssignRoles(episode), *exactly(self._postfix)]
