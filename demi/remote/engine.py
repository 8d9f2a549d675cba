"""Run the tasks of a search on a Dask cluster, as a `TaskEngine` (see `scheduler/workers.py`).

Each Dask worker passes its tasks to a child process, so a run that crashes its process is noticed
at once and the worker survives. A task that is lost with its machine is plain data, which Dask
gives to another worker. The child is forked from a process that has the target's hash seed and has
already imported it, so it is replaced quickly.

Whoever can reach the scheduler can run code on the cluster, since Dask itself sends functions.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import platform
import queue
import shutil
import time
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from functools import partial
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlsplit

from distributed import (
    Client,
    KilledWorker,
    Scheduler,
    SchedulerPlugin,
    Worker,
    WorkerPlugin,
    get_worker,
)
from distributed.core import rpc
from distributed.security import Security

from demi import __version__
from demi.confinement.child import allow_endpoint
from demi.core.errors import DemiError, EngineGone, UsageError
from demi.core.phase import post_urgent_notice
from demi.interpose.python.process_setup import VARIABLE
from demi.remote.files import Project
from demi.remote.surroundings import SurroundingsCheck, Watched, begin_watched
from demi.scheduler.workers import (
    TASK_SECONDS,
    Killed,
    RemoteError,
    Workers,
    forking,
    may_have_children,
)

Begin = Callable[[Path], Callable[[], Callable[[Any], Any]]]
"""Imports the target from the directory of the sent files. Its result is called in each forked
process, and returns the function that performs a task."""

TASKS_PER_THREAD = 2  # so that the next task is already there when one finishes
CONNECT_SECONDS = 10.0
HAND_OVER_SECONDS = 0.01  # the measured overhead of one task, in the scheduler and here
SHARE = 10  # a task lasts this many times as long as handing out all the others
TASK_SECONDS_MAX = 30.0  # so that a finding is reported soon, and a lost machine costs little
TICK_SECONDS = 0.2
MAX_ATTEMPTS = 3  # a cluster that loses one task this often is given up
NO_WORKER_SECONDS = 30.0  # enough for Dask to restart a worker, or for a launcher to replace it


def connect(address: str) -> Any:
    """Return a Dask client for a scheduler. Raise UsageError if none responds.

    Dask's log messages are suppressed, since demi reports the same failures as errors.
    """
    logging.getLogger("distributed").setLevel(logging.CRITICAL)
    client: Any = Client  # it has few types
    try:
        _allow_scheduler(address)
        asyncio.run(asyncio.wait_for(_check_scheduler(address), CONNECT_SECONDS))
        return client(address, timeout=CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError, TypeError) as error:
        known = str(error) or f"nothing in {CONNECT_SECONDS:.0f} seconds"
        raise UsageError(
            f"no scheduler answers at {address}: {known}"[:300],
            where="--on",
            remedy="start one with demi cluster start, which prints its address",
        ) from None


def _allow_scheduler(address: str) -> None:
    """Let this process reach the scheduler although the target that it has loaded is confined."""
    location = urlsplit(address if "://" in address else f"tcp://{address}")
    if location.hostname and location.port:
        allow_endpoint((location.hostname, location.port))


async def _check_scheduler(address: str) -> None:
    """Check that the address is a scheduler's. A client would wait for ever for anything else."""
    call: Any = rpc  # untyped, as the next
    security: Any = Security
    given = security().get_connection_args("client")
    async with call(address, connection_args=given, timeout=CONNECT_SECONDS) as there:
        known = await there.identity()
    if known["type"] != "Scheduler":
        raise ValueError(
            f"this address is that of a {known['type'].lower()}, whose scheduler is {known.get('scheduler')}"
        )


