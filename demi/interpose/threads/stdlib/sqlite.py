"""Connect `python/sqlite.py` to the nodes of threaded programs."""

from __future__ import annotations

import sqlite3
import weakref
from collections import defaultdict

from demi.core.errors import DemiError
from demi.interpose.python.sqlite import close_unscheduled, register_hosts
from demi.interpose.python.sqlite_files import DatabaseStore, RunDatabases, real_disk
from demi.interpose.threads.host import CURRENT, ThreadHost
from demi.interpose.threads.kernel import kernel
from demi.interpose.threads.places import sql_place
from demi.interpose.threads.stdlib.os import urandom
from demi.interpose.threads.stdlib.threading import get_ident
from demi.interpose.threads.stdlib.time import wall
from demi.machine.disk import Disk


class WorldDatabases:
    """The SQLite databases of one world. Nothing is stored until a node opens one."""

    def __init__(self) -> None:
        self._store: DatabaseStore | None = None
        self._run: RunDatabases | None = None
        self.connections = defaultdict[int, list[weakref.ref[sqlite3.Connection]]](list)
        """The connections that each node has opened since its start."""

    def of_run(self) -> RunDatabases:
        """Return the databases of the current run."""
        if self._run is None:
            with real_disk():
                self._store = self._store or DatabaseStore({})
            self._run = self._store.begin_run()
        return self._run

    def disconnect(self, node: int) -> None:
        """Close the connections of a node that has stopped, which rolls back their transactions."""
        for reference in self.connections.pop(node, ()):
            if (connection := reference()) is not None:
                close_unscheduled(connection)

    def end_run(self) -> None:
        """Close all connections, and delete the run's copies of the databases."""
        for node in [*self.connections]:
            self.disconnect(node)
        if self._run is not None:
            self._run.end()
            self._run = None

    def close(self) -> None:
        """Delete the world's folder."""
        self.end_run()
        if self._store is not None:
            self._store.close()
            self._store = None


class _ProgramHost:
    """The `DatabaseHost` of a threaded program."""

    def __init__(self, host: ThreadHost, disk: Disk) -> None:
        self._host = host
        self.index = host.index
        self.disk = disk
        self.databases: RunDatabases = host.databases.of_run()

    def wall(self) -> float:
        """Return the node's seconds since 1970."""
        return wall()

    def entropy(self, count: int) -> bytes:
        """Return bytes from the node's random stream."""
        return urandom(count)

    def refuse(self, error: DemiError) -> None:
        """End the run with an error of demi's own."""
        kernel().failures.append((self._host, error))

    def log(self, sql: str, changed: bool) -> None:
        """Do nothing, since only searches of web applications read the statements."""

    def add_connection(self, connection: sqlite3.Connection) -> None:
        """Remember a connection, to close it when the node stops."""
        self._host.databases.connections[self.index].append(weakref.ref(connection))

    def running_thread(self) -> int:
        """Return the identity of the running thread."""
        return get_ident()

    def offer_preemption(self, keyword: str) -> None:
        """Preempt the running thread if the line that executes the statement has a breakpoint."""
        if CURRENT.watching is not None:
            CURRENT.watching.reach(sql_place(keyword))

    def can_wait(self) -> bool:
        """Return whether a thread is running, as opposed to an observer."""
        return CURRENT.task is not None

    def wait_for_database(self, seconds: float) -> bool:
        """Suspend the running thread until it is woken; return False on a timeout."""
        return kernel().watch([self.databases.waiting], seconds, "a locked database")

    def wake_waiting_threads(self) -> None:
        """Wake the node's threads that wait for a locked database."""
        kernel().notify([task for task in self.databases.waiting if task.host is self._host])

    def collect_leaked_connections(self) -> None:
        """Collect garbage, as the interpreter would within seconds, and finalize it."""
        finalizers = self._host.modules.finalizers
        if finalizers.collect():
            finalizers.run()


def _running_host() -> _ProgramHost | None:
    """Return the running node, or None if there is none or it uses the real disk."""
    host = CURRENT.host
    if host is None or host.disk is None or host.databases is None or CURRENT.dying:
        return None
    return _ProgramHost(host, host.disk)


register_hosts(_running_host)
