"""A node's own modules, in place while its code runs, and taken away before anything else looks.

Modules that are C exist once and the program's own are few, so "whose modules are these"
is one dict put over `sys.modules` and taken off again; where a program never looks there while it runs,
it is enough to answer its imports.

Not here: importing a program (`program.py`).
"""

from __future__ import annotations

import builtins
import contextlib
import importlib
import importlib.machinery
import re
import sys
import sysconfig
import types
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import repeat
from pathlib import Path
from typing import Any

from demi.interpose.python.call_sites import under
from demi.interpose.python.dict_cache import remembered
from demi.interpose.python.output import route_streams
from demi.interpose.python.patching import StubModule
from demi.interpose.python.process_setup import SilentFinalizers, should_collect_garbage, sweep
from demi.interpose.python.sandbox import EscapeGuard, pop, push
from demi.interpose.threads.host import CURRENT, Task, ThreadHost
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.output import CapturedOutput
from demi.interpose.threads.program_state import Finalizers

# Of C, above nothing that is intercepted: the Python form is used.
ABSENT = ("_queue", "_uuid", "_asyncio")
_NETWORK = ("socket", "select", "selectors", "asyncio")  # `_socket` has a type that others import
_IMPORT = re.compile(rf"^(import|from) ({'|'.join(_NETWORK)})\b".encode(), re.MULTILINE)
_INSTALLED = tuple(sysconfig.get_path(name) for name in ("purelib", "platlib"))
_SUFFIXES = tuple(importlib.machinery.EXTENSION_SUFFIXES)
_SHARED: set[str] = set()
"""Packages with compiled parts (numpy, protobuf), and what they use: these keep what they were first loaded
with, so a second copy of the rest does not fit them, and all nodes share the first."""
Modules = dict[str, types.ModuleType]
_exhaust = deque[Any](maxlen=0).extend
_REAL: tuple[Callable[..., Any], ...] = (
    builtins.__import__, importlib.import_module, builtins.__build_class__,
)  # fmt: skip


def _import(*args: Any, **kwargs: Any) -> Any:
    """`__import__` for whoever runs: a node whose modules are not in `sys.modules` has its own."""
    host = CURRENT.inside
    if host is None or CURRENT.task is None:
        return _REAL[0](*args, **kwargs)
    if host.modules.always:
        if args[0] in sys.modules:
            return _REAL[0](*args, **kwargs)
        with host.modules.loading():
            return _REAL[0](*args, **kwargs)
    return host.modules.import_statement(*args, **kwargs)


def _import_module(name: str, package: str | None = None) -> Any:
    """`importlib.import_module`, likewise."""
    host = CURRENT.inside
    if host is None:
        return _REAL[1](name, package)
    with host.modules.placed(), host.modules.loading():
        return _REAL[1](name, package)


def _build_class(*args: Any, **kwargs: Any) -> Any:
    """`__build_class__`: a node looks at the classes of its program."""
    made = _REAL[2](*args, **kwargs)
    if CURRENT.inside is not None:
        CURRENT.inside.modules.finalizers.look(made)
    return made


def _install() -> None:
    """Once per process: where no node runs, these do what the real ones do."""
    vars(builtins)["__import__"], vars(builtins)["__build_class__"] = _import, _build_class
    vars(importlib)["import_module"] = _import_module


