"""What each depth-first algorithm plans at a race, delay bounding, which plans nothing, and stateful search.

*Naive*: every interleaving, the ground truth that the others are compared with.

*Classic DPOR*: Flanagan and Godefroid, POPL 2005, with sleep sets, repaired.  The original adds any
process that leads to the racing event; together with sleep sets that loses classes (10 of 12 on three
writers in a row).  Chosen here: an initial of the reversing continuation that happens before the racing
event, which always exists.

*Source-DPOR*: Abdulla, Aronis, Jonsson, Sagonas, POPL 2014, algorithm 1.  To reverse a race it is enough
that some initial of the reversing continuation is tried at the node before it.  Every maximal execution
is explored once; what may be wasted are runs that end in sleep-set blocks.

*Delay bounding*: Emmi, Qadeer, Rakamaric, POPL 2011.  Most schedules that matter are the base schedule
with a few delays: O(n^D) for n steps and D delays, for any number of nodes.  The base order is part of
the definition: *rotating* is a queue whose head a delay moves to the end; *fixed* is oldest first, where
a delay skips an event.  Delays belong to a schedule and not to its class, so nothing is reduced here.

*Stateful*: every reachable state once, breadth first, which makes the first violation found a shortest one.
Where many histories lead to one state (small protocols), counting states beats counting classes.  A state is
what the world holds, what the invariants remember and what the bounds have used up (`state_identity.py`).
Every step of every state is taken, so properties of several nodes at one moment are covered in full; nothing
is reduced.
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
from demi.dpor.depth_first import First, SearchFrame, Walk, lowest
from demi.dpor.execution import Execution
from demi.dpor.properties import StateTransitions, Violations, livelocks
from demi.dpor.state_identity import ActorKey, key_of
from demi.dpor.state_stack import Mark, Space, diverged, schedule
from demi.dpor.tally import ExecutionTally, Report, SearchEnd, SearchProgress
from demi.scheduler.record import Taken


def on_race_source(frame: SearchFrame, history: Execution, f: int, e: int) -> None:
    """frame: before f.  Plan an initial of v = notdep(f, e) . e unless one is planned."""
    events, planned = history.events, frame.planned
    before = 0 if e == f + 1 else history.not_after(f, e)
    if not before:
        event = events[e]
        if event in frame.enabled:
            frame.plan(event)
            if history.relation.dynamic:
                frame.retry_if_wider(event, history.footprints[f], history.footprints[e])
        return
    # where e may touch something else without f, it is no initial of more than itself
    initials = history.initials(before if history.relation.dynamic else before | 1 << e)
    for at in initials:
        if events[at] in planned:
            return
    first = events[initials[0]]
    if first in frame.enabled:
        frame.plan(first)
    else:  # not by the relation of any world here; lose nothing
        frame.plan_all()


def walk_source(space: Space, tally: ExecutionTally, first: First = lowest) -> Walk:
    """Source sets and sleep sets."""
    return Walk(space, tally, on_race_source, first=first)


def on_race_classic(frame: SearchFrame, history: Execution, f: int, e: int) -> None:
    """frame: before f.  Plan an initial of v that is e or happens before e, unless one is planned."""
    events, before = history.events, history.not_after(f, e)
    dynamic = history.relation.dynamic  # e may touch something else without f: see `on_race_source`
    if dynamic and not before and events[e] in frame.enabled:
        frame.retry_if_wider(events[e], history.footprints[f], history.footprints[e])
    past = history.past[e] | 1 << e
    initials = history.initials(before if before and dynamic else before | 1 << e)
    leading = [at for at in initials if past >> at & 1] or initials
    chosen = [events[at] for at in leading]
    if not any(event in frame.planned for event in chosen):
        for event in chosen:
            if event in frame.enabled:
                frame.plan(event)
                return


def walk_classic(space: Space, tally: ExecutionTally, first: First = lowest) -> Walk:
    """Persistent sets and sleep sets."""
    return Walk(space, tally, on_race_classic, first=first)


def walk_naive(space: Space, tally: ExecutionTally, first: First = lowest) -> Walk:
    """No reduction and no sleep sets."""
    return Walk(space, tally, None, sleeping=False, first=first)


ORDERS = ("rotating", "fixed")


@dataclass(slots=True)
class Turn:
    """A node of a delay-bounded search.

    order: what may happen here, in the base order.  tries: how many of them the delays that are left reach.
    spent: delays on the way here.  at: which of them was taken last.
    """

    order: list[Event]
    tries: int
    spent: int
    saved: Mark | None
    at: int = -1


class DelayWalk:
    """One search with at most `delays` delays per run.

    classes: their ids.  last: the run that was counted last, as the place of each of its steps in the base
    order; where this is set before `run`, the search goes on behind that run.
    """

    def __init__(
        self, space: Space, tally: ExecutionTally, delays: int, order: str = "rotating"
    ) -> None:
        if order not in ORDERS:
            raise UsageError(f"unknown base order {order!r}", remedy="known: " + ", ".join(ORDERS))
        self.space = space
        self.tally = tally
        self.classes: set[int] = set()
        self.last: tuple[int, ...] | None = None
        self._delays = delays
        self._rotating = order == "rotating"

    def run(self) -> None:
        """Walk all schedules.  Raises `Stop`."""
        self.tally.start(self.space)
        way = self.last or ()  # to the last run that was counted, which is taken once more
        path = self._down([], [], 0, way)
        if self.last is None:
            self._end(path)
        while path:
            turn = path[-1]
            self.space.history.pop()
            if turn.at + 1 < turn.tries:
                self.space.load(turn.saved, len(path) - 1)
                self._down(path, *self._take(turn, turn.at + 1))
                self._end(path)
            else:
                path.pop()

    def _down(
        self, path: list[Turn], queue: Sequence[Event], spent: int, way: Sequence[int] = ()
    ) -> list[Turn]:
        """To the end of a run: by the base order, or first by the places of `way`."""
        space = self.space
        while True:
            enabled = space.enabled()
            if not enabled or len(path) >= space.steps_max:
                return path
            left, known = dict.fromkeys(enabled), []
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

    def _take(self, turn: Turn, at: int) -> tuple[list[Event], int]:
        """Take what comes after `at` delays; returns the queue behind it and the delays spent."""
        space, order = self.space, turn.order
        turn.at = at
        space.advance(order[at])
        if space.violation is not None:
            self.tally.violated(space)
        ahead, behind = order[:at], order[at + 1 :]
        return (behind + ahead if self._rotating else ahead + behind), turn.spent + at

    def _end(self, path: list[Turn]) -> None:
        space = self.space
        self.classes.add(space.history.class_id())
        self.last = tuple([turn.at for turn in path])
        if len(path) >= space.steps_max and space.enabled():
            space.gate.bit.add("steps")
            self.tally.cut_off(space, lambda: 0.0)
        else:
            self.tally.maximal(space, lambda: 0.0)


StateKey = Callable[[World], Hashable]
"""What identifies a state of a world, where the digest is not wanted (symmetry, speed)."""

CHECK_EVERY = 256
FREEZE_EVERY = 512
"""States; all that is kept of them is kept to the end: no use in looking at it again."""


class ClockRead(Exception):
    """A node read its clock for the first time: from now on clocks are part of a state; start over."""


@dataclass(frozen=True, slots=True)
class States:
    """states: unique ones, the initial one included.  transitions: steps taken.  depth: of the deepest
    state, on its shortest path, in steps.  cut: states at the bound on steps that have a next step.
    """

    states: int
    transitions: int
    depth: int
    cut: int
    violations: tuple[tuple[Violation, tuple[Taken, ...]], ...]
    ended: SearchEnd
    seconds: float


Step = tuple[int, Event]
"""The state that a state was first reached from, and the event that led there."""
BEGINNING: Step = (-1, (-1, -1, -1, -1))


class StateSearch:
    """One breadth-first search over a space.

    steps: that led to each state, in the order in which states were found.  done: after the last state whose
    steps were all taken, its number plus one, with the states, transitions and cut states up to there.
    graph: for obligations, in worlds whose loops can be recognized.
    """

    def __init__(self, space: Space, key: StateKey | None = None) -> None:
        self.space = space
        self._key = key_of(space) if key is None else (lambda: key(space.world))
        self.symmetric = isinstance(self._key, ActorKey) and self._key.symmetric
        self.clocks = reads_clock(space.world)
        self._index: dict[Hashable, int] = {}
        self.steps: list[Step] = []
        self._waiting: deque[tuple[int, Mark, int]] = deque()  # number, mark, depth
        self._owed = [i for i, one in enumerate(space.invariants) if isinstance(one, Obligation)]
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

    def go_on(self, steps: Sequence[Step], done: tuple[int, int, int, int]) -> None:
        """Stand where an earlier search of the same stood, by one step for each state that it had found.

        Raises DivergenceError when a step does not lead to a state of its own again.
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
            self._back(parent, saved)
            if self.space.world.allowed(event):
                self.space.take(event)
                self._add((parent, event), depth + 1)
            if not self._waiting:
                raise diverged(self.space, depth, "the same events led to another state")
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
        """Search.  keep: violations to find before stopping, 0 to go on to the end."""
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
        except KeyboardInterrupt:
            ended = SearchEnd.INTERRUPTED
        finally:
            if len(self.steps) >= FREEZE_EVERY:
                gc.unfreeze()
        return States(
            len(self.steps), self.transitions, self._depth, self.cut,
            tuple(self.violations.values()), ended, time.monotonic() - started,
        )  # fmt: skip

    def _expand(self, index: int, saved: Mark, depth: int) -> None:
        space = self.space
        self._back(index, saved)
        enabled = space.enabled()
        if depth >= space.steps_max:
            if enabled:
                space.gate.bit.add("steps")
                self.cut += 1
            return
        for place, event in enumerate(enabled):
            if place:
                self._back(index, saved)
            space.take(event)
            self.transitions += 1
            if space.violation is not None:
                name = space.violation.fingerprint
                if name not in self.violations:
                    self.violations[name] = (space.violation, self._choices(index, event))
            new = self._add((index, event), depth + 1)
            if self.graph is not None and space.violation is None:
                moment = space.view.moment(whole=False)
                assert moment is not None  # else there is no graph
                self.graph.steps[index].append((moment.taken, new))

    def _add(self, step: Step, depth: int) -> int:
        """The number of the present state; if it is new, its steps are to be taken, too."""
        space = self.space
        state = space.checkpoint()  # first, as the digest then need not read unchanged nodes again
        if not self.clocks and reads_clock(space.world):
            raise ClockRead
        key = self._key()
        known = self._index.get(key)
        if known is not None:
            return known
        self._index[key] = new = len(self.steps)
        if (new + 1) % FREEZE_EVERY == 0:
            gc.collect(1)  # what handlers left in cycles
            gc.freeze()
        self.steps.append(step)
        self._waiting.append((new, space.save(state), depth))
        self._depth = depth
        if self.graph is not None:
            moment = space.view.moment(whole=False)
            assert moment is not None  # else there is no graph
            self.graph.add(moment.due, [i for i in self._owed if space.memory[i] is not None])
        return new

    def livelocks(self) -> Violations:
        """After `run`: loops of the states met in which an obligation stays open for ever."""
        if self.graph is None:
            return {}
        found = [self.graph.loop(obligation) for obligation in self._owed]
        ways = [(self._path(loop[0]), loop[1]) for loop in found if loop is not None]
        return livelocks(self.space.setup, ways)

    def _back(self, index: int, saved: Mark) -> None:
        self.space.restore_path(saved, self._path(index) if self.space.re_executes else ())

    def _path(self, index: int) -> tuple[Event, ...]:
        path = []
        while index > 0:
            index, event = self.steps[index]
            path.append(event)
        return tuple(reversed(path))

    def _choices(self, index: int, event: Event) -> tuple[Taken, ...]:
        return schedule(self.space, (*self._path(index), event))
