"""Snapshot a Redis database, and keep its copy in a server process of its own."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from importlib import import_module
from pathlib import Path
from typing import Any

from demi.databases.copies import ServerCopy
from demi.databases.janitor import Janitor
from demi.databases.model import Address, Row, SceneError, Snapshot
from demi.databases.redis.restore import RESTORE
from demi.databases.statements import redis_table

MAX_KEYS = 10_000
MIN_LIFETIME_MS = 600_000
"""Keys that would expire sooner are given this lifetime, so that all runs start from the same state."""
START_ATTEMPTS = 2000
START_POLL_SECONDS = 0.01
_REMOVED_COMMANDS = (
    *("MIGRATE", "REPLICAOF", "SLAVEOF", "CONFIG", "MODULE", "DEBUG", "SHUTDOWN"),
    *("MOVE", "SWAPDB"),
)
"""The copy's server lacks these, also in scripts: they reach other servers, files or databases."""
_READ_VALUE = {
    b"string": ("GET",),
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"stream": ("XRANGE", "-", "+"),
}


def connect_redis(address: Address) -> Any:
    """Connect to Redis. redis-py is slow to import, so that is put off until here."""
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
    with closing(connect_redis(address)) as client:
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

    min_lifetime_ms = MIN_LIFETIME_MS
    flush_command = "FLUSHALL"  # A script may have written to another database.

    def __init__(self, snapshot: Snapshot, path: Path, program: str) -> None:
        """Start the Redis or Valkey server `program`, empty, on the Unix socket `path`."""
        super().__init__(snapshot.address)
        self.socket_path = str(path)
        self._server = subprocess.Popen(
            [
                *(program, "--port", "0", "--unixsocket", path.name, "--save", ""),
                *("--databases", str(int(self.address.database) + 1)),
                *(word for name in _REMOVED_COMMANDS for word in ("--rename-command", name, "")),
            ],
            cwd=path.parent,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        own = Address(self.address.engine, self.address.database, self.socket_path)
        self._janitor = Janitor(lambda: os.kill(self._server.pid, signal.SIGKILL))
        for _ in range(START_ATTEMPTS):
            if path.exists() or self._server.poll() is not None:
                break
            time.sleep(START_POLL_SECONDS)
        self.client = connect_redis(own)
        self.product = f"Redis {self.client.info('server')['redis_version']}"

    def restore(self, snapshot: Snapshot) -> None:
        """Replace all keys by those of a snapshot."""
        arguments: list[object] = []
        for key, value in snapshot.tables.items():
            lifetime = snapshot.counters[key]
            lifetime = max(lifetime, self.min_lifetime_ms) if lifetime > 0 else 0
            arguments += self.address.database, key.encode("latin-1"), lifetime, value
        self.client.eval(RESTORE, 0, self.flush_command, *arguments)
        self.tables = self._present_tables()

    def snapshot(self) -> Snapshot:
        """Return all present keys."""
        return _dump(self.address, self.client)

    def _present_tables(self) -> list[str]:
        """Return the key patterns, which count as tables, that exist in the copy now."""
        return sorted({redis_table(_as_json(key)) for key in self.client.scan_iter()})

    def _signatures(self) -> Mapping[str, object]:
        """Count every key pattern as changed, since reading the keys costs no more than comparing them."""
        if self.client.info("keyspace").keys() - {f"db{self.address.database}"}:
            self.refuse("writes to another Redis database")
        self.tables = sorted({*self.tables, *self._present_tables()})
        return dict.fromkeys(self.tables, True)

    def check_command(self, words: Sequence[str]) -> None:
        """Raise SceneError for a command that needs more than the one database that was copied."""
        name = words[0].upper()
        if name in _REMOVED_COMMANDS or (
            name == "SELECT" and [*words[1:]] != [self.address.database]
        ):
            self.refuse(f"uses the Redis command {name}")

    def check_error(self, reply: str) -> None:
        """Raise SceneError if a script has failed on what the copy's server lacks."""
        if re.search(
            "Unknown Redis command|Unknown command called|DB index is out of range", reply
        ):
            self.refuse("runs a Redis script that uses another database or a removed command")

    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the keys and values that have these key patterns, as rows."""
        found: dict[str, list[Row]] = {table: [] for table in tables}
        for key in sorted(self.client.keys()):
            rows = found.get(redis_table(_as_json(key)))
            kind = self.client.type(key)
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

    def close(self) -> None:
        """Stop the server and remove its socket."""
        self.client.close()
        self._janitor.clean_up()
        self._server.wait()
        Path(self.socket_path).unlink(missing_ok=True)


def _as_json(value: object) -> Any:
    """Convert a Redis reply to JSON data."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "backslashreplace")
    if isinstance(value, dict):
        return {_as_json(key): _as_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set):
        return [_as_json(item) for item in (sorted(value) if isinstance(value, set) else value)]
    return value
