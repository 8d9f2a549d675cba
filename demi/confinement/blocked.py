"""Describe blocked connections, and tell the confined process which of its source lines made them.

The supervisor knows the address, but only the confined process knows its Python stack. So the
supervisor appends the address to a shared log and signals the thread before it lets the call fail.
`faulthandler` records the stack at that very moment. A handler in Python would be too late: it runs only
after the exception of a compiled client has unwound the stack.
"""

from __future__ import annotations

import contextlib
import faulthandler
import json
import os
import posix
import re
import signal
from codecs import unicode_escape_decode
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from types import FrameType

from demi.core.errors import is_user_file, line_of

SIGNAL = signal.SIGURG
"""Announces a new entry in the log. Programs that do not expect it ignore it."""

_SERVER_OF_PACKAGE = {
    **dict.fromkeys(("psycopg", "psycopg2", "asyncpg", "pg8000", "aiopg", "pgdb"), "postgres"),
    **dict.fromkeys(("MySQLdb", "pymysql", "aiomysql", "asyncmy", "mysql", "mariadb"), "mysql"),
    **dict.fromkeys(("redis", "valkey", "aioredis", "coredis"), "redis"),
}
_SERVER_OF_PORT = {5432: "postgres", 3306: "mysql", 6379: "redis"}
_SERVER_OF_PATH = {r"\.s\.PGSQL\.\d+$": "postgres", r"mysqld?\.sock$": "mysql", r"redis": "redis"}
_INSTALLED = re.compile(r"/(?:site|dist)-packages/")
_DUMP_HEADING = b"Stack (most recent call first):"
_DUMPED_FRAME = re.compile(rb'^  File "(.*)", line (\d+)', re.M)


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
        """Return one sentence, without its full stop, that names the address and the calling code."""
        origin = f", asked from {self.where}" if self.where else ""
        return f"a connection to {self.address} was blocked{origin}"

    def asked_from(self, frame: FrameType | None) -> BlockedConnection:
        """Return a copy whose `where` is the call site of the attempt: the innermost line of the user's
        project in the stack that ends at `frame`.
        """
        stack = []
        while frame is not None:
            stack.append((frame.f_code.co_filename, frame.f_lineno))
            frame = frame.f_back
        return self.with_call_site(stack)

    def with_call_site(self, stack: Iterable[tuple[str, int]]) -> BlockedConnection:
        """Return a copy that records the innermost project line in a stack of (file, line) pairs,
        innermost first, and the installed packages that the call passed through.
        """
        packages: dict[str, None] = {}
        in_library = ""
        for file, line in stack:
            if is_user_file(file):
                *outside, inside = _INSTALLED.split(file)
                if not outside:
                    return replace(self, where=line_of(file, line), packages=tuple(packages))
                packages[inside.partition("/")[0].removesuffix(".py")] = None
                in_library = in_library or f"{inside}:{line}"
        return replace(self, where=in_library, packages=tuple(packages))


Listener = Callable[[BlockedConnection], None]
_listeners: list[Listener] = []


def add_listener(listener: Listener) -> None:
    """Call a function for each connection that this process or a later fork is refused.

    It is called in the middle of the application's code, so it should only take note.
    """
    _listeners.append(listener)


def _notify(connection: BlockedConnection) -> None:
    """Pass a blocked connection to each listener, newest first."""
    for listener in _listeners[::-1]:
        listener(connection)


class _GrowingFile:
    """A file in memory that one side appends to and the other reads piece by piece."""

    def __init__(self, name: str) -> None:
        from demi.confinement.syscalls import create_memory_file  # `ctypes` is slow to import.

        self.descriptor = create_memory_file(name)
        self._offset = 0

    def read_new_lines(self) -> bytes:
        """Return the complete lines that were appended since the last call."""
        # During a run, the functions of `os` are those of a simulated machine; `posix` is real.
        unread = posix.fstat(self.descriptor).st_size - self._offset
        data = posix.pread(self.descriptor, unread, self._offset)
        data = data[: data.rfind(b"\n") + 1]
        self._offset += len(data)
        return data


class BlockedLog:
    """The log that the supervisor writes and that each confined process reads its own entries from."""

    def __init__(self) -> None:
        self._entries = _GrowingFile("demi-blocked")
        self.descriptor = self._entries.descriptor
        self._stacks: _GrowingFile | None = None
        self._is_reading = False
        self._has_news = False

    def append(self, pid: int, thread: int, connection: BlockedConnection) -> None:
        """In the supervisor, record an attempt and signal the thread that made it."""
        from demi.confinement.syscalls import syscall

        entry = [pid, connection.host, connection.port, connection.path]
        os.write(self.descriptor, json.dumps(entry).encode() + b"\n")
        with contextlib.suppress(OSError):
            syscall("tgkill", pid, thread, SIGNAL)

    def listen(self) -> None:
        """In the confined process, start passing new entries to the listeners, also in its forks."""
        faulthandler.unregister(SIGNAL)
        signal.signal(SIGNAL, self._read_entries)
        self._record_stacks()
        os.register_at_fork(after_in_child=self._record_stacks)

    def _record_stacks(self) -> None:
        """Make the blocked-connection signal dump the thread's stack, even from inside compiled code."""
        # The file of the parent stays open: a fork may have closed it and reused its number.
        self._stacks = _GrowingFile("demi-stacks")
        self._is_reading = False  # Another thread may have forked in the middle of the handler.
        faulthandler.register(SIGNAL, self._stacks.descriptor, all_threads=False, chain=True)

    def _read_entries(self, number: int, frame: FrameType | None) -> None:
        """Handle the signal. The next one can interrupt this handler, and then only leaves it more work."""
        self._has_news = True
        while self._has_news and not self._is_reading:
            try:
                self._is_reading = True
                self._has_news = False
                self._notify_of_entries()
            finally:
                self._is_reading = False

    def _notify_of_entries(self) -> None:
        """Pass this process's new blocked connections, with their stacks, to the listeners."""
        assert self._stacks is not None
        entries = map(json.loads, self._entries.read_new_lines().splitlines())
        own = [BlockedConnection(*address) for pid, *address in entries if pid == posix.getpid()]
        dumps = self._stacks.read_new_lines().split(_DUMP_HEADING)[1:] or [b""]
        for index, connection in enumerate(own):
            frames = _DUMPED_FRAME.findall(dumps[min(index, len(dumps) - 1)])
            stack = [(unicode_escape_decode(file)[0], int(line)) for file, line in frames]
            _notify(connection.with_call_site(stack))
