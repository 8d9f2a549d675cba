"""Snapshot a Redis database, keep its copy in a private server, and relay workers' connections to it."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from collections import deque
from collections.abc import Collection
from contextlib import closing
from importlib import import_module
from pathlib import Path
from typing import Any

from demi.databases.statements import parse_redis, redis_table
from demi.interpose.framing.databases import Resp, read
from demi.servers.installed import installed
from demi.webapp.scenes.databases.base import ProxyLink, Row, ServerCopy, connect_socket
from demi.webapp.scenes.databases.janitor import Janitor
from demi.webapp.scenes.messages import Address, SceneError, Snapshot

MAX_KEYS = 10_000
MIN_LIFETIME_MS = 600_000
"""Keys that would expire sooner are given this lifetime, so that all runs start from the same state."""
START_ATTEMPTS, START_POLL_SECONDS = 2000, 0.01
_READ_VALUE = {
    b"string": ("GET",),
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"stream": ("XRANGE", "-", "+"),
}


def _client(address: Address) -> Any:
    """Connect with redis-py, which the application itself uses."""
    place: dict[str, object] = {"host": address.host, "port": address.port}
    if address.host.startswith("/"):
        place = {"unix_socket_path": address.host}
    return import_module("redis").Redis(
        db=int(address.database),
        username=address.user or None,
        password=address.password or None,
        **place,
    )


def snapshot_redis(address: Address) -> Snapshot:
    """Read all keys of a Redis database."""
    with closing(_client(address)) as client:
        return _dump(address, client)


def _dump(address: Address, client: Any) -> Snapshot:
    """Return each key as one table of the snapshot, with its lifetime as the counter."""
    if client.dbsize() > MAX_KEYS:
        raise SceneError(f"Redis has more than {MAX_KEYS:,} keys")
    snapshot = Snapshot(address)
    for key in client.scan_iter():
        if (value := client.dump(key)) is not None:
            snapshot.tables[key.decode("latin-1")] = value
            snapshot.counters[key.decode("latin-1")] = client.pttl(key)
    return snapshot


class RedisCopy(ServerCopy):
    """A private copy of a Redis database, in a server process of its own."""

    def __init__(self, snapshot: Snapshot, path: Path) -> None:
        """Start an empty Redis or Valkey server on the Unix socket `path`. Raises SceneError if neither
        is installed.
        """
        super().__init__(snapshot.address)
        program = installed("redis-server") or installed("valkey-server")
        if program is None:
            raise SceneError("a private copy of Redis needs the program redis-server")
        self._socket_path = str(path)
        self._server = subprocess.Popen(
            [program, "--port", "0", "--unixsocket", path.name, "--save", "", "--databases", "256"],
            cwd=path.parent,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        own = Address(self.address.engine, self.address.database, self._socket_path)
        self._janitor = Janitor(lambda: os.kill(self._server.pid, signal.SIGKILL))
        for _ in range(START_ATTEMPTS):
            if path.exists() or self._server.poll() is not None:
                break
            time.sleep(START_POLL_SECONDS)
        self.client = _client(own)
        self.product = f"Redis {self.client.info('server')['redis_version']}"

    def restore(self, snapshot: Snapshot) -> None:
        """Replace all keys by those of a snapshot."""
        commands = self.client.pipeline(transaction=False)
        commands.flushall()
        for key, value in snapshot.tables.items():
            lifetime = snapshot.counters[key]
            commands.restore(
                key.encode("latin-1"), max(lifetime, MIN_LIFETIME_MS) if lifetime > 0 else 0, value
            )
        commands.execute()
        self.tables = self._present_tables()
        self.written.clear()

    def _present_tables(self) -> list[str]:
        """Return the key patterns, which count as tables, that exist in the copy now."""
        return sorted({redis_table(_as_json(key)) for key in self.client.scan_iter()})

    def changed_tables(self) -> list[str]:
        """Return all key patterns if anything has been written, and otherwise none."""
        return sorted({*self.tables, *self._present_tables()}) if self.written else []

    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the keys and values that have these key patterns, as rows."""
        found: dict[str, list[Row]] = {table: [] for table in tables}
        for key in sorted(self.client.keys()):
            rows, kind = found.get(redis_table(_as_json(key))), self.client.type(key)
            if rows is not None:
                command, *arguments = _READ_VALUE.get(kind, ("DUMP",))
                value = self.client.execute_command(command, key, *arguments)
                if kind == b"stream":  # The ids of its entries are times.
                    value = [fields for _, fields in value]
                rows.append({"key": _as_json(key), "value": _as_json(value)})
        return found

    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return the snapshot `start` with the present keys of these key patterns."""
        merged = Snapshot(self.address)
        for source, is_replaced in ((start, False), (_dump(self.address, self.client), True)):
            for key, value in source.tables.items():
                if (redis_table(key) in tables) == is_replaced:
                    merged.tables[key], merged.counters[key] = value, source.counters[key]
        return merged

    def link(self, client: socket.socket) -> ProxyLink:
        """Return a link that relays a worker's connection to this copy."""
        return RedisLink(self, client, connect_socket(self._socket_path, 0, self._socket_path))

    def close(self) -> None:
        """Stop the server and remove its socket."""
        self.client.close()
        self._janitor.clean_up()
        self._server.wait()
        Path(self._socket_path).unlink(missing_ok=True)


def _as_json(value: object) -> Any:
    """Convert a Redis reply to JSON data."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "backslashreplace")
    if isinstance(value, dict):
        return {_as_json(key): _as_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set):
        return [_as_json(item) for item in (sorted(value) if isinstance(value, set) else value)]
    return value


class RedisLink(ProxyLink):
    """Relays a worker's Redis connection to the copy, holding each command until it is released.

    A MULTI block, which redis-py sends at once, counts as one statement.
    """

    database: RedisCopy

    def __init__(self, database: RedisCopy, client: socket.socket, server: socket.socket) -> None:
        super().__init__(database, client, server)
        self.in_transaction = False
        self._commands, self._replies = Resp().pair()
        self._block: list[bytes] = []
        self._replies_due: deque[int] = deque()

    def from_client(self, data: bytes) -> None:
        """Split a worker's bytes into commands, and hold each command or whole MULTI block."""
        for name, command in self._commands.feed(data):
            self._block.append(bytes(command))
            is_open = name == "MULTI" or (len(self._block) > 1 and name not in ("EXEC", "DISCARD"))
            if not is_open:
                self._hold_block()

    def _hold_block(self) -> None:
        """Queue the collected commands as one statement."""
        words = [[str(word) for word in read(command)] for command in self._block]
        self.queue.append((parse_redis(words), b"".join(self._block)))
        self._replies_due.append(len(self._block))
        self._block = []

    def from_server(self, data: bytes) -> None:
        """Forward replies to the worker, and note when the running block has all of them."""
        self.client.sendall(data)
        for _ in self._replies.feed(data):
            if self.is_running:
                self._replies_due[0] -= 1
                if not self._replies_due[0]:
                    self._replies_due.popleft()
                    self.is_running = False

    def is_waiting(self) -> bool:
        """Return whether the server has a blocked client."""
        return bool(self.database.client.info("clients")["blocked_clients"])
