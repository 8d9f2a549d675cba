"""Run lists of steps as candidates, and remember what each has shown.

A candidate ends as soon as it shows the known damage, so its failure is only expected until it is confirmed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from math import inf
from typing import NamedTuple

from demi.core.clusters.checks import list_workload_checks
from demi.core.clusters.client_lines import FIRST_LATER_VALUE, RENEW
from demi.core.clusters.evidence import MISSING
from demi.core.clusters.operations import list_scalars
from demi.core.events import REST
from demi.core.invariant import HANG, MISSING_ON_A_SERVER, Violation
from demi.faults.clusters.load import make_client_order
from demi.faults.recognize import is_fault, is_repair
from demi.history.clusters.steps import StepList
from demi.minimizer.clusters.best_run import choose_hang_seconds, profile_of
from demi.minimizer.clusters.candidate import (
    WATCH_SECONDS,
    CandidateRun,
    CandidateSettings,
    injections_of,
)
from demi.minimizer.clusters.shrink import list_fills
from demi.minimizer.clusters.source import Source
from demi.minimizer.model import ShorterRun, Trial
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.instructions import Branch, FollowSteps, Instruction, Recover
from demi.scheduler.run_code import REACTION_SECONDS

LAST_SECONDS = 1.0
"""A candidate goes on for at least so many virtual seconds after its last step, since the damage may show
late. If its list leaves a fault unrepaired, that fault lasts for at least as long."""
LIMIT_OF_STEPS = 12
"""The candidates of one search take at most so many times the steps that one of them may. It is a guess."""


class Tested(NamedTuple):
    trial: Trial
    strategy: CandidateRun


class _OutOfSteps(Exception):
    """Ends the block of `CandidateRuns.limiting_steps`."""


def _ends_with_new_clients(run: ShorterRun) -> bool:
    """Return whether the clients of a run were renewed after its last fault or repair."""
    for event in reversed([injection.external for injection in injections_of(run.moments)]):
        if event.args == make_client_order(RENEW).args or is_fault(event) or is_repair(event):
            return event.label == REST
    return False


class CandidateRuns:
    """Runs no list twice.

    Args:
        source: The list that was read from the failing run, with the events around it.

    Attributes:
        accepted: The lists that have failed, the latest last.
        hang_seconds: For how long the known damage must last in a candidate.
        steps: How many all candidates have taken after their common start.
        has_met_other_bug: Whether a list has had the symptom, but for another cause.
    """

    def __init__(self, problem: Problem, settings: CandidateSettings, source: Source) -> None:
        clients = profile_of(problem).steady_clients
        self._problem = problem
        self._source = source
        self._keeps_rounds = clients is not None and clients.has_dependent_operations
        invariant = problem.best.violation.invariant
        keys = clients.final_keys if clients else ()
        # Only a chain has a use for a near miss. Any other list waits, since the loss may still spread.
        keys += (MISSING_ON_A_SERVER,) if source.steps.follows_steps else ()
        losses = [f"{invariant}/{key}/{HANG}" for key in keys]
        evidence = problem.best.violation.detail.evidence
        is_loss = evidence is not None and evidence.symptom == MISSING
        self._settings = replace(
            settings,
            known_hangs=(problem.fingerprint, *losses),
            hold_seconds=LAST_SECONDS,
            # Steady clients go on writing, so their run may still lose something.
            ends_if_intact=is_loss and not source.steps.has_steady_clients,
        )
        self._has_new_clients = _ends_with_new_clients(problem.best)
        self._tested: dict[str, Tested] = {}
        self.accepted: list[StepList] = []
        self.hang_seconds = choose_hang_seconds(problem)
        self.steps = 0
        self._step_limit = inf
        self.has_met_other_bug = False

    @contextmanager
    def limiting_steps(self, share: float = 1.0) -> Iterator[None]:
        """End the block early once its candidates have taken too many steps.

        The limit is `share` of `LIMIT_OF_STEPS` candidates of the greatest length. It counts from the
        beginning of the block, and cannot exceed the limit of an enclosing one. The lists that have failed
        by then stay in `accepted`.
        """
        outer = self._step_limit
        self._step_limit = min(outer, self.steps + share * LIMIT_OF_STEPS * self._settings.steps)
        try:
            with suppress(_OutOfSteps):
                yield
        finally:
            self._step_limit = outer

    def find(self, steps: StepList) -> Tested | None:
        return self._tested.get(repr(steps))

    def recall(self, steps: StepList) -> Tested:
        """Return the result of a list that has been run."""
        return self._tested[repr(steps)]

    def try_in_turn(
        self, candidates: Sequence[StepList], *, is_lenient: bool = False
    ) -> int | None:
        """Run candidates until one fails, and return its index.

        With `is_lenient`, a near miss is returned too when it is first run, but it is not accepted.
        """
        keys = [*map(repr, candidates)]
        strategies = {
            key: self._make_strategy(steps, self.hang_seconds)
            for key, steps in zip(keys, candidates, strict=True)
            if key not in self._tested
        }
        self._problem.expect([*strategies.values()])
        for index, key in enumerate(keys):
            if is_new := key not in self._tested:
                if self.steps > self._step_limit:
                    raise _OutOfSteps
                self._run(candidates[index], strategies[key])
            if self._tested[key].trial.run is not None:
                self.accepted.append(candidates[index])
                return index
            if is_lenient and is_new and self.is_near_miss(candidates[index]):
                return index
        return None

    def fails(self, *candidates: StepList) -> bool:
        """Return whether one of some lists fails, which then is the latest accepted one."""
        return self.try_in_turn(candidates) is not None

    def has_other_loss(self, steps: StepList) -> bool:
        """Return whether a list that has been run has lost data in another way than the best run."""
        trial, strategy = self.recall(steps)
        seen = trial.violation and trial.violation.detail.evidence
        known = self._problem.best.violation.detail.evidence
        is_other = trial.run is None and not strategy.steps_taken.has_read_no_loss
        return bool(is_other and seen and known and seen.symptom == known.symptom == MISSING)

    def is_near_miss(self, steps: StepList) -> bool:
        """Return whether a list has lost an acknowledged write, but in another way than the best run."""
        trial, strategy = self.recall(steps)
        evidence = trial.violation and trial.violation.detail.evidence
        values = evidence.values if evidence else ()
        is_owed = not any(value in strategy.steps_taken.unacknowledged for value in values)
        return is_owed and self.has_other_loss(steps)

    def shows_loss(self, beginning: Sequence[Instruction], reads: StepList) -> bool:
        """Return whether some reads show a loss if they follow a part of the failing run."""
        # The next look mostly comes at a later move, and then goes on from this checkpoint.
        orders = [*beginning, Branch(), Branch(is_last=True), FollowSteps(reads)]
        run = CandidateRun(orders, self._settings)
        if self._problem.experiment(run):
            return True
        checks = list_workload_checks(run.session.invariants)
        return any(check.sees_loss(run.session.view) for check in checks)

    def confirm(self, steps: StepList) -> ShorterRun | None:
        """Return the run of a list with the full wait, if that fails."""
        tested = self.find(steps)
        if tested is None or (tested.trial.run is not None and tested.trial.run.waited_seconds):
            self._problem.expect(())
            self._run(steps, self._make_strategy(steps, inf))
        return self.recall(steps).trial.run

    def wait_in_full(self) -> None:
        """Forget the failures that were only expected, and end no later candidate early."""
        self.hang_seconds = inf
        self._tested = {key: tested for key, tested in self._tested.items() if not tested.trial.run}

    def _make_strategy(self, steps: StepList, hang_seconds: float) -> CandidateRun:
        beginning, rest = self._source.split(steps)
        # A run with the full wait is recorded next, and must not be executed again for that.
        unshared = [Branch(is_last=True)] if hang_seconds < inf else []
        # The ending would else read all data twice, with the kept clients and with new ones.
        renews_clients = self._has_new_clients and not steps.has_steady_clients
        follow = FollowSteps(rest, self._keeps_rounds, renews_clients)
        # Only a fill is worth the cost of remembering the steps around it.
        middle: list[Instruction] = (
            [follow, *unshared] if list_fills(rest.steps) else [*unshared, follow]
        )
        if (
            steps.has_steady_clients
        ):  # Nothing makes the servers show their damage at a known moment.
            ending = Recover(WATCH_SECONDS)
        elif not steps.has_confirmation:
            ending = Recover(LAST_SECONDS, 0.0)
        else:
            # The moves of a chain do its damage, so no further time has to pass after them.
            ending = Recover(0.0 if steps.follows_steps else LAST_SECONDS)
        # Another hang may delay the known one, but a list can have that time as a wait.
        other_seconds = hang_seconds + REACTION_SECONDS
        settings = replace(
            self._settings, hang_seconds=hang_seconds, any_hang_seconds=other_seconds
        )
        return CandidateRun([*beginning, *middle, *self._source.postfix, ending], settings)

    def _run(self, steps: StepList, strategy: CandidateRun) -> None:
        trial = self._problem.evaluate(strategy)
        self.steps += len(strategy.log) - self._source.steps.start.position
        # The confirmation writes too, and its operations must not stand in for listed ones.
        is_unread = strategy.steps_taken.has_read_no_loss
        if trial.run and (is_unread or _is_of_probes(trial.run.violation, steps)):
            trial = replace(trial, run=None)
        elif trial.run and self._problem.is_other_bug(trial.run):
            self.has_met_other_bug = True
            trial = replace(trial, run=None)
        self._tested[repr(steps)] = Tested(trial, strategy.copy_results())


def _is_of_probes(violation: Violation, steps: StepList) -> bool:
    """Return whether only values that the confirmation has written are at issue."""
    values = violation.detail.evidence.values if violation.detail.evidence else ()
    listed = [*list_scalars([step.operation.arguments for step in steps.operations])]
    is_later = (value >= FIRST_LATER_VALUE and value not in listed for value in values)
    return bool(values) and not steps.has_steady_clients and all(is_later)
