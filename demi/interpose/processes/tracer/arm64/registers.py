"""Assign the general registers of arm64 to their roles."""

from __future__ import annotations

import ctypes
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Any

from demi.interpose.processes.tracer.arm64.abi import GENERAL_REGISTERS_BYTES, NT_ARM_TLS
from demi.interpose.processes.tracer.arm64.instructions import SIZE, is_foreign_trap
from demi.interpose.processes.tracer.arm64.transfer import (
    FIRST_ARGUMENT,
    FP,
    LR,
    NUMBER,
    PC,
    PSTATE,
    SKIPPED,
    SP,
    X0,
    X8,
    Transfer,
    read_instruction,
)
from demi.interpose.processes.tracer.register_sets import read_set
from demi.interpose.processes.tracer.registers import GeneralRegisters, Register, register
from demi.linux.constants import PTRACE_GETREGSET, PTRACE_SETREGSET

_NT_PRSTATUS = 1
ZERO_REGISTER = 31
"""As the destination of an instruction, this number discards the value."""
RESULT = X0


class _Words:
    """Unpacks some registers like a `struct.Struct`, but in any order."""

    def __init__(self, *positions: int) -> None:
        self.unpack_from = itemgetter(*positions)


CALL = _Words(3, 5, 4, 2, 1, FIRST_ARGUMENT, NUMBER)
CALL_SITE = _Words(FIRST_ARGUMENT, NUMBER, PC)


class Registers(GeneralRegisters):
    """The words of the kernel's `struct user_pt_regs`, and the two that `Transfer` adds."""

    WORDS = NUMBER + 1
    ARGUMENTS = FIRST_ARGUMENT, 1, 2, 3, 4, 5
    SYSCALL_BYTES = SIZE

    pc: Register = register(PC)
    sp: Register = register(SP)
    frame_pointer: Register = register(FP)
    link: int = register(LR)
    number: Register = register(NUMBER)
    result: Register = register(RESULT, is_signed=True)
    breakpoint_address: int = register(PC)

    def __init__(self, tid: int) -> None:
        super().__init__(tid)
        self._vector = (ctypes.c_ulonglong * 2)(
            ctypes.addressof(self.regs), GENERAL_REGISTERS_BYTES
        )

    def transfer_requests(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        where = self.tid, _NT_PRSTATUS, ctypes.addressof(self._vector)
        return (PTRACE_SETREGSET, *where), (PTRACE_GETREGSET, *where)

    def adapt(
        self,
        run: Callable[[Any, int], None],
        calls: Any,
        starts: Sequence[Any],
        status: ctypes.c_uint,
    ) -> Callable[[Any, int], None]:
        return Transfer(self.tid, self.regs, run, calls, starts, status)

    @property
    def thread_pointer(self) -> int:
        return int.from_bytes(read_set(self.tid, NT_ARM_TLS)[:8], "little")

    def is_at_fatal_trap(self) -> bool:
        return is_foreign_trap(read_instruction(self.tid, self.pc))

    def set_argument(self, position: int, value: int) -> None:
        super().set_argument(position, value)
        if not position and self.number == SKIPPED:  # The call has yet to be made.
            self.regs[X0] = value

    def prepare_call(self, number: int) -> None:
        self.regs[X8], self.regs[X0] = number, self.regs[FIRST_ARGUMENT]
        self.skip()

    def may_begin_call(self) -> bool:
        return bool(self.regs[X0] == self.regs[FIRST_ARGUMENT])

    def identify_moment(self) -> list[int]:
        return self.save()[:PSTATE]
