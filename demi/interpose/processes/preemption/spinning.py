"""Preempt threads that spin on memory without making system calls.

A spin loop is in the same state each time it passes a given point, so a thread can be stopped there
deterministically. The point is found by single-stepping: it is where the stack is shallowest, so that
no locking function is in progress, and there the lowest address.

The first time, the loop burns seconds of CPU time before it is noticed. After that a breakpoint is set
there and other threads run at once. The points are saved in a file for later runs, with their code in
case the program is rebuilt. A loop that counts its iterations sees a different count the first time.

A waiting function may also be called when there is nothing to wait for, so a thread is stopped only
after it arrives repeatedly with the same registers. An interpreter's main loop is recognized by its
computed jumps and gets no breakpoint; its threads only take turns.
"""

from __future__ import annotations

import os
import signal
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from typing import Any

from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread, mapped, mapped_file
from demi.interpose.processes.preemption.busy_notice import note_busy_thread
from demi.interpose.processes.tracer.processor import instructions

_MAX_LOOP_INSTRUCTIONS = 5_000  # the instructions in which a loop must repeat
_EQUAL_ITERATIONS = 4  # the equal iterations after which a thread is preempted
_MAX_UNEQUAL_VISITS = 64  # After this many unequal visits in a row, the breakpoint is removed.
_SIGNATURE_BYTES = 16  # the bytes of code by which a saved loop is recognized
_KnownLoops = dict[tuple[str, int], dict[int, str]]


def _identify_file(path: str) -> tuple[str, int]:
    """Return the name and size of a file. The path may be one of the links in `/proc`."""
    return os.path.basename(os.readlink(path) if os.path.islink(path) else path), os.stat(
        path
    ).st_size


def _cache_path() -> str:
    """Return the path of the file in which known spin loops are saved."""
    return os.path.join(tempfile.gettempdir(), f"demi-{os.getuid()}", "loops.txt")


@cache
def _known_loops() -> _KnownLoops:
    """Return the known spin loops: for each (file name, size), the code in hexadecimal by offset."""
    found: _KnownLoops = {}
    with suppress(OSError, ValueError), open(_cache_path(), encoding="utf-8") as file:
        for line in file:
            size, place, code, name = line.rstrip("\n").split(" ", 3)
            found.setdefault((name, int(size)), {})[int(place)] = code
    return found


def _read_signature(path: str, place: int) -> str:
    """Return the first bytes at an offset of a file, in hexadecimal."""
    with open(path, "rb") as file:
        file.seek(place)
        return file.read(_SIGNATURE_BYTES).hex()


def _save_loop(path: str, place: int) -> None:
    """Remember and save that a spin loop is stopped at this offset of a mapped file."""
    name = _identify_file(path)
    code = _read_signature(path, place)
    _known_loops().setdefault(name, {})[place] = code
    with suppress(OSError), open(_cache_path(), "a", encoding="utf-8") as file:
        file.write(f"{name[1]} {place} {code} {name[0]}\n")


def leave_loop(node: ProcessNode, thread: Thread) -> int | None:
    """Preempt a spinning thread so that others can run.

    If it makes a system call first, return the wait status of that ptrace stop.
    """
    tracee = thread.tracee
    process = thread.process
    seen: list[tuple[int, int]] = []
    place = 0, 0
    thread.rounds = []
    tracee.step_singly(True)
    try:
        while len(seen) < 2 * _MAX_LOOP_INSTRUCTIONS and not _is_repeating(thread):
            is_at_breakpoint = _has_line_breakpoint(process, tracee.pc)
            status = tracee.go_on()
            if status >> 8 != signal.SIGTRAP or is_at_breakpoint:
                return status
            seen.append((-tracee.sp, tracee.pc))
            if len(seen) == _MAX_LOOP_INSTRUCTIONS:
                place = min(seen)
            if seen[-1] == place:
                thread.rounds.append(tracee.save())
    finally:
        tracee.step_singly(False)
    note_busy_thread(node, thread)
    address = place[1]
    waits = _is_repeating(thread) and not _is_interpreter_loop(process, seen)
    for mapping in mapped(process.pid) if waits else ():
        if mapping.first <= address < mapping.last and mapping.inode:
            with suppress(
                OSError
            ):  # the file was deleted, so only this process gets the breakpoint
                _save_loop(
                    mapped_file(process.pid, mapping), address - mapping.first + mapping.offset
                )
            _set_breakpoint(process, address)
    thread.aside = True
    node.ready(thread)
    return None


