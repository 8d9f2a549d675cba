"""Stop an intercepted Python program from using real sockets, files, processes and threads.

The interpreter reports such calls to audit hooks (PEP 578). One permanent hook, which is idle unless a
program is running, sees whatever the patched functions have missed and stops it before it happens.

No hook sees what compiled code does. The kernel blocks that (`demi/confinement`), and this module turns
a blocked connection into an error or a note of the run. Where the kernel cannot help, it refuses the
compiled clients that it knows.
"""

from __future__ import annotations

import contextlib
import contextvars
import gc
import importlib
import importlib.machinery
import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from importlib.machinery import ExtensionFileLoader, PathFinder
from types import FrameType, ModuleType
from typing import Any

from demi.confinement import clients, scope
from demi.confinement.blocked import BlockedConnection, add_listener
from demi.core.opened_files import is_collecting, note_opened
from demi.interpose.notices import Notices
from demi.interpose.python.call_sites import (
    REMEDIES,
    EscapeError,
    call_site,
    is_under,
    place_in_program,
)
from demi.interpose.python.patching import node_runs

Opened = Callable[[str, str], bool]
"""Given a path and a mode, returns whether the program may open the file."""


_allowed: set[str] = set()  # what the user has passed to --allow-escape


def allow(kinds: Iterable[str]) -> None:
    """Let programs use real resources of these kinds from now on. Raise UsageError for an unknown kind."""
    given = scope.known_escapes(kinds)
    _allowed.update(given)
    scope.allow_escapes(given)


def allowed() -> list[str]:
    """Return the kinds that were passed to `allow`, sorted."""
    return sorted(_allowed)


class EscapeGuard:
    """Decides which real resources a running program may use, and collects those that were refused.

    Args:
        files: Decides which files may be opened. By default, files may only be read.
        kinds: The kinds of real resources that this program may use.
        notices: Receives a note for each allowed use.

    Attributes:
        seen: Every refused escape in order, including those whose error the program has caught.
    """

    def __init__(
        self, files: Opened | None = None, kinds: Iterable[str] = (), notices: Notices | None = None
    ) -> None:
        self.files = files or reading
        self.kinds = scope.known_escapes(kinds)
        self.notices = notices or Notices()
        self.seen: list[EscapeError] = []

    def refuse(self, kind: str, what: str, remedy: str = "") -> str:
        """Raise EscapeError. If the kind is allowed, add a notice instead and return its text."""
        where = call_site(3)
        if kind in self.kinds or kind in _allowed:
            told = f"a real {kind}, allowed: {what} at {where}"
            self.notices.add(told)
            return told
        if kind == "socket":
            note_dial()
        error = EscapeError(
            f"a real {kind} escaped: {what}",
            where=where,
            remedy=(remedy or REMEDIES[kind]) + f"; or --allow-escape {kind}",
        )
        self.note(error)
        raise error

    def note(self, error: EscapeError) -> None:
        """Record an escape, so that it ends the run even if the program catches the error."""
        self.seen.append(error)


def reading(path: str, mode: str) -> bool:
    """Allow a program to read any file, and to write only to the null device."""
    return not set(mode) & set("wax+") or path == os.devnull


_guards: list[EscapeGuard] = []  # innermost last; empty: the hook sleeps
push = _guards.append
pop = _guards.pop
"""Like `guarded`, but without a context manager, for hot loops; call `watch` once first."""
_installed: list[None] = []
_holding: list[None] = []
_reaching: list[None] = []  # not empty: `unguarded`


@contextlib.contextmanager
def guarded(guard: EscapeGuard) -> Iterator[EscapeGuard]:
    """Make opening a real file, socket or process raise `EscapeError` inside this context."""
    watch()
    _guards.append(guard)
    try:
        yield guard
    finally:
        _guards.remove(guard)


def watch() -> None:
    """Install the audit hook, once per process. Python offers no way to remove it again."""
    if not _installed:
        _installed.append(None)
        gc.callbacks.append(_track_collection)
        sys.addaudithook(_hook)
        start = vars(threading)["_start_joinable_thread"]
        vars(threading)["_start_joinable_thread"] = _starter(start)
        hold_connectors()
        spawner = importlib.import_module("_posixsubprocess")
        vars(spawner)["fork_exec"] = _spawner(spawner.fork_exec)
        libraries = importlib.import_module("ctypes.util")  # here, so that all nodes share it
        vars(libraries)["find_library"] = _finder(libraries.find_library)


