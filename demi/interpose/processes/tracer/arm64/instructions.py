"""Recognize and encode single instructions.

Source: "A64 Instruction Set Encoding" in the Arm Architecture Reference Manual for A-profile.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence

SIZE = SYSCALL_SIZE = CALL_SIZE = MAX_CALL_SIZE = COMPUTED_JUMP_BYTES = 4
_SVC = 0xD4000001
_BRK = 0xD4200000
_RET = 0xD65F03C0
_B = 0x14000000
_BL = 0x94000000
_BR = 0xD61F0000
_BLR = 0xD63F0000
_WITHOUT_REGISTER = 0xFFFFFC1F
_MOVE_TO_X8 = 0xD2800008
_LANDING_PAD = 0xD503245F  # `bti c`, at which an indirect call into protected code must arrive
_DISTANCE = (1 << 26) - 1
_LINKER_REGISTERS = 16, 17  # A call into another library jumps through one of these.
MAX_EXCLUSIVE_INSTRUCTIONS = 32
"""The architecture promises progress only if a store follows its exclusive load within 128 bytes."""


def encode(*words: int) -> bytes:
    """Return the code of some instructions."""
    return struct.pack(f"<{len(words)}I", *words)


def decode(code: bytes) -> Sequence[int]:
    """Return the whole instructions in some code."""
    return struct.unpack_from(f"<{len(code) // SIZE}I", code)


SYSCALL = encode(_SVC)
CLEAR_RESULT = encode(0xF900001F)  # str xzr, [x0]
"""Replaces a direct call, and stores zero in the word to which its first argument points."""
BREAKPOINT = encode(_BRK | 0xDE1 << 5)  # Its number tells it from the traps that compilers emit.


def signed_field(word: int, lowest_bit: int, bits: int) -> int:
    """Return a signed field of an instruction."""
    value = word >> lowest_bit & (1 << bits) - 1
    return value - (value >> bits - 1 << bits)


def jump(distance: int) -> bytes:
    """Return a function that continues at the address `distance` bytes after its own."""
    return encode(_LANDING_PAD, _B | distance // SIZE - 1 & _DISTANCE)


def call_and_return(number: int) -> bytes:
    """Return a function that passes its arguments to a system call."""
    return encode(_LANDING_PAD, _MOVE_TO_X8 | number << 5, _SVC, _RET)


def is_jump(word: int) -> bool:
    """Return whether an instruction is `b`."""
    return word & ~_DISTANCE == _B


def branch_distance(word: int) -> int | None:
    """Return how many bytes ahead a direct call or a direct branch leads; None for other instructions."""
    if word & ~_DISTANCE in (_B, _BL):
        return SIZE * signed_field(word, 0, 26)
    if word >> 24 == 0x54 or word >> 25 & 0x3F == 0x1A:  # b.cond, cbz and cbnz
        return SIZE * signed_field(word, 5, 19)
    if word >> 25 & 0x3F == 0x1B:  # tbz and tbnz
        return SIZE * signed_field(word, 5, 14)
    return None


def ends_with_call(code: bytes) -> bool:
    """Return whether machine code ends with a direct or an indirect call."""
    word = int.from_bytes(code[-SIZE:], "little")
    return word & ~_DISTANCE == _BL or word & _WITHOUT_REGISTER == _BLR


def direct_calls(code: bytes, address: int, first: int = 0) -> Iterator[tuple[int, int]]:
    """Yield the address and the target of the direct calls in the code at `address`, from an offset on."""
    for index, word in enumerate(decode(code[first:])):
        if word & ~_DISTANCE == _BL:
            site = address + first + SIZE * index
            yield site, site + SIZE * signed_field(word, 0, 26)


def _is_exclusive(word: int) -> bool:
    is_pair_swap = word & 0x80200000 == 0x00200000  # `casp` shares the encoding.
    return word & 0x3F800000 == 0x08000000 and not is_pair_swap


def is_exclusive_load(word: int) -> bool:
    """Return whether an instruction begins an atomic sequence, as `ldxr` does."""
    return _is_exclusive(word) and bool(word >> 22 & 1)


def exits_of_exclusive(words: Sequence[int]) -> list[int]:
    """Return the offsets at which the atomic sequence that begins some code is left, if it has an end.

    The branch that repeats it after a failed store belongs to it.
    """
    stores = (
        n for n, word in enumerate(words) if _is_exclusive(word) and not is_exclusive_load(word)
    )
    count = next(stores, len(words)) + 1
    if count >= len(words):
        return []
    count += branch_distance(words[count]) == -SIZE * count
    targets = {SIZE * n + (branch_distance(word) or 0) for n, word in enumerate(words[:count])}
    return sorted({SIZE * count, *(one for one in targets if not 0 <= one < SIZE * count)})


def has_atomic(code: bytes) -> bool:
    """Return whether code has an exclusive load, a compare-and-swap or an atomic addition."""
    return any(
        is_exclusive_load(word)
        or word & 0x3FA07C00 == 0x08A07C00
        or word & 0x3F20FC00 == 0x38200000
        for word in decode(code)
    )


def is_computed_jump(code: bytes) -> bool:
    """Return whether code begins with a jump through a register, as interpreters make."""
    word = int.from_bytes(code[:SIZE], "little")
    return word & _WITHOUT_REGISTER == _BR and word >> 5 & 31 not in _LINKER_REGISTERS


def is_foreign_trap(word: int) -> bool:
    """Return whether an instruction is a `brk` of the program, such as that of `__builtin_trap`."""
    return word & 0xFFE0001F == _BRK and encode(word) != BREAKPOINT
