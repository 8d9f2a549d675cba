"""Threads that wait without a system call, in a loop that reads memory until another thread has changed it.

Such a loop is in the same state each time it comes to one of its places, so a thread may be
stopped at that place, however often it went round before.  It is found instruction by instruction: where the
stack is smallest, so that no function that takes a lock is under way, and there the lowest address.

The first time, the loop uses up seconds of processor time until it is noticed.  From then on, in this run
and in those that follow, a breakpoint stands there, and others go on at once.  So the places are kept in a
file, with the code that is there, since a program may have been built anew.  A loop that counts its rounds
would see another number the first time.

A function that waits is also called when there is nothing to wait for, so a thread is stopped there only once
it comes with the same registers again and again.  The loop of an interpreter is that of all its programs, and
is known by its computed jump: no breakpoint stands there, and its threads only take turns.

Not here: threads that nobody else can help (`stops.py`).
"""

from __future__ import annotations

import os
import signal
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from functools import cache

from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Process, Thread, mapped, mapped_file
from demi.interpose.processes.ptrace import RIP, RSP

_ROUNDS = 5_000  # instructions in which a loop comes round
_SAME = 4  # times that it does before a thread waits
_JUMP, _FIXED = 4, 0x25  # in the second byte of a jump: that it is one, and that its place is known
_PREFIXES = b"\x3e\x41\x42\x43"
_OTHER = 64  # times in a row that a thread comes in another way: then it is no such loop for this process
_TRAP = b"\xcc"
_CODE = 16  # bytes that tell a place
_Places = dict[tuple[str, int], dict[int, str]]


def _name(path: str) -> tuple[str, int]:
    """Return the name and size of a file. The path may be one of the links in `/proc`."""
    return os.path.basename(os.readlink(path) if os.path.islink(path) else path), os.stat(
        path
    ).st_size


def _kept() -> str:
    return os.path.join(tempfile.gettempdir(), f"demi-{os.getuid()}", "loops.txt")


@cache
def _places() -> _Places:
    """Name and size of a file -> offsets where its loops are stopped, and the code there, in hexadecimal.

    Each run may have a copy of the file.
    """
    found: _Places = {}
    with suppress(OSError, ValueError), open(_kept(), encoding="utf-8") as file:
        for line in file:
            size, place, code, name = line.rstrip("\n").split(" ", 3)
            found.setdefault((name, int(size)), {})[int(place)] = code
    return found


def loops_known() -> int:
    """How many there are: a program that began before the last one was found has no breakpoint there."""
    return sum(map(len, _places().values()))


def _code(path: str, place: int) -> str:
    with open(path, "rb") as file:
        file.seek(place)
        return file.read(_CODE).hex()


def _keep(path: str, place: int) -> None:
    """A loop is stopped there, in the file that is mapped."""
    name, code = _name(path), _code(path, place)
    _places().setdefault(name, {})[place] = code
    with suppress(OSError), open(_kept(), "a", encoding="utf-8") as file:
        file.write(f"{name[1]} {place} {code} {name[0]}\n")


def leave_loop(node: ProcessNode, thread: Thread) -> int | None:
    """A thread only runs, and others could go on: they do.  Its next stop where it makes a call after all."""
    machine, process = thread.machine, thread.process
    seen: list[tuple[int, int]] = []
    place = 0, 0
    thread.rounds = []
    machine.step_singly(True)
    try:
        while len(seen) < 2 * _ROUNDS and not _comes_round(thread):
            status = machine.go_on()
            if status >> 8 != signal.SIGTRAP:
                return status
            seen.append((-machine.regs[RSP], machine.regs[RIP]))
            if len(seen) == _ROUNDS:
                place = min(seen)
            if seen[-1] == place:
                thread.rounds.append(machine.regs[:])
    finally:
        machine.step_singly(False)
    at = place[1]
    waits = _comes_round(thread) and not _interprets(process, seen)
    for one in mapped(process.pid) if waits else ():
        if one.first <= at < one.last and one.inode:
            with suppress(
                OSError
            ):  # the file was deleted, so only this process gets the breakpoint
                _keep(mapped_file(process.pid, one), at - one.first + one.offset)
            _mark(process, at)
    thread.aside = True
    node.ready(thread)
    return None


def _comes_round(thread: Thread) -> bool:
    """Were its registers the same the last times?"""
    last = thread.rounds[-_SAME:]
    return len(last) == _SAME and all(one == last[0] for one in last)


def _interprets(process: Process, seen: Sequence[tuple[int, int]]) -> bool:
    """Does a function make one computed jump after another?  Those to other libraries have a fixed place.

    A `switch` makes one, and its function ends before it comes there again.
    """
    jumps = set()
    for at in {at for _, at in seen}:
        code = process.read(at, 5).lstrip(_PREFIXES)
        if code[:1] == b"\xff" and code[1] >> 3 & 7 == _JUMP and code[1] != _FIXED:
            jumps.add(at)
    open_ones: list[int] = []  # functions that have made one, by their stack, which grows downwards
    for stack, at in seen:
        while open_ones and open_ones[-1] > stack:
            open_ones.pop()
        if at in jumps:
            if open_ones[-1:] == [stack]:
                return True
            open_ones.append(stack)
    return False


def mark_loops(process: Process, path: str, address: int, offset: int, size: int) -> None:
    """A part of a file was mapped: breakpoints where its loops are known."""
    known = _places()
    for place, code in sorted(known.get(_name(path), {}).items()) if known else ():
        if offset <= place < offset + size and code == _code(path, place):
            _mark(process, address + place - offset)


def _mark(process: Process, at: int) -> None:
    process.loops[at] = process.read(at, 1)
    process.write(at, _TRAP)


def is_at_loop(thread: Thread) -> bool:
    """Has it come to one of these breakpoints?"""
    return thread.machine.regs[RIP] - 1 in thread.process.loops


def at_loop(node: ProcessNode, thread: Thread) -> int | None:
    """A thread came to a breakpoint: its next stop, or None where others go on and it waits for them."""
    machine, process = thread.machine, thread.process
    at = machine.regs[RIP] = machine.regs[RIP] - 1
    machine.put()
    thread.rounds.append(machine.regs[:])
    if not _comes_round(thread):
        if len(thread.rounds) > _OTHER:
            process.write(at, process.loops.pop(at))
        return go_on(thread)
    thread.rounds.clear()
    thread.aside = True
    if node.queue:
        node.ready(thread)
    else:
        node.spinning.append(thread)  # until something happens at this node
    return None


def go_on(thread: Thread) -> int:
    """A thread that is no call goes on, past the breakpoint that it may be at; its next stop."""
    machine, process = thread.machine, thread.process
    at = machine.regs[RIP]
    if at not in process.loops:
        return machine.go_on()
    process.write(at, process.loops[at])
    machine.step_singly(True)
    status = machine.go_on()
    machine.step_singly(False)
    process.write(at, _TRAP)
    return machine.go_on() if status >> 8 == signal.SIGTRAP else status
