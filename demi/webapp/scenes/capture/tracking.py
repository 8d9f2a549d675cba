"""Keep track of the statements that the request in progress sends, and of their databases.

The hooks on drivers and ORMs report to the one `TRACKER`. In a worker they find `TRACKER.gate` set, and
send their statements to the private copies instead.
"""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import closing
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec
from ipaddress import ip_address
from types import ModuleType
from typing import TYPE_CHECKING, Any

from demi.databases.catalog import Catalog
from demi.databases.model import POSTGRES, Address, Snapshot
from demi.databases.statements import Statement, parse_sql
from demi.webapp.scenes.capture.call_sites import project_files_on_stack
from demi.webapp.scenes.messages import Observation

if TYPE_CHECKING:
    from demi.webapp.scenes.capture.gate import Gate


class Source(ABC):
    """A database of the tests."""

    address: Address

    @abstractmethod
    def snapshot(self) -> Snapshot:
        """Return the database's content as the test sees it, including the writes of its open transaction."""


class Tracker:
    """The state that all hooks of one process share."""

    def __init__(self) -> None:
        self.observation: Observation | None = None
        self.gate: Gate | None = None
        self.files: set[str] | None = None
        """If they are wanted, the project's files on the stacks of the request's statements and effects."""
        self.root = "."
        self.is_paused = False
        """demi itself is using a database, or this is a scene's fork."""
        self.worker_setups: list[Callable[[Gate], None]] = []
        """What each hook does once in a new worker to redirect connections to the copies."""
        self.request_setups: list[Callable[[Gate], None]] = []
        """What each hook does before a request to drop the connections of the test or of the last request."""
        self.request_endings: list[Callable[[], Any]] = []
        """What hooks do in a worker after a successful request. The result may be awaitable."""
        self.on_first_use: Callable[[Source], None] = lambda source: None
        """Is called before the observed request sends its first statement to a database."""
        self.catalogs: dict[str, Catalog] = {}
        """The schema of each database server at its last snapshot, by `Address.key`."""

    def note(self, source: Source, statement: str | Statement) -> None:
        """Record that a statement is about to be sent to a database in the test process."""
        if self.is_paused or (observation := self.observation) is None:
            return
        if source.address.key not in observation.databases:
            observation.databases.append(source.address.key)
            self.on_first_use(source)
        self.note_files()
        parsed = parse_sql(statement) if isinstance(statement, str) else statement
        if catalog := self.catalogs.get(source.address.key):
            parsed = catalog.resolve(parsed)
        observation.reads |= parsed.reads
        observation.writes |= {(parsed.verb, table) for table in parsed.writes}

    def note_effect(self, name: str) -> None:
        """Record that a call or a job is about to be sent in the test process."""
        if not self.is_paused and self.observation is not None:
            self.observation.sends.add(name)
            self.note_files()

    def note_files(self) -> None:
        """Record which of the project's files the observed request is running."""
        if self.files is not None and self.observation is not None:
            self.files.update(project_files_on_stack(self.root))


TRACKER = Tracker()


def is_local(address: Address) -> bool:
    """Return whether a database is on this machine, judging by its address alone."""
    try:
        return ip_address(address.host).is_loopback or ip_address(address.host).is_unspecified
    except ValueError:
        return address.host in ("", "localhost") or address.host.startswith("/")


def snapshot_server(address: Address, open_transaction: Any = None) -> Snapshot:
    """Read an SQL server through the DB-API connection of an open transaction, or through a new one."""
    from demi.databases.drivers import OwnConnection
    from demi.databases.mysql.snapshot import snapshot_mysql
    from demi.databases.postgres.snapshot import snapshot_postgres

    def read(query: Callable[[str], list[tuple[Any, ...]]]) -> Snapshot:
        """Take a snapshot of the PostgreSQL or MySQL database with this query function."""
        if address.engine == POSTGRES:
            snapshot = snapshot_postgres(address, query, open_transaction is not None)
        else:
            snapshot = snapshot_mysql(address, query)
        TRACKER.catalogs[address.key] = Catalog(snapshot.objects)
        return snapshot

    def query_in_transaction(sql: str) -> list[tuple[Any, ...]]:
        """Run a query inside the test's open transaction, and return its rows."""
        with closing(open_transaction.cursor()) as cursor:
            cursor.execute(sql)
            return [tuple(row) for row in cursor.fetchall()] if cursor.description else []

    if open_transaction is not None:
        return read(query_in_transaction)
    with closing(OwnConnection(address, address.database)) as own:
        if address.engine == POSTGRES:
            own.query("set lock_timeout = '5s'")
        return read(own.query)


def postgres_address(connection: Any, configured: Address) -> Address:
    """Return the address that libpq reports for a connection, or else the configured one.

    What libpq reports includes its defaults, its environment and its password file.
    """
    info = getattr(connection, "info", None)
    if not hasattr(info, "dbname") or info is None:
        return configured
    return Address(
        POSTGRES, configured.database, info.host, int(info.port), info.user, info.password or ""
    )


class ImportHooks(MetaPathFinder):
    """Calls a function on a module as soon as the application has imported it."""

    def __init__(self, hooks: dict[str, Callable[[Any], None]]) -> None:
        self._waiting = dict(hooks)

    def install(self) -> None:
        """Hook the modules that are loaded already, and wait for the others."""
        sys.meta_path.insert(0, self)
        for name in [name for name in self._waiting if name in sys.modules]:
            self._waiting.pop(name)(sys.modules[name])

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Find a module that a hook waits for, and wrap its loader so that the hook is called."""
        if name not in self._waiting:
            return None
        others = (finder for finder in sys.meta_path if finder is not self)
        spec = next(filter(None, (finder.find_spec(name, path, target) for finder in others)), None)
        if spec is not None:
            spec.loader = _HookedLoader(spec.loader, self._waiting[name])  # type: ignore[assignment]
        return spec


class _HookedLoader:
    """A module loader that calls a hook after the real loader has executed the module."""

    def __init__(self, loader: Any, hook: Callable[[Any], None]) -> None:
        self._loader = loader
        self._hook = hook

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:
        """Execute the module with its real loader, then call the hook."""
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        self._hook(module)

    # A warning skips the frames of the import system by this name. It must not be attributed to demi.
    exec_module.__code__ = exec_module.__code__.replace(
        co_filename="<importlib._bootstrap of demi>"
    )
