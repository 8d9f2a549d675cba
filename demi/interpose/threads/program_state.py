"""What a program keeps: the contents of modules and classes, put back between runs; and objects to be
finalized.

*Modules*.  Importing takes a hundred milliseconds and most of it never changes, so a fresh process is the
same modules with the *contents* of their dicts, lists, sets, classes and module-level objects put back as
they were after the import.  In place: whoever holds a container sees it as it was.  What never changed so
far is compared in one pass over live views, the rest one by one.  Reached are module globals, classes of the
program, instances and plain containers, to any depth.  Not here: closures, caches in C, methods replaced
while running; members of an enumeration are constants.

*Finalizers*.  The collector calls `__del__` in the middle of its own work, where a thread must not be
switched, and at moments that depend on how much was allocated; so a `__del__` that it calls only keeps the
object, and the method runs afterwards as any other code of the node, which may send and wait.  The automatic
collector is off while worlds are open.  Where a program defines a `__del__`, garbage is collected at the end
of each step, otherwise between runs only.  An object whose last reference goes is finalized at once, in the
thread that dropped it.  Not here: callbacks of weak references and `finally` of abandoned generators: the
collector runs them itself, and they may not wait.
"""

from __future__ import annotations

import ctypes
import functools
import gc
import io
import itertools
import sys
import types
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from enum import Enum, EnumMeta
from operator import attrgetter, ne
from types import FunctionType
from typing import Any

from demi.interpose.python.dict_cache import version_of, versioned
from demi.interpose.python.locks import Local, storage_of
from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.stdlib.threading import Lock, RLock

_SKIP = (types.FunctionType, types.BuiltinFunctionType, types.MethodType, types.CodeType, property,
         staticmethod, classmethod, str, bytes, int, float, bool, type(None), complex,
         Enum, EnumMeta)  # fmt: skip
_CODE = (types.FunctionType, types.BuiltinFunctionType, property, staticmethod, classmethod,
         types.WrapperDescriptorType, types.MemberDescriptorType, types.GetSetDescriptorType)  # fmt: skip
_version: Any = attrgetter("value")
_DICTS = (dict, OrderedDict, defaultdict)
_HIDDEN = {
    "__builtins__",
    "__dict__",
    "__weakref__",
    "__doc__",
    "__loader__",
    "__spec__",
    "__cached__",
}


class Snapshot:
    """The state of modules now; `restore` goes back to it."""

    def __init__(self, modules: Mapping[str, types.ModuleType]) -> None:
        self._names = frozenset(modules)
        self._seen: dict[int, Any] = {}
        self._kept: list[_Dict | _Class] = []
        self._busy: list[_Dict | _Class] = []
        self._lists: list[Any] = []  # sets and deques too
        self._contents: list[Any] = []
        self._locks: list[tuple[Any, Any]] = []
        self._buffers: list[
            tuple[Any, str | bytes, int]
        ] = []  # in-memory files, with their position
        todo: list[Any] = list(modules.values())
        while todo:
            thing = todo.pop()
            if id(thing) not in self._seen and not issubclass(type(thing), _SKIP):
                self._seen[id(thing)] = thing  # kept, so that its id stays taken
                todo.extend(self._parts(thing))
        self._quiet = _Quiet(self._kept)

    def _parts(self, thing: Any) -> Any:
        """What is in a thing; asks for its type, since a proxy has the class of something else."""
        kind = type(thing)
        if issubclass(kind, types.ModuleType):
            known = getattr(thing, "__name__", "") in self._names
            return self._dict(vars(thing), False) if known else ()
        if kind in _DICTS:
            return self._dict(thing, True)
        if kind in (list, set, deque):
            self._lists.append(thing)
            self._contents.append(kind(thing))
            return list(thing)
        if kind in (tuple, frozenset):
            return thing
        if kind in (io.StringIO, io.BytesIO) and not thing.closed:
            self._buffers.append((thing, thing.getvalue(), thing.tell()))
            return ()
        if issubclass(kind, Local):
            return (storage_of(thing),)
        if kind in (Lock, RLock):
            self._locks.append((thing, thing.save()))
            return ()
        if issubclass(kind, type):
            if getattr(thing, "__module__", "") not in self._names:
                return ()
            own = {key: value for key, value in vars(thing).items() if key not in _HIDDEN}
            state = {key: value for key, value in own.items() if not isinstance(value, _CODE)}
            self._kept.append(_Class(thing, state, frozenset(own)))
            return state.values()
        try:
            fields = getattr(thing, "__dict__", None)
        except Exception:  # a proxy for something that is not there yet
            return ()
        return self._dict(fields, False) if type(fields) is dict else ()

    def _dict(self, found: dict[Any, Any], keys: bool) -> list[Any]:
        saved = dict(found)
        self._kept.append(_Dict(found, saved, keys))
        return [value for key, value in saved.items() if key not in _HIDDEN]

    def restore(self) -> None:
        """Put everything back."""
        for lock, saved in self._locks:
            lock.load(saved)
        for buffer, contents, position in self._buffers:
            if buffer.closed or buffer.getvalue() != contents:
                buffer.__init__(contents)  # Unlike `truncate`, this also opens it again.
            buffer.seek(position)
        for kept in self._busy:
            if not kept.shown.same():
                kept.restore()
        changed = [kept for kept in self._quiet.suspects() if not kept.shown.same()]
        if changed:
            for kept in changed:
                kept.restore()
            self._busy += changed
            self._quiet = _Quiet([kept for kept in self._quiet.all if kept not in changed])
        if self._lists != self._contents:
            for thing, contents in zip(self._lists, self._contents, strict=True):
                if thing != contents:
                    thing.clear()
                    (thing.update if isinstance(thing, set) else thing.extend)(contents)

    def rewind(self, modules: Mapping[str, types.ModuleType]) -> None:
        """Start the counters of threads again: they are functions of C objects."""
        threading = modules.get("threading")
        if threading is not None and "_counter" in vars(threading):
            first = itertools.count(1).__next__
            vars(threading)["_counter"] = first


