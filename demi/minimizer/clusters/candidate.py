"""Run one candidate of the minimizer on a cluster, and keep what its experiments need to know of the run."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import Any, NamedTuple

from demi.core.clusters.checks import list_workload_checks
from demi.core.clusters.triggers import After
from demi.core.events import FIRST_EXTERNAL, Event
from demi.core.invariant import FAILOVER, Violation
from demi.core.locations import CodePoint, CodeWatch, LineQuery, SupportsCodeWatch, Suspension
from demi.core.world import Step, World, supports
from demi.faults.clusters.run_recorder import Injection
from demi.faults.in_force import kind_in_force
from demi.scheduler.clusters.ending import end_run
from demi.scheduler.clusters.executor import ClusterExecutor
from demi.scheduler.clusters.instructions import (
    Branch,
    Inject,
    Instruction,
    Instructions,
    Proceed,
    Recover,
    Until,
    exactly,
)
from demi.scheduler.clusters.roles import Cluster
from demi.scheduler.clusters.step_runner import StepsTaken
from demi.scheduler.lenient import Lenient
from demi.scheduler.session import Session
from demi.scheduler.strategies.deviate import Chosen

WATCH_SECONDS = 3.0
"""A candidate passes no sooner than so long after its last event."""
GAP_SECONDS = 2.0
"""The least time between two periods of faults, and between the last one and the target's postfix."""


class ExecutedStep(NamedTuple):
    """A step of a candidate's run."""

    moment: After
    """When it began."""
    event: Event
    log: Sequence[str]
    period: int
    """How many periods of faults had begun; see `RunRecorder`."""

    @property
    def kind(self) -> int:
        kind, _, _, _ = self.event
        return kind

    @property
    def node(self) -> int:
        _, node, _, _ = self.event
        return node

    @property
    def is_external(self) -> bool:
        return self.kind >= FIRST_EXTERNAL


class RunSummary(NamedTuple):
    """The injections that a candidate's run has had, and when its cluster was last healthy."""

    injections: Sequence[Injection]
    faults_end: float
    """The time of the last injection, or at which its effect has ended by itself."""
    last_healthy: float
    """The last time at which no obligation was open."""

    @property
    def watch_seconds(self) -> float:
        """For how long similar runs must go on after their last event, since damage may show late."""
        end = self.faults_end if self.injections else self.last_healthy
        return max(WATCH_SECONDS, 1.25 * (self.last_healthy - end) + 0.5)


@dataclass(frozen=True, slots=True)
class CandidateSettings:
    """What all candidates of one minimization have in common: the cluster, and their step limit."""

    cluster: Cluster
    steps: int
    least_fault_seconds: float = 0.0
    """The least time for which a long fault is held. A shorter one may end before the failover."""
    known_hangs: tuple[str, ...] = ()
    hang_seconds: float = inf
    """A run ends early once a hang with one of the fingerprints `known_hangs` has lasted so long."""
    any_hang_seconds: float = inf
    """A run also ends once any other hang has lasted so long. The known one might still have followed."""
    hold_seconds: float = 2 * WATCH_SECONDS
    """For at least so long a fault goes on whose repair the candidate lacks."""
    standstill_seconds: float = 0.0
    """If the failure is a standstill, a run goes on for up to so long while the others do not serve."""
    ends_if_intact: bool = False
    """Whether a run passes as soon as every server has returned the data from before its confirmation. A
    recovery takes a further round of operations, which could only show the loss of their own writes."""


def injections_of(chosen: Iterable[Chosen]) -> list[Injection]:
    """Return the inputs and faults among the chosen events of a run."""
    return [Injection(one.external, After(*one.moment)) for one in chosen if one.external]


def repeat_to_end(injections: Iterable[Injection]) -> list[Instruction]:
    """Return the orders that repeat a failing run."""
    return [*exactly(injections), Until(After(inf))]


