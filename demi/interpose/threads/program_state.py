"""Restore a program's module state between runs, and control when its finalizers run.

Modules: importing is slow, so a fresh process is simulated by restoring the contents of the program's
dicts, lists, sets, classes and module-level objects in place. Containers that have never changed are
compared in one pass, and the others one by one. The snapshot covers module globals, the program's
classes, instances, closures and plain containers to any depth, and the compiled objects that
`_restorer_of` knows. It does not cover other compiled objects.

Finalizers: the garbage collector calls `__del__` at unpredictable moments when a thread must not be
switched. Such a call therefore only queues the object, and the method runs afterwards as ordinary code
of the node. Automatic collection is off while worlds are open. If the program defines a `__del__`,
garbage is collected after each step, and otherwise only between runs. An object whose last reference is
dropped is finalized immediately. Weak reference callbacks and the `finally` of abandoned generators are
run by the collector itself and may not wait.
"""

from __future__ import annotations

import _random
import ctypes
import functools
import gc
import io
import itertools
import re
import sys
import types
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum, EnumMeta
from operator import is_
from types import FunctionType
from typing import Any

from demi.interpose.python.locks import Local, storage_of
from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.stdlib.threading import Lock, RLock

_SKIP = (
    types.CodeType,
    types.WrapperDescriptorType,
    types.MemberDescriptorType,
    types.GetSetDescriptorType,
    str,
    bytes,
    int,
    float,
    bool,
    type(None),
    complex,
    Enum,
    EnumMeta,
)
_HOLDERS: dict[type, tuple[str, ...]] = {
    types.MethodType: ("__self__", "__func__"),
    types.BuiltinFunctionType: ("__self__",),
    types.MethodWrapperType: ("__self__",),
    property: ("fget", "fset"),
    staticmethod: ("__func__",),
    classmethod: ("__func__",),
    functools.partial: ("func", "args", "keywords"),
}
"""Objects that have no state themselves, with the attributes by which they refer to others."""
_EMPTY = object()  # the value of a slot or cell that has none
_LRU_CACHE = type(functools.cache(len))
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
    """A snapshot of all mutable state reachable from some modules, which `restore` puts back."""

    def __init__(self, modules: Mapping[str, types.ModuleType]) -> None:
        """Walk the objects that are reachable from `modules`, and save the contents of the mutable ones."""
        self._names = frozenset(modules)
        self._seen: dict[int, Any] = {}
        self._kept: list[_Dict | _Class] = []
        self._busy: list[_Dict | _Class] = []
        self._extended: list[_Dict | _Class] = []  # whose saved contents have grown in this run
        self._lists: list[Any] = []  # sets and deques too
        self._contents: list[Any] = []
        self._locks: list[tuple[Any, Any]] = []
        self._buffers: list[
            tuple[Any, str | bytes, int]
        ] = []  # in-memory files, with their position
        self._variables: list[tuple[Any, str, object]] = []  # cells and slots, with their values
        self._restorers: list[Callable[[], object]] = []
        todo: list[Any] = list(modules.values())
        while todo:
            thing = todo.pop()
            if id(thing) not in self._seen and not issubclass(type(thing), _SKIP):
                self._seen[id(thing)] = thing  # kept, so that its id stays taken
                todo.extend(self._parts(thing))
        self._quiet = _Quiet(self._kept)

    def _parts(self, thing: Any) -> Any:
        """Save the contents of an object and return the objects that it refers to.

        It checks `type(thing)`, because a proxy's `__class__` can be misleading.
        """
        kind = type(thing)
        if issubclass(kind, types.ModuleType):
            known = object.__getattribute__(thing, "__dict__")
            return self._dict(known, False) if known.get("__name__") in self._names else ()
        if kind is FunctionType:
            return self._function_parts(thing)
        if kind in _HOLDERS:
            return [getattr(thing, name, None) for name in _HOLDERS[kind]]
        if kind in _DICTS:
            return self._dict(thing, True)
        if kind in (list, set, deque):
            self._lists.append(thing)
            self._contents.append(kind(thing))
            return list(thing)
        if kind in (tuple, frozenset):
            return thing
        if issubclass(kind, type):
            return self._class_parts(thing)
        return self._instance_parts(thing)

    def _function_parts(self, function: FunctionType) -> list[object]:
        """Save a function's closure and attributes, and return them together with its defaults."""
        code = function.__code__
        if function.__globals__.get("__name__") not in self._names:
            return [getattr(function, "__wrapped__", None)]
        parts: list[object] = [function.__defaults__, *(function.__kwdefaults__ or {}).values()]
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            if name != "__class__" and id(cell) not in self._seen:
                self._seen[id(cell)] = cell
                parts.append(self._variable(cell, "cell_contents"))
        # A function can set its own attributes only if it knows its name.
        if vars(function) or code.co_name in (*code.co_names, *code.co_freevars):
            parts += self._dict(vars(function), False)
        return parts

    def _class_parts(self, kind: type) -> Iterable[object]:
        """Save the attributes of one of the program's classes, and return them."""
        if getattr(kind, "__module__", "") not in self._names:
            return ()
        state = {key: value for key, value in vars(kind).items() if key not in _HIDDEN}
        self._kept.append(_Class(kind, state))
        return [*state.values(), *kind.__bases__]

    def _instance_parts(self, thing: Any) -> Iterable[object]:
        """Save the state of an instance of any other class, and return the objects that it refers to."""
        kind = type(thing)
        if kind in (io.StringIO, io.BytesIO) and not thing.closed:
            self._buffers.append((thing, thing.getvalue(), thing.tell()))
            return ()
        if issubclass(kind, Local):
            return (storage_of(thing),)
        if kind in (Lock, RLock):
            self._locks.append((thing, thing.save()))
            return ()
        restorer, parts = _restorer_of(thing)
        self._restorers += [restorer] if restorer else []
        for base in kind.__mro__:
            if "__slots__" in vars(base) and base.__module__ in self._names:
                slots = (s for s in vars(base).values() if type(s) is types.MemberDescriptorType)
                parts += [self._variable(_Slot(thing, slot), "value") for slot in slots]
        try:
            fields = getattr(thing, "__dict__", None)
        except Exception:  # a proxy for something that is not there yet
            return parts
        return [*parts, kind, *(self._dict(fields, False) if type(fields) is dict else ())]

    def _variable(self, holder: object, name: str) -> object:
        """Save the value of a cell or slot, and return it."""
        value = _value_of(holder, name)
        self._variables.append((holder, name, value))
        return value

    def _dict(self, found: dict[Any, object], keys: bool) -> list[Any]:
        """Save the contents of a dict and return its values."""
        saved = dict(found)
        self._kept.append(_Dict(found, saved, keys))
        return [value for key, value in saved.items() if key not in _HIDDEN]

    def watch(self) -> Callable[[], None]:
        """Return a function that makes what has been added since this call a part of the snapshot.

        A module that is imported during a run is not executed again in later runs. So what it has added
        to other modules, such as its name in its package or an entry in a registry, has to stay.
        """
        tables = [dict(kept.found) for kept in self._kept]
        lists = [[*thing] for thing in self._lists]

        def keep_additions() -> None:
            """Add the new entries and elements to the saved contents."""
            for kept, before in zip(self._kept, tables, strict=True):
                found = kept.found.items()
                new = {key: value for key, value in found if before.get(key, _EMPTY) is not value}
                if new:
                    kept.add(new)
                    self._extended.append(kept)
            for thing, contents, old in zip(self._lists, self._contents, lists, strict=True):
                if len(thing) > len(old):
                    known = {*map(id, old)}
                    added = [element for element in thing if id(element) not in known]
                    (contents.update if isinstance(contents, set) else contents.extend)(added)

        return keep_additions

    def _restore_objects(self) -> None:
        """Restore the locks, cells, slots and compiled objects."""
        for lock, saved in self._locks:
            lock.load(saved)
        for restore in self._restorers:
            restore()
        for holder, name, value in self._variables:
            if _value_of(holder, name) is not value:
                delattr(holder, name) if value is _EMPTY else setattr(holder, name, value)
        for buffer, contents, position in self._buffers:
            if buffer.closed or buffer.getvalue() != contents:
                buffer.__init__(contents)  # Unlike `truncate`, this also opens it again.
            buffer.seek(position)

    def restore(self) -> None:
        """Restore, in place, everything that has changed since the snapshot."""
        self._restore_objects()
        extended = self._extended
        self._extended = []
        for kept in extended:
            kept.restore()
            kept.shown = _Shown(kept.live)
        for kept in self._busy:
            if not kept.shown.same():
                kept.restore()
        changed = [kept for kept in self._quiet.suspects() if not kept.shown.same()]
        if changed or extended:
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
        """Reset the counter that `threading` uses to name threads, which a snapshot cannot restore."""
        threading = modules.get("threading")
        if threading is not None and "_counter" in vars(threading):
            first = itertools.count(1).__next__
            vars(threading)["_counter"] = first


