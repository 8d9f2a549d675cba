"""Relay a worker's connection to the copy of a PostgreSQL database."""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from dataclasses import dataclass

from demi.databases.links import ProxyLink, connect_socket
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.wire import (
    POSTGRES_CANCEL,
    POSTGRES_GSS,
    POSTGRES_TLS,
    PostgresStatements,
    SplitPostgres,
)

_DENIAL = b"42501"
_IN_FAILED_TRANSACTION = b"25P02"
_ERROR_NAMES = {
    b"23503": "ForeignKeyViolation",
    b"23505": "UniqueViolation",
    b"23514": "CheckViolation",
    b"40001": "SerializationFailure",
    b"40P01": "DeadlockDetected",
}
_UNKNOWN_OBJECTS = (b"42P01", b"42704", b"42846", b"42883", b"3F000")


def _message(kind: bytes, body: bytes) -> bytes:
    """Build a message of PostgreSQL's wire protocol from its type byte and body."""
    return kind + (len(body) + 4).to_bytes(4) + body


_DEADLOCK = _message(b"E", b"SERROR\0VERROR\0C40P01\0Mdeadlock detected\0\0")
_ISOLATION = re.compile(r"ISOLATION LEVEL (SERIALIZABLE|\w+ \w+)", re.IGNORECASE)
_CUSTOM_SETTING = re.compile(
    r"\bset_config ?\((?!'\w+')|\bSET (LOCAL |SESSION )?\S+\.\S+ ?(=|TO)", re.IGNORECASE
)
_LOGGED_IN = _message(b"R", bytes(4))
_DISCARD = _message(b"Q", b"DISCARD ALL\0")
_ASK_PASSWORD = _message(b"R", (3).to_bytes(4))


@dataclass(frozen=True)
class IdleSession:
    """A session on the server that was reset after its worker had left.

    A new session costs the server about as much as a request costs the application, since it is a new
    process that has to load the catalog.
    """

    server: socket.socket
    startup: bytes
    greeting: bytes
    """What the server sent between accepting the login and being ready."""
    backend_pid: int
    needs_password: bool


