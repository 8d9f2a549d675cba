"""Copy node states, and serialize them to canonical text that is the same in every process.

Immutable parts are shared and their text is cached, so both operations cost only what has changed.
Aliasing within a node is preserved. A class may define `snapshot()` and `restore(saved)` instead.
Files, locks, threads, generators and closures over mutable values cannot be copied, and raise an error.
"""

from __future__ import annotations

import dataclasses
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from hashlib import blake2b
from operator import is_
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, cast

from demi.core.errors import ContractError
from demi.interpose.payload import ATOMS, VALUES, Freezer, Opaque, slots_of

Memo = dict[int, Any]
_SHARED = (Enum, type, ModuleType, Opaque, *VALUES)
_CONTAINERS: tuple[type, ...] = (defaultdict, OrderedDict, dict, list, set, deque, bytearray)
_REFUSED = ("builtins", "_thread", "_io", "threading", "socket", "weakref")
_REMEDY = "define snapshot() and restore(saved) on the node, or keep it out of its state"


def copy_state(value: object, freezer: Freezer, memo: Memo, path: str) -> object:
    """Deep-copy a state value, sharing its immutable parts.

    Raises ContractError, naming `path`, for a value that cannot be copied.
    """
    kind = type(value)
    if kind in ATOMS or (kind is tuple and freezer.immutable(value)) or isinstance(value, _SHARED):
        return value
    key = id(value)
    if key in memo:
        return memo[key]
    if isinstance(value, (FunctionType, BuiltinFunctionType, MethodType)):
        return _copy_function(value, freezer, memo, path)
    fixed = isinstance(value, (tuple, frozenset, int, str, bytes, float))
    if (fixed or dataclasses.is_dataclass(value)) and freezer.immutable(value):
        return value
    if isinstance(value, (tuple, frozenset)):
        parts = [copy_state(part, freezer, memo, f"{path}[...]") for part in value]
        if key in memo:  # one of its parts led back to it
            return memo[key]
        copied: Any = (
            kind.__new__(kind, *parts)
            if hasattr(value, "_fields")
            else _rebuild_immutable(kind, parts)
        )
    else:
        copied = _empty_instance(value, kind, path)
    memo[key] = copied
    _fill(copied, value, kind, freezer, memo, path)
    return copied


def _rebuild_immutable(kind: type, parts: list[object]) -> object:
    """Create a tuple or frozenset of the class `kind` from copied parts."""
    base: Any = tuple if issubclass(kind, tuple) else frozenset
    return base.__new__(kind, parts)


def _empty_instance(value: Any, kind: type, path: str) -> object:
    """Create an empty object of the same class as `value`. Raises ContractError if that is impossible."""
    for base in _CONTAINERS:
        if issubclass(kind, base):
            made: Any = cast(Any, base).__new__(kind)
            if isinstance(made, deque):
                deque.__init__(made, maxlen=value.maxlen)
            return made
    plain = hasattr(value, "__dict__") or slots_of(kind)
    if plain and kind.__module__ not in _REFUSED:
        try:
            return object.__new__(kind)
        except TypeError:  # its state is in C, out of reach
            pass
    raise ContractError(
        f"{path} holds a {kind.__qualname__}, which cannot be copied", remedy=_REMEDY
    )


def _fill(copied: Any, value: Any, kind: type, freezer: Freezer, memo: Memo, path: str) -> None:
    """Copy a value's contents and fields into an empty instance, bypassing overridden methods."""

    def copy(part: object, where: str) -> object:
        """Copy one part, extending the path for error messages."""
        return part if type(part) in ATOMS else copy_state(part, freezer, memo, path + where)

    if isinstance(value, dict):
        put = OrderedDict.__setitem__ if isinstance(value, OrderedDict) else dict.__setitem__
        for name, part in value.items():
            put(copied, copy(name, "[...]"), copy(part, f"[{name!r}]"))
        if isinstance(value, defaultdict):
            copied.default_factory = copy(value.default_factory, ".default_factory")
    elif isinstance(value, list):
        list.extend(copied, [copy(part, "[...]") for part in value])
    elif isinstance(value, deque):
        deque.extend(copied, [copy(part, "[...]") for part in value])
    elif isinstance(value, set):
        set.update(copied, [copy(part, "[...]") for part in value])
    elif isinstance(value, bytearray):
        bytearray.extend(copied, value)
    if kind not in _CONTAINERS and kind is not tuple and kind is not frozenset:
        _fill_fields(copied, value, kind, freezer, memo, path)