def _value_of(holder: object, name: str) -> object:
    """Return the value of a cell or `_Slot`, or `_EMPTY` if it has none."""
    try:
        return getattr(holder, name)
    except AttributeError, ValueError:
        return _EMPTY


class _Slot:
    """One slot of one object, whose `value` bypasses the object's own attribute access."""

    __slots__ = ("_owner", "_slot")

    def __init__(self, owner: object, slot: Any) -> None:
        self._owner = owner
        self._slot = slot

    value = property(
        lambda self: self._slot.__get__(self._owner),
        lambda self, value: self._slot.__set__(self._owner, value),
        lambda self: self._slot.__delete__(self._owner),
    )


def _restorer_of(thing: Any) -> tuple[Callable[[], object] | None, list[object]]:
    """Return a function that restores the compiled part of an object, or None if demi knows no way,
    together with the objects that this part refers to.
    """
    kind = type(thing)
    if kind is _LRU_CACHE:
        # What the import has put there cannot be put back, and its identity may matter.
        return None if thing.cache_info().currsize else thing.cache_clear, []
    if kind is itertools.count and re.fullmatch(r"count\(-?\d{1,18}\)", repr(thing)):
        position = ctypes.c_ssize_t.from_address(id(thing) + object.__basicsize__)
        is_known_layout = repr(thing) == f"count({position.value})"
        restore = functools.partial(setattr, position, "value", position.value)
        return restore if is_known_layout else None, []
    if kind is bytearray:
        return functools.partial(thing.__setitem__, slice(None), bytes(thing)), []
    if issubclass(kind, _random.Random):
        return functools.partial(_random.Random.setstate, thing, _random.Random.getstate(thing)), []
    for base in (OrderedDict, dict, list, set, deque):
        if issubclass(kind, base):
            container = _Container(thing, base)
            return container.restore, [*container.saved]
    return None, []


