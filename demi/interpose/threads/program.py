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
import ssl
import sys
import types
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from demi.core.errors import MISSING, DemiError, TargetError
from demi.interpose.python.call_sites import is_under
from demi.interpose.python.patching import early_import_error, real_names
from demi.interpose.python.process_setup import ImportLimit, import_late
from demi.interpose.python.sandbox import EscapeGuard, watch
from demi.interpose.threads.host import CURRENT, ThreadHost
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.module_switch import ABSENT, Modules, ModuleSwitch, stand_ins
from demi.interpose.threads.program_state import Snapshot
from demi.interpose.threads.statements import install_finder, instrument
from demi.interpose.threads.stdlib.multiprocessing import multiprocessing_module
from demi.interpose.threads.stdlib.os import (
    OutputLine,
    atexit_module,
    fcntl_module,
    hold_logging,
    hold_random,
    os_module,
    reseed,
)
from demi.interpose.threads.stdlib.select import select_module
from demi.interpose.threads.stdlib.signals import signal_module
from demi.interpose.threads.stdlib.socket import socket_module
from demi.interpose.threads.stdlib.threading import hold_futures, hold_threading, thread_module
from demi.interpose.threads.stdlib.time import time_module

AGAIN = (
    "threading",
    "_threading_local",
    "queue",
    "socket",
    "selectors",
    "logging",
    "socketserver",
    "http",
    "concurrent",
    "urllib",
    "xmlrpc",
    "wsgiref",
    "sched",
    "uuid",
    "secrets",
    "tempfile",
    "random",
    "asyncio",
    "subprocess",
    "multiprocessing",
)

HARDWARE = 0x02_00_00_00_00_00  # the address of the first node's network card, for `uuid.uuid1`


@dataclass(frozen=True)
class Program:
    """The threaded Python program that a node runs.

    Attributes:
        main: The function of the node's first thread, as `module:function` or
            `path/to/file.py:function`.
        packages: Packages to import afresh for each node, besides the one that contains `main`.
        environ: The program's environment variables; `environment` is an alias.
        path: Directories to search for imports before all others.
        stateful: The packages whose state is restored between runs; empty means all. Use it when most
            of a large program is known to have no state.
        imports: Modules to import in order before that of `main`, such as those the program imports
            lazily.
        prepare: Called once with the modules of each fresh copy, to patch what demi does not replace.
        files: Takes (path, mode) and returns whether that real file may be opened. Without it, the node
            has its own disk in memory and reads from the real disk only what it has not written.
        switches: Modules and packages in which a thread may be preempted before every statement, not
            only where it waits or uses a lock.
        late: Whether the program may pickle its own classes or read `sys.modules` while it runs. Steps
            are cheaper without it.
        free_threaded: Whether a thread may also be preempted inside `a.b += c` in the `switches`
            modules, as it can be without the GIL.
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
    tentative_switches: bool = False
    """demi has chosen `switches`, so a violation that follows a preemption is only a possible one."""

    def __post_init__(self) -> None:
        """Validate and normalize the options. Raises TargetError."""
        if self.free_threaded and not self.switches:
            raise TargetError(
                "free_threaded=True applies only to the modules in `switches`, which is empty",
                remedy='name them, as in demi.Program(..., switches=("shop",), free_threaded=True)',
            )
        if self.environment is not None:
            object.__setattr__(self, "environ", {**self.environ, **self.environment})
            object.__setattr__(self, "environment", None)


class Image:
    """A node's own imported copy of a program.

    Attributes:
        modules: The node's modules by name, including the replaced standard modules.
    """

    def __init__(self, program: Program, kernel: Kernel, host: ThreadHost) -> None:
        """Import a private copy of `program` for `host`, with simulated replacements for `_thread`,
        `_socket`, `time`, `os` and other standard modules.
        """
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
            "_thread": thread_module(),
            "_socket": socket_module(),
            "select": select_module(),
            "time": time_module(),
            "os": os_module(program.environ),
            "signal": signal_module(),
            "atexit": atexit_module(),
            "fcntl": fcntl_module(),
            "_multiprocessing": multiprocessing_module(),
            "ssl": ssl,  # All nodes share it.
        }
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
        """Take a snapshot of the state of those modules that must be restored between runs."""
        return Snapshot(
            {
                name: module
                for name, module in modules.items()
                if getattr(module, "__file__", None)
                and (not self._state or is_under(name, self._state))
            }
        )

    def reset(self) -> None:
        """Restore the program's state to what it was just after the import."""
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

    def main(self, *args: object) -> Any:
        """Call the program's main function."""
        return getattr(self.modules[self._module], self._function)(*args)

    def names(self) -> dict[str, Any]:
        """Return the globals of the module that defines the main function."""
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

    def source_bytes(self, package: str) -> int:
        """Return the size of the source files that this node has imported from a package."""
        modules = (module for name, module in self.modules.items() if is_under(name, (package,)))
        files = {getattr(module, "__file__", None) or "" for module in modules}
        return sum(Path(file).stat().st_size for file in files if Path(file).is_file())

    def takes_name(self) -> bool:
        """Return whether the main function takes an argument, which is the node's name."""
        code = getattr(getattr(self.modules[self._module], self._function), "__code__", None)
        return code is not None and code.co_argcount == 1

    def missed(self) -> list[Any]:
        """Return the errors for unsupported library features that the program used since the last call."""
        found = []
        for module in self._stand_ins:
            if module.missed:
                found += module.missed
                module.missed.clear()
        return found

    # ---- importing

    def _load(self, before: Mapping[str, object]) -> None:
        """Import the program, with fresh patched copies of the standard modules that it needs."""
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
            remedy = (
                "check that it can be imported without demi; if so, it may use a function"
                " that demi does not simulate"
            )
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
        """Import the module that defines the main function, by name or from its file."""
        if self._file is None:
            return importlib.import_module(self._module)
        spec = instrument(importlib.util.spec_from_file_location(self._module, self._file))
        if spec is None or spec.loader is None or not self._file.exists():
            raise TargetError(
                f"the program file {self._file} does not exist", remedy="check the path"
            )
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
    """Raise TargetError unless `program.main` is a string of the form `module:function`."""
    main: object = program.main
    if callable(main):
        early(main)
    if not isinstance(main, str) or ":" not in main:
        raise TargetError(
            f"a program's main must be a string such as 'module:function', not {program.main!r}"
        )


def early(func: Callable[..., object]) -> None:
    """Raise EscapeError if a function's module has already imported real threads, sockets or clocks."""
    name = getattr(func, "__module__", "") or ""
    real = [
        sys.modules[n]
        for n in ("threading", "socket", "select", "selectors", "time", "random", "queue")
        if n in sys.modules
    ]
    things = [
        *real,
        *(value for module in real for value in vars(module).values() if callable(value)),
    ]
    found = real_names(sys.modules, things, [name]) if name else []
    if found:
        raise early_import_error(name, found)