def _has_line_breakpoint(process: Process, address: int) -> bool:
    """Return whether a single step from an address would hit the breakpoint of a watched line."""
    node: Any = process.host
    if not (process.reach or process.line_traps or node.debugger):
        return False
    return process.read(address, len(instructions.BREAKPOINT)) == instructions.BREAKPOINT


def _is_repeating(thread: Thread) -> bool:
    """Return whether a thread had identical registers at its last few visits of a loop."""
    last = thread.rounds[-_EQUAL_ITERATIONS:]
    return len(last) == _EQUAL_ITERATIONS and all(visit == last[0] for visit in last)


def _is_interpreter_loop(process: Process, seen: Sequence[tuple[int, int]]) -> bool:
    """Return whether the traced instructions are an interpreter's loop: repeated computed jumps in
    one call.
    """
    jumps = set()
    for address in {jump_address for _, jump_address in seen}:
        if instructions.is_computed_jump(process.read(address, instructions.COMPUTED_JUMP_BYTES)):
            jumps.add(address)
    # The negated stack pointers of the active functions that have made such a jump.
    jumping_frames: list[int] = []
    for stack, address in seen:
        while jumping_frames and jumping_frames[-1] > stack:
            jumping_frames.pop()
        if address in jumps:
            if jumping_frames[-1:] == [stack]:
                return True
            jumping_frames.append(stack)
    return False


def mark_loops(process: Process, path: str, address: int, offset: int, size: int) -> None:
    """Set breakpoints at the known spin loops in a newly mapped part of a file."""
    known = _known_loops()
    for place, code in sorted(known.get(_identify_file(path), {}).items()) if known else ():
        if offset <= place < offset + size and code == _read_signature(path, place):
            _set_breakpoint(process, address + place - offset)


def _set_breakpoint(process: Process, address: int) -> None:
    """Set a breakpoint at an address, saving the original code."""
    process.loops[address] = process.read(address, len(instructions.BREAKPOINT))
    process.write(address, instructions.BREAKPOINT)


def is_at_loop(thread: Thread) -> bool:
    """Return whether a thread has stopped at the breakpoint of a spin loop."""
    return thread.tracee.breakpoint_address in thread.process.loops


def at_loop(node: ProcessNode, thread: Thread) -> int | None:
    """Handle a spin loop's breakpoint.

    Returns the wait status of the thread's next ptrace stop, or None if the thread is preempted.
    """
    tracee = thread.tracee
    process = thread.process
    address = tracee.pc = tracee.breakpoint_address
    tracee.put()
    thread.rounds.append(tracee.save())
    if not _is_repeating(thread):
        if len(thread.rounds) > _MAX_UNEQUAL_VISITS:
            process.write(address, process.loops.pop(address))
        return go_on(thread)
    thread.rounds.clear()
    thread.aside = True
    if node.queue:
        node.ready(thread)
    else:
        note_busy_thread(node, thread)
        node.spinning.append(thread)  # It resumes in the node's next step.
    return None


def go_on(thread: Thread) -> int:
    """Resume a thread, stepping over a spin loop's breakpoint if it is at one.

    Returns the wait status of its next ptrace stop.
    """
    tracee = thread.tracee
    process = thread.process
    address = tracee.pc
    if address not in process.loops:
        return tracee.go_on()
    process.write(address, process.loops[address])
    tracee.step_singly(True)
    status = tracee.go_on()
    tracee.step_singly(False)
    process.write(address, instructions.BREAKPOINT)
    return tracee.go_on() if status >> 8 == signal.SIGTRAP else status
