"""All registers of a stopped thread, in the order in which gdb is told of them.

Source: Debugging with GDB, "Standard Target Features"; the kernel's `struct user_regs_struct` and
`struct user_fpregs_struct`.
"""

from __future__ import annotations

import ctypes
from collections.abc import Sequence
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.processes.process import Thread
from demi.interpose.processes.ptrace import NR, RIP, libc

_GENERAL = 10, 5, 11, 12, 13, 14, 4, 19, 9, 8, 7, 6, 3, 2, 1, 0, 16
"""rax rbx rcx rdx rsi rdi rbp rsp r8 to r15 rip, where `struct user_regs_struct` has them."""
_SHORT = 18, 17, 20, 23, 24, 25, 26  # eflags cs ss ds es fs gs
_BASES = 21, 22  # of fs and gs
_FLOATING, _EXTENDED = 2, 0x202  # sets of registers: NT_PRFPREG, NT_X86_XSTATE
_GETFPREGS, _GETREGSET, _SETREGSET = 14, 0x4204, 0x4205
_FLOATING_SIZE, _EXTENDED_MAX = 512, 1 << 14
_STACK_OF_FLOATS, _VECTORS, _CONTROL = 32, 160, 24  # where `struct user_fpregs_struct` has them
_WORDS = 8 * len(_GENERAL)
_FLOATS = _WORDS + 4 * len(_SHORT)
_STATES = _FLOATS + 10 * 8
_SSE = _STATES + 4 * 8
_REST = _SSE + 16 * 16 + 4


def description() -> str:
    """The registers, in the order in which `registers_of` gives them."""

    def rows(names: str, bits: int, kind: str, group: str = "") -> str:
        more = f' group="{group}"' if group else ""
        kinds = {"rbp": "data_ptr", "rsp": "data_ptr", "rip": "code_ptr"}
        return "".join(
            f'<reg name="{n}" bitsize="{bits}" type="{kinds.get(n, kind)}"{more}/>'
            for n in names.split()
        )

    numbered = range(16)
    features = {
        "core": rows("rax rbx rcx rdx rsi rdi rbp rsp r8 r9 r10 r11 r12 r13 r14 r15 rip", 64, "int64")
        + rows("eflags cs ss ds es fs gs", 32, "int32")
        + rows(" ".join(f"st{n}" for n in numbered[:8]), 80, "i387_ext")
        + rows("fctrl fstat ftag fiseg fioff foseg fooff fop", 32, "int", "float"),
        "sse": '<vector id="v16i8" type="int8" count="16"/>'
        + rows(" ".join(f"xmm{n}" for n in numbered), 128, "v16i8")
        + rows("mxcsr", 32, "int", "vector"),
        "linux": rows("orig_rax", 64, "int"),
        "segments": rows("fs_base gs_base", 64, "int"),
    }  # fmt: skip
    body = "".join(
        f'<feature name="org.gnu.gdb.i386.{name}">{registers}</feature>'
        for name, registers in features.items()
    )
    return (
        '<?xml version="1.0"?><!DOCTYPE target SYSTEM "gdb-target.dtd"><target>'
        f"<architecture>i386:x86-64</architecture><osabi>GNU/Linux</osabi>{body}</target>"
    )


def registers_of(thread: Thread, back: int = 0) -> bytes:
    """All registers of a stopped thread.  back: its place is so many bytes earlier."""
    regs = thread.machine.regs[:]
    regs[RIP] -= back
    return packed(regs, floats_of(thread))


def floats_of(thread: Thread) -> bytes:
    """The floating-point and vector registers, as `packed` takes them."""
    buffer = ctypes.create_string_buffer(_FLOATING_SIZE)
    libc().ptrace(_GETFPREGS, thread.machine.tid, None, ctypes.addressof(buffer))
    return buffer.raw


def packed(regs: Sequence[int], floats: bytes) -> bytes:
    """Registers as gdb is given them.  regs: the general ones, as the kernel has them."""
    return b"".join(
        [
            *(int(regs[n]).to_bytes(8, "little") for n in _GENERAL),
            *((int(regs[n]) & 0xFFFFFFFF).to_bytes(4, "little") for n in _SHORT),
            *(floats[at : at + 10] for at in range(_STACK_OF_FLOATS, _VECTORS, 16)),
            *(floats[at : at + 2] + b"\0\0" for at in (0, 2, 4)),
            bytes(16),
            floats[6:8] + b"\0\0",
            floats[_VECTORS : _VECTORS + 256] + floats[_CONTROL : _CONTROL + 4],
            *(int(regs[n]).to_bytes(8, "little") for n in (NR, *_BASES)),
        ]
    )


def put_registers(thread: Thread, data: bytes) -> None:
    """Write them, in the same order."""
    regs, machine = thread.machine.regs, thread.machine
    for place, n in enumerate(_GENERAL):
        regs[n] = int.from_bytes(data[8 * place : 8 * place + 8], "little")
    regs[_SHORT[0]] = int.from_bytes(data[_WORDS : _WORDS + 4], "little")
    regs[NR] = int.from_bytes(data[_REST : _REST + 8], "little")
    machine.put()
    floats = bytearray(register_set(thread, _FLOATING))
    if len(floats) == _FLOATING_SIZE:
        for n in range(8):
            at = _STACK_OF_FLOATS + 16 * n
            floats[at : at + 10] = data[_FLOATS + 10 * n : _FLOATS + 10 * n + 10]
        floats[_VECTORS : _VECTORS + 256] = data[_SSE : _SSE + 256]
        floats[_CONTROL : _CONTROL + 4] = data[_SSE + 256 : _SSE + 260]
        put_register_set(thread, _FLOATING, bytes(floats))


def extended(thread: Thread) -> bytes:
    """All that a called function may change besides the general registers; for `put_extended`."""
    return register_set(thread, _EXTENDED)


def put_extended(thread: Thread, data: bytes) -> None:
    put_register_set(thread, _EXTENDED, data)


def register_set(thread: Thread, kind: int) -> bytes:
    """A set of registers as the kernel gives it; none where it has no such set."""
    buffer = ctypes.create_string_buffer(_EXTENDED_MAX)
    size = _transfer(_GETREGSET, thread, kind, buffer, _EXTENDED_MAX)
    return buffer.raw[: max(0, size)]


def put_register_set(thread: Thread, kind: int, data: bytes) -> None:
    if data:
        buffer: Any = ctypes.create_string_buffer(data, len(data))
        if _transfer(_SETREGSET, thread, kind, buffer, len(data)) < 0:
            raise TargetError("the registers of the program cannot be written")


def _transfer(request: int, thread: Thread, kind: int, buffer: Any, size: int) -> int:
    vector = (ctypes.c_ulonglong * 2)(ctypes.addressof(buffer), size)
    done = libc().ptrace(request, thread.machine.tid, kind, ctypes.addressof(vector))
    return -1 if done < 0 else int(vector[1])
