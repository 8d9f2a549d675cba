"""Relay a worker's connection to the copy of a MySQL or MariaDB database."""

from __future__ import annotations

import re
import socket
from contextlib import suppress

from demi.databases.links import ProxyLink, connect_socket
from demi.databases.model import SceneError
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.wire import Decoder

_INIT_DB = 2
_QUERY = 3
_PREPARE = 22
_EXECUTE = 23
_LOCAL_COMMANDS = (1, _QUERY, 4, 9, 14, _PREPARE, _EXECUTE, 24, 25, 26, 27, 28, 31, 250)
"""All others change the database or the account of a connection, or act on the server."""
_WITH_DATABASE = 8
_USER_OFFSET = 36
_DENIALS = (1044, 1142, 1143, 1227, 1370)
_UNKNOWN_OBJECTS = (1146, 1305, 1356)
_TLS_AND_COMPRESSION = 0x800 | 0x20
_ISOLATION = re.compile(r"^\s*SET .*ISOLATION LEVEL (SERIALIZABLE|\w+ \w+)", re.IGNORECASE)
_USE = re.compile(r"\s*USE\s+`?([^`;\s]+)", re.IGNORECASE)
_ERROR_NAMES = {1062: "DuplicateEntry", 1213: "Deadlock", 1452: "ForeignKeyViolation"}
_INTEGER_SIZES = {0xFC: 3, 0xFD: 4, 0xFE: 9}
"""The bytes that an integer takes, by its first one. Any other is the integer itself."""


def _is_in_transaction(packet: bytes) -> bool:
    """Read the status of an OK or EOF packet, which follows two integers or two bytes."""
    offset = 1
    for _ in range(2):
        offset += (
            _INTEGER_SIZES.get(packet[offset], 1) if offset < len(packet) and not packet[0] else 1
        )
    return bool(int.from_bytes(packet[offset : offset + 1]) & 1)


