"""Lead a `syscall` instruction to the code of the syscall buffer.

A `syscall` instruction and a short jump both take two bytes. The instruction is replaced with a jump to
unused padding between two functions, and from there to the injected code; all other instructions stay
in place. Where the C library has no padding that near, the instruction before it, which loads the number of
the call, has room for a long jump.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Iterator

from demi.interpose.processes.tracer.x86_64.instructions import (
    JUMP_SIZE,
    RETURN,
    SYSCALL,
    SYSCALL_SIZE,
    jump,
    load_number,
)

CANCELLABLE = SYSCALL + RETURN
"""The code that ends the cancellable system call functions of musl and of glibc 2.41 and later."""
_BEFORE_CANCELLABLE = b"\x4c\x89\x5c\x24\x08"  # `mov [rsp + 8], r11`, in both libraries
_REACH = 126  # the range of a short jump, in bytes
_FAR_REACH = 8192  # how far from a site the padding for a long jump is looked for
_INT3_PADDING = re.compile(
    rb"\xcc{7,}"
)  # Go and LLVM pad with `int3`, and `_enter` takes seven bytes.
_NOP_PADDING = re.compile(
    rb"(?:\x66*\x2e?\x0f\x1f\x84\x00{5}|\x0f\x1f\x80\x00{4}|\x66?\x0f\x1f\x44\x00\x00"
    rb"|\x0f\x1f\x40\x00|\x0f\x1f\x00|\x66?\x90)*"
)  # GCC pads with the various forms of `nop`.
_ALIGNED = 16  # the alignment of GCC's functions

FindPadding = Callable[[int, int], Iterator[int]]
"""Takes a distance from the site and a size, and yields the addresses of unused padding."""


def _enter(entry: int) -> bytes:
    """Return `mov ecx, entry; jmp rcx`. A system call clobbers rcx anyway."""
    return b"\xb9" + struct.pack("<I", entry) + b"\xff\xe1"


def plan_short_jump(site: int, entry: int, find_padding: FindPadding) -> dict[int, bytes]:
    """Return the changes of code that replace a `syscall` with a jump to `entry`; none without padding."""
    enters = _enter(entry)
    for free in find_padding(_REACH, len(enters)):
        return {free: enters, site: b"\xeb" + struct.pack("<b", free - site - SYSCALL_SIZE)}
    return {}


def plan_long_jump(
    site: int, entry: int, find_padding: FindPadding, call: int, read: Callable[[int, int], bytes]
) -> dict[int, bytes]:
    """Return the changes of code that replace the `mov eax, call` before a `syscall` with a jump.

    The `syscall` stays, for threads that wait in it. Instructions cannot be decoded backwards with
    certainty, so this is only for the C library, whose calls all have this form.
    """
    loads = load_number(call)
    start = site - JUMP_SIZE
    before = read(start - 1, JUMP_SIZE + 1)
    has_prefix = before[0] in range(0x41, 0x50, 2)  # It would load r8 instead.
    if before[1:] != loads or has_prefix:
        return {}
    return _plan_move(start, loads + _enter(entry), find_padding, read)


def plan_cancellable_jump(
    site: int,
    entry: int,
    find_padding: FindPadding,
    read: Callable[[int, int], bytes],
    asks: int,
    free: int,
) -> dict[int, bytes]:
    """Return the changes of code for the one `syscall` that makes all cancellable calls.

    `pthread_cancel` ends only a thread that waits in that very instruction. So the injected code goes back
    to it from `asks`, where it would make the call itself, by way of the unused address `free`.
    """
    if read(site - JUMP_SIZE, JUMP_SIZE) != _BEFORE_CANCELLABLE:
        return {}
    changes = _plan_move(site - JUMP_SIZE, _BEFORE_CANCELLABLE + _enter(entry), find_padding, read)
    far_jump = b"\xff\x25\0\0\0\0" + struct.pack("<Q", site)
    return changes and {asks: jump(free - asks), free: far_jump, **changes}


def _plan_move(
    start: int, moved: bytes, find_padding: FindPadding, read: Callable[[int, int], bytes]
) -> dict[int, bytes]:
    """Return the changes that put some code into padding, and a jump to it at `start`."""
    for free in find_padding(_FAR_REACH, len(moved)):
        if SYSCALL not in read(free - _REACH, 2 * _REACH):  # That one may need it.
            return {free: moved, start: jump(free - start)}
    return {}


def find_trap_padding(code: bytes, needed: int) -> Iterator[int]:
    """Yield the offsets of padding of `needed` bytes that can be recognized anywhere in code."""
    return (found.start() for found in _INT3_PADDING.finditer(code) if len(found[0]) >= needed)


def is_padded(code: bytes, first: int, end: int, needed: int) -> bool:
    """Return whether `needed` bytes of padding follow a function that ends at the address `end`.

    `code` begins at the address `first`.
    """
    size = -end % _ALIGNED
    return size >= needed and bool(_NOP_PADDING.fullmatch(code, end - first, end - first + size))
