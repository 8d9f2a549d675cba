"""Keep hosts apart: each has its own copies of packages, its own output, and no access to the
outside.

Importing a package after removing it from `sys.modules` makes a second copy. A host's copies are put
back whenever it runs, so imports inside functions find the right ones. Since every start of a host
makes new copies, module locations and code are cached, and so are failed imports. This works for pure
Python only: extension modules keep their state per process.

What a host prints and logs becomes part of its step. An escape ends the run even if the program
catches the error.
"""

from __future__ import annotations

import importlib
import logging
import sys
from collections.abc import Iterable, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import spec_from_file_location
from inspect import iscoroutinefunction
from pathlib import Path
from traceback import walk_tb
from types import CodeType, ModuleType
from typing import Any

from demi.core.errors import TargetError, line_of
from demi.interpose.asyncio.host import HOST, IS_NOTED, LINE_MAX, Host
from demi.interpose.notices import Notices
from demi.interpose.python import filesystem as files
from demi.interpose.python.call_sites import EscapeError, is_under
from demi.interpose.python.output import NodeBytes, NodeStream, register_streams
from demi.interpose.python.sandbox import EscapeGuard, reading


class Absent:
    """The last import finder, which records the modules that do not exist."""

    def __init__(self) -> None:
        """Install this finder at the end of `sys.meta_path`, and a `_KnownMissing` finder at its start."""
        self._first: Any = _KnownMissing()
        self._last: Any = self
        sys.meta_path.insert(0, self._first)
        sys.meta_path.append(self._last)

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """Record a top-level name that a host has tried to import in vain."""
        if path is None and HOST.get() is not None and sys.meta_path[-1] is self._last:
            self._first.names.add(name)

    def close(self) -> None:
        """Remove this finder and its `_KnownMissing` companion from `sys.meta_path`."""
        sys.meta_path.remove(self._first)
        sys.meta_path.remove(self._last)


class _KnownMissing:
    """The first import finder, which fails at once for modules that are known not to exist."""

    def __init__(self) -> None:
        self.names: set[str] = set()

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """Raise ModuleNotFoundError for the import of a name that is known to be missing."""
        # A program that only asks, with `importlib.util.find_spec`, expects None.
        is_known = name in self.names and HOST.get() is not None
        if is_known and sys._getframe(2).f_code.co_name != "find_spec":
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)


class KeptModule(SourceFileLoader):
    """A loader that compiles its module only once."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._code: Any = None

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the module's code object, compiling it only the first time."""
        if self._code is None:
            self._code = super().get_code(fullname)
        found: CodeType | None = self._code
        return found


class Finder:
    """Finds the modules of isolated packages for the running host, at their cached locations.

    It stays installed because packages import their submodules at any time.
    """

    def __init__(self, roots: Sequence[str], kind: type[KeptModule] = KeptModule) -> None:
        self.host: Host | None = None
        self._roots = tuple(roots)
        self._kind = kind
        self._loaders: dict[str, tuple[KeptModule, list[str] | None]] = {}

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        """Return a new spec, or None for a module outside the isolated packages."""
        if self.host is None or HOST.get() is not self.host:
            return None
        known = self._loaders.get(name)
        if known is None:
            if not is_under(name, self._roots):
                return None
            found = PathFinder.find_spec(name, path, target)
            if found is None or type(found.loader) is not SourceFileLoader:
                return found
            loader = self._kind(name, found.loader.path)
            known = self._loaders[name] = (loader, found.submodule_search_locations)
        loader, inside = known
        typed: Any = loader  # The type stubs still demand `load_module`, which loaders have lost.
        return spec_from_file_location(
            name, loader.path, loader=typed, submodule_search_locations=inside
        )


