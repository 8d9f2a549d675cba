"""Offer a running server as a scene: its requests go over HTTP, and its databases are restored in place."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from http import HTTPStatus
from time import monotonic

from demi.databases.copies import DatabaseCopy, ServerCopy
from demi.databases.links import Link, wait_readable
from demi.databases.model import SceneError, Snapshot
from demi.databases.statements import ANY_TABLE, Statement
from demi.history.serial import PLAIN
from demi.webapp.scenes.execution import Execution, RunRecord
from demi.webapp.scenes.messages import (
    FIRST_ERROR_STATUS,
    Channel,
    DatabaseCall,
    Observation,
    Response,
    SceneOffer,
    StartWorker,
)
from demi.webapp.scenes.racing_request import PATIENCE_SECONDS, Access, RacingRequest
from demi.webapp.scenes.scene import Copies, Scene
from demi.webapp.scenes.workers import Workers
from demi.webapp.wire.http import HostPort, Reply, Sending
from demi.webapp.wire.stores import DEADLOCK_SECONDS
from demi.webapp.wire.traffic import POLL_SECONDS, Connection, Sender, Traffic

LOCK_SECONDS = 3 * DEADLOCK_SECONDS
"""A statement counts as waiting only after the server has looked for a deadlock. The request that comes to
wait last is then always the victim.
"""
STALL_SECONDS = 0.15
"""A request that is silent for this much longer than it ever was alone waits for the other one."""
IDLE_LOOKS = 8
"""How often in a row all threads must be seen asleep.

One look proves nothing: the threads are read one after another, and work can pass between them meanwhile.
"""
WAIT = Statement("WAIT", "(waits inside the application)", locks=frozenset([ANY_TABLE]))
"""Stands for a wait that no database sees, as for a mutex or for a connection of the pool."""


class _LiveDatabases(Copies):
    """The databases of a running application, which need no copy since demi has created them."""

    def __init__(self, databases: Sequence[ServerCopy]) -> None:
        self._by_address = {database.address: database for database in databases}

    def prepare(self, snapshots: Sequence[Snapshot]) -> list[DatabaseCopy]:
        """Return the database of each snapshot."""
        return [self._by_address[snapshot.address] for snapshot in snapshots]

    def end_scene(self) -> None:
        """Do nothing: the tests go on with these databases."""


class _OneServer(Workers):
    """The workers of a running server, which demi can neither replace nor tell apart."""

    @contextmanager
    def reusing(self, may_reuse: bool) -> Iterator[None]:
        """Change nothing, so that no finding waits for new workers. It is repeated on these instead."""
        yield


class ServerScene(Scene):
    """The state before one request of a test, whose client waits meanwhile.

    Args:
        observed: What the request did when the test sent it.
        destination: The server, which also gets the requests that this one is raced against.
        before: Its databases, each with its content before the request.
        traffic: The connections of the command.
    """

    def __init__(
        self,
        observed: Observation,
        destination: HostPort,
        before: Mapping[ServerCopy, Snapshot],
        traffic: Traffic,
    ) -> None:
        self.destination = destination
        self.traffic = traffic
        self.stores = [*before]
        self.requests: list[ServerRequest] = []
        """Those of the present run."""
        self.longest_silence = 0.0
        self.start_request = ServerRequest
        unused, other = Channel.pair()
        other.close()
        with closing(unused):
            super().__init__(
                SceneOffer(observed, [*before.values()], [], []),
                unused,
                _LiveDatabases(self.stores),
            )
        self.workers = _OneServer(unused)

    def _connect_workers(self, offer: SceneOffer, fork: Channel) -> None:
        """Open no port, since the application is connected already."""
        self.listeners = {}

    def restore(self, snapshots: Mapping[str, Snapshot]) -> None:
        """End the last run, and put each database into the state of its snapshot."""
        self.close()
        for connection in self.traffic.connections:
            connection.link.locks = set()
        self.traffic.front.stub.begin_again({}, str(self.runs))
        super().restore(snapshots)

    def repeat(self) -> tuple[RunRecord, Reply]:
        """Send the test's request alone, and leave the databases as it has left them."""
        with closing(
            Execution(self, self.start, [self.observed.request], (), "repeat")
        ) as execution:
            execution.run_alone(0)
            return execution.record(), self.requests[0].sending.reply or Reply()

    def close(self) -> None:
        """Let all requests end."""
        while self.requests:
            self.requests[-1].stop()
            self.requests.pop()


