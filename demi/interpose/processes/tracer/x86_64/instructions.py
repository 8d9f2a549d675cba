"""Recognize and encode single instructions."""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator

SYSCALL = b"\x0f\x05"
BREAKPOINT = b"\xcc"
RETURN = b"\xc3"
SYSCALL_SIZE = len(SYSCALL)
CALL_SIZE = JUMP_SIZE = 5
"""The size of a direct `call` or `jmp`, which has a displacement of 32 bits."""
MAX_CALL_SIZE = 7
CLEAR_RESULT = b"\x31\xc0\x48\x89\x07"  # xor %eax, %eax; mov %rax, (%rdi)
"""Replaces a direct call, and stores zero in the word to which its first argument points."""
COMPUTED_JUMP_BYTES = 5
"""So many bytes show whether an instruction is a computed jump."""

_DIRECT_CALL = re.compile(rb"(?=\xe8(....))", re.S)
_ATOMIC = re.compile(rb"\xf0[\x40-\x4f]?\x0f[\xb1\xc1]")  # lock cmpxchg, lock xadd
# In the ModRM byte after 0xFF: an indirect `call`, an indirect `jmp`, and one through a fixed address.
_INDIRECT_CALL = 2
_INDIRECT_JUMP = 4
_FIXED = 0x25
_JUMP_PREFIXES = b"\x3e\x41\x42\x43"


def jump(distance: int) -> bytes:
    """Return a jump to the address that lies `distance` bytes after its own."""
    return b"\xe9" + struct.pack("<i", distance - JUMP_SIZE)


def load_number(number: int) -> bytes:
    """Return the instruction that loads the number of a system call (`mov eax, number`)."""
    return b"\xb8" + struct.pack("<I", number)


def call_and_return(number: int) -> bytes:
    """Return a function that passes its first three arguments to a system call."""
    return load_number(number) + SYSCALL + RETURN


def ends_with_call(code: bytes) -> bool:
    """Return whether `MAX_CALL_SIZE` bytes of machine code end with a direct or an indirect call."""
    return code[-CALL_SIZE] == 0xE8 or any(
        code[-size] == 0xFF and code[1 - size] >> 3 & 7 == _INDIRECT_CALL for size in (2, 3, 6, 7)
    )


def direct_calls(code: bytes, address: int, first: int = 0) -> Iterator[tuple[int, int]]:
    """Yield the address and the target of what may be direct calls in the code at `address`.

    The search begins at the offset `first`.
    """
    for call in _DIRECT_CALL.finditer(code, first):
        site = address + call.start()
        yield site, site + CALL_SIZE + int.from_bytes(call[1], "little", signed=True)


def has_atomic(code: bytes) -> bool:
    """Return whether code seems to have an atomic compare-and-swap or addition."""
    return _ATOMIC.search(code) is not None


def is_computed_jump(code: bytes) -> bool:
    """Return whether code begins with a jump through a register or a table, as interpreters make."""
    code = code.lstrip(_JUMP_PREFIXES)
    return code[:1] == b"\xff" and code[1] >> 3 & 7 == _INDIRECT_JUMP and code[1] != _FIXED