class Modules:
    """Gives each host its own imported copy of selected packages, so that hosts share no module-level
    state.

    Args:
        roots: The packages of which each host has its own copy.
        without: The hosts that need no copies.
        kind: The loader of their modules.
        users: The target's own modules, which should not import isolated packages at their top.
        notices: Receives a warning if they do.
    """

    def __init__(
        self,
        roots: Sequence[str],
        without: Sequence[str],
        kind: type[KeptModule],
        users: Sequence[str],
        notices: Notices,
    ) -> None:
        """Install the import finder for the isolated packages, and warn if the target also uses a shared
        copy of one.
        """
        self.roots = tuple(roots)
        self._without = without
        self._tops = tuple({root.partition(".")[0]: None for root in roots})
        self._before = self._loaded()
        self._finder: Any = Finder(roots, kind)
        if roots:
            sys.meta_path.insert(0, self._finder)
        self._host: Host | None = None
        self._known = len(sys.modules)
        self._imported_late: set[str] = set()
        notices.add(*self._used_twice(users))

    def _loaded(self) -> dict[str, ModuleType]:
        """Return the currently loaded modules of the isolated packages."""
        tops = self._tops
        return {
            name: module
            for name, module in sys.modules.copy().items()
            if name.startswith(tops) and is_under(name, self.roots)  # there are thousands of others
        }

    def fresh(self, host: Host) -> None:
        """Import the packages anew for a starting host. Raise TargetError if one is missing."""
        if not self.roots or host.name in self._without:
            return
        self._adopt()
        for name in self._loaded():
            del sys.modules[name]
        for root in self.roots:
            imported(root)
        host.modules = dict(self._loaded())
        self._host = host
        self._known = len(sys.modules)

    def _adopt(self) -> None:
        """Assign the modules that were imported during the last step to the host that ran."""
        if self._host is None or len(sys.modules) == self._known:
            return
        for name, module in self._loaded().items():
            if name not in self._host.modules:
                self._host.modules[name] = module
                self._imported_late.add(name)

    def enter(self, host: Host) -> None:
        """Make a host's copies the ones that imports find."""
        if not self.roots:
            return
        self._adopt()
        if host is not self._host:
            for name in self._imported_late:
                sys.modules.pop(name, None)
        sys.modules.update(host.modules)
        self._host = host
        self._known = len(sys.modules)
        self._finder.host = host

    def _used_twice(self, users: Sequence[str]) -> Iterator[str]:
        """Yield a warning for each isolated module that a coroutine in one of the modules `users` reaches
        through a top-level import, and so bypasses the host's own copy.
        """
        shared = {id(module): name for name, module in self._before.items()}
        for user in filter(sys.modules.get, users if shared else ()):
            known = vars(sys.modules[user])
            codes = [value.__code__ for value in known.values() if iscoroutinefunction(value)]
            used = {name for code in codes for name in code.co_names}
            for name in sorted(used & known.keys()):
                if found := shared.get(id(known[name])):
                    yield (
                        f"{found} is loaded twice: {Path(known['__file__']).name} imports it at its top, and"
                        f" isolate gives each node a copy of its own; {_USE_OWN_COPY.format(found)}"
                    )

    def mixed(self, host: Host, error: BaseException) -> TargetError | None:
        """Return an explanatory TargetError if `error` arose from mixing objects of a host's own copy of
        a package with the shared copy, or else None.

        The copies have distinct classes of equal names, as in "Plugin is not a subclass of Plugin".
        """
        self._adopt()
        shared = {id(vars(module)): name for name, module in self._before.items()}
        entry = ""
        where = ""
        before = None
        met = _belongs_to(host, error)
        for frame, line in walk_tb(error.__traceback__) if shared and host.modules else ():
            if name := shared.get(id(frame.f_globals)):
                if not entry:
                    entry = name
                    where = line_of(*before) if before else ""
                met = met or any(_belongs_to(host, value) for value in frame.f_locals.values())
            before = frame.f_code.co_filename, line
        if not entry or not met:
            return None
        return TargetError(
            f"{entry} is loaded twice, by the target file's own import and once more for the node"
            f" (isolate), and objects of the two copies were mixed: {type(error).__name__}: {error}",
            where=where,
            remedy=_USE_OWN_COPY.format(entry),
        )

    def close(self) -> None:
        """Restore the modules that were loaded before the world was created."""
        if self.roots:
            sys.meta_path.remove(self._finder)
        for name in self._loaded():
            del sys.modules[name]
        sys.modules.update(self._before)