class PostgresLink(ProxyLink):
    """Relays a worker's PostgreSQL connection to the copy, holding each statement until it is released.

    A statement is a batch of messages up to a Sync, Flush or Query.
    """

    database: PostgresCopy

    def __init__(
        self,
        database: PostgresCopy,
        client: socket.socket,
        split: SplitPostgres,
        idle: list[IdleSession] | None,
    ) -> None:
        """Relay to a session of `idle` or to a new one, and leave it there. None asks for a session that
        is not shared.
        """
        self._idle = idle
        self._split = split
        self._session = idle.pop() if idle else None
        super().__init__(
            database, client, self._session.server if self._session else _connect(database)
        )
        self._startup = self._greeting = b""
        self._needs_password = self._is_logged_in = False
        self._from_client = bytearray()
        self._from_server = bytearray()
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
        for kind, body, end in self._split(self._from_client if self._has_started else b""):  # noqa: B007
            self._add_to_batch(bytes([kind]), body)
        del self._from_client[:end]

    def _start(self) -> None:
        """Decline encryption, and replace the database name so that no worker reaches the original."""
        buffer = self._from_client
        if len(buffer) < 8 or len(buffer) < (size := int.from_bytes(buffer[:4])):
            return
        code = bytes(buffer[4:8])
        words = bytes(buffer[8 : size - 2]).split(b"\0")
        request = bytes(buffer[4:size])
        del buffer[:size]
        if int.from_bytes(code) in (POSTGRES_TLS, POSTGRES_GSS):
            self.client.sendall(b"N")
        elif int.from_bytes(code) == POSTGRES_CANCEL:
            if self.database.observer is not None:  # Tests may rely on it; racing workers do not.
                self.server.sendall(_message(b"", request))
            self.client.shutdown(socket.SHUT_RDWR)
        else:
            options = dict(zip(words[::2], words[1::2], strict=False))
            login = self.database.login
            if b"replication" in options or (login and options.get(b"user") != login.user.encode()):
                self.database.refuse("uses a connection with an account of its own")
            user = options.get(b"user", b"")
            named = options.get(b"database")
            self.database = self.database.for_login(
                user.decode("utf-8", "replace"), (named or user).decode("utf-8", "replace")
            )
            options[b"database"] = self.database.name.encode()
            pairs = b"".join(name + b"\0" + value + b"\0" for name, value in options.items())
            self._startup = _message(b"", code + pairs + b"\0")
            self._has_started = True
            if self._session is not None and self._session.startup != self._startup:
                self._session.server.close()
                self._session, self.server = None, _connect(self.database)
            if self._session is None:
                self.server.sendall(self._startup)
            elif self._session.needs_password:
                self.client.sendall(_ASK_PASSWORD)
            else:
                self._continue_session(self._session)

    def _continue_session(self, session: IdleSession) -> None:
        """Greet the worker as the server greeted the first one of this session."""
        self._greeting = session.greeting
        self._backend_pid = session.backend_pid
        self._needs_password = session.needs_password
        self._is_logged_in = True
        self.in_transaction = False
        self.client.sendall(session.greeting)

    def _add_to_batch(self, kind: bytes, body: bytes) -> None:
        """Add a client message to the current batch, and queue the batch if this message ends it."""
        if self._session is not None and not self._is_logged_in:
            password = (self.database.login or self.database.address).password
            if (kind, body) != (b"p", password.encode() + b"\0"):
                self.database.refuse("uses a connection with a password of its own")
            self._continue_session(self._session)
            return
        if kind == b"X":  # The session ends, or is kept, as if the worker had closed its socket.
            with suppress(OSError):
                self.client.shutdown(socket.SHUT_RD)
            return
        self._batch += _message(kind, body)
        sent = self._statements.read(kind, body)
        if kind in b"PQ":
            self.database.check_statement(sent)
            if _CUSTOM_SETTING.search(sent):  # No reset makes such a setting unknown again.
                self._idle = None
        if kind in b"EQ":
            self._executed.append(sent)
        if kind in b"QSHFpcf":
            sql = "; ".join(dict.fromkeys(self._executed))
            if sql[:5].upper().startswith(("BEGIN", "START", "SET")) and (
                level := _ISOLATION.search(sql)
            ):
                self.database.isolation = level[1].lower()
            self.queue.append((self.database.describe(sql) if sql else None, self._batch))
            self._batch = b""
            self._executed = []
            # A batch that ends with Flush gets no ReadyForQuery, so its end cannot be awaited.
            self._awaits_ready = kind != b"H"

    def release(self) -> None:
        """Send the held batch, which counts as running only if it awaits ReadyForQuery."""
        super().release()
        self.is_running = self._awaits_ready

    def from_server(self, data: bytes) -> None:
        """Forward the server's messages, turning the error of an aborted statement into a deadlock."""
        self._from_server += data
        forwarded = []
        end = 0
        for kind, body, end in self._split(self._from_server):  # noqa: B007
            message = _message(bytes([kind]), body)
            if not self._is_logged_in:
                self._note_login(message)
            if kind == ord("K"):
                self._backend_pid = int.from_bytes(body[:4])
            elif kind == ord("Z"):
                self.is_running = False
                self.in_transaction = body != b"I"
                self.has_open_transaction = self.in_transaction
            elif kind == ord("E") and self._is_deadlock_victim:
                message = _DEADLOCK
                self._is_deadlock_victim = False
            elif kind == ord("E"):
                self._check_error(body)
            forwarded.append(message)
        del self._from_server[:end]
        self.client.sendall(b"".join(forwarded))

    def _note_login(self, message: bytes) -> None:
        """Remember how the server greets a worker, so that the session can serve another one."""
        if message == _LOGGED_IN or self._greeting:
            self._greeting += message
        else:
            self._needs_password = True
        self._is_logged_in = message.startswith(b"Z")

    def _check_error(self, body: bytes) -> None:
        """Raise SceneError for an error that the copy or its account has caused."""
        fields = {field[:1]: field[1:] for field in body.split(b"\0")}
        code = fields.get(b"C", b"")
        text = fields.get(b"M", b"").decode("utf-8", "replace")
        if code != _IN_FAILED_TRANSACTION:
            self.error = f"{_ERROR_NAMES.get(code, 'DatabaseError')}: {text}"
        # A policy that refuses a row has the code of a denial, but is part of the application.
        is_denial = code == _DENIAL and fields.get(b"R") != b"ExecWithCheckOptions"
        if is_denial or code in _UNKNOWN_OBJECTS:
            self.database.explain_error(text, is_denial)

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
        """Terminate a statement that is still running, and close the link or keep its session."""
        if self.is_running:
            self.database.query(f"select pg_terminate_backend({self._backend_pid})")
        elif self._idle is not None and self._reset_session():
            self.client.close()
            login = self._startup, self._greeting, self._backend_pid, self._needs_password
            self._idle.append(IdleSession(self.server, *login))
            return
        super().close()

    def _reset_session(self) -> bool:
        """End the transaction, and drop all locks and settings. Return whether the session is as new."""
        has_pending_data = (
            self.queue or self._batch or self._from_server or self._is_deadlock_victim
        )
        if not self._is_logged_in or not self._awaits_ready or has_pending_data:
            return False
        answer = b""
        with suppress(OSError):
            self.server.sendall(_message(b"Q", b"ROLLBACK\0") * self.in_transaction + _DISCARD)
            while data := self.server.recv(1 << 16):
                answer += data
                kinds = [kind for kind, _, _ in self._split(answer)]
                if kinds.count(ord("Z")) > self.in_transaction:
                    return ord("E") not in kinds
        return False


def _connect(database: PostgresCopy) -> socket.socket:
    """Open a socket to the server of a copy."""
    host = database.address.host
    port = database.address.port
    return connect_socket(host, port, f"{host}/.s.PGSQL.{port}")
