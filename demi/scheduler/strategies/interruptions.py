"""Interrupt event loops, pause nodes, and spread connections over the workers of a server.

An interruption matters only where another event waits for the same node. So one node of a run is
slow: its events wait until there are several, and then a second one arrives between two turns of the
first. A few are enough, as few preemptions are for threads (Burckhardt et al., ASPLOS 2010).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, cast

from demi.core.events import FIRST_EXTERNAL, INTERRUPT, Event, Kind
from demi.core.world import SECONDS, TURNS, Step, World
from demi.interpose.network.faults import PAUSE, WORKERS
from demi.interpose.network.model import is_continuation
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.wrappers import RUNS_CODE, InputNumbers, Inserter

MAX_TURNS = 4
"""The most turns after which an event is interrupted. Fewer are likelier."""
MAX_HOLDING_ATTEMPTS = 8
"""How many steps may end before the turn at which a held event was to arrive."""
HANG_UPS = ("closed", "eof", "reset")
"""The labels of the messages that end a connection."""
WAIT_PROBABILITY = 0.9
"""How likely the slow node lets the others go first while it has only one event."""
PAUSE_PROBABILITY = 0.1
"""How likely a pause comes before a message or an input."""
MARGIN_SECONDS = 0.001
"""By how much a delay exceeds a duration that the program waits for."""
ROUND_SECONDS = (1.0, 60.0, 3600.0)
"""Lengths of pauses, for durations that a program only compares with its clock."""


class _HasDurations(Protocol):
    """A world that knows the durations that its nodes use, such as timeouts."""

    def durations(self) -> Sequence[float]:
        """Return the timeouts and delays that the nodes have used so far, in seconds."""


class _HasWorkers(Protocol):
    """A world that knows how many server workers could accept the connection of an event."""

    def workers(self, event: Event) -> int:
        """Return how many workers of a server could accept the connection that an event opens."""


class LoopInterrupter(Inserter):
    """A strategy that delivers a second event to a node between two iterations of its event loop.

    Args:
        node: The node to interrupt; by default one is drawn.
        skip: How many opportunities pass first, so that the start of a run does not use up the budget.
    """

    def __init__(
        self,
        inner: Strategy,
        budget: int,
        draws: Draws,
        numbers: InputNumbers,
        node: str = "",
        skip: int = 0,
    ) -> None:
        super().__init__(inner, budget, draws, numbers)
        self._node, self._skip = node, skip

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and select the node to interrupt: the given one, or a random one."""
        names = world.names
        self._slow = names.index(self._node) if self._node else self._draws.below(len(names))
        return super().begin(world, seed, boot)

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """At the selected node, interrupt the chosen event with a competing one, or wait for one to
        arrive.
        """
        if event[1] != self._slow or event[0] not in RUNS_CODE:
            return event
        draws = self._draws
        rivals = [other for other in enabled if other[1] == event[1] and other != event]
        if event[0] == Kind.DELIVER:
            # The next message of the same connection, such as the hang-up of a client, is not
            # enabled until this one has arrived.
            queued = self._world.in_flight(event[1], event[2])
            rivals += [other for other in queued if other > event and other not in enabled][:1]
        if rivals and self._skip:
            self._skip -= 1
            return event
        if rivals:
            second = draws.choice(rivals)
            turns = 1 + draws.below(1 + draws.below(MAX_TURNS))
            return self._insert(INTERRUPT, {TURNS: turns}, event, second)
        elsewhere = [other for other in enabled if other[1] != event[1]]
        if elsewhere and draws.unit() < WAIT_PROBABILITY:
            return draws.choice(elsewhere)
        return event


class _Holder(Inserter):
    """A base for strategies that hold one event back until it can arrive inside another step."""

    def __init__(self, inner: Strategy, draws: Draws, numbers: InputNumbers) -> None:
        super().__init__(inner, MAX_HOLDING_ATTEMPTS, draws, numbers)
        self._held: Event | None = None
        self._is_aiming = False  # The last step was to be interrupted.
        self._probability = 1.0  # that a step of the held event's node is interrupted

    def _release_if_interrupted(self, last: Step | None) -> None:
        """Plan the held event as the next one, if the last step has stopped where it was meant to."""
        if self._is_aiming and last is not None and last.stopped and self._held is not None:
            self._planned, self._budget = [self._held], 0
        self._is_aiming = False

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """With some probability, interrupt the chosen step so that the held event arrives inside it."""
        held = self._held
        if event[0] >= FIRST_EXTERNAL or held is None or held[1] != event[1]:
            return event
        return self._interrupt(event) if self._draws.unit() < self._probability else event

    def _interrupt(self, event: Event) -> Event:
        """Return the input that stops the step of an event after a drawn number of turns."""
        draws, self._is_aiming = self._draws, True
        turns = 1 + draws.below(1 + draws.below(2 * MAX_TURNS))
        return self._insert(INTERRUPT, {TURNS: turns}, event)


