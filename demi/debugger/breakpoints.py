"""Set breakpoints and watchpoints in all processes of a node that run the same program.

Servers fork, and a child inherits its parent's breakpoints, so these processes are debugged together. A
breakpoint replaces the start of an instruction. A watchpoint occupies a debug register in each thread.
`program_visit.py` decides what happens when one is hit.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from enum import Enum
from typing import NamedTuple

from demi.core.errors import TargetError
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread, mapped
from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.processor import abi, instructions, watchpoints
from demi.linux.constants import PTRACE_GETSIGINFO

_SHELLS = frozenset({"sh", "dash", "bash", "busybox", "env"})  # they start what is meant


class WatchedBytes(NamedTuple):
    """An aligned range of 1, 2, 4 or 8 bytes. If `reads` is true, reading it also stops the thread."""

    address: int
    size: int
    reads: bool = False


def watched_parts(address: int, size: int, reads: bool) -> list[WatchedBytes]:
    """Split a range of memory into the aligned parts that the processor can watch."""
    parts = []
    end = address + size
    while address < end:
        fitting = next(n for n in (8, 4, 2, 1) if address % n == 0 and address + n <= end)
        parts.append(WatchedBytes(address, fitting, reads))
        address += fitting
    return parts


class Cause(Enum):
    """Why a thread stopped."""

    BREAKPOINT = "breakpoint"
    WATCHED = "watched"
    STEP = "step"
    OWN = "own"  # an instruction of the program itself


class TracedProgram:
    """The processes of a node that run one program.

    Attributes:
        path: The program's path, or "" until `choose` has been called.
        points: The addresses of the breakpoints.
    """

    def __init__(self, node: ProcessNode) -> None:
        self.node = node
        self.path = ""
        self.points: set[int] = set()
        self.watched: list[WatchedBytes] = []
        self._placed: dict[Process, dict[int, bytes]] = {}  # what stood where breakpoints are
        self._values: dict[tuple[Process, WatchedBytes], bytes] = {}  # as last seen
        self._written: tuple[Process, WatchedBytes, bytes] | None = None  # what was there
        self._earlier: tuple[Process, WatchedBytes, bytes] | None = (
            None  # what is shown in its place
        )

    def choose(self) -> None:
        """Select the first program of the node that is not a shell. Raise TargetError if none runs."""
        running = {process: program_of(process) for process in self.node.processes}
        servers = [path for path in running.values() if os.path.basename(path) not in _SHELLS]
        if not running:
            raise TargetError(
                f"no program runs on {self.node.name} at this step",
                remedy="choose another --node, or a step in which a program begins there",
            )
        self.path = next(iter([*servers, *running.values()]))
        self._placed = {process: {} for process, path in running.items() if path == self.path}

    def attach(self) -> None:
        """Insert the breakpoints and watchpoints into processes that have run without the debugger."""
        self._placed = {
            process: {} for process in self.node.processes if program_of(process) == self.path
        }
        self.insert_breakpoints()
        for process in self.processes:
            self._set_debug_registers(process)

    @property
    def processes(self) -> list[Process]:
        """The living processes that run the program."""
        return [process for process in self.node.processes if process in self._placed]

    def is_main(self, process: Process) -> bool:
        """Return whether a process is the first that runs the program."""
        return next(iter(self.processes), None) is process

    @property
    def threads(self) -> list[Thread]:
        """The threads of all processes that run the program."""
        return [thread for process in self.processes for thread in process.threads.values()]

    def includes(self, process: Process) -> bool:
        """Return whether a process runs the debugged program."""
        return process in self._placed

    # ---- processes come and go

    def on_program_loaded(self, process: Process) -> None:
        """Note that a process has loaded a program and is at its first instruction."""
        self._placed.pop(process, None)
        if self.path and program_of(process) == self.path:
            self._placed[process] = {}
            self.insert_breakpoints()
            self._set_debug_registers(process)

    def on_thread_created(self, thread: Thread) -> None:
        """Note a new thread, which may be the first of a forked process."""
        process = thread.process
        parent = thread.process.parent
        if process not in self._placed and parent in self._placed:
            self._placed[process] = self._placed[parent].copy()
        if process in self._placed:
            self._set_debug_registers(process)

    def for_child(self, thread: Thread) -> TracedProgram:
        """Return a copy that has only the new process of a thread, with what that has inherited."""
        child = TracedProgram(self.node)
        process = thread.process
        assert process.parent is not None
        child.path = self.path
        child.points = {*self.points}
        child.watched = [*self.watched]
        child._placed[process] = self._placed.get(process.parent, {}).copy()
        child.on_thread_created(thread)
        return child

    def on_process_exit(self, process: Process) -> None:
        """Forget the breakpoints of a process that has ended."""
        self._placed.pop(process, None)

    # ---- breakpoints

    def insert_breakpoints(self) -> None:
        """Insert the breakpoints that are missing. An unmapped address is tried again by the next call."""
        for process, placed in self._placed.items():
            for address in self.points - placed.keys():
                try:
                    before = process.read(address, len(instructions.BREAKPOINT))
                    process.write(address, instructions.BREAKPOINT)
                except OSError:
                    continue
                placed[address] = before

    def remove(self, address: int) -> None:
        """Remove the breakpoint at an address from all processes, restoring the original byte."""
        self.points.discard(address)
        for process, placed in self._placed.items():
            if address in placed and process.memory >= 0:
                process.write(address, placed.pop(address))

    def forget(self, addresses: range) -> None:
        """Note that new code has replaced the breakpoints in a range."""
        for placed in self._placed.values():
            for address in [one for one in placed if one in addresses]:
                del placed[address]

    def lift_breakpoints(self, process: Process) -> None:
        """Remove all breakpoints from a process, until `insert_breakpoints` is called."""
        for address, before in self._placed.get(process, {}).items():
            process.write(address, before)
        if process in self._placed:
            self._placed[process] = {}

    def read(self, process: Process, address: int, size: int) -> bytes:
        """Read memory as it would be without breakpoints. Raises OSError."""
        found = bytearray(process.read(address, size))
        for point, before in self._placed.get(process, {}).items():
            _overlay(found, point - address, before)
        if self._earlier is not None and self._earlier[0] is process:
            _, part, value = self._earlier
            _overlay(found, part.address - address, value)
        return bytes(found)

    def write(self, process: Process, address: int, data: bytes) -> None:
        """Write memory, and keep the breakpoints in it. Raises OSError."""
        placed = self._placed.get(process, {})
        process.write(address, data)
        for point, before in placed.items():
            if address - len(before) < point < address + len(data):
                _overlay(changed := bytearray(before), address - point, data)
                placed[point] = bytes(changed)
                process.write(point, instructions.BREAKPOINT)

    def pass_over(self, thread: Thread) -> int:
        """Execute the instruction under a thread's breakpoint, and return the status of its next stop."""
        process = thread.process
        address = thread.tracee.pc
        before = self._placed[process].get(address)
        if before is None:
            return thread.tracee.go_on()
        process.write(address, before)
        thread.tracee.step_singly(True)
        status = thread.tracee.go_on()
        thread.tracee.step_singly(False)
        if process.memory >= 0 and address in self._placed.get(process, {}):
            process.write(address, instructions.BREAKPOINT)
        return status

    # ---- watched bytes

    def watch(self, parts: list[WatchedBytes]) -> bool:
        """Add watchpoints. Return False if the processor has too few debug registers left."""
        if len(self.watched) + len(parts) > watchpoints.MOST:
            return False
        self.watched += parts
        for process in self.processes:
            self._set_debug_registers(process)
        return True

    def watches_reads(self, address: int) -> bool:
        """Return whether reads of an address are watched, too."""
        return any(part.reads for part in self.watched if part.address == address)

    def unwatch(self, parts: list[WatchedBytes]) -> None:
        """Remove the watchpoints on these ranges from all processes."""
        self.watched = [part for part in self.watched if part not in parts]
        for process in self.processes:
            self._set_debug_registers(process)

    def watch_reason(self, address: int) -> str:
        """Return the reason of a stop at a watchpoint, in the syntax of gdb's protocol."""
        return f"{'a' if self.watches_reads(address) else ''}watch:{address:x};"

    def save_watched_values(self) -> None:
        """Remember the watched values, so that bytes which demi has written do not count as a change."""
        for process in self.processes if self.watched else ():
            for part in self.watched:
                with suppress(OSError):
                    self._values[process, part] = process.read(part.address, part.size)

    def has_watched_value_changed(self, process: Process, address: int) -> bool:
        """Return whether a watched value has changed, after its watchpoint has been hit."""
        part = next(part for part in self.watched if part.address == address)
        before = self._values.get((process, part))
        now = self._values[process, part] = process.read(part.address, part.size)
        self._written = process, part, before or now
        return now != before

    def show_earlier(self, is_earlier: bool) -> None:
        """Set whether `read` returns watched memory as it was before the last write, which gdb expects
        after running backwards to a watchpoint.
        """
        self._earlier = self._written if is_earlier else None

    def in_loader(self, process: Process, address: int) -> bool:
        """Return whether an address is in the dynamic loader, where gdb sets breakpoints of its own."""
        return any(
            mapping.first <= address < mapping.last and "/ld-" in mapping.path
            for mapping in mapped(process.pid)
        )

    def _set_debug_registers(self, process: Process) -> None:
        """Load the watchpoints into the debug registers of each thread of a process.

        Raise TargetError if the machine has no such registers.
        """
        self.save_watched_values()
        for thread in process.threads.values():
            if not thread.gone and not watchpoints.load(thread.tracee.tid, self.watched):
                raise TargetError(
                    "this machine offers no debug registers, so a variable cannot be watched",
                    remedy="set breakpoints where it is written",
                )

    # ---- stops

    def cause(self, thread: Thread) -> tuple[Cause, int]:
        """Return why a thread got SIGTRAP, and the address. After a breakpoint, rewind the thread to it."""
        tracee = thread.tracee
        info = ctypes.create_string_buffer(128)
        libc().ptrace(PTRACE_GETSIGINFO, thread.tracee.tid, None, ctypes.addressof(info))
        if int.from_bytes(info.raw[8:12], "little") == abi.BREAKPOINT_CODE:
            address = tracee.breakpoint_address
            if address not in self._placed.get(thread.process, {}):
                return Cause.OWN, address
            tracee.pc = address
            thread.tracee.put()
            return Cause.BREAKPOINT, address
        if self.watched:
            hits = watchpoints.take_hits(tracee.tid, self.watched)
            tracee.refresh()
            for n, part in enumerate(self.watched):
                if n in hits:
                    return Cause.WATCHED, part.address
        return Cause.STEP, tracee.pc


def _overlay(memory: bytearray, offset: int, data: bytes) -> None:
    """Copy into `memory` that part of `data` which falls inside it. The offset may be negative."""
    for index in range(max(0, offset), min(len(memory), offset + len(data))):
        memory[index] = data[index - offset]


def program_of(process: Process) -> str:
    """Return the path of a process's program as that process sees it, or "" if it has ended."""
    try:
        return os.readlink(f"/proc/{process.pid}/exe")
    except OSError:
        return ""
