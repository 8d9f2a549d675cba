"""Provide the databases of a command: scratch servers, or a scratch copy on a server of the user's."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from getpass import getuser
from pathlib import Path
from secrets import token_hex
from urllib.parse import quote, unquote, urlsplit

from demi.confinement.scratch import ScratchFolder
from demi.core.errors import TargetError, UsageError
from demi.core.real_time import SLOWDOWN
from demi.databases.copies import ServerCopy
from demi.databases.drivers import OwnConnection
from demi.databases.janitor import Janitor
from demi.databases.model import MYSQL, POSTGRES, REDIS, Address, SceneError
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.scratch import ScratchMysql, ScratchPostgres, ScratchRedis
from demi.interpose.processes.programs.launch import ids_of
from demi.servers.data_folders import Data, cached_folder
from demi.servers.databases import DatabaseAddress, DatabaseKind, database_kind
from demi.webapp.scenes.capture.tracking import is_local, snapshot_server

LOOPBACK = "127.0.0.1"
DATABASE = "app_test"
"""The name of the database in the addresses that demi offers. Many suites insist on `test` in it."""
START_SECONDS = 120.0 * SLOWDOWN
DEADLOCK_SECONDS = 0.01
"""PostgreSQL looks for a deadlock once, after a statement has waited so long."""
_ENGINES = {"postgres": POSTGRES, "mariadb": MYSQL, "redis": REDIS, "valkey": REDIS}


class Store:
    """A database server behind a loopback port of demi's. The server starts when it is first needed.

    Args:
        kind: The kind of server.
        expected_port: The port at which the application looks for it if it ignores demi's variables.
        binds: Whether demi listens at that very port, since it cannot redirect connections.
    """

    def __init__(self, kind: DatabaseKind, expected_port: int, binds: bool) -> None:
        self.kind = kind
        self.engine = _ENGINES[kind.name]
        self.expected_port = expected_port or kind.port
        self.listener = listen(expected_port if binds else 0, "--with")
        self.port: int = self.listener.getsockname()[1]
        self.user = {POSTGRES: "postgres", MYSQL: "root", REDIS: ""}[self.engine]
        self.password = token_hex(12)
        """A client needs it unless the kernel shows that it is this user's."""
        self.name = DATABASE if self.user else "0"
        self.is_copy = False
        """Whether only its own account and database name are valid."""
        self._database: ServerCopy | None = None
        self._cleanup = ExitStack()

    @property
    def url(self) -> str:
        """The address that the application gets."""
        login = f"{quote(self.user, '')}:{quote(self.password, '')}@" if self.user else ""
        return f"{self.kind.schemes[0]}://{login}{LOOPBACK}:{self.port}/{self.name}"

    def open(self) -> ServerCopy:
        """Return the database through which clients log in. Raises TargetError."""
        if self._database is None:
            self._database = self._start()
            self._cleanup.callback(self._database.close)
        return self._database

    def leaves_login_to_server(self) -> bool:
        """Return whether it is a copy on a server that everybody could reach without demi, by TCP."""
        return self.is_copy and not self.open().address.host.startswith("/")

    def copy_from(self, address: Address) -> None:
        """Make this store a copy of a database, on that database's own server. The original is only read."""
        try:
            snapshot = snapshot_server(address)
            copy = PostgresCopy(snapshot) if self.engine == POSTGRES else MysqlCopy(snapshot)
            self._cleanup.callback(copy.close)
            copy.restore(snapshot)
        except SceneError as error:
            remedy = "check the address, and that its account may create databases"
            raise TargetError(error.reason, where="--copy", remedy=remedy) from None
        login = copy.login or address
        self._database = copy
        self.is_copy = True
        self.user = login.user
        self.password = login.password
        self.name = copy.name

    def _start(self) -> ServerCopy:
        """Start a server in a temporary folder. It has no port, so only demi's relay reaches it."""
        try:
            program = self.kind.find()
        except TargetError as error:
            other = ", or let demi copy a database of yours with --copy URL" * (
                self.engine != REDIS
            )
            raise TargetError(error.what, remedy=error.remedy + other) from None
        folder = self._cleanup.enter_context(ScratchFolder("demi-db-"))
        if self.kind.initialize is not None:
            shutil.copytree(
                cached_folder(program, self.kind.initialize, Data()), folder, dirs_exist_ok=True
            )
        groups, uid, gid = ids_of(self.kind.runs_as) or (None, None, None)
        if uid is not None and gid is not None:
            for path in (folder, *folder.rglob("*")):
                os.chown(path, uid, gid)
        with (folder / "log").open("wb") as log:
            server = subprocess.Popen(
                [program, *self._arguments(folder)],
                cwd=folder,
                env={
                    name: value for name, value in os.environ.items() if not name.startswith("PG")
                },
                user=uid,
                group=gid,
                extra_groups=groups,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # It must outlast Ctrl-C until demi has restored its rows.
            )
        self._cleanup.callback(server.wait)
        # Killed outright, PostgreSQL would leave its shared memory behind.
        ending = signal.SIGQUIT if self.engine == POSTGRES else signal.SIGKILL
        self._cleanup.callback(Janitor(lambda: os.kill(server.pid, ending)).clean_up)
        deadline = time.monotonic() + START_SECONDS
        while server.poll() is None and time.monotonic() < deadline:
            with suppress(SceneError, OSError):
                return self._connect(folder)
            time.sleep(0.02)
        said = " / ".join((folder / "log").read_text("utf-8", "replace").splitlines()[-3:])
        raise TargetError(f"{self.kind.program} did not start: {said}"[:500])

    def _arguments(self, folder: Path) -> Sequence[str]:
        """Return the arguments of a server whose data need not survive it."""
        if self.engine == POSTGRES:
            return [
                *("-D", "data", "-k", str(folder), "--listen_addresses=", "--max_connections=300"),
                *("--fsync=off", "--synchronous_commit=off", "--full_page_writes=off"),
                "--dynamic_shared_memory_type=mmap",
                f"--deadlock_timeout={DEADLOCK_SECONDS * 1000:.0f}ms",
            ]
        if self.engine == MYSQL:
            return [
                *self.kind.options,
                *(f"--datadir={folder}/data", f"--socket={folder}/db.sock", f"--tmpdir={folder}"),
                *("--skip-networking", f"--user={getuser()}", "--character-set-server=utf8mb4"),
                *("--innodb-flush-log-at-trx-commit=0", "--max-connections=300"),
            ]
        return ["--port", "0", "--unixsocket", "db.sock", "--save", ""]

    def _connect(self, folder: Path) -> ServerCopy:
        """Return the first database of a server that has started. Raises SceneError or OSError before."""
        path = str(folder / "db.sock")
        if self.engine == POSTGRES:
            address = Address(POSTGRES, "postgres", str(folder), self.kind.port, self.user)
            OwnConnection(address, address.database).close()
            return ScratchPostgres(address)
        with closing(socket.socket(socket.AF_UNIX)) as probe:
            probe.connect(path)
        if self.engine == REDIS:
            return ScratchRedis(Address(REDIS, "0", path))
        address = Address(MYSQL, "mysql", path, self.kind.port, self.user)
        OwnConnection(address, address.database).close()
        return ScratchMysql(address)

    def close(self) -> None:
        """Close the port, and remove the server or the copy."""
        self.listener.close()
        self._cleanup.close()


