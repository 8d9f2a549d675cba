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
import platform
import ssl
import sys
import traceback
import types
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from demi.core.errors import MISSING, ContractError, DemiError, TargetError
from demi.interpose.python.call_sites import importing_modules, is_under
from demi.interpose.python.patching import early_import_error, real_names
from demi.interpose.python.process_setup import ImportLimit, import_late, imported_names
from demi.interpose.python.sandbox import EscapeGuard, watch
from demi.interpose.threads.host import CURRENT, ThreadHost
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.module_switch import (
    ABSENT,
    Modules,
    ModuleSwitch,
    pure_packages,
    stand_ins,
)
from demi.interpose.threads.program_state import Snapshot
from demi.interpose.threads.statements import install_finder, instrument, run_script
from demi.interpose.threads.stdlib.exit import ExitHandlers, finish_script
from demi.interpose.threads.stdlib.hidden_locks import hold_socket_files
from demi.interpose.threads.stdlib.multiprocessing import multiprocessing_module
from demi.interpose.threads.stdlib.os import (
    OutputLine,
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

_NEVER_INSTRUMENTED = sys.stdlib_module_names | {"demi"}

HARDWARE = 0x02_00_00_00_00_00  # the address of the first node's network card, for `uuid.uuid1`


@dataclass(frozen=True)
class Program:
    """The threaded Python program that a node runs.

    Attributes:
        main: The function of the node's first thread, as `module:function` or
            `path/to/file.py:function`. `path/to/file.py` alone runs that file as a script.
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
    time_slices: bool = False
    """A thread that never waits is preempted regularly in the `switches` modules."""
    racing_imports: tuple[str, ...] = ()
    """The packages whose lazy imports every run repeats, with threads racing. A search sets this."""
    defers_loop: bool = False
    """The start of the run ends at the first turn of an event loop, so that later turns can be stalled."""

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

    def __init__(
        self,
        program: Program,
        kernel: Kernel,
        host: ThreadHost,
        imported_in_runs: Sequence[str] = (),
    ) -> None:
        """Import a private copy of `program` for `host`, with simulated replacements for `_thread`,
        `_socket`, `time`, `os` and other standard modules. The packages `imported_in_runs` are left
        for the main thread of each run to import; see `load_image`.
        """
        _check(program)
        watch()
        self.program = program
        self.kernel = kernel
        self.host = host
        self.guard = EscapeGuard(program.files)
        path, self._function = split_main(program.main)
        self._file = Path(path) if path.endswith(".py") else None
        self._module = self._file.stem if self._file is not None else path
        self.roots = (*program.packages,) if program.packages else (self._module.partition(".")[0],)
        # A single module that demi has chosen is imported afresh anyway, like the rest of its package.
        named = [
            name for name in program.switches if "." not in name or not program.tentative_switches
        ]
        if "_weakrefset" in named:
            named.append("weakref")  # Programs take `WeakSet` from there.
        self.roots = (*self.roots, *named, self._module)
        is_repeated = imported_in_runs or not self._function
        self._imported_in_runs = (*imported_in_runs, self._module) if is_repeated else ()
        self.is_importing = False
        """The main thread has yet to import the module of the main function."""
        self.arguments = None if self._function else [path]
        """What a script sees as `sys.argv`."""
        self.exit_handlers = ExitHandlers()
        host.racing_imports = program.racing_imports
        self._eager: frozenset[str] = frozenset()  # what importing the main module has loaded
        self._imports: list[str] = []  # the names that the main module's source imports
        if program.switches:
            host.switches = program.switches
            host.free_threaded = program.free_threaded
            host.time_slices = program.time_slices
            host.defers_loop = program.defers_loop
            install_finder()
        self.modules: Modules = {
            "_thread": thread_module(),
            "_socket": socket_module(),
            "select": select_module(),
            "time": time_module(),
            "os": os_module(program.environ),
            "signal": signal_module(),
            "atexit": self.exit_handlers.module(),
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
        self.place.always = program.late or bool(is_repeated or program.racing_imports)
        self._loaded = frozenset(self.modules)
        own = {name: module for name, module in self.modules.items() if name not in ABSENT}
        state = (*program.stateful, *AGAIN) if program.stateful else ()
        self._state = state
        with (
            self.inside(),
            self.placed(),
        ):  # looking at some objects (models of pydantic) imports more
            self._snapshot = self._as_now(own)
        self._late: list[Snapshot] = []
        self._after_import: list[Callable[[], None]] = []
        self.place.will_load, self.place.loaded = self._watch_import, self._keep_import

    def _watch_import(self) -> None:
        """Note the program's state before a thread imports a module that later runs will not execute."""
        if not self._after_import and not self.is_importing:
            self._after_import = [snapshot.watch() for snapshot in (self._snapshot, *self._late)]

    def _keep_import(self, modules: Modules) -> None:
        """Make the modules that a thread has imported, and their effects, a part of every run's start."""
        calls = self._after_import
        self._after_import = []
        if modules:
            for keep_additions in calls:
                keep_additions()
            self._late.append(self._as_now(modules))

    def _as_now(self, modules: Modules) -> Snapshot:
        """Take a snapshot of the state of those modules that must be restored between runs."""
        return Snapshot(
            {
                name: module
                for name, module in modules.items()
                if getattr(module, "__file__", None)
                and not is_under(name, self._imported_in_runs)
                and (not self._state or is_under(name, self._state))
            }
        )

    def reset(self) -> None:
        """Restore the program's state to what it was just after the import."""
        CURRENT.dying = True  # what goes with the old state is finalized by nobody
        try:
            self.exit_handlers.reset(self._imported_in_runs)
            self.place.forget(self._imported_in_runs)
            self.place.forget(self.program.racing_imports, self._loaded)
        finally:
            CURRENT.dying = False
        self.is_importing = bool(self._imported_in_runs and self._function)
        with self.inside():
            CURRENT.dying = True
            try:
                for late in reversed(self._late):  # The earliest state of a shared object wins.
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
        """Call the program's main function, or run its script."""
        if not self._function:
            return self._run_script()
        if self.is_importing:
            with self.place.loading():
                self._check_main(self._import_main())
            self.is_importing = False
            args = self.main_arguments()
        return getattr(self.modules[self._module], self._function)(*args)

    def _run_script(self) -> None:
        """Execute the program's file as `__main__`, and end it as the interpreter does."""
        module = sys.modules[self._module] = self._new_main_module()
        with suppress(SystemExit):
            run_script(module)
        finish_script(self.modules, self.exit_handlers)

    def is_undefined(self, error: Exception) -> bool:
        """Return whether an error comes from reading a global that a script has not assigned yet."""
        module = self.modules.get(self._module)
        return not self._function and isinstance(error, AttributeError) and error.obj is module

    def names(self) -> dict[str, Any]:
        """Return the globals of the module that defines the main function."""
        module = self.modules.get(self._module)
        return {} if module is None else vars(module)

    def own_packages(self) -> set[str]:
        """Return the program's own packages, and the third-party ones that its main module imports."""
        imported = {name.partition(".")[0] for name in self._imports}
        known = {*self.modules, *self._imported_in_runs, *pure_packages(imported)}
        return {*self.roots} | (imported & known) - _NEVER_INSTRUMENTED

    def source_bytes(self, package: str) -> int:
        """Return the size of the source files that this node has imported from a package."""
        modules = (module for name, module in self.modules.items() if is_under(name, (package,)))
        files = {getattr(module, "__file__", None) or "" for module in modules}
        return sum(Path(file).stat().st_size for file in files if Path(file).is_file())

    def modules_in(self, files: Collection[str]) -> dict[str, int]:
        """Return the size of each of the node's own modules that comes from one of these files, except
        those of the standard library and of demi. A package's own file is called `package.__init__`.
        """
        sizes = {}
        for name, module in self.modules.items():
            file = getattr(module, "__dict__", {}).get("__file__") or ""
            is_foreign = name.partition(".")[0] not in _NEVER_INSTRUMENTED
            if file in files and is_foreign and Path(file).is_file():
                is_package = Path(file).stem == "__init__"
                sizes[f"{name}.__init__" if is_package else name] = Path(file).stat().st_size
        return sizes

    def lazy_source_bytes(self, package: str) -> int:
        """Return the size of a package's modules that the node has imported only inside functions."""
        if not self._eager or package in _NEVER_INSTRUMENTED:
            return 0
        lazy = (
            name for name in self.modules if name not in self._eager and is_under(name, (package,))
        )
        files = {vars(self.modules[name]).get("__file__") or "" for name in lazy}
        return sum(Path(file).stat().st_size for file in files if Path(file).is_file())

    def main_arguments(self) -> tuple[str, ...]:
        """Return the arguments of the main function: the node's name if it takes one."""
        function = None if self.is_importing else self.names().get(self._function)
        code = getattr(function, "__code__", None)
        if code is None or code.co_argcount != 1:
            return ()
        name = self.host.name
        defaults = getattr(function, "__defaults__", None)
        if defaults and defaults[0] not in (name, None, ""):
            self.guard.notices.add(
                f"{self._function}() of {name} receives the node's name {name!r} as its argument "
                f"{code.co_varnames[0]}, not the default {defaults[0]!r:.40}; to keep the default, "
                f"write {self._function}(*, {code.co_varnames[0]}=...)"
            )
        return (name,)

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
        self.place.clear(before, (*self.roots, *AGAIN, *self._imported_too_early(before)))
        try:
            hold_threading(importlib.import_module("threading"))
            hold_futures(importlib.import_module("concurrent.futures._base"))
            hold_random(importlib.import_module("random"))
            hold_logging(importlib.import_module("logging"), self.log)
            hold_socket_files(importlib.import_module("socket"))
            # The real answer takes a child process, and would depend on this machine.
            vars(platform.uname()).setdefault("processor", "")
            vars(importlib.import_module("uuid"))["_node"] = HARDWARE + self.host.index
            with ImportLimit("the import of a program"), _known_temporary_folder():
                for name in self.program.imports:
                    importlib.import_module(name)
                if self._imported_in_runs:
                    self._import_dependencies()
                else:
                    module = self._import_main()
                    self._eager = frozenset(sys.modules)
                    import_late(module, skipped=self.program.racing_imports)
                    self._check_main(module)
                    self._imports = [*imported_names(module.__spec__, top_level=True)]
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

    def _imported_too_early(self, before: Mapping[str, object]) -> set[str]:
        """Return the packages that the program's file has imported already, if it is also the target's."""
        file = None if self._file is None else str(self._file.absolute())
        files = (getattr(module, "__dict__", {}).get("__file__") for module in before.values())
        if file is None or file not in files:
            return set()
        spec = importlib.util.spec_from_file_location(self._module, file)
        names = {name.partition(".")[0] for name in imported_names(spec, top_level=True)}
        return pure_packages(names - _NEVER_INSTRUMENTED)

    def _import_dependencies(self) -> None:
        """Import what the main module needs, except the packages that each run imports again."""
        # It registers what ends its threads, which would otherwise happen in the first run only.
        importlib.import_module("concurrent.futures.thread")
        spec = self._new_main_module().__spec__ if self._file else self._find_main()
        self._imports = [*imported_names(spec, top_level=True)]
        for name in self._imports:
            if not is_under(name, self._imported_in_runs):
                with suppress(ImportError):  # It may be no module, or an optional one.
                    importlib.import_module(name)

    def _find_main(self) -> importlib.machinery.ModuleSpec | None:
        """Return the spec of a main module outside of any package, since finding that imports nothing."""
        return None if "." in self._module else importlib.util.find_spec(self._module)

    def _check_main(self, module: types.ModuleType) -> None:
        """Raise TargetError unless a module has the main function."""
        if not callable(getattr(module, self._function, None)):
            raise TargetError(
                f"{self._module} has no function {self._function!r}",
                remedy="name the program as 'module:function'",
            )

    def _import_main(self) -> types.ModuleType:
        """Import the module that defines the main function, by name or from its file."""
        if self._file is None:
            return importlib.import_module(self._module)
        module = sys.modules[self._module] = self._new_main_module()
        module.__loader__.exec_module(module)  # type: ignore[union-attr]
        return module

    def _new_main_module(self) -> types.ModuleType:
        """Return a module for the program's file, without executing it."""
        assert self._file is not None
        spec = instrument(importlib.util.spec_from_file_location(self._module, self._file))
        if spec is None or spec.loader is None or not self._file.exists():
            raise TargetError(
                f"the program file {self._file} does not exist", remedy="check the path"
            )
        return importlib.util.module_from_spec(spec)


def load_image(program: Program, kernel: Kernel, host: ThreadHost) -> Image:
    """Import a node's copy of a program.

    A snapshot cannot restore threads, files and sockets. So the packages whose import starts a thread or
    writes a file, and a main module that opens a socket, are imported again in each run.
    """
    again: list[str] = []
    while True:
        host.opened_at_import.clear()
        threads = len(host.tasks)
        try:
            image = Image(program, kernel, host, again)
        except ContractError as error:
            writes = program.files is None and "real file" in str(error)
            frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)][::-1]
            packages = {name.partition(".")[0] for name in importing_modules(frames)}
            new = sorted(packages - _NEVER_INSTRUMENTED - {*again})
            if not new or not (writes or len(host.tasks) > threads):
                raise
        else:
            main = image.roots[-1]
            if again or main not in host.opened_at_import:
                return image
            new = [main]
        again += new


def split_main(main: str) -> tuple[str, str]:
    """Split `Program.main` into its module or file and its function, which is "" for a script."""
    place, _, function = main.rpartition(":")
    return (main, "") if main.endswith(".py") else (place, function)


@contextmanager
def _known_temporary_folder() -> Iterator[None]:
    """Keep `tempfile` from probing folders by writing to them, as a node has no disk at its import."""
    settings = vars(importlib.import_module("tempfile"))
    settings["tempdir"] = "/tmp"
    yield
    if settings["tempdir"] == "/tmp":
        settings["tempdir"] = None  # runs probe their own disk


def _check(program: Program) -> None:
    """Raise TargetError unless `program.main` is a string of the form `module:function`."""
    main: object = program.main
    if callable(main):
        early(main)
    if not isinstance(main, str) or not (":" in main or main.endswith(".py")):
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
