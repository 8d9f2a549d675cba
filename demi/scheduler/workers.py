"""Processes that do tasks for a search, each of which may die at any moment.

The search must know which task a dead process had, so a process gets one task at a time over
a pipe of its own; its end is seen at once (the sentinel of `multiprocessing.Process`), another process takes
its place, and the task is done again.  A task whose process dies each time is returned as `Killed`, since it
is the task that does it.

The processes are forked, so what they run may hold functions.  `demi/cluster` is the same seam on other
machines.  Not here: which tasks there are, and in which order their answers count
(`demi/fuzzer/run.py`, `demi/dpor/parallel.py`).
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
from typing import Any, Generic, Protocol, Self, TypeVar

from demi.core.errors import DemiError
from demi.interpose.python.process_setup import begin_worker

Task = TypeVar("Task")
Answer = TypeVar("Answer")
TRIES = 3  # a process that dies so often over one task dies because of it
TASK_SECONDS = 1.0  # long against a hand-over (1 ms), short enough for Ctrl-C and limits of time


@dataclass(frozen=True, slots=True)
class Killed:
    """A task whose process died each time.  code: of the last exit; -9 for signal 9."""

    code: int

    @property
    def text(self) -> str:
        """`signal SIGSEGV`, `exit code 1`."""
        if self.code >= 0:
            return f"exit code {self.code}"
        known = {int(one): one.name for one in signal.Signals}
        return f"signal {known.get(-self.code, -self.code)}"


class RemoteError(Exception):
    """What a task raised that is no DemiError.  name: of its type.  tb: the traceback, as text."""

    def __init__(self, name: str, text: str, tb: str) -> None:
        super().__init__(text)
        self.name = name
        self.text = text
        self.tb = tb

    def __str__(self) -> str:
        return f"{self.name}: {self.text}"

    def __reduce__(self) -> tuple[object, ...]:
        return (RemoteError, (self.name, self.text, self.tb))


class TaskEngine(Protocol[Task, Answer]):
    """Where the tasks of a search are done; a context manager that ends what is still at work."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *error: object) -> None: ...

    @property
    def slots(self) -> int:
        """How many tasks it can use now; may change."""

    @property
    def task_seconds(self) -> float:
        """How long a task should take, so that handing it over costs little."""

    @property
    def tasks(self) -> list[Task]:
        """What was submitted and has no answer yet."""

    def submit(self, task: Task) -> None:
        """Do it as soon as there is room."""

    def answers(self, seconds: float) -> list[tuple[Task, Answer | Killed]]:
        """What has come back, after at most so many seconds; may be empty.  Raises EngineGone."""


@dataclass(slots=True)
class _Worker(Generic[Task]):
    """One process.  task: what it is at, with how often that was begun; None while it is idle."""

    process: BaseProcess
    pipe: Connection
    task: tuple[Task, int] | None = None


class Workers(Generic[Task, Answer]):
    """An Engine on this machine.  begin: called once in each process, returns what does a task there.

    method: how processes start; with `spawn`, `begin` is sent to them.
    Raises what a task raised: a DemiError as it was, anything else as RemoteError.
    """

    task_seconds = TASK_SECONDS

    def __init__(
        self, count: int, begin: Callable[[], Callable[[Task], Answer]], method: str = "fork"
    ) -> None:
        self.slots = count
        self._begin = begin
        self._method = method
        self._waiting: deque[tuple[Task, int]] = deque()
        self._workers = [self._start() for _ in range(count)]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        """End the processes, whatever they are at."""
        for worker in self._workers:
            worker.process.kill()
        for worker in self._workers:
            worker.process.join()
            worker.pipe.close()

    @property
    def tasks(self) -> list[Task]:
        """What was submitted and has no answer yet."""
        at_work = [worker.task for worker in self._workers if worker.task is not None]
        return [task for task, _ in (*at_work, *self._waiting)]

    def submit(self, task: Task) -> None:
        self._waiting.append((task, 1))
        self._hand_out()

    def answers(self, seconds: float) -> list[tuple[Task, Answer | Killed]]:
        """What has come back, after at most so many seconds; may be empty."""
        busy = [worker for worker in self._workers if worker.task is not None]
        wait([one for w in busy for one in (w.pipe, w.process.sentinel)], seconds)
        found: list[tuple[Task, Answer | Killed]] = []
        for worker in busy:
            alive = worker.process.is_alive()
            if worker.pipe.poll():  # what a process said before its end counts
                found += self._received(worker)
            elif not alive:
                found += self._died(worker)
        self._hand_out()
        return found

    def _received(self, worker: _Worker[Task]) -> list[tuple[Task, Answer | Killed]]:
        try:
            error, answer = worker.pipe.recv()
        except (EOFError, OSError):
            return self._died(worker)
        assert worker.task is not None
        (task, _), worker.task = worker.task, None
        if error is not None:
            raise error
        return [(task, answer)]

    def _died(self, worker: _Worker[Task]) -> list[tuple[Task, Answer | Killed]]:
        """Another process takes its place."""
        assert worker.task is not None
        task, tries = worker.task
        worker.process.join()
        worker.pipe.close()
        self._workers[self._workers.index(worker)] = self._start()
        if tries >= TRIES:
            return [(task, Killed(worker.process.exitcode or 0))]
        self._waiting.appendleft((task, tries + 1))
        return []

    def _hand_out(self) -> None:
        for worker in self._workers:
            if worker.task is None and self._waiting:
                worker.task = self._waiting.popleft()
                try:
                    worker.pipe.send(worker.task[0])
                except OSError:  # it died while it was idle: `answers` sees its sentinel
                    continue

    def _start(self) -> _Worker[Task]:
        context = multiprocessing.get_context(self._method)
        ours, theirs = context.Pipe()
        given = (theirs, os.getpid(), self._begin)
        process: BaseProcess = context.Process(target=_serve, args=given, daemon=True)  # type: ignore[attr-defined]
        process.start()
        theirs.close()  # so that the end of the process is the end of the pipe
        return _Worker(process, ours)


def _serve(pipe: Connection, coordinator: int, begin: Callable[[], Callable[[Any], Any]]) -> None:
    """The work of a process, until it is killed."""
    begin_worker(coordinator)
    work: Callable[[Any], Any] | None = None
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
    """`multiprocessing` allows none to daemons, such as Dask's workers and ours; ours end with theirs."""
    multiprocessing.current_process().daemon = False


def forking(begin: Callable[[], Callable[[], Callable[[Any], Any]]]) -> Callable[[Any], Any]:
    """What does a task in a fork of this process, so that another takes its place in a moment."""
    may_have_children()
    pool: Workers[Any, Any] = Workers(1, begin())

    def work(task: Any) -> Any:
        pool.submit(task)
        while not (found := pool.answers(1.0)):
            pass
        return found[0][1]

    return work
