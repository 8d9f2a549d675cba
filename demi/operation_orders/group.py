"""Follow a scenario once, and divide it into its start, its concurrent group and its final steps."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from math import inf
from typing import NamedTuple

from demi.core.errors import TargetError, UsageError
from demi.core.events import REST, External, Program
from demi.core.target import Scenario
from demi.faults.arguments import action_of
from demi.faults.clusters.load import ListedOperation
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.conclusion import MAX_STEPS
from demi.fuzzer.clusters.scenario_follower import ScenarioFollower, YieldedStep
from demi.fuzzer.clusters.scenario_operations import ClientStep
from demi.fuzzer.clusters.scenario_run import Waiting
from demi.fuzzer.clusters.strategy import ClusterStrategy
from demi.fuzzer.warm_up import execute_from_start, start_of
from demi.scheduler.clusters.instructions import FollowItems, Instructions, Proceed, Recover
from demi.scheduler.execute import Choices, Subject
from demi.scheduler.record import Taken


class Faults(NamedTuple):
    """The faults, repairs or inputs of one step, which happen together."""

    events: tuple[External, ...]


Member = ListedOperation | Faults
FinalStep = Member | float
"""A number is a wait of so many seconds."""


class Group(NamedTuple):
    """The parts of a scenario.

    Attributes:
        start: The schedule up to the first member.
        members: What may happen in any order.
        finals: What follows them, one step after another.
        follows_event: Whether the start ends at a chosen moment, so that the messages in flight matter.
    """

    start: tuple[Taken, ...]
    members: tuple[Member, ...] = ()
    finals: tuple[FinalStep, ...] = ()
    follows_event: bool = False


class NoGroupError(UsageError):
    """A scenario has no concurrent operations."""


class _Rehearsal:
    """Takes the steps of a scenario, and leaves out the recovery."""

    def __init__(self, scenario: Scenario) -> None:
        self._scenario = scenario
        self._follower: ScenarioFollower | None = None
        self.obstacle = "the step limit came first"

    def follow(self, run: ClusterRun) -> Instructions[None]:
        self._follower = ScenarioFollower(self._scenario, run)
        # A single server has no roles to show, and more work of the steady clients could fail by itself.
        clients = run.profile.steady_clients
        if clients is None or len(clients.servers) > 1:
            yield from run.recover()
        self.obstacle = yield from self._follower.take_steps()

    def list_steps(self) -> Sequence[YieldedStep]:
        return self._follower.list_all_steps() if self._follower else ()


def find_group(subject: Subject, scenario: Scenario, seed: int) -> Group:
    """Return the parts of a scenario. After a violation in its start, there is only that."""
    target = subject.target
    start = start_of(subject)
    session = subject.session(seed)
    profile = replace(target.profile(subject.config), postfix=())
    choices = Choices(subject.world)
    opening = [FollowItems(profile.prefix[start.prefix_items :], target)]
    rehearsal = _Rehearsal(scenario)
    strategy = ClusterStrategy(session, target, profile, opening, rehearsal.follow)
    execute_from_start(
        subject, start, strategy, session, program=Program(()), steps=MAX_STEPS, observer=choices
    )
    if session.violation is None and rehearsal.obstacle:
        raise TargetError(
            f"the scenario {scenario.name} was not completed: {rehearsal.obstacle}",
            remedy="correct that step, or try another --seed",
        )
    steps = rehearsal.list_steps()
    first, end = _find_members(steps)
    if session.violation is not None and (first == end or steps[first].position is None):
        return Group(tuple(choices.taken))
    follows_event = first > 0 and _is_event(steps[first - 1].step)
    if end - first < (1 if follows_event else 2):
        raise NoGroupError(f"the scenario {scenario.name} has no concurrent operations")
    later = [_read_step(steps, index, choices.taken) for index in range(first, len(steps))]
    members = [one for one in later[: end - first] if isinstance(one, ListedOperation | Faults)]
    finals = [one for one in later[end - first :] if one is not None]
    return Group(
        tuple(choices.taken[: steps[first].position]), tuple(members), tuple(finals), follows_event
    )


def _is_concurrent(step: object) -> bool:
    return isinstance(step, ClientStep) and step.operation is not None and not step.waits


def _is_fault_step(step: object) -> bool:
    return not isinstance(step, ClientStep | Waiting)


def _is_event(step: object) -> bool:
    if isinstance(step, Waiting):
        return step.find_trigger is not None
    return _is_fault_step(step) or (isinstance(step, ClientStep) and step.operation is not None)


def _find_members(steps: Sequence[YieldedStep]) -> tuple[int, int]:
    """Return the range of the last operations with `wait=False`, and the faults among and after them."""
    concurrent = [index for index, one in enumerate(steps) if _is_concurrent(one.step)]
    if not concurrent:
        return 0, 0
    first = concurrent[-1]
    end = concurrent[-1] + 1
    for index in reversed(concurrent[:-1]):
        if not all(_is_fault_step(one.step) for one in steps[index + 1 : first]):
            break
        first = index
    while end < len(steps) and _is_fault_step(steps[end].step):
        end += 1
    return first, end


def _read_step(
    steps: Sequence[YieldedStep], index: int, taken: Sequence[Taken]
) -> FinalStep | None:
    """Return None for a step that changes nothing in an exploration."""
    step, place, position = steps[index]
    if isinstance(step, ClientStep):
        return step.operation
    if isinstance(step, Waiting):
        if isinstance(step.order, Recover) and index == len(steps) - 1:
            return None  # Each outcome is followed by a recovery.
        has_condition = step.is_over or step.find_trigger or step.order.seconds == inf
        if isinstance(step.order, Proceed) and not has_condition:
            return step.order.seconds
        raise UsageError(
            "this wait cannot follow the concurrent operations of an exploration",
            where=place,
            remedy="use run.seconds, or leave it out: demi waits for those operations",
        )
    given = [step] if isinstance(step, External) else step
    assert isinstance(given, list | tuple)
    if any(map(action_of, given)):
        raise UsageError(
            "an exploration cannot have an action among or after its concurrent operations",
            where=place,
            remedy="yield it before them, and wait with run.actions_end()",
        )
    end = steps[index + 1].position if index + 1 < len(steps) else len(taken)
    # Those that the rehearsal has injected have their groups, by which a fault is paired with its repair.
    injected = [
        replace(one, cue=None)
        for one in (taken[position:end] if position is not None else ())
        if isinstance(one, External) and one.label != REST
    ]
    return Faults(tuple(injected if len(injected) == len(given) else given)) if given else None
