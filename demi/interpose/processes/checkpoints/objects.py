"""Save a graph of Python objects, and restore it in place any number of times.

A snapshot keeps the shallow state of every mutable object that is reachable from its roots. Restoring puts
that state back into the same objects, so closures, bound methods and references from outside stay valid,
which they would not with `copy.deepcopy`.
"""

from __future__ import annotations

import hashlib
import re
import struct
import types
import weakref
import zlib
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable
from enum import Enum
from functools import cache, partial
from itertools import count
from pathlib import PurePath
from typing import Any, NamedTuple

import msgspec

from demi.interpose.processes.checkpoints.errors import CheckpointError
from demi.interpose.random_stream import Stream

_SCALARS = frozenset({type(None), bool, int, float, str, bytes})
_CONSTANTS = (
    type,
    range,
    Enum,
    PurePath,
    re.Pattern,
    struct.Struct,
    types.GenericAlias,
    types.ModuleType,
    types.MappingProxyType,
    types.MethodDescriptorType,
    weakref.ref,
    weakref.finalize,
)
_CALLABLES = types.MethodType, types.BuiltinMethodType, types.FunctionType, partial
_TRANSPARENT_BASES = frozenset(
    {object, int, str, bytes, tuple, frozenset, dict, list, set, deque, bytearray}
    | {OrderedDict, defaultdict, *msgspec.Struct.__mro__}
)
"""The classes written in C whose whole state this module can read."""
# bits of `type.__flags__`
_HEAP_TYPE = 1 << 9
_IMMUTABLE_TYPE = 1 << 8
_UNSET = object()


def _clone_counter(next_number: Any) -> Callable[[], int]:
    """Clone the `__next__` of an `itertools.count`, which shows its state only in its `repr`."""
    return count(int(repr(next_number.__self__).removeprefix("count(")[:-1])).__next__


_CLONERS: dict[type, Callable[[Any], Any]] = {
    hashlib.blake2b: hashlib.blake2b.copy,
    type(zlib.decompressobj()): lambda state: state.copy(),
    types.MethodWrapperType: _clone_counter,
}
"""Objects that cannot be set back. An attribute that holds one gets a clone instead."""


class _Layout(NamedTuple):
    """Where the instances of a class keep their state."""

    slots: tuple[types.MemberDescriptorType, ...]
    has_dict: bool


def _is_written_in_python(kind: type) -> bool:
    """Return whether a class was defined in Python, and so has no hidden state in C."""
    has_methods_in_c = any(
        type(member) is types.MethodDescriptorType and member.__objclass__ is kind
        for member in vars(kind).values()
    )
    return kind.__flags__ & (_HEAP_TYPE | _IMMUTABLE_TYPE) == _HEAP_TYPE and not has_methods_in_c


@cache
def _layout_of(kind: type) -> _Layout:
    """Return where a class's instances keep their state.

    Raises CheckpointError if part of it is hidden in C.
    """
    slots: list[types.MemberDescriptorType] = []
    for base in kind.__mro__:
        if _is_written_in_python(base):
            members = vars(base).values()
            slots += [member for member in members if type(member) is types.MemberDescriptorType]
        # A `Stream` does not use the state that it inherits from `random.Random`.
        elif base not in _TRANSPARENT_BASES and kind is not Stream:
            raise CheckpointError(
                f"an object of the class {kind.__qualname__} in demi or in a framing",
                is_transient=kind is types.GeneratorType,  # a parser in the middle of a message
            )
    return _Layout(tuple(slots), kind.__dictoffset__ != 0)


