"""Disarm what a forked process has inherited: open connections, writable files and shared mappings.

The kernel checks a file or a connection when it is opened, not when it is used. A connection pool that
the parent has filled would therefore still lead to the real database.
"""

from __future__ import annotations

import contextlib
import fcntl
import mmap
import os
import socket
import stat
from collections.abc import Collection, Sequence

from demi.confinement.policy import is_inside
from demi.confinement.syscalls import syscall
from demi.linux.constants import MAP_FIXED

_STANDARD_STREAMS = (0, 1, 2)


def disconnect_sockets(keep: Collection[int]) -> None:
    """Replace each inherited socket that has an address by one whose peer has hung up."""
    for descriptor, status in _list_inherited(keep):
        if stat.S_ISSOCK(status.st_mode) and _has_address(descriptor):
            dead, peer = socket.socketpair()
            with dead, peer:
                _replace(descriptor, dead.fileno())


def protect_files(keep: Collection[int], writable: Sequence[str]) -> None:
    """Keep inherited descriptors and mappings from changing files outside the writable folders."""
    for descriptor, status in _list_inherited(keep):
        path = os.readlink(f"/proc/self/fd/{descriptor}")
        access = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE
        stores = stat.S_IFMT(status.st_mode) in (stat.S_IFREG, stat.S_IFBLK, stat.S_IFIFO)
        if access == os.O_RDONLY or not stores or not _is_protected(path, writable):
            continue
        if access == os.O_RDWR and stat.S_ISREG(status.st_mode):
            substitute = os.open(f"/proc/self/fd/{descriptor}", os.O_RDONLY)
            os.lseek(substitute, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
        else:
            substitute = os.open(os.devnull, os.O_RDWR)  # a log file, typically
        _replace(descriptor, substitute)
        os.close(substitute)
    _make_mappings_private(writable)


def _list_inherited(keep: Collection[int]) -> list[tuple[int, os.stat_result]]:
    """List the open descriptors, except those to keep and all that share a file with one of them."""
    found = {}
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError):  # the descriptor of the listing itself
            found[descriptor] = os.fstat(descriptor)
    kept = [found[descriptor] for descriptor in (*_STANDARD_STREAMS, *keep) if descriptor in found]
    return [
        (descriptor, status)
        for descriptor, status in found.items()
        if not any(os.path.samestat(status, other) for other in kept)
    ]


def _has_address(descriptor: int) -> bool:
    """Return False for an end of a socket pair, which is how `multiprocessing` talks to a worker."""
    blocking = os.get_blocking(descriptor)
    with socket.socket(fileno=os.dup(descriptor)) as inherited:
        os.set_blocking(
            descriptor, blocking
        )  # a default timeout would change it for the parent too
        try:
            return bool(
                inherited.family != socket.AF_UNIX
                or inherited.getsockname()
                or inherited.getpeername()
            )
        except OSError:
            return False


def _is_protected(path: str, writable: Sequence[str]) -> bool:
    """Return whether a name from `/proc` is that of an existing file outside the writable folders."""
    if not path.startswith("/") or not os.path.exists(path):
        return False
    return not any(is_inside(path, folder) for folder in writable)


def _replace(descriptor: int, substitute: int) -> None:
    """Make a descriptor refer to `substitute`, keeping its close-on-exec flag."""
    # The number stays in use: its owner would otherwise write to whatever is opened next.
    os.dup2(substitute, descriptor, inheritable=os.get_inheritable(descriptor))


def _make_mappings_private(writable: Sequence[str]) -> None:
    """Turn writable mappings of files, such as SQLite's WAL index, into copy-on-write ones."""
    with open("/proc/self/maps", "rb") as file:
        rows = [os.fsdecode(line).rstrip("\n").split(None, 5) for line in file if b" rw-s " in line]
    for addresses, _, offset, _, _, *name in rows:
        if name and _is_protected(name[0], writable) and os.path.isfile(name[0]):
            start, end = (int(address, 16) for address in addresses.split("-"))
            with open(name[0], "rb") as mapped:
                rights = mmap.PROT_READ | mmap.PROT_WRITE
                flags = mmap.MAP_PRIVATE | MAP_FIXED
                syscall("mmap", start, end - start, rights, flags, mapped.fileno(), int(offset, 16))
