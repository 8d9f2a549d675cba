"""The rules for a process from its start to its first system call that others can notice.

During that time it draws from a random stream of its own, which is the same for `SEEDS_ALIKE` consecutive
seeds, and its calls do not count toward its turn. Stored traces depend on these rules.
"""

from __future__ import annotations

import os
from typing import Any

from demi.interpose.processes.kernel.clock import untrap
from demi.interpose.processes.kernel.machine_files import SAME_EVERYWHERE
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread, mapped
from demi.interpose.processes.syscalls.basic import number
from demi.interpose.processes.syscalls.locks import LOCK_QUERIES, NON_BLOCKING_COMMAND
from demi.interpose.processes.syscalls.unix import find
from demi.interpose.random_stream import Stream, stream_seed
from demi.linux.calls import NUMBERS, numbers_of, numbers_with
from demi.linux.constants import (
    AF_UNIX,
    F_GETFD,
    F_GETFL,
    FUTEX_COMMAND,
    FUTEX_WAKE,
    FUTEX_WAKE_BITSET,
    GRND_NONBLOCK,
    TCGETS,
    TIOCGWINSZ,
)
from demi.linux.traits import Trait

SEEDS_ALIKE = 32


_CLOCK_READS = numbers_with(Trait.READS_CLOCK)
_NEVER_NOTICED = _CLOCK_READS | numbers_with(Trait.STARTUP)
_UNNOTICED_ON_SIMULATED_FILES = numbers_with(Trait.SETS_UP)
_BY_DESCRIPTOR = numbers_with(Trait.BY_DESCRIPTOR)
_FCNTL = NUMBERS["fcntl"]
_EPOLL_WAITS = numbers_of("epoll_wait", "epoll_pwait")
_SOCKET = NUMBERS["socket"]
_CONNECT = NUMBERS["connect"]
_STDERR = 2
_OPENS = dict.fromkeys(numbers_of("open"), 0) | {NUMBERS["openat"]: 1}
"""The position of the path, which the flags follow."""
_QUERIES = {NUMBERS["fcntl"]: {F_GETFD, F_GETFL}, NUMBERS["ioctl"]: {TCGETS, TIOCGWINSZ}}
"""Commands that change nothing."""
_FUTEX = NUMBERS["futex"]
_FUTEX_WAKES = {FUTEX_WAKE, FUTEX_WAKE_BITSET}
_WRITING_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC
_KERNEL_FOLDERS = "/proc", "/dev", "/sys"
_MAX_RUNTIME_BYTES = 24  # A runtime draws at most this much for its hash tables and canaries.


class StartupState:
    """The random stream and clock state of a process during its start-up, which lasts until its first
    system call that other processes can notice.
    """

    def __init__(self, node: ProcessNode, seed: int) -> None:
        """Seed the start-up's random stream, which is the same for `SEEDS_ALIKE` consecutive seeds."""
        self._block = seed // SEEDS_ALIKE
        self._random = Stream(stream_seed(self._block, f"{node.name}/young"))
        self._has_own_stream = False
        self._loader: range | None = None
        self.has_read_clock = False
        self.traps_clock = False
        """Whether its reads of the clock are still system calls, as the first one is."""

    def draw(self, size: int) -> bytes:
        """Return random bytes for the runtime of a program."""
        return self._random.randbytes(size)

    def getrandom(self, process: Process, size: int, flags: int) -> bytes:
        """Return random bytes. Those that the program itself asks for differ between processes."""
        is_for_runtime = size <= _MAX_RUNTIME_BYTES and flags & GRND_NONBLOCK
        if not (is_for_runtime or self._has_own_stream):
            node: Any = process.host
            name = f"{node.name}/{node.epoch}/{process.number}/young"
            self._random = Stream(stream_seed(self._block, name))
            self._has_own_stream = True
        return self._random.randbytes(size)

    def note_counter_read(self, process: Process, address: int) -> None:
        """Record that the instruction at `address` has read the CPU's time-stamp counter. This counts as
        reading the clock unless it is in the dynamic loader, which only times itself.
        """
        if self._loader is None:
            self._loader = find_loader_at(process, address)
        self.has_read_clock |= address not in self._loader

    def ends_at(self, thread: Thread) -> bool:
        """End the process's start-up phase if other processes can notice the system call that a thread is
        about to make. Return whether the phase has ended.
        """
        process = thread.process
        is_over = not _is_unnoticed(thread)
        self.has_read_clock |= thread.tracee.number in _CLOCK_READS
        if self.traps_clock and (is_over or self.has_read_clock):
            self.traps_clock = False
            untrap(process.memory, process.clocks)
        if is_over:
            process.startup = None
        return is_over


def find_loader_at(process: Process, address: int, names: tuple[str, ...] = ("ld",)) -> range:
    """Return the addresses of the dynamic loader's code if they include this one, and else none."""
    for part in mapped(process.pid, "/ld"):
        if part.first <= address < part.last and os.path.basename(part.path).startswith(names):
            return range(part.first, part.last)
    return range(0)


def _is_unnoticed(thread: Thread) -> bool:
    """Return whether no other process can notice the call that a thread is about to make."""
    process = thread.process
    tracee = thread.tracee
    call = tracee.number
    descriptor = number(tracee.argument(0))
    is_simulated = descriptor > _STDERR and descriptor in process.files
    if call in _NEVER_NOTICED:
        return True
    if call in _BY_DESCRIPTOR and descriptor > _STDERR and not is_simulated:
        return call != _FCNTL or tracee.argument(1) not in (*LOCK_QUERIES, *NON_BLOCKING_COMMAND)
    if call in _OPENS:
        path = process.text(tracee.argument(_OPENS[call]))
        flags = tracee.argument(_OPENS[call] + 1)
        is_constant = path in SAME_EVERYWHERE or not path.startswith(_KERNEL_FOLDERS)
        return is_constant and not flags & _WRITING_FLAGS
    if call == _FUTEX:
        return tracee.argument(1) & FUTEX_COMMAND in _FUTEX_WAKES
    if call == _SOCKET:
        return tracee.argument(0) == AF_UNIX
    if call == _CONNECT:
        return is_simulated and _is_missing_socket(process, tracee.argument(1), tracee.argument(2))
    if call in _EPOLL_WAITS:
        return is_simulated and not tracee.argument(3) & 0xFFFFFFFF  # Its timeout is 0.
    is_query = tracee.argument(1) in _QUERIES.get(call, ())
    return is_query or (is_simulated and call in _UNNOTICED_ON_SIMULATED_FILES)


def _is_missing_socket(process: Process, pointer: int, size: int) -> bool:
    """Return whether an address names a Unix socket that does not exist, such as that of nscd."""
    address = process.read(pointer, min(size, 110))
    is_unix = address[:2] == AF_UNIX.to_bytes(2, "little")
    path = address[2:].partition(b"\0")[0]
    return is_unix and bool(path) and find(process, os.fsdecode(path)) is None
