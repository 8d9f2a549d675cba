"""Replace the CPU's random numbers (`rdrand`, `rdseed`) with a node's seeded stream.

These instructions cause no trap, but changing one byte makes them illegal instructions, which the
kernel reports. They are patched in the process's own memory when code is mapped.

x86 instructions vary in length, so the same bytes also occur inside other instructions. A real use is
recognized by what follows it: the instruction reports failure in the carry flag, which callers check
immediately. A program that does not check it keeps the CPU's randomness.
"""

from __future__ import annotations

import re
from collections.abc import Container

from demi.interpose.processes.tracer.x86_64.registers import BY_ENCODING, EFLAGS, Registers

# The opcode, and the lowest ModRM byte of both instructions.
_OPCODE = b"\x0f\xc7"
_MIN_MODRM = 0xF0
_MOVE = (
    rb"[\x40-\x4f\x66]{0,2}(?:[\x88-\x8b](?:[\xc0-\xff]|[\x00-\x3f].??|[\x40-\x7f].{1,2}?|[\x80-\xbf].{4,5}?)"
    rb"|[\xb8-\xbf].{4}|\x31[\xc0-\xff]|\x0f[\xb6\xb7][\xc0-\xff])"
)
_READS_CARRY = (
    rb"(?:[\x72\x73]|[\x40-\x4f]?\x0f[\x82\x83\x92\x93]|[\x40-\x4f\x66]{0,2}\x0f[\x42\x43]"
    rb"|[\x40-\x4f]?(?:[\x10-\x13\x18-\x1b]|[\x81\x83][\xd0-\xdf]))"
)
_IS_USED = re.compile(rb"(?:" + _MOVE + rb"){0,3}" + _READS_CARRY, re.DOTALL)
_LOOKAHEAD_BYTES = 28  # the bytes after the instruction in which the flag must be read
_RELATIVE_JUMPS = 0xE8, 0xE9  # `call` and `jmp`, each followed by a 32-bit displacement
_ILLEGAL_BYTE = b"\x0b"  # As the second byte, this makes the instruction `ud2`.
_REX_PREFIXES = range(0x40, 0x50)
_SHORT_PREFIX = 0x66
# CF; and OF, SF, ZF, AF and PF, which are cleared
_CARRY = 1
_OTHER_FLAGS = 0x8D4
_CHUNK_BYTES = 1 << 24
READ_BYTES = 8
"""So many bytes hold such an instruction with its prefixes."""


def find_offsets(path: str) -> tuple[int, ...]:
    """Scan a file for the offsets of `rdrand` and `rdseed` instructions."""
    found = []
    with open(path, "rb") as file:
        before = b""
        start = 0
        while part := file.read(_CHUNK_BYTES):
            text = before + part
            offset = text.find(_OPCODE)
            while offset >= 0:
                if _is_instruction(text, offset):
                    found.append(start + offset)
                offset = text.find(_OPCODE, offset + 1)
            before = text[-_LOOKAHEAD_BYTES - 8 :]
            start += len(text) - len(before)
    return tuple(dict.fromkeys(found))


def _is_instruction(text: bytes, offset: int) -> bool:
    """Return whether the bytes at `offset` are really a `rdrand` or `rdseed` instruction."""
    end = offset + 3
    if text[end - 1 : end] < bytes([_MIN_MODRM]) or not _IS_USED.match(
        text, end, end + _LOOKAHEAD_BYTES
    ):
        return False
    for call in range(max(0, offset - 4), offset):
        if text[call] in _RELATIVE_JUMPS:
            distance = int.from_bytes(text[call + 1 : call + 5], "little", signed=True)
            # The bytes are the displacement of a plausible jump.
            if 0 <= call + 5 + distance < len(text):
                return False
    return True


def patch(site: int) -> tuple[int, bytes]:
    """Return where to write what, to make the instruction at `site` illegal."""
    return site + 1, _ILLEGAL_BYTE


def emulate(registers: Registers, code: bytes, patched: Container[int], chance: int) -> bool:
    """Emulate a patched instruction with the 64 bits of `chance`; return False if a thread is at none.

    Args:
        code: The bytes at the program counter.
        patched: The sites that were passed to `patch`.
    """
    regs = registers.regs
    opcode = 0
    wide = high = short = False
    while (prefix := code[opcode]) in _REX_PREFIXES or prefix == _SHORT_PREFIX:
        if prefix == _SHORT_PREFIX:
            short = True
        else:
            wide = bool(prefix & 8)
            high = bool(prefix & 1)
        opcode += 1
    if registers.pc + opcode not in patched:
        return False
    register = BY_ENCODING[(code[opcode + 2] & 7) + 8 * high]
    if wide:
        regs[register] = chance
    elif short:
        regs[register] = regs[register] & ~0xFFFF | chance & 0xFFFF
    else:
        regs[register] = chance & 0xFFFFFFFF
    regs[EFLAGS] = regs[EFLAGS] & ~_OTHER_FLAGS | _CARRY
    registers.pc += opcode + 3
    return True