class ModuleSwitch:
    """modules: all that is the node's own, by name, substitutes included.

    roots: its own packages, of which each node has a copy.  output: what it writes to its standard streams.
    always: they are in `sys.modules` whenever the node runs; else only while it imports something.
    loaded(modules): is told what a run has imported.
    """

    def __init__(
        self, kernel: Kernel, host: ThreadHost, guard: EscapeGuard, modules: Modules, path: Sequence[str],
        roots: Sequence[str],
    ) -> None:  # fmt: skip
        self.kernel, self.host, self.guard = kernel, host, guard
        self.modules, self._path, self.roots = modules, path, roots
        self.always = True
        self.output = CapturedOutput()
        self.finalizers = Finalizers()
        self._real: dict[str, Any] = {}
        self._hidden: list[str] = []  # real modules that the program has not imported, nor may see
        self._gone: list[str] = []  # modules of which there is no real one
        self._before: frozenset[str] = frozenset()
        self._again = 0  # how many times more the node was entered
        self._outer: list[tuple[Any, Any, Any, float]] = []  # whose code ran around it
        self._placing: Any = None  # the thread that is in `placed`, or this object for who is none
        self._known = 0
        self._loading = False
        self.loaded: Callable[[Modules], object] = len
        host.streams, host.modules = self.output.own, self
        _install()
        route_streams()

    # ---- while it runs

    def enter(self) -> None:
        """The node's code runs from here on; nests."""
        current, host = CURRENT, self.host
        if current.host is not None:
            if current.inside is host:
                self._again += 1
                return
            self._outer.append((current.kernel, current.host, current.inside, current.now))
        kernel = current.kernel = self.kernel
        current.host = current.inside = host
        current.now = kernel.clocks[host.clock]
        push(self.guard)
        if self.always:
            self._put()

    def leave(self) -> None:
        """It is over, with all that it imported."""
        if self._again:
            self._again -= 1
            return
        pop()
        if self.always:
            self._take_away()
        current = CURRENT
        if self._outer:
            current.kernel, current.host, current.inside, current.now = self._outer.pop()
        else:
            current.kernel = current.host = current.inside = None
            current.now = 0.0

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """While the program's code runs."""
        self.enter()
        try:
            yield
        finally:
            self.leave()

    @contextlib.contextmanager
    def placed(self) -> Iterator[None]:
        """While a process begins: its copy is in place all the time, for whoever looks."""
        if self.always or self._placing is not None:
            yield
            return
        self._placing = CURRENT.task or self
        self._put()
        try:
            yield
        finally:
            self._take_away()
            self._placing = None

    def left_by(self, task: Task) -> None:
        """A thread never comes back, perhaps from `placed`."""
        if self._placing is task:
            self._take_away()
            self._placing = None

    def aside(self) -> Callable[[], None]:
        """Out of sight, though the node runs, until what this returns is called."""
        if not self.always and self._placing is None:
            return lambda: None
        self._take_away()
        return self._put

    # ---- imports while it runs

    def import_statement(
        self, name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0
    ) -> Any:
        """Its copy is in place for as long as that takes.  C code imports as well: pickling does."""
        if not level and "." not in name:
            module = self.modules.get(name)
            if module is None and name in self._before and name not in self._real:
                module = sys.modules.get(name)  # one that everybody shares
            if module is not None and not (fromlist and hasattr(module, "__path__")):
                return module
        with self.placed(), self.loading():
            return _REAL[0](name, globals, locals, fromlist, level)

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        """While a thread may load modules.  Only the first run does, so all must count alike, and find these
        modules as they are now."""
        if self._loading or CURRENT.task is None:
            yield
            return
        current, host, step = CURRENT, self.host, len(self.host.past)
        before = current.locks, current.stopping, host.statements, host.stop
        current.stopping, host.stop, self._loading = None, 0, True
        watching, current.watching = current.watching, None
        known = set(sys.modules)  # with those that are being loaded
        try:
            yield
        finally:
            self._loading = False
            self._adopt()
            new = {name: module for name, module in self.modules.items() if name not in known}
            if new:
                self.loaded(new)
            if len(host.past) == step:  # else the thread has waited, and others had their turn
                current.locks, current.stopping, host.statements, host.stop = before
                current.watching = watching

    # ---- in `sys.modules`

    def _put(self) -> None:
        sys.path[:0] = self._path
        _exhaust(map(sys.modules.pop, self._hidden, repeat(None)))
        sys.modules.update(self.modules)
        self._known = len(sys.modules)

    def _take_away(self) -> None:
        del sys.path[: len(self._path)]
        if len(sys.modules) != self._known:
            self._adopt()
        modules = sys.modules
        _exhaust(map(modules.pop, self._gone, repeat(None)))
        modules.update(self._real)

    def clear(self, before: Mapping[str, Any], again: Sequence[str]) -> None:
        """Before the program is imported: what it must import anew is out of sight.

        before: `sys.modules` before that.  again: roots to import anew.
        """
        self._before = frozenset(before)
        packages = _connecting(before)
        tops = packages.union(root.partition(".")[0] for root in again)
        for name, module in before.items():
            top = name.partition(".")[0]
            if top in tops and (top in packages or under(name, again)):
                self._real[name] = module
                del sys.modules[name]
        for name in (*self.modules, *ABSENT):
            if name in before:
                self._real[name] = before[name]
        for name in ABSENT:
            sys.modules[name] = None  # type: ignore[assignment]

    def collect(self) -> None:
        """Everything that is new belongs to this copy, except what is made of C and exists once."""
        self._share()
        for name, module in sys.modules.copy().items():
            if name in ABSENT:
                self.modules[name] = module
            elif name not in self._before or name in self._real:
                self._take(name, module)
        self._hide()

    def _hide(self) -> None:
        self._hidden = [name for name in self._real if name not in self.modules]
        self._gone = [name for name in self.modules if name not in self._real]

    def _adopt(self) -> None:
        """What the program imported while it ran."""
        self._share()
        for name, module in sys.modules.copy().items():
            if (name not in self._before or name in self._real) and name not in self.modules:
                self._take(name, module)
        self._hide()

    def _share(self) -> None:
        """Find the packages that are new and exist once."""
        new = {
            name: module for name, module in sys.modules.copy().items() if name not in self._before
        }
        tops = {name.partition(".")[0] for name in new} - sys.stdlib_module_names
        tops -= {root.partition(".")[0] for root in self.roots}
        left = {name.partition(".")[0] for name, module in new.items() if _compiled(module)} & tops
        while left:
            top = left.pop()
            inside = [module for name, module in new.items() if under(name, (top,))]
            if top not in _SHARED and not any(_connects(module) for module in inside):
                _SHARED.add(top)
                left |= _used_by(inside) & tops

    def _take(self, name: str, module: Any) -> None:
        if name.partition(".")[0] in _SHARED and not under(name, self.roots):
            return
        if name not in self.modules and module is not None and not _once(module):
            self.modules[name] = module


