"""What stands in the place of real modules, functions and clocks.

A substitute that does the real thing while no node runs can stand everywhere, so it does not
matter which module imported the real function, or when.  One that is silent about what it does not do is
worse than none, so a missing attribute is an error with its place, and is noted as well, for programs that
catch everything.

`datetime` and `date` stay the types that they are, since programs and compiled extensions compare them by
identity; only their methods that read a clock change.  These are entries of the type's own dict, which can be
reached behind its read-only view; the interpreter is told, as it caches what it finds there.

Programs that bound a real module, function or class before the substitutes were in force are found by
identity.  Not here: what was bound deeper than a module's globals, such as a default argument
(`asyncio/substitutes.py` finds it); what a node's clock shows (each adapter registers a `Clock`).
"""

from __future__ import annotations

import enum
import gc
import importlib
import sys
import types
from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime
from itertools import compress
from types import BuiltinMethodType
from typing import Any

from demi.interpose.python.call_sites import EscapeError, MissingError, call_site, under


class StubModule(types.ModuleType):
    """A module that stands for a real one; what it lacks is refused by name, never passed through.

    offers: what it has.  absent: names of the real module that this platform might not have either
    (`epoll`), so that programs probing for them get a plain AttributeError.  Constants and exception
    classes of the real module are passed through: they do nothing.  Its other functions and classes may be
    imported and named, as in annotations, and are refused when they are called: many programs import what
    they never use.  why: the reason that a refusal gives.  missed: what was refused, also what was caught.
    """

    def __init__(
        self,
        name: str,
        offers: Mapping[str, Any],
        real: types.ModuleType | None = None,
        absent: Iterable[str] = (),
        remedy: str = "",
        why: str = "",
    ) -> None:
        super().__init__(name, real.__doc__ if real is not None else None)
        self.missed: list[MissingError] = []
        self._reals = (
            {} if real is None else {k: v for k, v in vars(real).items() if k not in absent}
        )
        self._open = real is None  # nobody knows what it has
        self._says = f"is refused: {why}" if why else "is not supported"
        self._remedy = remedy or "report what you need it for; demi has no substitute for it yet"
        vars(self).update({key: value for key, value in self._reals.items() if _inert(key, value)})
        vars(self).update(offers)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") or (name not in self._reals and not self._open):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        real = self._reals.get(name)
        if real is not None and not callable(real):
            raise self._refusal(name)

        def refuse(*args: Any, **kwargs: Any) -> Any:
            raise self._refusal(name)

        refuse.__name__ = refuse.__qualname__ = name
        found: Any = refuse
        if isinstance(real, type):
            fixed = {key: value for key, value in vars(real).items() if _inert(key, value)}
            found = type(name, (), {**fixed, "__new__": refuse})
        vars(self)[name] = found
        return found

    def _refusal(self, name: str) -> MissingError:
        error = MissingError(
            f"{self.__name__}.{name} {self._says}", where=call_site(3), remedy=self._remedy
        )
        self.missed.append(error)
        return error


def _inert(key: str, value: Any) -> bool:
    """Constants, enumerations and exception classes."""
    if key.startswith("__"):
        return False
    if isinstance(value, type):
        return issubclass(value, (BaseException, enum.Enum))
    return isinstance(value, (int, float, str, bytes, tuple, frozenset, type(None)))


def refused(name: str, why: str, remedy: str, real: types.ModuleType | None = None) -> StubModule:
    """A module that may be imported, for programs that import it without need, and not used."""
    return StubModule(name, {}, real, remedy=remedy, why=why)


importlib.import_module("_strptime")  # C code keeps the first copy that is imported, for all nodes

Clock = Callable[[], float | None]
"""Seconds since 1970 at the node that runs; None while none does."""

_clocks: list[Clock] = []
_holders: list[None] = []


def register_clock(clock: Clock) -> None:
    """Ask this clock from now on."""
    _clocks.append(clock)


def _node_seconds() -> float | None:
    for clock in _clocks:
        found = clock()
        if found is not None:
            return found
    return None


def node_runs() -> bool:
    """Is it the code of a node that runs now?"""
    return _node_seconds() is not None


def _now(cls: Any, tz: Any = None) -> Any:
    """The current date and time of the node that runs, by default in its time zone, which is UTC."""
    at = _node_seconds()
    return (
        _REAL[datetime, "now"].__get__(None, cls)(tz) if at is None else cls.fromtimestamp(at, tz)
    )


def _utcnow(cls: Any) -> Any:
    """The current date and time in UTC, without a time zone."""
    at = _node_seconds()
    return (
        _REAL[datetime, "utcnow"].__get__(None, cls)() if at is None else cls.utcfromtimestamp(at)
    )


def _today(cls: Any) -> Any:
    """The current date of the node that runs."""
    at = _node_seconds()
    return _REAL[date, "today"].__get__(None, cls)() if at is None else cls.fromtimestamp(at)


_METHODS: dict[tuple[type, str], Callable[..., Any]] = {
    (datetime, "now"): _now,
    (datetime, "utcnow"): _utcnow,
    (date, "today"): _today,
}
_REAL: dict[tuple[type, str], Any] = {key: vars(key[0])[key[1]] for key in _METHODS}


