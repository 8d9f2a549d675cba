"""Patch clocks, randomness, signals and sockets, so that they act on the running asyncio host.

Each replacement calls the original while no host is running, so it can be installed in every loaded
module. Only references that were bound more deeply than a module's globals, such as default
arguments, escape this; `bound_deeper` finds and reports them.
"""

from __future__ import annotations

import asyncio
import atexit
import errno
import os
import platform
import random
import select
import selectors
import signal
import socket
import sys
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from types import FrameType, FunctionType
from typing import Any

from demi.interpose.asyncio import host_threads, names, sockets
from demi.interpose.asyncio.anyio_threads import patch_anyio
from demi.interpose.asyncio.host import HOST, Host, Stuck, refusal
from demi.interpose.asyncio.isolation import KeptModule
from demi.interpose.asyncio.keys import patch_key_generation
from demi.interpose.asyncio.thread_loop import ThreadLoop
from demi.interpose.python import filesystem as files
from demi.interpose.python import tls
from demi.interpose.python.call_sites import EscapeError, is_under
from demi.interpose.python.clock import time_functions
from demi.interpose.python.patching import PatchTable, bound_early, install, register_clock, remove
from demi.interpose.python.process_setup import CPUS
from demi.interpose.random_stream import Stream


def _dispatch(
    name: str, real: Callable[..., object], simulated: Callable[..., object]
) -> Callable[..., Any]:
    """Return a function that calls `simulated(host, ...)` while a host runs, and `real` otherwise."""

    def replacement(*args: object, **kwargs: object) -> object:
        """Call the simulated function if a host is running, and otherwise the real one."""
        host = HOST.get()
        return real(*args, **kwargs) if host is None else simulated(host, *args, **kwargs)

    replacement.__name__ = replacement.__qualname__ = name
    return replacement


def _exit(host: Host, code: int = 0) -> None:
    """Replace `os._exit`: fail the host instead of ending demi's process."""
    raise Stuck(
        "OsExit", f"called os._exit({code}); a host is stopped by returning, raising or a crash"
    )


def _signal(host: Host, number: object, handler: object) -> object:
    """Ignore a signal handler. A host receives no signals; it is stopped by a crash."""
    return signal.SIG_DFL


def _signals_itself(host: Host, number: int) -> None:
    """Refuse a signal that a host sends to its own process."""
    raise refusal(
        f"a host sent signal {int(number)} to itself, but hosts cannot receive signals",
        "return or raise instead; to stop a host from outside, use a crash fault",
    )


def _alarm(host: Host, seconds: float) -> int:
    """Allow an alarm to be cancelled, but not to be set."""
    if seconds:
        raise refusal(
            "a host set an alarm, but hosts cannot receive signals",
            "use asyncio.timeout or loop.call_later in the service",
        )
    return 0


def _set_timer(
    host: Host, which: int, seconds: float, interval: float = 0.0
) -> tuple[float, float]:
    """Refuse a real-time timer. Timers of CPU time never expire, as a host uses none."""
    if which == signal.ITIMER_REAL:
        _alarm(host, seconds)
    return 0.0, 0.0


def _kill(host: Host, process: int, number: int) -> None:
    """Replace `os.kill`: refuse signals to this process, and pass on those to other living ones."""
    if process in range(os.getpid() - host.incarnation, os.getpid()):  # It has crashed.
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    if process != os.getpid():
        _REAL_KILL(process, number)
    elif number:
        _signals_itself(host, number)


def _make_refusal(what: str, remedy: str) -> Callable[..., object]:
    """Return a replacement function that refuses to run, with this explanation."""

    def refuse(host: Host, *args: object, **options: object) -> object:
        """Raise the error for an unsupported function."""
        raise refusal(what, remedy)

    return refuse


def _at_exit(host: Host, function: object, *args: object, **kwargs: object) -> object:
    """Ignore an exit handler: a host ends by a crash or with the run."""
    return function


def _run(host: Host, main: Any, **options: Any) -> Any:
    """Replace `asyncio.run`, which is allowed only in a simulated thread."""
    if host_threads.running() is not None:
        return _REAL_RUN(main, **options)
    main.close()
    raise refusal(
        "asyncio.run() was called inside a host, whose event loop is already running", _USE_MAIN
    )


def _new_event_loop(host: Host) -> ThreadLoop:
    """Create an event loop for a simulated thread. It is refused if hosts have no threads."""
    if host.loop.threads is None:
        raise refusal("a host without threads cannot create another event loop", _USE_MAIN)
    return ThreadLoop(host)


def _all_tasks(host: Host, loop: object = None) -> set[asyncio.Task[Any]]:
    """Replace `asyncio.all_tasks`: return only this host's unfinished tasks."""
    loop = loop or asyncio._get_running_loop() or host.loop
    return {task for task in host.tasks if not task.done() and task.get_loop() is loop}


