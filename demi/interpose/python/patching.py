"""Replace modules, functions and clocks of the standard library while worlds are open.

A replacement does what the original does whenever no node is running. It can therefore be installed
in every module that has imported the original, and the order of imports does not matter. References
that were bound more deeply, such as default arguments, are found by `asyncio/substitutes.py`.

A stub module never passes a call through silently. Using something that it lacks is an error with a
call site, which is also recorded in case the program catches it.

`datetime` and `date` remain the same types, because programs and compiled extensions compare them by
identity. Only their methods that read the clock are replaced, inside the types' own dictionaries.
"""

from __future__ import annotations

import enum
import gc
import importlib
import sys
import types
from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, tzinfo
from itertools import compress
from types import BuiltinMethodType
from typing import Any

from demi.interpose.python.call_sites import EscapeError, MissingError, call_site, is_under


class StubModule(types.ModuleType):
    """A replacement for a module, which refuses by name whatever it does not implement.

    Constants and exception classes of the real module are passed through. Its other functions and
    classes can be imported, as many programs do without using them, but calling them raises
    `MissingError`. `missed` collects these errors, including those that the program has caught.

    Args:
        offers: The implemented attributes.
        real: The module that is replaced.
        absent: Names that raise a plain AttributeError, for programs that probe for them.
        why: The reason that a refusal gives.
    """

    def __init__(
        self,
        name: str,
        offers: Mapping[str, object],
        real: types.ModuleType | None = None,
        absent: Iterable[str] = (),
        remedy: str = "",
        why: str = "",
    ) -> None:
        """Create the module `name` with the attributes in `offers`, plus the constants and exception
        classes of `real`. `remedy` is the advice given when an unsupported attribute is used.
        """
        super().__init__(name, real.__doc__ if real is not None else None)
        self.missed: list[MissingError] = []
        self._reals = (
            {} if real is None else {k: v for k, v in vars(real).items() if k not in absent}
        )
        self._open = real is None  # without a real module, any name may exist
        self._reason = f"is refused: {why}" if why else "is not supported"
        self._remedy = (
            remedy or "demi does not simulate this yet; please report what you need it for"
        )
        vars(self).update(
            {key: value for key, value in self._reals.items() if _is_inert(key, value)}
        )
        vars(self).update(offers)

    def __getattr__(self, name: str) -> Any:
        """Refuse the use of a real name that the stub lacks; raise AttributeError for unknown ones."""
        if name.startswith("__") or (name not in self._reals and not self._open):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        real = self._reals.get(name)
        if real is not None and not callable(real):
            raise self._refusal(name)

        def refuse(*args: object, **kwargs: object) -> object:
            """Raise the error that names the unsupported function."""
            raise self._refusal(name)

        refuse.__name__ = refuse.__qualname__ = name
        found: Any = refuse
        if isinstance(real, type):
            fixed = {key: value for key, value in vars(real).items() if _is_inert(key, value)}
            found = type(name, (), {**fixed, "__new__": refuse})
        vars(self)[name] = found
        return found

    def _refusal(self, name: str) -> MissingError:
        """Create and record the error for using an unsupported attribute."""
        error = MissingError(
            f"{self.__name__}.{name} {self._reason}", where=call_site(3), remedy=self._remedy
        )
        self.missed.append(error)
        return error


def _is_inert(key: str, value: object) -> bool:
    """Return whether an attribute is a constant, an enumeration or an exception class."""
    if key.startswith("__"):
        return False
    if isinstance(value, type):
        return issubclass(value, (BaseException, enum.Enum))
    return isinstance(value, (int, float, str, bytes, tuple, frozenset, type(None)))


importlib.import_module("_strptime")  # C code keeps the first copy that is imported, for all nodes

Clock = Callable[[], float | None]
"""Returns the running node's seconds since 1970, or None if no node of its runtime is running."""

_clocks: list[Clock] = []
_holders: list[None] = []


def register_clock(clock: Clock) -> None:
    """Add a runtime's clock to those that `datetime` reads."""
    _clocks.append(clock)


def _node_seconds() -> float | None:
    """Return the wall-clock time of the running node, or None if no node is running."""
    for clock in _clocks:
        found = clock()
        if found is not None:
            return found
    return None


def node_runs() -> bool:
    """Return whether the code of a node is running."""
    return _node_seconds() is not None


def _now(cls: type[datetime], tz: tzinfo | None = None) -> datetime:
    """Return the running node's date and time, by default in its time zone, which is UTC."""
    seconds = _node_seconds()
    return (
        _REAL[datetime, "now"].__get__(None, cls)(tz)
        if seconds is None
        else cls.fromtimestamp(seconds, tz)
    )


def _utcnow(cls: type[datetime]) -> datetime:
    """Return the current date and time in UTC, without a time zone."""
    seconds = _node_seconds()
    return (
        _REAL[datetime, "utcnow"].__get__(None, cls)()
        if seconds is None
        else cls.utcfromtimestamp(seconds)
    )


def _today(cls: type[date]) -> date:
    """Return the running node's date."""
    seconds = _node_seconds()
    return (
        _REAL[date, "today"].__get__(None, cls)() if seconds is None else cls.fromtimestamp(seconds)
    )


