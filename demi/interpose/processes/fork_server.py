"""Programs that start again as copies of a process that has come to its first call that others notice.

A start costs more than most runs, and all of it up to that call follows from what is known
(`young.py`); so the process leaves a copy there, which stays stopped, and each further start of the same
program is a copy of that one.

There are two places for it: before a process learns the time, which is another in each start but those at the
beginning of a run, and at the end of its youth.

Some programs are always started: those with threads or open files, on a node whose files have changed, in a
step that is interrupted, under a debugger, or of another user.  The variable `DEMI_COPIES=0` has all started.
The kernel ends all copies with this process.

Not here: starting a program (`launch.py`), what becomes of it (`stops.py`).
"""

from __future__ import annotations

import ctypes
import os
import signal
from collections import OrderedDict
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, NamedTuple
from weakref import finalize

from demi.interpose.processes.clock import PAGE_FD, untrap, write_clocks
from demi.interpose.processes.launch import Command
from demi.interpose.processes.node import EventCounter, ProcessNode, ProcessOutput
from demi.interpose.processes.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.ptrace import (
    BELOW_STACK,
    NUMBERS,
    RSP,
    SECCOMP,
    Registers,
    libc,
    reap,
)
from demi.interpose.processes.spinning import loops_known
from demi.interpose.processes.startup_state import StartupState, fact, is_timed
from demi.interpose.processes.stops import open_memory
from demi.interpose.processes.syscalls.pipes import NodePipe
from demi.interpose.processes.syscalls.readiness import Epoll, Interest
from demi.interpose.processes.syscalls.unix import NodeUnix, owner_of

OFF = os.environ.get("DEMI_COPIES") == "0"
COPIES_MAX = 64
BEGUN_MAX = 1024
"""Starts at a time that are remembered: one that comes again will come once more, as in replays."""
_STREAMS = {0, 1, 2}
_KERNEL_FILES = {"0", "1", "2", str(PAGE_FD)}
_PRIVATE = Epoll, EventCounter, NodeUnix, NodePipe
_NEW_MOUNTS = 0x20000
_PATH_MAX = 4096
_LINKS = 24  # bytes of the head of a list of locks


class Home(NamedTuple):
    """Where a copy goes on.  space: a descriptor of the mounts of its node, or -1; folder: as it sees it."""

    space: int
    folder: str


@dataclass(slots=True, eq=False)
class Copy:
    """A stopped process, and what is known of it.

    regs: at its next call.  took: virtual nanoseconds from its start on.  number: that it had.  clears: as
    `Thread.clears`.  locks: the address of its list of robust locks.  files: descriptors of ours that it has
    besides the first three.  unix: the names of Unix sockets, of which it has none.
    """

    machine: Registers
    regs: list[int]
    youth: StartupState
    took: int
    number: int
    clears: int
    locks: int
    clocks: int
    changed_code: set[int]
    loops: dict[int, bytes]
    files: dict[int, OpenFileDescription]
    closed_by_exec: set[int]
    low: set[int]
    unix: dict[str, Any]

    def fits(self, node: ProcessNode) -> bool:
        """Would a program that starts now learn the same?"""
        return all(
            value == fact(node, node.numbers, name) for name, value in self.youth.facts.items()
        )

    def end(self) -> None:
        """Nobody needs it."""
        _end(self.machine.tid)


def _end(tid: int) -> None:
    try:
        os.kill(tid, signal.SIGKILL)
    except ProcessLookupError:
        return
    reap(tid)


def _end_all(tids: set[int], owner: int) -> None:
    if os.getpid() == owner:
        for tid in sorted(tids):
            _end(tid)
    tids.clear()


