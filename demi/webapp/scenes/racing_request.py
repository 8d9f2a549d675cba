"""Drive one worker process from the scheduler's side."""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic

from demi.core.exhaustion import name_exhausted
from demi.core.real_time import SLOWDOWN
from demi.databases.links import Link, ProxyLink, wait_readable
from demi.databases.model import SceneError
from demi.databases.sqlite import SqliteCopy
from demi.databases.statements import Statement
from demi.webapp.scenes.databases.sqlite import SqliteLink
from demi.webapp.scenes.messages import (
    DatabaseCall,
    OutsideEffect,
    Proceed,
    Response,
    SqliteOutcome,
    SqliteStatement,
    StaleWorkerError,
    StartWorker,
    WorkerFailure,
)
from demi.webapp.scenes.scene import Scene

PATIENCE_SECONDS = 30.0 * SLOWDOWN
"""How long a request may be silent before its scene is given up. It never decides an order."""
LOCK_POLL_SECONDS = 0.004
WORKERS_PER_SCENE = 2


@dataclass(frozen=True, slots=True, eq=False)
class Access:
    """A statement of one request, with what is known about it."""

    request: int
    ordinal: int
    """How many statements the request has sent before."""
    statement: Statement
    call: DatabaseCall
    link: Link
    held_locks: frozenset[str]
    """The tables that its transaction had written or locked before."""


def check_repetition(
    expected: Sequence[Access], seen: Sequence[Access], count: int | None = None
) -> None:
    """Raise StaleWorkerError unless two runs agree in their statements, or in the first `count`."""
    texts = [[access.statement.text for access in run] for run in (expected, seen)]
    if texts[0][:count] == texts[1][:count]:
        return
    in_both = set(texts[0]) & set(texts[1])
    written = {table for access in (*expected, *seen) for table in access.statement.locks}
    skipped = [
        access.statement.reads
        for access in (*expected[:count], *seen[:count])
        if access.statement.text not in in_both
        and not access.statement.locks
        and not access.statement.reads & written
    ]
    raise StaleWorkerError(frozenset().union(*skipped))


class RacingRequest:
    """The scheduler's handle on a request that runs in a worker.

    Whenever it is not running, it has a `pending` statement or a `response`.
    """

    on_effect: Callable[[OutsideEffect], Proceed | None]
    """If the worker reports its effects, this decides on each. None crashes the worker before it."""

    def __init__(
        self, scene: Scene, index: int, start: StartWorker, terminal: tuple[int, ...] = ()
    ) -> None:
        """Start request number `index` on a worker. `terminal` holds the descriptors for a debugger, if
        one is wanted.
        """
        self._scene = scene
        self.index = index
        self._is_debugged = bool(terminal)
        self._slot = index % WORKERS_PER_SCENE
        self._worker = scene.workers.start(self._slot, start, terminal)
        self._channel = self._worker.channel
        self._has_stopped = False
        self._proxies: list[ProxyLink] = []
        self._sqlite = {
            copy.address.key: SqliteLink(copy, self._channel)
            for copy in scene.databases.values()
            if isinstance(copy, SqliteCopy)
        }
        self._call = DatabaseCall()
        self._statement_count = 0
        self.pending: Access | None = None
        self.is_blocked = False
        """The pending statement was released and waits for a lock."""
        self.can_resume = False
        self.response: Response | None = None

    @property
    def links(self) -> list[Link]:
        """Its open connections to the copies."""
        return [*self._sqlite.values(), *self._proxies]

    def run_until_rest(self) -> None:
        """Relay its traffic until it has a new statement, waits for a lock, or has responded."""
        self.is_blocked = self.can_resume = False
        deadline = monotonic() + PATIENCE_SECONDS
        timeout = 0.0
        while self.response is None:
            if self._relay(timeout):
                timeout = 0.0
                continue
            held = [(link, statement) for link in self.links if (statement := link.held())]
            if (
                self.pending is not None
                and self.pending.link.is_running
                and self.pending.link in self.links
            ):
                is_due = timeout or isinstance(self.pending.link, SqliteLink)
                if is_due and self.pending.link.is_waiting():
                    self.is_blocked = True
                    return
            elif held:
                link, statement = held[0]
                # Whether or not a worker sends such a read, its other statements keep their ordinals.
                is_cached = self._scene.workers.is_cached_read(statement)
                if is_cached and self._scene.workers.may_reuse:
                    statement = Statement(statement.verb, statement.text)
                locks = frozenset(link.locks if link.in_transaction else ())
                self.pending = Access(
                    self.index, self._statement_count, statement, self._call, link, locks
                )
                self._statement_count += not is_cached and bool(
                    statement.tables or (statement.ends_transaction and locks)
                )
                return
            if monotonic() > deadline and not self._is_debugged:
                raise SceneError(
                    f"a request neither ended nor used its database for {PATIENCE_SECONDS:.0f} s; it"
                    " runs in a fork of the test, which has none of the test's other threads, so it"
                    " may wait for one of them, or for a lock that one held at the fork"
                )
            timeout = min(2 * timeout, 0.05) or LOCK_POLL_SECONDS
        self.pending = None
        self.stop()

    def _relay(self, timeout: float) -> bool:
        """Handle one source that has data. The worker's channel comes first: it announces each statement."""
        ends = {end: link for link in self._proxies for end in (link.server, link.client)}
        ready = wait_readable([self._channel, *ends, *self._scene.listeners], timeout)
        if not ready:
            return False
        if ready[0] is self._channel:
            self._read_message()
        elif ready[0] in ends:
            self._relay_bytes(ready[0], ends[ready[0]])
        else:
            self._proxies.append(
                self._scene.listeners[ready[0]].accept(self._scene.workers.may_reuse)
            )
        return True

    def _relay_bytes(self, end: socket.socket, link: ProxyLink) -> None:
        """Relay the available bytes from one end of a proxied connection, or close it at the end of
        the stream.
        """
        with suppress(ConnectionError):
            if data := end.recv(1 << 16):
                (link.from_server if end is link.server else link.from_client)(data)
                return
        self._proxies.remove(link)
        link.close()

    def _read_message(self) -> None:
        """Read one message from the worker, and update the state of the request."""
        match self._channel.receive():
            case DatabaseCall() as call:
                self._call = call
            case SqliteStatement(database, sql):
                link = self._sqlite[database]
                link.statement = link.database.describe(sql)
            case SqliteOutcome() as outcome:
                next(link for link in self._sqlite.values() if link.is_running).finish(outcome)
            case OutsideEffect() as effect:
                if (permission := self.on_effect(effect)) is None:
                    self.response = Response(0)
                else:
                    self._channel.send(permission)
            case Response(error=error) if error and name_exhausted(error, may_be_lock=True):
                raise SceneError(f"a request has failed with {error}")
            case Response() as response:
                self.response = response
            case WorkerFailure(reason):
                raise SceneError(reason)
            case _:
                raise SceneError("the process of a request has died")

    def crash(self) -> None:
        """Kill the worker before its pending statement. Its open transactions are rolled back."""
        self.response = Response(0)
        self.pending = None
        self.stop()

    def stop(self) -> None:
        """Give up the worker. When this returns, the databases have released the request's locks."""
        if self._has_stopped:
            return
        self._has_stopped = True
        if self.response is not None and self.response.is_worker_idle:
            self._scene.workers.keep(self._slot, self._worker)
        else:
            self._scene.workers.stop(self._worker)
        while self._proxies:
            self._proxies.pop().close()
