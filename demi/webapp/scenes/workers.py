"""Start the worker processes of a scene, and keep them for further runs while that is allowed.

A new worker is slow: it copies each page of the test process that it touches, and fills the caches of its
framework. A search therefore reuses workers, as a server does. But a reused worker may remember something
about a database state that has since been restored, so only runs on new workers can prove a finding.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from msgspec.structs import replace

from demi.databases.model import SceneError
from demi.databases.statements import ANY_TABLE, Statement
from demi.webapp.scenes.messages import (
    Channel,
    Message,
    StaleWorkerError,
    StartWorker,
    StopWorker,
    WorkerFailure,
    WorkerStarted,
)


@dataclass(frozen=True)
class Worker:
    """A process that serves one request at a time."""

    pid: int
    channel: Channel


class Workers:
    """The workers of one scene. `fork` is the channel to the scene's fork, which starts and kills them."""

    def __init__(self, fork: Channel) -> None:
        self._fork = fork
        self._idle: dict[int, Worker] = {}
        self.may_reuse = False
        self.has_reused = False
        """Some run has had a worker that was not new."""
        self.cached_tables: frozenset[str] = frozenset()
        """The tables that a worker reads only once, as Django does with its sites and content types.

        That is harmless for as long as no request writes them.
        """

    def is_cached_read(self, statement: Statement) -> bool:
        """Return whether a statement reads only cached tables. Raise StaleWorkerError if it writes one."""
        if not self.cached_tables:
            return False
        if self.may_reuse and statement.writes & {*self.cached_tables, ANY_TABLE}:
            raise StaleWorkerError
        return (
            bool(statement.reads) and statement.reads <= self.cached_tables and not statement.locks
        )

    def start(self, slot: int, message: StartWorker, terminal: Sequence[int] = ()) -> Worker:
        """Start a request on the idle worker of this slot, or on a new one."""
        message = replace(message, keeps_worker=self.may_reuse)
        if self.may_reuse and (worker := self._idle.pop(slot, None)):
            self.has_reused = True
            try:
                worker.channel.send(message)
            except ConnectionError:
                self.stop(worker)
                raise StaleWorkerError from None
            return worker
        channel, theirs = Channel.pair()
        try:
            started = self._ask_fork(message, [theirs.fileno(), *terminal])
        finally:
            theirs.close()
        assert isinstance(started, WorkerStarted)
        return Worker(started.pid, channel)

    def keep(self, slot: int, worker: Worker) -> None:
        """Take back a worker that waits for another request."""
        if self._idle.setdefault(slot, worker) is not worker:
            self.stop(worker)

    def stop(self, worker: Worker) -> None:
        """Kill a worker, and wait until it is gone."""
        with suppress(SceneError):
            self._ask_fork(StopWorker(worker.pid))
        worker.channel.close()

    @contextmanager
    def reusing(self, may_reuse: bool) -> Iterator[None]:
        """Set, inside this context, whether a worker process may serve more than one request."""
        before = self.may_reuse
        self.may_reuse = may_reuse
        try:
            yield
        finally:
            self.may_reuse = before

    def _ask_fork(self, message: Message, descriptors: Sequence[int] = ()) -> Message:
        """Send a message to the scene's fork and return its answer.

        Raises SceneError if the fork has failed.
        """
        with suppress(ConnectionError):
            self._fork.send(message, descriptors)
        answer = self._fork.receive()
        if answer is None or isinstance(answer, WorkerFailure):
            raise SceneError(answer.reason if answer else "the fork of the test process has ended")
        return answer

    def close(self) -> None:
        """End the scene's fork, which kills the workers that are left."""
        self._fork.hang_up()
        while self._idle:
            self._idle.popitem()[1].channel.close()
