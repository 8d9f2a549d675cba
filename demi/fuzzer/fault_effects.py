"""Follow each fault of a run until it has had an effect, since only then does it reach a goal."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import cast

from demi.core.events import Event, External, Kind
from demi.core.exercise import FAULT, Exercise, What
from demi.core.exercise_fields import add_counts
from demi.core.service_lines import IGNORED_SIGNAL
from demi.core.world import Step, SupportsFunctions, World, supports
from demi.faults import kinds
from demi.faults.in_force import ends
from demi.faults.recognize import kind_of
from demi.machine.damage import NO_DATA_REACHED, NO_FILE, NO_SECOND_DISK

_HIT_NOTHING = frozenset((NO_DATA_REACHED, NO_FILE, NO_SECOND_DISK))
"""The lines with which the step of a fault says that it has had no effect."""
_DELIVER = int(Kind.DELIVER)


@dataclass(slots=True, eq=False)
class _Attempt:
    """A fault whose effect is awaited."""

    kind: kinds.FaultKind | None
    nodes: Sequence[str]
    goals: Sequence[What]
    directions: frozenset[tuple[int, int]] = frozenset()
    """For a cut: each sender and receiver between which it stops messages."""
    has_hit: bool = False

    def meets(self, events: Iterable[Event]) -> bool:
        """Return whether one of some events is a message that the cut stops."""
        return any(one[0] == _DELIVER and (one[2], one[1]) in self.directions for one in events)


class FaultEffects:
    """Notes in an `Exercise` which faults of one run were tried, and which of them hit something.

    A cut must meet a message or a connection, and a stall must hold a thread. Other faults act at once.
    """

    def __init__(self, world: World, record: Exercise) -> None:
        self._world = world
        self._record = record
        self._new: _Attempt | None = None
        self._in_force: list[_Attempt] = []
        self._cuts: list[_Attempt] = []

    def before(self, external: External, goals: Sequence[What]) -> None:
        """Note the external event of the next step, and the goals that it tries to reach as a fault."""
        kind = kind_of(external)
        nodes = external.nodes
        self._in_force = [
            one
            for one in self._in_force
            if not (kind and one.kind and ends(kind, nodes, one.kind, one.nodes))
        ]
        if not goals:
            return
        self._new = attempt = _Attempt(kind, nodes, goals)
        for goal in goals:
            self._record.attempt(goal, has_effect=False)
        if kind is not None and kind.family is kinds.CUT:
            first, second = map(self._world.names.index, nodes)
            back = [] if kind is kinds.CUT_ONE_WAY else [(second, first)]
            attempt.directions = frozenset([(first, second), *back])
            self._cuts.append(attempt)
            if attempt.meets(self._world.enabled()):
                self._count(attempt)

    def after(self, step: Step) -> None:
        """Note the effects that a step shows."""
        if (new := self._new) is not None:
            self._new = None
            is_stall = new.kind is kinds.STALL and supports(self._world, SupportsFunctions)
            # A cut whose own step sends something has reset a connection, or has taken a port down.
            if is_stall or (new.directions and not step.sent):
                self._in_force.append(new)
            elif IGNORED_SIGNAL in step.log:  # To ignore a signal is a correct reaction.
                self._record.reached.update(new.goals)
                why = "the program has no handler for them; freeze stops a program"
                self._record.left_out[f"the effect of signals on {new.nodes[0]}"] = why
            elif _HIT_NOTHING.isdisjoint(step.log):
                self._count(new)
        if self._in_force:
            for attempt in self._in_force:
                if self._has_hit(attempt, step):
                    self._count(attempt)
            self._in_force = [one for one in self._in_force if not one.has_hit]

    def _count(self, attempt: _Attempt) -> None:
        """Enter the first effect of a fault. Only the client of a workload knows that of an action."""
        self._record.reached.update(attempt.goals)
        if not attempt.has_hit and attempt.kind is not None and attempt.kind is not kinds.ADMIN:
            add_counts(self._record.effects, {(FAULT, attempt.kind.declared_name): 1})
        attempt.has_hit = True

    def _has_hit(self, attempt: _Attempt, step: Step) -> bool:
        if attempt.directions:
            return attempt.meets((step.event, *step.sent, *step.lost))
        # The step in which a thread begins to wait says so, and asking the world can be expensive.
        world = cast(SupportsFunctions, self._world)
        return bool(step.log) and world.has_stalled_thread(attempt.nodes[0])

    def ended(self, blocked: Collection[tuple[int, int]], servers: Sequence[str]) -> None:
        """Note the effects that no step shows; see `RunDiagnostics.blocked_directions`.

        If the `servers` of a ready-made workload need no link between them, no cut has to hit one.
        """
        links = (f"{sender}>{receiver}" for sender, receiver in permutations(servers, 2))
        are_apart = not blocked and self._record.sent.keys().isdisjoint(links)
        for cut in self._cuts:
            if are_apart and not cut.has_hit and {*cut.nodes} <= {*servers}:
                self._record.reached.update(cut.goals)
                self._record.left_out["cuts between servers"] = "they send each other nothing"
            if not cut.directions.isdisjoint(blocked):
                self._count(cut)
