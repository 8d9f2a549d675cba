"""Parallel source-DPOR, in which workers split off unfinished subtrees as new tasks.

After some runs, a worker stops and makes the topmost open node of its stack try every event that is not
asleep, so that no race below can add to it. Each such event becomes a task, as does the rest of the
stack. Each class is still explored once, though a few more runs end blocked.

Splitting depends only on run counts, and results are merged in tree order, so the outcome is the same
for any number of workers. Tasks are plain data, and are rerun if their worker dies.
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

# The run limits of a single task.
RUNS_FIRST = 16
RUNS_MAX = 4096
# Each generation of tasks may make this many times more runs, because splitting wastes runs.
GROWTH = 4
TICK_SECONDS = 0.2


@dataclass(frozen=True, slots=True)
class SubtreeTask:
    """An unexplored subtree: the `path` to it, and its sleep set or a partly explored `stack`.

    Attributes:
        runs: After this many runs, the rest is split into new tasks.
        number: Its number within the search.
    """

    path: tuple[Event, ...]
    asleep: dict[Event, Footprint]
    stack: tuple[Node, ...] = ()
    runs: int = RUNS_FIRST
    number: int = -1


@dataclass(frozen=True, slots=True)
class Partition:
    """The settings that a worker needs to explore subtree tasks. `seconds` is the total limit, or 0."""

    setup_of: Callable[[Subject], Setup]
    tails: bool
    keep: int = 1
    seconds: float = 0.0
    collect: bool = False

    def begin(self, subject: Subject) -> Callable[[SubtreeTask], Part]:
        """Prepare a worker for a subject, and return the function that explores one task."""
        setup = self.setup_of(subject)
        deadline = time.monotonic() + self.seconds if self.seconds else 0.0
        return lambda task: explore_task(
            setup, self.tails, task, keep=self.keep, deadline=deadline, collect=self.collect
        )


@dataclass(frozen=True, slots=True)
class RemainingTasks:
    """The unexplored subtrees of an interrupted parallel search. `tails` says whether the search treats
    sends on the same channel as dependent.
    """

    tails: bool
    tasks: list[SubtreeTask]


@dataclass(slots=True)
class Part:
    """The counts and violations from one task, or its `error`. `left` has the tasks that it split off."""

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
        """Merge another task's result into this one."""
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


def split_remaining_work(walk: Walk, task: SubtreeTask) -> list[SubtreeTask]:
    """Split the remaining work of a stopped search into tasks, in tree order.

    This changes the world's state.
    """
    space = walk.space
    frames = walk.frames
    stack = walk.stack
    events = tuple(space.history.events)
    if not _has_work_left(frames[walk.base : -1]):
        return []
    runs = min(GROWTH * task.runs, RUNS_MAX)
    for position in range(walk.base, len(events)):
        frame = frames[position]
        rest = [
            enabled_event
            for enabled_event in frame.enabled
            if enabled_event not in frame.asleep and enabled_event != events[position]
        ]
        if rest:
            below = tuple(stack[position + 1 - walk.base :])
            asleep = {**frame.asleep, events[position]: frames[position + 1].footprint}
            opened = _sibling_tasks(space, events[:position], asleep, rest, runs)
            begun = [SubtreeTask(events[: position + 1], {}, below, runs)]
            return [*(begun if _has_work_left(frames[position + 1 : -1]) else []), *opened]
    return []


def _has_work_left(frames: Sequence[SearchFrame]) -> bool:
    """Return whether any of these nodes still has an event to try."""
    return any(
        frame.doubts or any(event not in frame.asleep for event in frame.todo) for frame in frames
    )


def _sibling_tasks(
    space: Space,
    path: tuple[Event, ...],
    asleep: dict[Event, Footprint],
    rest: Sequence[Event],
    runs: int,
) -> list[SubtreeTask]:
    """Create one task for each event in `rest`, with the sleep set left by the ones before it."""
    dependent = space.relation.dependent
    tasks = []
    for event in rest:
        while len(space.history):
            space.history.pop()
        space.forget()
        space.start()
        for taken in path:
            space.advance(taken)
        footprint, _ = space.advance(event)
        below = {q: other for q, other in asleep.items() if not dependent(other, footprint)}
        tasks.append(SubtreeTask((*path, event), below, runs=runs))
        asleep[event] = footprint
    return tasks


