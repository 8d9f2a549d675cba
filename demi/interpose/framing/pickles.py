"""Show what a pickle holds by reading its opcodes. Nothing is imported, called or unpickled."""

from __future__ import annotations

import pickletools
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

from demi.interpose.framing.base import value_of

MAX_OPCODES = 5000
MAX_VALUES = 2000
MAX_DEPTH = 16
"""References let a short pickle contain itself, or billions of values."""
PROTO = b"\x80"
_CONSTANTS = {"NONE": None, "NEWTRUE": True, "NEWFALSE": False}
_SEQUENCES = "TUPLE", "LIST", "FROZENSET", "EMPTY_TUPLE", "EMPTY_LIST", "EMPTY_SET"
_LITERALS = "INT", "LONG", "FLOAT", "STRING", "UNICODE", "BYTE", "GLOBAL"


def read_pickle(data: bytes) -> object:
    """Return a pickle of protocol 2 or later as JSON data. Raises ValueError for any other bytes.

    An object becomes a dictionary with its `class`, its `arguments` and its attributes.
    """
    try:
        return _as_json(_read_opcodes(data), iter(range(MAX_VALUES)), 0)
    except StopIteration:
        raise ValueError("the pickle has too many values") from None


def _read_opcodes(data: bytes) -> object:
    stacks: list[list[Any]] = [[]]
    memo: dict[object, object] = {}
    opcodes = pickletools.genops(data) if data.startswith(PROTO) else ()
    with suppress(LookupError, TypeError, AttributeError):
        for opcode, argument, position in islice(opcodes, MAX_OPCODES):
            name = opcode.name
            operands = opcode.stack_before
            if name == "STOP" and position == len(data) - 1:
                return stacks[-1].pop()
            if name == "MARK":
                stacks.append([])
            elif name.endswith("PUT") or name == "MEMOIZE":
                memo[len(memo) if argument is None else argument] = stacks[-1][-1]
            elif name.endswith("GET"):
                stacks[-1].append(memo[argument])
            elif name not in ("PROTO", "FRAME"):
                items, count = [], len(operands)
                if pickletools.markobject in operands:
                    items, count = stacks.pop(), operands.index(pickletools.markobject)
                for _ in range(count):
                    items.insert(0, stacks[-1].pop())
                stacks[-1].append(_build(name, argument, items))
    raise ValueError("this is no pickle, or too long a one")


def _build(opcode: str, argument: object, items: list[Any]) -> object:
    """Return what stands for the result of an opcode. Raises KeyError for one that is not supported."""
    if opcode.startswith(_SEQUENCES):
        return items
    match opcode, items:
        case "EMPTY_DICT", _:
            result: object = {}
        case "APPEND" | "APPENDS" | "ADDITEMS", [list(result), *added]:
            items[0].extend(added)
        case "APPEND" | "APPENDS", [dict(result), *added]:  # An object such as a deque.
            items[0].setdefault("items", []).extend(added)
        case "SETITEM" | "SETITEMS", [dict(result), *added]:
            items[0].update(zip(added[::2], added[1::2], strict=True))
        case "STACK_GLOBAL", [_, result]:
            pass
        case "REDUCE", ["_codecs encode", [str(text), _]]:  # Protocol 2 has no opcode for bytes.
            result = text.encode("latin-1")
        case "REDUCE" | "NEWOBJ", [str(name), arguments]:
            result = {"class": name.rpartition(" ")[2], "arguments": arguments}
        case "BUILD", [dict(result), state]:
            items[0].update(state if isinstance(state, dict) else {"state": state})
        case _:
            is_literal = any(word in opcode for word in _LITERALS)
            result = argument if is_literal else _CONSTANTS[opcode]
    return result


def _as_json(value: object, budget: Iterator[int], depth: int) -> object:
    next(budget)
    if depth > MAX_DEPTH:
        raise ValueError("the pickle is nested too deeply")
    if isinstance(value, dict):
        keys = [str(_as_json(key, budget, depth + 1)) for key in value]
        if len({*keys}) < len(keys):  # as with 1 and "1"
            keys = [*map(repr, value)]
        items = [_as_json(item, budget, depth + 1) for item in value.values()]
        return dict(zip(keys, items, strict=True))
    if isinstance(value, list):
        return [_as_json(item, budget, depth + 1) for item in value]
    if isinstance(value, bytes | bytearray):
        return value_of(bytes(value))
    if value is None or (isinstance(value, int) and value.bit_length() < 64):
        return value
    return value_of(str(value).encode(errors="replace"))
