"""Relay all connections of a command to its databases, and say which request each statement belongs to.

A running server does not tell which of its connections serves which request. But demi lets only one request
run at a time, so a statement belongs to that one, unless it continues the transaction of another. Where this
guess is wrong, the run is still one that the application really made; only its report suffers.
"""

from __future__ import annotations

import re
import socket
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

from demi.core.errors import DemiError
from demi.databases.copies import ServerCopy
from demi.databases.links import ProxyLink, wait_readable
from demi.databases.model import MYSQL, SceneError
from demi.databases.statements import Statement
from demi.interpose.framing.base import FramingError
from demi.webapp.scenes.databases.proxy import open_link
from demi.webapp.wire.command import RunningCommand
from demi.webapp.wire.front import HttpFront
from demi.webapp.wire.password import log_in
from demi.webapp.wire.sources import Preload, frames_in_comment
from demi.webapp.wire.stores import Store, is_of_this_user

POLL_SECONDS = 0.002
QUIET_SECONDS = 0.03
BUSY_SECONDS = 0.5
"""An application is quiescent when none of its threads runs. Where demi cannot see that, it is after the
first of these times without a statement, and in any case after the second.
"""
QUEUE_BYTES_MAX = 64 << 20
"""A client that has so much waiting for its server is not read from."""
_CHANGES_SCHEMA = re.compile(r"\b(create|alter|drop|rename)\s+\w", re.I)
_CHANGES_DATABASES = re.compile(
    r"\b(create|alter|drop)\s+(database|schema)\b|pg_terminate_backend", re.I
)
_WAITS_FOR_WORK = re.compile(r"B[LRZ]\w*(POP|MOVE)\w*|XREAD\w*|[PS]?SUBSCRIBE|MONITOR")


@dataclass(eq=False)
class Sender:
    """One sending of a request, to which statements and outgoing messages are attributed."""

    databases: Collection[ServerCopy] | None = None
    """The databases whose statements can be its own, or None for all."""
    effects: dict[str, list[Any]] = field(default_factory=dict)
    last_heard: float = field(default_factory=monotonic)
    error: tuple[str, list[str]] = ("", [])
    """The last error that a database has answered it with, and the frames of that statement."""
    is_over: bool = False


@dataclass(eq=False)
class Connection:
    """A connection to a database, with the sender and the frames of each entry in the queue of its link."""

    link: ProxyLink
    port: int
    origins: deque[tuple[Sender | None, list[str]]] = field(default_factory=deque)
    last: tuple[Sender | None, list[str]] = (None, [])
    """The origin of the statement that was last released."""
    has_altered: bool = False
    """Whether its open transaction has altered or dropped a table, which then cannot be read."""
    unanswered_bytes: int = 0
    has_lasting_transaction: bool = False
    """Its transaction has stayed open while the application did nothing, as that of a test does."""
    has_sent_statement: bool = False
    awaits_login: bool = False
    """It has sent no statement yet, and the server has the next word."""

    @property
    def database(self) -> ServerCopy:
        """The database that it uses now."""
        assert isinstance(self.link.database, ServerCopy)
        return self.link.database

    @property
    def running_for(self) -> Sender | None:
        """The request whose statement the server is executing."""
        sender = self.last[0]
        return sender if self.link.is_running and sender and not sender.is_over else None

    def held(self) -> Statement | None:
        """Return the statement that is next. Its origin is then the first of `origins`."""
        statement = self.link.held()
        while len(self.origins) > len(self.link.queue):
            self.origins.popleft()
        return statement

    def release(self) -> None:
        """Send the next statement to the server."""
        statement = self.link.queue[0][0]
        if statement is None or statement.ends_transaction or not self.link.has_open_transaction:
            self.has_altered = False
        elif statement.verb in ("ALTER", "DROP"):
            self.has_altered = True
        self.last = self.origins.popleft()
        self.link.error = ""
        self.unanswered_bytes = 0
        with suppress(OSError):  # The next read notices that the server has hung up.
            self.link.release()


