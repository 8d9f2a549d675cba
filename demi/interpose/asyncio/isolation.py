"""What a host does not share with others: its copies of packages, its output, and what it may reach outside.

*Packages*.  A process has its own modules, and `sys.modules` is only a dict: importing with the package
taken out of it makes a second copy, and putting a host's copies back whenever the host runs makes imports
inside functions find the right one.  A copy is made for every start of a host, so where modules are and what
their code is, is looked up once; an import that failed once in a run fails at once from then on.  Works for
pure Python; extension modules keep their state per process.

*Output*.  A hunt runs a program thousands of times, so what it prints and logs is worth reading only beside
the step that printed it.  Handlers of `logging` that were made before keep their stream, so that is replaced
in them as well.  What C code writes past Python is not seen.

*Escapes*.  One ends the run even if the program catches it, so it is noted with the loop as well as raised.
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
from demi.interpose.asyncio.host import HOST, LINE_MAX, Host
from demi.interpose.notices import Notices
from demi.interpose.python import filesystem as files
from demi.interpose.python.call_sites import EscapeError, under
from demi.interpose.python.output import NodeBytes, NodeStream, register_streams
from demi.interpose.python.sandbox import EscapeGuard, reading


class Absent:
    """The last of all finders: what gets here does not exist."""

    def __init__(self) -> None:
        self._first: Any = _Known()
        self._last: Any = self
        sys.meta_path.insert(0, self._first)
        sys.meta_path.append(self._last)

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        """Remember a top-level name that a host asked for."""
        if path is None and HOST.get() is not None and sys.meta_path[-1] is self._last:
            self._first.names.add(name)

    def close(self) -> None:
        """Look again from here on."""
        sys.meta_path.remove(self._first)
        sys.meta_path.remove(self._last)


class _Known:
    """The first of all finders: what is known not to exist is not looked for."""

    def __init__(self) -> None:
        self.names: set[str] = set()

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        """Nothing; raises ModuleNotFoundError for a name that is known."""
        if name in self.names and HOST.get() is not None:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)


class KeptModule(SourceFileLoader):
    """A module whose code is known."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._code: Any = None

    def get_code(self, fullname: str) -> CodeType | None:
        if self._code is None:
            self._code = super().get_code(fullname)
        found: CodeType | None = self._code
        return found


class Finder:
    """Finds modules of the roots where they were found before, for the host of its world that runs.

    A package is rarely imported whole: `app.main` comes when it is asked for, and what a function imports
    when that is called.
    """

    def __init__(self, roots: Sequence[str], kind: type[KeptModule] = KeptModule) -> None:
        self.host: Host | None = None
        self._roots, self._kind = tuple(roots), kind
        self._loaders: dict[str, tuple[KeptModule, list[str] | None]] = {}

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        """A fresh spec; None for what is not of the roots, or not plain Python."""
        if self.host is None or HOST.get() is not self.host:
            return None
        known = self._loaders.get(name)
        if known is None:
            if not under(name, self._roots):
                return None
            found = PathFinder.find_spec(name, path, target)
            if found is None or type(found.loader) is not SourceFileLoader:
                return found
            loader = self._kind(name, found.loader.path)
            known = self._loaders[name] = (loader, found.submodule_search_locations)
        loader, inside = known
        return spec_from_file_location(
            name, loader.path, loader=loader, submodule_search_locations=inside
        )


