"""Prepare the Python process in which worlds run, so that runs are deterministic.

Hash seed: `PYTHONHASHSEED` is read when Python starts, so pinning it means restarting the process.
Only targets with a `Target.hash_seed` are pinned, and `demi check` verifies that the others do not
depend on it.

Time: while a world is open, the time zone is UTC and `datetime` reads the running node's clock.

Garbage collection runs finalizers of the program at unpredictable points, so the collector is off
during runs. Between runs it examines only the objects that runs have created.

Imports: a module that was first executed during a run would make that run differ from later ones, so
modules that a program imports inside functions are imported before the first run.

Workers ignore the terminal's signals and never outlive their coordinator, which alone knows what has
to be saved.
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
from collections.abc import Callable, Collection, Iterator
from importlib.machinery import ModuleSpec
from importlib.util import resolve_name
from types import ModuleType
from typing import Any

from demi.confinement.scope import exec_unconfined
from demi.core.errors import TargetError, UsageError
from demi.core.real_time import SLOWDOWN
from demi.interpose.python.call_sites import is_under, place_in_program
from demi.interpose.python.patching import install, install_datetime, remove, remove_datetime
from demi.interpose.python.sandbox import LOADED, refuse_compiled

VARIABLE = "PYTHONHASHSEED"
SEED_MAX = 4294967295  # Python's own limit


def pin(seed: str) -> None:
    """Re-execute this process with `PYTHONHASHSEED` set to `seed`, unless it already has that value or
    `seed` is empty.

    Raises UsageError for an invalid seed.
    """
    if not seed or os.environ.get(VARIABLE) == seed:
        return
    if not (seed.isascii() and seed.isdigit() and int(seed[:18]) <= SEED_MAX):
        raise UsageError(
            f"{seed[:20]!r} is not a hash seed",
            remedy=f"give a number from 0 to {SEED_MAX}, as a string",
        )
    if sys.flags.ignore_environment:
        require(seed)
    os.environ[VARIABLE] = seed
    sys.stdout.flush()
    sys.stderr.flush()
    exec_unconfined([sys.executable, *sys.orig_argv[1:]])


def require(seed: str) -> None:
    """Raise UsageError if `seed` is not empty and differs from this process's `PYTHONHASHSEED`. This is
    for callers that cannot restart the process.
    """
    here = "none" if sys.flags.ignore_environment else os.environ.get(VARIABLE, "none")
    if seed and here != seed:
        raise UsageError(
            f"the target requires Python's hash seed {seed}, but this process has {here}",
            remedy=f"start it with {VARIABLE}={seed} in its environment",
        )


CPUS = 4  # what every node reports, so that thread pools have the same size on all machines
MAX_SWEEPS = 3
MAX_YOUNG_OBJECTS = 15_000  # new live objects, above which garbage is collected between runs
_frozen: list[bool] = []  # not empty while long-lived objects are frozen
_survivors = [0]  # new objects that collections during runs have seen since the last sweep
_open: list[bool] = []  # one per world: was the collector on before?
_zone: list[str | None] = []  # the process's time zone before the first world was opened


def open_for_runs() -> None:
    """Disable garbage collection and patch `datetime`, files and `ssl`. Calls may nest."""
    from demi.interpose.python import filesystem, tls  # not for commands that run nothing

    if not _open:
        refuse_compiled()
        _zone[:] = [os.environ.get("TZ")]
        _set_zone("UTC")
        gc.freeze()  # a framework has more objects than all runs create
        _frozen[:] = [True]
    _open.append(gc.isenabled())
    gc.disable()
    install_datetime()
    install(filesystem.TABLE, tls.PATCHES)


def random_bits(count: int) -> int:
    """Return random bits from `os.urandom`, which are the node's own while a node runs."""
    return int.from_bytes(os.urandom(-(-count // 8)), "little") >> (-count % 8)


_NUMPY_BIT_GENERATOR = "numpy.random.bit_generator"
_numpy_seed: list[tuple[int, Callable[[int], int]]] = []  # of the run that began last


def seed_numpy(seed: int, entropy: Callable[[int], int] = random_bits) -> None:
    """Seed numpy for a new run. It is a compiled module, so all nodes share its generator.

    entropy: returns the given number of bits, to seed generators that the program creates.
    """
    _numpy_seed[:] = [(seed, entropy)]
    if "numpy" in sys.modules:
        _seed_loaded(importlib.import_module("numpy.random"), seed, entropy)


def _seed_loaded(generators: ModuleType, seed: int, entropy: Callable[[int], int]) -> None:
    """Seed numpy's global generator, and make new generators draw their seeds from `entropy`."""
    generators.seed(seed % 2**32)
    vars(sys.modules[_NUMPY_BIT_GENERATOR])["randbits"] = entropy


def _numpy_loaded(module: ModuleType) -> None:
    """Seed numpy's generators if they are loaded in the middle of a run."""
    if _numpy_seed and module.__name__ == _NUMPY_BIT_GENERATOR:
        vars(module)["randbits"] = lambda count: (
            0
        )  # or else only this run would draw for the import
    if _numpy_seed and module.__name__ == "numpy.random.mtrand":
        _seed_loaded(module, *_numpy_seed[0])


LOADED.append(_numpy_loaded)


def close_for_runs() -> None:
    """Undo one call of `open_for_runs`."""
    from demi.interpose.python import filesystem, tls

    remove(filesystem.TABLE, tls.PATCHES)
    remove_datetime()
    enabled = _open.pop()
    if not _open:
        _unfreeze()
        _set_zone(_zone.pop())
        # The caches of `typing` would keep the classes of the world's modules alive.
        for forget in vars(typing)["_cleanups"]:
            forget()
    if enabled and not any(_open):
        gc.enable()


def _set_zone(name: str | None) -> None:
    """Set the process's time zone, or unset `TZ` for None."""
    if name is None:
        os.environ.pop("TZ", None)
    else:
        os.environ["TZ"] = name
    time.tzset()


def should_collect_garbage() -> bool:
    """Return whether more than `MAX_YOUNG_OBJECTS` objects have piled up since the last sweep."""
    return _survivors[0] + gc.get_count()[0] > MAX_YOUNG_OBJECTS


def collect_during_run() -> None:
    """Collect garbage without freezing anything, because the objects of the run are still alive."""
    # A collection resets the count. Without this sum no sweep would come, and each would take longer.
    _survivors[0] += gc.get_count()[0]
    gc.collect()


def sweep() -> None:
    """Collect garbage, and exclude the survivors from later collections: they outlive runs."""
    _collect_completely()
    gc.freeze()
    _survivors[0] = 0
    _frozen[:] = [True]


def _unfreeze() -> None:
    """Let the collector examine all objects again."""
    if _frozen:
        gc.unfreeze()
        _frozen.clear()


def sweep_all() -> None:
    """Collect all garbage, when a world is closed."""
    if len(_open) > 1:
        _unfreeze()  # another world may have frozen what was alive here
    _collect_completely()


def _collect_completely() -> None:
    """Collect garbage until none is left, since a finalizer can keep some alive for one collection."""
    for _ in range(MAX_SWEEPS):
        if not gc.collect():
            break


class SilentFinalizers:
    """A context that hides the warnings and errors of finalizers of a finished run.

    It is three times as fast as `warnings.catch_warnings`. Leaving it resets the warnings that are
    shown only once, so every run shows them.
    """

    def __enter__(self) -> None:
        """Silence warnings and unraisable exceptions."""
        self._before = _warnings.filters, sys.unraisablehook
        _warnings.filters = [_IGNORE]
        sys.unraisablehook = _ignore_unraisable
        _warnings._filters_mutated()

    def __exit__(self, *error: object) -> None:
        """Restore the warning filters and the hook for unraisable exceptions."""
        _warnings.filters, sys.unraisablehook = self._before
        _warnings._filters_mutated()


_warnings: Any = warnings
_IGNORE = ("ignore", None, Warning, None, 0)


def _ignore_unraisable(unraisable: object) -> None:
    """Ignore an exception that could not be raised."""


IMPORT_SECONDS = 60.0 * SLOWDOWN  # large libraries take ten on a busy machine
_NOT_AT_IMPORT = (
    "start servers and loops in the function that a node runs, not when the file is imported"
)
_RETRY_SECONDS = 1.0  # after which a program that has caught the error gets it again


class ImportLimit:
    """A context that raises TargetError if an import takes too long. what: names the import.

    A repeating alarm is suspended meanwhile. There is no limit outside the main thread, or while a
    one-time alarm is set, such as the timeout of a test.
    """

    __slots__ = ("_before", "_kept", "_remedy", "_what")

    def __init__(self, what: str, remedy: str = _NOT_AT_IMPORT) -> None:
        self._what = what
        self._remedy = remedy
        self._before: Any = None
        self._kept: tuple[float, float] | None = None  # the timer that was there

    def __enter__(self) -> None:
        """In the main thread, start the alarm that limits how long the import may take."""
        left, interval = signal.getitimer(signal.ITIMER_REAL)
        if threading.current_thread() is threading.main_thread() and (interval or not left):
            self._kept = signal.setitimer(signal.ITIMER_REAL, 0)  # no alarm may interrupt the swap
            self._before = signal.signal(signal.SIGALRM, self._stop)
            signal.setitimer(signal.ITIMER_REAL, IMPORT_SECONDS, _RETRY_SECONDS)

    def __exit__(self, *_: object) -> None:
        """Stop the alarm, and restore the previous handler and timer."""
        if self._kept is not None:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, self._before)
            left, interval = self._kept
            signal.setitimer(signal.ITIMER_REAL, left or interval, interval)  # 0: it was just due

    def _stop(self, number: int, frame: types.FrameType | None) -> None:
        """Handle the alarm by raising TargetError where the import is stuck."""
        if frame is not None and frame.f_code is ImportLimit.__exit__.__code__:
            return  # it has just ended
        raise TargetError(
            f"{self._what} did not finish within {IMPORT_SECONDS:g} seconds",
            where=place_in_program(frame),
            remedy=self._remedy,
        )


OPTIMIZED = 1  # the code flag that functions have, but not the bodies of modules and classes


def import_late(module: types.ModuleType, skipped: Collection[str] = ()) -> None:
    """Import the modules that a module's functions import, except from the packages `skipped`. Errors are
    left for the run to report.
    """
    for name in imported_names(module.__spec__):
        if not is_under(name, skipped):
            with contextlib.suppress(Exception):
                importlib.import_module(name)


def imported_names(spec: ModuleSpec | None, *, top_level: bool = False) -> Iterator[str]:
    """Yield the absolute names that a module's functions import, and with `top_level` the rest of its
    source. `from a import b` yields `a` and `a.b`, although the latter may be no module.
    """
    find = getattr(getattr(spec, "loader", None), "get_code", None)
    code = find(spec.name) if spec is not None and find is not None else None
    if spec is None or code is None:
        return
    for name in dict.fromkeys(_imports_in(code, top_level)):
        with contextlib.suppress(ImportError):
            yield resolve_name(name, spec.parent)


def _imports_in(code: types.CodeType, top_level: bool) -> Iterator[str]:
    """Yield the modules that functions import, and with `top_level` other code, in source order.
    Relative names start with dots.
    """
    import dis  # not for commands that run nothing

    if top_level or code.co_flags & OPTIMIZED:
        level: int = 0
        names: tuple[str, ...] = ()
        for instruction in dis.get_instructions(code):
            if instruction.opname == "IMPORT_NAME":
                base = "." * level + instruction.argval
                yield base
                dot = "" if base.endswith(".") else "."
                yield from (f"{base}{dot}{name}" for name in names or ())
            elif instruction.opname != "EXTENDED_ARG":
                level, names = names, instruction.argval  # type: ignore[assignment]  # the last two constants
    for part in code.co_consts:
        if isinstance(part, types.CodeType):
            yield from _imports_in(part, top_level)


PR_SET_PDEATHSIG = 1  # <sys/prctl.h>


def begin_worker(coordinator: int) -> None:
    """Set up a freshly forked worker. coordinator: the process id of its parent.

    Ctrl-C reaches the terminal's whole process group, but only the coordinator handles it. On Linux,
    workers die with their coordinator; elsewhere they exit when the pipe to it breaks.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for number in (signal.SIGTERM, signal.SIGHUP):  # the coordinator turns them into Ctrl-C
        signal.signal(number, signal.SIG_DFL)
    if sys.platform == "linux":
        import ctypes  # not needed by most who import this

        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != coordinator:  # it died before the call above
            os._exit(1)
