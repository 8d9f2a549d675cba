"""Run several series of experiments on one failing run concurrently.

A *series*, such as a bisection, is a generator that yields one experiment at a time and is sent its
verdict. In each round all series have their turn in a fixed order, so workers can make the experiments
of a round concurrently without changing any result.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import NamedTuple

from demi.core.invariant import Violation
from demi.core.locations import LineQuery
from demi.core.same_failure import is_same_violation
from demi.minimizer.clusters.candidate import CandidateRun, CandidateSettings
from demi.minimizer.clusters.code_facts import CodeFacts
from demi.minimizer.clusters.facts import Facts
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.instructions import Instruction

LEAST_WAIT_SHARE = 0.25
"""Without `waits_full_limit`, a hang counts after this share of its limit, or twice the longest
recovery so far."""


class Experiment(NamedTuple):
    """A script that may or may not fail like the best run."""

    script: Sequence[Instruction]
    shared_steps: int
    """The number of steps that it has in common with that run."""
    waits_full_limit: bool = False
    """It waits for a hang as long as the target says."""


Verdict = bool | None
"""Whether an experiment has failed like the best run, or None if it has neither done so nor passed."""
type ExperimentSeries[Result] = Generator[Experiment, Verdict, Result]


class Experimenter:
    """Makes experiments, and adds what their servers log and run to `facts` and `code`.

    Attributes:
        steps_left: How many more steps they may take, apart from those shared with the best run.
    """

    def __init__(
        self,
        problem: Problem,
        settings: CandidateSettings,
        facts: Facts,
        code: CodeFacts | None,
        steps: float,
    ) -> None:
        self._problem = problem
        self._settings = settings
        self._facts = facts
        self._code = code
        self._violation = problem.best.violation
        self.is_hang = self._violation.detail.is_hang
        self.steps_left = steps
        self._longest_recovery = 0.0

    def run_series(self, all_series: Iterable[ExperimentSeries[None]]) -> None:
        """Run each series to its end, or until the steps are used up. Raises BudgetSpent."""
        verdicts: dict[ExperimentSeries[None], Verdict] = dict.fromkeys(all_series)
        while verdicts:
            pending: dict[ExperimentSeries[None], Experiment] = {}
            for series, verdict in verdicts.items():
                with suppress(StopIteration):
                    pending[series] = series.send(verdict)
            verdicts = self._run_round(pending) if 0 < len(pending) <= self.steps_left else {}

    def _run_round(
        self, pending: Mapping[ExperimentSeries[None], Experiment]
    ) -> dict[ExperimentSeries[None], Verdict]:
        """Return the verdicts of the experiments that have ended within their share of the steps."""
        allowed = self.steps_left / len(pending)
        runs = [self._make_candidate(experiment, allowed) for experiment in pending.values()]
        self._problem.expect(runs)
        verdicts = {}
        for (series, experiment), run in zip(pending.items(), runs, strict=True):
            violation = self._problem.experiment(run) or run.hang
            steps = max(0, len(run.log) - experiment.shared_steps)
            self.steps_left -= steps
            if violation or run.has_recovered or steps + 1 < allowed:
                verdicts[series] = self._check_run(run, violation, experiment.shared_steps)
        return verdicts

    def _make_candidate(self, experiment: Experiment, allowed: float) -> CandidateRun:
        ends_early = self.is_hang and not experiment.waits_full_limit
        share = max(LEAST_WAIT_SHARE, 2 * self._longest_recovery) if ends_early else inf
        steps = int(min(self._settings.steps, experiment.shared_steps + allowed))
        code = self._code
        query = LineQuery(code.list_refutable(experiment.shared_steps)) if code else None
        return CandidateRun(experiment.script, replace(self._settings, steps=steps), share, query)

    def note_passing(self, run: CandidateRun) -> None:
        """Learn from a run that has recovered."""
        self._longest_recovery = max(self._longest_recovery, run.longest_stall)
        self._facts.note_passing(run.log)
        if self._code is not None:
            self._code.note_passing(run.waits)

    def _check_run(
        self, run: CandidateRun, violation: Violation | None, shared_steps: int
    ) -> Verdict:
        if violation is None and run.has_recovered:
            self.note_passing(run)
            return False
        if violation is None or not is_same_violation(self._violation, violation):
            return None
        self._facts.note_failing(run.log, violation.detail)
        if self._code is not None:
            self._code.note_failing(shared_steps, run.lines, run.waits)
        return True
