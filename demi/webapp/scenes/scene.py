"""Hold a scene on the scheduler's side: its fork, the copies of its databases, and their start states."""

from __future__ import annotations

import socket
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from demi.confinement.scratch import ScratchFolder
from demi.webapp.outside.rules import load_rules
from demi.webapp.scenes.databases.base import DatabaseCopy, Row, ServerCopy, statement_name
from demi.webapp.scenes.databases.mysql import MysqlCopy
from demi.webapp.scenes.databases.postgres import PostgresCopy
from demi.webapp.scenes.databases.redis import RedisCopy
from demi.webapp.scenes.databases.sqlite import SqliteCopy
from demi.webapp.scenes.messages import (
    POSTGRES,
    REDIS,
    SQLITE,
    Channel,
    PrepareScene,
    SceneOffer,
    Snapshot,
)
from demi.webapp.scenes.workers import Workers

Tables = dict[str, list[Row]]


class Copies:
    """The database copies of a session. A copy on a server is reused while the schema stays the same."""

    def __init__(self) -> None:
        self._scratch = ScratchFolder("demi-races-")
        self.folder = self._scratch.path
        self._copies: dict[str, tuple[DatabaseCopy, list[str]]] = {}
        self._made = 0

    def ensure_copy(self, snapshot: Snapshot) -> DatabaseCopy:
        """Return a copy with the schema of a snapshot, making a new one if necessary."""
        address = snapshot.address
        copy, schema = self._copies.get(address.key, (None, None))
        if isinstance(copy, ServerCopy) and (copy.address, schema) == (address, snapshot.schema):
            return copy
        self._made += 1
        path = self.folder / f"copy{self._made}"
        if address.engine == SQLITE:
            copy = SqliteCopy(snapshot, path)
        elif address.engine == REDIS:
            copy = RedisCopy(snapshot, path)
        else:
            copy = PostgresCopy(snapshot) if address.engine == POSTGRES else MysqlCopy(snapshot)
        self._copies[address.key] = copy, snapshot.schema
        return copy

    def prepare(self, snapshots: Sequence[Snapshot]) -> list[DatabaseCopy]:
        """Return a copy for each snapshot, and remove those that the scene replaces."""
        schemas = {snapshot.address: snapshot.schema for snapshot in snapshots}
        engines = {address.engine for address in schemas}
        for key, (copy, schema) in list(self._copies.items()):
            is_outdated = copy.address.engine in engines and schemas.get(copy.address) != schema
            if is_outdated or not isinstance(copy, ServerCopy):
                self._copies.pop(key)[0].close()
        return [self.ensure_copy(snapshot) for snapshot in snapshots]

    def close(self) -> None:
        """Remove all copies."""
        while self._copies:
            self._copies.popitem()[1][0].close()
        self._scratch.close()


@dataclass(frozen=True)
class StartState:
    """The content of all databases at the start of a run, by the name of their node."""

    snapshots: Mapping[str, Snapshot]
    rows: Mapping[str, Tables]


class Scene:
    """One request of a test, ready to be run any number of times."""

    def __init__(self, offer: SceneOffer, fork: Channel, copies: Copies) -> None:
        """Restore the offered snapshots into database copies, open a proxy port for each server copy, and
        tell the fork where they are.
        """
        self.observed, self.neighbours = offer.observed, offer.neighbours
        self.runs = 0
        self.workers = Workers(fork)
        self.databases: dict[str, DatabaseCopy] = {}
        """The copies, by the name of their node."""
        snapshots = {}
        ordered = sorted(offer.snapshots, key=lambda snapshot: snapshot.address.engine == REDIS)
        for snapshot, copy in zip(ordered, copies.prepare(ordered), strict=True):
            stem = "redis" if snapshot.address.engine == REDIS else "db"
            count = sum(name.startswith(stem) for name in self.databases)
            name = f"{stem}{count + 1}" if count else stem
            self.databases[name], snapshots[name] = copy, snapshot
        self.start = self._start_state(snapshots)
        self.listeners = {
            socket.create_server(("127.0.0.1", 0)): copy
            for copy in self.databases.values()
            if isinstance(copy, ServerCopy)
        }
        paths = {
            copy.address.key: str(copy.path)
            for copy in self.databases.values()
            if isinstance(copy, SqliteCopy)
        }
        ports = {copy.address.key: port.getsockname()[1] for port, copy in self.listeners.items()}
        fork.send(
            PrepareScene(paths, ports, str(copies.folder), offer.imported, load_rules(Path.cwd()))
        )

    def restore(self, snapshots: Mapping[str, Snapshot]) -> None:
        """Put each copy into the state of its snapshot."""
        for name, copy in self.databases.items():
            copy.restore(snapshots[name])

    def _start_state(self, snapshots: Mapping[str, Snapshot]) -> StartState:
        """Restore the snapshots, and return them together with the rows of all tables."""
        self.restore(snapshots)
        return StartState(
            snapshots, {name: copy.read(copy.tables) for name, copy in self.databases.items()}
        )

    def capture(self, start: StartState, tables: Collection[str] | None = None) -> StartState:
        """Return `start` with what the last run has changed in these tables, or in all."""
        snapshots = {}
        for name, copy in self.databases.items():
            kept = [
                t for t in copy.changed_tables() if tables is None or statement_name(t) in tables
            ]
            snapshots[name] = copy.capture(start.snapshots[name], kept)
        return self._start_state(snapshots)

    def close(self) -> None:
        """End the fork and its workers. The copies stay for the next scene."""
        self.workers.close()
        for listener in self.listeners:
            listener.close()
