"""Turn the user's decorated functions into invariants over states, transitions and histories."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Protocol

from demi.core.calls import CallTree
from demi.core.errors import TargetError, raised_line
from demi.core.invariant import (
    Detail,
    Memory,
    NodeView,
    NoField,
    ReadView,
    RunningOnlyView,
    StateInvariant,
    View,
)
from demi.history.invariants import has_completed_operation, history_of, read_new_events
from demi.history.operations import INVOKE, Operation, pair
from demi.history.workloads.ledger import Ledger
from demi.interpose.payload import Freezer

_WORD = re.compile(r"[A-Za-z_][A-Za-z0-9_.\-]*")


class SupportsNodeNames(Protocol):
    """Anything with node names that a property is checked on: a view, or the calls of a recorded run."""

    @property
    def names(self) -> Sequence[str]:
        """The names of all nodes."""
        ...

    @property
    def touched(self) -> Sequence[int]:
        """The indexes of the nodes that the last step changed."""
        ...


@dataclass(frozen=True, slots=True)
class Property:
    """A user's checking function with its name and description.

    Attributes:
        look: Returns None, a message or a `Detail`.
        place: Where it is defined.
    """

    name: str
    doc: str
    look: Callable[..., object]
    place: str

    def evaluate(self, view: SupportsNodeNames, *subject: object) -> Detail | None:
        """Call the function, and return its result as a `Detail` or None.

        Raises TargetError for other types.
        """
        answer = self._call_function(*subject)
        if answer is None or isinstance(answer, Detail):
            return answer
        if isinstance(answer, str) and answer:
            return Detail(_nodes_named_in(answer, view) or _touched_nodes(view), answer)
        raise TargetError(
            f"the invariant {self.name} returned {answer!r}"[:200],
            where=self.place,
            remedy=(
                "return None while the property holds, or else a string (or Detail) that says "
                "what is wrong"
            ),
        )

    def outstanding(self, view: View) -> Detail | None:
        """Return what a property about the end of a run still demands, or None.

        Such a property may wait for the final output of a program (`view["app"].done`) or for its
        exit (`not view["app"]`), so it is satisfied if it holds under either reading.
        """
        found = self.evaluate(view, view)
        if found is None or not view.finished_nodes():
            return found
        try:
            return found if self.evaluate(view, RunningOnlyView(view)) else None
        except NoField:  # It reads the final output, so it does not wait for the exit.
            return found

    def _call_function(self, *subject: object) -> object:
        """Call the function, turning a failed `assert` into a violation message."""
        try:
            return self.look(*subject)
        except AssertionError as error:
            said = str(error).strip().partition("\n")[0]
            return said or f"this does not hold: {raised_line(error)}"

    def add_read_fields(self, found: Detail | None, view: View) -> Detail | None:
        """Add to a violation the fields and nodes that the function read, by calling it once more."""
        if found is None:
            return None
        reader = ReadView(view)
        try:
            again = self._call_function(reader)
        except Exception:  # it needs more than a view says
            return found
        if again is None or not reader.read:
            return found
        read = tuple(f"{node}.{name}" for node, name in reader.read)[-READ_MAX:]
        if not isinstance(again, str) or _nodes_named_in(again, view):
            return replace(found, read=read)
        nodes = tuple(dict.fromkeys(node for node, _ in reader.read))
        changed = tuple(node for node in found.nodes if node in nodes)
        up = sum(view.state(node) is not None for node in range(len(view.names)))
        # Who has not looked at all of them has stopped at the one that is wrong.
        return replace(
            found, nodes=changed or (nodes if len(nodes) == up else nodes[-1:]), read=read
        )


READ_MAX = 20  # fields that are kept of what a property has read


def _nodes_named_in(text: str, view: SupportsNodeNames) -> tuple[str, ...]:
    """Return the nodes whose names occur in a message."""
    words = {word.rstrip(".-") for word in _WORD.findall(text)}
    return tuple(name for name in view.names if name in words)


def _touched_nodes(view: SupportsNodeNames) -> tuple[str, ...]:
    """Return the names of the nodes that the last step changed."""
    return tuple(view.names[node] for node in view.touched if node >= 0)


def state_invariant(
    judge: Property, local: bool, premise: Callable[[View], bool] | None = None
) -> StateInvariant:
    """Build an invariant that checks a property in every state, or in those where `premise` is true."""

    def check_view(view: View) -> Detail | None:
        """Check the property on a view, if its premise holds."""
        if premise is not None and not premise(view):
            return None
        return judge.add_read_fields(judge.evaluate(view, view), view)

    return StateInvariant(judge.name, judge.doc, check_view, local, premise)


@dataclass(frozen=True, slots=True)
class PropertyInvariant:
    """The base of invariants that wrap a user's function."""

    judge: Property

    @property
    def name(self) -> str:
        """The invariant's name, which starts the fingerprint of its violations."""
        return self.judge.name

    @property
    def doc(self) -> str:
        """The invariant's one-line description."""
        return self.judge.doc


