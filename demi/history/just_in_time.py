"""Check linearizability incrementally, by tracking every state that the object could be in.

This is just-in-time linearization (Lowe, Testing for linearizability, 2017). A *configuration* is a
state of the object, together with the pending operations that have already taken effect. When an
operation returns, every configuration is advanced in all possible ways until that operation has
taken effect, and those in which it cannot are dropped. If none remains, the history up to this
return is the shortest failing prefix.

The set of configurations is immutable, so an invariant can keep it as its memory between steps and
a search can backtrack to it.

The cost depends on how many operations overlap, not on the length of the history. An operation with
an unknown outcome can take effect at any time after its call, or never. Such operations with the
same function and argument are interchangeable, so only the number of each kind that took effect is
tracked. A configuration that has used fewer of them subsumes one that has used more.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, replace
from sys import getsizeof
from typing import Any, NamedTuple

from demi.history.effort import Effort
from demi.history.models import Model, Refused

# The counts of operations with an unknown outcome are packed into one integer, `used`, with a field
# for each kind. The top bit of each field stays free as a guard for `Visited.is_new`.
FIELD_BITS = 24
COUNT_MASK = (1 << FIELD_BITS - 1) - 1
_FIELD_MODULUS = (1 << FIELD_BITS) - 1


def count_increment(kind: int) -> int:
    """Return the integer that adds one to the count of `kind`, in an integer that packs one bit field per
    kind of operation with an unknown outcome.
    """
    return 1 << FIELD_BITS * kind


def count_of(used: int, kind: int) -> int:
    """Return how many unknown-outcome operations of one kind have taken effect, from the bit fields of
    `used`.
    """
    return used >> FIELD_BITS * kind & COUNT_MASK


def total_count(used: int) -> int:
    """Return how many unknown-outcome operations have taken effect, by summing the bit fields of `used`."""
    return used % _FIELD_MODULUS  # as a number's digits add up to its remainder by 9


class VisitedStates:
    """The search states seen so far, which recognizes states that an earlier one subsumes.

    `kinds` is the number of kinds of operations with an unknown outcome.
    """

    def __init__(self, kinds: int) -> None:
        """Start with no states, for this number of kinds of operations with an unknown outcome."""
        ones = (count_increment(kinds) - 1) // _FIELD_MODULUS  # a count of 1 for each kind
        self._guards = ones << FIELD_BITS - 1
        self._compared = 0
        self._least: dict[Hashable, list[int]] = {}

    def is_new(self, state: Hashable, used: int) -> bool:
        """Record a search state, and return False if it was seen before with no higher count of any kind."""
        known = self._least.get(state)
        if known is None:
            self._least[state] = [used]
            return True
        guards = self._guards
        most = used | guards
        self._compared += len(known)
        for least in known:
            # One subtraction compares all fields: a guard bit survives unless its field borrows.
            if (most - least) & guards == guards:
                return False
        known.append(used)
        return True

    def take_comparisons(self) -> int:
        """Return how many counts `is_new` has had to compare since the last call."""
        compared = self._compared
        self._compared = 0
        return compared


CONFIGURATIONS_MAX = 20_000  # per return during a run; more would take seconds per step


class PendingOperation(NamedTuple):
    """An operation that has been invoked and has not returned.

    Attributes:
        slot: Its bit in the set of operations that have taken effect.
        result_known: Whether its result is known in advance, as it is when checking a file.
        result: That result.
        back: The position of its return, if the result is known.
    """

    slot: int
    f: str
    argument: object
    result_known: bool = False
    result: object = None
    back: int = 0


Configuration = tuple[Any, int, tuple[tuple[int, Any], ...], int]
"""The object's state, the bit set of pending slots that have taken effect, the results that the model
predicts for those of them whose result is not known yet, and the packed counts of operations with an
unknown outcome that have taken effect."""


@dataclass(frozen=True, slots=True)
class Sweep:
    """The state of the incremental checker: all configurations that are consistent with a history so far.

    Attributes:
        configurations: Empty if the history is not linearizable.
        pending: The operations in progress.
        unknown: The function, argument and number of each kind of operation with an unknown
            outcome.
        lost: Whether the limit on configurations was exceeded. Nothing is checked from then on.
    """

    model: Model
    configurations: tuple[Configuration, ...]
    pending: tuple[PendingOperation, ...] = ()
    unknown: tuple[tuple[str, object, int], ...] = ()
    lost: bool = False

    @property
    def states(self) -> list[object]:
        """The distinct states that the object may currently be in."""
        return list(dict.fromkeys(configuration[0] for configuration in self.configurations))

    def free_slot(self) -> int:
        """Return the lowest slot that no pending operation uses."""
        taken = {operation.slot for operation in self.pending}
        return next(slot for slot in range(len(taken) + 1) if slot not in taken)

    def after_invoke(self, operation: PendingOperation) -> Sweep:
        """Return the sweep after an operation was invoked."""
        if self.lost:
            return self
        return Sweep(self.model, self.configurations, (*self.pending, operation), self.unknown)

    def after_failure(self, slot: int) -> Sweep:
        """Return the sweep after an operation failed, without the configurations in which it took effect."""
        if self.lost:
            return self
        kept = tuple(
            configuration
            for configuration in self.configurations
            if not configuration[1] >> slot & 1
        )
        return replace(self, configurations=kept, pending=self._pending_without(slot))

    def after_timeout(self, slot: int) -> Sweep:
        """Return the sweep after an operation timed out. It may have taken effect, or may do so later."""
        operation = next((entry for entry in self.pending if entry.slot == slot), None)
        if self.lost or operation is None:
            return self
        kinds = [entry[:2] for entry in self.unknown]
        kind = (
            kinds.index((operation.f, operation.argument))
            if (operation.f, operation.argument) in kinds
            else -1
        )
        unknown = self.unknown
        more = 0
        if operation.f not in self.model.pure:
            if kind < 0:
                kind = len(kinds)
                unknown = (*unknown, (operation.f, operation.argument, 0))
            f, argument, count = unknown[kind]
            unknown = (*unknown[:kind], (f, argument, count + 1), *unknown[kind + 1 :])
            more = count_increment(kind)
        found = [
            (
                state,
                done & ~(1 << slot),
                _without_slot(predictions, slot),
                used + more * (done >> slot & 1),
            )
            for state, done, predictions, used in self.configurations
        ]
        visited = VisitedStates(len(unknown))
        found.sort(key=lambda entry: total_count(entry[3]))
        kept = tuple([entry for entry in found if visited.is_new(entry[:3], entry[3])])
        return Sweep(self.model, kept, self._pending_without(slot), unknown)

    def after_return(self, slot: int, result: object, effort: Effort | None = None) -> Sweep:
        """Return the sweep after the operation in `slot` succeeded with this result.

        It is `lost` if that takes more than `effort`, or without one more than `CONFIGURATIONS_MAX`
        configurations. Those that have used fewer operations with an unknown outcome are advanced
        first, so that they subsume the others.
        """
        if self.lost:
            return self
        pending = {
            entry.slot: entry for entry in sorted(self.pending, key=lambda entry: entry.back)
        }
        ended = pending[slot] = pending[slot]._replace(result_known=True, result=result)
        visited = VisitedStates(len(self.unknown))
        steps = 0
        found: dict[Configuration, None] = {}
        waiting: dict[int, list[Configuration]] = {}
        for entry in reversed(self.configurations):
            waiting.setdefault(total_count(entry[3]), []).append(entry)
        while waiting:
            count = min(waiting)
            stack = waiting[count]
            while stack:
                entry = stack.pop()
                if not visited.is_new(entry[:3], entry[3]):
                    continue
                steps += 1
                state, done, predictions, used = entry
                if effort is None:
                    may_go_on = steps <= CONFIGURATIONS_MAX
                else:
                    tried = 0 if done >> slot & 1 else len(pending) + len(self.unknown)
                    size = getsizeof(state) + getsizeof(used)
                    may_go_on = effort.spend(tried, visited.take_comparisons(), tried, size)
                if not may_go_on:
                    return Sweep(self.model, (), lost=True)
                if done >> slot & 1:
                    if self._matches_prediction(predictions, ended):
                        rest = (state, done & ~(1 << slot), _without_slot(predictions, slot), used)
                        found[rest] = None
                    continue
                successors, last = self._pending_successors(entry, pending.values())
                if not last:
                    further = self._unknown_successors(entry)
                    if further:
                        waiting.setdefault(count + 1, []).extend(further)
                stack += reversed(successors)
            del waiting[count]
        return Sweep(self.model, tuple(found), self._pending_without(slot), self.unknown)

    def _pending_without(self, slot: int) -> tuple[PendingOperation, ...]:
        """Return the pending operations except the one in `slot`."""
        return tuple([operation for operation in self.pending if operation.slot != slot])

    def _matches_prediction(
        self, predictions: tuple[tuple[int, object], ...], ended: PendingOperation
    ) -> bool:
        """Return whether the result predicted for an operation that took effect early is its real one."""
        return all(
            prediction[0] != ended.slot or self.model.agrees(ended.f, prediction[1], ended.result)
            for prediction in predictions
        )

    def _pending_successors(
        self, configuration: Configuration, pending: Iterable[PendingOperation]
    ) -> tuple[list[Configuration], bool]:
        """Return the configurations in which one more pending operation has taken effect.

        The second value is True if no other successors need to be tried. That is the case when a
        read with a known result fits now: it changes nothing, so taking it first loses no order. Of
        identical operations with known results, only the one that returns first is tried.
        """
        state, done, predictions, used = configuration
        model = self.model
        branches: list[Configuration] = []
        seen: set[tuple[str, object, object]] = set()
        for operation in pending:
            slot = operation.slot
            if done >> slot & 1:
                continue
            try:
                after, predicted = model.apply(state, operation.f, operation.argument)
            except Refused:
                continue
            if not operation.result_known:
                branches.append((after, done | 1 << slot, (*predictions, (slot, predicted)), used))
            elif model.agrees(operation.f, predicted, operation.result):
                if operation.f in model.pure:
                    return [(after, done | 1 << slot, predictions, used)], True
                signature = (operation.f, operation.argument, operation.result)
                if signature not in seen:
                    seen.add(signature)
                    branches.append((after, done | 1 << slot, predictions, used))
        return branches, False

    def _unknown_successors(self, configuration: Configuration) -> list[Configuration]:
        """Return the configurations in which one more operation with an unknown outcome has taken effect."""
        state, done, predictions, used = configuration
        found: list[Configuration] = []
        for kind, (f, argument, count) in enumerate(self.unknown):
            if count_of(used, kind) < count:
                try:
                    after, _ = self.model.apply(state, f, argument)
                except Refused:
                    continue
                if after != state:
                    found.append((after, done, predictions, used + count_increment(kind)))
        return found


def _without_slot(
    predictions: tuple[tuple[int, object], ...], slot: int
) -> tuple[tuple[int, object], ...]:
    """Return the predicted results except the one for `slot`."""
    return (
        tuple([prediction for prediction in predictions if prediction[0] != slot])
        if predictions
        else predictions
    )


def initial_sweep(model: Model) -> Sweep:
    """Return the sweep of an empty history."""
    return Sweep(model, ((model.initial, 0, (), 0),))
