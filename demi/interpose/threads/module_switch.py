"""Give each node its own copy of its modules, visible only while its code runs.

Compiled modules exist once per process. A node's own modules are a dict that is laid over `sys.modules`
and removed again. For a program that never looks at `sys.modules` while it runs, it is enough to answer
its imports from that dict. `program.py` imports the program.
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
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import repeat
from pathlib import Path
from typing import Any

from demi.interpose.python.call_sites import is_under
from demi.interpose.python.output import route_streams
from demi.interpose.python.patching import StubModule
from demi.interpose.python.process_setup import SilentFinalizers, should_collect_garbage, sweep
from demi.interpose.python.sandbox import EscapeGuard, pop, push
from demi.interpose.threads.host import CURRENT, Task, ThreadHost
from demi.interpose.threads.import_races import is_racing_import, package_of
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.output import CapturedOutput
from demi.interpose.threads.program_state import Finalizers

# Of C, above nothing that is intercepted: the Python form is used.
ABSENT = ("_queue", "_uuid", "_asyncio")
_NETWORK = ("socket", "select", "selectors", "asyncio")  # `_socket` has a type that others import
_IMPORT = re.compile(f"^(?:\ufeff)?(import|from) ({'|'.join(_NETWORK)})\\b".encode(), re.MULTILINE)
_INSTALLED = tuple(sysconfig.get_path(name) for name in ("purelib", "platlib"))
_SUFFIXES = tuple(importlib.machinery.EXTENSION_SUFFIXES)
_SHARED: set[str] = set()
"""Packages with compiled parts (such as numpy) and their dependencies.

They cannot be loaded twice, so all nodes share one copy.
"""
Modules = dict[str, types.ModuleType]
_exhaust = deque[Any](maxlen=0).extend
_REAL: tuple[Callable[..., Any], ...] = (
    builtins.__import__,
    importlib.import_module,
    builtins.__build_class__,
)


def _import(
    name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0
) -> Any:
    """Replace `__import__`, so that a running node imports from its own modules."""
    host = CURRENT.inside
    if host is None or CURRENT.task is None or is_racing_import(package_of(name, globals, level)):
        return _REAL[0](name, globals, locals, fromlist, level)
    if not host.modules.always:
        return host.modules.import_statement(name, globals, locals, fromlist, level)
    module = None if level else sys.modules.get(name)
    # `from package import name` may load a module, although the package is there.
    if module is not None and (
        not fromlist or getattr(module, "__dict__", {}).keys() >= {*fromlist}
    ):
        return _REAL[0](name, globals, locals, fromlist, level)
    with host.modules.loading():
        return _REAL[0](name, globals, locals, fromlist, level)


def _import_module(name: str, package: str | None = None) -> Any:
    """Replace `importlib.import_module`, so that a running node imports from its own modules."""
    host = CURRENT.inside
    if host is None or is_racing_import(
        package_of(name, {"__package__": package}, name[:1] == ".")
    ):
        return _REAL[1](name, package)
    with host.modules.placed(), host.modules.loading():
        return _REAL[1](name, package)


def _build_class(*args: Any, **kwargs: Any) -> Any:
    """Replace `__build_class__`, so that the finalizers of a node's classes are intercepted."""
    made = _REAL[2](*args, **kwargs)
    if CURRENT.inside is not None:
        CURRENT.inside.modules.finalizers.wrap_class(made)
    return made


def _install() -> None:
    """Install the import hooks, which behave like the originals when no node is running."""
    vars(builtins)["__import__"], vars(builtins)["__build_class__"] = _import, _build_class
    vars(importlib)["import_module"] = _import_module
    if _WATCHER not in sys.meta_path:
        sys.meta_path.insert(0, _WATCHER)


class _ImportWatcher:
    """An import finder that finds nothing, but tells the running node that it is about to load a module."""

    def find_spec(self, name: str, path: object, target: object = None) -> None:
        """Pass on the name of a module that is not in `sys.modules`."""
        if CURRENT.inside is not None:
            CURRENT.inside.modules.before_import(name)


_WATCHER: Any = _ImportWatcher()


