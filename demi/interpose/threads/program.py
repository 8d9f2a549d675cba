"""A program under test: imported once per node, under the substitutes, apart from everything else.

If what is imported here never stays in `sys.modules`, then a program can never have been
imported too early, two nodes are two copies as two processes would be, and nothing of ours ever sees a
substitute; the copy is put in place only while its node runs.

The standard modules that hold threads, sockets, clocks or randomness are imported again with each copy,
as they are, above the substitutes.  Not here: putting a copy in place (`module_switch.py`), what the
program does (the world).
Preemption between statements is in `statements.py`.
"""

from __future__ import annotations

import importlib
import importlib.machinery
import importlib.util
import sys
import types
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from demi.core.errors import MISSING, DemiError, TargetError
from demi.interpose.python.call_sites import under
from demi.interpose.python.patching import real_names, too_early
from demi.interpose.python.process_setup import ImportLimit, import_late
from demi.interpose.python.sandbox import EscapeGuard, watch
from demi.interpose.threads.host import CURRENT, ThreadHost
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.module_switch import ABSENT, Modules, ModuleSwitch, stand_ins
from demi.interpose.threads.program_state import Snapshot
from demi.interpose.threads.statements import install_finder, instrument
from demi.interpose.threads.stdlib.os import (
    OutputLine,
    atexit_module,
    fcntl_module,
    hold_logging,
    hold_random,
    os_module,
    refusals,
    reseed,
)
from demi.interpose.threads.stdlib.select import select_module
from demi.interpose.threads.stdlib.signals import signal_module
from demi.interpose.threads.stdlib.socket import socket_module
from demi.interpose.threads.stdlib.threading import hold_futures, hold_threading, thread_module
from demi.interpose.threads.stdlib.time import time_module

AGAIN = ("threading", "_threading_local", "queue", "socket", "selectors", "logging", "socketserver",
         "http", "concurrent", "urllib", "xmlrpc", "wsgiref", "sched", "uuid", "secrets", "tempfile",
         "random", "asyncio", "subprocess", "multiprocessing")  # fmt: skip

HARDWARE = 0x02_00_00_00_00_00  # the address of the first node's network card, for `uuid.uuid1`


@dataclass(frozen=True)
class Program:
    """What a node runs.

    main: `module:function` (or `path/to/file.py:function`), called as the node's first thread.
    packages: roots to import anew with each node besides the one of `main`.  environ, or environment: what
    it finds there.  path: directories to import from before all others.  stateful: roots of the modules whose
    state is put back between runs, where most of a large program is known to have none; empty: all.
    imports: modules to import, in order, before the one of `main`: those it imports only when it runs.
    prepare(modules): called once on each fresh copy, to replace what the substitutes do not cover.
    switches: modules and packages in which a thread may be stopped before each statement, and not only where
    it waits, takes a lock or releases one.
    free_threaded: in those modules a thread may also be stopped inside `a.b += c`, as without the GIL.
    late: it may pickle objects of its classes, or look into `sys.modules`, while it runs; without, a step
    is cheaper.
    files: (path, mode) -> may this real file be opened.  Without it, the node has a disk of its own in
    memory, and reads from the real one what it has not written.
    """

    main: str
    packages: tuple[str, ...] = ()
    environ: Mapping[str, str] = field(default_factory=dict)
    path: tuple[str, ...] = ()
    stateful: tuple[str, ...] = ()
    imports: tuple[str, ...] = ()
    prepare: Callable[[Mapping[str, types.ModuleType]], None] | None = None
    files: Callable[[str, str], bool] | None = None
    switches: tuple[str, ...] = ()
    late: bool = True
    environment: Mapping[str, str] | None = field(default=None, repr=False)
    free_threaded: bool = False

    def __post_init__(self) -> None:
        if self.free_threaded and not self.switches:
            raise TargetError(
                "free_threaded=True divides the statements of the modules in switches, which is empty",
                remedy='name them, as in demi.Program(..., switches=("shop",), free_threaded=True)',
            )
        if self.environment is not None:
            object.__setattr__(self, "environ", {**self.environ, **self.environment})
            object.__setattr__(self, "environment", None)