class Modules:
    """The isolated packages of a world.

    without: hosts that need no copies.  kind: how modules are loaded.  users: modules of the target, which
    should not take from an import what is isolated; notices: are told where they do.
    _host: whose copies are in `sys.modules`, which had `_known` modules then.  _late: the names of those that
    some host imported while it ran.
    """

    def __init__(
        self, roots: Sequence[str], without: Sequence[str], kind: type[KeptModule],
        users: Sequence[str], notices: Notices,
    ) -> None:  # fmt: skip
        self.roots = tuple(roots)
        self._without = without
        self._tops = tuple({root.partition(".")[0]: None for root in roots})
        self._before = self._loaded()
        self._finder: Any = Finder(roots, kind)
        if roots:
            sys.meta_path.insert(0, self._finder)
        self._host: Host | None = None
        self._known = len(sys.modules)
        self._late: set[str] = set()
        notices.add(*self._used_twice(users))

    def _loaded(self) -> dict[str, ModuleType]:
        tops = self._tops
        return {
            name: module
            for name, module in sys.modules.copy().items()
            if name.startswith(tops) and under(name, self.roots)  # there are thousands of others
        }

    def fresh(self, host: Host) -> None:
        """Import the packages once more, for a host that starts; runs in its context.

        Raises TargetError when one is missing.
        """
        if not self.roots or host.name in self._without:
            return
        self._adopt()
        for name in self._loaded():
            del sys.modules[name]
        for root in self.roots:
            imported(root)
        host.modules = dict(self._loaded())
        self._host, self._known = host, len(sys.modules)

    def _adopt(self) -> None:
        """What the last host has imported while it ran is its own."""
        if self._host is None or len(sys.modules) == self._known:
            return
        for name, module in self._loaded().items():
            if name not in self._host.modules:
                self._host.modules[name] = module
                self._late.add(name)

    def enter(self, host: Host) -> None:
        """The host runs: its copies are the ones that an import finds."""
        if not self.roots:
            return
        self._adopt()
        if host is not self._host:
            for name in self._late:
                sys.modules.pop(name, None)
        sys.modules.update(host.modules)
        self._host, self._known = host, len(sys.modules)
        self._finder.host = host

    def _used_twice(self, users: Sequence[str]) -> Iterator[str]:
        """Isolated modules that async functions of the users' modules take from an import at the top."""
        shared = {id(module): name for name, module in self._before.items()}
        for user in filter(sys.modules.get, users if shared else ()):
            known = vars(sys.modules[user])
            codes = [one.__code__ for one in known.values() if iscoroutinefunction(one)]
            used = {name for code in codes for name in code.co_names}
            for name in sorted(used & known.keys()):
                if found := shared.get(id(known[name])):
                    yield (
                        f"{found} is loaded twice: {Path(known['__file__']).name} imports it at its top, and"
                        f" isolate gives each node a copy of its own; {OWN_COPY.format(found)}"
                    )

    def mixed(self, host: Host, error: BaseException) -> TargetError | None:
        """The mistake behind an error in which both copies of a package have met.

        Their classes have the same names and are not the same, as in "Plugin is not a subclass of Plugin".
        """
        self._adopt()
        shared = {id(vars(module)): name for name, module in self._before.items()}
        entry, where, before = "", "", None
        met = _is_of(host, error)
        for frame, line in walk_tb(error.__traceback__) if shared and host.modules else ():
            if name := shared.get(id(frame.f_globals)):
                if not entry:
                    entry, where = name, line_of(*before) if before else ""
                met = met or any(_is_of(host, value) for value in frame.f_locals.values())
            before = frame.f_code.co_filename, line
        if not entry or not met:
            return None
        return TargetError(
            f"{entry} is loaded twice, by an import at the top and by isolate, and its two copies met:"
            f" {type(error).__name__}: {error}",
            where=where,
            remedy=OWN_COPY.format(entry),
        )

    def close(self) -> None:
        """What was loaded before is loaded again."""
        if self.roots:
            sys.meta_path.remove(self._finder)
        for name in self._loaded():
            del sys.modules[name]
        sys.modules.update(self._before)


OWN_COPY = (
    "take host.module({0!r}) in the functions of nodes and inputs instead of the import, or leave it out of"
    " isolate"
)


def _is_of(host: Host, value: object) -> bool:
    """Is it a module, a class or an object of the host's own copies?"""
    if isinstance(value, ModuleType):
        return host.modules.get(value.__name__) is value
    kind = value if isinstance(value, type) else type(value)
    module = host.modules.get(kind.__module__)
    return module is not None and vars(module).get(kind.__name__) is kind


def imported(name: str) -> Any:
    """Import by name.  Raises TargetError that says what to install."""
    try:
        return importlib.import_module(name)
    except ImportError as error:
        missing = getattr(error, "name", None) or name
        raise TargetError(
            f"{name} cannot be imported: {error}", remedy=f"pip install {missing.split('.')[0]}"
        ) from error


def function(host: Host, place: str) -> Any:
    """`module:function` in the host's own copy of the module, or the shared one."""
    module, _, attribute = place.partition(":")
    found = host.modules.get(module)
    if found is None:
        found = imported(module)
    main = getattr(found, attribute, None)
    if not callable(main):
        raise TargetError(f"{module} has no function {attribute!r}", where=place)
    return main


def _receive_output(text: str) -> None:
    if (host := HOST.get()) is not None:
        host.says(text)


_STREAMS = NodeStream("stdout", _receive_output), NodeStream("stderr", _receive_output)


def _terminal(descriptor: int) -> NodeBytes | None:
    return NodeBytes(_STREAMS[0]) if descriptor in (1, 2) and HOST.get() is not None else None


register_streams(lambda: None if HOST.get() is None else _STREAMS)
files.register_descriptors(_terminal)


class HostGuard(EscapeGuard):
    """kinds: real things that may be reached; told of by `notices`, and in the step that did."""

    def __init__(self, kinds: Iterable[str], notices: Notices) -> None:
        super().__init__(reading, kinds, notices)

    def refuse(self, kind: str, what: str, remedy: str = "") -> str:
        told = super().refuse(kind, what, remedy)
        host = HOST.get()
        if host is not None:
            host.note(told)
        return told

    def note(self, error: EscapeError) -> None:
        super().note(error)
        host = HOST.get()
        if host is not None:
            host.loop.refusals.append(error)


class Logs(logging.Handler):
    """What hosts log, from warnings on, becomes lines of their steps and goes nowhere else."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._root = logging.getLogger()
        self._root.addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        host = HOST.get()
        if host is not None and not host.loop.dead:
            host.note(f"{record.name}: {record.getMessage()}"[:LINE_MAX])

    def close(self) -> None:
        self._root.removeHandler(self)
        super().close()