def install_datetime() -> None:
    """Let the types ask the nodes; worlds may nest."""
    _holders.append(None)
    if len(_holders) == 1:
        for (kind, name), method in _METHODS.items():
            method.__name__, method.__qualname__ = name, f"{kind.__name__}.{name}"
            _put(kind, name, classmethod(method))


def remove_datetime() -> None:
    """Undo one `install_datetime`."""
    _holders.pop()
    if not _holders:
        for (kind, name), real in _REAL.items():
            _put(kind, name, real)


def _put(kind: type, name: str, method: Any) -> None:
    (entries,) = gc.get_referents(vars(kind))  # the dict behind the read-only view
    entries[name] = method
    import ctypes  # not for commands that run nothing

    ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))


def bound_early(thing: object) -> bool:
    """Is it a method of the real types that reads the real clock, taken before `install_datetime`?"""
    return (
        isinstance(thing, BuiltinMethodType)
        and isinstance(thing.__self__, type)
        and issubclass(thing.__self__, date)
        and thing.__name__ in ("now", "utcnow", "today")
    )


_SPARED = (
    "demi",
    "demi.interpose",
    "typing",
    "_pytest",
    "pluggy",
    "hypothesis",
    "importlib",
    "zipimport",
)
_OS_MODULES = ("posix", "genericpath", "_io", "_socket", "_random", "_thread")
_DEEPER = ("glob",)  # of the standard library: holds functions in classes, from 3.13 on


class PatchTable:
    """rows: (module, name, what stands for it).  real: the identities of what they replace."""

    def __init__(self, rows: Iterable[tuple[Any, str, Any]]) -> None:
        self.rows = [(module, name, getattr(module, name), held) for module, name, held in rows]
        self.real = {id(real) for _, _, real, _ in self.rows}
        self.holders = 0


def install(*tables: PatchTable) -> bool:
    """Put them in place of what they replace; nests.  True where the first was not in place yet.

    All at once: looking through the modules of a process takes longer than anything else here.
    """
    for one in tables:
        one.holders += 1
    new = [row for one in tables if one.holders == 1 for row in one.rows]
    _rebind([(module, name, real, held) for module, name, real, held in new])
    return tables[0].holders == 1


def remove(*tables: PatchTable) -> None:
    """Undo one `install`; the last one takes them away."""
    for one in tables:
        one.holders -= 1
    old = [row for one in tables if not one.holders for row in one.rows]
    _rebind([(module, name, held, real) for module, name, real, held in old])


_FINDERS: dict[tuple[int, ...], Callable[[dict[str, Any]], bool]] = {}
"""By the identities that are looked for: does a dict have one of them?"""


def _finder(wanted: tuple[int, ...]) -> Callable[[dict[str, Any]], bool]:
    from demi.interpose.python.dict_cache import remembered  # not for commands that run nothing

    known = frozenset(wanted)
    return _FINDERS.setdefault(
        wanted, remembered(lambda space: not known.isdisjoint(map(id, space.values())))
    )


def _rebind(rows: list[tuple[Any, str, Any, Any]]) -> None:
    """rows: (module, name, what is there, what takes its place), there and wherever it was imported."""
    if not rows:
        return
    swap = {id(old): new for _, _, old, new in rows}
    has_one = _finder(tuple(swap))  # hardly any module does
    for module, name, _, new in rows:
        setattr(module, name, new)
    for name, module in sys.modules.copy().items():
        space = getattr(module, "__dict__", None)
        if not isinstance(space, dict) or (name not in _DEEPER and not has_one(space)):
            continue
        if name.split(".")[0] in _SPARED or name in _OS_MODULES:
            continue
        held = map(swap.__contains__, map(id, space.values()))
        for key in list(compress(space, held)):
            space[key] = swap[id(space[key])]
        if name in _DEEPER:
            _rebind_classes(space, swap)


def _rebind_classes(space: dict[str, Any], swap: dict[int, Any]) -> None:
    for kind in [value for value in space.values() if isinstance(value, type)]:
        for key, value in list(vars(kind).items()):
            other = swap.get(id(value.__func__ if isinstance(value, staticmethod) else value))
            if other is not None:
                setattr(kind, key, staticmethod(other))


def real_names(
    modules: Mapping[str, types.ModuleType], real: Iterable[object], roots: Iterable[str]
) -> list[tuple[str, str]]:
    """(module, name) of every global of a module under `roots` that still is one of `real`.

    real: the real modules, functions and classes that substitutes replace; compared by identity.
    """
    known = {id(thing) for thing in real}
    tops = tuple(roots)
    return [
        (name, key)
        for name, module in sorted(modules.items())
        if under(name, tops)
        for key, value in sorted(vars(module).items())
        if id(value) in known
    ]


def too_early(program: str, found: list[tuple[str, str]]) -> EscapeError:
    """The error for a program that was imported before the substitutes were in place."""
    shown = ", ".join(f"{module}.{name}" for module, name in found[:5])
    more = f" and {len(found) - 5} more" if len(found) > 5 else ""
    return EscapeError(
        f"{program} was imported too early: {shown}{more} are the real ones and not demi's substitutes",
        remedy=f"name the program as text ('{program}:main') so that demi imports it",
    )