def explore_task(
    setup: Setup, tails: bool, task: SubtreeTask, *, keep: int, deadline: float, collect: bool
) -> Part:
    """Explore a subtree for up to `task.runs` runs. `deadline` is on the monotonic clock, or 0."""
    part = Part()
    seconds = deadline - time.monotonic() if deadline else 0.0
    if seconds < 0:
        return Part(ended=SearchEnd.SECONDS, left=[task])
    space = Space(setup, tails)
    tally = ExecutionTally(
        max_executions=task.runs,
        keep=keep,
        seconds=seconds,
        verify=False,
        on_leaf=(lambda finished: part.ids.append(finished.history.class_id()))
        if collect
        else None,
    )
    walk = walk_source(space, tally)
    try:
        try:
            walk.begin_at(task.path, task.asleep, task.stack)
            walk.run()
        except Stop:
            if tally.ended is SearchEnd.EXECUTIONS:
                part.left = split_remaining_work(walk, task)
            elif tally.ended is SearchEnd.SECONDS:
                path = tuple(space.history.events[: walk.base])
                part.left = [SubtreeTask(path, {}, tuple(walk.stack), task.runs)]
    except NeedWider:
        part.need_wider = True
    except DemiError as error:
        part.error = error
    part.executions = tally.executions
    part.blocked = tally.blocked
    part.cut = tally.cut
    part.depth = tally.depth
    part.steps = space.total
    part.bit = set(space.gate.bit)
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
    resume: RemainingTasks | None = None,
    elsewhere: Callable[[Partition], TaskEngine[SubtreeTask, Part]] | None = None,
) -> tuple[Part, RemainingTasks]:
    """Run source-DPOR in `workers` processes, and return the merged result and the remaining work.

    A worker's exception is raised here. On Ctrl-C or timeout, the partial result is returned.

    Args:
        make: Builds the subject in each process.
        setup_of: Says what to explore of it.
        seconds: The total time limit, or 0.
        collect: Whether to keep the class ids.
        progress: Is called with the result so far, the tasks done and the tasks known.
        resume: The remaining work of an earlier search.
        elsewhere: Creates a task engine to use instead of local processes.
    """
    tails = resume is not None and resume.tails
    deadline = time.monotonic() + seconds if seconds else 0.0
    while True:
        tasks = [SubtreeTask((), {})] if resume is None else resume.tasks
        left_seconds = max(OVER, deadline - time.monotonic()) if deadline else 0.0
        partition = Partition(setup_of, tails, keep, left_seconds, collect)
        with _pool(make, partition, workers, elsewhere) as pool:
            whole, left = _gather(_TaskQueue(pool, tasks, make), keep, progress)
        if not whole.need_wider:
            return whole, RemainingTasks(tails, left)
        tails = True
        resume = None


def _pool(
    make: Callable[[], Subject],
    partition: Partition,
    workers: int,
    elsewhere: Callable[[Partition], TaskEngine[SubtreeTask, Part]] | None,
) -> TaskEngine[SubtreeTask, Part]:
    """Create the task engine: the one from `elsewhere`, or local worker processes."""
    if elsewhere is not None:
        return elsewhere(partition)
    return Workers(workers, lambda: partition.begin(make()))


class _TaskQueue:
    """The pending tasks of a parallel search, in tree order. Split-off tasks take their parent's place."""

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
        """Number the tasks, submit them to the workers and return them."""
        numbered = [replace(task, number=self.known + index) for index, task in enumerate(tasks)]
        self.known += len(numbered)
        for task in numbered:
            self._pool.submit(task)
        return numbered

    def wait(self) -> None:
        """Collect finished tasks, and submit those that they split off."""
        for task, answer in self._pool.answers(TICK_SECONDS):
            part = (
                crashed_task_result(self._make, task, answer)
                if isinstance(answer, Killed)
                else answer
            )
            if part.ended is not SearchEnd.SECONDS:
                part.left = self._submit(part.left)
            self._answers[task.number] = part

    def next(self) -> Part | None:
        """Return the result of the next task in tree order, or None if it is not finished."""
        if not self._tasks or self._tasks[0].number not in self._answers:
            return None
        part = self._answers.pop(self._tasks.popleft().number)
        if part.ended is not SearchEnd.SECONDS:
            self._tasks.extendleft(reversed(part.left))
        return part

    @property
    def left(self) -> list[SubtreeTask]:
        """The tasks whose results have not been consumed."""
        return list(self._tasks)


def crashed_task_result(make: Callable[[], Subject], task: SubtreeTask, death: Killed) -> Part:
    """Return the error result of a task that kills its worker process every time."""
    names = make().world.names
    taken = [names[event[1]] for event in task.path if event[1] >= 0]
    return Part(
        error=TargetError(
            f"a run kills its worker process every time: {death.text}",
            where=f"a run that begins with steps of {', '.join(taken) or 'any node'}",
            remedy="use demi fuzz to find the seed of such a run",
        )
    )


def _gather(
    order: _TaskQueue, keep: int, progress: Callable[[Part, int, int], None] | None
) -> tuple[Part, list[SubtreeTask]]:
    """Merge task results in tree order, and return the total with the unfinished tasks.

    The fixed order makes the first violation the same in every search.
    """
    whole = Part()
    left = []
    done = 0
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
