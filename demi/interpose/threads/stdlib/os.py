"""Replace `os` and `fcntl`, and patch a node's `random` and `logging`.

Most of `os` is harmless, so its replacement is a copy in which only entropy, pipes, process ids and
exiting are simulated. The audit hook stops whatever else would reach the real machine. Files are
handled by `python/filesystem.py`.
"""

from __future__ import annotations

import errno
import fcntl as real_fcntl
import io
import os as real_os
import types
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from demi.interpose.python import filesystem as files
from demi.interpose.python.call_sites import MissingError, call_site, escape
from demi.interpose.python.patching import StubModule
from demi.interpose.python.process_setup import CPUS, random_bits
from demi.interpose.threads.descriptors import pipe
from demi.interpose.threads.host import CURRENT, ThreadHost, here
from demi.interpose.threads.kernel import kernel
from demi.interpose.threads.stdlib.select import close_fd, keep
from demi.interpose.threads.stdlib.signals import end_program, signals_itself
from demi.interpose.threads.stdlib.socket import Socket
from demi.machine import disk

FIRST_FD = 1000
FIRST_PID = 1000
_PIDS_PER_LIFE = 1000
"""Each restart adds this to a node's process id. It exceeds the number of nodes, so ids do not collide."""


def entropy(count: int) -> int:
    """Return `count` random bits from the running node's seeded stream, or from `os.urandom` if no
    threaded node is running.
    """
    host = CURRENT.host
    return random_bits(count) if host is None else host.random.getrandbits(count)


def urandom(size: int) -> bytes:
    """Return bytes from the running node's random stream."""
    return here().random.getrandbits(8 * size).to_bytes(size, "big") if size else b""


def _pipe() -> tuple[int, int]:
    """Implement `os.pipe`."""
    host = here()
    reader, writer = pipe(host)
    return keep(host, reader), keep(host, writer)


def _pipe2(flags: int) -> tuple[int, int]:
    """Implement `os.pipe2`."""
    ends = _pipe()
    for fd in ends if flags & real_os.O_NONBLOCK else ():
        _set_blocking(fd, False)
    return ends


class DescriptorFile(io.RawIOBase):
    """A file object for one end of a pipe, or for a socket."""

    def __init__(self, host: ThreadHost, fd: int) -> None:
        self._host = host
        self._fd = fd
        self._target = host.fds[fd]

    def _open(self) -> bool:
        """Return whether the descriptor is still valid. The collector may close this file at any
        time.
        """
        return CURRENT.host is self._host and self._host.fds.get(self._fd) is self._target

    def readable(self) -> bool:
        """Return True, since reading is left to the descriptor to refuse."""
        return True

    writable = readable

    def fileno(self) -> int:
        """Return the simulated file descriptor."""
        return self._fd

    def readinto(self, buffer: object) -> int:
        """Read into a buffer, blocking the thread until data arrives, and return the number of bytes."""
        return _as_socket(self._fd).recv_into(buffer)

    def write(self, data: Any) -> int:
        """Write bytes, and return how many were written. They are dropped if the descriptor is gone."""
        return _as_socket(self._fd).send(data) if self._open() else len(data)

    def close(self) -> None:
        """Close the file, and its descriptor if that is still valid."""
        if not self.closed and self._open():
            close_fd(self._host, self._fd)
        super().close()


def _opened(fd: int) -> Any:
    """Return the stream behind a node's standard output, pipe or socket descriptor, or None."""
    host = CURRENT.host
    if host is not None and fd in (1, 2):
        return host.streams[fd - 1].buffer
    return DescriptorFile(host, fd) if host is not None and fd in host.fds else None


files.register_descriptors(_opened)


def _as_socket(fd: int) -> Socket:
    """Wrap a simulated descriptor in a socket object, to use its blocking reads and writes."""
    sock = Socket(fileno=fd)
    sock.settimeout(here().fds[fd].timeout)
    return sock


