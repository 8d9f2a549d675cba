"""The tasks of a search on other machines: an `Engine` (`demi/scheduler/workers.py`) over a cluster of Dask.

A worker of the cluster gives each task to a process of its own, by the same `Workers` as on
one machine, so a run that ends its process is known at once and the worker lives on; and a task that is lost
with its machine is data, which Dask gives to another.  The process is forked from one that was started with
the hash seed of the target and has imported it, so another takes its place in a moment.

Whoever reaches the scheduler of a cluster can run code there: Dask itself sends functions.  Importing this
module needs the extra `cluster`.  Not here: what a search sends and how a cluster starts (`command.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import platform
import queue
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import CancelledError
from functools import partial
from pathlib import Path
from typing import Any, Generic, Self, TypeVar
from urllib.parse import urlsplit

from distributed import Client, KilledWorker, Worker, WorkerPlugin, get_worker
from distributed.core import rpc
from distributed.security import Security

from demi import __version__
from demi.confinement.child import allow_endpoint
from demi.core.errors import DemiError, EngineGone, UsageError
from demi.interpose.python.process_setup import VARIABLE
from demi.scheduler.workers import (
    TASK_SECONDS,
    Killed,
    RemoteError,
    Workers,
    forking,
    may_have_children,
)

Task = TypeVar("Task")
Answer = TypeVar("Answer")
Begin = Callable[[Path], Callable[[], Callable[[Any], Any]]]
"""Called with the folder of the files that were sent, to import what is needed; what it returns is called in
each fork of that process, and returns what does a task."""

AHEAD = 2  # tasks for each thread of the cluster: the next one is there when one is done
CONNECT_SECONDS = 10.0
HAND_OVER_SECONDS = 0.01  # of work for the scheduler and this process, for each task (measured)
SHARE = 10  # handing out the others takes at most one part in so many of the time of a task
TASK_SECONDS_MAX = 30.0  # so that a find is certain soon, and little is lost with a machine
TICK_SECONDS = 0.2
TRIES = 3  # a cluster that loses a task so often is not to be relied on


def connect(address: str) -> Any:
    """A Client of the scheduler.  Raises UsageError when there is none.

    Its messages for the log are left out: what they report is raised here.
    """
    logging.getLogger("distributed").setLevel(logging.CRITICAL)
    client: Any = Client  # it has few types
    try:
        _allow_scheduler(address)
        asyncio.run(asyncio.wait_for(_scheduler(address), CONNECT_SECONDS))
        return client(address, timeout=CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError, TypeError) as error:
        known = str(error) or f"nothing in {CONNECT_SECONDS:.0f} seconds"
        raise UsageError(
            f"no scheduler answers at {address}: {known}"[:300],
            where="--on",
            remedy="demi cluster start begins one and prints its address",
        ) from None


def _allow_scheduler(address: str) -> None:
    """Let this process reach the scheduler although the target that it has loaded is confined."""
    location = urlsplit(address if "://" in address else f"tcp://{address}")
    if location.hostname and location.port:
        allow_endpoint((location.hostname, location.port))


async def _scheduler(address: str) -> None:
    """Ask who is there: a Client waits for ever for an answer from something else."""
    call: Any = rpc  # untyped, as the next
    security: Any = Security
    given = security().get_connection_args("client")
    async with call(address, connection_args=given, timeout=CONNECT_SECONDS) as there:
        known = await there.identity()
    if known["type"] != "Scheduler":
        raise ValueError(f"it is a {known['type'].lower()} of {known.get('scheduler')}")


class Cluster(Generic[Task, Answer]):
    """An Engine.  begin: is sent, so it is a function of a module, or a method of an object that is data.

    files: content by relative name, for the folder that `begin` gets.  hash_seed: of the processes.
    Raises what a task raised, UsageError when the cluster has no worker, and EngineGone when it goes away.
    """

    def __init__(
        self, address: str, begin: Begin, files: Mapping[str, bytes], hash_seed: str = ""
    ) -> None:
        self._address = address
        self._client = connect(address)
        self._name = f"demi-{os.urandom(8).hex()}"  # of this search, among others on the cluster
        self._done: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._at_work: dict[Any, tuple[Task, int]] = {}
        if not self.slots:
            self._client.close()
            remedy = f"demi cluster worker {address}"
            raise UsageError(f"no worker at {address}", where="--on", remedy=remedy)
        self._client.register_plugin(
            Processes(begin, dict(files), hash_seed or "0"), name=self._name
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        """The workers forget this search, whatever they are at."""
        with contextlib.suppress(OSError, TimeoutError):  # it may have gone: nothing is left to end
            self._client.unregister_worker_plugin(self._name)
        self._client.close(timeout=CONNECT_SECONDS)

    @property
    def slots(self) -> int:
        with self._reached():
            return AHEAD * int(sum(self._client.nthreads().values()))

    @property
    def task_seconds(self) -> float:
        """The more workers, the longer, so that the scheduler keeps up with them."""
        wanted = SHARE * HAND_OVER_SECONDS * self.slots / AHEAD
        return min(max(TASK_SECONDS, wanted), TASK_SECONDS_MAX)

    @property
    def tasks(self) -> list[Task]:
        return [task for task, _ in self._at_work.values()]

    def submit(self, task: Task, tries: int = 1) -> None:
        with self._reached():
            future = self._client.submit(perform, self._name, task, pure=False)
        self._at_work[future] = task, tries
        future.add_done_callback(self._done.put)

    def each(self, task: Task) -> dict[str, Answer]:
        """The answer of each worker to one task, by its address."""
        with self._reached():
            workers = sorted(self._client.scheduler_info(n_workers=-1)["workers"])
            futures = {
                worker: self._client.submit(perform, self._name, task, pure=False, workers=[worker])
                for worker in workers
            }
        return {worker: _answer(future) for worker, future in futures.items()}

    def answers(self, seconds: float) -> list[tuple[Task, Answer | Killed]]:
        try:
            found = [self._done.get(timeout=seconds)]
        except queue.Empty:
            if self._client.status != "running":
                raise self._gone() from None
            return []
        while not self._done.empty():
            found.append(self._done.get())
        return [answer for future in found for answer in self._received(future)]

    def _received(self, future: Any) -> list[tuple[Task, Answer | Killed]]:
        task, tries = self._at_work.pop(future)
        if future.status == "finished":
            with self._reached():
                return [(task, _answer(future))]
        error = future.exception() if future.status == "error" else None
        if error is not None and not isinstance(error, KilledWorker):
            raise error
        if tries >= TRIES:
            raise self._gone()
        self.submit(task, tries + 1)
        return []

    @contextlib.contextmanager
    def _reached(self) -> Iterator[None]:
        """Dask raises several errors where its scheduler has gone; here it is always the same one."""
        try:
            yield
        except (CancelledError, OSError, RuntimeError, ValueError) as error:
            raise self._gone() from error

    def _gone(self) -> EngineGone:
        return EngineGone(
            f"the cluster at {self._address} no longer answers, or loses its workers",
            where="--on",
            remedy=f"see demi cluster status {self._address}",
        )


class Processes(WorkerPlugin):
    """What a worker keeps for one search: its files, and a process for each task that it does at a time."""

    def __init__(self, begin: Begin, files: dict[str, bytes], hash_seed: str) -> None:
        self._begin = begin
        self._files = files
        self._hash_seed = hash_seed
        self._idle: list[Workers[Any, Any]] = []
        self._over = False

    def setup(self, worker: Worker) -> None:
        folder = Path(worker.local_directory, f"demi-{id(self)}")
        for name, content in self._files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)
            (folder / name).chmod(0o700)  # it may be a program
        self._folder = folder

    def teardown(self, worker: Worker) -> None:
        self._over = True
        while self._idle:
            self._idle.pop().__exit__(None, None, None)

    def perform(self, task: Any) -> Any:
        """The answer of a process, which is Killed where it ends each time; None when the search is over."""
        pool = self._idle.pop() if self._idle else self._start()
        pool.submit(task)
        kept = False
        try:
            while not self._over:
                for _, answer in pool.answers(TICK_SECONDS):
                    kept = not self._over
                    return answer
            return None
        finally:
            if kept:
                self._idle.append(pool)
            else:
                pool.__exit__(None, None, None)

    def _start(self) -> Workers[Any, Any]:
        may_have_children()
        os.environ[VARIABLE] = self._hash_seed  # for the processes that start from now on
        return Workers(1, partial(forking, partial(self._begin, self._folder)), "spawn")


def versions() -> dict[str, str]:
    """Those that must be the same on each machine."""
    return {"demi": __version__, "python": platform.python_version()}


def perform(name: str, task: Any) -> tuple[Exception | None, Any]:
    """A task, on a worker: what it raised, or its answer.  name: of the search."""
    processes = get_worker().plugins[name]
    assert isinstance(processes, Processes)
    try:
        return None, processes.perform(task)
    except (DemiError, RemoteError) as error:
        return error, None


def _answer(future: Any) -> Any:
    error, answer = future.result()
    if error is not None:
        raise error
    return answer
