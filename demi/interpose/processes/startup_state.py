"""What a process is up to its first call that others notice: its command, its files, and a few facts.

Nobody can tell a young process from another one that began in the same way, so a copy of it,
kept stopped, can be what another start comes to (`copies.py`).  What it learns on its way that differs from
start to start is a fact with a name, and a copy counts only where all facts of it are the same.

The most common of them is avoided: a young process draws chance of its own, which stays the same for `ALIKE`
seeds in a row, and not that of its node.  All this holds whether there are copies or not.
"""

from __future__ import annotations

import os
from typing import Any

from demi.interpose.processes.clock import LOOKS, untrap
from demi.interpose.processes.machine_files import SAME_EVERYWHERE
from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Process, Thread, mapped
from demi.interpose.processes.ptrace import BY_DESCRIPTOR, NR, NUMBERS, R10, RDI, RDX, RSI
from demi.interpose.processes.syscalls.basic import number
from demi.interpose.processes.syscalls.locks import ASKING, WAITING
from demi.interpose.processes.syscalls.unix import find
from demi.interpose.random_stream import Stream, stream_seed

ALIKE = 32
"""Seeds in a row under which a young process draws the same: so often a hunt starts a program anew."""


def _calls(names: str) -> frozenset[int]:
    return frozenset(NUMBERS[name] for name in names.split())


_STATS = _calls("fstat newfstatat")
_QUIET = _calls("""
    stat lstat statx lseek mmap uname sysinfo sched_getaffinity getcpu set_tid_address prlimit64
    getrlimit getrandom clock_getres execve getdents64 rseq
""")
_NUMBERED = _calls("getpid gettid getppid getpgrp")
_MAKES = _calls("epoll_create epoll_create1 socketpair pipe pipe2 eventfd eventfd2")
_ON_OWN = _calls("close fcntl ioctl setsockopt getsockopt getsockname epoll_ctl")
"""Descriptors of ours that nobody else has: what is behind them is copied, too."""
_BY_DESCRIPTOR, _FCNTL = _calls(" ".join(BY_DESCRIPTOR)), NUMBERS["fcntl"]
_WAITS = {NUMBERS["epoll_wait"]: R10, NUMBERS["epoll_pwait"]: R10}
_SOCKET, _CONNECT, _UNIX = NUMBERS["socket"], NUMBERS["connect"], 1
_UNIX_ADDRESS = b"\1\0"
_LAST = 2  # of the descriptors that a process begins with
_TIMED = frozenset({*LOOKS.values(), *_calls("getrusage times")})
_OPENS = {NUMBERS["open"]: (RDI, RSI), NUMBERS["openat"]: (RSI, RDX)}
_ASKS = {NUMBERS["fcntl"]: {1, 3}, NUMBERS["ioctl"]: {0x5401, 0x5413}}
"""Commands that change nothing: F_GETFD, F_GETFL, TCGETS, TIOCGWINSZ."""
_FUTEX, _WAKES = NUMBERS["futex"], {1, 10}
_WRITES = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC
_MACHINE = "/proc", "/dev", "/sys"  # what is read there may be another in each run
_RUNTIME = 24  # bytes that a runtime draws at most for its tables and canaries, without waiting
_DOES_NOT_WAIT = 1


def is_timed(thread: Thread) -> bool:
    """Is it about to ask for the time?"""
    return thread.machine.regs[NR] in _TIMED


def fact(node: ProcessNode, process: int, name: str) -> Any:
    """What a program would learn if it began now.  process: its number."""
    if name == "time":
        return node.time.now, node.skew
    if name == "inodes":
        return node.inodes_made
    return (node.epoch, process) if name == "chance" else process