class ModuleSwitch:
    """Switches a node's own modules into `sys.modules` while its code runs.

    Attributes:
        modules: The node's modules by name, including the replaced standard modules.
        roots: The packages of which each node has its own copy.
        output: Captures what the node writes to its standard streams.
        always: Whether the modules are in `sys.modules` whenever the node runs, or only during imports.
        is_loading: Whether a thread is importing a module.
        loaded: Called after each import in a run, with the modules that are new.
        will_load: Called before a run tries for the first time to import some module.
    """

    def __init__(
        self,
        kernel: Kernel,
        host: ThreadHost,
        guard: EscapeGuard,
        modules: Modules,
        path: Sequence[str],
        roots: Sequence[str],
    ) -> None:
        """Attach this switch to `host`, install the import hooks and start capturing output. `path` lists
        the folders to add to `sys.path`, and `guard` refuses real resources.
        """
        self.kernel = kernel
        self.host = host
        self.guard = guard
        self.modules = modules
        self._path = path
        self.roots = roots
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
        self.is_loading = False
        self._loader: Task | None = None  # the thread that has last set `is_loading`
        self.loaded: Callable[[Modules], object] = len
        self.will_load: Callable[[], object] = tuple
        self._attempted: set[str] = set()
        host.streams = self.output.own
        host.modules = self
        _install()
        route_streams()

    # ---- while it runs

    def enter(self) -> None:
        """Make this node the running one; calls may nest."""
        current = CURRENT
        host = self.host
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
        """Undo one call of `enter`, keeping the modules that the node imported meanwhile."""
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
        """Make this node the running one inside the context."""
        self.enter()
        try:
            yield
        finally:
            self.leave()

    @contextlib.contextmanager
    def placed(self) -> Iterator[None]:
        """Keep the node's modules in `sys.modules` inside this context, even for a node that normally has
        them there only during imports.
        """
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
        """Clean up after a thread that will never resume: end its import, and remove the node's modules
        from `sys.modules` if it had put them there.
        """
        if self.is_loading and self._loader is task:
            self.is_loading = False
        if self._placing is task:
            self._take_away()
            self._placing = None

    def aside(self) -> Callable[[], None]:
        """Hide the running node's modules, and return the function that puts them back."""
        if not self.always and self._placing is None:
            return lambda: None
        self._take_away()
        return self._put

    # ---- imports while it runs

    def import_statement(
        self, name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0
    ) -> Any:
        """Implement `__import__` for a node whose modules are not permanently in `sys.modules`."""
        if not level and "." not in name:
            module = self.modules.get(name)
            if module is None and name in self._before and name not in self._real:
                module = sys.modules.get(name)  # one that everybody shares
            if module is not None and not (fromlist and hasattr(module, "__path__")):
                return module
        with self.placed(), self.loading():
            return _REAL[0](name, globals, locals, fromlist, level)

    def before_import(self, name: str) -> None:
        """Call `will_load` if a thread looks for a module that none has looked for before."""
        if self.is_loading and name not in self._attempted:
            self._attempted.add(name)
            self.will_load()

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        """Suspend preemption during an import inside this context, and do not count the import's
        statements and lock operations as preemption points.

        Only the first run imports a module, and all runs must count the same and see it in the same
        state.
        """
        if self.is_loading or CURRENT.task is None:
            yield
            return
        current = CURRENT
        host = self.host
        step = len(self.host.past)
        before = current.locks, current.stopping, host.statements, host.stop
        current.stopping = None
        host.stop = 0
        self.is_loading = True
        watching, current.watching, self._loader = current.watching, None, current.task
        known = set(sys.modules)  # with those that are being loaded
        try:
            yield
        finally:
            self.is_loading = False
            new = {}
            if len(sys.modules) != len(known):  # Most import statements load nothing.
                self._adopt()
                new = {name: module for name, module in self.modules.items() if name not in known}
            self.loaded(new)
            if len(host.past) == step:  # else the thread has waited, and others had their turn
                current.locks, current.stopping, host.statements, host.stop = before
                current.watching = watching

    # ---- in `sys.modules`

    def _put(self) -> None:
        """Put the node's modules into `sys.modules` and its folders into `sys.path`."""
        sys.path[:0] = self._path
        _exhaust(map(sys.modules.pop, self._hidden, repeat(None)))
        sys.modules.update(self.modules)
        self._known = len(sys.modules)

    def _take_away(self) -> None:
        """Undo `_put`, adopting any modules that were imported meanwhile."""
        del sys.path[: len(self._path)]
        if len(sys.modules) != self._known:
            self._adopt()
        modules = sys.modules
        _exhaust(map(modules.pop, self._gone, repeat(None)))
        modules.update(self._real)

    def clear(self, before: Mapping[str, Any], again: Sequence[str]) -> None:
        """Remove from `sys.modules` the modules that the program must import afresh.

        Args:
            before: The contents of `sys.modules` beforehand.
            again: The root packages to import afresh.
        """
        self._before = frozenset(before)
        packages = _connecting(before)
        tops = packages.union(root.partition(".")[0] for root in again)
        for name, module in before.items():
            top = name.partition(".")[0]
            if top in tops and (top in packages or is_under(name, again)):
                self._real[name] = module
                del sys.modules[name]
        for name in (*self.modules, *ABSENT):
            if name in before:
                self._real[name] = before[name]
        for name in ABSENT:
            sys.modules[name] = None  # type: ignore[assignment]

    def collect(self) -> None:
        """After the program's import, take all new modules as the node's own, except compiled ones."""
        self._share()
        for name, module in sys.modules.copy().items():
            if name in ABSENT:
                self.modules[name] = module
            elif name not in self._before or name in self._real:
                self._take(name, module)
        self._hide()

    def forget(self, packages: Sequence[str], kept: Collection[str] = ()) -> None:
        """Drop the node's modules of some packages, except those in `kept`, so that it imports them again.
        The node must not be running.
        """
        if packages:
            for name in [name for name in self.modules if name not in kept]:
                if is_under(name, packages):
                    del self.modules[name]
            self._hide()

    def _hide(self) -> None:
        """Recompute which entries of `sys.modules` to remove on entering and on leaving the node."""
        self._hidden = [name for name in self._real if name not in self.modules]
        self._gone = [name for name in self.modules if name not in self._real]

    def _adopt(self) -> None:
        """Take the modules that the program imported while running as the node's own."""
        self._share()
        for name, module in sys.modules.copy().items():
            if (name not in self._before or name in self._real) and name not in self.modules:
                self._take(name, module)
        self._hide()

    def _share(self) -> None:
        """Mark new packages with compiled parts, and their dependencies, as shared by all nodes."""
        new = {
            name: module for name, module in sys.modules.copy().items() if name not in self._before
        }
        tops = {name.partition(".")[0] for name in new} - sys.stdlib_module_names
        tops -= {root.partition(".")[0] for root in self.roots}
        left = {name.partition(".")[0] for name, module in new.items() if _compiled(module)} & tops
        while left:
            top = left.pop()
            inside = [module for name, module in new.items() if is_under(name, (top,))]
            if top not in _SHARED and not any(_connects(module) for module in inside):
                _SHARED.add(top)
                left |= _used_by(inside) & tops

    def _take(self, name: str, module: Any) -> None:
        """Add a module to the node's own, unless all nodes share it."""
        if name.partition(".")[0] in _SHARED and not is_under(name, self.roots):
            return
        if name not in self.modules and module is not None and not _loads_only_once(module):
            self.modules[name] = module


