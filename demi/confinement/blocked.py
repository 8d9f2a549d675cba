"""Describe connections that were blocked, and tell the confined process which of its lines asked.

The supervisor knows the address, but only the confined process knows its Python stack. So the
supervisor appends the address to a shared log and sends a signal before it lets the call fail. Python
runs the handler as soon as the compiled client returns, while the asking line is still on the stack.
"""

from __future__ import annotations

import contextlib
import json
import os
import posix
import re
import signal
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from types import FrameType

from demi.core.errors import is_users, line_of

SIGNAL = signal.SIGURG
"""Announces a new entry in the log. Programs that do not expect it ignore it."""

_SERVER_OF_PACKAGE = {
    **dict.fromkeys(("psycopg", "psycopg2", "asyncpg", "pg8000", "aiopg", "pgdb"), "postgres"),
    **dict.fromkeys(("MySQLdb", "pymysql", "aiomysql", "asyncmy", "mysql", "mariadb"), "mysql"),
    **dict.fromkeys(("redis", "valkey", "aioredis", "coredis"), "redis"),
}
_SERVER_OF_PORT = {5432: "postgres", 3306: "mysql", 6379: "redis"}
_SERVER_OF_PATH = {r"\.s\.PGSQL\.\d+$": "postgres", r"mysqld?\.sock$": "mysql", r"redis": "redis"}
_INSTALLED = re.compile(r"[/\\](site|dist)-packages[/\\]")


def server_kind_named(name: str) -> str:
    """Return the kind of server that a driver, a Django backend or a database URL stands for, or ""."""
    word = re.split(r"[+:]", name)[0]
    return "postgres" if word.startswith("postg") else _SERVER_OF_PACKAGE.get(word, "")


@dataclass(frozen=True, slots=True)
class BlockedConnection:
    """An attempt to reach something outside the run."""

    host: str = ""
    """An IP address or a host name; empty for a Unix socket."""
    port: int = 0
    """0 if it is unknown, because the attempt already ended with the lookup of the name."""
    path: str = ""
    """The path of a Unix socket. An abstract name begins with `@`."""
    where: str = ""
    """The line that asked, as `app.py:12`. For a subprocess, the line that waited for it."""
    packages: tuple[str, ...] = ()
    """The installed packages on the stack, innermost first."""

    @property
    def address(self) -> str:
        """The address as people write it."""
        host = f"[{self.host}]" if ":" in self.host and self.port else self.host
        return self.path or (f"{host}:{self.port}" if self.port else host) or "an unknown address"

    @property
    def server_kind(self) -> str:
        """`postgres`, `mysql` or `redis` if the client or the address shows that; otherwise empty."""
        kinds = [_SERVER_OF_PACKAGE.get(package) for package in self.packages]
        kinds.append(_SERVER_OF_PORT.get(self.port))
        name = os.path.basename(self.path)
        kinds += [kind for pattern, kind in _SERVER_OF_PATH.items() if re.search(pattern, name)]
        return next((kind for kind in kinds if kind), "")

    def describe(self) -> str:
        """Return one sentence, without its full stop, that names the address and who asked."""
        origin = f", asked from {self.where}" if self.where else ""
        return f"a connection to {self.address} was blocked{origin}"

    def asked_from(self, frame: FrameType | None) -> BlockedConnection:
        """Return a copy that names the innermost line of the project on a stack."""
        packages: dict[str, None] = {}
        in_library = ""
        while frame is not None:
            file = frame.f_code.co_filename
            if is_users(file):
                line = line_of(file, frame.f_lineno)
                if not _INSTALLED.search(file):
                    return replace(self, where=line, packages=tuple(packages))
                packages[str(frame.f_globals.get("__name__")).partition(".")[0]] = None
                in_library = in_library or _INSTALLED.split(line)[-1]
            frame = frame.f_back
        return replace(self, where=in_library, packages=tuple(packages))


Listener = Callable[[BlockedConnection], None]
_listeners: list[Listener] = []


def add_listener(listener: Listener) -> None:
    """Call a function for each connection that this process or a later fork is refused.

    It is called in the middle of the application's code, so it should only take note.
    """
    _listeners.append(listener)


@contextlib.contextmanager
def collect_blocked() -> Iterator[list[BlockedConnection]]:
    """Yield a list that receives the connections which this process is refused meanwhile."""
    found: list[BlockedConnection] = []
    listener = found.append
    _listeners.append(listener)
    try:
        yield found
    finally:
        _listeners.remove(listener)


def report_blocked(connection: BlockedConnection, frame: FrameType | None = None) -> None:
    """Pass a blocked connection to the listeners. `frame` is where it was asked for: by default, here."""
    located = connection.asked_from(frame or sys._getframe(1))
    for listener in _listeners[::-1]:
        listener(located)


class BlockedLog:
    """The log that the supervisor writes and that each confined process reads its own entries from."""

    def __init__(self) -> None:
        from demi.confinement.syscalls import create_memory_file  # `ctypes` is slow to import.

        self.descriptor = create_memory_file("demi-blocked")
        self._offset = 0

    def append(self, pid: int, thread: int, connection: BlockedConnection) -> None:
        """In the supervisor, record an attempt and signal the process that made it."""
        entry = [pid, thread, connection.host, connection.port, connection.path]
        os.write(self.descriptor, json.dumps(entry).encode() + b"\n")
        with contextlib.suppress(OSError):
            os.kill(pid, SIGNAL)

    def listen(self) -> None:
        """In the confined process, start passing new entries to the listeners."""
        signal.signal(SIGNAL, self._read_entries)
        signal.siginterrupt(SIGNAL, False)

    def _read_entries(self, number: int, frame: FrameType | None) -> None:
        # During a run, the functions of `os` are those of a simulated machine; `posix` is real.
        unread = posix.fstat(self.descriptor).st_size - self._offset
        data = posix.pread(self.descriptor, unread, self._offset)
        data = data[: data.rfind(b"\n") + 1]
        self._offset += len(data)
        for line in data.splitlines():
            pid, thread, host, port, path = json.loads(line)
            if pid == posix.getpid():
                asking = frame if thread == pid else _frame_of_thread(thread)
                report_blocked(BlockedConnection(host, port, path), asking)


def _frame_of_thread(native_id: int) -> FrameType | None:
    import threading

    for thread in threading.enumerate():
        if thread.native_id == native_id:
            return sys._current_frames().get(thread.ident or 0)
    return None