class StartupState:
    """A young process.

    began: virtual nanoseconds.  calls: how many it has made.  facts: name -> what it has learned.  asked: its
    first descriptors whose inodes it knows.  trapped: its looks at the clock are system calls.  kept: it is
    at a call before which there is a copy.
    """

    __slots__ = ("_block", "_loader", "_random", "asked", "began", "calls", "facts", "kept",
                 "trapped")  # fmt: skip

    def __init__(self, node: ProcessNode, seed: int) -> None:
        self._block = self.block(seed)
        self._random = Stream(stream_seed(self._block, f"{node.name}/young"))
        self._loader: tuple[int, int] | None = None
        self.began = node.time.now
        self.facts: dict[str, Any] = {}
        self.asked: list[int] = []
        self.kept = self.trapped = False
        self.calls = 0

    @staticmethod
    def block(seed: int) -> int:
        """The same for seeds under which it draws the same."""
        return seed // ALIKE

    def copy(self, node: ProcessNode) -> StartupState:
        """The same at another start, which is now."""
        made = object.__new__(StartupState)
        made._block, made._loader = self._block, self._loader
        made._random = Stream(self._random.state)
        made.began, made.kept = node.time.now, True
        made.calls = self.calls
        made.facts, made.asked, made.trapped = {**self.facts}, [*self.asked], self.trapped
        return made

    def draw(self, size: int) -> bytes:
        """Chance for a runtime."""
        return self._random.randbytes(size)

    def getrandom(self, process: Process, size: int, flags: int) -> bytes:
        """What a program draws by itself is another in each process, as an id must be."""
        if (size > _RUNTIME or not flags & _DOES_NOT_WAIT) and "chance" not in self.facts:
            self.learns(process, "chance")
            node: Any = process.host
            name = f"{node.name}/{node.epoch}/{process.number}/young"
            self._random = Stream(stream_seed(self._block, name))
        return self._random.randbytes(size)

    def reads_counter(self, process: Process, at: int) -> None:
        """The time-stamp counter, at an address.

        The loader does so to measure itself, for `LD_DEBUG=statistics`, which is never set here.
        """
        if self._loader is None:
            found = [one for one in mapped(process.pid) if one.first <= at < one.last]
            loads = found and os.path.basename(found[0].path).startswith("ld")
            self._loader = (found[0].first, found[0].last) if loads else (0, 0)
        if not self._loader[0] <= at < self._loader[1]:
            self.learns(process, "time")

    def learns(self, process: Process, name: str) -> None:
        """A fact, as it was when the process began."""
        node: Any = process.host
        if name not in self.facts:
            known = fact(node, process.number, name)
            self.facts[name] = (self.began, node.skew) if name == "time" else known

    def ends_at(self, thread: Thread) -> bool:
        """End the start-up if others can notice the call that a thread is about to make, and say so."""
        process, goes_on = thread.process, self.stays(thread)
        if self.trapped and (not goes_on or "time" in self.facts):
            self.trapped = False
            untrap(process.memory, process.clocks)
        if not goes_on:
            process.youth = None
        return not goes_on

    def stays(self, thread: Thread) -> bool:
        """Does nobody notice the call that a thread is about to make?"""
        process, regs = thread.process, thread.machine.regs
        call, fd = regs[NR], number(regs[RDI])
        own = fd > _LAST and fd in process.files
        if call in _QUIET or call in _MAKES:
            return True
        if call in _BY_DESCRIPTOR and fd > _LAST and not own:  # a file with a number that stops
            return call != _FCNTL or regs[RSI] not in (*ASKING, *WAITING)
        if call in _STATS:
            self._asks_inode(process, fd)
            return True
        if call in _NUMBERED:
            self.learns(process, "number")
            return True
        if call in _TIMED:
            self.learns(process, "time")
            return True
        if call in _OPENS:
            path, flags = _OPENS[call]
            name = process.text(regs[path])
            same = name in SAME_EVERYWHERE or not name.startswith(_MACHINE)
            return same and not regs[flags] & _WRITES
        if call == _FUTEX:
            return regs[RSI] & 127 in _WAKES
        if call == _SOCKET:
            return regs[RDI] == _UNIX
        if call == _CONNECT:
            return own and _nobody(process, regs[RSI], regs[RDX])
        if call in _WAITS:
            return own and not regs[_WAITS[call]] & 0xFFFFFFFF
        return (call in _ON_OWN and own) or regs[RSI] in _ASKS.get(call, ())

    def _asks_inode(self, process: Process, fd: int) -> None:
        if fd in process.files and fd not in self.asked:
            self.learns(process, "inodes")
            self.asked.append(fd)


def _nobody(process: Process, at: int, size: int) -> bool:
    """Is there no Unix socket with this address, as that of a service which this machine lacks?"""
    address = process.read(at, min(size, 110))
    path = address[2:].partition(b"\0")[0]
    return address[:2] == _UNIX_ADDRESS and bool(path) and find(process, os.fsdecode(path)) is None
