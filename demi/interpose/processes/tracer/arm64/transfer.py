"""Move the registers of a thread between the kernel and `Registers`, so that stops look as on x86-64.

Linux on arm64 differs in these ways:

- The number of the current system call is in a register set of its own.
- x0 has the first argument and then the result, and no register keeps the argument.
- At the entry and the exit of a call, x7 shows which of the two it is.
- A single step makes the store of an atomic sequence fail.

Source: `ptrace.c`, `syscall.c` and `signal.c` in the kernel's `arch/arm64/kernel`.
"""

from __future__ import annotations

import ctypes
import os
import signal
from collections.abc import Callable, Sequence
from typing import Any

from demi.interpose.processes.tracer.arm64 import instructions
from demi.interpose.processes.tracer.arm64.instructions import BREAKPOINT, SIZE
from demi.interpose.processes.tracer.c_library import libc
from demi.linux.constants import (
    ERESTARTNOHAND,
    ERESTARTSYS,
    PTRACE_CONT,
    PTRACE_EVENT_SECCOMP,
    PTRACE_GETREGSET,
    PTRACE_GETSIGINFO,
    PTRACE_SETREGSET,
    PTRACE_SETSIGINFO,
    PTRACE_SINGLESTEP,
)

# The positions in `struct user_pt_regs`, and those of two further words.
X0 = 0
X7 = 7
X8 = 8
FP = 29
LR = 30
SP = 31
PC = 32
PSTATE = 33
FIRST_ARGUMENT = 34
NUMBER = 35
SKIPPED = (1 << 64) - 1

_WRITE, _RESUME, _WAIT, _READ = range(4)
# words of the prepared calls
_RESUME_REQUEST = 9
_WAIT_RESULT = 23
_NT_ARM_SYSTEM_CALL = 0x404
_PTRACE_PEEKTEXT = 1
_PTRACE_POKETEXT = 4
_SYSCALL_STOP = signal.SIGTRAP | 0x80
_RESTARTS = -ERESTARTSYS & SKIPPED, -ERESTARTNOHAND & SKIPPED
_SI_CODE = 2
_TRAP_TRACE = 2


def read_instruction(tid: int, address: int) -> int:
    """Return the instruction at an address of a stopped thread, or an invalid one if none is mapped."""
    pair: int = libc().ptrace(_PTRACE_PEEKTEXT, tid, address & ~7, None)
    return pair >> 8 * (address & SIZE) & 0xFFFFFFFF


def _write_instruction(tid: int, address: int, word: int) -> None:
    shift = 8 * (address & SIZE)
    pair = word << shift | read_instruction(tid, address ^ SIZE) << 32 - shift
    libc().ptrace(_PTRACE_POKETEXT, tid, address & ~7, pair)


class Transfer:
    """Executes some of a thread's four prepared calls: write the registers, resume, wait, read them."""

    def __init__(
        self,
        tid: int,
        regs: Any,
        run: Callable[[Any, int], None],
        calls: Any,
        starts: Sequence[Any],
        status: ctypes.c_uint,
    ) -> None:
        self._tid = tid
        self._regs = regs
        self._run = run
        self._calls = calls
        self._starts = starts
        self._status = status
        self._number = ctypes.c_int()
        self._number_vector = (ctypes.c_ulonglong * 2)(ctypes.addressof(self._number), 4)
        self._is_at_entry = False
        self._restart_address = 0
        self._replaced: dict[int, int] = {}  # the instructions behind an atomic sequence

    def __call__(self, start: Any, count: int) -> None:
        first = self._starts.index(start)
        if first == _WRITE:
            self._write()
        if first == _READ:
            self._read()
        elif first + count > _READ:
            self._await_stop(max(first, _RESUME))

    def _transfer_number(self, request: int, number: int = 0) -> int:
        self._number.value = number
        libc().ptrace(request, self._tid, _NT_ARM_SYSTEM_CALL, self._number_vector)
        return self._number.value

    def _write(self) -> None:
        regs = self._regs
        is_in_call = regs[NUMBER] != SKIPPED
        if self._is_at_entry and is_in_call:
            regs[X0] = regs[FIRST_ARGUMENT]
        self._restart_address = regs[PC] - SIZE if is_in_call and regs[X0] in _RESTARTS else 0
        self._run(self._starts[_WRITE], 1)
        self._transfer_number(PTRACE_SETREGSET, regs[NUMBER])

    def _read(self) -> None:
        regs = self._regs
        status = self._status.value
        x7 = regs[X7]
        self._run(self._starts[_READ], 1)
        regs[NUMBER] = self._transfer_number(PTRACE_GETREGSET)
        self._is_at_entry = status >> 16 == PTRACE_EVENT_SECCOMP
        if status >> 8 == _SYSCALL_STOP:
            self._is_at_entry = not regs[X7]
            regs[X7] = x7
        if self._is_at_entry and regs[NUMBER] != SKIPPED:
            regs[FIRST_ARGUMENT] = regs[X0]

    def _await_stop(self, first: int) -> None:
        calls = self._calls
        regs = self._regs
        request = calls[_RESUME_REQUEST]
        if first == _RESUME and request == PTRACE_SINGLESTEP and self._break_behind_atomic():
            calls[_RESUME_REQUEST] = PTRACE_CONT
        self._run(self._starts[first], _READ - first)
        calls[_RESUME_REQUEST] = request
        if calls[_WAIT_RESULT] <= 0 or not os.WIFSTOPPED(self._status.value):
            return
        self._read()
        if self._replaced:
            self._end_atomic_step()
        if regs[PC] == self._restart_address and regs[NUMBER] == SKIPPED:
            # The kernel has restored the argument of the last call, which demi may have injected.
            regs[X0] = regs[FIRST_ARGUMENT]
            self._write()
        self._restart_address = 0
        if self._status.value >> 8 == signal.SIGXFSZ:
            regs[NUMBER] = regs[X8]  # The kernel has forgotten which call has caused it.

    def _break_behind_atomic(self) -> bool:
        """If the thread is about to begin an atomic sequence, set breakpoints where it leaves that."""
        tid = self._tid
        start = self._regs[PC]
        if not instructions.is_exclusive_load(read_instruction(tid, start)):
            return False
        count = instructions.MAX_EXCLUSIVE_INSTRUCTIONS
        words = [read_instruction(tid, start + SIZE * index) for index in range(count)]
        for offset in instructions.exits_of_exclusive(words):
            self._replaced[start + offset] = read_instruction(tid, start + offset)
            _write_instruction(tid, start + offset, *instructions.decode(BREAKPOINT))
        return bool(self._replaced)

    def _end_atomic_step(self) -> None:
        """Remove those breakpoints, and let a stop at one look like the end of a single step."""
        if self._status.value >> 8 == signal.SIGTRAP and self._regs[PC] in self._replaced:
            info = (ctypes.c_int * 32)()
            libc().ptrace(PTRACE_GETSIGINFO, self._tid, None, info)
            info[_SI_CODE] = _TRAP_TRACE
            libc().ptrace(PTRACE_SETSIGINFO, self._tid, None, info)
        while self._replaced:
            _write_instruction(self._tid, *self._replaced.popitem())
