"""Define the finding of a cluster: one list of operations, faults and waits.

The minimizer shortens that list, the check of a fix varies it, and the story and the exports print it.
`reader.py` takes it from a trace, and `scheduler/clusters/step_runner.py` alone runs it.

A run that follows a list has a start with steady clients. They then rest, unless the list says otherwise, and
only the listed operations happen. For a verdict that takes time, a *confirmation* follows, in which the
clients probe the servers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise

from demi.core.clusters.client_lines import PROBES
from demi.core.clusters.operations import Call
from demi.core.clusters.triggers import AtEvent, AtStep, Trigger
from demi.core.events import External, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import kind_of_line
from demi.faults.clusters.load import ListedOperation, switch_load
from demi.faults.clusters.roles import Message, Roles
from demi.faults.in_force import ends
from demi.faults.kinds import FaultKind
from demi.faults.recognize import is_fault, kind_of

ROUNDING_SECONDS = 2e-6
"""A trace rounds its times, and a wait must not miss its timer by that."""
INSTANT_SECONDS = 0.02
"""Events that are so close belong to one exchange of messages."""
LONG_WAIT_SECONDS = 2.5
"""A longer gap between two steps is a wait, which the minimizer tests and the story tells. It is a guess."""
CLIENTS_RETURN = "clients return"
"""The steady clients rest while a list is followed. The step of this group lets them work again before the
last repairs; see `StepList.with_repairs`."""


@dataclass(frozen=True, slots=True)
class Step:
    """What all steps have.

    Attributes:
        position: The step of the trace at which it has happened, from 1.
        group: Steps of one group are removed together.
        leader: The server that led then, if that was known.
    """

    seconds: float
    position: int
    group: str
    leader: str


@dataclass(frozen=True, slots=True)
class OperationStep(Step):
    """An operation, with the `call` that it has been in the trace. `round` numbers the client's round."""

    operation: ListedOperation
    call: Call = field(repr=False)
    round: int = 0


