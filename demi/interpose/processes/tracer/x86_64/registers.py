"""Assign the general registers of x86-64 to their roles."""

from __future__ import annotations

import ctypes
import struct

from demi.interpose.processes.tracer.registers import GeneralRegisters, Register, register
from demi.interpose.processes.tracer.x86_64.instructions import BREAKPOINT, SYSCALL
from demi.linux.constants import ENOSYS

# The positions in `struct user_regs_struct`. ORIG_RAX has the number of the current system call.
R15, R14, R13, R12, RBP, RBX, R11, R10, R9, R8, RAX, RCX, RDX, RSI, RDI = range(15)
ORIG_RAX, RIP, CS, EFLAGS, RSP, SS, FS_BASE, GS_BASE, DS, ES, FS, GS = range(15, 27)
_PTRACE_GETREGS = 12
_PTRACE_SETREGS = 13
BY_ENCODING = RAX, RCX, RDX, RBX, RSP, RBP, RSI, RDI, R8, R9, R10, R11, R12, R13, R14, R15
"""The position of each register, by its number in instructions."""
_KEPT_BY_STOPS = R15, R14, R13, R12, RBP, RBX, R10, R9, R8, RAX, RDX, RSI, RDI, RIP, RSP

# These four are for the code that runs at every stop, which saves the call of a method.
NUMBER = ORIG_RAX
RESULT = RAX
"""The positions of a system call's number and result in `Registers.regs`."""
CALL = struct.Struct("<56x3Q16x4Q")
"""Unpacks from `regs` the fourth, sixth, fifth, third, second and first argument, and the number."""
CALL_SITE = struct.Struct("<112xI4xQQ")
"""Unpacks from `regs` the lower half of the first argument, the number, and the program counter."""


class Registers(GeneralRegisters):
    """The words of the kernel's `struct user_regs_struct`."""

    __slots__ = ()

    WORDS = GS + 1
    ARGUMENTS = RDI, RSI, RDX, R10, R8, R9
    SYSCALL_BYTES = len(SYSCALL)

    pc: Register = register(RIP)
    sp: Register = register(RSP)
    frame_pointer: Register = register(RBP)
    link = 0
    thread_pointer: int = register(FS_BASE)
    number: Register = register(NUMBER)
    result: Register = register(RESULT, is_signed=True)

    def transfer_requests(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        where = self.tid, 0, ctypes.addressof(self.regs)
        return (_PTRACE_SETREGS, *where), (_PTRACE_GETREGS, *where)

    @property
    def breakpoint_address(self) -> int:
        return self.pc - len(BREAKPOINT)

    def prepare_call(self, number: int) -> None:
        self.regs[RAX] = number
        self.regs[ORIG_RAX] = -1

    def may_begin_call(self) -> bool:
        return self.result == -ENOSYS  # The kernel presets this result.

    def identify_moment(self) -> list[int]:
        return [self.regs[position] for position in _KEPT_BY_STOPS]
