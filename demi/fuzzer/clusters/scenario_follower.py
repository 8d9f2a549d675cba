"""Carry out the steps that a user's scenario yields."""

from __future__ import annotations

import traceback
from contextlib import suppress
from types import GeneratorType
from typing import NamedTuple

from demi.core.clusters.client_lines import LEFT_OUT
from demi.core.errors import DemiError, TargetError, is_user_file, line_of, nearest, suggest_keyword
from demi.core.events import External
from demi.core.target import Scenario
from demi.faults.clusters.roles import Message
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.scenario_faults import Mutation, ScenarioFaults
from demi.fuzzer.clusters.scenario_guard import advance_guarded
from demi.fuzzer.clusters.scenario_operations import ClientStep, ScenarioOperations
from demi.fuzzer.clusters.scenario_outcomes import OperationOutcomes
from demi.fuzzer.clusters.scenario_reordering import ScenarioReordering
from demi.fuzzer.clusters.scenario_run import ScenarioRun, Waiting
from demi.scheduler.clusters.instructions import Instructions, Proceed, Recover
from demi.scheduler.clusters.leases import await_recovery
from demi.scheduler.clusters.waits import approach, is_cut_short, wait

SETTLING_SECONDS = 5.0
"""So long after the last step, the clients have seen what it has done."""
MAX_IDLE_STEPS = 1000
"""A scenario that yields so many steps in a row in which nothing happens is in an endless loop."""


class YieldedStep(NamedTuple):
    """`position` is the number of the run's events before a step, or None if it was not taken."""

    step: object
    place: str
    position: int | None


