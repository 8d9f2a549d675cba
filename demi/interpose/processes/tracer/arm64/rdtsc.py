"""Emulate the reads of the virtual counter, which stand for x86-64's `rdtsc`. It counts nanoseconds.

They fault only from Linux 6.12 on, so `rdrand.py` also makes those in mapped files undefined.
"""

from __future__ import annotations

import signal

from demi.interpose.processes.tracer.arm64.instructions import SIZE
from demi.interpose.processes.tracer.arm64.registers import ZERO_REGISTER, Registers

READ_BYTES = SIZE
SIGNALS = signal.SIGSEGV, signal.SIGILL
_MRS = 0xD53B  # the upper half of the instruction, unless it was patched
_CNTFRQ = 0xE000
_CNTVCT = 0xE040
_CNTVCTSS = 0xE0C0


def system_register(code: bytes) -> int:
    """Return the bits that say which system register an `mrs` reads, or 0 for another instruction."""
    upper, lower = divmod(int.from_bytes(code, "little"), 1 << 16)
    return lower & ~31 if upper in (_MRS, 0) else 0


def complete_read(registers: Registers, code: bytes, value: int) -> None:
    """Give a value to the destination of an `mrs`, and continue behind it."""
    if (destination := code[0] & 31) != ZERO_REGISTER:
        registers.regs[destination] = value
    registers.pc += SIZE


def reads_counter(code: bytes) -> bool:
    """Return whether an instruction reads the counter or its frequency."""
    return system_register(code) in (_CNTFRQ, _CNTVCT, _CNTVCTSS)


def emulate(registers: Registers, code: bytes, ticks: int) -> None:
    """Complete such an instruction, with `ticks` as the counter's value."""
    complete_read(registers, code, 10**9 if system_register(code) == _CNTFRQ else ticks)
