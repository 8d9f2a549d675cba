"""Hold a scene on the scheduler's side: its fork, the copies of its databases, and their start states."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from demi.confinement.scratch import ScratchFolder
from demi.databases.copies import DatabaseCopy, ServerCopy
from demi.databases.drivers import QueryError
from demi.databases.model import POSTGRES, REDIS, SQLITE, Row, SceneError, Snapshot, statement_name
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.redis.copy import RedisCopy
from demi.databases.sqlite import SqliteCopy
from demi.servers.installed import installed
from demi.webapp.outside.rules import load_rules
from demi.webapp.scenes.databases.proxy import Proxy
from demi.webapp.scenes.messages import Channel, PrepareScene, SceneOffer
from demi.webapp.scenes.workers import Workers

Tables = dict[str, list[Row]]


class Copies:
    """The database copies of a session. A copy on a server is reused while the schema stays the same."""

    def __init__(self) -> None:
        self._scratch = ScratchFolder("demi-races-")
        self.folder = self._scratch.path
        self._copies: dict[str, tuple[DatabaseCopy, object]] = {}
        self._made = 0

    def _ensure_copy(self, snapshot: Snapshot) -> DatabaseCopy:
        """Return the copy for a snapshot, making a new one if necessary."""
        address = snapshot.address
        if address.key in self._copies:
            return self._copies[address.key][0]
        self._made += 1
        path = self.folder / f"copy{self._made}"
        copy: DatabaseCopy
        if address.engine == SQLITE:
            copy = SqliteCopy(snapshot, path)
        elif address.engine == REDIS:
            program = installed("redis-server") or installed("valkey-server")
            if program is None:
                raise SceneError("a private copy of Redis needs the program redis-server")
            copy = RedisCopy(snapshot, path, program)
        else:
            copy = PostgresCopy(snapshot) if address.engine == POSTGRES else MysqlCopy(snapshot)
        self._copies[address.key] = copy, (snapshot.schema, snapshot.objects)
        return copy

    def prepare(self, snapshots: Sequence[Snapshot]) -> list[DatabaseCopy]:
        """Return a copy for each snapshot, and remove those that the scene replaces."""
        schemas = {each.address: (each.schema, each.objects) for each in snapshots}
        engines = {address.engine for address in schemas}
        for key, (copy, schema) in list(self._copies.items()):
            is_outdated = copy.address.engine in engines and schemas.get(copy.address) != schema
            if is_outdated or not isinstance(copy, ServerCopy):
                self._copies.pop(key)[0].close()
        return [self._ensure_copy(snapshot) for snapshot in snapshots]

    def end_scene(self) -> None:
        """Remove the copies that would be in the way of the tests."""
        for key, (copy, _) in list(self._copies.items()):
            if isinstance(copy, ServerCopy) and not copy.can_be_kept:
                self._copies.pop(key)[0].close()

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

    start_request: Callable[..., Any] | None = None
    """Takes the place of `RacingRequest` where requests go to a running server, and not to forks."""
    is_other_body = False

    def __init__(self, offer: SceneOffer, fork: Channel, copies: Copies) -> None:
        """Restore the offered snapshots into database copies, open a proxy port for each server copy, and
        tell the fork where they are.
        """
        self.observed = offer.observed
        self.neighbours = offer.neighbours
        self.is_other_body = offer.is_other_body
        self.runs = 0
        self.workers = Workers(fork)
        self._copies = copies
        self.databases: dict[str, DatabaseCopy] = {}
        """The copies, by the name of their node."""
        snapshots = {}
        ordered = sorted(offer.snapshots, key=lambda snapshot: snapshot.address.engine == REDIS)
        try:
            for snapshot, copy in zip(ordered, copies.prepare(ordered), strict=True):
                stem = "redis" if snapshot.address.engine == REDIS else "db"
                count = sum(name.startswith(stem) for name in self.databases)
                name = f"{stem}{count + 1}" if count else stem
                self.databases[name] = copy
                snapshots[name] = snapshot
            self.start = self._start_state(snapshots)
        except SceneError:
            copies.end_scene()
            raise
        self._connect_workers(offer, fork)

    def _connect_workers(self, offer: SceneOffer, fork: Channel) -> None:
        """Open a proxy port for each server copy, and tell the fork where the copies are."""
        proxies = [Proxy(copy) for copy in self.databases.values() if isinstance(copy, ServerCopy)]
        self.listeners = {proxy.listener: proxy for proxy in proxies}
        paths = {
            copy.address.key: str(copy.path)
            for copy in self.databases.values()
            if isinstance(copy, SqliteCopy)
        }
        ports = {proxy.copy.address.key: proxy.listener.getsockname()[1] for proxy in proxies}
        logins = {proxy.copy.address.key: proxy.copy.login for proxy in proxies if proxy.copy.login}
        rules = load_rules(Path.cwd())
        fork.send(
            PrepareScene(paths, ports, str(self._copies.folder), offer.imported, rules, logins)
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
        chosen = {}
        with_parents = {}
        for name, copy in self.databases.items():
            changed = copy.changed_tables()
            kept = [table for table in changed if tables is None or statement_name(table) in tables]
            parents = [table for table in changed if set(kept) & {*copy.with_dependents([table])}]
            chosen[name] = with_parents[name] = copy.capture(start.snapshots[name], kept)
            if parents != kept:
                with_parents[name] = copy.capture(start.snapshots[name], parents)
        try:
            return self._start_state(chosen)
        except QueryError:  # A kept row refers to a new row of another table.
            return self._start_state(with_parents)

    def close(self) -> None:
        """End the fork and its workers. The copies stay for the next scene."""
        self.workers.close()
        for proxy in self.listeners.values():
            proxy.close()
        self._copies.end_scene()
