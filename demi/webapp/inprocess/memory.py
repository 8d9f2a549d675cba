"""Read the plain data in an application's modules, so that it can be compared like tables."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from types import ModuleType, SimpleNamespace
from typing import Any
from uuid import UUID

from demi.racing.excuses import BOOKKEEPING_VARIABLE

VALUES_MAX = 20_000
"""A variable with more values than this is not compared."""
DEPTH_MAX = 12
_INTERNAL = "__", "_sa_"
_OPAQUE = object()


class _TooLargeError(Exception):
    """A variable has more than `VALUES_MAX` values."""


def read_variables(modules: Mapping[str, ModuleType]) -> tuple[dict[str, object], list[str]]:
    """Return the variables of an application's own modules as JSON data, and the names of the too large.

    The attributes of the application's own classes and objects, and of `app.state`, count as variables.
    Nothing of the application is called, and objects of libraries are left out.
    """
    own = {
        name
        for name, module in modules.items()
        if "-packages" not in str(vars(module).get("__file__"))
    }
    variables = {}
    too_large = []
    visited: set[int] = set()
    postponed: list[tuple[str, str, object]] = []
    found = [
        variable
        for name in sorted(own)
        for variable in _flatten(name, vars(modules[name]), own, visited, postponed)
    ]
    # These come last, so that data which also has a plain name is not excused by the other one.
    for prefix, name, value in postponed:
        found += _flatten(prefix, {name: value}, own, visited, None)
    for name, value in found:
        try:
            data = (copier := _Copier(own)).copy(value)
        except _TooLargeError:
            too_large.append(name)
        else:
            if data is not _OPAQUE:
                variables[name] = data
            if copier.bookkeeping:
                with suppress(_TooLargeError):  # It could have been no more than a note.
                    variables[f"{name} (caches and locks)"] = _Copier(own, True).copy(
                        copier.bookkeeping
                    )
    return variables, too_large


def _flatten(
    prefix: str,
    namespace: Mapping[str, object],
    own: Collection[str],
    visited: set[int],
    postponed: list[tuple[str, str, object]] | None,
) -> Iterator[tuple[str, object]]:
    """Yield the variables of a namespace. An object that has several names gets the first.

    Those that are named like caches and locks are appended to `postponed` instead, if that is given.
    """
    for name, value in [*namespace.items()]:
        kind = type(value)  # `isinstance` would ask a proxy, which may run the application's code
        if not isinstance(name, str) or name.startswith(_INTERNAL) or id(value) in visited:
            continue
        if postponed is not None and BOOKKEEPING_VARIABLE.search(name):
            postponed.append((prefix, name, value))
            continue
        if not issubclass(kind, str | int | float | tuple | Enum | type(None)):
            visited.add(id(value))
        if kind is type:
            inner = vars(value) if value.__module__ in own else {}
        elif kind.__module__.partition(".")[0] in ("fastapi", "starlette"):
            inner = _attributes(getattr(value, "__dict__", {}).get("state"), own) or {}
        elif (attributes := _attributes(value, own)) is not None:
            inner = attributes
        else:
            yield f"{prefix}.{name}", value
            continue
        yield from _flatten(f"{prefix}.{name}", inner, own, visited, postponed)


def _attributes(value: object, own: Collection[str]) -> dict[str, object] | None:
    """Return the attributes of an object of the application, or None for any other value."""
    kind = type(value)
    if kind.__name__ == "State" and kind.__module__.startswith("starlette"):
        return dict(vars(value)["_state"])
    is_own = kind is SimpleNamespace or kind.__module__ in own
    if not is_own or issubclass(kind, Enum | dict | list | tuple | set | str | int | type):
        return None
    found = {}
    slots = [name for base in kind.__mro__ for name in vars(base).get("__slots__", ())]
    for name in ("__dict__", *slots):
        try:
            found[name] = object.__getattribute__(value, name)
        except AttributeError:
            continue
    return {**found.pop("__dict__", {}), **found}


class _Copier:
    """Converts one variable to JSON data."""

    def __init__(self, own: Collection[str], copies_all: bool = False) -> None:
        self._own = own
        self._copies_all = copies_all
        self.bookkeeping: list[dict[str, object]] = []
        """The attributes that were left out because they are named like caches and locks."""
        self._count = 0
        self._enclosing: list[int] = []

    def copy(self, value: Any) -> object:
        """Convert a value to JSON data, or to `_OPAQUE` if it cannot be compared."""
        self._count += 1
        if self._count > VALUES_MAX:
            raise _TooLargeError
        kind = type(value)
        if issubclass(kind, Enum):
            return value.name
        if value is None or issubclass(kind, str | int | float):
            return value
        if issubclass(kind, Decimal | UUID | date | time | timedelta):
            return str(value)
        if issubclass(kind, bytes | bytearray):
            return value.hex()
        if id(value) in self._enclosing or len(self._enclosing) > DEPTH_MAX:
            return _OPAQUE
        self._enclosing.append(id(value))
        try:
            return self._copy_container(value)
        finally:
            self._enclosing.pop()

    def _copy_container(self, value: Any) -> object:
        """Convert a collection, queue or object of the application to JSON data."""
        kind = type(value)
        if kind.__module__ in ("queue", "asyncio.queues"):
            fields = getattr(value, "__dict__", {})
            return self.copy(fields.get("queue", fields.get("_queue", _OPAQUE)))
        if issubclass(kind, list | tuple | deque | set | frozenset):
            items = [item for item in map(self.copy, value) if item is not _OPAQUE]
            return sorted(items, key=repr) if issubclass(kind, set | frozenset) else items
        if issubclass(kind, dict):
            pairs = [(self.copy(key), item) for key, item in dict.items(value)]
        else:
            attributes = _attributes(value, self._own)
            if attributes is None:
                return _OPAQUE
            kept = {
                name: item for name, item in attributes.items() if not name.startswith(_INTERNAL)
            }
            named = [
                name for name in kept if BOOKKEEPING_VARIABLE.search(name) and not self._copies_all
            ]
            self.bookkeeping += [{name: kept.pop(name)} for name in named]
            pairs = [*kept.items()]
        copied = ((key, self.copy(item)) for key, item in pairs if key is not _OPAQUE)
        return {str(key): item for key, item in copied if item is not _OPAQUE}
