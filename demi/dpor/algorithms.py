"""The depth-first exploration algorithms, delay bounding and stateful search.

*Naive* runs every interleaving. It is the reference for the others.

*Classic DPOR* is Flanagan and Godefroid (POPL 2005), with sleep sets. The original adds any process
that leads to the racing event, which loses classes when combined with sleep sets. This version adds an
initial of the reversing continuation that happens before the racing event; one always exists.

*Source-DPOR* is algorithm 1 of Abdulla, Aronis, Jonsson and Sagonas (POPL 2014). To reverse a race, it
tries some initial of the reversing continuation. It explores each maximal execution once, but some runs
may end blocked by sleep sets.

*Delay bounding* (Emmi, Qadeer and Rakamaric, POPL 2011) runs a base schedule with up to D delays, which
gives O(n^D) schedules of n steps. With the *rotating* base order, a delay moves the head of a queue to
its end; with *fixed*, it skips the oldest event. Equivalent schedules are not merged.

*Stateful* search visits every reachable state once, breadth first, so its first violation is a shortest
one. A state comprises the world, the invariants' memory and the bounds' counters (`state_identity.py`).
It takes every transition, so it fully covers properties that compare several nodes at one moment.
"""

from __future__ import annotations

import gc
import time
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace

from demi.authoring.liveness import Obligation
from demi.core.errors import UsageError
from demi.core.events import Event
from demi.core.invariant import Violation
from demi.core.world import World, reads_clock
from demi.dpor.depth_first import First, SearchFrame, Walk, choose_lowest
from demi.dpor.execution import Execution
from demi.dpor.memory import is_memory_short
from demi.dpor.properties import StateTransitions, Violations, livelocks
from demi.dpor.state_identity import ActorKey, key_of
from demi.dpor.state_stack import Mark, Space, divergence_error, schedule
from demi.dpor.tally import ExecutionTally, Report, SearchEnd, SearchProgress
from demi.scheduler.record import Taken


def on_race_source(frame: SearchFrame, history: Execution, f: int, e: int) -> None:
    """Reverse the race between positions `f` and `e` as source-DPOR does.

    At `frame`, the node before `f`, plan an initial of v = notdep(f, e) . e unless one is already
    planned.
    """
    events = history.events
    planned = frame.planned
    before = 0 if e == f + 1 else history.not_after(f, e)
    if not before:
        event = events[e]
        if event in frame.enabled:
            frame.plan(event)
            if history.relation.dynamic:
                frame.retry_if_wider(event, history.footprints[f], history.footprints[e])
        return
    # With a state-dependent relation, e may have another footprint without f. It then counts as an
    # initial only if nothing else precedes it.
    initials = history.initials(before if history.relation.dynamic else before | 1 << e)
    # One planned initial suffices: exploring it covers an execution in which the race is reversed.
    for position in initials:
        if events[position] in planned:
            return
    first = events[initials[0]]
    if first in frame.enabled:
        frame.plan(first)
    # This cannot happen with the built-in worlds. Trying everything keeps the search complete.
    else:
        frame.plan_all()


def walk_source(space: Space, tally: ExecutionTally, first: First = choose_lowest) -> Walk:
    """Create a source-DPOR search with sleep sets."""
    return Walk(space, tally, on_race_source, first=first)


def on_race_classic(frame: SearchFrame, history: Execution, f: int, e: int) -> None:
    """Reverse the race between positions `f` and `e` as classic DPOR does.

    At `frame`, the node before `f`, plan an initial that is `e` or happens before it, unless one is
    planned.
    """
    events = history.events
    before = history.not_after(f, e)
    # e may have another footprint without f; see `on_race_source`.
    dynamic = history.relation.dynamic
    if dynamic and not before and events[e] in frame.enabled:
        frame.retry_if_wider(events[e], history.footprints[f], history.footprints[e])
    past = history.past[e] | 1 << e
    initials = history.initials(before if before and dynamic else before | 1 << e)
    leading = [position for position in initials if past >> position & 1] or initials
    chosen = [events[position] for position in leading]
    if not any(event in frame.planned for event in chosen):
        for event in chosen:
            if event in frame.enabled:
                frame.plan(event)
                return


