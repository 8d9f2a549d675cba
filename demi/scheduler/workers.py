"""Run the tasks of a search in worker processes that may die at any moment.

Each worker gets one task at a time over its own pipe, so the task of a dead worker is always known.
The worker is replaced and the task is retried. A task that kills its worker every time is reported
as `Killed`.

Workers are forked, so what they run can contain functions. `demi/cluster` implements the same
`TaskEngine` protocol for other machines.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import traceback
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import Any, Protocol, Self

from demi.core.errors import DemiError
from demi.core.orphans import orphans
from demi.interpose.python.process_setup import begin_worker

MAX_ATTEMPTS = 3  # after this many deaths on one task, the task is to blame
TASK_SECONDS = 1.0  # much longer than a handover (1 ms), yet responsive to Ctrl-C


@dataclass(frozen=True, slots=True)
class Killed:
    """The result of a task whose worker died every time. `code` is the last exit code, or -N for signal N."""

    code: int

    @property
    def text(self) -> str:
        """How the worker died, such as `signal SIGSEGV` or `exit code 1`."""
        if self.code >= 0:
            return f"exit code {self.code}"
        known = {int(signal): signal.name for signal in signal.Signals}
        return f"signal {known.get(-self.code, -self.code)}"


@dataclass(frozen=True, slots=True)
class _Interim:
    """What a worker reports before its task has ended."""

    value: object


_to_coordinator: list[Connection] = []


def send_interim(value: object) -> None:
    """In a worker, add a value to `Workers.interim`, which outlasts the task. Elsewhere, do nothing."""
    for pipe in _to_coordinator:
        pipe.send((None, _Interim(value)))


class RemoteError(Exception):
    """An exception from a worker, other than a DemiError, with its type's name and its traceback as text."""

    def __init__(self, name: str, text: str, tb: str) -> None:
        super().__init__(text)
        self.name = name
        self.text = text
        self.tb = tb

    def __str__(self) -> str:
        return f"{self.name}: {self.text}"

    def __reduce__(self) -> tuple[object, ...]:
        return (RemoteError, (self.name, self.text, self.tb))


class TaskEngine[Task, Answer](Protocol):
    """Executes the tasks of a search. Leaving its context stops all work that is still running."""

    def __enter__(self) -> Self:
        """Return the engine for use in a `with` block."""

    def __exit__(self, *error: object) -> None:
        """Stop the workers."""

    @property
    def slots(self) -> int:
        """The number of tasks that it can run concurrently. This may change over time."""

    @property
    def task_seconds(self) -> float:
        """How long a task should take so that the cost of handing it over is negligible."""

    @property
    def tasks(self) -> list[Task]:
        """The tasks that were submitted and have not finished."""

    def submit(self, task: Task) -> None:
        """Queue a task, to be run as soon as a worker is free."""

    def answers(self, seconds: float) -> list[tuple[Task, Answer | Killed]]:
        """Wait up to `seconds`, and return the finished tasks with their results. Raises EngineGone."""


@dataclass(slots=True)
class _Worker[Task]:
    """A worker process. `task` is its current task with the attempt number, or None if it is idle."""

    process: BaseProcess
    pipe: Connection
    task: tuple[Task, int] | None = None