def _fcntl(fd: Any, command: int, argument: Any = 0) -> Any:
    """Implement `fcntl.fcntl`; for simulated descriptors, only O_NONBLOCK has an effect."""
    number = fd if isinstance(fd, int) else fd.fileno()
    if number < FIRST_FD:
        return real_fcntl.fcntl(number, command, argument)
    if number >= disk.FIRST_FD:
        return 0
    target = here().fds[number]
    if command == real_fcntl.F_SETFL:
        target.timeout = 0.0 if argument & real_os.O_NONBLOCK else None
    if command == real_fcntl.F_GETFL:
        return real_os.O_NONBLOCK if target.timeout == 0 else 0
    return 0


def _set_blocking(fd: int, blocking: bool) -> None:
    """Implement `os.set_blocking` for sockets and pipes. Files are not affected."""
    if not _is_file(fd):
        here().fds[fd].timeout = None if blocking else 0.0


def _get_blocking(fd: int) -> bool:
    """Implement `os.get_blocking`. Files always block."""
    return _is_file(fd) or here().fds[fd].timeout != 0


def fcntl_module() -> StubModule:
    """Return a node's replacement for `fcntl`."""
    return StubModule(
        "fcntl", {"fcntl": _fcntl, "ioctl": _ioctl, "flock": _lock, "lockf": _no_lock}, real_fcntl
    )


def _ioctl(fd: Any, request: int, *argument: Any) -> Any:
    """Implement `fcntl.ioctl`, which is refused for simulated descriptors."""
    number = fd if isinstance(fd, int) else fd.fileno()
    if number < FIRST_FD:
        return real_fcntl.ioctl(number, request, *argument)
    raise escape(
        "socket", f"ioctl({request:#x})", remedy="simulated sockets and pipes do not support ioctl"
    )


def _is_file(fd: int) -> bool:
    """Return whether a descriptor is a file, as opposed to a simulated socket or pipe."""
    return fd < FIRST_FD or fd >= disk.FIRST_FD


def _no_lock(fd: object, *args: object) -> None:
    """Implement `lockf`, which excludes other processes only; a node's disk has none."""


def _lock(fd: object, operation: int) -> None:
    """Implement `flock`, under which open files exclude each other even within one program."""
    wakes = kernel().wake
    task = CURRENT.task
    assert task is not None
    while not files.take_lock(fd, operation):
        if operation & real_fcntl.LOCK_NB:
            raise BlockingIOError(errno.EAGAIN, real_os.strerror(errno.EAGAIN))
        watch = files.lock_of(fd).watch
        watch.append(wake := partial(wakes, task))
        try:
            kernel().block(None, "a lock of a file")
        finally:
            watch.remove(wake)


def _read(fd: int, size: int) -> bytes:
    """Implement `os.read`."""
    return real_os.read(fd, size) if _is_file(fd) else _as_socket(fd).recv(size)


def _write(fd: int, data: bytes) -> int:
    """Implement `os.write`."""
    if fd in (1, 2):
        return int(here().streams[fd - 1].buffer.write(data))
    return real_os.write(fd, data) if _is_file(fd) else _as_socket(fd).send(data)


def _write_many(fd: int, buffers: Any) -> int:
    """Implement `os.writev`."""
    return _write(fd, b"".join(buffers))


def _duplicate(fd: int, *second: object, **options: object) -> int:
    """Implement `os.dup` for files; duplicating a socket or pipe is not supported."""
    if _is_file(fd) and not second:
        return real_os.dup(fd)
    raise MissingError(
        "duplicating the descriptor of a socket or pipe is not supported",
        where=call_site(),
        remedy="use the original descriptor instead",
    )


def _close(fd: int) -> None:
    """Implement `os.close`."""
    if _is_file(fd):
        real_os.close(fd)
    else:
        close_fd(here(), fd)


def _exit(code: int = 134) -> None:  # the default is for `abort`: 128 + SIGABRT
    """Implement `os._exit` and `os.abort` by ending the node's program."""
    end_program(f"code {code}")


def _getpid() -> int:
    """Return the process id of the running node's program, which changes at each restart."""
    host = here()
    return FIRST_PID + host.index + host.epoch * _PIDS_PER_LIFE


def _kill(pid: int, number: int) -> None:
    """Replace `os.kill`. The program may signal itself; its ids from before a restart no longer exist."""
    if pid in range(FIRST_PID + here().index, _getpid(), _PIDS_PER_LIFE):
        raise ProcessLookupError(errno.ESRCH, real_os.strerror(errno.ESRCH))
    if pid != _getpid():
        real_os.kill(pid, number)
    signals_itself(number)


