"""Emulate the instructions that read the time-stamp counter, which fault in a traced program."""

from __future__ import annotations

import signal

from demi.interpose.processes.tracer.x86_64.registers import RAX, RCX, RDX, Registers

_RDTSC = b"\x0f\x31"
_RDTSCP = b"\x0f\x01\xf9"
READ_BYTES = len(_RDTSCP)
SIGNALS = (signal.SIGSEGV,)


def reads_counter(code: bytes) -> bool:
    """Return whether code begins with such an instruction."""
    return code.startswith((_RDTSC, _RDTSCP))


def emulate(registers: Registers, code: bytes, ticks: int) -> None:
    """Complete the instruction with which `code` begins, with `ticks` as the counter's value."""
    regs = registers.regs
    regs[RAX] = ticks & 0xFFFFFFFF
    regs[RDX] = ticks >> 32
    if code.startswith(_RDTSCP):
        regs[RCX] = 0  # the number of the core
        registers.pc += len(_RDTSCP)
    else:
        registers.pc += len(_RDTSC)
