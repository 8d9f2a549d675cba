"""Show invariants the nodes of a `BranchingWorld`, and check them only when what they read has changed.

Most steps of a cluster are heartbeats that change no observed state. The view counts what each check reads.
If that was only the nodes' states, its result cannot change before they do, so it is skipped until then.
A check that reads anything else, such as the time, runs after every step.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Sequence
from typing import Any, NamedTuple, Protocol

from demi.core.calls import CallTree
from demi.core.events import FIRST_EXTERNAL, Event
from demi.core.invariant import Invariant, Memory, View, Violation, is_quiescent
from demi.core.world import Step
from demi.interpose.processes import fast_paths
from demi.interpose.processes.assertions import AssertionStatus
from demi.interpose.processes.nodes.state import ProcessView

OFF = fast_paths.is_off(fast_paths.CHECKS)
_UNSETTLED = object()


class Observation(NamedTuple):
    """A copy of what invariants see at one point: each node's state, the nodes that the last step
    changed, and those whose program has finished.
    """

    states: Sequence[object]
    touched: Sequence[int]
    finished: Collection[int]


class _Observed(Protocol):
    """What the view needs of its world."""

    names: Sequence[str]

    @property
    def calls(self) -> CallTree: ...

    def get_observation(self) -> Observation | ProcessView: ...

    def assertion_status(self) -> AssertionStatus: ...

    def enabled(self) -> Sequence[Event]: ...


class BranchingView(View):
    """What invariants see of a `BranchingWorld` during one run."""

    def __init__(self, world: _Observed) -> None:
        self._world = world
        self.names = world.names
        self.touched: Sequence[int] = range(len(world.names))
        self._checks_every_step = False
        self.live: ProcessView | None = None
        """The real world's view, once the run has left the tree of positions for good."""
        self._state_reads = self._other_reads = 0
        """The number of reads of nodes' states, and that of reads of anything else, such as the time."""
        self._answers: dict[Hashable, Any] = {}
        """What has been computed from the current states alone."""
        self._settled: dict[int, Memory] = {}
        """The invariants that need no check until a state changes: the memory that each returned, by `id`."""
        self._is_log_behind = False
        """Whether the last step has yet to reach the run's log, so that no answer from it may be kept."""

    def note_step(self, step: Step) -> None:
        """Record which nodes a step has changed, so that invariants check those."""
        changed = (self.live or self._world.get_observation()).touched
        self.touched = (step.event[1],) if self._checks_every_step else changed
        # A target's `observe` may return the node's log itself, whose growth no comparison shows.
        if changed or step.log or step.event[0] >= FIRST_EXTERNAL or OFF:
            self._answers.clear()
            self._settled.clear()
        self._is_log_behind = bool(step.log) or step.event[0] >= FIRST_EXTERNAL

    def check_changed(
        self, invariants: Sequence[Invariant], memory: list[Memory], step: int
    ) -> Violation | None:
        """Like `check_all`, but pass over the invariants that would see the same as before."""
        settled = self._settled
        self._is_log_behind = False
        for position, invariant in enumerate(invariants if self.touched else ()):
            if settled.get(id(invariant), _UNSETTLED) is memory[position]:
                continue
            state_reads = self._state_reads
            other_reads = self._other_reads
            memory[position], detail = invariant.check(self, memory[position])
            if detail is not None:
                return Violation(invariant.name, detail, step)
            if self._has_read_only_states(state_reads, other_reads):
                settled[id(invariant)] = memory[position]
        return None

    def recall[Answer](self, key: Hashable, compute: Callable[[View], Answer]) -> Answer:
        if key in self._answers:
            known: Answer = self._answers[key]
            return known
        state_reads = self._state_reads
        other_reads = self._other_reads
        answer = compute(self)
        if self._has_read_only_states(state_reads, other_reads):
            self._answers[key] = answer
        return answer

    def _has_read_only_states(self, state_reads: int, other_reads: int) -> bool:
        """Return whether a function has read nodes' states and nothing else, given the counts before it ran.

        If it has read nothing through this view, it must get its data elsewhere, for example from a file.
        Its result may then change at any step, so the answer is False.
        """
        return self._other_reads == other_reads and self._state_reads > state_reads

    def state(self, node: int) -> Any:
        """Return a node's observed state at the current position, or None while it is down."""
        self._state_reads += 1
        return (self.live or self._world.get_observation()).states[node]

    def read_log(self, mark: object) -> tuple[object, bool, list[tuple[int, Sequence[str], bool]]]:
        """Count as the read of a state, since `note_step` also forgets all answers when the log grows."""
        other_reads = self._other_reads
        news = super().read_log(mark)
        if not self._is_log_behind:
            self._state_reads = self._state_reads + 1
            self._other_reads = other_reads
        return news

    def finished_nodes(self) -> Collection[int]:
        """Return the indices of the nodes whose program has exited normally."""
        return (self.live or self._world.get_observation()).finished

    @property
    def calls(self) -> CallTree:
        """The calls between services so far."""
        self._other_reads += 1
        return self._world.calls.now()

    def assertion_status(self) -> AssertionStatus:
        """Return what the programs have reported with the Antithesis SDK."""
        self._other_reads += 1
        return self._world.assertion_status()

    def quiescent(self) -> bool:
        """Return whether no message can arrive and no timer can fire."""
        self._other_reads += 1
        return is_quiescent(self._world.enabled())

    def ask_every_step(self) -> None:
        """From now on, check the invariant that asks even after steps that change no observed state."""
        self._other_reads += 1
        self._checks_every_step = True


def copy_of(state: object) -> object:
    """Copy the lists and dictionaries in an observed state."""
    if type(state) is dict:
        return {key: copy_of(value) for key, value in state.items()}
    return [*map(copy_of, state)] if type(state) is list else state
