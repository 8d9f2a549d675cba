"""Define a worker's connection to a database copy, whose statements are held until their turn."""

from __future__ import annotations

import select
import socket
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Collection
from contextlib import suppress
from typing import Any

from demi.core.real_time import SLOWDOWN
from demi.databases.copies import DatabaseCopy
from demi.databases.statements import Statement

SOCKET_TIMEOUT_SECONDS = 60.0 * SLOWDOWN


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
        self.client = client
        self.server = server
        self.queue: deque[tuple[Statement | None, bytes]] = deque()
        """What the client has sent and the server has not seen. Only statements are held."""
        self.has_open_transaction = False
        """The server's last answer said so. `in_transaction` errs on the side of True instead."""
        self.error = ""
        """The kind and the text of the server's last error."""
        _tune(client)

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
        return _tune(socket.create_connection((host, port), SOCKET_TIMEOUT_SECONDS))
    server = _tune(socket.socket(socket.AF_UNIX))
    server.connect(unix_path)
    return server


def _tune(end: socket.socket) -> socket.socket:
    """Give a socket its timeout, and make it send small messages at once."""
    end.settimeout(SOCKET_TIMEOUT_SECONDS)
    if end.family != socket.AF_UNIX:
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return end