class Cluster[Task, Answer]:
    """A `TaskEngine` whose tasks run on a Dask cluster.

    It raises the errors of its tasks, UsageError if the cluster has no worker or one with another
    program, and EngineGone if the cluster stops responding or has lost its last worker.

    begin: see `Begin`. It is pickled, so it must be a module-level function or a method of plain
        data.
    project: the target's files.
    check: compares what a worker has used with this machine.
    hash_seed: the PYTHONHASHSEED of the processes.
    """

    def __init__(
        self,
        address: str,
        begin: Begin,
        project: Project,
        check: SurroundingsCheck,
        hash_seed: str = "",
    ) -> None:
        self._address = address
        self._check = check
        self._had_worker_at = time.monotonic()
        self._client = connect(address)
        self._name = f"demi-{os.urandom(8).hex()}"  # of this search, among others on the cluster
        self._done: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._pending: dict[Any, tuple[Task, int]] = {}
        self._workers: set[str] = set()
        if not self.slots:
            self._client.close()
            remedy = f"demi cluster worker {address}"
            raise UsageError(
                f"no worker is connected to the scheduler at {address}", where="--on", remedy=remedy
            )
        self._client.register_plugin(SearchCleanup(self._client.id, self._name), name=self._name)
        processes = Processes(partial(begin_watched, begin), project, hash_seed or "0")
        self._client.register_plugin(processes, name=self._name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        """Make the workers abandon this search."""
        with contextlib.suppress(OSError, TimeoutError):  # it may have gone: nothing is left to end
            self._client.unregister_worker_plugin(self._name)
        self._client.close(timeout=CONNECT_SECONDS)

    @property
    def slots(self) -> int:
        """How many tasks the cluster should have in progress at once."""
        return TASKS_PER_THREAD * sum(self._count_threads().values())

    def _count_threads(self) -> dict[str, int]:
        """Return the threads of each worker. Raise EngineGone if there has been none for too long."""
        with self._dask_errors():
            threads: dict[str, int] = self._client.nthreads()
        now = time.monotonic()
        if self._workers:  # It was there until now, however long ago this was last asked.
            self._had_worker_at = now
        if lost := sorted(self._workers - {*threads}):
            if threads:
                sequel = "others repeat its runs"
            else:
                sequel = f"the search ends unless another joins in {NO_WORKER_SECONDS:.0f} seconds"
            post_urgent_notice(f"lost the Dask worker at {', '.join(lost)}; {sequel}")
        self._workers = {*threads}
        if not threads and now - self._had_worker_at > NO_WORKER_SECONDS:
            raise EngineGone(
                f"the cluster at {self._address} has had no worker for {NO_WORKER_SECONDS:.0f} seconds",
                where="--on",
                remedy=f"start one with demi cluster worker {self._address}",
            )
        return threads

    @property
    def task_seconds(self) -> float:
        """The desired length of a task, which grows with the cluster so that the scheduler keeps up."""
        wanted = SHARE * HAND_OVER_SECONDS * self.slots / TASKS_PER_THREAD
        return min(max(TASK_SECONDS, wanted), TASK_SECONDS_MAX)

    @property
    def tasks(self) -> list[Task]:
        """The tasks that have been submitted and not yet answered."""
        return [task for task, _ in self._pending.values()]

    def submit(self, task: Task, tries: int = 1) -> None:
        """Send a task to the cluster. `tries` counts the attempts, including this one."""
        with self._dask_errors():
            future = self._client.submit(perform, self._name, task, pure=False)
        self._pending[future] = task, tries
        future.add_done_callback(self._done.put)

    def each(self, task: Task) -> dict[str, Answer]:
        """Run one task on every worker, and return the results by the workers' addresses."""
        with self._dask_errors():
            workers = sorted(self._client.scheduler_info(n_workers=-1)["workers"])
            futures = {
                worker: self._client.submit(perform, self._name, task, pure=False, workers=[worker])
                for worker in workers
            }
        while waiting := {worker for worker, future in futures.items() if not future.done()}:
            if not waiting <= self._count_threads().keys():  # No other worker may take its task.
                raise self._gone_error()
            time.sleep(TICK_SECONDS)
        return {worker: self._unwrap_result(future) for worker, future in futures.items()}

    def answers(self, seconds: float) -> list[tuple[Task, Answer | Killed]]:
        """Wait up to `seconds` for finished tasks, and return them with their results."""
        try:
            found = [self._done.get(timeout=seconds)]
        except queue.Empty:
            if self._client.status != "running":
                raise self._gone_error() from None
            self._count_threads()
            return []
        while not self._done.empty():
            found.append(self._done.get())
        return [answer for future in found for answer in self._collect_result(future)]

    def _collect_result(self, future: Any) -> list[tuple[Task, Answer | Killed]]:
        """Return the result of a finished future, or resubmit its task if the worker was lost."""
        task, tries = self._pending.pop(future)
        if future.status == "finished":
            with self._dask_errors():
                return [(task, self._unwrap_result(future))]
        error = future.exception() if future.status == "error" else None
        if error is not None and not isinstance(error, KilledWorker):
            raise error
        if tries >= MAX_ATTEMPTS:
            raise self._gone_error()
        self.submit(task, tries + 1)
        return []

    def _unwrap_result(self, future: Any) -> Any:
        """Return a task's result, or raise its error, or that its worker has tested another program."""
        error, answer = future.result()
        if error is not None:
            raise error
        if not isinstance(answer, Watched):  # Its process has died, or the search is over.
            return answer
        self._check.check(answer.surroundings)
        return answer.answer

    @contextlib.contextmanager
    def _dask_errors(self) -> Iterator[None]:
        """Turn the various errors that Dask raises for a lost scheduler into EngineGone."""
        try:
            yield
        except (CancelledError, OSError, RuntimeError, ValueError) as error:
            raise self._gone_error() from error

    def _gone_error(self) -> EngineGone:
        """Build the error for a cluster that has stopped responding."""
        return EngineGone(
            f"the cluster at {self._address} no longer answers, or keeps losing its workers",
            where="--on",
            remedy=f"see demi cluster status {self._address}",
        )


class SearchCleanup(SchedulerPlugin):
    """Ends a search on the workers when its client has gone, even if that was killed."""

    def __init__(self, client: str, search: str) -> None:
        self._client = client
        self._search = search

    def remove_client(self, scheduler: Scheduler, client: str) -> None:
        if client == self._client:
            scheduler.loop.add_callback(self._end_search, scheduler)

    async def _end_search(self, scheduler: Scheduler) -> None:
        scheduler.remove_plugin(self._search)
        if self._search in scheduler.worker_plugins:
            await scheduler.unregister_worker_plugin(None, self._search)


class Processes(WorkerPlugin):
    """A Dask worker's state for one search: the files, and a process for each concurrent task."""

    def __init__(self, begin: Begin, project: Project, hash_seed: str) -> None:
        self._begin = begin
        self._project = project
        self._hash_seed = hash_seed
        self._idle: list[Workers[Any, Any]] = []
        self._is_finished = False

    def setup(self, worker: Worker) -> None:
        """Write the target's files into a folder on this Dask worker."""
        self._folder = Path(worker.local_directory, f"demi-{id(self)}")
        self._home = self._project.write(self._folder)
        self._project = self._project._replace(files={})  # Images would fill the memory.

    def teardown(self, worker: Worker) -> None:
        """Stop this search's idle child processes on the worker, and remove its files."""
        self._is_finished = True
        while self._idle:
            self._idle.pop().__exit__(None, None, None)
        shutil.rmtree(self._folder, ignore_errors=True)

    def perform(self, task: object) -> Any:
        """Run a task. Return `Killed` if it always crashes its process, and None if the search is over."""
        pool = self._idle.pop() if self._idle else self._start()
        pool.submit(task)
        kept = False
        try:
            while not self._is_finished:
                for _, answer in pool.answers(TICK_SECONDS):
                    kept = not self._is_finished
                    return answer
            return None
        finally:
            if kept:
                self._idle.append(pool)
            else:
                pool.__exit__(None, None, None)

    def _start(self) -> Workers[Any, Any]:
        """Start a child process for running tasks, with the target's hash seed."""
        may_have_children()
        os.environ[VARIABLE] = self._hash_seed  # for the processes that start from now on
        return Workers(1, partial(forking, partial(self._begin, self._home)), "spawn")


def versions() -> dict[str, str]:
    """Return the versions that must be the same on every machine."""
    return {"demi": __version__, "python": platform.python_version()}


def perform(name: str, task: object) -> tuple[Exception | None, Any]:
    """Run a task of the search `name` on a worker, and return its error and its result."""
    processes = get_worker().plugins[name]
    assert isinstance(processes, Processes)
    try:
        return None, processes.perform(task)
    except (DemiError, RemoteError) as error:
        return error, None
