"""State where the binary interface of Linux on arm64 differs from that on other processors."""

from __future__ import annotations

import struct

from demi.linux.constants import NT_PRFPREG, PR_SET_TSC, PR_TSC_SIGSEGV

MACHINE = "aarch64"
NAME = "arm64"
ELF_MACHINE = 183
IS_EXPERIMENTAL = True
HAS_SHORTCUTS = False

RED_ZONE = 128  # The ABI has none, but Go keeps a frame pointer below the stack pointer.
O_DIRECT = 0o200000
EPOLL_EVENT = struct.Struct("<I4xQ")
KEEPS_FIRST_ARGUMENT = False
CLONE_CHILD_TID = 4
STAT_LINKS = 20
STAT_MODE = 16
THREAD_DESCRIPTOR_BYTES = 4096
THREAD_LOCALS_TABLE = 0
BREAKPOINT_CODE = 1  # TRAP_BRKPT

NT_ARM_TLS = 0x401
REGISTER_SETS = NT_PRFPREG, NT_ARM_TLS  # What SVE adds to them ends at each system call.
GENERAL_REGISTERS_BYTES = 272

_PR_PAC_SET_ENABLED_KEYS = 60
_ADDRESS_KEYS = 0xF
SETTINGS_BEFORE_EXEC: tuple[tuple[int, int], ...] = ()
SETTINGS_AFTER_EXEC: tuple[tuple[int, int], ...] = (
    (PR_SET_TSC, PR_TSC_SIGSEGV),  # From Linux 6.12 on. Only generated code needs it.
    (_PR_PAC_SET_ENABLED_KEYS, _ADDRESS_KEYS),  # Return addresses would be signed with random keys.
)


def pack_stat(device: int, inode: int, mode: int, special_device: int, block_size: int) -> bytes:
    """Return the `struct stat` of an empty file of root that has one link and no times."""
    fields = device, inode, mode, 1, 0, 0, special_device, 0, block_size
    return struct.pack("<QQIIIIQ8xqi", *fields).ljust(128, b"\0")