_USE_MAIN = "name the coroutine function as the service's main"
_REAL_KILL = os.kill
_REAL_RUN = asyncio.run
_running_host: Any = HOST.get  # these functions are called only while a host runs
_CLOCKS = time_functions(lambda: _running_host().wall(), lambda: _running_host().monotonic(), int)
_RANDOM_FUNCTIONS = (
    "random",
    "uniform",
    "triangular",
    "randint",
    "choice",
    "randrange",
    "sample",
    "shuffle",
    "choices",
    "normalvariate",
    "lognormvariate",
    "expovariate",
    "vonmisesvariate",
    "gammavariate",
    "gauss",
    "betavariate",
    "paretovariate",
    "weibullvariate",
    "getrandbits",
    "randbytes",
    "seed",
)


def _without_host(function: Callable[..., object]) -> Callable[..., object]:
    """Adapt a function to the replacement signature by ignoring the host argument."""
    return lambda host, *args: function(*args)


_IMPORT_STREAM = Stream(0)
_ACTIVE_IMPORTS: dict[str, object] = vars(sys.modules["importlib._bootstrap"])["_module_locks"]


def _stream_of(host: Host) -> Stream:
    """Return the host's random stream, or another one while it imports a shared library.

    Such a library is executed in the first run only, which must not differ from the later ones. httpx,
    for example, imports trio on its first request if that is installed, and trio seeds a generator.
    """
    frame: FrameType | None = sys._getframe(1) if _ACTIVE_IMPORTS else None
    while frame is not None:
        names = frame.f_globals
        if frame.f_code.co_name == "<module>" and names.get("__name__") in _ACTIVE_IMPORTS:
            # The modules of isolated packages are executed again in every run.
            return (
                host.random if isinstance(names.get("__loader__"), KeptModule) else _IMPORT_STREAM
            )
        if names.get("__name__") == "demi.interpose.asyncio.world":
            break  # whatever is being imported further out contains the whole search
        frame = frame.f_back
    return host.random


def _urandom(host: Host, size: int) -> bytes:
    """Replace `os.urandom` with bytes from the host's seeded stream."""
    stream = _stream_of(host)
    return host.entropy(size) if stream is host.random else stream.randbytes(size)


def _draw(name: str) -> Callable[..., object]:
    """Return a replacement for `random.NAME` that uses the host's seeded stream."""
    return lambda host, *args, **kwargs: getattr(_stream_of(host), name)(*args, **kwargs)


_RealRandom = random.Random
_SEEDED_IN_RUN = "_demi_seeded_in_run"


def _seed(generator: random.Random, a: Any = None, version: int = 2) -> None:
    """Replace `Random.seed`, to remember that a host has seeded a generator during its run."""
    host = HOST.get()
    if host is not None and _stream_of(host) is host.random:
        setattr(generator, _SEEDED_IN_RUN, True)
    _real_seed(generator, a, version)


_real_seed = random.Random.seed


def _draw_from_generator(name: str) -> Callable[..., object]:
    """Return a replacement for the method `Random.NAME`.

    A generator that a library has made on import would carry its state from run to run, so a host
    draws from its own stream instead. aiohttp masks the frames of WebSockets with such a generator.
    """
    real = getattr(_RealRandom, name)

    def draw(generator: random.Random, *args: object) -> object:
        """Draw from the running host's stream, unless the generator belongs to the run or to an import."""
        host = HOST.get()
        if (
            host is None
            or hasattr(generator, _SEEDED_IN_RUN)
            or _stream_of(host) is not host.random
        ):
            return real(generator, *args)
        return getattr(host.random, name)(*args)

    return draw


class HeldRandom(random.Random):
    """The replacement of `random.Random`, which takes its default seed from the running host."""

    def seed(self, a: Any = None, version: int = 2) -> None:
        """Seed the generator, by default from the running host's stream."""
        host = HOST.get()
        if a is None and host is not None:
            a = _stream_of(host).getrandbits(64)
        super().seed(a, version)


def _wall() -> float | None:
    """Return the running host's wall-clock time, or None outside hosts."""
    host = HOST.get()
    return None if host is None else host.wall()


register_clock(_wall)
files.register(HOST.get)
tls.register(HOST.get)


def _uuid1(host: Host, node: object = None, clock_seq: object = None) -> uuid.UUID:
    """Replace `uuid.uuid1` with a value from the host's seeded stream."""
    return uuid.UUID(bytes=host.entropy(16), version=1)