def hold_connectors() -> None:
    """Patch the compiled clients in `CONNECTORS`, such as psycopg2, as they are imported from now on, so
    that they refuse to connect while a program runs.

    Modules that are already loaded cannot be patched, because their importers hold their classes.
    """
    if not _holding:
        _holding.append(None)
        loader: Any = importlib.machinery.ExtensionFileLoader
        loader.exec_module = _loading(loader.exec_module)


def record_escape(error: EscapeError) -> EscapeError:
    """Record an escape that no audit event reports, and return it for the caller to raise."""
    if _guards:
        _guards[-1].note(error)
    return error


@contextlib.contextmanager
def unguarded() -> Iterator[None]:
    """Let demi's own code use real resources while a program runs."""
    kept = _guards[:]
    _reaching.append(None)
    _guards.clear()
    try:
        yield
    finally:
        _guards[:] = kept
        _reaching.pop()


_watched: list[int] = []  # not empty: the only thread of this process whose doings count


def watch_this_thread() -> None:
    """Guard only the calling thread from now on. All nodes run in it; other threads belong to a debugger."""
    _watched[:] = [threading.get_ident()]


_this_thread = threading.local()


def exempt_this_thread() -> None:
    """Mark the caller as a thread of demi itself, which may outlast a world and which no guard concerns."""
    _this_thread.is_exempt = True


def _in_unguarded_thread() -> bool:
    """Return whether the caller is exempt, or is not the thread that `watch_this_thread` guards."""
    is_other = bool(_watched) and _watched[0] != threading.get_ident()
    return is_other or hasattr(_this_thread, "is_exempt")


def _finder(real: Callable[[str], str | None]) -> Callable[[str], str | None]:
    """Wrap `ctypes.util.find_library`, which needs real child processes to search the machine."""

    def find_library(name: str) -> str | None:
        """Search the real machine for a shared library, outside the sandbox and the simulated disks."""
        from demi.interpose.python import filesystem as files

        with unguarded(), files.without_nodes():
            return contextvars.Context().run(real, name)

    return find_library


def _starter(real: Callable[..., object]) -> Callable[..., object]:
    """Wrap a function that starts real threads, so that it is refused while a program runs."""

    def start(function: object, *args: object, **kwargs: object) -> Any:
        """Start a real thread, unless a program under test is asking and may not."""
        if _guards and not _in_unguarded_thread():
            _guards[-1].refuse("thread", getattr(function, "__qualname__", "a thread"))
        return real(function, *args, **kwargs)

    return start


def _spawner(real: Callable[..., int]) -> Callable[..., int]:
    """Wrap `fork_exec`, by which `multiprocessing` spawns a process without any audit event."""

    def fork_exec(command: Sequence[str | bytes], *args: Any) -> int:
        """Refuse to spawn a process inside a guarded run, and otherwise call the real function."""
        is_audited = sys._getframe(1).f_globals.get("__name__") == "subprocess"
        if _guards and not is_audited and not _in_unguarded_thread():
            _guards[-1].refuse("subprocess", f"fork_exec {os.fsdecode(command[0])}")
        return real(command, *args)

    return fork_exec


LOADED: list[Callable[[ModuleType], None]] = []
"""Functions that are called with each compiled module that is loaded while a program runs."""
CONNECTORS = {
    "psycopg2._psycopg": ("_connect",),
    "confluent_kafka.cimpl": ("Producer", "Consumer", "_AdminClientImpl"),
}
"""Compiled modules that connect without an audit event, and the names in them that do so."""


IN_C = "use a client that is written in Python, or run the program with demi.processes"


def _loading(real: Callable[..., None]) -> Callable[..., None]:
    """Wrap `ExtensionFileLoader.exec_module` to inspect and patch each compiled module as it is loaded."""

    def exec_module(loader: object, module: ModuleType) -> None:
        """Load a compiled module, and guard the functions by which it could open connections."""
        if clients.CLIENT_MODULES.match(module.__name__):
            refuse_unprotected_clients(module.__name__)
        real(loader, module)
        for told in LOADED if _guards else ():
            told(module)
        for name in CONNECTORS.get(module.__name__, ()):
            if hasattr(module, name):
                held = _connector(f"{module.__name__}.{name}()", getattr(module, name))
                setattr(module, name, held)

    return exec_module


