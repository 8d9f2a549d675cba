"""Define what the world needs from a private copy of a database and from a connection to it."""

from __future__ import annotations

import select
import socket
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Any

from demi.databases.statements import ANY_TABLE, Statement
from demi.webapp.scenes.messages import Address, Snapshot

Row = dict[str, Any]
Query = Callable[[str], list[tuple[Any, ...]]]
"""Executes one statement without parameters and returns its rows."""
COPY_PREFIX = "demi_scene_"
SOCKET_TIMEOUT_SECONDS = 60.0


class DatabaseCopy(ABC):
    """A database that demi owns, which can be put into the state of any snapshot with the same schema."""

    product: str
    """The name and version of the engine."""
    isolation: str = ""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.tables: list[str] = []
        self.references: dict[str, dict[str, str]] = {}
        """For each table, the table that each of its foreign key columns points to."""
        self.has_triggers = False
        self.written: set[str] = set()
        """The tables that statements have written since the last restore."""

    @abstractmethod
    def restore(self, snapshot: Snapshot) -> None:
        """Put the copy into the state of the snapshot."""

    @abstractmethod
    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the committed rows of these tables as JSON values."""

    @abstractmethod
    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return `start` with these tables replaced by their present content."""

    @abstractmethod
    def close(self) -> None:
        """Remove the copy."""

    def changed_tables(self) -> list[str]:
        """Return the tables that may differ from the last restored snapshot."""
        if self.written and (self.has_triggers or ANY_TABLE in self.written):
            return self.tables
        named = [table for table in self.tables if statement_name(table) in self.written]
        return self.with_dependents(named)

    def indirectly_written(self, written: Collection[str]) -> set[str]:
        """Return the tables that writing these may change through triggers and foreign keys."""
        if written and self.has_triggers:
            return {ANY_TABLE}
        named = [table for table in self.tables if statement_name(table) in written]
        return set(map(statement_name, self.with_dependents(named)))

    def with_dependents(self, tables: Iterable[str]) -> list[str]:
        """Add the tables that a cascading foreign key can reach from these."""
        found = set(tables)
        while more := {
            table for table, columns in self.references.items() if found & set(columns.values())
        }.difference(found):
            found |= more
        return sorted(found)


def statement_name(table: str) -> str:
    """Return the name under which a `Statement` knows a table."""
    return table.rpartition(".")[2].lower()


class ServerCopy(DatabaseCopy):
    """A copy on a database server, which workers reach through a proxy."""

    @abstractmethod
    def link(self, client: socket.socket) -> ProxyLink:
        """Connect a worker's socket to the copy."""


class Link(ABC):
    """A worker's connection to a copy. Its statements are held until the world releases them."""

    def __init__(self, database: DatabaseCopy) -> None:
        self.database = database
        self.is_running = False
        """A statement was released and has not been answered."""
        self.in_transaction = True
        self.locks: set[str] = set()
        """The tables that the open transaction has written or locked."""

    @abstractmethod
    def held(self) -> Statement | None:
        """Return the statement that is next to be released."""

    @abstractmethod
    def release(self) -> None:
        """Let the held statement reach the database."""

    @abstractmethod
    def is_waiting(self) -> bool:
        """Ask the database whether the released statement waits for a lock."""

    @abstractmethod
    def settle(self) -> bool:
        """Return whether a statement that waited can now continue."""

    def resume(self) -> None:  # noqa: B027 - a server goes on by itself
        """Continue a statement that waited."""

    def abort(self) -> bool:
        """Fail the waiting statement to break a deadlock. Return False if the server does so itself."""
        return False


class ProxyLink(Link):
    """A link that relays the bytes of a wire protocol."""

    def __init__(
        self, database: DatabaseCopy, client: socket.socket, server: socket.socket
    ) -> None:
        super().__init__(database)
        self.client, self.server = client, server
        self.queue: deque[tuple[Statement | None, bytes]] = deque()
        """What the client has sent and the server has not seen. Only statements are held."""
        for end in (client, server):
            end.settimeout(SOCKET_TIMEOUT_SECONDS)
            if end.family != socket.AF_UNIX:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    @abstractmethod
    def from_client(self, data: bytes) -> None:
        """Take bytes from the worker, and append the complete messages to the queue."""

    @abstractmethod
    def from_server(self, data: bytes) -> None:
        """Pass the data on to the client, and notice the end of an answer."""

    def held(self) -> Statement | None:
        """Forward the queued data that is no statement, and return the statement that waits, if any."""
        while self.queue and self.queue[0][0] is None:
            self.server.sendall(self.queue.popleft()[1])
        return self.queue[0][0] if self.queue and not self.is_running else None

    def release(self) -> None:
        """Send the held statement to the server."""
        self.is_running = True
        self.server.sendall(self.queue.popleft()[1])

    def settle(self) -> bool:
        """Wait until the server replies (True) or the statement waits for a lock (False)."""
        # A server goes on as soon as the lock is free. Wait until it has answered or waits again.
        timeout = 0.0
        while not wait_readable([self.server], timeout):
            if self.is_waiting():
                return False
            timeout = 0.002
        return True

    def close(self) -> None:
        """Disconnect, and wait until the server has done so too, because only then are the locks free."""
        self.client.close()
        with suppress(OSError):
            self.server.shutdown(socket.SHUT_WR)
            while not self.is_running and self.server.recv(1 << 16):
                pass
        self.server.close()


def wait_readable(sources: Collection[Any], timeout: float) -> list[Any]:
    """Return the sources that have data, in the given order. Unlike `select`, any descriptor works."""
    poll = select.poll()
    for source in sources:
        poll.register(source, select.POLLIN)
    ready = {descriptor for descriptor, _ in poll.poll(timeout * 1000)}
    return [source for source in sources if source.fileno() in ready]


def connect_socket(host: str, port: int, unix_path: str) -> socket.socket:
    """Connect to a server by TCP, or at `unix_path` if the host is a path."""
    if not host.startswith("/"):
        return socket.create_connection((host, port), SOCKET_TIMEOUT_SECONDS)
    server = socket.socket(socket.AF_UNIX)
    server.connect(unix_path)
    return server


def quote_name(name: str, mark: str = '"') -> str:
    """Quote an SQL identifier."""
    return mark + name.replace(mark, mark * 2) + mark
