"""Call and leave the functions of a Go program, and recognize their prologues.

Source: "Go internal ABI specification", section "amd64 architecture".
"""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence

from demi.interpose.processes.tracer.memory import Memory
from demi.interpose.processes.tracer.x86_64.instructions import CALL_SIZE
from demi.interpose.processes.tracer.x86_64.registers import R14, RAX, RBX, RCX, RDI, RSI, Registers

_VALUES = RAX, RBX, RCX, RDI, RSI
"""The registers for the first integer arguments, and for the first results."""
# `cmp rsp or r12, [r14+16]` and a short or a long `jbe`: Go's check that the stack has room.
_STACK_CHECK = re.compile(rb"[\x49\x4d]\x3b\x66\x10(?:\x76(.)|\x0f\x86(....))", re.S)
_PROLOGUE_BYTES = 32
EPILOGUE_FUNCTION = "runtime.Gosched"
# How that function leaves a frame of 16 bytes, before and since Go 1.21.
EPILOGUE = re.compile(rb"\x48\x8b\x6c\x24\x08\x48\x83\xc4\x10\xc3|\x48\x83\xc4\x08\x5d\xc3")
_SPILLS = re.compile(
    # A move between a register and the stack, with no, a short or a long offset.
    rb"(?:[\x66\xf2\xf3]?[\x40\x44\x48\x4c]?(?:[\x63\x88\x89\x8b]|\x0f[\x10\x11\xb6\xb7\xbe\xbf])"
    rb"(?:[\x04\x0c\x14\x1c\x24\x2c\x34\x3c]\x24|[\x44\x4c\x54\x5c\x64\x6c\x74\x7c]\x24."
    rb"|[\x84\x8c\x94\x9c\xa4\xac\xb4\xbc]\x24....)"
    # Padding of two to nine bytes.
    rb"|\x66\x90|\x66?\x0f\x1f(?:\x00|\x40\x00|\x44\x00\x00|\x80\x00{4}|\x84\x00{5}))+"
    # The jump that ends a slow path.
    rb"(?:(?:\xeb.|\xe9....)\Z)?",
    re.S,
)


def count_spill_bytes(code: bytes) -> int:
    """Return the size of the first instructions that only save or reload registers, or pad the code."""
    found = _SPILLS.match(code)
    return found.end() if found else 0


def goroutine(registers: Registers) -> int:
    """Return the address of the running goroutine's `g`."""
    address: int = registers.regs[R14]
    return address


def first_argument(registers: Registers) -> int:
    """Return the first argument of the function at whose entry a thread stands."""
    value: int = registers.regs[_VALUES[0]]
    return value


def set_result(registers: Registers, value: int) -> None:
    """Replace the first result of the function that has just returned, which is in the same register."""
    _set_values(registers, [value])


def _set_values(registers: Registers, values: Sequence[int]) -> None:
    for position, value in enumerate(values):
        registers.regs[_VALUES[position]] = value


def call(
    registers: Registers, memory: Memory, function: int, *arguments: int, room: int = 0
) -> None:
    """Enter a function that returns to the current instruction. It may use `room` bytes of the stack above
    its return address; after the return, the caller must take them off the stack.
    """
    registers.sp -= 8 + room
    memory.write(registers.sp, struct.pack("<Q", registers.pc))
    registers.pc = function
    _set_values(registers, arguments)


def return_from(registers: Registers, memory: Memory, *results: int) -> None:
    """Leave the function at whose entry a thread stands."""
    registers.pc = int.from_bytes(memory.read(registers.sp, 8), "little")
    registers.sp += 8
    _set_values(registers, results)


def replace_call(
    registers: Registers, memory: Memory, function: int, argument: int, epilogue: int
) -> bool:
    """Enter `function` in place of the direct call at which a thread stands.

    It returns through a frame of 16 bytes, which the code at `epilogue` leaves; see `EPILOGUE`.
    The result would be False if the thread had to come to that call once more.
    """
    frame = epilogue, 0, registers.frame_pointer, registers.pc + CALL_SIZE
    registers.sp -= 8 * len(frame)
    memory.write(registers.sp, struct.pack("<4Q", *frame))
    registers.frame_pointer = registers.sp + 16
    registers.pc = function
    _set_values(registers, [argument])
    return True


def find_grow_path(code: bytes) -> int | None:
    """Return the offset to which a function jumps if its stack is too small; None if it has no check."""
    check = _STACK_CHECK.search(code, 0, _PROLOGUE_BYTES)
    if check is None:
        return None
    return check.end() + int.from_bytes(check[1] or check[2], "little", signed=True)