def stand_ins(modules: Mapping[str, types.ModuleType]) -> list[StubModule]:
    return [module for module in modules.values() if isinstance(module, StubModule)]


def _once(module: types.ModuleType) -> bool:
    """A module of C, or of no file: importing it twice is not safe."""
    spec = getattr(module, "__spec__", None)
    return getattr(spec, "origin", None) in ("built-in", "frozen") or _compiled(module)


def _used_by(modules: Iterable[Any]) -> set[str]:
    """The packages whose modules, classes and functions these have imported."""
    return set().union(*(_uses(vars(module)) for module in modules))


@remembered
def _uses(space: Mapping[str, Any]) -> frozenset[str]:
    names = [
        value.__name__
        if issubclass(type(value), types.ModuleType)
        else getattr(value, "__module__", None)
        for value in space.values()
    ]
    return frozenset(name.partition(".")[0] for name in names if isinstance(name, str))


def _compiled(module: Any) -> bool:
    """A module of C that was loaded from a file."""
    origin = getattr(getattr(module, "__spec__", None), "origin", None) or ""
    return origin.endswith(_SUFFIXES)


def _connects(module: Any) -> bool:
    """Does a module use sockets?  Then each node needs a copy."""
    return _has_sockets(getattr(module, "__dict__", {}))


@remembered
def _has_sockets(space: Mapping[str, Any]) -> bool:
    return any(  # `isinstance` would wake lazy proxies, such as Django's settings
        issubclass(type(value), types.ModuleType) and value.__name__ in _NETWORK
        for value in space.values()
    )


def _will_connect(package: Any, loaded: Iterable[Any]) -> bool:
    """Does a package load its parts when they are first asked for, and does one of them use sockets?"""
    later = any(_loads_later(getattr(module, "__dict__", {})) for module in loaded)
    return later and any(map(_imports_network, getattr(package, "__path__", ())))


@remembered
def _loads_later(space: Mapping[str, Any]) -> bool:
    return any(value is _REAL[1] or value is _import_module for value in space.values())


@cache
def _imports_network(folder: str) -> bool:
    files = sorted(Path(folder).rglob("*.py"))
    return any(_IMPORT.search(file.read_bytes()) for file in files)


def _connecting(loaded: Mapping[str, Any]) -> set[str]:
    """The installed packages that are imported already, as by the file of the target, and use sockets, or
    others that do."""
    packages: dict[str, list[Any]] = {}
    for name, module in loaded.items():
        if (getattr(module, "__file__", None) or "").startswith(_INSTALLED):
            packages.setdefault(name.partition(".")[0], []).append(module)
    found = {
        top
        for top, inside in packages.items()
        if any(map(_connects, inside)) or _will_connect(loaded.get(top), inside)
    }
    uses = {
        top: _used_by(inside)
        for top, inside in packages.items()
        if top not in found and not any(map(_compiled, inside))  # which exist once
    }
    while new := {top for top, used in uses.items() if top not in found and used & found}:
        found |= new
    return found


def let_go(place: ModuleSwitch) -> None:
    """Between runs: collect what those that are over left, when there is enough; nothing of it counts."""
    if should_collect_garbage():
        with place.inside(), SilentFinalizers():
            CURRENT.dying = True
            try:
                sweep()
            finally:
                CURRENT.dying = False
