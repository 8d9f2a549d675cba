"""Watch memory with the debug registers of a thread.

Source: the kernel's `struct user_hwdebug_state`, and DBGWCR in the Arm Architecture Reference Manual.
"""

from __future__ import annotations

import ctypes
import os
import struct
from collections.abc import Sequence

from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.register_sets import read_set, write_set
from demi.linux.constants import PTRACE_GETSIGINFO, PTRACE_SINGLESTEP

MOST = 4
STOPS_BEFORE_ACCESS = True
_NT_ARM_HW_WATCH = 0x403
_TRAP_HWBKPT = 4
_WALL = 0x40000000
_HEADER_BYTES = 8
_SLOT = struct.Struct("<QI4x")
_ENABLED_FOR_USER = 0b101
_ON_READ = 1 << 3
_ON_WRITE = 1 << 4


def load(tid: int, watched: Sequence[tuple[int, int, bool]]) -> bool:
    """Replace a thread's watchpoints, and return False if it has no registers for them."""
    count = int.from_bytes(read_set(tid, _NT_ARM_HW_WATCH)[:1], "little")
    if len(watched) > count:
        return False
    slots = b"".join(
        _SLOT.pack(address, _ENABLED_FOR_USER | _ON_WRITE | _ON_READ * reads | (1 << size) - 1 << 5)
        for address, size, reads in watched
    )
    try:
        # The kernel checks each new address against the old length, so all are switched off first.
        for content in (bytes(_SLOT.size * count), slots):
            write_set(tid, _NT_ARM_HW_WATCH, bytes(_HEADER_BYTES) + content)
    except OSError:
        return not watched
    return True


def take_hits(tid: int, watched: Sequence[tuple[int, int, bool]]) -> list[int]:
    """Return the index of the watchpoint at which a thread has stopped, if it has.

    The processor stops before the access, so the thread then executes that instruction.
    """
    info = ctypes.create_string_buffer(128)
    libc().ptrace(PTRACE_GETSIGINFO, tid, None, info)
    code, accessed = struct.unpack_from("<8xi4xQ", info)
    if code != _TRAP_HWBKPT:
        return []
    load(tid, ())
    libc().ptrace(PTRACE_SINGLESTEP, tid, None, None)
    os.waitpid(tid, _WALL)
    load(tid, watched)
    # A wide access may report an address beside the watched bytes.
    distances = [max(start - accessed, accessed - start - size + 1) for start, size, _ in watched]
    return [distances.index(min(distances))]