def _connector(name: str, real: Callable[..., object]) -> Callable[..., object]:
    """Wrap a C function or class that opens connections, so that it is refused while a program runs."""
    if isinstance(real, type):  # others may inherit from it
        begin = getattr(real, "__init__")  # noqa: B009 - as an attribute it would be that of any class

        def init(self: object, *args: object, **kwargs: object) -> None:
            """Initialize a compiled client object, unless a program under test is asking and may not."""
            if _guards:
                _guards[-1].refuse("socket", f"{name}, a client with connections made in C", IN_C)
            begin(self, *args, **kwargs)

        return type(real.__name__, (real,), {"__init__": init, "__module__": real.__module__})

    def connect(*args: object, **kwargs: object) -> object:
        """Open a connection in compiled code, unless that would let a program escape from its run."""
        if _guards and not scope.is_application_confined():
            _guards[-1].refuse("socket", f"{name}, a connection made in C", IN_C)
        return real(*args, **kwargs)

    return connect


_SOCKETS = {
    "socket.__new__",
    "socket.connect",
    "socket.bind",
    "socket.sendto",
    "socket.getaddrinfo",
    "socket.gethostbyname",
    "socket.gethostbyaddr",
    "socket.getnameinfo",
    "socket.sendmsg",
}
_PROCESSES = {
    "subprocess.Popen",
    "os.system",
    "os.fork",
    "os.forkpty",
    "os.exec",
    "os.posix_spawn",
    "os.kill",
    "os.killpg",
    "pty.spawn",
}
_CHANGES = {
    "os.remove",
    "os.rename",
    "os.mkdir",
    "os.rmdir",
    "os.truncate",
    "os.link",
    "os.symlink",
    "os.chmod",
    "os.chown",
    "os.utime",
}
_AUDITED = frozenset(
    {
        "open",
        "sqlite3.connect",
        "time.sleep",
        "mmap.__new__",
        "os.chdir",
        "ctypes.dlopen",
        *_SOCKETS,
        *_PROCESSES,
        *_CHANGES,
    }
)


collecting: list[None] = []
"""This list is not empty while the garbage collector runs."""


def _track_collection(phase: str, info: Mapping[str, int]) -> None:
    """Track garbage collections: the files that finalizers open or remove may not belong to the program."""
    collecting[:] = [None] if phase == "start" else []


def must_end(frame: FrameType | None) -> bool:
    """Return whether a signal handler must let the interrupted code finish instead of switching away.

    During a garbage collection an exception would be lost, and the collection would never end. Inside
    `unguarded`, all other programs would be left without their guard.
    """
    if collecting or _reaching:
        return True
    return frame is not None and frame.f_code is _track_collection.__code__


def _hook(event: str, args: tuple[Any, ...]) -> None:
    """Refuse an audited operation that would reach a real file, socket or process; this is the audit hook."""
    if not _guards or event not in _AUDITED or collecting:  # nearly all are of no interest
        return
    if _in_unguarded_thread():
        return
    guard = _guards[-1]
    if event == "open":
        path = args[0]
        mode = args[1] or _mode(args[2])
        if isinstance(path, (str, bytes)) and not _may_open(guard, os.fsdecode(path), mode):
            guard.refuse("file", f"open({os.fsdecode(path)!r}, {mode!r})")
    elif event in _SOCKETS:
        guard.refuse("socket", event.partition(".")[2] if event != "socket.__new__" else "socket()")
    elif event in _PROCESSES:
        guard.refuse("subprocess", f"{event} {args[0] if args else ''}".strip())
    elif event == "sqlite3.connect" and str(args[0]) not in (":memory:", ""):
        remedy = 'SQLite needs a real disk; let the run open ":memory:"'
        guard.refuse("file", f"sqlite3.connect({args[0]!r})", remedy)
    elif event == "time.sleep":
        guard.refuse("clock", "time.sleep()")
    elif event == "mmap.__new__" and _in_memory(args[0]):
        guard.refuse(
            "file", "mmap.mmap()", "a node's files exist only in memory; use read and write instead"
        )
    elif event == "os.chdir" and os.path.realpath(args[0]) != os.getcwd():
        guard.refuse(
            "file",
            f"os.chdir({args[0]!r})",
            "all nodes share this process; use absolute paths instead",
        )
    elif event == "ctypes.dlopen" and clients.CLIENT_LIBRARIES.search(str(args[0])):
        refuse_unprotected_clients(os.path.basename(str(args[0])))
    # A descriptor stands for a file that the program was allowed to open.
    elif event in _CHANGES and not (
        isinstance(args[0], int) or _may_open(guard, str(args[0]), "w")
    ):
        guard.refuse("file", f"{event}({args[0]!r})")


def _in_memory(fd: int) -> bool:
    """Return whether a descriptor belongs to a file on a simulated disk."""
    from demi.machine.disk import OPEN_FILES  # not for commands that run nothing

    return fd in OPEN_FILES