def _fill_fields(
    copied: object, value: object, kind: type, freezer: Freezer, memo: Memo, path: str
) -> None:
    """Copy an object's attributes and slots into another instance."""
    fields = getattr(value, "__dict__", None)
    if fields:
        mine = copied.__dict__
        mine.update(fields)
        for name, part in fields.items():
            if type(part) not in ATOMS:
                mine[name] = copy_state(part, freezer, memo, f"{path}.{name}")
    for name in slots_of(kind):
        if hasattr(value, name):
            part = copy_state(getattr(value, name), freezer, memo, f"{path}.{name}")
            object.__setattr__(copied, name, part)


def _copy_function(value: Any, freezer: Freezer, memo: Memo, path: str) -> object:
    """Rebind a method to the copy of its object, or share a function whose closure is immutable."""
    owner = getattr(value, "__self__", None)
    if owner is not None and not isinstance(owner, ModuleType):
        kept = copy_state(owner, freezer, memo, f"{path}.__self__")
        if isinstance(value, MethodType):
            return MethodType(value.__func__, kept)
        return getattr(kept, value.__name__)
    for cell in getattr(value, "__closure__", None) or ():
        try:
            inside = cell.cell_contents
        except ValueError:  # not bound yet
            continue
        fixed = isinstance(inside, (*_SHARED, BuiltinFunctionType)) or freezer.immutable(inside)
        if inside is not value and not fixed:
            raise ContractError(
                f"{path} holds {value.__qualname__}, a function that closes over a "
                f"{type(inside).__qualname__}, which cannot be copied",
                remedy="keep the values in the node's fields; a method of the node is fine",
            )
    return value


@dataclasses.dataclass(frozen=True, slots=True)
class Saved:
    """A snapshot of a node: a private copy of it or, if `hooked`, the result of its `snapshot()`."""

    cls: type
    state: object
    hooked: bool = False


def has_hooks(cls: type) -> bool:
    """Return whether a node class defines both `snapshot` and `restore`."""
    return callable(getattr(cls, "snapshot", None)) and callable(getattr(cls, "restore", None))


def save_object(node: Any, freezer: Freezer) -> Saved:
    """Return an immutable snapshot of a node. Raises ContractError if it cannot be copied."""
    cls = type(node)
    if has_hooks(cls):
        return Saved(cls, node.snapshot(), True)
    return Saved(cls, _copy_node(node, cls, freezer))


def load_object(saved: Saved, freezer: Freezer) -> Any:
    """Create a new node object from a snapshot."""
    if saved.hooked:
        node: Any = object.__new__(saved.cls)
        node.restore(saved.state)
        return node
    return _copy_node(saved.state, saved.cls, freezer)


def _copy_node(node: object, cls: type, freezer: Freezer) -> object:
    """Copy a node object field by field, without calling its constructor."""
    copied: Any = object.__new__(cls)
    _fill_fields(copied, node, cls, freezer, {id(node): copied}, cls.__qualname__)
    return copied


_INT = frozenset({int})
_PLAIN = frozenset({int, str, bool})
_TEXT_MAX = 64  # longer parts are written as their digest, so a long log costs nothing twice
_KEPT_MAX = 4096  # texts remembered; cleared when full, so memory stays flat
_PARTS_MAX = 100_000  # a few dozen objects that all refer to each other have more paths than atoms
_PATH_MAX = 150  # well below what Python's own stack allows


@dataclass(slots=True)
class Written:
    """The cached canonical text of one node.

    Attributes:
        kind: Its class.
        hooked: Whether the parts come from its own `snapshot()`, and so never change.
        head: The text before the parts.
        fluid: The indexes of parts that may be modified in place.
        digest: The hash of `whole`, or "" if not yet computed.
    """

    kind: type
    hooked: bool
    head: str
    parts: tuple[Any, ...] = ()
    texts: list[str] = field(default_factory=list)
    fluid: list[int] = field(default_factory=list)
    whole: str = ""
    digest: str = ""


