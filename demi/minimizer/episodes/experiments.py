"""Make the experiments of several inquiries into one failing run, side by side.

An *inquiry*, such as a bisection, is a generator that yields one experiment at a time and is sent its
verdict. In each round all inquiries have their turn in a fixed order, so workers can make the experiments
of a round at once without changing any result.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Sequence
from contextlib import suppress
from math import inf
from typing import NamedTuple, TypeVar

from demi.core.invariant import HANG, Violation
from demi.minimizer.episodes.facts import Facts
from demi.minimizer.episodes.script import Directed, Order, Setting
from demi.minimizer.problem import Problem

LEAST_WAIT_SHARE = 0.25
"""Unless an experiment is patient, a hang counts after this share of its limit, or twice the longest
recovery so far."""


class Experiment(NamedTuple):
    """A script that may or may not fail like the best run."""

    script: Sequence[Order]
    shared_steps: int
    """The number of steps that it has in common with that run."""
    is_patient: bool = False
    """It waits for a hang as long as the target says."""


Fails = bool | None
"""Whether an experiment has failed like the best run, or None if it has neither done so nor passed."""
Result = TypeVar("Result")
Inquiry = Generator[Experiment, Fails, Result]


class Experimenter:
    """Makes experiments, and adds what their servers log to `facts`.

    Attributes:
        steps: The number of steps that they have not shared with the best run.
    """

    def __init__(self, problem: Problem, setting: Setting, facts: Facts) -> None:
        self._problem, self._setting, self._facts = problem, setting, facts
        self._violation = problem.best.violation
        self.is_hang = self._violation.detail.key.endswith(HANG)
        self.steps = 0
        self._longest_recovery = 0.0

    def pursue(self, inquiries: Iterable[Inquiry[None]]) -> None:
        """Follow some inquiries to their ends. Raises BudgetSpent."""
        verdicts: dict[Inquiry[None], Fails] = dict.fromkeys(inquiries)
        while verdicts:
            asked: dict[Inquiry[None], Experiment] = {}
            for inquiry, verdict in verdicts.items():
                with suppress(StopIteration):
                    asked[inquiry] = inquiry.send(verdict)
            verdicts = dict(zip(asked, self._make([*asked.values()]), strict=True))

    def _make(self, experiments: Sequence[Experiment]) -> list[Fails]:
        share = max(LEAST_WAIT_SHARE, 2 * self._longest_recovery) if self.is_hang else inf
        runs = [
            Directed(one.script, self._setting, inf if one.is_patient else share)
            for one in experiments
        ]
        self._problem.expect(runs)
        verdicts = []
        for experiment, run in zip(experiments, runs, strict=True):
            violation = self._problem.experiment(run) or run.hang
            self.steps += max(0, len(run.log) - experiment.shared_steps)
            verdicts.append(self._judge(run, violation))
        return verdicts

    def _judge(self, run: Directed, violation: Violation | None) -> Fails:
        if violation is None and run.has_recovered:
            self._longest_recovery = max(self._longest_recovery, run.longest_stall)
            self._facts.note_passing(run.log)
            return False
        if violation is None or violation.fingerprint != self._violation.fingerprint:
            return None
        self._facts.note_failing(run.log, violation.detail.text)
        return True
