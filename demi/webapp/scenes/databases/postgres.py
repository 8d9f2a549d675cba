"""Relay a worker's connection to the copy of a PostgreSQL database."""

from __future__ import annotations

import re
import socket

from demi.databases.postgres.copy import PostgresCopy
from demi.databases.wire import PostgresStatements
from demi.interpose.framing.databases import CANCEL, GSS, TLS, postgres_messages
from demi.webapp.scenes.databases.base import ProxyLink, connect_socket

_DENIAL = b"42501"
_UNKNOWN_OBJECTS = (b"42P01", b"42704", b"42846", b"42883", b"3F000")


def _message(kind: bytes, body: bytes) -> bytes:
    """Build a message of PostgreSQL's wire protocol from its type byte and body."""
    return kind + (len(body) + 4).to_bytes(4) + body


_DEADLOCK = _message(b"E", b"SERROR\0VERROR\0C40P01\0Mdeadlock detected\0\0")
_ISOLATION = re.compile(r"ISOLATION LEVEL (SERIALIZABLE|\w+ \w+)", re.IGNORECASE)


class PostgresLink(ProxyLink):
    """Relays a worker's PostgreSQL connection to the copy, holding each statement until it is released.

    A statement is a batch of messages up to a Sync, Flush or Query.
    """

    database: PostgresCopy

    def __init__(self, database: PostgresCopy, client: socket.socket) -> None:
        host, port = database.address.host, database.address.port
        super().__init__(database, client, connect_socket(host, port, f"{host}/.s.PGSQL.{port}"))
        self._from_client, self._from_server = bytearray(), bytearray()
        self._has_started = self._is_deadlock_victim = self._awaits_ready = False
        self._backend_pid = 0
        self._statements = PostgresStatements()
        self._batch = b""
        self._executed: list[str] = []

    def from_client(self, data: bytes) -> None:
        """Split a worker's bytes into protocol messages, and add them to the current batch."""
        self._from_client += data
        if not self._has_started:
            self._start()
        end = 0
        for kind, body, end in postgres_messages(self._from_client if self._has_started else b""):  # noqa: B007
            self._add_to_batch(bytes([kind]), body)
        del self._from_client[:end]

    def _start(self) -> None:
        """Decline encryption, and replace the database name so that no worker reaches the original."""
        buffer = self._from_client
        if len(buffer) < 8 or len(buffer) < (size := int.from_bytes(buffer[:4])):
            return
        code, words = bytes(buffer[4:8]), bytes(buffer[8 : size - 2]).split(b"\0")
        del buffer[:size]
        if int.from_bytes(code) in (TLS, GSS):
            self.client.sendall(b"N")
        elif int.from_bytes(code) == CANCEL:
            self.client.shutdown(socket.SHUT_RDWR)
        else:
            options = dict(zip(words[::2], words[1::2], strict=False))
            login = self.database.login
            if b"replication" in options or (login and options.get(b"user") != login.user.encode()):
                self.database.refuse("uses a connection with an account of its own")
            options[b"database"] = self.database.name.encode()
            pairs = b"".join(name + b"\0" + value + b"\0" for name, value in options.items())
            self.server.sendall(_message(b"", code + pairs + b"\0"))
            self._has_started = True

    def _add_to_batch(self, kind: bytes, body: bytes) -> None:
        """Add a client message to the current batch, and queue the batch if this message ends it."""
        self._batch += _message(kind, body)
        sent = self._statements.read(kind, body)
        if kind in b"PQ":
            self.database.check_statement(sent)
        if kind in b"EQ":
            self._executed.append(sent)
        if kind in b"QSHXFpcf":
            sql = "; ".join(dict.fromkeys(self._executed))
            if sql[:5].upper().startswith(("BEGIN", "START", "SET")) and (
                level := _ISOLATION.search(sql)
            ):
                self.database.isolation = level[1].lower()
            self.queue.append((self.database.describe(sql) if sql else None, self._batch))
            self._batch, self._executed = b"", []
            # A batch that ends with Flush gets no ReadyForQuery, so its end cannot be awaited.
            self._awaits_ready = kind != b"H"

    def release(self) -> None:
        """Send the held batch, which counts as running only if it awaits ReadyForQuery."""
        super().release()
        self.is_running = self._awaits_ready

    def from_server(self, data: bytes) -> None:
        """Forward the server's messages, turning the error of an aborted statement into a deadlock."""
        self._from_server += data
        forwarded, end = [], 0
        for kind, body, end in postgres_messages(self._from_server):  # noqa: B007
            message = _message(bytes([kind]), body)
            if kind == ord("K"):
                self._backend_pid = int.from_bytes(body[:4])
            elif kind == ord("Z"):
                self.is_running, self.in_transaction = False, body != b"I"
            elif kind == ord("E") and self._is_deadlock_victim:
                message, self._is_deadlock_victim = _DEADLOCK, False
            elif kind == ord("E"):
                self._check_error(body)
            forwarded.append(message)
        del self._from_server[:end]
        self.client.sendall(b"".join(forwarded))

    def _check_error(self, body: bytes) -> None:
        """Raise SceneError for an error that the copy or its account has caused."""
        fields = {field[:1]: field[1:] for field in body.split(b"\0")}
        code = fields.get(b"C")
        # A policy that refuses a row has the code of a denial, but is part of the application.
        is_denial = code == _DENIAL and fields.get(b"R") != b"ExecWithCheckOptions"
        if is_denial or code in _UNKNOWN_OBJECTS:
            self.database.explain_error(fields[b"M"].decode("utf-8", "replace"), is_denial)

    def is_waiting(self) -> bool:
        """Return whether another session blocks the running statement."""
        blockers = f"select cardinality(pg_blocking_pids({self._backend_pid}))"
        return not self._is_deadlock_victim and bool(self.database.query(blockers)[0][0])

    def abort(self) -> bool:
        """Cancel the running statement as the victim of a deadlock, and return True."""
        # The server would choose its victim by a timer, and so differently from run to run.
        self._is_deadlock_victim = True
        self.database.query(f"select pg_cancel_backend({self._backend_pid})")
        return True

    def close(self) -> None:
        """Terminate a statement that is still running, and close the link."""
        if self.is_running:
            self.database.query(f"select pg_terminate_backend({self._backend_pid})")
        super().close()