def walk_classic(space: Space, tally: ExecutionTally, first: First = choose_lowest) -> Walk:
    """Create a classic DPOR search, with persistent sets and sleep sets."""
    return Walk(space, tally, on_race_classic, first=first)


def walk_naive(space: Space, tally: ExecutionTally, first: First = choose_lowest) -> Walk:
    """Create a search of all interleavings, without any reduction."""
    return Walk(space, tally, None, sleeping=False, first=first)


ORDERS = ("rotating", "fixed")


@dataclass(slots=True)
class Turn:
    """A node on the stack of a delay-bounded search.

    Attributes:
        order: The enabled events, in the base order.
        tries: How many of them the remaining delays can reach.
        spent: The delays used on the path to this node.
        at: The index of the event taken last.
    """

    order: list[Event]
    tries: int
    spent: int
    saved: Mark | None
    at: int = -1


class DelayWalk:
    """A search of all schedules with at most `delays` delays.

    Attributes:
        classes: The ids of the equivalence classes seen.
        last: The last run counted, as each step's index in the base order. If it is set before `run`,
            the search resumes after that run.
    """

    def __init__(
        self, space: Space, tally: ExecutionTally, delays: int, order: str = "rotating"
    ) -> None:
        """Prepare a search with at most `delays` delays; raise UsageError for an unknown base `order`."""
        if order not in ORDERS:
            raise UsageError(f"unknown base order {order!r}", remedy="known: " + ", ".join(ORDERS))
        self.space = space
        self.tally = tally
        self.classes: set[int] = set()
        self.last: tuple[int, ...] | None = None
        self._delays = delays
        self._rotating = order == "rotating"

    def run(self) -> None:
        """Run all schedules within the delay bound. Raises `Stop` if the search ends early."""
        self.tally.start(self.space)
        way = self.last or ()  # A resumed search first replays the last run that was counted.
        path = self._run_to_end([], [], 0, way)
        if self.last is None:
            self._count_run(path)
        while path:
            turn = path[-1]
            self.space.history.pop()
            if turn.at + 1 < turn.tries:
                self.space.load(turn.saved, len(path) - 1)
                self._run_to_end(path, *self._take(turn, turn.at + 1))
                self._count_run(path)
            else:
                path.pop()

    def _run_to_end(
        self, path: list[Turn], queue: Sequence[Event], spent: int, way: Sequence[int] = ()
    ) -> list[Turn]:
        """Execute events until the run ends, append a stack node for each to `path`, and return it. `way`
        gives the choice at each depth, after which the default order applies; `spent` counts the delays
        used so far.
        """
        space = self.space
        while True:
            enabled = space.enabled()
            if not enabled or len(path) >= space.steps_max:
                return path
            left = dict.fromkeys(enabled)
            known = []
            for event in queue:
                if event in left:
                    del left[event]
                    known.append(event)
            order = [*known, *left]
            if spent + len(order) - 1 > self._delays:
                space.gate.bit.add("delays")
            tries = min(len(order), self._delays - spent + 1)
            turn = Turn(order, tries, spent, space.save() if tries > 1 else None)
            queue, spent = self._take(turn, way[len(path)] if len(path) < len(way) else 0)
            path.append(turn)
            if not way:  # A resumed search gets beyond the run that it repeats.
                self.tally.check_time(space)

    def _take(self, turn: Turn, index: int) -> tuple[list[Event], int]:
        """Execute the event at `index` in a node's order, which costs `index` delays. Return the queue of
        the remaining events and the total delays used.
        """
        space = self.space
        order = turn.order
        turn.at = index
        space.advance(order[index])
        if space.violation is not None:
            self.tally.record_violation(space)
        ahead = order[:index]
        behind = order[index + 1 :]
        return (behind + ahead if self._rotating else ahead + behind), turn.spent + index

    def _count_run(self, path: list[Turn]) -> None:
        """Count the finished run as complete, or as cut off by the step bound."""
        space = self.space
        self.classes.add(space.history.class_id())
        self.last = tuple([turn.at for turn in path])
        if len(path) >= space.steps_max and space.enabled():
            space.gate.bit.add("steps")
            self.tally.count_cut_off(space, lambda: 0.0)
        else:
            self.tally.count_complete(space, lambda: 0.0)


