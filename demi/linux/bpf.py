"""Encode the instructions of seccomp filters (classic BPF)."""

from __future__ import annotations

import struct

from demi.linux.constants import (
    BPF_ABS,
    BPF_ALU,
    BPF_AND,
    BPF_JEQ,
    BPF_JGE,
    BPF_JGT,
    BPF_JMP,
    BPF_JSET,
    BPF_LD,
    BPF_RET,
    BPF_W,
)

LOAD = BPF_LD | BPF_W | BPF_ABS
AND = BPF_ALU | BPF_AND
RETURN = BPF_RET
IF_EQUAL = BPF_JMP | BPF_JEQ
IF_AT_LEAST = BPF_JMP | BPF_JGE
IF_ABOVE = BPF_JMP | BPF_JGT
IF_ANY_OF = BPF_JMP | BPF_JSET

NUMBER = 0
ARCHITECTURE = 4
PC = 8
ARGUMENTS = 16
"""The offsets in `struct seccomp_data`. The program counter and each argument take eight bytes."""


def instruction(code: int, operand: int, if_true: int = 0, if_false: int = 0) -> bytes:
    """Encode one instruction. A condition skips `if_true` or `if_false` further ones."""
    return struct.pack("HBBI", code, if_true, if_false, operand & 0xFFFFFFFF)