class Image:
    """A node's own copy of a program.  modules: all that is its own, by name, substitutes included."""

    def __init__(self, program: Program, kernel: Kernel, host: ThreadHost) -> None:
        _check(program)
        watch()
        self.program, self.kernel, self.host = program, kernel, host
        self.guard = EscapeGuard(program.files)
        path, _, self._function = program.main.rpartition(":")
        self._file = Path(path) if path.endswith(".py") else None
        self._module = self._file.stem if self._file is not None else path
        self.roots = (*program.packages,) if program.packages else (self._module.partition(".")[0],)
        self.roots = (*self.roots, *program.switches, self._module)
        if program.switches:
            host.switches, host.free_threaded = program.switches, program.free_threaded
            install_finder()
        self.modules: Modules = {
            "_thread": thread_module(), "_socket": socket_module(), "select": select_module(),
            "time": time_module(), "os": os_module(program.environ), "signal": signal_module(),
            "atexit": atexit_module(), "fcntl": fcntl_module(), **refusals(),
        }  # fmt: skip
        self._stand_ins = stand_ins(self.modules)
        self.place = ModuleSwitch(kernel, host, self.guard, self.modules, program.path, self.roots)
        self.output = self.place.output
        self.lines = self.output.lines
        self.finalizers = self.place.finalizers
        self.enter, self.leave = self.place.enter, self.place.leave
        self.inside, self.placed = self.place.inside, self.place.placed
        self.log: list[OutputLine] = []
        before = dict(sys.modules)
        with self.inside():
            self._load(before)
        self.place.always = program.late
        own = {name: module for name, module in self.modules.items() if name not in ABSENT}
        state = (*program.stateful, *AGAIN) if program.stateful else ()
        self._state = state
        with (
            self.inside(),
            self.placed(),
        ):  # looking at some objects (models of pydantic) imports more
            self._snapshot = self._as_now(own)
        self._late: list[Snapshot] = []
        self.place.loaded = lambda modules: self._late.append(self._as_now(modules))

    def _as_now(self, modules: Modules) -> Snapshot:
        return Snapshot(
            {
                name: module
                for name, module in modules.items()
                if getattr(module, "__file__", None)
                and (not self._state or under(name, self._state))
            }
        )

    def reset(self) -> None:
        """As after the import: the state of a process that begins."""
        with self.inside():
            CURRENT.dying = True  # what goes with the old state is finalized by nobody
            try:
                for late in self._late:
                    late.restore()
                self._snapshot.restore()
            finally:
                CURRENT.dying = False
            self._snapshot.rewind(self.modules)
            if "random" in self.modules:
                reseed(self.modules["random"])
        self.guard.seen.clear()
        self.log.clear()
        self.output.clear()
        self.finalizers.clear()

    def main(self, *args: Any) -> Any:
        """Call the program's main function."""
        return getattr(self.modules[self._module], self._function)(*args)

    def names(self) -> dict[str, Any]:
        """The globals of the module that has the main function."""
        return vars(self.modules[self._module])

    def own_packages(self) -> set[str]:
        """Return the program's own packages, and the third-party ones that its main module imports."""
        origins = (
            value.__name__ if isinstance(value, types.ModuleType) else value.__module__
            for value in self.names().values()
            if isinstance(value, types.ModuleType | types.FunctionType | type)
        )
        imported = {str(origin).partition(".")[0] for origin in origins}
        return {*self.roots} | (imported & self.modules.keys()) - sys.stdlib_module_names - {"demi"}

    def takes_name(self) -> bool:
        """Does the main function take an argument?"""
        code = getattr(getattr(self.modules[self._module], self._function), "__code__", None)
        return code is not None and code.co_argcount == 1

    def missed(self) -> list[Any]:
        """Attributes that the program looked for in a substitute and did not find, since the last call."""
        found = []
        for module in self._stand_ins:
            if module.missed:
                found += module.missed
                module.missed.clear()
        return found

    # ---- importing

    def _load(self, before: Mapping[str, Any]) -> None:
        self.place.clear(before, (*self.roots, *AGAIN))
        try:
            hold_threading(importlib.import_module("threading"))
            hold_futures(importlib.import_module("concurrent.futures._base"))
            hold_random(importlib.import_module("random"))
            hold_logging(importlib.import_module("logging"), self.log)
            vars(importlib.import_module("uuid"))["_node"] = HARDWARE + self.host.index
            with ImportLimit("the import of a program"), _known_temporary_folder():
                for name in self.program.imports:
                    importlib.import_module(name)
                module = self._import_main()
                import_late(module)
            if not callable(getattr(module, self._function, None)):
                raise TargetError(
                    f"{self._module} has no function {self._function!r}",
                    remedy="name the program as 'module:function'",
                )
        except DemiError:
            raise
        except Exception as error:
            remedy = "import it in a plain Python first; it may use a function without a substitute"
            if isinstance(error, ModuleNotFoundError):
                remedy = MISSING
            what = f"{self.program.main} cannot be imported: {type(error).__name__}: {error}"
            raise TargetError(what, remedy=remedy) from error
        finally:
            self.place.collect()
        if self.program.prepare is not None:
            self.program.prepare(self.modules)
        self.missed()

    def _import_main(self) -> types.ModuleType:
        if self._file is None:
            return importlib.import_module(self._module)
        spec = instrument(importlib.util.spec_from_file_location(self._module, self._file))
        if spec is None or spec.loader is None or not self._file.exists():
            raise TargetError(f"no program {self._file}", remedy="check the path")
        module = importlib.util.module_from_spec(spec)
        sys.modules[self._module] = module
        spec.loader.exec_module(module)
        return module


@contextmanager
def _known_temporary_folder() -> Iterator[None]:
    """Keep `tempfile` from probing folders by writing to them, as a node has no disk at its import."""
    settings = vars(importlib.import_module("tempfile"))
    settings["tempdir"] = "/tmp"
    yield
    if settings["tempdir"] == "/tmp":
        settings["tempdir"] = None  # runs probe their own disk, as stored traces did


def _check(program: Program) -> None:
    main: object = program.main
    if callable(main):
        early(main)
    if not isinstance(main, str) or ":" not in main:
        raise TargetError(f"a program is named 'module:function', not {program.main!r}")


def early(func: Callable[..., Any]) -> None:
    """Raises EscapeError for a callable whose module holds the real threads, sockets or clocks."""
    name = getattr(func, "__module__", "") or ""
    real = [sys.modules[n] for n in ("threading", "socket", "select", "selectors", "time", "random", "queue")
            if n in sys.modules]  # fmt: skip
    things = [
        *real,
        *(value for module in real for value in vars(module).values() if callable(value)),
    ]
    found = real_names(sys.modules, things, [name]) if name else []
    if found:
        raise too_early(name, found)