_METHODS: dict[tuple[type, str], Callable[..., object]] = {
    (datetime, "now"): _now,
    (datetime, "utcnow"): _utcnow,
    (date, "today"): _today,
}
_REAL: dict[tuple[type, str], Any] = {key: vars(key[0])[key[1]] for key in _METHODS}


def install_datetime() -> None:
    """Make `datetime` and `date` read the running node's clock. Calls may nest."""
    _holders.append(None)
    if len(_holders) == 1:
        for (kind, name), method in _METHODS.items():
            method.__name__, method.__qualname__ = name, f"{kind.__name__}.{name}"
            _set_type_attribute(kind, name, classmethod(method))


def remove_datetime() -> None:
    """Undo one call of `install_datetime`."""
    _holders.pop()
    if not _holders:
        for (kind, name), real in _REAL.items():
            _set_type_attribute(kind, name, real)


def _set_type_attribute(kind: type, name: str, method: object) -> None:
    """Set an attribute of a built-in type, which Python normally forbids."""
    (entries,) = gc.get_referents(vars(kind))  # the dict behind the read-only view
    entries[name] = method
    import ctypes  # imported late to keep start-up fast

    ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))


def bound_early(candidate: object) -> bool:
    """Return whether a value is a real clock method that was bound before `install_datetime`."""
    return (
        isinstance(candidate, BuiltinMethodType)
        and isinstance(candidate.__self__, type)
        and issubclass(candidate.__self__, date)
        and candidate.__name__ in ("now", "utcnow", "today")
    )


_UNPATCHED_PACKAGES = (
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
_PATCHED_CLASSES_IN = ("glob",)  # It keeps functions of `os` in classes.


class PatchTable:
    """A set of patches, given as (module or class, attribute name, replacement).

    `real` holds the ids of the originals, and `holders` counts the nested installations.
    """

    def __init__(self, rows: Iterable[tuple[object, str, object]]) -> None:
        self.rows = [
            (module, name, getattr(module, name), replacement) for module, name, replacement in rows
        ]
        self.real = {id(real) for _, _, real, _ in self.rows}
        self.holders = 0


def install(*tables: PatchTable) -> bool:
    """Apply the monkeypatches of some tables, and return True if the first table was not installed
    already. Calls may nest.

    Several tables are taken at once because searching all modules is the expensive part.
    """
    for table in tables:
        table.holders += 1
    new = [row for table in tables if table.holders == 1 for row in table.rows]
    _rebind([(module, name, real, replacement) for module, name, real, replacement in new])
    return tables[0].holders == 1


def remove(*tables: PatchTable) -> None:
    """Undo one call of `install`. The last one restores the originals."""
    for table in tables:
        table.holders -= 1
    old = [row for table in tables if not table.holders for row in table.rows]
    _rebind([(module, name, replacement, real) for module, name, real, replacement in old])


def _rebind(rows: list[tuple[object, str, object, object]]) -> None:
    """Apply (module, name, old, new) rows, also in every module that has imported an old value."""
    if not rows:
        return
    swap = {id(old): new for _, _, old, new in rows}
    olds = frozenset(swap)  # Nearly no module has one of them.
    for module, name, _, new in rows:
        setattr(module, name, new)
    for name, module in sys.modules.copy().items():
        namespace = getattr(module, "__dict__", None)
        if not isinstance(namespace, dict) or (
            name not in _PATCHED_CLASSES_IN and olds.isdisjoint(map(id, namespace.values()))
        ):
            continue
        if name.split(".")[0] in _UNPATCHED_PACKAGES or name in _OS_MODULES:
            continue
        replacement = map(swap.__contains__, map(id, namespace.values()))
        for key in list(compress(namespace, replacement)):
            namespace[key] = swap[id(namespace[key])]
        if name in _PATCHED_CLASSES_IN:
            _rebind_classes(namespace, swap)


def _rebind_classes(namespace: dict[str, object], swap: dict[int, Any]) -> None:
    """Replace the functions that the classes in a namespace hold, according to `swap` (id to new value)."""
    for kind in [value for value in namespace.values() if isinstance(value, type)]:
        for key, value in list(vars(kind).items()):
            other = swap.get(id(value.__func__ if isinstance(value, staticmethod) else value))
            if other is not None:
                setattr(kind, key, staticmethod(other))


def real_names(
    modules: Mapping[str, types.ModuleType], real: Iterable[object], roots: Iterable[str]
) -> list[tuple[str, str]]:
    """Return (module name, variable name) of each global in the packages `roots` that still refers to one
    of the unpatched objects in `real`.
    """
    known = {id(candidate) for candidate in real}
    tops = tuple(roots)
    return [
        (name, key)
        for name, module in sorted(modules.items())
        if is_under(name, tops)
        for key, value in sorted(vars(module).items())
        if id(value) in known
    ]


def early_import_error(program: str, found: list[tuple[str, str]]) -> EscapeError:
    """Return the error for a program that was imported before the patches were installed."""
    shown = ", ".join(f"{module}.{name}" for module, name in found[:5])
    more = f" and {len(found) - 5} more" if len(found) > 5 else ""
    return EscapeError(
        f"{program} was imported too early: {shown}{more} are the real ones and not demi's substitutes",
        remedy=f"give the program's name as a string ('{program}:main'), so that demi imports it",
    )