class ServerRequest(RacingRequest):
    """A request that is sent to a running server. Whenever it is not running, it has a `pending`
    statement or a `response`.
    """

    def __init__(
        self, scene: ServerScene, index: int, start: StartWorker, terminal: tuple[int, ...] = ()
    ) -> None:
        """Send the request, after the server has sent all statements of the one before."""
        self._server = scene
        self._traffic = scene.traffic
        self.index = index
        self.sender = Sender(scene.stores)
        self.pending = None
        self.response = None
        self.is_blocked = self.can_resume = False
        self._statement_count = 0
        self._has_heard_reply = False
        self._idle_looks = 0
        self._take_turn()
        # The other variants only show which values are generated.
        self._traffic.preload.want_frames(start.seed.startswith(f"{PLAIN}/"))
        scene.requests.append(self)
        self.sending = Sending(scene.destination, start.request, self._traffic.front.wake)

    @property
    def links(self) -> list[Link]:
        """None, since the connections outlast the request."""
        return []

    def _take_turn(self) -> None:
        """Become the running request. The one before may still be sending statements in parallel."""
        traffic = self._traffic
        earlier = self._traffic.active
        if earlier is self.sender:
            return
        deadline = monotonic() + PATIENCE_SECONDS
        while (
            earlier
            and not earlier.is_over
            and monotonic() < deadline
            and not traffic.is_quiescent(earlier)
        ):
            traffic.relay(POLL_SECONDS)
        traffic.activate(self.sender)
        self.sender.last_heard = monotonic()

    def run_until_rest(self) -> None:
        """Relay its traffic until it has a new statement, waits for the other request, or has ended."""
        self._take_turn()
        self.is_blocked = self.can_resume = False
        traffic = self._traffic
        sender = self.sender
        scene = self._server
        has_rival = any(other is not self and not other.sender.is_over for other in scene.requests)
        timeout = 0.0
        while True:
            traffic.relay(timeout)
            if self.sending.reply is not None and not self._has_heard_reply:
                self._has_heard_reply, sender.last_heard = True, monotonic()
            silence = monotonic() - sender.last_heard
            timeout = POLL_SECONDS
            running = traffic.running_for(sender)
            held = traffic.held_for(sender)
            is_locked = silence > LOCK_SECONDS and all(one.link.is_waiting() for one in running)
            if held and (not running or is_locked):
                return self._stop_at(*held[0])
            is_queued = traffic.is_queued(sender)
            if self._has_heard_reply and not running and not is_queued:
                if traffic.is_quiescent(sender):
                    return self._finish()
            elif not has_rival:
                if silence > max(LOCK_SECONDS, scene.longest_silence) and not traffic.is_busy():
                    scene.longest_silence = silence
            elif is_locked and (running or is_queued or self._is_stalled(silence)):
                return self._wait(running)
            if silence > PATIENCE_SECONDS:
                raise SceneError(
                    f"a request neither ended nor used its database for {PATIENCE_SECONDS:.0f} s"
                )

    def _is_stalled(self, silence: float) -> bool:
        """Return whether the request does nothing, although alone it would have gone on by now."""
        if silence < STALL_SECONDS + 2 * self._server.longest_silence:
            self._idle_looks = 0
            return False
        heard = self.sender.last_heard
        # On a busy machine, a database can take long to start the process for a new connection.
        is_logging_in = any(one.awaits_login for one in self._traffic.connections)
        is_working = is_logging_in or not self.sending.is_sent or self._traffic.is_busy()
        self._idle_looks = 0 if is_working else self._idle_looks + 1
        if self._idle_looks < IDLE_LOOKS and silence < PATIENCE_SECONDS / 3:
            return False
        self._traffic.relay(0)
        return self.sender.last_heard == heard and self.sending.reply is None

    def _stop_at(self, connection: Connection, statement: Statement) -> None:
        """Make a held statement the pending one."""
        link = connection.link
        locks = frozenset(link.locks if link.has_open_transaction else ())
        call = DatabaseCall(frames=connection.origins[0][1])
        turn = _Turn(self, connection.database, connection)
        self.pending = Access(self.index, self._statement_count, statement, call, turn, locks)
        self._statement_count += bool(statement.tables or (statement.ends_transaction and locks))

    def _wait(self, running: Sequence[Connection]) -> None:
        """Count as blocked: at the statement that waits for a lock, or else at a step of its own."""
        access = self.pending
        if access is not None and isinstance(access.link, _Turn):
            is_lock_wait = access.link.connection in running and bool(access.statement.tables)
            if is_lock_wait or access.statement is WAIT:
                self.is_blocked = True
                return
        turn = _Turn(self, self._server.stores[0], None)
        self.pending = Access(
            self.index, self._statement_count, WAIT, DatabaseCall(), turn, frozenset()
        )

    def can_go_on(self) -> bool:
        """Return whether something has happened for which the request was waiting."""
        traffic = self._traffic
        if traffic.held_for(self.sender) or (self.sending.reply and not self._has_heard_reply):
            return True
        return any(
            wait_readable([one.link.server], 0) or one.link.settle()
            for one in traffic.running_for(self.sender)
        )

    def _finish(self) -> None:
        """Turn the reply into the response."""
        reply = self.sending.reply or Reply()
        error, frames = self.sender.error if reply.status >= FIRST_ERROR_STATUS else ("", [])
        self.pending = None
        self.sender.is_over = True
        self.response = Response(reply.status, reply.body, error[:200], frames, self.sender.effects)
        self.response.location = reply.location
        self._traffic.activate(None)
        if reply.rest is not None:
            self.sending.cancel()
        # A limiter that has asked no database counts in memory, which no restore resets.
        if reply.status == HTTPStatus.TOO_MANY_REQUESTS and not self._statement_count:
            raise SceneError(
                "a rate limiter outside the database refuses it; switch that off in the tests"
            )

    def stop(self) -> None:
        """Let the request run freely to its end, since a server cannot be made to forget it."""
        traffic = self._traffic
        deadline = monotonic() + PATIENCE_SECONDS
        if self.sender.is_over:
            return
        unfinished = [other for other in self._server.requests if not other.sender.is_over]
        for request in unfinished:
            request.sender.is_over = True
        traffic.activate(None)
        while monotonic() < deadline and any(other.sending.reply is None for other in unfinished):
            traffic.relay(POLL_SECONDS)
        for request in unfinished:
            request.sending.cancel()


class _Turn(Link):
    """The pending step of a request, as an `Execution` sees it. `connection` is None for `WAIT`."""

    def __init__(
        self, request: ServerRequest, database: ServerCopy, connection: Connection | None
    ) -> None:
        self._request = request
        self.database = database
        self.connection = connection

    @property
    def locks(self) -> set[str]:
        """The tables that the open transaction has written or locked."""
        return self.connection.link.locks if self.connection else set()

    @locks.setter
    def locks(self, tables: set[str]) -> None:
        if self.connection is not None:
            self.connection.link.locks = tables

    def held(self) -> Statement | None:
        """Return the statement."""
        return self.connection.held() if self.connection else WAIT

    def release(self) -> None:
        """Let the statement reach its database."""
        if self.connection is not None and self.connection.origins:
            self._request.sender.last_heard = monotonic()
            self.connection.release()

    def is_waiting(self) -> bool:
        """Return whether the request still waits."""
        return not self.settle()

    def settle(self) -> bool:
        """Return whether the request can go on."""
        return self._request.can_go_on()