def stand_ins(modules: Mapping[str, types.ModuleType]) -> list[StubModule]:
    """Return the `StubModule` replacements among the modules."""
    return [module for module in modules.values() if isinstance(module, StubModule)]


def pure_packages(names: set[str]) -> set[str]:
    """Return those of some packages that this process has imported, and that have no compiled parts."""
    loaded = [(name.partition(".")[0], module) for name, module in sys.modules.copy().items()]
    compiled = {top for top, module in loaded if top in names and _compiled(module)}
    return (names & sys.modules.keys()) - compiled - _SHARED


def _loads_only_once(module: types.ModuleType) -> bool:
    """Return whether a module is built in, frozen or compiled, and so unsafe to import twice."""
    spec = getattr(module, "__spec__", None)
    return getattr(spec, "origin", None) in ("built-in", "frozen") or _compiled(module)


def _used_by(modules: Iterable[Any]) -> set[str]:
    """Return the top-level packages from which these modules have imported anything."""
    return set().union(*(_uses(vars(module)) for module in modules))


def _uses(space: Mapping[str, Any]) -> frozenset[str]:
    """Return the top-level packages that the values in a module's namespace come from."""
    names = [
        value.__name__
        if issubclass(type(value), types.ModuleType)
        else getattr(value, "__module__", None)
        for value in space.values()
    ]
    return frozenset(name.partition(".")[0] for name in names if isinstance(name, str))


def _compiled(module: Any) -> bool:
    """Return whether a module is a compiled extension."""
    origin = getattr(getattr(module, "__spec__", None), "origin", None) or ""
    return origin.endswith(_SUFFIXES)


def _connects(module: Any) -> bool:
    """Return whether a module uses sockets, in which case each node needs its own copy."""
    return _has_sockets(getattr(module, "__dict__", {}))


def _has_sockets(space: Mapping[str, Any]) -> bool:
    """Return whether a namespace holds a networking module such as `socket` or `asyncio`."""
    return any(  # `isinstance` would wake lazy proxies, such as Django's settings
        issubclass(type(value), types.ModuleType) and value.__name__ in _NETWORK
        for value in space.values()
    )


def _will_connect(package: Any, loaded: Iterable[Any]) -> bool:
    """Return whether a package imports its parts lazily and any of them uses sockets."""
    later = any(_loads_later(getattr(module, "__dict__", {})) for module in loaded)
    return later and any(map(_imports_network, getattr(package, "__path__", ())))


def _loads_later(space: Mapping[str, Any]) -> bool:
    """Return whether a namespace holds `importlib.import_module`, which suggests lazy imports."""
    return any(value is _REAL[1] or value is _import_module for value in space.values())


@cache
def _imports_network(folder: str) -> bool:
    """Return whether any Python file under a folder imports a networking module."""
    files = sorted(Path(folder).rglob("*.py"))
    return any(_IMPORT.search(file.read_bytes()) for file in files)


def _connecting(loaded: Mapping[str, Any]) -> set[str]:
    """Return the installed packages in `loaded` that use sockets, directly or through other packages."""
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
    """Collect the garbage of finished runs if enough has built up, ignoring finalizers' effects."""
    if should_collect_garbage():
        with place.inside(), SilentFinalizers():
            CURRENT.dying = True
            try:
                sweep()
            finally:
                CURRENT.dying = False
