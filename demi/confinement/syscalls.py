"""Make raw Linux system calls."""

from __future__ import annotations

import ctypes
import os
from functools import cache

from demi.linux.calls import NUMBERS
from demi.linux.constants import MFD_CLOEXEC

Argument = int | bytes | ctypes.Array[ctypes.c_char] | None


@cache
def _libc() -> ctypes.CDLL:
    """Return the C library, with the result type of `syscall` declared."""
    library = ctypes.CDLL(None, use_errno=True)
    library.syscall.restype = ctypes.c_long
    return library


def syscall(name: str, *arguments: Argument) -> int:
    """Make a system call and return its result. Raises OSError."""
    padded = (NUMBERS[name], *arguments, *[0] * (6 - len(arguments)))
    values = [ctypes.c_long(value) if isinstance(value, int) else value for value in padded]
    result: int = _libc().syscall(*values)
    if result == -1:
        code = ctypes.get_errno()
        raise OSError(code, f"{name}: {os.strerror(code)}")
    return result


def create_memory_file(name: str) -> int:
    """Like `os.memfd_create`, which conda's builds of Python lack."""
    return syscall("memfd_create", name.encode(), MFD_CLOEXEC)
