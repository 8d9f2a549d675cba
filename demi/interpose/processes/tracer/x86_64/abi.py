"""State where the binary interface of Linux on x86-64 differs from that on other processors."""

from __future__ import annotations

import struct

from demi.linux.constants import PR_SET_TSC, PR_TSC_SIGSEGV, SI_KERNEL

MACHINE = "x86_64"
"""As `uname` reports it."""
NAME = "x86-64"
ELF_MACHINE = 62
IS_EXPERIMENTAL = False
"""Whether demi has to check itself on each machine; see `self_check.py`."""
HAS_SHORTCUTS = True
"""Whether there is machine code for the package `shortcuts`."""

RED_ZONE = 128
"""The bytes below the stack pointer that a function may use."""
O_DIRECT = 0o40000
EPOLL_EVENT = struct.Struct("<IQ")
KEEPS_FIRST_ARGUMENT = True
"""Whether a register still has it after a system call."""
CLONE_CHILD_TID = 3
"""The position of that address among the arguments of `clone`."""
STAT_LINKS = 16
STAT_MODE = 24
"""The offsets of these fields in `struct stat`."""
THREAD_DESCRIPTOR_BYTES = 0
"""`pthread_self()` lies at most this far below the thread pointer."""
THREAD_LOCALS_TABLE = 8
"""The offset from the thread pointer at which glibc has the address of a thread's table of blocks."""
BREAKPOINT_CODE = SI_KERNEL
"""The `si_code` of the signal for a breakpoint."""

EXTENDED_STATE = 0x202
"""The set of the floating-point and vector registers (NT_X86_XSTATE)."""
REGISTER_SETS = (EXTENDED_STATE,)
"""The sets that have all the state of a thread besides its general registers."""
GENERAL_REGISTERS_BYTES = 216

SETTINGS_BEFORE_EXEC: tuple[tuple[int, int], ...] = ((PR_SET_TSC, PR_TSC_SIGSEGV),)
"""The arguments of `prctl` that keep the processor from making runs differ. With these, `rdtsc` faults."""
SETTINGS_AFTER_EXEC: tuple[tuple[int, int], ...] = ()
"""Those that `exec` undoes, and that the kernel or the processor may lack."""


def pack_stat(device: int, inode: int, mode: int, special_device: int, block_size: int) -> bytes:
    """Return the `struct stat` of an empty file of root that has one link and no times."""
    fields = device, inode, 1, mode, 0, 0, 0, special_device, 0, block_size, 0
    return struct.pack("<QQQIIIIQqqq", *fields).ljust(144, b"\0")