StateKey = Callable[[World], Hashable]
"""A function that identifies a world's state instead of its digest, for symmetry or speed."""

CHECK_EVERY = 256
FREEZE_EVERY = 512
"""After this many new states, the garbage collector is told to stop scanning them: they are never freed."""


class ClockRead(Exception):
    """Raised to restart a stateful search when a node reads its clock, so that states include the time."""


@dataclass(frozen=True, slots=True)
class States:
    """The result of a stateful search.

    Attributes:
        states: The distinct states, including the initial one.
        transitions: The steps taken.
        depth: The largest distance of a state from the initial one.
        cut: The states at the step bound that still have a next step.
    """

    states: int
    transitions: int
    depth: int
    cut: int
    violations: tuple[tuple[Violation, tuple[Taken, ...]], ...]
    ended: SearchEnd
    seconds: float


Step = tuple[int, Event]
"""The parent state from which a state was first reached, and the event that led there."""
BEGINNING: Step = (-1, (-1, -1, -1, -1))


class StateSearch:
    """A breadth-first search over all reachable states.

    Attributes:
        steps: The step that led to each state, in order of discovery.
        done: The counts of expanded states, states, transitions and cut states, as of the last full
            expansion.
        graph: The transitions, kept for finding livelocks if the world can recognize loops.
    """

    def __init__(self, space: Space, key: StateKey | None = None) -> None:
        self.space = space
        self._key = key_of(space) if key is None else (lambda: key(space.world))
        self.symmetric = isinstance(self._key, ActorKey) and self._key.symmetric
        self.clocks = reads_clock(space.world)
        self._index: dict[Hashable, int] = {}
        self.steps: list[Step] = []
        # (state number, saved position, depth)
        self._waiting: deque[tuple[int, Mark, int]] = deque()
        self._owed = [
            i for i, invariant in enumerate(space.invariants) if isinstance(invariant, Obligation)
        ]
        space.invariants = tuple(
            [replace(o, loops=False) if isinstance(o, Obligation) else o for o in space.invariants]
        )
        self.transitions = self.cut = self._depth = 0
        self.violations: Violations = {}
        space.start()
        if space.violation is not None:
            self.violations[space.violation.fingerprint] = (space.violation, space.choices())
        self.graph = StateTransitions() if self._owed and space.view.moment(whole=False) else None
        self._add(BEGINNING, 0)
        self.done = (0, 1, 0, 0)

    def resume(self, steps: Sequence[Step], done: tuple[int, int, int, int]) -> None:
        """Resume an earlier search by replaying the step that led to each of its states.

        Raises DivergenceError if a step no longer leads to a new state.
        """
        expanded, _, self.transitions, self.cut = self.done = done
        marks = {0: self._waiting.pop()}
        before = 0
        for number, (parent, event) in enumerate(steps, 1):
            for passed in range(before, parent):
                if passed < expanded:
                    del marks[passed]
            before = parent
            _, saved, depth = marks[parent]
            self._restore_state(parent, saved)
            if self.space.world.allowed(event):
                self.space.take(event)
                self._add((parent, event), depth + 1)
            if not self._waiting:
                raise divergence_error(
                    self.space, depth, "replaying the same events led to a different state"
                )
            marks[number] = self._waiting.pop()
        self._waiting.extend([marks[number] for number in range(expanded, len(self.steps))])

    def run(
        self,
        *,
        keep: int = 1,
        max_states: int = 0,
        seconds: float = 0.0,
        progress: Report | None = None,
    ) -> States:
        """Search until all states are expanded, a limit is hit or `keep` violations are found (0:
        no limit).
        """
        started = time.monotonic()
        ended = SearchEnd.DONE
        try:
            while self._waiting:
                index, saved, depth = self._waiting.popleft()
                self._expand(index, saved, depth)
                self.done = (index + 1, len(self.steps), self.transitions, self.cut)
                if keep and len(self.violations) >= keep:
                    ended = SearchEnd.VIOLATION
                    break
                if max_states and len(self.steps) >= max_states:
                    ended = SearchEnd.EXECUTIONS
                    break
                now = time.monotonic() - started
                if index % CHECK_EVERY == 0 and progress is not None:
                    progress(SearchProgress(0, 0, self.transitions, now, 0.0, 0, len(self.steps)))
                if seconds and now >= seconds:
                    ended = SearchEnd.SECONDS
                    break
                if index % CHECK_EVERY == CHECK_EVERY - 1 and self._waiting and is_memory_short():
                    ended = SearchEnd.MEMORY
                    break
        except KeyboardInterrupt:
            ended = SearchEnd.INTERRUPTED
        finally:
            if len(self.steps) >= FREEZE_EVERY:
                gc.unfreeze()
        return States(
            len(self.steps),
            self.transitions,
            self._depth,
            self.cut,
            tuple(self.violations.values()),
            ended,
            time.monotonic() - started,
        )

    def _expand(self, index: int, saved: Mark, depth: int) -> None:
        """Take every enabled step from a state, recording new states and violations."""
        space = self.space
        self._restore_state(index, saved)
        enabled = space.enabled()
        if depth >= space.steps_max:
            if enabled:
                space.gate.bit.add("steps")
                self.cut += 1
            return
        for place, event in enumerate(enabled):
            if place:
                self._restore_state(index, saved)
            space.take(event)
            self.transitions += 1
            if space.violation is not None:
                name = space.violation.fingerprint
                if name not in self.violations:
                    self.violations[name] = (space.violation, self._schedule_to(index, event))
            new = self._add((index, event), depth + 1)
            if self.graph is not None and space.violation is None:
                moment = space.view.moment(whole=False)
                assert moment is not None  # A graph exists only for worlds that have moments.
                self.graph.steps[index].append((moment.taken, new))

    def _add(self, step: Step, depth: int) -> int:
        """Return the number of the current state, and queue it for expansion if it is new."""
        space = self.space
        # Checkpoint first, so that the digest can skip the unchanged nodes.
        state = space.checkpoint()
        if not self.clocks and reads_clock(space.world):
            raise ClockRead
        key = self._key()
        known = self._index.get(key)
        if known is not None:
            return known
        self._index[key] = new = len(self.steps)
        if (new + 1) % FREEZE_EVERY == 0:
            gc.collect(1)  # Free the reference cycles that handlers left, before they get frozen.
            gc.freeze()
        self.steps.append(step)
        self._waiting.append((new, space.save(state), depth))
        self._depth = depth
        if self.graph is not None:
            moment = space.view.moment(whole=False)
            assert moment is not None  # A graph exists only for worlds that have moments.
            self.graph.add(moment.due, [i for i in self._owed if space.memory[i] is not None])
        return new

    def livelocks(self) -> Violations:
        """After `run`, return the fair loops of states in which an obligation stays open forever."""
        if self.graph is None:
            return {}
        found = [self.graph.loop(obligation) for obligation in self._owed]
        ways = [(self._path(loop[0]), loop[1]) for loop in found if loop is not None]
        return livelocks(self.space.setup, ways)

    def _restore_state(self, index: int, saved: Mark) -> None:
        """Put the world back into the state with this number."""
        self.space.restore_path(saved, self._path(index) if self.space.re_executes else ())

    def _path(self, index: int) -> tuple[Event, ...]:
        """Return the events that lead from the initial state to the state with this number."""
        path = []
        while index > 0:
            index, event = self.steps[index]
            path.append(event)
        return tuple(reversed(path))

    def _schedule_to(self, index: int, event: Event) -> tuple[Taken, ...]:
        """Return the schedule that reaches the numbered state and then takes `event`."""
        return schedule(self.space, (*self._path(index), event))