class Traffic:
    """The main thread's view of all sockets. `relay` must be called whenever the command should go on."""

    def __init__(
        self, stores: Sequence[Store], front: HttpFront, preload: Preload, root: str
    ) -> None:
        self._stores = {store.listener: store for store in stores}
        self.front = front
        self.preload = preload
        self._root = root
        self.command: RunningCommand | None = None
        self.has_own_server = False
        """Whether the application is among the processes of `command`."""
        self._has_questions = True
        self.connections: list[Connection] = []
        self.active: Sender | None = None
        self.on_relay: Callable[[], None] = lambda: None
        self.current: set[ServerCopy] = set()
        """The databases whose schema has not been touched since demi read it."""
        self._used: set[ServerCopy] = set()
        self._commented: list[str] = []
        self.accepted = 0
        self.path_values: set[str] = set()
        """The segments of paths that statements have had as values."""
        self.problems: dict[str, None] = {}
        """Why connections were closed, in the order of their first occurrence."""

    def activate(self, sender: Sender | None) -> None:
        """Attribute what follows to another request."""
        self.active = sender
        self._used = set()
        self.front.stub.messages = sender.effects if sender else {}

    def _observe(self, database: ServerCopy, sql: str) -> bool:
        """Keep up with the schema, and return whether a statement belongs to a request."""
        if self.active is not None and database not in self._used:
            self._used.add(database)
            if database not in self.current and not self.front.is_racing:
                self.preload.extend_timers()
                with suppress(SceneError):  # Then it stays out of `current`, and is not raced.
                    database.reload()
                    self.current.add(database)
        if _CHANGES_DATABASES.search(sql) and not self.front.is_racing:
            database.disconnect()
            self.current.clear()
        elif _CHANGES_SCHEMA.search(sql):
            self.current.discard(database)
        if self.front.is_racing:
            self._commented = frames_in_comment(sql, self._root)
        return self.active is not None

    def relay(self, timeout: float) -> None:
        """Handle what arrives within a time. Statements of requests stay held; all others are passed on."""
        ends: dict[socket.socket, Connection] = {}
        for connection in self.connections:
            # The answer to a stopped request waits, or that request would go on.
            if connection.running_for in (None, self.active):
                ends[connection.link.server] = connection
            if connection.unanswered_bytes < QUEUE_BYTES_MAX or not connection.link.queue:
                ends[connection.link.client] = connection
        listeners = self.front.listeners
        questions = [self.command.questions] if self.command and self._has_questions else []
        for source in wait_readable(
            [*ends, *self._stores, *listeners, self.front.alarm, *questions], timeout
        ):
            if source in ends:
                self._read(source, ends[source])
            elif source in self._stores:
                self._accept(self._stores[source])
            elif source in listeners:
                self.front.accept(source)
            elif source is self.front.alarm:
                source.recv(4096)
            elif self.command is not None:
                self._has_questions = self.command.answer()
                self._note_progress()
        for connection in [*self.connections]:
            self._pass_on(connection)
        self.on_relay()

    def _accept(self, store: Store) -> None:
        """Relay a new connection to a store."""
        client, (_, port) = store.listener.accept()
        is_own = is_of_this_user(port, store.port)
        is_trusted = bool(is_own or (self.command and self.command.connects_from(port)))
        try:
            database = store.open()
            database.observer = self._observe
            link = open_link(database, client)
            if is_trusted or self._admit(store, link):
                self.accepted += 1
                connection = Connection(link, port, awaits_login=store.engine == MYSQL)
                self.connections.append(connection)
                self._attribute(connection)
            else:
                client.close()
                link.server.close()
        except (DemiError, OSError) as error:
            self.problems[f"a connection to {store.engine} failed: {error}"] = None
            client.close()
        self._note_progress()

    def _admit(self, store: Store, link: ProxyLink) -> bool:
        """Return whether a client that may be another user's can go on to the server."""
        if store.is_copy:
            return store.leaves_login_to_server()
        with suppress(OSError, ValueError):  # It may only have probed the port.
            if log_in(link, store.password):
                return True
            self.problems[f"{store.engine} refused a client that lacked its password"] = None
        return False

    def _note_progress(self) -> None:
        """Do not count the time that connecting or disconnecting takes as the running request's silence."""
        if self.active is not None:
            self.active.last_heard = monotonic()

    def _read(self, end: socket.socket, connection: Connection) -> None:
        """Read from one end of a connection, and close the connection if that has ended."""
        link = connection.link
        if connection not in self.connections:
            return
        try:
            data = end.recv(1 << 16)
            if data and end is link.server:
                sender = connection.running_for
                if not connection.has_sent_statement:
                    self._note_progress()
                connection.awaits_login = False
                link.from_server(data)
                connection.has_lasting_transaction &= link.has_open_transaction
                if sender is not None:
                    sender.last_heard = monotonic()
                    sender.error = (link.error, connection.last[1]) if link.error else sender.error
            elif data:
                self._commented = []
                connection.unanswered_bytes += len(data)
                link.from_client(data)
                connection.has_sent_statement |= any(statement for statement, _ in link.queue)
                connection.awaits_login = not connection.has_sent_statement
                self._attribute(connection)
            if data:
                return
        except (SceneError, FramingError, ValueError, IndexError) as error:
            self.problems[
                f"demi closed a connection to {link.database.address.engine}: {error}"
            ] = None
        except OSError:
            pass
        self._close(connection, is_orderly=end is link.client)

    def _attribute(self, connection: Connection) -> None:
        """Note who has sent the new entries in the queue of a connection."""
        link = connection.link
        sender = connection.last[0]
        if not link.has_open_transaction or sender is None or sender.is_over:
            sender = self.active
        if sender and sender.databases is not None and connection.database not in sender.databases:
            sender = None
        frames = self._commented
        if sender is not None:
            sender.last_heard = monotonic()
            frames = (self.front.is_racing and self.preload.frames_of(connection.port)) or frames
        for statement, _ in [*link.queue][len(connection.origins) :]:
            is_worker = statement is not None and _WAITS_FOR_WORK.fullmatch(statement.verb)
            connection.origins.append((None if is_worker else sender, frames))

    def _pass_on(self, connection: Connection) -> None:
        """Release the next statement unless its turn matters."""
        try:
            while (statement := connection.held()) is not None:
                sender = connection.origins[0][0]
                if (
                    sender
                    and not sender.is_over
                    and (statement.tables or statement.ends_transaction)
                ):
                    return
                connection.release()
        except OSError:
            self._close(connection)

    def _close(self, connection: Connection, is_orderly: bool = False) -> None:
        """Close a connection. What a client has sent just before it hung up is still executed."""
        self.connections.remove(connection)
        link = connection.link
        with suppress(OSError):
            if is_orderly and link.queue:
                link.server.sendall(b"".join(data for _, data in link.queue))
                link.is_running = False
        try:
            link.close()
        except SceneError:
            link.client.close()
            link.server.close()
        self._note_progress()

    def held_for(self, sender: Sender) -> list[tuple[Connection, Statement]]:
        """Return the statements of a request that could be released now."""
        return [
            (connection, statement)
            for connection in self.connections
            if connection.origins
            and connection.origins[0][0] is sender
            and not connection.link.is_running
            and (statement := connection.link.queue[0][0]) is not None
        ]

    def is_queued(self, sender: Sender) -> bool:
        """Return whether a request has sent a statement that has not been released."""
        return any(origin is sender for one in self.connections for origin, _ in one.origins)

    def running_for(self, sender: Sender) -> list[Connection]:
        """Return the connections on which a request waits for its database."""
        return [connection for connection in self.connections if connection.running_for is sender]

    def await_commits(self) -> None:
        """Let the transactions of background jobs end, and mark those that do not."""
        deadline = monotonic() + BUSY_SECONDS
        while brief := [
            one
            for one in self.connections
            if one.link.has_open_transaction and not one.has_lasting_transaction
        ]:
            self.relay(POLL_SECONDS)
            if monotonic() > deadline:
                for one in brief:
                    one.has_lasting_transaction = one.link.has_open_transaction

    def is_busy(self) -> bool | None:
        """Return whether the application is computing, or None if demi cannot see that."""
        return self.command.is_busy() if self.command and self.has_own_server else None

    def is_quiescent(self, sender: Sender) -> bool:
        """Return whether the application has sent all that it will send for a request without an answer."""
        heard = sender.last_heard
        if monotonic() - heard < POLL_SECONDS:
            return False
        is_busy = self.is_busy()
        self.relay(0)  # It may have written just before it went to sleep.
        needed = {None: QUIET_SECONDS, True: BUSY_SECONDS, False: POLL_SECONDS}[is_busy]
        return sender.last_heard == heard and monotonic() - heard >= needed

    def close(self) -> None:
        """Close all connections."""
        for connection in self.connections:
            connection.link.client.close()
            connection.link.server.close()
        self.connections.clear()
