"""Encode and decode OpenFlow actions and instructions (specification 1.3.5, sections 7.2.4 and 7.2.5).

A decoded action is a plain, hashable tuple:

    ("output", port, max_len)   ("group", id)   ("set", field index, value)
    ("push_vlan", ethertype)    ("pop_vlan",)   ("queue", id)   ("nop", type)
"""

from __future__ import annotations

import struct
from typing import Any, NamedTuple

from demi.targets.sdn.openflow.oxm import decode_field, encode_field
from demi.targets.sdn.openflow.wire import Malformed, NotSimulated

Action = tuple[str | int, ...]
_OUTPUT = 0
_PUSH_VLAN = 17
_POP_VLAN = 18
_QUEUE = 21
_GROUP = 22
_SET = 25
_IGNORED = {11: 8, 12: 8, 15: 8, 16: 8, 23: 8, 24: 8}  # copies and changes of a TTL: not modelled
_OF_OTHER_SWITCHES = (19, 20, 26, 27, 0xFFFF)  # MPLS, PBB and the actions of vendors
_GOTO = 1
_METADATA = 2
_WRITE = 3
_APPLY = 4
_CLEAR = 5
_METER = 6
NO_GOTO = -1
DUPLICATE_INSTRUCTION = 0xFFFF, 2600
"""OpenFlow 1.3 has this error only as an extension of the ONF."""


class Instructions(NamedTuple):
    """The instructions of a flow entry.

    `goto` is -1 for none; `metadata` is (value, mask), mask 0 for none.
    """

    apply: tuple[Action, ...] = ()
    write: tuple[Action, ...] = ()
    clear: bool = False
    goto: int = NO_GOTO
    metadata: tuple[int, int] = (0, 0)


def encode_actions(actions: tuple[Action, ...]) -> bytes:
    """Encode a list of actions in OpenFlow's wire format."""
    return b"".join(_encode(action) for action in actions)


def _encode(action: Action) -> bytes:
    """Encode one action in OpenFlow's wire format."""
    match action:
        case ("output", int(port), int(max_len)):
            return struct.pack("!HHIH6x", _OUTPUT, 16, port, max_len)
        case ("group", int(group)):
            return struct.pack("!HHI", _GROUP, 8, group)
        case ("set", int(index), int(value)):
            body = encode_field(index, value)
            length = 4 + len(body)
            padded = length + (-length % 8)
            return struct.pack("!HH", _SET, padded) + body + bytes(padded - length)
        case ("push_vlan", int(ethertype)):
            return struct.pack("!HHH2x", _PUSH_VLAN, 8, ethertype)
        case ("pop_vlan",):
            return struct.pack("!HH4x", _POP_VLAN, 8)
        case ("queue", int(queue)):
            return struct.pack("!HHI", _QUEUE, 8, queue)
        case ("nop", int(kind)):
            return struct.pack("!HH4x", kind, 8)
    raise ValueError(f"not an action: {action!r}")


def decode_actions(data: bytes, offset: int, end: int) -> tuple[Action, ...]:
    """Decode the actions between two offsets. Raises Malformed."""
    actions: list[Action] = []
    while offset < end:
        if end - offset < 8:
            raise Malformed("an action is cut short", (2, 1))  # BAD_ACTION, BAD_LEN
        kind, length = struct.unpack_from("!HH", data, offset)
        if length < 8 or length % 8 or offset + length > end:
            raise Malformed(f"an action of {length} bytes", (2, 1))
        actions.append(_decode(data, offset, kind, length))
        offset += length
    return tuple(actions)


def _decode(data: bytes, offset: int, kind: int, length: int) -> Action:
    """Decode the action of type `kind` at offset `offset`. Raises Malformed."""
    if kind == _OUTPUT:
        if length != 16:
            raise Malformed(f"an output action of {length} bytes", (2, 1))
        port, max_len = struct.unpack_from("!IH", data, offset + 4)
        return ("output", port, max_len)
    if kind == _SET:
        index, value, _, _ = decode_field(data, offset + 4, offset + length)
        return ("set", index, value)
    if length != 8:
        raise Malformed(f"an action of type {kind} with {length} bytes", (2, 1))
    number = int(struct.unpack_from("!I", data, offset + 4)[0])
    if kind == _GROUP:
        return ("group", number)
    if kind == _PUSH_VLAN:
        return ("push_vlan", number >> 16)
    if kind == _POP_VLAN:
        return ("pop_vlan",)
    if kind == _QUEUE:
        return ("queue", number)
    if kind in _IGNORED:
        return ("nop", kind)
    problem = NotSimulated if kind in _OF_OTHER_SWITCHES else Malformed
    raise problem(f"action type {kind} is not known here", (2, 0))  # BAD_TYPE


def encode_instructions(instructions: Instructions) -> bytes:
    """Encode the instructions of a flow-mod, in execution order."""
    parts = []
    for kind, actions in ((_APPLY, instructions.apply), (_WRITE, instructions.write)):
        if kind == _WRITE and instructions.clear:
            parts.append(struct.pack("!HH4x", _CLEAR, 8))
        if actions:
            body = encode_actions(actions)
            parts.append(struct.pack("!HH4x", kind, 8 + len(body)) + body)
    value, mask = instructions.metadata
    if mask:
        parts.append(struct.pack("!HH4xQQ", _METADATA, 24, value, mask))
    if instructions.goto != NO_GOTO:
        parts.append(struct.pack("!HHB3x", _GOTO, 8, instructions.goto))
    return b"".join(parts)


def decode_instructions(data: bytes, offset: int, *, refuses_repeats: bool = False) -> Instructions:
    """Decode the instructions from an offset to the end of the data. Raises Malformed."""
    found: dict[str, Any] = {}
    kinds: set[int] = set()
    end = len(data)
    while offset < end:
        if end - offset < 8:
            raise Malformed("an instruction is cut short", (3, 7))  # BAD_INSTRUCTION, BAD_LEN
        kind, length = struct.unpack_from("!HH", data, offset)
        if length < 8 or length % 8 or offset + length > end:
            raise Malformed(f"an instruction of {length} bytes", (3, 7))
        if refuses_repeats and kind in kinds:
            raise Malformed("an entry has two instructions of one type", DUPLICATE_INSTRUCTION)
        kinds.add(kind)
        if kind == _APPLY:
            found["apply"] = decode_actions(data, offset + 8, offset + length)
        elif kind == _WRITE:
            found["write"] = decode_actions(data, offset + 8, offset + length)
        elif kind == _CLEAR:
            found["clear"] = True
        elif kind == _GOTO:
            found["goto"] = data[offset + 4]
        elif kind == _METADATA and length == 24:
            found["metadata"] = struct.unpack_from("!QQ", data, offset + 8)
        else:
            text = "meters are not supported" if kind == _METER else f"instruction type {kind}"
            raise (NotSimulated if kind == _METER else Malformed)(text, (3, 1))  # UNSUP_INST
        offset += length
    return Instructions(**found)