@dataclass(frozen=True, slots=True)
class Transition(PropertyInvariant):
    """An invariant on two consecutive observed states of one node.

    With `restarts`, a restarted node is compared with its state before the crash. Raises TargetError if
    `observe` returns the same mutable object each time.
    """

    restarts: bool = False
    local: bool = True  # it looks at one node at a time

    def start(self) -> Memory:
        """Return the initial memory, in which no node has a previous state yet."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check each changed node's new state against its previous one, which `memory` holds."""
        seen = [*memory] if memory else [None] * len(view.names)
        for node in view.touched:
            if node < 0:
                continue
            before = seen[node]
            now = view.state(node)
            if now is None and self.restarts:
                continue
            seen[node] = now
            if before is None or now is None:
                continue
            if before is now and not Freezer().immutable(now):
                raise TargetError(
                    f"the transition {self.name} cannot compare the state of {view.names[node]}"
                    " before and after a step, because both are the same mutable object",
                    where=self.judge.place,
                    remedy="let observe return a new value, for example a NamedTuple",
                )
            name = view.names[node]
            detail = self.judge.evaluate(view, NodeView(name, before), NodeView(name, now))
            if detail is not None:
                return memory, detail
        return tuple(seen), None


@dataclass(frozen=True, slots=True)
class Quiescence(PropertyInvariant):
    """An invariant that is checked whenever no message can arrive and no timer can fire."""

    local: bool = False
    at_rest: ClassVar[bool] = True

    def premise(self, view: View) -> bool:
        """Return whether the system is quiescent, so that the invariant applies."""
        return view.quiescent()

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check the property if the system is quiescent."""
        view.ask_every_step()
        if not view.quiescent():
            return memory, None
        return memory, self.judge.add_read_fields(self.judge.outstanding(view), view)


@dataclass(frozen=True, slots=True)
class ObservedHistory(PropertyInvariant):
    """An invariant on all client operations so far, including open ones, checked whenever one ends."""

    local: bool = False
    read_ledger: Callable[[View], Ledger] | None = None
    """Returns the history of a workload's clients, which keep no journal."""

    def _find_ledger(self, view: View) -> Ledger | None:
        """Return the workload's history, once one of its operations has ended."""
        ledger = self.read_ledger(view) if self.read_ledger else None
        return ledger if ledger and ledger.latest else None

    def premise(self, view: View) -> bool:
        """Return whether an operation has completed, so that the invariant applies."""
        return self._find_ledger(view) is not None or has_completed_operation(view)

    def start(self) -> Memory:
        """Return the initial memory: no journal events read, and an empty history."""
        return (), ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Read the new journal events and, if an operation has ended, check the whole history."""
        if (ledger := self._find_ledger(view)) is None:
            return self._check_journals(view, memory)
        journals, detail = self._check_journals(view, memory[:2])
        ended = len(ledger.calls) - len(ledger.pending)
        # A target whose own clients keep journals has written its function for those.
        if memory[2:] != (ended,) and not journals[1] and (operations := ledger.list_operations()):
            detail = self.judge.evaluate(view, operations)
        return (*journals, ended), detail

    def _check_journals(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        progress, known = memory
        progress, new = read_new_events(view, progress, history_of)
        if not new:
            return (memory if progress is memory[0] else (progress, known)), None
        known = (*known, *(event for _, event in new))
        if all(event.type == INVOKE for _, event in new):
            return (progress, known), None
        operations: list[Operation] = pair(known)
        return (progress, known), self.judge.evaluate(view, operations)


@dataclass(frozen=True, slots=True)
class CallProperty(PropertyInvariant):
    """An invariant on the calls between services, checked whenever one of them progresses."""

    local: bool = False

    def premise(self, view: View) -> bool:
        """Return whether any call has been made, so that the invariant applies."""
        return len(view.calls) > 0

    def start(self) -> Memory:
        """Return the initial memory: no entry of the call log has been checked yet."""
        return 0

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check the property if the calls have changed since the last check."""
        calls = view.calls
        if calls.moment == memory:
            return memory, None
        return calls.moment, self.judge.evaluate(view, calls)

    def check_calls(self, calls: CallTree) -> Detail | None:
        """Check the property on the calls of a recorded run, and return any violation."""
        return self.judge.evaluate(calls, calls)
