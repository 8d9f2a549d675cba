"""Just-in-time linearization: the states an object may be in, carried along a history.

Lowe, Testing for linearizability (2017).  A *configuration* is a state with the pending operations that
have taken effect already.  When an operation returns, each configuration is led on until that operation
has taken effect, in every way; those in which it cannot are dropped.  When none is left, the history is
wrong *at this return*, which makes it the smallest failing prefix.

The set of configurations is an immutable value, so it is exactly what an invariant may
remember between two steps of a system, and a search may go back to an earlier one.

The work is bounded by how many operations overlap, not by length.  Operations whose outcome nobody knows may
happen at any time after their call, or never: those with the same function and argument are interchangeable,
so only *how many* of each kind took effect counts; and whatever can follow where fewer of them did can follow
where more did, so the latter is left out.

Not here: who feeds it (`linearizability.py` for files, `invariants.py` for runs).
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from demi.history.models import Model, Refused

FIELD = 24  # bits per kind; the highest stays free for the comparison
MASK = (1 << FIELD - 1) - 1


def one_of(kind: int) -> int:
    """What one more operation of that kind adds."""
    return 1 << FIELD * kind


def used_of(used: int, kind: int) -> int:
    """How many of that kind took effect."""
    return used >> FIELD * kind & MASK


def total(used: int) -> int:
    """How many took effect, of all kinds."""
    found = 0
    while used:
        found += used & MASK
        used >>= FIELD
    return found


class Visited:
    """The places that a search has seen, without those that another one covers.

    kinds: how many kinds of operations of unknown outcome there are.
    """

    def __init__(self, kinds: int) -> None:
        self._guards = sum(1 << FIELD * kind + FIELD - 1 for kind in range(kinds))
        self._least: dict[Hashable, list[int]] = {}

    def is_new(self, place: Hashable, used: int) -> bool:
        """Was this place never seen with the same operations of unknown outcome or fewer?  Then it is now."""
        known = self._least.get(place)
        if known is None:
            self._least[place] = [used]
            return True
        guards = self._guards
        most = used | guards
        for least in known:
            if (most - least) & guards == guards:
                return False
        known.append(used)
        return True


CONFIGURATIONS_MAX = 20_000  # of one return in a run: beyond, a step takes seconds


class PendingOperation(NamedTuple):
    """An operation under way.  foreseen: `told` is what it will be told; never true in a live run.

    back: the position of its return, when foreseen.
    """

    slot: int
    f: str
    argument: Any
    foreseen: bool = False
    told: Any = None
    back: int = 0


Configuration = tuple[Any, int, tuple[tuple[int, Any], ...], int]
"""(state, slots that took effect, (slot, what it would be told) of those whose outcome is open,
how many operations of unknown outcome took effect, of each kind)."""


@dataclass(frozen=True, slots=True)
class Sweep:
    """Where a history may have led.  configurations: empty = no order explains it.

    unknown: (function, argument, how many) of the operations whose outcome nobody will ever know.
    lost: the cap was reached; from there on nothing is claimed.
    """

    model: Model
    configurations: tuple[Configuration, ...]
    pending: tuple[PendingOperation, ...] = ()
    unknown: tuple[tuple[str, Any, int], ...] = ()
    lost: bool = False

    @property
    def states(self) -> list[Any]:
        return list(dict.fromkeys(one[0] for one in self.configurations))

    def free_slot(self) -> int:
        """The lowest slot that no pending operation has."""
        taken = {one.slot for one in self.pending}
        return next(slot for slot in range(len(taken) + 1) if slot not in taken)

    def invoked(self, operation: PendingOperation) -> Sweep:
        if self.lost:
            return self
        return Sweep(self.model, self.configurations, (*self.pending, operation), self.unknown)

    def returned(self, slot: int, told: Any, cap: int = CONFIGURATIONS_MAX) -> Sweep:
        """It happened and was told this."""
        return self.led_on(slot, told, cap)[0]

    def failed(self, slot: int) -> Sweep:
        """It did not happen and never will: wherever it took effect was wrong."""
        if self.lost:
            return self
        kept = tuple(one for one in self.configurations if not one[1] >> slot & 1)
        return replace(self, configurations=kept, pending=self._others(slot))

    def abandoned(self, slot: int) -> Sweep:
        """Nobody will know what became of it: it may have happened, may happen later, or never."""
        ours = next((one for one in self.pending if one.slot == slot), None)
        if self.lost or ours is None:
            return self
        kinds = [one[:2] for one in self.unknown]
        kind = kinds.index((ours.f, ours.argument)) if (ours.f, ours.argument) in kinds else -1
        unknown, more = self.unknown, 0
        if ours.f not in self.model.pure:
            if kind < 0:
                kind, unknown = len(kinds), (*unknown, (ours.f, ours.argument, 0))
            f, argument, many = unknown[kind]
            unknown = (*unknown[:kind], (f, argument, many + 1), *unknown[kind + 1 :])
            more = one_of(kind)
        found = [
            (state, done & ~(1 << slot), _without(guesses, slot), used + more * (done >> slot & 1))
            for state, done, guesses, used in self.configurations
        ]
        visited = Visited(len(unknown))
        found.sort(key=lambda one: total(one[3]))
        kept = tuple([one for one in found if visited.is_new(one[:3], one[3])])
        return Sweep(self.model, kept, self._others(slot), unknown)

    def led_on(self, slot: int, told: Any, cap: int) -> tuple[Sweep, int]:
        """`returned`, with how many configurations that took: at most `cap`, or the result is lost.

        Those that used fewer operations of unknown outcome are led on first, so that they cover others.
        """
        if self.lost:
            return self, 0
        pending = {one.slot: one for one in sorted(self.pending, key=lambda one: one.back)}
        ended = pending[slot] = pending[slot]._replace(foreseen=True, told=told)
        visited, steps = Visited(len(self.unknown)), 0
        found: dict[Configuration, None] = {}
        waiting: dict[int, list[Configuration]] = {}
        for one in reversed(self.configurations):
            waiting.setdefault(total(one[3]), []).append(one)
        while waiting:
            many = min(waiting)
            stack = waiting[many]
            while stack:
                one = stack.pop()
                if not visited.is_new(one[:3], one[3]):
                    continue
                steps += 1
                if steps > cap:
                    return Sweep(self.model, (), lost=True), steps
                state, done, guesses, used = one
                if done >> slot & 1:
                    if self._told_so(guesses, ended):
                        rest = (state, done & ~(1 << slot), _without(guesses, slot), used)
                        found[rest] = None
                    continue
                onwards, last = self._onwards(one, pending.values())
                if not last:
                    further = self._unknown_onwards(one)
                    if further:
                        waiting.setdefault(many + 1, []).extend(further)
                stack += reversed(onwards)
            del waiting[many]
        return Sweep(self.model, tuple(found), self._others(slot), self.unknown), steps

    def _others(self, slot: int) -> tuple[PendingOperation, ...]:
        return tuple([one for one in self.pending if one.slot != slot])

    def _told_so(self, guesses: tuple[tuple[int, Any], ...], ended: PendingOperation) -> bool:
        """Was an operation that took effect before it returned told what it should have been?"""
        return all(
            guess[0] != ended.slot or self.model.agrees(ended.f, guess[1], ended.told)
            for guess in guesses
        )

    def _onwards(
        self, one: Configuration, pending: Iterable[PendingOperation]
    ) -> tuple[list[Configuration], bool]:
        """(one more pending operation takes effect, in each way that counts; is nothing else needed?)

        A foreseen read that fits now is taken at once and alone: it changes nothing, so whatever can
        follow without it can follow with it.  Of foreseen operations that say the same, the one that
        returns first is taken.
        """
        state, done, guesses, used = one
        model = self.model
        branches: list[Configuration] = []
        alike: set[tuple[str, Any, Any]] = set()
        for operation in pending:
            slot = operation.slot
            if done >> slot & 1:
                continue
            try:
                after, answer = model.apply(state, operation.f, operation.argument)
            except Refused:
                continue
            if not operation.foreseen:
                branches.append((after, done | 1 << slot, (*guesses, (slot, answer)), used))
            elif model.agrees(operation.f, answer, operation.told):
                if operation.f in model.pure:
                    return [(after, done | 1 << slot, guesses, used)], True
                says = (operation.f, operation.argument, operation.told)
                if says not in alike:
                    alike.add(says)
                    branches.append((after, done | 1 << slot, guesses, used))
        return branches, False

    def _unknown_onwards(self, one: Configuration) -> list[Configuration]:
        """An operation of unknown outcome takes effect."""
        state, done, guesses, used = one
        found: list[Configuration] = []
        for kind, (f, argument, many) in enumerate(self.unknown):
            if used_of(used, kind) < many:
                try:
                    after, _ = self.model.apply(state, f, argument)
                except Refused:
                    continue
                if after != state:
                    found.append((after, done, guesses, used + one_of(kind)))
        return found


def _without(guesses: tuple[tuple[int, Any], ...], slot: int) -> tuple[tuple[int, Any], ...]:
    return tuple([guess for guess in guesses if guess[0] != slot]) if guesses else guesses


def beginning(model: Model) -> Sweep:
    """Before the first operation."""
    return Sweep(model, ((model.initial, 0, (), 0),))
