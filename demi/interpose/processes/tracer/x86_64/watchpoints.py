"""Watch memory with the debug registers of a thread.

Source: "Debug Registers" in volume 3 of Intel's Software Developer's Manual.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.interpose.processes.tracer.c_library import libc
from demi.linux.constants import PTRACE_PEEKUSR, PTRACE_POKEUSR

MOST = 4
STOPS_BEFORE_ACCESS = False
"""Whether the processor stops before a watched access. After `take_hits`, it is done in any case."""
_DEBUG_REGISTERS = 848  # their offset in `struct user`
_STATUS = 6
_CONTROL = 7
_LENGTHS = {1: 0, 2: 1, 4: 3, 8: 2}
_ON_WRITE = 1
_ON_ACCESS = 3


def _put(tid: int, number: int, value: int) -> bool:
    """Write one debug register, and return whether that worked."""
    return bool(libc().ptrace(PTRACE_POKEUSR, tid, _DEBUG_REGISTERS + 8 * number, value) >= 0)


def load(tid: int, watched: Sequence[tuple[int, int, bool]]) -> bool:
    """Replace a thread's watchpoints, and return False if it has no registers for them.

    Each is an aligned address, a size of 1, 2, 4 or 8 bytes, and whether reads are watched, too.
    """
    done = _put(tid, _CONTROL, 0)
    switches = 0
    for n, (address, size, reads) in enumerate(watched):
        how = _ON_ACCESS if reads else _ON_WRITE
        switches |= 1 << 2 * n | (how | _LENGTHS[size] << 2) << 16 + 4 * n
        done = done and _put(tid, n, address)
    return not watched or (done and _put(tid, _CONTROL, switches))


def take_hits(tid: int, watched: Sequence[tuple[int, int, bool]]) -> list[int]:
    """Return the indices of the watchpoints that a thread has hit since the last call."""
    hits = libc().ptrace(PTRACE_PEEKUSR, tid, _DEBUG_REGISTERS + 8 * _STATUS, None)
    _put(tid, _STATUS, 0)
    return [n for n in range(len(watched)) if hits >> n & 1]