_NOTHING = object()


class Canon:
    """Serializes node states to canonical text, caching the text of immutable parts."""

    __slots__ = ("_freezer", "_kept", "_layouts", "_nodes")

    def __init__(self, freezer: Freezer) -> None:
        self._freezer = freezer
        self._kept: dict[int, tuple[object, str]] = {}  # id -> the part itself and its text
        self._nodes: dict[int, Written] = {}
        self._layouts: dict[tuple[Any, ...], tuple[str, tuple[str, ...]]] = {}

    def node(self, actor: object, node: int) -> Written:
        """Serialize the node with this index, reusing the text of its unchanged parts."""
        last, parts = self.snapshot(actor, node)
        if parts is None:
            head, parts = self._fields(actor, last.kind)
            if head != last.head:
                last.head = head
                last.parts = ()
        return self.update_text(last, parts)

    def snapshot(self, actor: Any, node: int) -> tuple[Written, tuple[object, ...] | None]:
        """Return a node's cache entry and its `snapshot()` parts, or None for those if it has no
        such method.
        """
        last = self._nodes.get(node)
        if last is None or last.kind is not type(actor):
            kind = type(actor)
            last = self._nodes[node] = Written(kind, has_hooks(kind), f"{kind.__qualname__}<")
        if not last.hooked:
            return last, None
        parts = actor.snapshot()
        return last, parts if type(parts) is tuple else (parts,)

    def update_text(self, last: Written, parts: tuple[object, ...]) -> Written:
        """Update a node's cached text for its current parts, and return the cache entry."""
        before = last.parts
        if len(parts) != len(before):
            last.texts = [""] * len(parts)
            before = (_NOTHING,) * len(parts)
        elif not last.fluid and last.whole and all(map(is_, parts, before, strict=False)):
            return last
        last.parts = parts
        try:
            self._write(last, before)
        except BaseException:
            last.parts = ()  # some texts are old
            raise
        return last

    def _fields(self, actor: object, kind: type) -> tuple[str, tuple[object, ...]]:
        """Return the text that names a node's class and fields, and the values sorted by field name."""
        if slots_of(kind):
            fields = fields_of(actor)
            joined = ",".join([name for name, _ in fields])
            return f"{kind.__qualname__}<{joined}=", tuple([value for _, value in fields])
        values = actor.__dict__
        layout = (kind, *values)
        known = self._layouts.get(layout)
        if known is None:
            if len(self._layouts) >= _KEPT_MAX:
                self._layouts.clear()
            names = tuple(sorted(values))
            known = self._layouts[layout] = f"{kind.__qualname__}<{','.join(names)}=", names
        return known[0], tuple([values[name] for name in known[1]])

    def _write(self, last: Written, before: tuple[object, ...]) -> None:
        """Serialize the parts that differ from `before`, and rebuild the whole text."""
        texts = last.texts
        fluid = []
        place = -1
        for part in last.parts:
            place += 1
            if part is before[place] and place not in last.fluid:
                continue
            if type(part) in ATOMS:
                texts[place] = repr(part)
                continue
            found = self._kept.get(id(part))
            if found is not None:
                texts[place] = found[1]
                continue
            texts[place] = text = canonical(part)
            fixed = last.hooked or self._freezer.immutable(part)
            if len(text) > _TEXT_MAX:
                texts[place] = text = blake2b(text.encode(), digest_size=16).hexdigest()
                if fixed:
                    self._keep(part, text)
            if not fixed:
                fluid.append(place)
        last.fluid = fluid
        last.whole = f"{last.head}{'|'.join(texts)}>"
        last.digest = ""

    def _keep(self, part: object, text: str) -> None:
        """Cache the text of an immutable part by its identity."""
        if len(self._kept) >= _KEPT_MAX:
            self._kept.clear()
        self._kept[id(part)] = (part, text)


def canonical(value: object) -> str:
    """Return a text that is equal for equal values in every process.

    A cyclic reference is written as the number of levels up, such as `^2`.
    """
    try:
        return _text(value)
    except (
        RecursionError,
        ValueError,
    ):  # a cycle, or an int too long for repr: rare, so tried second
        return _CycleSafeSerializer().text(value, ())


