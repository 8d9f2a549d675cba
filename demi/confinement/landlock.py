"""Restrict where a process may write, with Landlock (Linux 5.13 and later).

Each version of Landlock's interface (its ABI) covers more. What an older one lacks is made up for by the
seccomp filter: truncation before version 3, and signals before version 6.
"""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Iterable

from demi.confinement.syscalls import syscall
from demi.linux.calls import IS_SUPPORTED
from demi.linux.constants import O_PATH

ABI_REFER = 2
ABI_TRUNCATE = 3
ABI_SIGNALS = 6

_WRITE_FILE = 1 << 1
_READ_FILE = 1 << 2
_READ_FOLDER = 1 << 3
_REMOVE_FILE = 1 << 5
_MAKE_FILE = 1 << 8
_CHANGE_ENTRIES = sum(1 << bit for bit in range(4, 13))  # remove and create entries of every type
_MAKE_DEVICE = 1 << 6 | 1 << 11
_REFER = 1 << 13
_TRUNCATE = 1 << 14
_SCOPE_SIGNALS = 1 << 1
_QUERY_VERSION = 1
_RULE_PATH_BENEATH = 1

DEVICES = ("/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom")
"""Devices that store nothing, so that every confined process may write to them."""
SHARED_MEMORY = "/dev/shm"


def abi_version() -> int:
    """Return the version of Landlock that this kernel offers, or 0 if it offers none."""
    if not IS_SUPPORTED:
        return 0
    try:
        return syscall("landlock_create_ruleset", None, 0, _QUERY_VERSION)
    except OSError:
        return 0


class Ruleset:
    """A set of places where writing is allowed. Raises OSError where the kernel refuses it."""

    def __init__(
        self, abi: int, *, scope_signals: bool = True, limits_reading: bool = False
    ) -> None:
        """Create a Landlock ruleset that handles the write accesses which this ABI version knows."""
        self._handled = _WRITE_FILE | _CHANGE_ENTRIES
        self._handled |= _REFER if abi >= ABI_REFER else 0
        self._handled |= _TRUNCATE if abi >= ABI_TRUNCATE else 0
        self._handled |= _READ_FILE | _READ_FOLDER if limits_reading else 0
        attributes = struct.pack("Q", self._handled)
        if scope_signals and abi >= ABI_SIGNALS:
            attributes += struct.pack("QQ", 0, _SCOPE_SIGNALS)
        self.descriptor = syscall("landlock_create_ruleset", attributes, len(attributes), 0)

    def allow(self, paths: Iterable[str]) -> None:
        """Allow all changes to these files and below these folders. Missing paths are skipped."""
        for path in paths:
            self._add(path, self._handled & ~_MAKE_DEVICE)

    def allow_reading(self, paths: Iterable[str]) -> None:
        """Allow reading below these folders, in a ruleset that `limits_reading`."""
        for path in paths:
            self._add(path, _READ_FILE | _READ_FOLDER)

    def allow_semaphores(self) -> None:
        """Allow plain files in `/dev/shm`, without which `multiprocessing.Lock()` fails."""
        self._add(SHARED_MEMORY, _WRITE_FILE | _MAKE_FILE | _REMOVE_FILE | _TRUNCATE)

    def _add(self, path: str, rights: int) -> None:
        """Add a Landlock rule that grants `rights` on a path, unless the path does not exist."""
        try:
            descriptor = os.open(path, O_PATH | os.O_CLOEXEC)
        except OSError:
            return
        try:
            if not stat.S_ISDIR(os.fstat(descriptor).st_mode):
                rights &= _WRITE_FILE | _TRUNCATE | _READ_FILE
            rule = struct.pack("=Qi", rights & self._handled, descriptor)
            syscall("landlock_add_rule", self.descriptor, _RULE_PATH_BENEATH, rule, 0)
        finally:
            os.close(descriptor)

    def enforce(self) -> None:
        """Restrict the calling thread and its future descendants, for good."""
        syscall("landlock_restrict_self", self.descriptor, 0)

    def close(self) -> None:
        """Release the descriptor. Restrictions that are in force stay."""
        os.close(self.descriptor)
