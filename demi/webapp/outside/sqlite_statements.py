"""Make the SQLite statements of an ordinary Python process visible to the scheduler.

SQLite runs inside the process, so nothing could preempt a request between two statements. Therefore each
statement is first announced to a peer, and waits for its reply. The announcement has the form of a
PostgreSQL query, which demi already decodes and displays. This file imports only the standard library,
because `site/sitecustomize.py` loads it into the application's own interpreter.
"""

from __future__ import annotations

import _socket
import os
import struct
from collections.abc import Callable
from typing import Any

_ANNOUNCED = ("SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "COMMIT")
_STARTUP = struct.pack("!ii", 21, 3 << 16) + b"user\0sqlite\0\0"
_READY = b"Z\0\0\0\x05I"


def _message(kind: bytes, body: bytes) -> bytes:
    """Encode a message of PostgreSQL's wire protocol."""
    return kind + struct.pack("!i", len(body) + 4) + body


class StatementPeer:
    """The server end of a connection on which an application reports its SQLite statements. It
    acknowledges each one in PostgreSQL's wire protocol.
    """

    greeting = b""
    closed = False

    def __init__(self) -> None:
        self._buffer = b""
        self._has_begun = False

    def feed(self, data: bytes) -> bytes:
        """Return the reply to the bytes received so far, which is empty while a message is incomplete."""
        self._buffer += data
        start = int(self._has_begun)  # only the first message has no type
        size = int.from_bytes(self._buffer[start : start + 4], "big")
        if len(self._buffer) < start + max(size, 4):
            return b""
        reply = _message(b"C", b"SQLITE\0") if self._has_begun else _message(b"R", bytes(4))
        self._buffer = b""
        self._has_begun = True
        return reply + _READY


def make_announcer(address: tuple[str, int]) -> Callable[[object], None]:
    """Return a function that announces a statement to the peer at an address, and waits for the reply."""
    idle: dict[int, list[object]] = {}  # by process, since a fork must not use its parent's sockets
    open_socket = _socket.socket  # gevent does not replace it, and SQLite does not yield either

    def exchange(connection: Any, message: bytes) -> None:
        """Send a message and wait until the peer is ready again."""
        connection.sendall(message)
        received = b""
        while not received.endswith(_READY) and (data := connection.recv(256)):
            received += data

    def announce(sql: object) -> None:
        """Send an SQL statement over a pooled connection and wait for the reply, if its kind is announced."""
        if not (isinstance(sql, str) and sql.lstrip()[:7].upper().startswith(_ANNOUNCED)):
            return
        pool = idle.setdefault(os.getpid(), [])
        try:
            connection = pool.pop()
        except IndexError:
            connection = open_socket()
            connection.settimeout(None)
            connection.connect(address)
            exchange(connection, _STARTUP)
        exchange(connection, _message(b"Q", sql.encode(errors="replace") + b"\0"))
        pool.append(connection)

    return announce


def announce_statements(announce: Callable[[object], None], intercept: Callable[..., Any]) -> None:
    """Patch SQLite, for the rest of this process's life, to call `announce` before each statement. This
    must happen before `sqlite3` is imported. `intercept` is `sqlite_classes.intercepting_connection`.
    """
    try:
        module: Any = __import__("_sqlite3")
    except ImportError:
        return
    connect = module.connect

    def around(connection: Any, method: str, call: Callable[..., Any], *arguments: object) -> Any:
        """Announce a statement or the commit of an open transaction, then execute it."""
        if method in ("execute", "executemany"):
            announce(arguments[0])
        elif method == "commit" and connection.in_transaction:
            announce("COMMIT")
        return call(*arguments)

    def announcing_connect(*arguments: object, **options: object) -> object:
        """Call `sqlite3.connect` with a connection class that announces its statements."""
        factory = options.get("factory", module.Connection)
        if len(arguments) < 6 and isinstance(factory, type):  # the factory is the sixth argument
            options["factory"] = intercept(factory, around)
        return connect(*arguments, **options)

    module.connect = announcing_connect