class _Quiet:
    """Containers that never changed so far, and which of them may have changed now.

    Where the interpreter counts the versions of dicts (PEP 509: up to Python 3.11), one with the same version
    is what it was, and nothing in it is looked at, which is most of what a look costs.
    """

    __slots__ = ("_cells", "_counted", "_others", "_seen", "_shown", "all")

    def __init__(self, kept: Sequence[_Dict | _Class]) -> None:
        self.all = kept
        self._counted = [one for one in kept if versioned(one.found)]
        self._cells = [version_of(one.found) for one in self._counted]
        self._seen = list(map(_version, self._cells))
        self._others = [one for one in kept if not versioned(one.found)]
        self._shown = _Shown([view for one in self._others for view in one.live])

    def suspects(self) -> list[_Dict | _Class]:
        """Those that may have changed since the last time."""
        found: list[_Dict | _Class] = []
        now = list(map(_version, self._cells))
        if now != self._seen:
            found = list(itertools.compress(self._counted, map(ne, self._seen, now)))
            self._seen = now
        return found if self._shown.same() else [*found, *self._others]


class _Shown:
    """Live views of containers, and what they showed: same objects in the same places?"""

    __slots__ = ("_contents", "_places", "_sizes", "_views")

    def __init__(self, views: Sequence[Any]) -> None:
        self._views = views
        self._sizes = list(map(len, views))
        self._contents = tuple(itertools.chain.from_iterable(views))  # so that places stay taken
        self._places = _places(self._contents)

    def same(self) -> bool:
        """Has nothing changed?"""
        return (
            list(map(len, self._views)) == self._sizes
            and _places(tuple(itertools.chain.from_iterable(self._views))) == self._places
        )


def _places(things: tuple[Any, ...]) -> bytes:
    """The identities of many things at once: a tuple in memory is their addresses, one after another."""
    return ctypes.string_at(id(things) + tuple.__basicsize__, len(things) * tuple.__itemsize__)


class _Dict:
    """A dict and what it held.  keys: they may change while the values are the same."""

    __slots__ = ("_saved", "found", "live", "shown")

    def __init__(self, found: dict[Any, Any], saved: dict[Any, Any], keys: bool) -> None:
        self.found, self._saved = found, saved
        self.live: tuple[Any, ...] = (found.values(), found.keys()) if keys else (found.values(),)
        self.shown = _Shown(self.live)

    def restore(self) -> None:
        """Put the contents back."""
        self.found.clear()
        self.found.update(self._saved)


class _Class:
    """A class and what it was.  state: its fields that are no code.  names: all fields."""

    __slots__ = ("_names", "_owner", "_size", "_state", "found", "live", "shown")

    def __init__(self, owner: type, state: dict[str, Any], names: frozenset[str]) -> None:
        self._owner, self._state, self._names = owner, state, names
        self._size = len(vars(owner))
        self.live = (vars(owner).values(),)
        self.found: dict[Any, Any] = gc.get_referents(vars(owner))[0]  # behind the proxy
        self.shown = _Shown(self.live)

    def restore(self) -> None:
        """Put the fields back, and take away what was added."""
        fields = vars(self._owner)
        for key, value in self._state.items():
            if fields.get(key) is not value:
                setattr(self._owner, key, value)
        if len(fields) != self._size:
            for key in [key for key in fields if key not in self._names and key not in _HIDDEN]:
                delattr(self._owner, key)


class Finalizers:
    """Those of one node's program.  exist: a class of it, not of the standard library, defines one."""

    __slots__ = ("_found", "exist")

    def __init__(self) -> None:
        self.exist = False
        self._found: list[tuple[Callable[[Any], Any], Any]] = []

    def look(self, made: Any) -> None:
        """The program has defined a class."""
        own = vars(made).get("__del__") if isinstance(made, type) else None
        if type(own) is FunctionType:
            made.__del__ = self._later(own)
            top = made.__module__.partition(".")[0]
            self.exist = self.exist or top not in sys.stdlib_module_names

    def _later(self, plain: Callable[[Any], Any]) -> Callable[[Any], None]:
        @functools.wraps(plain)
        def finalize(thing: Any) -> None:
            if CURRENT.dying or CURRENT.host is None:
                return  # its process is over
            if collecting:
                self._found.append((plain, thing))
            else:
                _call(plain, thing)

        return finalize

    def collect(self) -> bool:
        """Find the garbage of a step; True: `run` has something to do."""
        kept, sys.unraisablehook = sys.unraisablehook, _ignored
        try:
            gc.collect()
        finally:
            sys.unraisablehook = kept
        return bool(self._found)

    def run(self) -> None:
        """Call the finalizers of what was found, in a thread of the node."""
        found, self._found = self._found, []
        for plain, thing in found:
            _call(plain, thing)

    def clear(self) -> None:
        """Another run begins."""
        self._found.clear()


def _call(plain: Callable[[Any], Any], thing: Any) -> None:
    """As the interpreter does: what a finalizer raises is printed and ends nothing."""
    try:
        plain(thing)
    except Exception as error:
        _print(plain, error)


def _ignored(unraisable: Any) -> None:
    """The same for what the collector calls itself."""
    _print(unraisable.object, unraisable.exc_value)


def _print(function: Any, error: BaseException | None) -> None:
    if not CURRENT.dying:
        name = getattr(function, "__qualname__", type(function).__name__)
        sys.stderr.write(f"Exception ignored in {name}: {type(error).__name__}: {error}\n")