def _may_open(guard: EscapeGuard, path: str, mode: str) -> bool:
    """Return whether a run may open a file. Python itself writes bytecode to `__pycache__`."""
    if is_collecting() and reading(path, mode):
        note_opened(os.path.abspath(path))
    return "__pycache__" in path or guard.files(path, mode)


def _mode(flags: object) -> str:
    """Return the mode of `open` that corresponds to the flags of `os.open`."""
    writes = isinstance(flags, int) and flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT)
    return "w" if writes else "r"


# ---- connections that only the kernel sees


def _on_blocked(connection: BlockedConnection) -> None:
    """Report a real connection that the kernel has blocked to the current run: as a notice if an
    application dialled something other than a database, and otherwise as an EscapeError.
    """
    if not _guards:
        return
    guard = _guards[-1]
    if scope.has_application() and not connection.server_kind:
        # To an application, the outside is a network that is down.
        guard.notices.add(connection.describe())
        return
    remedy = "run the server inside the run, with demi.processes; or --allow-escape socket"
    what = f"a real socket escaped: a connection to {connection.address} was blocked"
    guard.note(EscapeError(what, where=connection.where, remedy=remedy))


add_listener(_on_blocked)


def note_dial(host: object = "", port: object = 0) -> None:
    """If the application is connecting to a database at `host` and `port`, request a restart with a
    database server that demi provides.
    """
    if scope.can_restart():
        name = os.fsdecode(host) if isinstance(host, str | bytes) else ""
        number = int(str(port)) if str(port).isdigit() else 0
        dialed = BlockedConnection(path=name) if "/" in name else BlockedConnection(name, number)
        scope.restart_if_database(dialed.asked_from(sys._getframe(1)))


def refuse_unprotected_clients(loading: str = "") -> None:
    """Raise EscapeError if an application has a compiled database client that nothing would stop.

    Args:
        loading: The name of a client that is about to be loaded.
    """
    missing = scope.missing_protection()
    if missing is None or missing.connections:
        return
    for client in [loading] if loading else clients.loaded_database_clients():
        error = EscapeError(
            f"the application loads the compiled database client {client}, and demi cannot keep"
            f" it from a real server: {missing.reason}",
            where=BlockedConnection().asked_from(sys._getframe(1)).where,
            remedy="run demi on Linux, for example in a container; or, if the application is"
            " configured for a server whose data may be destroyed, pass --allow-escape socket",
        )
        raise record_escape(error)


# ---- compiled libraries

_GRPC = "grpc._cython.cygrpc"
_FUNCTIONS = ("get_working_loop", "Channel", "Server")  # the first serves all of grpc.aio


def _refusing(real: Callable[..., object]) -> Callable[..., object]:
    """Wrap a function of grpcio so that it is refused while a node runs."""

    def checked(*args: object, **options: object) -> object:
        """Call the grpcio function, or raise EscapeError if a node is running."""
        if not node_runs():
            return real(*args, **options)
        error = EscapeError(
            "grpcio is not supported here, because its compiled code has its own threads and "
            "sockets",
            where=_user(),
            remedy="use grpclib, or run the program as real processes (`demi init process`)",
        )
        raise record_escape(error)

    return checked


def _user() -> str:
    """Return the line outside grpcio that has called it."""
    frame: FrameType | None = sys._getframe(2)
    while frame is not None and is_under(str(frame.f_globals.get("__name__")), ("grpc",)):
        frame = frame.f_back
    return place_in_program(frame)


def _guard_grpc(module: ModuleType) -> None:
    """Replace the entry points of grpcio's compiled module with ones that nodes may not call."""
    for name in _FUNCTIONS:
        setattr(module, name, _refusing(getattr(module, name)))


class _Loader(ExtensionFileLoader):
    """A loader that guards the entry points of grpcio's compiled module after loading it."""

    def exec_module(self, module: ModuleType) -> None:
        """Load grpcio's compiled module, and replace its entry points with guarded ones."""
        super().exec_module(module)
        _guard_grpc(module)


class _Finder:
    """Finds the compiled module of grpcio, and nothing else."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> object:
        """Return a spec with the guarding loader for grpcio's compiled module, and None for all others."""
        if name != _GRPC:
            return None
        spec = PathFinder.find_spec(name, path, target)
        if spec is not None and isinstance(spec.loader, ExtensionFileLoader):
            spec.loader = _Loader(spec.loader.name, spec.loader.path)
        return spec


_FINDER: Any = _Finder()


def refuse_compiled() -> None:
    """Refuse grpcio to nodes from now on, because its native threads would crash the process."""
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)
        if _GRPC in sys.modules:
            _guard_grpc(sys.modules[_GRPC])