_USE_OWN_COPY = (
    "in nodes and inputs, use host.module({0!r}) instead of the import, or remove the "
    "package from isolate"
)


def _belongs_to(host: Host, value: object) -> bool:
    """Return whether a value is a module, class or object of a host's own copies."""
    if isinstance(value, ModuleType):
        return host.modules.get(value.__name__) is value
    kind = value if isinstance(value, type) else type(value)
    module = host.modules.get(kind.__module__)
    return module is not None and vars(module).get(kind.__name__) is kind


def imported(name: str) -> Any:
    """Import a module by name. Raise a TargetError that says what to install."""
    try:
        return importlib.import_module(name)
    except ImportError as error:
        missing = getattr(error, "name", None) or name
        raise TargetError(
            f"{name} cannot be imported: {error}", remedy=f"pip install {missing.split('.')[0]}"
        ) from error


def function(host: Host, place: str) -> Any:
    """Return `module:function` from the host's own copy of the module, or from the shared one."""
    module, _, attribute = place.partition(":")
    found = host.modules.get(module)
    if found is None:
        found = imported(module)
    main = getattr(found, attribute, None)
    if not callable(main):
        raise TargetError(f"{module} has no function {attribute!r}", where=place)
    return main


def _receive_output(text: str) -> None:
    """Add text written to stdout or stderr to the running host's log."""
    if (host := HOST.get()) is not None:
        host.says(text)


_STREAMS = NodeStream("stdout", _receive_output), NodeStream("stderr", _receive_output)


def _terminal(descriptor: int) -> NodeBytes | None:
    """Return the stream that stands for descriptor 1 or 2 while a host runs, or else None."""
    return NodeBytes(_STREAMS[0]) if descriptor in (1, 2) and HOST.get() is not None else None


register_streams(lambda: None if HOST.get() is None else _STREAMS)
files.register_descriptors(_terminal)


class HostGuard(EscapeGuard):
    """Stops asyncio hosts from using real resources such as sockets or subprocesses. Uses of the allowed
    `kinds` are reported as notices and in the host's log instead.
    """

    def __init__(self, kinds: Iterable[str], notices: Notices) -> None:
        super().__init__(reading, kinds, notices)

    def refuse(self, kind: str, what: str, remedy: str = "") -> str:
        """Refuse an escape from the simulation or, if it is allowed, note it in the host's log."""
        notice = super().refuse(kind, what, remedy)
        host = HOST.get()
        if host is not None:
            host.note(notice)
        return notice

    def note(self, error: EscapeError) -> None:
        """Record an escape, so that it ends the run even if the program catches it."""
        super().note(error)
        host = HOST.get()
        if host is not None:
            host.loop.refusals.append(error)


class Logs(logging.Handler):
    """Turns what hosts log, from warnings upwards, into lines of their steps."""

    def __init__(self) -> None:
        """Attach this handler to the root logger, at the level WARNING."""
        super().__init__(logging.WARNING)
        self._root = logging.getLogger()
        self._root.addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        """Add a log record to the running host's step."""
        host = HOST.get()
        if host is None or host.loop.dead or hasattr(record, IS_NOTED):
            return
        line = f"{record.name}: {record.getMessage()}"[:LINE_MAX]
        error = record.exc_info[1] if record.exc_info else None
        if error is not None:
            line = line.rstrip() + f": {type(error).__name__}: {error}"[:LINE_MAX]
        host.note(line)

    def close(self) -> None:
        """Detach this handler from the root logger."""
        self._root.removeHandler(self)
        super().close()
