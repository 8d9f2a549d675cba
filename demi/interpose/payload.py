"""Isolate message payloads between nodes, and convert them to JSON.

A deeply immutable message is shared without a copy, and each object is checked only once. A mutable
message is pickled when it is sent and the receiver gets a fresh copy. It is pickled again at delivery
to detect a sender that kept modifying it. `pickle` is only ever applied to objects created in this
process, never to files.
"""

from __future__ import annotations

import dataclasses
import math
import pickle
from collections import deque
from collections.abc import Iterator
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any

from demi.core.errors import ContractError

ATOMS = frozenset({int, str, bytes, bool, float, complex, type(None)})
VALUES = (range, Decimal, date, time, timedelta)  # immutable, without fields to look into
DEPTH_MAX = 64  # of JSON written; a trace reader refuses values nested deeper than 100
_VERIFIED_MAX = 4096  # objects remembered as immutable; cleared when full, so memory stays flat


class Freezer:
    """Decides whether a message is deeply immutable and can be shared; caches verified objects."""

    __slots__ = ("_bare", "_last", "_verified")

    def __init__(self) -> None:
        self._verified: dict[int, object] = {}  # id -> the object itself, so the id stays taken
        self._bare: dict[type, bool] = {tuple: True, frozenset: True}
        self._last: object = None  # a broadcast sends one object several times

    def immutable(self, value: Any) -> bool:
        """Return whether nothing reachable from `value` can change."""
        if value is self._last:
            return True
        kind = type(value)
        bare = self._bare.get(kind)
        if bare is None:
            if kind in ATOMS:
                return True
            bare = self._bare[kind] = issubclass(kind, tuple) and kind.__dictoffset__ == 0
        if bare:
            for part in value:
                if type(part) not in ATOMS and not self._is_immutable_cached(part):
                    return False
        elif not self._is_immutable_cached(value):
            return False
        self._last = value
        return True

    def _is_immutable_cached(self, value: object) -> bool:
        """Return whether a value is deeply immutable, using and updating the cache."""
        verified = self._verified
        key = id(value)
        if key in verified:
            return True
        if not self._parts_immutable(value):
            return False
        if len(verified) >= _VERIFIED_MAX:
            verified.clear()
        verified[key] = value
        return True

    def _parts_immutable(self, value: Any) -> bool:
        """Return whether a value is of an immutable type and all its parts are immutable."""
        kind = type(value)
        if isinstance(value, (tuple, frozenset)):
            if getattr(value, "__dict__", None):
                return False
            return all(type(part) in ATOMS or self._is_immutable_cached(part) for part in value)
        if isinstance(value, (Enum, type, *VALUES)):
            return True
        params = getattr(kind, "__dataclass_params__", None)
        if params is not None and params.frozen:
            parts = [getattr(value, f.name) for f in dataclasses.fields(value)]
            if len(getattr(value, "__dict__", ())) + len(slots_of(kind)) > len(parts):
                return False  # a subclass that is no dataclass may add fields that change
            return all(type(part) in ATOMS or self._is_immutable_cached(part) for part in parts)
        return isinstance(value, (int, str, bytes, float)) and not getattr(value, "__dict__", None)


@dataclasses.dataclass(frozen=True, slots=True, eq=False)
class Serialized:
    """A mutable message in flight.

    Attributes:
        data: Its pickled form at the time it was sent.
        original: The sender's object, kept to detect later mutation.
    """

    data: bytes
    original: Any

    def open(self) -> Any:
        """Return a fresh copy of the message for the receiver."""
        return pickle.loads(self.data)

    def unchanged(self) -> bool:
        """Return False if the sender has mutated the message since sending it."""
        return pickle.dumps(self.original, 5) == self.data


def serialize(value: object, what: str) -> Serialized:
    """Pickle a mutable message; raise ContractError if that is impossible."""
    try:
        return Serialized(pickle.dumps(value, 5), value)
    except Exception as error:
        raise ContractError(
            f"a message of type {type(value).__name__} cannot be serialized: {error}",
            where=what,
            remedy="send tuples, frozen dataclasses or plain containers of values",
        ) from error


RECORDS: dict[type, tuple[str, ...]] = {}  # NamedTuple classes met, with their field names


_NEVER_NAN = frozenset(ATOMS - {float, complex})


def holds_nan(value: object) -> bool:
    """Return whether an immutable message contains a NaN, which makes it unequal to a copy of itself."""
    kind = type(value)
    if kind in _NEVER_NAN:
        return False
    if isinstance(value, (float, complex)):
        return bool(value != value)  # noqa: PLR0124 - what a NaN is
    if isinstance(value, (tuple, frozenset)):
        return any(map(holds_nan, value))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return any(holds_nan(getattr(value, field.name)) for field in dataclasses.fields(value))
    return False