class _Container:
    """The saved contents of an instance of a subclass of a built-in container, whose methods it bypasses."""

    def __init__(self, thing: Any, base: Any) -> None:
        self._thing = thing
        self._base = base
        self.saved = self._contents()

    def _contents(self) -> list[object]:
        """Return the elements, or for a dict its keys and values in turn."""
        if not issubclass(self._base, dict):
            return [*self._base.__iter__(self._thing)]
        return [*itertools.chain.from_iterable(dict.items(self._thing))]

    def restore(self) -> None:
        """Put the saved contents back, if they have changed."""
        base = self._base
        thing = self._thing
        saved = self.saved
        now = self._contents()
        if len(now) == len(saved) and all(map(is_, now, saved, strict=False)):
            return
        base.clear(thing)
        if issubclass(base, dict):
            for key, value in zip(saved[::2], saved[1::2], strict=True):
                base.__setitem__(thing, key, value)
        else:
            (base.update if base is set else base.extend)(thing, saved)


class _Quiet:
    """Detects at once whether any has changed of the dicts and classes that no run has modified so far."""

    __slots__ = ("_shown", "all")

    def __init__(self, kept: Sequence[_Dict | _Class]) -> None:
        self.all = kept
        self._shown = _Shown([view for saved in kept for view in saved.live])

    def suspects(self) -> Sequence[_Dict | _Class]:
        """Return the containers that may have changed."""
        return () if self._shown.same() else self.all


class _Shown:
    """Detects whether some live container views still hold the same objects in the same order."""

    __slots__ = ("_contents", "_places", "_sizes", "_views")

    def __init__(self, views: Sequence[Any]) -> None:
        """Record the size of each view and the identities of its items, for `same` to compare against."""
        self._views = views
        self._sizes = list(map(len, views))
        self._contents = tuple(itertools.chain.from_iterable(views))  # so that places stay taken
        self._places = _places(self._contents)

    def same(self) -> bool:
        """Return whether the containers are unchanged."""
        return (
            list(map(len, self._views)) == self._sizes
            and _places(tuple(itertools.chain.from_iterable(self._views))) == self._places
        )


def _places(things: tuple[object, ...]) -> bytes:
    """Return the addresses of a tuple's items as bytes, to compare many identities at once."""
    return ctypes.string_at(id(things) + tuple.__basicsize__, len(things) * tuple.__itemsize__)