class Copies:
    """Of one world.  Each key has a few, and those that came furthest are last.

    none: there are none, as files of this machine change from run to run.
    """

    def __init__(self) -> None:
        self.none = OFF
        self._block = -1  # of seeds
        self._begun: set[tuple[Any, int]] = set()
        self._kept: OrderedDict[Any, list[Copy]] = OrderedDict()
        self.tids: set[int] = set()
        self._finalizer = finalize(self, _end_all, self.tids, os.getpid())

    def close(self) -> None:
        """End all of them."""
        self._kept.clear()
        _end_all(self.tids, os.getpid())

    # ---- a start

    def find(self, node: ProcessNode, key: Any) -> Copy | None:
        """What a program would come to, if it was started now.  key: by `key_of`."""
        if self.none or not _may_copy(node) or node.queue or node.spinning:
            return None
        found = [one for one in self._kept.get(key, ()) if one.fits(node)]
        if not found:
            return None
        self._kept.move_to_end(key)
        return found[-1]

    def start(self, node: ProcessNode, copy: Copy, home: Home) -> Process:
        """One more process of that program, which is at its next call."""
        tid = copy.machine.fork(copy.clears, trapped=False)
        process = Process(tid, node.number(), open_memory(tid), node)
        process.threads[tid] = thread = Thread(node, process, tid, process.number)
        process.youth = copy.youth.copy(node)
        node.time.now += copy.took
        machine = thread.machine
        machine.look()
        _enter(process, machine, copy.regs[RSP] - BELOW_STACK - _PATH_MAX, home)
        if copy.locks:
            machine.inject(NUMBERS["set_robust_list"], copy.locks, _LINKS)
        thread.clears = copy.clears
        if (
            copy.clears
            and copy.number != process.number
            and process.word(copy.clears) == copy.number
        ):
            process.put(copy.clears, process.number)
        process.clocks = copy.clocks
        if copy.clocks:
            write_clocks(process.memory, copy.clocks, node.offsets)
        process.changed_code, process.loops = {*copy.changed_code}, {**copy.loops}
        process.files.update(
            {stream: OpenFileDescription(ProcessOutput(node, stream), 1) for stream in (1, 2)}
        )
        if copy.files:
            process.files.update(deepcopy(copy.files, _same(node, copy.unix)))
            for opened in process.files.values():
                if isinstance(opened.thing, NodeUnix):
                    opened.thing.owner = owner_of(process)
        process.closed_by_exec, process.low = {*copy.closed_by_exec}, {*copy.low}
        node.begins(process)
        machine.repeat(copy.regs)
        machine.put()
        node.ready(thread)
        return process

    def recurs(self, node: ProcessNode, key: Any) -> bool:
        """A program begins now.  Has it begun at this time before?

        Copies made under seeds that draw otherwise are of no use any more, and may be large.
        """
        if key is not None and key[0] != self._block:
            self.close()
            self._block = key[0]
        begins = key, node.time.now
        found = begins in self._begun
        if len(self._begun) == BEGUN_MAX:
            self._begun.clear()
        self._begun.add(begins)
        return found

    # ---- youth

    def ends_youth(self, node: ProcessNode, thread: Thread) -> bool:
        """A young process is about to make a call: is it young no more?"""
        process, youth = thread.process, thread.process.youth
        assert youth is not None
        kept, youth.kept = youth.kept, False
        for fd in youth.asked if kept else ():
            node.inode(process.files[fd].thing)
        learns = is_timed(thread) and "time" not in youth.facts
        if learns and not kept:
            self._keep(node, thread)
        stays = youth.stays(thread)
        if not (stays or kept):
            self._keep(node, thread)
        if youth.trapped and (not stays or "time" in youth.facts):
            youth.trapped = False
            untrap(process.memory, process.clocks)
        youth.calls += 1
        if not stays:
            process.youth = None
        return not stays

    def _keep(self, node: ProcessNode, thread: Thread) -> None:
        """Leave a copy here."""
        process, machine, youth = thread.process, thread.machine, thread.process.youth
        key = process.key
        if self.none or key is None or not _may_copy(node) or node.queue or machine.at_calls:
            return
        if "time" in youth.facts and not process.recurs:  # nobody will begin at that time
            return
        folder = os.readlink(f"/proc/{process.pid}/cwd")
        if folder not in (f"{run}{node.name}" for run in map(_real_folder, node.own[:2])):
            return  # It has changed its folder, and a copy would begin in that of its node.
        kept = {*_KERNEL_FILES, *map(str, process.files)}
        if len(process.threads) > 1 or {*os.listdir(f"/proc/{process.pid}/fd")} - kept:
            return
        if _rights(process.pid) != _rights(
            os.getpid()
        ):  # it could not enter the folders of its node
            return
        private = {fd: opened for fd, opened in process.files.items() if fd not in _STREAMS}
        if not {*process.files} >= _STREAMS or not all(
            _is_private(one) for one in private.values()
        ):
            return
        if any(process.files[fd].links > 1 or process.files[fd].thing.watch for fd in _STREAMS):
            return
        regs = machine.regs[:]
        locks = _locks(machine.tid)
        tid = machine.fork(thread.clears, trapped=True)
        machine.repeat(regs)
        status = machine.go_on(changed=True)
        while status >> 16 != SECCOMP:  # a signal that comes again, as that of processor time
            status = machine.go_on()
        if not tid:
            return
        self.tids.add(tid)
        made = Copy(
            Registers(tid), regs, youth.copy(node), node.time.now - youth.began, process.number,
            thread.clears, locks, process.clocks, {*process.changed_code}, {**process.loops},
            deepcopy(private, _same(node, node.unix)), {*process.closed_by_exec}, {*process.low}, node.unix,
        )  # fmt: skip
        made.machine.look()
        self._kept.setdefault(key, []).append(made)
        self._kept.move_to_end(key)
        while len(self.tids) > COPIES_MAX:
            for old in self._kept.popitem(last=False)[1]:
                self.tids.discard(old.machine.tid)
                old.end()