def _missing(name: str) -> Callable[..., Any]:
    """Return a function that refuses to create a kernel object which is not simulated."""

    def refuse(*args: object, **kwargs: object) -> Any:
        """Raise MissingError for an `os` function that demi does not simulate."""
        raise MissingError(f"os.{name} is not supported", where=call_site(), remedy=_USE_PIPE)

    return refuse


_USE_PIPE = "use os.pipe, or a socket"
_UNSUPPORTED = [
    "mkfifo",
    "mknod",
    "openpty",
    "forkpty",
    "eventfd",
    "memfd_create",
    "timerfd_create",
    "pidfd_open",
    "splice",
]


def os_module(environ: Mapping[str, str]) -> types.ModuleType:
    """Return a node's replacement for `os`, with an environment of its own."""
    module = types.ModuleType("os", real_os.__doc__)
    vars(module).update(vars(real_os))
    own = {**real_os.environ, **environ}
    vars(module).update(
        environ=own,
        getenv=own.get,
        urandom=urandom,
        pipe=_pipe,
        pipe2=_pipe2,
        read=_read,
        write=_write,
        close=_close,
        writev=_write_many,
        dup=_duplicate,
        dup2=_duplicate,
        getpid=_getpid,
        kill=_kill,
        getppid=lambda: 1,
        _exit=_exit,
        abort=_exit,
        register_at_fork=lambda **hooks: None,
        set_blocking=_set_blocking,
        get_blocking=_get_blocking,
        set_inheritable=lambda fd, flag: None,
        get_inheritable=lambda fd: False,
        getrandom=lambda size, flags=0: urandom(size),
        sched_yield=lambda: kernel().pause(),
        cpu_count=lambda: CPUS,
        sched_getaffinity=lambda pid: set(range(CPUS)),
        **{name: _missing(name) for name in _UNSUPPORTED if hasattr(real_os, name)},
    )
    return module


def hold_random(module: types.ModuleType) -> None:
    """Patch a node's `random`, so that unseeded generators take their seed from the node."""
    kind = module.Random
    original = kind.seed

    def seed(self: object, a: object = None, version: int = 2) -> None:
        """Seed a generator, by default from the running node's random stream."""
        if a is None and CURRENT.host is not None:
            a = here().random.getrandbits(64)
        original(self, a, version)

    kind.seed = seed


def reseed(module: types.ModuleType) -> None:
    """Seed the module-level generator of a node that is starting."""
    module.seed(here().random.getrandbits(64))


class OutputLine(NamedTuple):
    """A log record: its level as a number and a name, logger, text, and `function:line`."""

    number: int
    level: str
    logger: str
    text: str
    where: str
    traceback: str

    def __str__(self) -> str:
        return f"{self.level} {self.logger}: {self.text}"


def hold_logging(module: Any, lines: list[OutputLine]) -> None:
    """Patch a node's `logging`, so that its root logger appends to `lines`."""

    def emit(handler: object, record: Any) -> None:
        """Append a log record to the node's output lines, unless the run is over."""
        if not CURRENT.dying:
            trace = module.Formatter().formatException(record.exc_info) if record.exc_info else ""
            if record.exc_info and CURRENT.host is not None:
                CURRENT.host.note_logged(record.exc_info[1])
            name = f"{record.module}.{record.funcName}:{record.lineno}"
            text = record.getMessage()
            lines.append(
                OutputLine(record.levelno, record.levelname, record.name, text, name, trace)
            )

    original = module.Logger._log

    def log(logger: Any, *args: Any, **kwargs: Any) -> None:
        """Log as usual unless the run is over, attributing the record to the real caller."""
        if not CURRENT.dying:  # errors during the teardown of a run are not the program's
            original(logger, *args, **{**kwargs, "stacklevel": kwargs.get("stacklevel", 1) + 1})

    module.Logger._log = log
    keep = type("Keep", (module.Handler,), {"emit": emit})
    module.lastResort = None
    module.raiseExceptions = False
    module.root.addHandler(keep(module.WARNING))