class _Dict:
    """A dict and its saved contents.

    `keys` says whether its keys must be compared too, and not only its values.
    """

    __slots__ = ("_saved", "found", "live", "shown")

    def __init__(self, found: dict[Any, object], saved: dict[Any, object], keys: bool) -> None:
        self.found = found
        self._saved = saved
        self.live: tuple[Any, ...] = (found.values(), found.keys()) if keys else (found.values(),)
        self.shown = _Shown(self.live)

    def add(self, entries: Mapping[Any, object]) -> None:
        """Add entries to the saved contents."""
        self._saved.update(entries)

    def restore(self) -> None:
        """Restore the dict's saved contents."""
        self.found.clear()
        self.found.update(self._saved)


class _Class:
    """A class and its saved attributes."""

    __slots__ = ("_owner", "_state", "found", "live", "shown")

    def __init__(self, owner: type, state: dict[str, object]) -> None:
        self._owner = owner
        self._state = state
        self.live = (vars(owner).values(),)
        self.found: dict[Any, Any] = gc.get_referents(vars(owner))[0]  # behind the proxy
        self.shown = _Shown(self.live)

    def add(self, entries: Mapping[str, object]) -> None:
        """Add attributes to the saved ones."""
        self._state.update((key, value) for key, value in entries.items() if key not in _HIDDEN)

    def restore(self) -> None:
        """Restore the class's saved attributes and delete those added since."""
        fields = vars(self._owner)
        for key, value in self._state.items():
            if fields.get(key) is not value:
                type.__setattr__(self._owner, key, value)
        for key in [key for key in fields if key not in self._state and key not in _HIDDEN]:
            type.__delattr__(self._owner, key)


class Finalizers:
    """Defers the `__del__` methods of one node's program until it is safe to run them.

    Attributes:
        exist: Whether any class outside the standard library defines `__del__`.
    """

    __slots__ = ("_found", "exist")

    def __init__(self) -> None:
        self.exist = False
        self._found: list[tuple[Callable[[Any], Any], Any]] = []

    def wrap_class(self, made: Any) -> None:
        """Wrap the `__del__` of a class that the program has just defined, if it has one."""
        own = vars(made).get("__del__") if isinstance(made, type) else None
        if type(own) is FunctionType:
            made.__del__ = self._later(own)
            top = made.__module__.partition(".")[0]
            self.exist = self.exist or top not in sys.stdlib_module_names

    def _later(self, plain: Callable[[Any], object]) -> Callable[[Any], None]:
        """Wrap a `__del__` so that a call from the garbage collector is queued for `run`."""

        @functools.wraps(plain)
        def finalize(thing: object) -> None:
            """Run an object's `__del__` now or, during a garbage collection, queue it for later."""
            if CURRENT.dying or CURRENT.host is None:
                return  # its process is over
            if collecting:
                self.add(plain, thing)
            else:
                _call(plain, thing)

        return finalize

    def add(self, finalizer: Callable[[Any], object], thing: object) -> None:
        """Queue the call `finalizer(thing)` for `run`."""
        self._found.append((finalizer, thing))

    def collect(self) -> bool:
        """Collect garbage, and return whether any finalizers are now queued for `run`."""
        kept = sys.unraisablehook
        sys.unraisablehook = _ignored
        try:
            gc.collect()
        finally:
            sys.unraisablehook = kept
        return bool(self._found)

    def run(self) -> None:
        """Call the queued finalizers; this runs in a thread of the node."""
        found = self._found
        self._found = []
        for plain, thing in found:
            _call(plain, thing)

    def clear(self) -> None:
        """Discard the queued finalizers at the start of a new run."""
        self._found.clear()


def _call(plain: Callable[[Any], object], thing: object) -> None:
    """Call a finalizer, printing and ignoring any exception as the interpreter does."""
    try:
        plain(thing)
    except Exception as error:
        _print(plain, error)


def _ignored(unraisable: Any) -> None:
    """Print an exception that the garbage collector could not raise; used as `sys.unraisablehook`."""
    _print(unraisable.object, unraisable.exc_value)


def _print(function: object, error: BaseException | None) -> None:
    """Write an "Exception ignored in" line to the node's standard error."""
    if not CURRENT.dying:
        if CURRENT.host is not None:
            CURRENT.host.note_logged(error)
        name = getattr(function, "__qualname__", type(function).__name__)
        sys.stderr.write(f"Exception ignored in {name}: {type(error).__name__}: {error}\n")
