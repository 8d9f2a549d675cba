"""Exploring over processes that hand on what is left, with the classes of one process.

Where a node tries *everything* that is not asleep, no race found below can ask more of
it.  So a process that has made some runs below a node stops and opens the topmost node of its stack that
way: each event that was left there is a task with the sleep set it would have had, and the stack below is a
task that goes on.  Nothing is explored twice, and each class once; a few more runs end blocked.

After how many runs that happens follows from the place of the task in the tree and never from a clock, and
answers count in the order of the tree, so the result is the same for any number of processes.  A task is
data, for this machine or another; that of a process that dies is done again.
Not here: optimal, whose trees reach across subtrees.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from demi.core.errors import DemiError, EngineGone, TargetError
from demi.core.events import Event
from demi.core.invariant import Violation
from demi.dpor.algorithms import walk_source
from demi.dpor.dependence import Footprint, NeedWider
from demi.dpor.depth_first import Node, SearchFrame, Walk
from demi.dpor.state_stack import Setup, Space
from demi.dpor.tally import OVER, ExecutionTally, SearchEnd, Stop
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken
from demi.scheduler.workers import Killed, TaskEngine, Workers

RUNS_FIRST, RUNS_MAX = 16, 4096  # of one task
GROWTH = 4  # each task that it leaves may make so many times as many: opening nodes wastes runs
TICK_SECONDS = 0.2


@dataclass(frozen=True, slots=True)
class SubtreeTask:
    """What is left of a subtree: the path to it, and what sleeps there or the stack of who began it.

    runs: after so many it is handed on.  number: of this search.
    """

    path: tuple[Event, ...]
    asleep: dict[Event, Footprint]
    stack: tuple[Node, ...] = ()
    runs: int = RUNS_FIRST
    number: int = -1


@dataclass(frozen=True, slots=True)
class Partition:
    """What a process needs to explore tasks; it is data, if `setup_of` is.

    seconds: for all, 0 for no limit.
    """

    setup_of: Callable[[Subject], Setup]
    tails: bool
    keep: int = 1
    seconds: float = 0.0
    collect: bool = False

    def begin(self, subject: Subject) -> Callable[[SubtreeTask], Part]:
        setup = self.setup_of(subject)
        deadline = time.monotonic() + self.seconds if self.seconds else 0.0
        return lambda task: explore_task(
            setup, self.tails, task, keep=self.keep, deadline=deadline, collect=self.collect
        )


@dataclass(frozen=True, slots=True)
class Left:
    """What is left to explore, under a relation with `tails` or not."""

    tails: bool
    tasks: list[SubtreeTask]


@dataclass(slots=True)
class Part:
    """What a task gave; `error` instead when it could not be explored.  left: tasks in its place."""

    executions: int = 0
    blocked: int = 0
    cut: int = 0
    depth: int = 0
    steps: int = 0
    bit: set[str] = field(default_factory=set)
    violations: dict[str, tuple[Violation, tuple[Taken, ...]]] = field(default_factory=dict)
    ids: list[int] = field(default_factory=list)
    ended: SearchEnd = SearchEnd.DONE
    need_wider: bool = False
    error: DemiError | None = None
    left: list[SubtreeTask] = field(default_factory=list)

    def add(self, other: Part) -> None:
        """Put two parts together."""
        self.executions += other.executions
        self.blocked += other.blocked
        self.cut += other.cut
        self.steps += other.steps
        self.depth = max(self.depth, other.depth)
        self.bit |= other.bit
        self.ids += other.ids
        for name, found in other.violations.items():
            self.violations.setdefault(name, found)
        if other.ended is not SearchEnd.DONE:
            self.ended = other.ended


def hand_on(walk: Walk, task: SubtreeTask) -> list[SubtreeTask]:
    """What is left of a walk that `Stop` ended at a leaf, in the order of the tree.

    Its topmost node with something left is opened; the world is left anywhere.
    """
    space, frames, stack = walk.space, walk.frames, walk.stack
    events = tuple(space.history.events)
    if not _unfinished(frames[walk.base : -1]):
        return []
    runs = min(GROWTH * task.runs, RUNS_MAX)
    for at in range(walk.base, len(events)):
        frame = frames[at]
        rest = [one for one in frame.enabled if one not in frame.asleep and one != events[at]]
        if rest:
            below = tuple(stack[at + 1 - walk.base :])
            asleep = {**frame.asleep, events[at]: frames[at + 1].footprint}
            opened = _opened(space, events[:at], asleep, rest, runs)
            begun = [SubtreeTask(events[: at + 1], {}, below, runs)]
            return [*(begun if _unfinished(frames[at + 1 : -1]) else []), *opened]
    return []


def _unfinished(frames: Sequence[SearchFrame]) -> bool:
    """Is there anything to try at these nodes?"""
    return any(
        frame.doubts or any(one not in frame.asleep for one in frame.todo) for frame in frames
    )


def _opened(
    space: Space,
    path: tuple[Event, ...],
    asleep: dict[Event, Footprint],
    rest: Sequence[Event],
    runs: int,
) -> list[SubtreeTask]:
    """One subtree for each event, with what sleeps there when those before it are explored."""
    dependent = space.relation.dependent
    tasks = []
    for event in rest:
        while len(space.history):
            space.history.pop()
        space.forget()
        space.start()
        for one in path:
            space.advance(one)
        footprint, _ = space.advance(event)
        below = {q: other for q, other in asleep.items() if not dependent(other, footprint)}
        tasks.append(SubtreeTask((*path, event), below, runs=runs))
        asleep[event] = footprint
    return tasks


def explore_task(
    setup: Setup, tails: bool, task: SubtreeTask, *, keep: int, deadline: float, collect: bool
) -> Part:
    """Explore a subtree for some runs.  deadline: on the monotonic clock, 0 for none."""
    part = Part()
    seconds = deadline - time.monotonic() if deadline else 0.0
    if seconds < 0:
        return Part(ended=SearchEnd.SECONDS, left=[task])
    space = Space(setup, tails)
    tally = ExecutionTally(
        max_executions=task.runs, keep=keep, seconds=seconds, verify=False,
        on_leaf=(lambda one: part.ids.append(one.history.class_id())) if collect else None,
    )  # fmt: skip
    walk = walk_source(space, tally)
    try:
        try:
            walk.begin_at(task.path, task.asleep, task.stack)
            walk.run()
        except Stop:
            if tally.ended is SearchEnd.EXECUTIONS:
                part.left = hand_on(walk, task)
            elif tally.ended is SearchEnd.SECONDS:
                path = tuple(space.history.events[: walk.base])
                part.left = [SubtreeTask(path, {}, tuple(walk.stack), task.runs)]
    except NeedWider:
        part.need_wider = True
    except DemiError as error:
        part.error = error
    part.executions, part.blocked, part.cut = tally.executions, tally.blocked, tally.cut
    part.depth, part.steps, part.bit = tally.depth, space.total, set(space.gate.bit)
    part.violations = tally.violations
    part.ended = SearchEnd.DONE if tally.ended is SearchEnd.EXECUTIONS else tally.ended
    return part


def explore_parallel(
    make: Callable[[], Subject],
    setup_of: Callable[[Subject], Setup],
    *,
    workers: int,
    keep: int = 1,
    seconds: float = 0.0,
    collect: bool = False,
    progress: Callable[[Part, int, int], None] | None = None,
    resume: Left | None = None,
    elsewhere: Callable[[Partition], TaskEngine[SubtreeTask, Part]] | None = None,
) -> tuple[Part, Left]:
    """Source-DPOR over `workers` processes; returns what it gave and what is left to do.

    elsewhere: makes what does the tasks, instead of processes on this machine.

    make: builds a subject in each process; setup_of: what to explore of it.
    seconds: for all, 0 for no limit.  collect: keep the class ids.
    progress(so far, tasks done, tasks known).  resume: do only this.
    Raises what a worker raised.  Ctrl-C and the end of the time return what is known so far.
    """
    tails = resume is not None and resume.tails
    deadline = time.monotonic() + seconds if seconds else 0.0
    while True:
        tasks = [SubtreeTask((), {})] if resume is None else resume.tasks
        left_seconds = max(OVER, deadline - time.monotonic()) if deadline else 0.0
        partition = Partition(setup_of, tails, keep, left_seconds, collect)
        with _pool(make, partition, workers, elsewhere) as pool:
            whole, left = _gather(_Order(pool, tasks, make), keep, progress)
        if not whole.need_wider:
            return whole, Left(tails, left)
        tails, resume = True, None


def _pool(
    make: Callable[[], Subject],
    partition: Partition,
    workers: int,
    elsewhere: Callable[[Partition], TaskEngine[SubtreeTask, Part]] | None,
) -> TaskEngine[SubtreeTask, Part]:
    if elsewhere is not None:
        return elsewhere(partition)
    return Workers(workers, lambda: partition.begin(make()))


class _Order:
    """The tasks of a search in the order of the tree; those that a task leaves take its place."""

    def __init__(
        self,
        pool: TaskEngine[SubtreeTask, Part],
        tasks: Sequence[SubtreeTask],
        make: Callable[[], Subject],
    ) -> None:
        self._pool = pool
        self._make = make
        self._answers: dict[int, Part] = {}
        self.known = 0
        self._tasks = deque(self._submit(tasks))

    def _submit(self, tasks: Sequence[SubtreeTask]) -> list[SubtreeTask]:
        numbered = [replace(one, number=self.known + at) for at, one in enumerate(tasks)]
        self.known += len(numbered)
        for task in numbered:
            self._pool.submit(task)
        return numbered

    def wait(self) -> None:
        """Take what has come back, and begin what it leaves."""
        for task, answer in self._pool.answers(TICK_SECONDS):
            part = deadly(self._make, task, answer) if isinstance(answer, Killed) else answer
            if part.ended is not SearchEnd.SECONDS:
                part.left = self._submit(part.left)
            self._answers[task.number] = part

    def next(self) -> Part | None:
        """The answer whose turn it is; None while it is not there."""
        if not self._tasks or self._tasks[0].number not in self._answers:
            return None
        part = self._answers.pop(self._tasks.popleft().number)
        if part.ended is not SearchEnd.SECONDS:
            self._tasks.extendleft(reversed(part.left))
        return part

    @property
    def left(self) -> list[SubtreeTask]:
        """What no answer has counted for."""
        return list(self._tasks)


def deadly(make: Callable[[], Subject], task: SubtreeTask, death: Killed) -> Part:
    """A subtree in which some run kills its process each time."""
    names = make().world.names
    taken = [names[event[1]] for event in task.path if event[1] >= 0]
    return Part(
        error=TargetError(
            f"a run ends its process each time: {death.text}",
            where=f"one that begins with steps of {', '.join(taken) or 'any node'}",
            remedy="demi fuzz names the seed of such a run",
        )
    )


def _gather(
    order: _Order, keep: int, progress: Callable[[Part, int, int], None] | None
) -> tuple[Part, list[SubtreeTask]]:
    """Put the answers together in order, so that the first violation is the same in every run.

    Returns them and the tasks that are not finished.
    """
    whole, left, done = Part(), [], 0
    try:
        while order.left:
            order.wait()
            while (part := order.next()) is not None:
                if part.error is not None:
                    raise part.error
                done += 1
                whole.need_wider |= part.need_wider
                whole.add(part)
                if part.ended is SearchEnd.SECONDS:
                    left += part.left
                if progress is not None:
                    progress(whole, done, order.known)
                if whole.need_wider or (keep and len(whole.violations) >= keep):
                    return whole, left + order.left
    except KeyboardInterrupt:
        whole.ended = SearchEnd.INTERRUPTED
    except EngineGone:
        whole.ended = SearchEnd.GONE
    return whole, left + order.left