class MysqlLink(ProxyLink):
    """Relays a worker's MySQL connection to the copy, holding each statement until it is released.

    InnoDB detects a deadlock as soon as it forms, so its choice of the victim is repeatable.
    """

    database: MysqlCopy

    def __init__(
        self, database: MysqlCopy, client: socket.socket, decoders: tuple[Decoder, Decoder]
    ) -> None:
        host = database.address.host
        port = database.address.port
        super().__init__(database, client, connect_socket(host, port, host))
        self._commands, self._answers = decoders
        self._thread_id = 0
        self._has_named_user = self._is_logged_in = False
        self._preparing = ""
        self._prepared: dict[bytes, str] = {}

    def from_client(self, data: bytes) -> None:
        """Split a worker's bytes into commands, and queue them with their parsed statements."""
        for _, packet in self._commands.feed(data):
            if not self._is_logged_in:
                self.queue.append((None, self._redirect_login(bytes(packet))))
                continue
            command = packet[4]
            sql = ""
            if packet[3] or command not in _LOCAL_COMMANDS:
                is_switch = command == _INIT_DB and not packet[3]
                name = packet[5:].decode("utf-8", "replace") if is_switch else self.database.name
                self.database = self.database.switch_to(name)
                self.queue.append((None, bytes(packet)))
                continue
            if command in (_QUERY, _PREPARE):
                sql = packet[5:].removeprefix(b"\0\1").decode("utf-8", "replace")
                self.database.check_statement(sql)
                if used := _USE.match(sql):
                    self.database = self.database.switch_to(used[1])
                self.database.describe(sql)  # Preparing already fails on what was not copied.
            if command == _PREPARE:
                self._preparing = sql
                sql = ""
            elif command == _EXECUTE:
                sql = self._prepared.get(packet[5:9], self._preparing)
            if level := _ISOLATION.match(sql):
                self.database.isolation = level[1].lower()
            self.queue.append((self.database.describe(sql) if sql else None, bytes(packet)))

    def _redirect_login(self, packet: bytes) -> bytes:
        """Check the account in the client's first packet, and replace its database by the copy."""
        if self._has_named_user:
            if not packet[3]:
                self.database.refuse("was sent before the end of its login")
            return packet
        self._has_named_user = True
        user, _, rest = packet[_USER_OFFSET:].partition(b"\0")
        if self.database.login is not None and user != self.database.login.user.encode():
            self.database.refuse("uses a connection with an account of its own")
        if packet[4] & _WITH_DATABASE:
            # A scrambled password is shorter than 251 bytes, so its length takes one byte.
            start = len(packet) - len(rest) + 1 + rest[0]
            end = packet.index(b"\0", start)
            named = packet[start:end].decode("utf-8", "replace")
            self.database = self.database.for_login(user.decode("utf-8", "replace"), named)
            packet = packet[:start] + self.database.name.encode() + packet[end:]
        return (len(packet) - 4).to_bytes(3, "little") + packet[3:]

    def from_server(self, data: bytes) -> None:
        """Forward the server's replies to the worker, and select the copy after the login."""
        for label, packet in self._answers.feed(data):
            answer = bytes(packet)
            self._check_error(answer)
            if label == "hello":
                answer = self._read_greeting(answer)
            elif label == "ok login":
                self._select_copy()
            elif self._preparing and not self.is_running:
                self._prepared[answer[5:9]] = self._preparing
                self._preparing = ""
            self.is_running = False
            self.client.sendall(answer)

    def _check_error(self, answer: bytes) -> None:
        """Note how an answer ends. Raise SceneError for an error that the copy or its account has caused."""
        start = 0
        while (end := start + 4 + int.from_bytes(answer[start : start + 3], "little")) < len(
            answer
        ):
            start = end
        code = int.from_bytes(answer[start + 5 : start + 7], "little")
        kind = answer[start + 4 : start + 5]
        if kind == b"\xff":
            message = answer[start + 13 :].decode("utf-8", "replace")
            self.error = f"{_ERROR_NAMES.get(code, 'DatabaseError')}: {message}"
            if code in (*_DENIALS, *_UNKNOWN_OBJECTS):
                self.database.explain_error(message, code in _DENIALS)
        elif kind in (b"\0", b"\xfe") and self.is_running:
            self.has_open_transaction = _is_in_transaction(answer[start + 4 :])

    def _read_greeting(self, packet: bytes) -> bytes:
        """Note the connection's id, and withdraw the features that would hide statements."""
        start = packet.index(b"\0", 5) + 1
        self._thread_id = int.from_bytes(packet[start : start + 4], "little")
        flags = int.from_bytes(packet[start + 13 : start + 15], "little") & ~_TLS_AND_COMPRESSION
        return packet[: start + 13] + flags.to_bytes(2, "little") + packet[start + 15 :]

    def _select_copy(self) -> None:
        """Switch the server connection to the copy's database after the client has logged in."""
        command = bytes([_INIT_DB]) + self.database.name.encode()
        self.server.sendall(len(command).to_bytes(4, "little") + command)
        with self.server.makefile("rb") as stream:
            answer = stream.read(int.from_bytes(stream.read(4)[:3], "little"))
        if answer[:1] != b"\0":
            raise SceneError("the application's account may not use the copy of the database")
        self._is_logged_in = True

    def is_waiting(self) -> bool:
        """Return whether the running statement waits for a lock."""
        # The tables of information_schema show lock waits up to 0.1 s late; this report is current.
        status = self.database.query("show engine innodb status")[0][2]
        transactions = status.rpartition("\nTRANSACTIONS\n")[2].split("---TRANSACTION")
        if any(
            "LOCK WAIT" in text and f" thread id {self._thread_id}," in text
            for text in transactions
        ):
            return True
        states = self.database.query(
            f"select state from information_schema.processlist where id = {self._thread_id}"
        )
        return any(re.fullmatch("User lock|Waiting for .*lock", state or "") for (state,) in states)

    def close(self) -> None:
        """Kill a statement that is still running, and close the link."""
        if self.is_running:
            with suppress(SceneError):
                self.database.query(f"kill {self._thread_id}")
        super().close()