def _table() -> list[tuple[Any, str, Any]]:
    """Return the (module, name, replacement) of every patch."""
    rows: list[tuple[Any, str, Any]] = []

    def add(module: Any, name: str, simulated: Callable[..., object]) -> None:
        """Add a patch that calls `simulated` in place of `module.name` while a host runs."""
        rows.append((module, name, _dispatch(name, getattr(module, name), simulated)))

    for name, clock in _CLOCKS.items():
        add(time, name, _without_host(clock))
    add(time, "sleep", Host.sleep)
    for name in _RANDOM_FUNCTIONS:
        add(random, name, _draw(name))
    rows += [(_RealRandom, name, _draw_from_generator(name)) for name in ("random", "getrandbits")]
    rows.append((_RealRandom, "seed", _seed))
    add(os, "urandom", _urandom)
    add(os, "getpid", lambda host: 1000 + 100 * host.index + host.incarnation)
    add(os, "_exit", _exit)
    add(os, "cpu_count", lambda host: CPUS)
    add(uuid, "uuid1", _uuid1)
    add(os, "kill", _kill)
    add(os, "abort", lambda host: _exit(host, 134))  # 128 + SIGABRT
    add(signal, "signal", _signal)
    add(signal, "raise_signal", _signals_itself)
    add(signal, "pthread_kill", lambda host, thread, number: _signals_itself(host, number))
    add(signal, "pthread_sigmask", lambda host, how, mask: set())
    add(signal, "set_wakeup_fd", lambda host, fd, **options: -1)
    add(signal, "alarm", _alarm)
    add(signal, "setitimer", _set_timer)
    add(atexit, "register", _at_exit)
    add(asyncio, "run", _run)
    add(asyncio, "all_tasks", _all_tasks)
    add(socket, "getaddrinfo", lambda host, *args, **options: names.getaddrinfo(*args, **options))
    add(socket, "gethostname", lambda host: host.name)
    add(socket, "getfqdn", lambda host, name="": name or host.name)
    add(socket, "gethostbyname", lambda host, name: names.getaddrinfo(name, 0)[0][4][0])
    add(socket, "gethostbyname_ex", lambda host, name: names.by_address(name))
    add(socket, "gethostbyaddr", lambda host, name: names.by_address(name))
    add(
        socket,
        "getnameinfo",
        lambda host, address, flags: (names.by_address(address[0])[0], str(address[1])),
    )
    add(socket, "socketpair", sockets.socketpair)
    watching = "a selector in an asyncio host"
    add(select, "select", lambda host, *args: sockets.select_without_waiting(*args))
    if hasattr(select, "poll"):
        add(select, "poll", lambda host: sockets.SocketPoll())
    add(selectors, "_fileobj_to_fd", _make_refusal(watching, sockets.INSTEAD))
    add(asyncio, "new_event_loop", _new_event_loop)
    # `platform.platform()` and `platform.architecture()` would start `uname` and `file`.
    add(vars(platform)["_Processor"], "from_subprocess", lambda host: "")
    add(platform, "_syscmd_file", lambda host, target, default="": default)
    rows += [(socket, "socket", sockets.SimulatedSocket), (random, "Random", HeldRandom)]
    return rows


_TABLE = PatchTable(_table())


def install_patches() -> None:
    """Install the patches. Calls may nest."""
    install(_TABLE, files.TABLE)
    patch_anyio()
    patch_key_generation()


def remove_patches() -> None:
    """Undo one call of `install_patches`."""
    remove(_TABLE, files.TABLE)


def bound_deeper(roots: Iterable[str]) -> None:
    """Raise EscapeError if a default argument or class attribute holds a real clock or generator."""
    real = _TABLE.real | files.TABLE.real
    tops = tuple(roots)
    found = [
        (name, where)
        for name, module in sorted(sys.modules.copy().items())
        if is_under(name, tops)
        for where in _deep_bindings(module, real)
    ]
    if found:
        module, where = found[0]
        more = f", and {len(found) - 1} more" if len(found) > 1 else ""
        raise EscapeError(
            f"{where} refers to a real clock or random generator{more}, because the reference"
            " was taken before demi could patch it",
            where=module.removeprefix("demi_target_"),
            remedy=(
                "look it up where it is used, or give the program's name as a string"
                " ('module:main') so that demi imports it"
            ),
        )


def _deep_bindings(module: Any, real: set[int]) -> Iterator[str]:
    """Yield each default argument or class attribute in a module that holds a real clock or generator."""
    for key, value in sorted(vars(module).items()):
        # `isinstance` would wake a lazy proxy.
        if issubclass(type(value), FunctionType) and value.__module__ == module.__name__:
            if any(
                id(default) in real or bound_early(default)
                for default in (*(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values())
            ):
                yield f"a default of {key}"
        elif issubclass(type(value), type) and value.__module__ == module.__name__:
            for name, part in sorted(vars(value).items()):
                plain = part.__func__ if isinstance(part, staticmethod) else part
                if id(plain) in real or bound_early(plain):
                    yield f"{key}.{name}"
                elif isinstance(plain, FunctionType) and any(
                    id(d) in real or bound_early(d) for d in plain.__defaults__ or ()
                ):
                    yield f"a default of {key}.{name}"
