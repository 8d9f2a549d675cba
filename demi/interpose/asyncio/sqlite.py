"""Connect `python/sqlite.py` to asyncio hosts that have threads."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping

from demi.core.errors import DemiError
from demi.interpose.asyncio import host_threads, thread_loop, threading_patches
from demi.interpose.asyncio.host import HOST, Host
from demi.interpose.asyncio.preemption import StoppableModule
from demi.interpose.asyncio.request_scope import request_label
from demi.interpose.python.call_sites import application_stack
from demi.interpose.python.patching import install, remove
from demi.interpose.python.process_setup import SilentFinalizers, collect_during_run
from demi.interpose.python.sqlite import PATCHES, register_hosts
from demi.interpose.python.sqlite_files import DatabaseStore, RunDatabases, Statement

_ALL_PATCHES = PATCHES, threading_patches.PATCHES, thread_loop.PATCHES


class ThreadedHosts:
    """The threads and databases of a world's hosts. known: the initial content of databases by path."""

    timers = host_threads.ThreadTimers
    modules = StoppableModule

    def __init__(self, known: Mapping[str, bytes]) -> None:
        """Create the store for the hosts' databases, and install the patches for threads and SQLite.
        `known` maps each database path to its initial content.
        """
        self._store = DatabaseStore(known)
        install(*_ALL_PATCHES)

    def begin(self) -> host_threads.HostThreads:
        """Return the threads and databases of the next run."""
        return host_threads.HostThreads(self._store.begin_run())

    def close(self) -> None:
        """Delete the remaining files and remove the patches."""
        self._store.close()
        remove(*_ALL_PATCHES)


class _LoopHost:
    """The `DatabaseHost` of an asyncio host."""

    def __init__(self, host: Host, databases: RunDatabases) -> None:
        self._host = host
        self.databases = databases
        self.index = host.index
        self.disk = host.disk

    def wall(self) -> float:
        """Return the host's seconds since 1970."""
        return self._host.wall()

    def entropy(self, count: int) -> bytes:
        """Return bytes from the host's random stream."""
        return self._host.entropy(count)

    def refuse(self, error: DemiError) -> None:
        """End the run with an error of demi's own."""
        self._host.loop.refusals.append(error)

    def log(self, sql: str, changed: bool) -> None:
        """Record an SQL statement with its request and source lines."""
        self.databases.statements.append(
            Statement(request_label(), sql, application_stack(), changed)
        )

    def add_connection(self, connection: sqlite3.Connection) -> None:
        """Do nothing, since a host keeps no list of its connections."""

    def running_thread(self) -> int:
        """Return the identity of the running thread or of the event loop."""
        return host_threads.identity()

    def offer_preemption(self, keyword: str) -> None:
        """Let the scheduler choose when the running thread executes its statement."""
        host_threads.pause(keyword)

    def can_wait(self) -> bool:
        """Return whether a thread is running, as opposed to the event loop."""
        return host_threads.running() is not None

    def wait_for_database(self, seconds: float) -> bool:
        """Suspend the running thread until it is woken; return False on a timeout."""
        return host_threads.wait(self.databases.waiting, seconds, "locked")

    def wake_waiting_threads(self) -> None:
        """Wake the threads that wait for a locked database."""
        host_threads.wake(self.databases.waiting, "locked")

    def collect_leaked_connections(self) -> None:
        """Free the locks of connections that the program has left in a reference cycle.

        The garbage collector is off during runs, but on a real server it would run within seconds.
        """
        token = HOST.set(None)  # finalizers of earlier runs must not affect this one
        try:
            with SilentFinalizers():
                collect_during_run()
        finally:
            HOST.reset(token)


def _running_host() -> _LoopHost | None:
    """Return the running host, or None if no host with threads is running."""
    host = HOST.get()
    if host is None or host.loop.threads is None or host.loop.threads.databases is None:
        return None
    return _LoopHost(host, host.loop.threads.databases)


register_hosts(_running_host)


def appear(path: str) -> None:
    """Let the running host see that the file of a database exists."""
    if (host := _running_host()) is not None:
        host.databases.announce(host, path)