@dataclass(frozen=True, slots=True)
class InjectionStep(Step):
    """A fault, a repair, an action or an input.

    Attributes:
        follows: It has come right after the `count`-th such message.
        backlog: If it has released messages, their links in the order of delivery, unless that was by age.
        lasted: The virtual seconds that a fill has taken.
        writes: How many it has made.
        is_stopped: Whether a compaction or a fault point has ended it.
        roles: Those of the servers before it, if the cluster was calm.
        guessed_trigger: If it has recorded none, the event that has probably set it off.
        last_line: The rare log line that has preceded it.
    """

    external: External
    follows: Message | None = None
    count: int = 0
    backlog: tuple[tuple[str, str], ...] | None = None
    lasted: float = 0.0
    writes: int = 0
    is_stopped: bool = False
    # Only the variations of a list read these.
    roles: Roles | None = field(default=None, repr=False, compare=False)
    guessed_trigger: AtEvent | None = field(default=None, repr=False, compare=False)
    last_line: AtEvent | None = field(default=None, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class WaitStep(Step):
    """The wait for a `trigger`, a guessed `event`, or else the election of `leader`.

    It may be `patience` seconds late.
    """

    event: AtEvent | None
    patience: float
    trigger: Trigger | None = None

    @classmethod
    def for_trigger(cls, trigger: Trigger, injected_at: float, position: int) -> WaitStep:
        """Return the wait that has preceded an injection. It is a group of its own."""
        event = trigger.after if isinstance(trigger.after, AtEvent) else None
        seconds = injected_at - trigger.after.delay.seconds
        return cls(
            seconds, position, f"cue {position}", trigger.actor, event, trigger.patience, trigger
        )

    @property
    def began(self) -> float:
        """When the wait for a recorded trigger has begun. `seconds` is the time of the event."""
        return self.seconds - self.trigger.waited if self.trigger else self.seconds


@dataclass(frozen=True, slots=True)
class RoleStep(Step):
    """The moment at which the recorded `roles` go to the servers that have them in this run.

    Attributes:
        choice: Selects one of the assignments that fit. With 0, as few servers as possible change places.
        awaits_recovery: Whether the cluster must first have recovered from the earlier faults.
    """

    roles: Roles = field(repr=False)
    choice: int = 0
    awaits_recovery: bool = False


def measure_gap(earlier: Step, later: Step) -> float:
    """Return the seconds from the end of one step to the beginning of the next."""
    lasted = earlier.lasted if isinstance(earlier, InjectionStep) else 0.0
    return later.seconds - earlier.seconds - lasted


def _is_trigger(step: Step) -> bool:
    return isinstance(step, WaitStep) and step.trigger is not None


@dataclass(frozen=True, slots=True)
class StepList:
    """The steps that make a cluster fail.

    Attributes:
        start: Where the list takes over, and the steady clients stop.
        end: Where the failure first shows.
        has_confirmation: Whether the clients then probe the servers until the verdict.
        overtaking: The number that decides how messages overtake each other, if they do.
        keeps_reading: Whether the clients read all along, since the failure must not be due to their idling.
        rereads: Whether the confirmation begins with reads alone, which have to show the loss.
        late: The kinds of messages that arrive only after all others.
        draws: The number that selects the programs' random numbers from the start on, or 0 for the seed's.
        hits_leader_first: Whether its first fault goes to the leader, whichever server it has hit originally.
        has_steady_clients: Whether any steady clients go on working, in the place of listed operations.
        shared_steps: So many of the first steps belong to the start that some variations share.
    """

    start: Step
    steps: tuple[Step, ...]
    end: Step
    has_confirmation: bool
    overtaking: int | None = None
    keeps_reading: bool = False
    rereads: bool = False
    late: tuple[Message, ...] = ()
    draws: int = 0
    hits_leader_first: bool = False
    has_steady_clients: bool = False
    shared_steps: int = field(default=0, repr=False)

    @property
    def operations(self) -> list[OperationStep]:
        return [step for step in self.steps if isinstance(step, OperationStep)]

    @property
    def injections(self) -> list[InjectionStep]:
        return [step for step in self.steps if isinstance(step, InjectionStep)]

    @property
    def follows_steps(self) -> bool:
        """Whether it waits for kinds of steps, as a chain does."""
        triggers = (step.trigger for step in self.steps if isinstance(step, WaitStep))
        return any(trigger and isinstance(trigger.after, AtStep) for trigger in triggers)

    @property
    def longest_trigger_seconds(self) -> float:
        """In a chain, the longest wait for a trigger has had room for an election."""
        waits = (step for step in self.steps if isinstance(step, WaitStep))
        return max((step.trigger.waited for step in waits if step.trigger), default=0.0)

    @property
    def has_long_wait(self) -> bool:
        steps = pairwise([self.start, *self.steps, self.end])
        return any(measure_gap(one, later) > LONG_WAIT_SECONDS for one, later in steps)

    def find_victim(self, group: str) -> str:
        """Return the one server that all faults of a group hit, such as an isolated one, or else ""."""
        own = (step.external for step in self.injections if step.group == group)
        hit = [{*external.nodes} for external in own if is_fault(external)]
        victims = set.intersection(*hit) if hit else set()
        return victims.pop() if len(victims) == 1 else ""

    def find_fallback_victim(self, wait: WaitStep) -> str:
        """Return the server whose part goes to the present leader if a wait misses its kind of step, or "".

        The cluster has then settled. A fault of a follower would cause no election, and all later waits
        would be in vain too. So this is the victim of the next fault, unless another trigger precedes that.
        """
        if wait.trigger is None or not isinstance(wait.trigger.after, AtStep):
            return ""
        for step in self.steps[self.steps.index(wait) + 1 :]:
            if _is_trigger(step):
                break
            if isinstance(step, InjectionStep) and is_fault(step.external):
                return self.find_victim(step.group)
        return ""

    def without(self, groups: Sequence[str]) -> StepList:
        """Leave out some groups. The other steps keep their times, so no fault is needed as a wait.

        A trigger goes with the last step that waits for it, and the later triggers close up.
        """
        kept = [one for one in self.steps if one.group not in groups]
        steps = (
            step
            for step, later in pairwise([*kept, None])
            if step is not None
            and not (_is_trigger(step) and (later is None or _is_trigger(later)))
        )
        return replace(self, steps=tuple(steps))

    def changing[Sort: Step](self, sort: type[Sort], change: Callable[[Sort], Step]) -> StepList:
        """Apply a change to each step of one sort."""
        steps = (change(step) if isinstance(step, sort) else step for step in self.steps)
        return replace(self, steps=tuple(steps))

    def with_repairs(self, seconds: float, *, restarts_all: bool = False) -> StepList:
        """Append, at some time, the repairs of the faults that were still in force when the run failed.

        A node that was stopped for good, outside any group with a restart, returns only with `restarts_all`.

        If the list has a confirmation, the clients have probed the servers during those faults, so they
        return before the repairs. Otherwise nobody would call the servers during a standstill that ends with
        its fault, and the steps would pass although the bug is there.
        """
        repairs = {
            (kind.repair, fault.nodes): kind.repair.at(*fault.nodes, group=fault.group)
            for kind, fault in self._list_unrepaired()
            if kind.repair is not None and (restarts_all or fault.group or not kind.needs_restart)
        }
        if not repairs:
            return self
        position = max(self.end.position, self.steps[-1].position) + 1
        added = [InjectionStep(seconds, position, one.group, "", one) for one in repairs.values()]
        if self.has_confirmation and not self.has_steady_clients:
            probes = switch_load(PROBES)
            added.insert(
                0, InjectionStep(self.end.seconds, position - 1, CLIENTS_RETURN, "", probes)
            )
        end = Step(seconds, position + 1, "", "")
        return replace(self, steps=(*self.steps, *added), end=end)

    def _list_unrepaired(self) -> list[tuple[FaultKind, External]]:
        in_force: list[tuple[FaultKind, External]] = []
        for event in (step.external for step in self.injections):
            if (kind := kind_of(event)) is not None:
                in_force = [
                    (other, fault)
                    for other, fault in in_force
                    if not ends(kind, event.nodes, other, fault.nodes)
                ]
                in_force.append((kind, event))
        return in_force

    def with_backlog_by_age(self, positions: Sequence[int]) -> StepList:
        """Let the messages that the repairs at some positions release arrive oldest first."""
        return self.changing(
            InjectionStep,
            lambda step: replace(step, backlog=()) if step.position in positions else step,
        )

    def shifted(self, position: int, seconds: float) -> StepList:
        """Move all steps from a position of the trace on."""
        *steps, end = (
            replace(one, seconds=one.seconds + seconds) if one.position >= position else one
            for one in (*self.steps, self.end)
        )
        return replace(self, steps=tuple(steps), end=end)


def classify_event(kind: int, sender: str, node: str, label: str) -> Message | None:
    """Return what a delivery or a server's timer has in common with its like in another run."""
    if kind == Kind.DELIVER:
        return Message(sender, node, kind_of_line(label))
    return Message("", node, "") if kind == Kind.TIMER and node != WORKLOAD_CLIENT else None