class Workers[Task, Answer]:
    """A `TaskEngine` with processes on this machine.

    Each worker calls `begin` once, which returns the function that performs a task. `method` is the
    multiprocessing start method; with `spawn`, `begin` must be picklable.
    """

    task_seconds = TASK_SECONDS

    def __init__(
        self, count: int, begin: Callable[[], Callable[[Task], Answer]], method: str = "fork"
    ) -> None:
        """Start `count` worker processes, each of which calls `begin` to get its task function."""
        self.slots = count
        self.interim: list[Any] = []
        self._begin = begin
        self._method = method
        self._waiting: deque[tuple[Task, int]] = deque()
        self._workers = [self._start() for _ in range(count)]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        """Kill the workers, even if they are busy."""
        with orphans.outliving(filter(None, (worker.process.pid for worker in self._workers))):
            for worker in self._workers:
                worker.process.kill()
            for worker in self._workers:
                worker.process.join()
                worker.pipe.close()

    @property
    def tasks(self) -> list[Task]:
        """The tasks that were submitted and have not finished."""
        running = [worker.task for worker in self._workers if worker.task is not None]
        return [task for task, _ in (*running, *self._waiting)]

    def submit(self, task: Task) -> None:
        """Queue a task, and send it to a worker if one is idle."""
        self._waiting.append((task, 1))
        self._dispatch()

    def answers(self, seconds: float) -> list[tuple[Task, Answer | Killed]]:
        """Wait up to `seconds`, and return the finished tasks with their results.

        If a task raised a DemiError, it is raised here. Any other exception is raised as
        RemoteError.
        """
        busy = [worker for worker in self._workers if worker.task is not None]
        wait([handle for w in busy for handle in (w.pipe, w.process.sentinel)], seconds)
        found: list[tuple[Task, Answer | Killed]] = []
        for worker in busy:
            alive = worker.process.is_alive()
            if worker.pipe.poll():  # a result that was sent before the worker died still counts
                found += self._receive_result(worker)
            elif not alive:
                found += self._replace_dead_worker(worker)
        self._dispatch()
        return found

    def _receive_result(self, worker: _Worker[Task]) -> list[tuple[Task, Answer | Killed]]:
        """Read a worker's result and return it with its task; raise the error if the task failed."""
        try:
            error, answer = worker.pipe.recv()
        except EOFError, OSError:
            return self._replace_dead_worker(worker)
        if isinstance(answer, _Interim):
            self.interim.append(answer.value)
            return []
        assert worker.task is not None
        (task, _), worker.task = worker.task, None
        if error is not None:
            raise error
        return [(task, answer)]

    def _replace_dead_worker(self, worker: _Worker[Task]) -> list[tuple[Task, Answer | Killed]]:
        """Replace a dead worker, and either retry its task or report it as `Killed`."""
        assert worker.task is not None
        task, tries = worker.task
        worker.process.join()
        worker.pipe.close()
        self._workers[self._workers.index(worker)] = self._start()
        if tries >= MAX_ATTEMPTS:
            return [(task, Killed(worker.process.exitcode or 0))]
        self._waiting.appendleft((task, tries + 1))
        return []

    def _dispatch(self) -> None:
        """Send waiting tasks to idle workers."""
        for worker in self._workers:
            if worker.task is None and self._waiting:
                worker.task = self._waiting.popleft()
                try:
                    worker.pipe.send(worker.task[0])
                except OSError:  # it died while it was idle: `answers` sees its sentinel
                    continue

    def _start(self) -> _Worker[Task]:
        """Start a worker process."""
        context = multiprocessing.get_context(self._method)
        ours, theirs = context.Pipe()
        given = (theirs, os.getpid(), self._begin)
        process: BaseProcess = context.Process(target=_serve, args=given, daemon=True)  # type: ignore[attr-defined]
        process.start()
        theirs.close()  # so that the pipe reaches end-of-file when the worker dies
        return _Worker(process, ours)


def _serve(
    pipe: Connection, coordinator: int, begin: Callable[[], Callable[[Any], object]]
) -> None:
    """Perform tasks in a worker until it is killed."""
    begin_worker(coordinator)
    _to_coordinator[:] = [pipe]
    work: Callable[[Any], object] | None = None
    while True:
        task = pipe.recv()
        try:
            work = work or begin()  # inside, so that an error here is reported as that of a task
            pipe.send((None, work(task)))
        except (DemiError, RemoteError) as error:
            pipe.send((error, None))
        except Exception as error:
            text = "".join(traceback.format_exception(error))
            pipe.send((RemoteError(type(error).__name__, str(error), text), None))


def may_have_children() -> None:
    """Let this worker start processes, which `multiprocessing` forbids to daemons.

    This is safe because demi's workers exit when their parent does.
    """
    multiprocessing.current_process().daemon = False


def forking(begin: Callable[[], Callable[[], Callable[[Any], object]]]) -> Callable[[Any], object]:
    """Return a function that performs each task in a fork of this process, which is cheap to replace."""
    may_have_children()
    pool: Workers[Any, Any] = Workers(1, begin())

    def work(task: object) -> object:
        """Run one task in the forked worker and wait for its result."""
        pool.submit(task)
        while not (found := pool.answers(1.0)):
            pass
        return found[0][1]

    return work
