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
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.wrappers import RUNS_CODE, InputNumbers, Inserter

MAX_TURNS = 4
"""The most turns after which an event is interrupted. Fewer are likelier."""
MAX_HOLDING_ATTEMPTS = 8
"""How many steps may end before the turn at which a held input was to arrive."""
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

    def durations(self) -> Sequence[float]: ...


class _HasWorkers(Protocol):
    """A world that knows how many server workers could accept the connection of an event."""

    def workers(self, event: Event) -> int: ...


class LoopInterrupter(Inserter):
    """A strategy that delivers a second event to a node between two iterations of its event loop."""

    def __init__(
        self, inner: Strategy, budget: int, draws: Draws, numbers: InputNumbers, node: str = ""
    ) -> None:
        super().__init__(inner, budget, draws, numbers)
        self._node = node

    def begin(self, world: World, seed: int, boot: Step) -> bool:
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
        if rivals:
            second = draws.choice(rivals)
            turns = 1 + draws.below(1 + draws.below(MAX_TURNS))
            return self._insert(INTERRUPT, {TURNS: turns}, event, second)
        elsewhere = [other for other in enabled if other[1] != event[1]]
        if elsewhere and draws.unit() < WAIT_PROBABILITY:
            return draws.choice(elsewhere)
        return event


class InputHolder(Inserter):
    """Gives most inputs as early as possible, and one between two turns of a later step.

    This is how a cancellation or a shutdown meets a task that has been woken but has not run yet, after
    other inputs have filled a queue. `labels` are those of the run's inputs, which must all be offered
    at its start.
    """

    def __init__(
        self, inner: Strategy, labels: Sequence[str], draws: Draws, numbers: InputNumbers
    ) -> None:
        super().__init__(inner, MAX_HOLDING_ATTEMPTS, draws, numbers)
        label = draws.choice(
            sorted(set(labels))
        )  # A rare kind of input is held as often as another.
        self._held_position = draws.choice(
            [at for at, other in enumerate(labels) if other == label]
        )
        also_same_kind = len(set(labels)) == 1 or not draws.below(3)
        self._early = {at for at, other in enumerate(labels) if also_same_kind or other != label}
        self._early.discard(self._held_position)
        self._held: Event | None = None
        self._is_aiming = False  # The last step was to be interrupted.
        self._probability = 1 / (1 + draws.below(4))

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if self._budget and not self._planned:
            if self._is_aiming and last is not None and last.stopped and self._held is not None:
                self._planned, self._budget = [self._held], 0
            self._is_aiming = False
            inputs = {event[2]: event for event in enabled if event[0] >= FIRST_EXTERNAL}
            if self._budget and (early := self._early & inputs.keys()):
                return self._inner.choose([inputs[min(early)]], last)
            self._held = inputs.get(self._held_position)
        return super().choose(enabled, last)

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Hide the external events while an input is being held back and other events are enabled."""
        internal = [event for event in enabled if event[0] < FIRST_EXTERNAL]
        return internal if self._budget and internal else enabled

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """With some probability, interrupt the chosen step so that the held input arrives in the
        middle of it.
        """
        held, draws = self._held, self._draws
        if event[0] >= FIRST_EXTERNAL or held is None or held[1] != event[1]:
            return event
        if draws.unit() >= self._probability:
            return event
        self._is_aiming = True
        return self._insert(
            INTERRUPT, {TURNS: 1 + draws.below(1 + draws.below(2 * MAX_TURNS))}, event
        )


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