def repeat_without(
    injections: Sequence[Injection], group: Sequence[Injection], summary: RunSummary
) -> list[Instruction]:
    """Return the orders that leave some injections out of a failing run.

    They go on beyond the moment at which that run was last healthy, and then until it has recovered.
    """
    gone = {one.name for one in group}
    before = [one for one in injections if one.moment < group[0].moment]
    after = [one for one in injections[len(before) :] if one.name not in gone]
    orders = [*exactly(before), Until(group[0].moment), Branch(), *exactly(after)]
    return [*orders, Until(After(summary.faults_end)), Recover(summary.watch_seconds)]


class CandidateRun(Lenient):
    """The strategy that gives a list of orders to an executor. Set its `session` before the run begins.

    Attributes:
        log: The steps of the run.
        longest_stall: The greatest share of its limit for which an obligation has made no progress.
        hang: The violation that is to be expected, if the run was ended because an obligation had used
            up `hang_share` of its limit.
        waited_seconds: For how long that hang has lasted.
        starting_steps: The steps before the clients had seen every server serve.
        steps_taken: See `ClusterExecutor`.
        has_recovered: Whether all orders were carried out.
        lines: The lines of `query` that the servers have run since the last `Branch`.
        waits: With a `query`, where they wait in the end.
    """

    name = "ordinary"
    alone = True
    results = (
        *Lenient.results,
        *("taken", "positions", "log", "longest_stall", "hang", "has_recovered", "lines", "waits"),
        *("waited_seconds", "starting_steps", "steps_taken"),
    )
    session: Session

    def __init__(
        self,
        orders: Sequence[Instruction],
        settings: CandidateSettings,
        hang_share: float = inf,
        query: LineQuery | None = None,
    ) -> None:
        super().__init__(())
        self._orders = orders
        self._settings = settings
        self._hang_share = hang_share
        self._query = query
        self._forget_run()

    def _forget_run(self) -> None:
        self.taken: list[Chosen] = []
        self.positions: list[int] = []
        self.log: list[ExecutedStep] = []
        self.longest_stall = 0.0
        self.hang: Violation | None = None
        self.has_recovered = False
        self.waited_seconds = 0.0
        self.starting_steps = 0
        self.steps_taken = StepsTaken()
        self.lines: set[CodePoint] = set()
        self.waits: Sequence[Suspension] = ()
        self._code_watch: CodeWatch | None = None
        self._earliest_end = inf

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._forget_run()
        self._executor = ClusterExecutor(self.session, boot, self._settings.cluster)
        self._executor.follow(self._yield_orders())
        return super().begin(world, seed, boot)

    @property
    def chosen(self) -> tuple[int, ...]:
        return tuple(self.positions)

    def summarize(self) -> RunSummary:
        recorder = self._executor.recorder
        return RunSummary(recorder.injections, recorder.faults_end, self._executor.last_healthy)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if last is not None:
            if last.log:
                self.log[-1] = self.log[-1]._replace(log=last.log)
            self._note_stalls()
        if self.starting_steps == len(self.log) and self._is_starting():
            self.starting_steps += 1
        if len(self.log) >= self._settings.steps or self.hang:
            return None
        if self._executor.seconds >= self._earliest_end and self._is_intact():
            self.has_recovered = True
            return None
        if (event := self._executor.choose(last)) is None:
            return None
        recorder = self._executor.recorder
        if event[0] >= FIRST_EXTERNAL:
            external = self._world.external(event)
            self.taken.append(Chosen(external.id, external, recorder.moment))
            self.positions.append(len(self.log))
        self.log.append(ExecutedStep(recorder.moment, event, (), recorder.period))
        if self._code_watch is not None:
            self._code_watch.begin_step(event)
        return event

    def _is_starting(self) -> bool:
        checks = list_workload_checks(self.session.invariants)
        return any(check.is_starting(self.session.view) for check in checks)

    def _is_intact(self) -> bool:
        view = self.session.view
        return not self.session.log.faults() and all(
            check.has_read_everything(view) and not check.sees_loss(view)
            for check in list_workload_checks(self.session.invariants)
        )

    def finish(self) -> None:
        """Collect the lines and waits of the run that has just ended."""
        self.steps_taken = self._executor.steps_taken
        if self._code_watch is not None:
            self.lines = {found.stack[0] for found in self._code_watch.take_stacks()}
            self.waits = self._code_watch.read_waits()

    def copy_results(self) -> CandidateRun:
        """Return a run that has ended without its session and executor, which hold its whole history."""
        copy = CandidateRun((), self._settings)
        vars(copy).update({name: getattr(self, name) for name in self.results})
        return copy

    def _note_stalls(self) -> None:
        session = self.session
        for at in self._executor.obligations:
            if (stall := getattr(session.memory[at], "stall", None)) is None:
                continue
            check: Any = session.invariants[at]
            # In a loop of messages the clock stands still, and only the limit in events is reached.
            share = max(
                stall.seconds / (check.limit_seconds or inf),
                stall.events / (check.limit_events or inf),
            )
            self.longest_stall = max(self.longest_stall, share)
            is_long = share >= self._hang_share or stall.seconds >= self._settings.any_hang_seconds
            if (is_long or stall.seconds >= self._settings.hang_seconds) and self.hang is None:
                shortened = replace(check.with_limit(stall.seconds), limit_events=stall.events)
                _, detail = shortened.check(session.view, session.memory[at])
                hang = detail and Violation(check.name, detail, len(self.log) - 1)
                if hang and (is_long or hang.fingerprint in self._settings.known_hangs):
                    self.hang = hang
                    self.waited_seconds = stall.seconds

    def _yield_orders(self) -> Instructions[None]:
        for order in self._orders:
            if isinstance(order, Recover) and self._settings.standstill_seconds:
                self.has_recovered = yield from self._await_service()
                return
            if isinstance(order, Recover):
                yield from self._end_faults(order.seconds)
                if self._settings.ends_if_intact and order.patience == inf:
                    self._earliest_end = self._executor.seconds + order.seconds
            yield order
            is_unshared = isinstance(order, Branch) and order.is_last
            if is_unshared and self._query is not None and supports(self._world, SupportsCodeWatch):
                self._code_watch = self._world.watch_code(self._query)
        # A candidate that does not wait for the recovery asks only whether it fails by a certain moment.
        last = self._orders[-1] if self._orders else None
        if isinstance(last, Recover) and last.patience == inf:
            yield from end_run(self._executor)
        self.has_recovered = True

    def _await_service(self) -> Instructions[bool]:
        """Return whether a standstill is refuted. One that lasts for `hang_seconds` is to be expected."""
        settings = self._settings
        view = self.session.view
        check: Any = next(one for one in self.session.invariants if one.name == FAILOVER)
        is_served = partial(check.is_served, view)
        # The first call fails only after its timeout, and a second one has to confirm that.
        seconds = min(2 * settings.hang_seconds, settings.standstill_seconds)
        if is_served() or (yield Proceed(seconds, is_served)):
            return True
        if seconds < settings.standstill_seconds:
            if detail := check.find_early(view, settings.hang_seconds):
                self.hang = Violation(FAILOVER, detail, len(self.log) - 1)
                self.waited_seconds = settings.hang_seconds
                return False
            return (yield Proceed(settings.standstill_seconds, is_served))
        return False

    def _end_faults(self, seconds: float) -> Instructions[None]:
        """End the faults, other than crashes, whose repair the candidate lacks, and await timed ones."""
        executor = self._executor
        if executor.awaits_repair():
            # The best run may have failed before its last repair, and must be able to do so again.
            yield Proceed(
                max(seconds, self._settings.hold_seconds, self._settings.least_fault_seconds)
            )
            for fault in self.session.log.entry.faults:
                kind = kind_in_force(fault).family
                if kind.repair is not None and not kind.stops_node:
                    yield Inject(kind.repair.at(*sorted(fault.nodes)))
        yield Proceed(executor.recorder.busy_until - executor.seconds)