class ScenarioFollower:
    """Carries out one scenario.

    Attributes:
        failure: Why it has not been completed, with the place of its step, or "" once it has been.
    """

    def __init__(
        self,
        scenario: Scenario,
        run: ClusterRun,
        mutation: Mutation | None = None,
        *,
        reorders: bool = False,
    ) -> None:
        self._scenario = scenario
        self._run = run
        self._faults = ScenarioFaults(run, mutation)
        self._operations = ScenarioOperations(run)
        self._reordering = ScenarioReordering(run, self._operations) if reorders else None
        self._outcomes = OperationOutcomes(run.session, run.profile.effects)
        self._given = ScenarioRun(run, self._faults, self._operations)
        self.failure = "the step limit came before its first step"
        self.has_injected = False
        self._action_places: dict[int, str] = {}
        self._delay_places: dict[Message, str] = {}
        self._steps: GeneratorType[object, None, None] | None = None
        self._yielded: list[YieldedStep] = []

    def follow(self) -> Instructions[None]:
        """Yield the orders of the scenario, and then those that repair the cluster."""
        failure = yield from self.take_steps()
        self.failure = failure or (self.failure if self._run.executor.actions.list_open() else "")
        yield from self._faults.repair_all()
        yield from self._operations.end_rest()
        yield from self._faults.await_actions()
        self.failure = failure or self._find_misplaced_action() or self._find_idle_delay()
        yield Proceed(SETTLING_SECONDS)
        self.failure = self.failure or self._outcomes.find_failure()

    def _find_misplaced_action(self) -> str:
        for index, place in self._action_places.items():
            run = self._run.executor.actions.runs[index]
            if run.status == LEFT_OUT:
                return f"{place}: the action {run.name} was left out, since {run.reason}"
            if run.server not in ("", *run.external.nodes) and not run.changes_addressee:
                why = f"{run.external.nodes[0]} is no member"
                return f"{place}: the action {run.name} ran on {run.server}, since {why}"
        return ""

    def _find_idle_delay(self) -> str:
        for kind, place in self._delay_places.items():
            if not self._run.executor.has_delayed(kind):
                return f"{place}: no message on that link had the label {kind.label!r}"
        return ""

    def list_all_steps(self) -> list[YieldedStep]:
        """Return the steps of a run that has ended, with those that a violation has kept it from taking."""
        steps = [*self._yielded]
        with suppress(Exception):  # The scenario has ended, or relies on a step that was not taken.
            for _ in range(MAX_IDLE_STEPS if self._steps else 0):
                assert self._steps is not None
                step = advance_guarded(self._steps, self._run.world)
                steps.append(YieldedStep(step, self._given.place or _find_place(self._steps), None))
        return steps

    def take_steps(self) -> Instructions[str]:
        """Yield the orders of the scenario alone, and return why it has not been completed, or ""."""
        self._run.executor.injected_steps.clear()
        steps = self._scenario.function(self._given)
        session = self._run.session
        assert isinstance(steps, GeneratorType)
        self._steps = steps
        idle = 0
        while True:
            try:
                step = advance_guarded(steps, self._run.world)
            except StopIteration:
                return ""
            except DemiError as error:
                where = self._given.place or _find_raising_line(error)
                raise TargetError(error.what, where=where, remedy=error.remedy) from None
            except Exception as error:
                what = f"the scenario {self._scenario.name} raised {type(error).__name__}: {error}"
                raise TargetError(
                    what,
                    where=self._given.place or _find_raising_line(error),
                    remedy=_advise(error),
                ) from None
            place = self._given.place or _find_place(steps)
            before = session.steps
            self._yielded.append(YieldedStep(step, place, before))
            self.failure = f"{place}: the step limit came during this step"
            if failure := (yield from self._take(step, place)):
                return f"{place}: {failure}"
            if failure := self._find_misplaced_action():
                return failure
            idle = idle + 1 if session.steps == before else 0
            if idle >= MAX_IDLE_STEPS:
                return f"{place}: nothing happened in {idle} steps"

    def _take(self, step: object, place: str) -> Instructions[str]:
        """Carry out a step, and return why that has failed, if it has."""
        if self._reordering is not None:
            yield from self._reordering.precede(step)
        if isinstance(step, ClientStep):
            self.has_injected |= step.operation is not None or step.delayed is not None
            yield from self._faults.before_wait(is_recovery=False)
            if step.operation is not None:
                self._outcomes.follow(step.operation, place)
            if step.delayed is not None:
                self._delay_places[step.delayed] = place
            return (yield from self._operations.take(step))
        if isinstance(step, Waiting):
            if isinstance(step.order, Recover):
                yield from self._operations.end_rest()
            yield from self._faults.before_wait(is_recovery=isinstance(step.order, Recover))
            self._run.executor.reads_payloads = step.reads_payloads
            failure = yield from self._wait(step)
            self._run.executor.injected_steps.clear()
            self._run.executor.reads_payloads = False
            return failure
        events = [step] if isinstance(step, External) else step
        if not (
            isinstance(events, list | tuple) and all(isinstance(one, External) for one in events)
        ):
            raise TargetError(
                f"the scenario {self._scenario.name} yielded {step!r}"[:200],
                where=place,
                remedy='yield a fault such as demi.crash("n1"), a list of them, or run.seconds(5)',
            )
        self.has_injected |= bool(events)
        actions = self._run.executor.actions.runs
        earlier = len(actions)
        failure = yield from self._faults.inject(self._scenario.validate(events, place))
        self._action_places |= dict.fromkeys(range(earlier, len(actions)), place)
        return failure

    def _wait(self, step: Waiting) -> Instructions[str]:
        executor = self._run.executor
        if step.find_trigger is not None:
            executor.triggers.begin_wait()
        if step.is_over is not None and step.is_over():
            return ""
        if isinstance(step.order, Recover):
            return "" if (yield from await_recovery(executor, step.order.seconds)) else step.failure
        order = step.order
        end = executor.seconds + step.order.seconds
        if self._operations.is_resting and order.until is bool and order.seconds > 0:
            yield from approach(executor, end)
            order = Proceed(end - executor.seconds)
        if (yield from wait(executor, order)):
            if step.find_trigger is not None:
                executor.triggers.mark(step.find_trigger())
            return ""
        if step.find_trigger is not None:
            executor.triggers.mark_absent()
        if is_cut_short(executor, end):
            return f"the wait ended {end - executor.seconds:.3g} s early, since every node was down"
        return step.failure


def _advise(error: Exception) -> str:
    if isinstance(error, AttributeError) and isinstance(error.obj, ScenarioRun):
        return nearest(str(error.name), (name for name in dir(error.obj) if name[0] != "_"))
    return suggest_keyword(error) or "correct it"


def _find_place(steps: GeneratorType[object, None, None]) -> str:
    """Return the line at which a generator, or one to which it delegates, is suspended."""
    while isinstance(steps.gi_yieldfrom, GeneratorType):
        steps = steps.gi_yieldfrom
    assert steps.gi_frame is not None
    return line_of(steps.gi_frame.f_code.co_filename, steps.gi_frame.f_lineno)


def _find_raising_line(error: BaseException) -> str:
    frames = [
        one for one in traceback.extract_tb(error.__traceback__) if is_user_file(one.filename)
    ]
    return line_of(frames[-1].filename, frames[-1].lineno or 0) if frames else ""