class InputHolder(_Holder):
    """A strategy that injects most inputs as early as possible, but holds one back to inject it between
    two event loop iterations of a later step.

    This is how a cancellation or a shutdown meets a task that has been woken but has not run yet, after
    other inputs have filled a queue. `labels` are those of the run's inputs, which must all be offered
    at its start.
    """

    def __init__(
        self, inner: Strategy, labels: Sequence[str], draws: Draws, numbers: InputNumbers
    ) -> None:
        """Draw which of the run's inputs, given by their `labels`, is held back, and which ones are
        injected early.
        """
        super().__init__(inner, draws, numbers)
        # A rare kind of input is held as often as another.
        label = draws.choice(sorted(set(labels)))
        self._held_position = draws.choice(
            [index for index, other in enumerate(labels) if other == label]
        )
        also_same_kind = len(set(labels)) == 1 or not draws.below(3)
        self._early = {
            index for index, other in enumerate(labels) if also_same_kind or other != label
        }
        self._early.discard(self._held_position)
        self._probability = 1 / (1 + draws.below(4))

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Give the early inputs at once, and the held one when its target step has been preempted."""
        if self._budget and not self._planned:
            self._release_if_interrupted(last)
            inputs = {event[2]: event for event in enabled if event[0] >= FIRST_EXTERNAL}
            if self._budget and (early := self._early & inputs.keys()):
                return self._inner.choose([inputs[min(early)]], last)
            self._held = inputs.get(self._held_position)
        return super().choose(enabled, last)

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Hide the external events while an input is being held back and other events are enabled."""
        internal = [event for event in enabled if event[0] < FIRST_EXTERNAL]
        return internal if self._budget and internal else enabled


class HangUpHolder(_Holder):
    """Lets requests pile up, and delivers the end of a connection together with a later event.

    A client that hangs up is what cancels the handlers of a server. Inputs come first, and timers and
    hang-ups last, so that queues are long when that happens.
    """

    def __init__(self, inner: Strategy, draws: Draws, numbers: InputNumbers) -> None:
        super().__init__(inner, draws, numbers)
        self._probability = 1 / (1 + draws.below(1 + draws.below(4)))
        self._meets_only_timers = bool(draws.below(2))
        self._hang_ups: list[Event] = []

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Release the held event after an interruption, note the enabled hang-ups, and then choose."""
        if self._budget and not self._planned:
            self._release_if_interrupted(last)
            label = self._world.label
            self._hang_ups = [
                event for event in enabled if event[0] == Kind.DELIVER and label(event) in HANG_UPS
            ]
        return super().choose(enabled, last)

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Return the first that exist of: the inputs, the other messages, the timers, the hang-ups."""
        if not self._budget:
            return enabled
        others = [event for event in enabled if event not in self._hang_ups]
        inputs = [event for event in others if event[0] == Kind.INJECT]
        urgent = [event for event in others if event[0] != Kind.TIMER or is_continuation(event)]
        return inputs or urgent or others or enabled

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """With some probability, arrange for a pending connection close to reach the chosen event's node
        during that step or just before it. Return the event to execute next.
        """
        waiting = [other for other in self._hang_ups if other[1] == event[1] and other != event]
        if not waiting or (self._meets_only_timers and event[0] != Kind.TIMER):
            return event
        self._held = self._draws.choice(waiting)
        return super()._intercept(event, enabled)

    def _interrupt(self, event: Event) -> Event:
        """Let the hang-up arrive inside the step of an event, or in the same turn just before it."""
        if self._held is None or self._draws.below(2):
            return super()._interrupt(event)
        self._budget = 1
        return self._insert(INTERRUPT, {TURNS: 1}, self._held, event)


class Pauser(Inserter):
    """A strategy that pauses a node with its own clock for slightly longer than one of its timeouts."""

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """With some probability, insert a pause of the receiving node before the chosen event."""
        if event[0] not in (Kind.DELIVER, Kind.INJECT) or self._draws.unit() >= PAUSE_PROBABILITY:
            return event
        durations = *cast(_HasDurations, self._world).durations(), *ROUND_SECONDS
        lengths = sorted({round(seconds + MARGIN_SECONDS, 3) for seconds in durations})
        return self._insert(PAUSE, {SECONDS: self._draws.choice(lengths)}, event)


class WorkerSpreader(Inserter):
    """A strategy that hands a connection to a random worker of a server instead of the next one in turn."""

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """If several workers could accept this connection, insert an input that selects one at random."""
        workers = cast(_HasWorkers, self._world).workers(event)
        skipped = self._draws.below(workers) if workers > 1 else 0
        return self._insert(INTERRUPT, {WORKERS: skipped}, event) if skipped else event