def listen(port: int, option: str = "") -> socket.socket:
    """Listen at a loopback port, or at any for 0. Raises UsageError if the port of `option` is taken."""
    try:
        return socket.create_server((LOOPBACK, port), backlog=512)
    except (OSError, OverflowError) as error:
        reason = os.strerror(error.errno) if isinstance(error, OSError) and error.errno else error
        remedy = "stop the server that has this port, or choose another one"
        raise UsageError(
            f"demi cannot listen at port {port}: {reason}", where=option, remedy=remedy
        ) from None


def is_of_this_user(port: int, server_port: int) -> bool | None:
    """Return whether demi's user or root has connected from a loopback port, or None if that is unknown.

    Only Linux tells, and only while that end is open.
    """
    tables = [path for path in ("/proc/net/tcp", "/proc/net/tcp6") if os.path.exists(path)]
    for table in tables:
        with open(table, encoding="ascii") as rows:
            for _, own, peer, _, _, _, _, user, _, inode, *_ in map(str.split, rows):
                is_its_end = own.endswith(f":{port:04X}") and peer.endswith(f":{server_port:04X}")
                if is_its_end and inode != "0":  # A closed socket has no owner.
                    return int(user) in (os.geteuid(), 0)
    return None


def parse_servers(values: Sequence[str]) -> dict[str, int]:
    """Return the port, or 0, of each kind of server in values of `--with` such as `postgres:5433,redis`."""
    ports = {}
    for word in ",".join(values).replace(",", " ").split():
        name, _, port = word.partition(":")
        if port and not (port.isdecimal() and 0 < int(port) < 65536):
            raise UsageError(
                f"{port!r} is not a port", where="--with", remedy="write it like postgres:5433"
            )
        ports[database_kind(name).name] = int(port or 0)
    return ports


def parse_copy(url: str, allowed_hosts: Sequence[str]) -> tuple[str, Address]:
    """Return the kind of server and the address in the URL of `--copy`. Raises UsageError."""
    found = DatabaseAddress.of(url) if "://" in url else None
    if found is None or _ENGINES[found.kind] == REDIS or not found.data.database:
        raise UsageError(
            "this is not the URL of a PostgreSQL or MySQL database",
            where="--copy",
            remedy="write it like postgres://ann:secret@localhost:5432/shop_test",
        )
    parts = urlsplit(url)
    address = Address(
        _ENGINES[found.kind],
        found.data.database,
        unquote(parts.netloc.rpartition("@")[2].partition(":")[0]) or "localhost",
        found.port or database_kind(found.kind).port,
        found.data.user or getuser(),
        unquote(parts.password or ""),
    )
    if not is_local(address) and address.host not in allowed_hosts:
        remedy = f"if demi may create a database there, pass --host {address.host}"
        raise UsageError(f"{address.host} is not local", where="--copy", remedy=remedy)
    return found.kind, address
