"""Call and leave the functions of a Go program, and recognize their prologues.

A frame has its return address at the stack pointer, and its caller's frame pointer just below that.

Source: "Go internal ABI specification", section "arm64 architecture".
"""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence

from demi.interpose.processes.tracer.arm64.instructions import (
    SIZE,
    branch_distance,
    decode,
    is_jump,
    signed_field,
)
from demi.interpose.processes.tracer.arm64.registers import Registers
from demi.interpose.processes.tracer.machine_code import load
from demi.interpose.processes.tracer.memory import Memory

_GOROUTINE = 28
_LINK_FOR_MORESTACK = 3
_LOADS_STACK_LIMIT = 0xF9400B90  # ldr x16, [x28, #16]
_SETS_FRAME_POINTER = 0xD10023FD  # sub x29, sp, #8
_PROLOGUE_BYTES = 64
_GROW_PATH_BYTES = 160
_STACK_GUARD_BYTES = 1024  # what the runtime's functions without a check may need

EPILOGUE_FUNCTION = "runtime.badmcall2"
"""Every program has this function, and none runs it. Its end is replaced by `go_return.S`."""
_BRIDGE_BYTES = 32  # its frame
# Behind the call of `throw` come a `nop`, three instructions that grow the stack, and padding.
EPILOGUE = re.compile(rb"(?<=[\x94-\x97])\x1f\x20\x03\xd5\xe3\x03\x1e\xaa.{8}\x00{8}", re.S)


def count_spill_bytes(code: bytes) -> int:
    """Return the size of the first instructions that only save or reload registers."""
    for index, (word,) in enumerate(struct.iter_unpack("<I", code)):
        if word & 0x3B0003E0 != 0x390003E0:  # `ldr` or `str` at an offset from the stack pointer
            return index * SIZE
    return len(code)


def goroutine(registers: Registers) -> int:
    """Return the address of the running goroutine's `g`."""
    address: int = registers.regs[_GOROUTINE]
    return address


def first_argument(registers: Registers) -> int:
    """Return the first argument of the function at whose entry a thread stands."""
    value: int = registers.regs[0]
    return value


def set_result(registers: Registers, value: int) -> None:
    """Replace the first result of the function that has just returned, which is in the same register."""
    _set_values(registers, [value])


def _set_values(registers: Registers, values: Sequence[int]) -> None:
    registers.regs[: len(values)] = values


def _push_frame(registers: Registers, memory: Memory, size: int) -> None:
    """Put a frame of zeros on the stack, which saves the link register and the frame pointer."""
    registers.sp -= size
    saved = struct.pack("<QQ", registers.frame_pointer, registers.link)
    memory.write(registers.sp - 8, saved.ljust(size, b"\0"))


def call(
    registers: Registers, memory: Memory, function: int, *arguments: int, room: int = 0
) -> None:
    """Enter a function that returns to the current instruction.

    Only `asyncPreempt` restores the stack pointer and the link register; otherwise the caller must.
    """
    _push_frame(registers, memory, 16 + room)
    registers.link = registers.pc
    registers.pc = function
    _set_values(registers, arguments)


def return_from(registers: Registers, memory: Memory, *results: int) -> None:
    """Leave the function at whose entry a thread stands."""
    registers.pc = registers.link
    _set_values(registers, results)


def replace_call(
    registers: Registers, memory: Memory, function: int, argument: int, epilogue: int
) -> bool:
    """Enter `function` in place of the call of `morestack` at which a thread stands.

    The runtime cannot walk a stack through a function without a frame. So the caller gets its frame, and
    seems to have called `EPILOGUE_FUNCTION` from its prologue, where only its saved arguments are live.
    If the stack has no room for that, `morestack` is called, and returns to the same instruction.
    """
    site = registers.pc
    path = decode(memory.read(site, _GROW_PATH_BYTES))
    last = next(index for index, word in enumerate(path) if is_jump(word))
    entry = site + SIZE * last + (branch_distance(path[last]) or 0)
    size, offset = _find_frame(decode(memory.read(entry, _PROLOGUE_BYTES)))
    lowest = int.from_bytes(memory.read(goroutine(registers), 8), "little")
    if registers.sp - size - _BRIDGE_BYTES < lowest + _STACK_GUARD_BYTES:
        registers.regs[_LINK_FOR_MORESTACK] = registers.link
        registers.link, registers.pc = site, site + (branch_distance(path[0]) or 0)
        return False
    for frame_bytes, returns_to in ((size, entry + offset), (_BRIDGE_BYTES, epilogue)):
        _push_frame(registers, memory, frame_bytes)
        registers.frame_pointer = registers.sp - 8
        registers.link = returns_to
    way_back = struct.pack("<II", size + _BRIDGE_BYTES, site + SIZE - (entry + offset))
    memory.write(registers.sp + 16, way_back)
    memory.write(epilogue, load("go_return").code)
    registers.pc = function
    _set_values(registers, [argument])
    return True


def _find_frame(prologue: Sequence[int]) -> tuple[int, int]:
    """Return the size of a function's frame and an offset at which it has that frame, or zeros."""
    end = prologue.index(_SETS_FRAME_POINTER) if _SETS_FRAME_POINTER in prologue else 0
    size = constant = 0
    for word in prologue[:end]:
        if word & 0xFFE00FFF == 0xF8000FFE:  # str x30, [sp, #-SIZE]!
            size = -signed_field(word, 12, 9)
        elif word & 0xFF80001F == 0xD1000014:  # sub x20, ..., #PART
            size += (word >> 10 & 0xFFF) << 12 * (word >> 22 & 1)
        elif word & 0xFFE0001F == 0xD280001B:  # mov x27, #SIZE
            constant = word >> 5 & 0xFFFF
        elif word == 0xCB3B63F4:  # sub x20, sp, x27
            size = constant
        elif word & 31 == 27:  # It gets another kind of constant.
            constant = 0
    return size, SIZE * end


def find_grow_path(code: bytes) -> int | None:
    """Return the offset to which a function jumps if its stack is too small; None if it has no check."""
    prologue = decode(code[:_PROLOGUE_BYTES])
    if _LOADS_STACK_LIMIT not in prologue[:1] or not _find_frame(prologue)[0]:
        return None
    for index, word in enumerate(prologue):
        if word & 0xFF00001F == 0x54000009:  # b.ls
            return SIZE * index + (branch_distance(word) or 0)
    return None