def _text(value: Any) -> str:
    """Return the canonical text of a value, with shortcuts for common atoms and no check for cycles."""
    kind = type(value)
    if kind is int or kind is str or kind is bool or value is None or kind is bytes:
        return repr(value)
    if kind is dict and len(value) == 1:
        ((key, part),) = value.items()
        if type(key) in _PLAIN and type(part) in _PLAIN:
            return f"{{{key!r}:{part!r}}}"
    if kind is list:
        return f"[{','.join(map(_text, value))}]"
    if kind is dict and type(next(iter(value), None)) is str:
        pairs = sorted(zip(map(_text, value), map(_text, value.values()), strict=True))
        return f"{{{','.join(map(':'.join, pairs))}}}"
    return _compound(value, kind, _text)


def _compound(value: Any, kind: type, text: Callable[[Any], str]) -> str:
    """Return the canonical text of a container or object, using `text` for its parts."""
    if kind is tuple:
        return f"({','.join([text(part) for part in value])})"
    if kind is dict and len(value) == 1:
        ((key, part),) = value.items()
        return f"{{{text(key)}:{text(part)}}}"
    if isinstance(value, Enum):
        return f"{kind.__qualname__}.{value.name}"
    if isinstance(value, tuple):
        return f"{kind.__qualname__}({','.join([text(part) for part in value])})"
    if isinstance(value, (list, deque)):
        return f"[{','.join([text(part) for part in value])}]"
    if isinstance(value, (set, frozenset)):
        return "{" + (",".join(sorted([text(part) for part in value])) or ",") + "}"  # {} is a dict
    if isinstance(value, dict):
        if (
            len(value) > 1
            and set(map(type, value)) <= _INT
            and set(map(type, value.values())) <= _PLAIN
        ):
            return "{" + repr(sorted(value.items()))[1:-1] + "}"  # a table of numbers: all in C
        pairs = sorted([(text(key), text(part)) for key, part in value.items()])
        return "{" + ",".join([f"{key}:{part}" for key, part in pairs]) + "}"
    if isinstance(value, (int, float, str, bytes, bytearray, complex, *VALUES)):
        return repr(value)
    if isinstance(value, (type, FunctionType, MethodType, Opaque)):
        return getattr(value, "__qualname__", kind.__qualname__)
    return f"{kind.__qualname__}<{','.join([f'{k}={text(part)}' for k, part in fields_of(value)])}>"


def renamed(value: object, names: Mapping[str, str]) -> str:
    """Return the canonical text of a value, with each string in `names` replaced."""

    def text(part: Any) -> str:
        """Return the canonical text of one part, with node names replaced."""
        kind = type(part)
        if kind is str:
            return repr(names.get(part, part))
        if isinstance(part, dict):
            pairs = sorted((text(key), text(value)) for key, value in part.items())
            return "{" + ",".join([f"{key}:{value}" for key, value in pairs]) + "}"
        return _compound(part, kind, text)

    return text(value)


class _CycleSafeSerializer:
    """Computes canonical text for values that may contain reference cycles."""

    def __init__(self) -> None:
        self._left = _PARTS_MAX

    def text(self, value: object, path: tuple[int, ...]) -> str:
        """Return the canonical text of a value that is nested inside the objects with the ids in `path`."""
        if type(value) is int:
            return repr(value) if value.bit_length() < 10_000 else hex(value)
        if id(value) in path:
            return f"^{len(path) - path.index(id(value))}"
        self._left -= 1
        if self._left < 0 or len(path) > _PATH_MAX:
            raise ContractError(
                "a node's state or message has too many reference cycles to be serialized",
                remedy="break the cycles, or define snapshot() and restore(saved) on the node",
            )
        inner = (*path, id(value))
        return _compound(value, type(value), lambda part: self.text(part, inner))


def fields_of(value: object) -> list[tuple[str, object]]:
    """Return the instance fields of an object, from `__dict__` and slots, sorted by name."""
    found = dict(getattr(value, "__dict__", {}))
    for name in slots_of(type(value)):
        if hasattr(value, name):
            found[name] = getattr(value, name)
    return sorted(found.items())