def label_of(message: object) -> str:
    """Return a message's type for event ids: a tuple's leading string, a `type` key, or its class name."""
    if type(message) is tuple and message and isinstance(message[0], str):
        return _clean(message[0])
    kind = type(message)
    if kind in RECORDS:
        return kind.__name__
    if isinstance(message, str):
        return _clean(message.split(" ", 1)[0])
    if isinstance(message, dict) and isinstance(message.get("type"), str):
        return _clean(message["type"])
    return kind.__name__


def _clean(word: str) -> str:
    """Shorten a word and replace the characters that an event label may not contain."""
    kept = "".join(c if c.isprintable() and c not in "#" else "_" for c in word[:40])
    return kept or "message"


class Opaque:
    """The base class of objects that demi gives to a node and that are not part of the node's state."""

    __slots__ = ()


_SLOTS: dict[type, tuple[str, ...]] = {}


def slots_of(kind: type) -> tuple[str, ...]:
    """Return the attribute names of a class's slots, with private names mangled."""
    known = _SLOTS.get(kind)
    if known is None:
        known = _SLOTS[kind] = tuple(_slots_of(kind))
    return known


def _slots_of(kind: type) -> Iterator[str]:
    """Yield the slot names of a class and its bases; `slots_of` caches the result."""
    for base in kind.__mro__:
        slots = base.__dict__.get("__slots__", ())
        for name in (slots,) if isinstance(slots, str) else slots:
            if name not in ("__dict__", "__weakref__"):
                hidden = name.startswith("__") and not name.endswith("__")
                yield f"_{base.__name__.lstrip('_')}{name}" if hidden else name


_AS_IT_IS = frozenset({str, bool, type(None)})
_TEXT = frozenset({str})
_LOWEST = -(2**63)
_WIDE = 2**63


def to_json(value: Any, path: tuple[int, ...] = ()) -> Any:
    """Convert any value to JSON for display and traces; records become objects and sets sorted lists.

    `path` holds the ids of the enclosing values. A value that contains itself or is nested deeper than
    DEPTH_MAX is written as its class name.
    """
    kind = type(value)
    if kind in _AS_IT_IS:
        return value
    if kind is int:
        return value if _LOWEST <= value < _WIDE else _int_text(value)
    names = RECORDS.get(kind)
    if names is not None and not path:
        return _record(names, value)
    if kind is float:
        return value if math.isfinite(value) else repr(value)
    if id(value) in path or len(path) >= DEPTH_MAX:
        return f"<{kind_name(value)}>"
    inside = (*path, id(value))
    if kind is dict and _TEXT.issuperset(map(type, value)):
        return {key: to_json(value[key], inside) for key in sorted(value)}
    if kind is list or kind is tuple:
        return [to_json(part, inside) for part in value]
    return _compound_json(value, inside)


def _record(names: tuple[str, ...], value: tuple[object, ...]) -> dict[str, Any]:
    """Convert a NamedTuple to a JSON object, with a fast path for plain fields."""
    for part in value:
        if type(part) is int:
            if _LOWEST <= part < _WIDE:
                continue
        elif type(part) in _AS_IT_IS:
            continue
        path = (id(value),)
        return {name: to_json(part, path) for name, part in zip(names, value, strict=True)}
    return dict(zip(names, value))  # noqa: B905 - for each message: an option takes long


def _int_text(value: int) -> str:
    """Format a large integer in decimal, or in hexadecimal beyond Python's digit limit."""
    return str(value) if value.bit_length() < 10_000 else hex(value)


def _compound_json(value: object, path: tuple[int, ...]) -> Any:
    """Convert an enum, record, collection or subclass of a basic type to JSON."""
    if isinstance(value, Enum):
        return value.name
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        RECORDS[type(value)] = value._fields
        return {name: to_json(part, path) for name, part in zip(value._fields, value, strict=True)}
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {f.name: to_json(getattr(value, f.name), path) for f in dataclasses.fields(value)}
    if isinstance(value, (list, tuple, deque)):
        return [to_json(part, path) for part in value]
    if isinstance(value, dict):
        pairs = [
            (key if isinstance(key, str) else str(to_json(key, path)), v)
            for key, v in value.items()
        ]
        return {key: to_json(part, path) for key, part in sorted(pairs, key=lambda pair: pair[0])}
    if isinstance(value, (set, frozenset)):
        return sorted((to_json(part, path) for part in value), key=repr)
    if isinstance(value, (bytes, bytearray)):
        return value.hex()
    if isinstance(value, VALUES):
        return str(value)
    if isinstance(value, int):
        return to_json(int.__add__(value, 0))  # not its own method, which may be anything
    if isinstance(value, float):
        return to_json(float.__float__(value))
    if isinstance(value, str):
        return str.__str__(value)
    return f"<{kind_name(value)}>"


def kind_name(value: object) -> str:
    """Return the qualified class name of a value, which unlike `repr` contains no address."""
    return type(value).__qualname__