class ObjectSnapshot:
    """The state of all objects that are reachable from some roots.

    Args:
        roots: Where the search begins.
        excluded: Objects that are neither saved nor searched.
        excluded_types: Classes whose instances are neither saved nor searched.

    Raises:
        CheckpointError: If the state of an object cannot be read.
    """

    def __init__(
        self, roots: Iterable[object], excluded: Iterable[object], excluded_types: tuple[type, ...]
    ) -> None:
        """Save the state of every object reachable from `roots`, without entering the `excluded` objects
        or instances of `excluded_types`.
        """
        self._mappings: list[tuple[dict[Any, Any], list[tuple[Any, Any]]]] = []
        self._sequences: list[tuple[Any, Any]] = []
        self._sets: list[tuple[set[Any], list[Any]]] = []
        self._cells: list[tuple[types.CellType, object]] = []
        self._slots: list[tuple[object, tuple[types.MemberDescriptorType, ...], list[object]]] = []
        self._cloned_attributes: list[tuple[object, str, int]] = []
        self._clones: dict[int, object] = {}
        ignored = _CONSTANTS + excluded_types
        seen = {id(item): item for item in excluded}  # The values keep the ids from being reused.
        pending = [*roots]
        while pending:
            item = pending.pop()
            if type(item) not in _SCALARS and id(item) not in seen:
                seen[id(item)] = item
                if not isinstance(item, ignored):
                    pending += self._save(item)

    def _save(self, item: object) -> Iterable[object]:
        """Save the shallow state of an object, and return the objects that it refers to."""
        if isinstance(item, _CALLABLES):
            return _references_of_callable(item)
        if isinstance(item, types.CellType):
            self._cells.append((item, item.cell_contents))
            return (item.cell_contents,)
        kind: type = type(item)
        layout = _layout_of(kind)
        references = self._save_elements(item)
        attributes: list[tuple[str, object]] = []
        if layout.slots:
            values = [_read_slot(slot, item) for slot in layout.slots]
            self._slots.append((item, layout.slots, values))
            attributes += zip([slot.__name__ for slot in layout.slots], values, strict=True)
        if layout.has_dict:
            self._mappings.append((vars(item), [*vars(item).items()]))
            attributes += vars(item).items()
        for name, value in attributes:
            if type(value) in _CLONERS:
                self._clones[id(value)] = _CLONERS[type(value)](value)
                self._cloned_attributes.append((item, name, id(value)))
            else:
                references.append(value)
        return references

    def _save_elements(self, item: object) -> list[object]:
        """Save the elements of a container, and return them. Other objects have none."""
        if isinstance(item, dict):
            self._mappings.append((item, [*item.items()]))
            return [*item, *item.values()]
        if isinstance(item, bytearray):
            self._sequences.append((item, bytes(item)))
            return []
        if isinstance(item, list | deque):
            self._sequences.append((item, [*item]))
        elif isinstance(item, set):
            self._sets.append((item, [*item]))
        elif not isinstance(item, tuple | frozenset):
            return []
        return [*item]

    def restore(self) -> None:
        """Give every saved object the state that it had."""
        for mapping, items in self._mappings:
            mapping.clear()
            # `Counter.update` would count the pairs, and `dict.update` would corrupt an OrderedDict.
            (OrderedDict if isinstance(mapping, OrderedDict) else dict).update(mapping, items)
        for sequence, elements in self._sequences:
            sequence.clear()
            sequence.extend(elements)
        for members, elements in self._sets:
            members.clear()
            members.update(elements)
        for cell, content in self._cells:
            cell.cell_contents = content
        for item, slots, values in self._slots:
            for slot, value in zip(slots, values, strict=True):
                if _read_slot(slot, item) is value:
                    continue
                if value is _UNSET:
                    slot.__delete__(item)
                else:
                    slot.__set__(item, value)
        clones = {key: _CLONERS[type(saved)](saved) for key, saved in self._clones.items()}
        for item, name, key in self._cloned_attributes:
            setattr(item, name, clones[key])


def _read_slot(slot: types.MemberDescriptorType, item: object) -> object:
    """Return the value of an object's slot, or `_UNSET` if it has none."""
    try:
        return slot.__get__(item)
    except AttributeError:
        return _UNSET


def _references_of_callable(function: Any) -> Iterable[object]:
    """Return the objects that a partial, a closure of demi or a bound method refers to."""
    if isinstance(function, partial):
        return function.func, *function.args, *function.keywords.values()
    if isinstance(function, types.FunctionType):
        # What the functions of a target refer to is not part of a run.
        is_ours = (function.__module__ or "").startswith("demi.")
        return function.__closure__ or () if is_ours else ()
    return (function.__self__,)
