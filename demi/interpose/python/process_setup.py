"""The process that runs worlds: its hash seed, its time zone, its garbage collector, its modules, its end.

*The hash seed*.  `PYTHONHASHSEED` is read when Python starts, so the only way to pin it is to start again
with the same words.  Only targets that ask for it are pinned (`Target.hash_seed`); all others give the same
bytes under any seed, and `demi check` tests it.

*Time*.  While a world is open, the time zone is UTC and `datetime` reads the clock of the node that runs.

*Garbage*.  Collecting it runs code of the program (`finally`, `__del__`, callbacks of weak references) at
points that depend on how much was made before, so the collector is off during a run and works between runs,
only among what the runs made.

*Modules*.  One is executed once in a process.  If that happens within a run, this run draws random numbers,
reads clocks and waits for locks that no later run does, so what a program imports inside its functions is
imported before the first run.  Imports that libraries make inside their own functions stay where they are.
A module that never ends, such as a server that starts when it is imported, is an error that names its line.

*Its end*.  Only the coordinator of a campaign knows what is worth keeping, so a worker answers no signal of
the terminal, ends when it is told to, and never outlives its coordinator.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import os
import signal
import sys
import threading
import time
import types
import typing
import warnings
from collections.abc import Callable, Iterator
from importlib.util import resolve_name
from typing import Any

from demi.confinement.scope import exec_unconfined
from demi.core.errors import TargetError, UsageError
from demi.interpose.python.call_sites import place_in_program
from demi.interpose.python.patching import install, install_datetime, remove, remove_datetime
from demi.interpose.python.sandbox import LOADED, refuse_compiled

VARIABLE = "PYTHONHASHSEED"
SEED_MAX = 4294967295  # Python's own limit


def pin(seed: str) -> None:
    """Go on under this hash seed; "" asks for none.  Raises UsageError for what cannot be one."""
    if not seed or os.environ.get(VARIABLE) == seed:
        return
    if not (seed.isascii() and seed.isdigit() and int(seed[:18]) <= SEED_MAX):
        raise UsageError(
            f"{seed[:20]!r} is no hash seed", remedy=f"a number from 0 to {SEED_MAX}, as text"
        )
    if sys.flags.ignore_environment:
        require(seed)
    os.environ[VARIABLE] = seed
    sys.stdout.flush()
    sys.stderr.flush()
    exec_unconfined([sys.executable, *sys.orig_argv[1:]])


def require(seed: str) -> None:
    """Where the process is not ours to start again.  Raises UsageError when it has another hash seed."""
    here = "none" if sys.flags.ignore_environment else os.environ.get(VARIABLE, "none")
    if seed and here != seed:
        raise UsageError(
            f"the target depends on hashes and is pinned to hash seed {seed}; this process has {here}",
            remedy=f"start it with {VARIABLE}={seed} in its environment",
        )


CPUS = 4  # of a node: pools of threads are as large on every machine
YOUNG_MAX = 15_000  # objects made and not freed since the last collection
_frozen: list[bool] = []  # not empty: what outlives runs is not looked at
_open: list[bool] = []  # one per world: was the collector on before?
_zone: list[str | None] = []  # the time zone of the process before the first


def open_for_runs() -> None:
    """Switch the collector off, and give `datetime` and files to the nodes; worlds may nest."""
    from demi.interpose.python import filesystem, tls  # not for commands that run nothing

    if not _open:
        refuse_compiled()
        _zone[:] = [os.environ.get("TZ")]
        _set_zone("UTC")
        gc.freeze()  # a program's framework has more objects than all its runs
        _frozen[:] = [True]
    _open.append(gc.isenabled())
    gc.disable()
    install_datetime()
    install(filesystem.TABLE, tls.PATCHES)


def random_bits(count: int) -> int:
    """Entropy of the machine, or of the node whose substitute for `os.urandom` is in place."""
    return int.from_bytes(os.urandom(-(-count // 8)), "little") >> (-count % 8)


_BITS = "numpy.random.bit_generator"
_numpy_seed: list[tuple[int, Callable[[int], int]]] = []  # of the run that began last


def seed_numpy(seed: int, entropy: Callable[[int], int] = random_bits) -> None:
    """A run begins: numpy is compiled and exists once for all nodes, and so does its shared generator.

    entropy(bits): for its other generators.
    """
    _numpy_seed[:] = [(seed, entropy)]
    if "numpy" in sys.modules:
        _seed_loaded(importlib.import_module("numpy.random"), seed, entropy)


def _seed_loaded(generators: Any, seed: int, entropy: Callable[[int], int]) -> None:
    generators.seed(seed % 2**32)
    vars(sys.modules[_BITS])["randbits"] = entropy


def _numpy_loaded(module: Any) -> None:
    """Generators that are loaded during a run are as if it had begun with them."""
    if _numpy_seed and module.__name__ == _BITS:
        vars(module)["randbits"] = lambda count: 0  # loading the rest draws, in this run only
    if _numpy_seed and module.__name__ == "numpy.random.mtrand":
        _seed_loaded(module, *_numpy_seed[0])


LOADED.append(_numpy_loaded)


def close_for_runs() -> None:
    """Undo one `open_for_runs`."""
    from demi.interpose.python import filesystem, tls

    remove(filesystem.TABLE, tls.PATCHES)
    remove_datetime()
    enabled = _open.pop()
    if not _open:
        _unfreeze()
        _set_zone(_zone.pop())
        for forget in vars(typing)[
            "_cleanups"
        ]:  # generic classes of a world's own modules are kept there
            forget()
    if enabled and not any(_open):
        gc.enable()


def _set_zone(name: str | None) -> None:
    if name is None:
        os.environ.pop("TZ", None)
    else:
        os.environ["TZ"] = name
    time.tzset()


def should_collect_garbage() -> bool:
    return gc.get_count()[0] > YOUNG_MAX


def sweep() -> None:
    """Collect, and look no more at what is left: it outlives runs (modules, above all)."""
    gc.collect()
    gc.freeze()
    _frozen[:] = [True]


def _unfreeze() -> None:
    """Look again at what was there before the runs, and what a `sweep` has left out."""
    if _frozen:
        gc.unfreeze()
        _frozen.clear()


def sweep_all() -> None:
    """Collect all there is, when a world is closed."""
    if len(_open) > 1:
        _unfreeze()  # another world may have frozen what was alive here
    gc.collect()


class SilentFinalizers:
    """A dead program's last words are not printed: `warnings.catch_warnings` in a third of the time.

    Warnings that are shown once are shown once in every run, since leaving this forgets them.
    """

    def __enter__(self) -> None:
        self._before = _warnings.filters, sys.unraisablehook
        _warnings.filters, sys.unraisablehook = [_IGNORE], _nothing
        _warnings._filters_mutated()

    def __exit__(self, *error: Any) -> None:
        _warnings.filters, sys.unraisablehook = self._before
        _warnings._filters_mutated()


_warnings: Any = warnings
_IGNORE = ("ignore", None, Warning, None, 0)


def _nothing(unraisable: Any) -> None:
    """Nobody listens."""


IMPORT_SECONDS = 60.0  # large libraries take ten on a busy machine
_AGAIN_SECONDS = 1.0  # until a program that has caught the error gets it once more


class ImportLimit:
    """With this, an import that takes too long raises TargetError.  what: is imported, for the message.

    An alarm that ticks waits meanwhile.  Where somebody else waits for one that comes once, as timeouts of
    tests do, and outside of the main thread, there is no limit.
    """

    __slots__ = ("_before", "_kept", "_what")

    def __init__(self, what: str) -> None:
        self._what = what
        self._before: Any = None
        self._kept: tuple[float, float] | None = None  # the timer that was there

    def __enter__(self) -> None:
        left, interval = signal.getitimer(signal.ITIMER_REAL)
        if threading.current_thread() is threading.main_thread() and (interval or not left):
            self._kept = signal.setitimer(signal.ITIMER_REAL, 0)  # none comes in the middle of this
            self._before = signal.signal(signal.SIGALRM, self._stop)
            signal.setitimer(signal.ITIMER_REAL, IMPORT_SECONDS, _AGAIN_SECONDS)

    def __exit__(self, *_: object) -> None:
        if self._kept is not None:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, self._before)
            left, interval = self._kept
            signal.setitimer(signal.ITIMER_REAL, left or interval, interval)  # 0: it was just due

    def _stop(self, number: int, frame: types.FrameType | None) -> None:
        if frame is not None and frame.f_code is ImportLimit.__exit__.__code__:
            return  # it has just ended
        raise TargetError(
            f"{self._what} has not ended after {IMPORT_SECONDS:g} seconds",
            where=place_in_program(frame),
            remedy="start servers and loops in the function that a node runs, not when the file is imported",
        )


OPTIMIZED = 1  # flag of the code of a function, and not of the body of a module or class


def import_late(module: types.ModuleType) -> None:
    """Import what the functions of a module import; what fails is left for the run to report."""
    find = getattr(getattr(module.__spec__, "loader", None), "get_code", None)
    code = find(module.__name__) if find is not None else None
    if code is None:
        return
    for name in dict.fromkeys(_inside(code)):
        with contextlib.suppress(Exception):
            importlib.import_module(resolve_name(name, module.__package__ or ""))


def _inside(code: types.CodeType) -> Iterator[str]:
    """The modules that functions import, in the order of the text; relative ones begin with dots."""
    import dis  # not for commands that run nothing

    if code.co_flags & OPTIMIZED:
        level: int = 0
        names: tuple[str, ...] = ()
        for one in dis.get_instructions(code):
            if one.opname == "IMPORT_NAME":
                base = "." * level + one.argval
                yield base
                dot = "" if base.endswith(".") else "."
                yield from (f"{base}{dot}{name}" for name in names or ())
            elif one.opname != "EXTENDED_ARG":
                level, names = names, one.argval  # type: ignore[assignment]  # the last two constants
    for part in code.co_consts:
        if isinstance(part, types.CodeType):
            yield from _inside(part)


PR_SET_PDEATHSIG = 1  # <sys/prctl.h>


def begin_worker(coordinator: int) -> None:
    """To be called first in a forked worker.  coordinator: the process id of its parent.

    Ctrl-C reaches the whole group of a terminal: it is the coordinator's.  Where the system offers it
    (Linux), a coordinator that is killed takes its workers along; elsewhere they end when the pipe to it
    breaks.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for number in (signal.SIGTERM, signal.SIGHUP):  # the coordinator turns them into Ctrl-C
        signal.signal(number, signal.SIG_DFL)
    if sys.platform == "linux":
        import ctypes  # not needed by most who import this

        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != coordinator:  # it went before the line above
            os._exit(1)
