"""Continue a run of a workload, whose strategy has ended, up to its verdict."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from demi.core.events import Kind
from demi.core.target import Profile
from demi.core.world import Step
from demi.fuzzer.clusters.idle_workers import is_due_to_idle_workers
from demi.scheduler.clusters.ending import end_run
from demi.scheduler.clusters.executor import FixedInstructions, InstructedStrategy
from demi.scheduler.clusters.instructions import Instruction
from demi.scheduler.clusters.roles import Cluster
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import ExitReason, Observer, Outcome
from demi.scheduler.session import Session

MAX_STEPS = 200_000
"""The limit for a run that has no other, and for its ending. Each of its waits has a lower one."""


class StepLimit:
    """Ends the orders of a strategy at the step limit, so that the strategy learns of the last step."""

    def __init__(self, strategy: InstructedStrategy | None, overtime: Callable[[], int]) -> None:
        self._strategy = strategy
        self._overtime = overtime
        self.is_reached = False

    @property
    def strategy(self) -> InstructedStrategy | None:
        """The strategy, unless the run has ended before its turn."""
        return self._strategy if hasattr(self._strategy, "executor") else None

    def grant(self) -> int:
        """This is the `overtime` of `execute`."""
        if (steps := self._overtime()) or self.strategy is None or self.is_reached:
            return steps
        self.strategy.executor.cancel()
        self.is_reached = True
        return 1


def take_over(
    session: Session, profile: Profile, orders: Sequence[Instruction], used: Iterable[str] = ()
) -> FixedInstructions:
    """Return a strategy that continues the run of another, which has `used` some ids for its injections."""
    strategy = FixedInstructions(
        session, Cluster(frozenset(used), clients=profile.steady_clients), orders
    )
    pending = Step((int(Kind.START), -1, -1, 0))
    pending.sent = [event for event in session.world.enabled() if event[0] == Kind.DELIVER]
    strategy.begin(session.world, session.seed, pending)
    return strategy


def conclude_run(
    subject: Subject,
    strategy: InstructedStrategy,
    outcome: Outcome,
    observer: Observer | None = None,
    lease_seconds: float = 0.0,
) -> Outcome:
    """Give a run its ending, unless it has failed, and return its verdict.

    The strategy must have been told of the last step. A violation may lie before the run's last step.
    """
    executor = getattr(strategy, "executor", None)
    if (
        executor is None or executor.clients is None
    ):  # The run has failed in its start, or has no workload.
        return outcome
    session = executor.session
    is_out_of_steps = session.steps >= MAX_STEPS and not executor.is_finished
    if outcome.violation is None and not is_out_of_steps and executor.can_end():
        executor.follow(end_run(executor, lease_seconds))
        limit = session.steps + MAX_STEPS
        last = execute(
            subject, strategy, session.seed, steps=limit, observer=observer, session=session
        )
        outcome = last if last.violation else replace(outcome, steps=last.steps)
    outcome = executor.judge(outcome)
    if outcome.violation and is_due_to_idle_workers(session, executor.clients, outcome.violation):
        outcome = Outcome(ExitReason.STRATEGY, session.steps)  # The debt leaves the run unjudged.
    session.violation = outcome.violation
    return outcome
