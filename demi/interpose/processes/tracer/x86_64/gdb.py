"""Read and write the registers of a stopped thread, in the order that gdb expects.

See "Standard Target Features" in gdb's manual, and the kernel's `struct user_regs_struct` and `struct
user_fpregs_struct`.
"""

from __future__ import annotations

import ctypes
from collections.abc import Sequence

from demi.core.errors import TargetError
from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.register_sets import read_set, write_set
from demi.interpose.processes.tracer.x86_64.abi import EXTENDED_STATE
from demi.interpose.processes.tracer.x86_64.registers import (
    CS,
    DS,
    EFLAGS,
    ES,
    FS,
    FS_BASE,
    GS,
    GS_BASE,
    ORIG_RAX,
    R8,
    R9,
    R10,
    R11,
    R12,
    R13,
    R14,
    R15,
    RAX,
    RBP,
    RBX,
    RCX,
    RDI,
    RDX,
    RIP,
    RSI,
    RSP,
    SS,
    Registers,
)
from demi.linux.constants import NT_PRFPREG

_GENERAL = RAX, RBX, RCX, RDX, RSI, RDI, RBP, RSP, R8, R9, R10, R11, R12, R13, R14, R15, RIP
_SHORT = EFLAGS, CS, SS, DS, ES, FS, GS
_BASES = FS_BASE, GS_BASE
_GETFPREGS = 14
_FLOATING_SIZE = 512
# where `struct user_fpregs_struct` has them
_STACK_OF_FLOATS = 32
_VECTORS = 160
_CONTROL = 24
_WORDS = 8 * len(_GENERAL)
_FLOATS = _WORDS + 4 * len(_SHORT)
_STATES = _FLOATS + 10 * 8
_SSE = _STATES + 4 * 8
_REST = _SSE + 16 * 16 + 4
_UPPER = _REST + 3 * 8  # the upper halves of the AVX registers come last
_XSAVE_FEATURES = 512
_XSAVE_UPPER = 576
_UPPER_SIZE = 16 * 16
_AVX_BIT = 4
_LANES = {
    "v4_float": ("ieee_single", 4),
    "v2_double": ("ieee_double", 2),
    "v16_int8": ("int8", 16),
    "v8_int16": ("int16", 8),
    "v4_int32": ("int32", 4),
    "v2_int64": ("int64", 2),
}
_VECTOR_TYPE = (
    "".join(
        f'<vector id="{name}" type="{kind}" count="{n}"/>' for name, (kind, n) in _LANES.items()
    )
    + '<union id="vec128">'
    + "".join(f'<field name="{name}" type="{name}"/>' for name in _LANES)
    + '<field name="uint128" type="uint128"/></union>'
)


def target_description() -> str:
    """Return gdb's target description, which lists the registers in the order of `registers_of`."""

    def rows(names: str, bits: int, kind: str, group: str = "") -> str:
        """Return a `<reg>` XML element for each of the register names, which are separated by spaces."""
        more = f' group="{group}"' if group else ""
        kinds = {"rbp": "data_ptr", "rsp": "data_ptr", "rip": "code_ptr"}
        return "".join(
            f'<reg name="{n}" bitsize="{bits}" type="{kinds.get(n, kind)}"{more}/>'
            for n in names.split()
        )

    numbered = range(16)
    features = {
        "core": rows(
            "rax rbx rcx rdx rsi rdi rbp rsp r8 r9 r10 r11 r12 r13 r14 r15 rip", 64, "int64"
        )
        + rows("eflags cs ss ds es fs gs", 32, "int32")
        + rows(" ".join(f"st{n}" for n in numbered[:8]), 80, "i387_ext")
        + rows("fctrl fstat ftag fiseg fioff foseg fooff fop", 32, "int", "float"),
        "sse": _VECTOR_TYPE
        + rows(" ".join(f"xmm{n}" for n in numbered), 128, "vec128")
        + rows("mxcsr", 32, "int", "vector"),
        "linux": rows("orig_rax", 64, "int"),
        "segments": rows("fs_base gs_base", 64, "int"),
        "avx": rows(" ".join(f"ymm{n}h" for n in numbered), 128, "uint128"),
    }
    body = "".join(
        f'<feature name="org.gnu.gdb.i386.{name}">{registers}</feature>'
        for name, registers in features.items()
    )
    return (
        '<?xml version="1.0"?><!DOCTYPE target SYSTEM "gdb-target.dtd"><target>'
        f"<architecture>i386:x86-64</architecture><osabi>GNU/Linux</osabi>{body}</target>"
    )


def registers_of(thread: Registers, back: int = 0) -> bytes:
    """Return all registers of a stopped thread, with its instruction pointer reduced by `back`."""
    regs = thread.regs[:]
    regs[RIP] -= back
    return pack_registers(regs, floats_of(thread))