def key_of(node: ProcessNode, command: Command, seed: int) -> Any:
    """What a young process follows from, besides its facts."""
    environment = tuple(sorted(command.environment.items()))
    names = tuple(sorted(os.listdir(command.folder)))
    return StartupState.block(seed), node.name, command.argv, environment, names, loops_known()


def _rights(pid: int) -> list[str]:
    """Who a process is, and what it may do: `memcached -u nobody` gives up both."""
    with open(f"/proc/{pid}/status", encoding="utf-8") as file:
        return [line for line in file if line.startswith(("Uid:", "CapEff:"))]


def _real_folder(path: str) -> str:
    return os.path.realpath(path) + "/"


def _may_copy(node: ProcessNode) -> bool:
    return not (node.changed or node.stops or node.stop or node.debugger is not None)


def _is_private(opened: OpenFileDescription) -> bool:
    """Is it known to the process alone, with all that it is connected with?"""
    thing: Any = opened.thing
    if isinstance(thing, NodeUnix) and (thing.local or thing.backlog):
        return False
    return type(thing) in _PRIVATE and all(isinstance(one, Interest) for one in thing.watch)


def _same(node: ProcessNode, unix: dict[str, Any]) -> dict[int, Any]:
    """What is not copied with descriptors."""
    return {id(node): node, id(unix): node.unix}


def _locks(tid: int) -> int:
    head, size = ctypes.c_ulonglong(), ctypes.c_ulonglong()
    libc().syscall(NUMBERS["get_robust_list"], tid, ctypes.byref(head), ctypes.byref(size))
    return head.value


def _enter(process: Process, machine: Registers, at: int, home: Home) -> None:
    """A copy is where its node is in this run.  at: an address that it does not use."""
    if home.space >= 0 and not os.path.samefile(f"/proc/{process.pid}/ns/mnt", home.space):
        process.write(at, f"/proc/{os.getpid()}/fd/{home.space}\0".encode())
        space = machine.inject(NUMBERS["open"], at, os.O_RDONLY)
        machine.inject(NUMBERS["setns"], space, _NEW_MOUNTS)
        machine.inject(NUMBERS["close"], space)
    process.write(at, os.fsencode(home.folder) + b"\0")
    result = machine.inject(NUMBERS["chdir"], at)
    assert not result, f"chdir {home.folder}: {result}"
