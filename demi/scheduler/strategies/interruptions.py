"""Interrupt event loops, pause nodes, and spread connections over the workers of a server.

An interruption matters only where another event waits for the same node. So one node of a run is
slow: its events wait until there are several, and then a second one arrives between two turns of the
first. A few are enough, as few preemptions are for threads (Burckhardt et al., ASPLOS 2010).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, cast, runtime_checkable

from demi.core.events import INTERRUPT, Event, Kind
from demi.core.world import SECONDS, TURNS, WORKERS, Step, World
from demi.faults import kinds
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.shape import HasWorkers
from demi.scheduler.strategies.wrappers import RUNS_CODE, InputNumbers, Inserter

MAX_TURNS = 4
"""The most turns after which an event is interrupted. Fewer are likelier."""
WAIT_PROBABILITY = 0.9
"""How likely the slow node lets the others go first while it has only one event."""
PAUSE_PROBABILITY = 0.1
"""How likely a pause comes before a message or an input."""
MARGIN_SECONDS = 0.001
"""By how much a delay exceeds a duration that the program waits for."""
ROUND_SECONDS = (1.0, 60.0, 3600.0)
"""Lengths of pauses, for durations that a program only compares with its clock."""


@runtime_checkable
class HasDurations(Protocol):
    """A world that knows the durations that its nodes use, such as timeouts."""

    def durations(self) -> Sequence[float]:
        """Return the timeouts and delays that the nodes have used so far, in seconds."""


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
        self._node = node
        self._skip = skip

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


class Pauser(Inserter):
    """A strategy that pauses a node with its own clock for slightly longer than one of its timeouts."""

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """With some probability, insert a pause of the receiving node before the chosen event."""
        if event[0] not in (Kind.DELIVER, Kind.INJECT) or self._draws.unit() >= PAUSE_PROBABILITY:
            return event
        durations = *cast(HasDurations, self._world).durations(), *ROUND_SECONDS
        lengths = sorted({round(seconds + MARGIN_SECONDS, 3) for seconds in durations})
        return self._insert(kinds.PAUSE.label, {SECONDS: self._draws.choice(lengths)}, event)


class WorkerSpreader(Inserter):
    """A strategy that hands a connection to a random worker of a server instead of the next one in turn."""

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """If several workers could accept this connection, insert an input that selects one at random."""
        workers = cast(HasWorkers, self._world).workers(event)
        skipped = self._draws.below(workers) if workers > 1 else 0
        return self._insert(INTERRUPT, {WORKERS: skipped}, event) if skipped else event