def floats_of(thread: Registers) -> bytes:
    """Return the floating-point and vector registers in the form that `pack_registers` takes."""
    buffer = ctypes.create_string_buffer(_FLOATING_SIZE)
    libc().ptrace(_GETFPREGS, thread.tid, None, ctypes.addressof(buffer))
    state = read_extended_state(thread)
    in_use = len(state) >= _XSAVE_UPPER + _UPPER_SIZE and state[_XSAVE_FEATURES] & _AVX_BIT
    upper = state[_XSAVE_UPPER : _XSAVE_UPPER + _UPPER_SIZE] if in_use else bytes(_UPPER_SIZE)
    return buffer.raw + upper


def _full_tag_word(floats: bytes) -> int:
    """Expand the kernel's one bit per x87 register to the two bits that gdb shows as `$ftag`."""
    top = floats[3] >> 3 & 7
    word = 0
    for register in range(8):
        start = _STACK_OF_FLOATS + 16 * ((register - top) % 8)
        value = int.from_bytes(floats[start : start + 10], "little")
        exponent = value >> 64 & 0x7FFF
        is_normalized = value >> 63 & 1
        if not floats[4] >> register & 1:
            tag = 3  # empty
        elif not value & (1 << 79) - 1:
            tag = 1  # zero
        else:
            tag = 0 if 0 < exponent < 0x7FFF and is_normalized else 2  # valid, or special
        word |= tag << 2 * register
    return word


def pack_registers(regs: Sequence[int], floats: bytes) -> bytes:
    """Encode registers for gdb. `regs` holds the general ones in the kernel's order."""
    return b"".join(
        [
            *(int(regs[n]).to_bytes(8, "little") for n in _GENERAL),
            *((int(regs[n]) & 0xFFFFFFFF).to_bytes(4, "little") for n in _SHORT),
            *(floats[offset : offset + 10] for offset in range(_STACK_OF_FLOATS, _VECTORS, 16)),
            *(floats[offset : offset + 2] + b"\0\0" for offset in (0, 2)),
            _full_tag_word(floats).to_bytes(4, "little"),
            bytes(16),
            floats[6:8] + b"\0\0",
            floats[_VECTORS : _VECTORS + 256] + floats[_CONTROL : _CONTROL + 4],
            *(int(regs[n]).to_bytes(8, "little") for n in (ORIG_RAX, *_BASES)),
            floats[_FLOATING_SIZE:],
        ]
    )


def put_registers(thread: Registers, data: bytes) -> None:
    """Set a thread's registers from gdb's encoding. The caller must write the general ones back."""
    regs = thread.regs
    for place, n in enumerate(_GENERAL):
        regs[n] = int.from_bytes(data[8 * place : 8 * place + 8], "little")
    regs[EFLAGS] = int.from_bytes(data[_WORDS : _WORDS + 4], "little")
    regs[ORIG_RAX] = int.from_bytes(data[_REST : _REST + 8], "little")
    floats = bytearray(read_set(thread.tid, NT_PRFPREG))
    if len(floats) == _FLOATING_SIZE:
        for n in range(8):
            offset = _STACK_OF_FLOATS + 16 * n
            floats[offset : offset + 10] = data[_FLOATS + 10 * n : _FLOATS + 10 * n + 10]
        floats[_VECTORS : _VECTORS + 256] = data[_SSE : _SSE + 256]
        floats[_CONTROL : _CONTROL + 4] = data[_SSE + 256 : _SSE + 260]
        _put_register_set(thread, NT_PRFPREG, bytes(floats))
    upper = data[_UPPER : _UPPER + _UPPER_SIZE]
    if len(upper) == _UPPER_SIZE and upper != floats_of(thread)[_FLOATING_SIZE:]:
        state = bytearray(read_extended_state(thread))
        if len(state) >= _XSAVE_UPPER + _UPPER_SIZE:
            state[_XSAVE_FEATURES] |= _AVX_BIT
            state[_XSAVE_UPPER : _XSAVE_UPPER + _UPPER_SIZE] = upper
            put_extended(thread, bytes(state))


def read_extended_state(thread: Registers) -> bytes:
    """Return the rest of the processor's state that a function call may change, for `put_extended`."""
    return read_set(thread.tid, EXTENDED_STATE)


def put_extended(thread: Registers, data: bytes) -> None:
    """Restore a thread's extended processor state, as `read_extended_state` returned it."""
    _put_register_set(thread, EXTENDED_STATE, data)


def _put_register_set(thread: Registers, kind: int, data: bytes) -> None:
    """Write one of the kernel's register sets of a thread. Raise TargetError if that fails."""
    try:
        if data:
            write_set(thread.tid, kind, data)
    except OSError as error:
        raise TargetError("the registers of the program cannot be written") from error
