"""The monitor of Go's runtime (`sysmon`), which is woken late while it has nothing to do.

It sleeps for microseconds and looks whether a goroutine waits in a system call, to give the others to another
thread.  It also wakes for every timer of its program, though another thread does that work: so it would make
nearly half of the stops of a server that has heartbeats.  While all other threads wait as idle ones of the
runtime do, its short sleep ends at the next whole ten seconds; that is enough for the rest of its work, which
is to begin a collection of garbage now and then.

Source: `sysmon`, `notesleep` and `netpoll` in the package `runtime`.
"""

from __future__ import annotations

from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Process, Thread, mapped
from demi.interpose.processes.ptrace import NR, NUMBERS, RDX, RSI

_GO = b"\4\0\0\0Go\0\0"  # the note that its linker leaves in the first page of a program
_FIRST_NAP = 20_000  # nanoseconds; it takes that before any code of the program has run
_LATE = 10 * 10**9
_PRIVATE_WAIT, _POLL, _EVENTS = 128, NUMBERS["epoll_pwait"], 128


def is_of_go(process: Process) -> bool:
    """Is it a program in Go?"""
    for one in mapped(process.pid):
        if one.inode and not one.offset:
            return _GO in process.read(one.first, 4096)
    return False


def note_sleep(node: ProcessNode, thread: Thread, duration: int) -> None:
    """A thread begins to sleep for nanoseconds: is it a monitor?"""
    process = thread.process
    if duration != _FIRST_NAP or process.monitor is not None or node.network.rules.watchful:
        return
    if is_of_go(process):
        process.monitor = thread


def time_monitors(node: ProcessNode) -> bool:
    """Say when the monitors wake that sleep at a node at rest.  True: one that was to be late is not.

    One that is alone in waiting for time is not late: its sleep is an event, and then it waits for work.
    """
    sooner = False
    for thread in node.sleepers:
        if thread.nap and thread.process.monitor is thread:
            until = thread.deadline or 0
            if len(node.sleepers) > 1 and _has_no_work(thread):
                thread.deadline = until + -until % _LATE
            elif not until % _LATE and until > node.time.now:
                thread.deadline, sooner = node.time.now, True
    return sooner


def _has_no_work(monitor: Thread) -> bool:
    """Are all other threads idle?  Calls of the program, or of a library in C, have other arguments."""
    for thread in monitor.process.threads.values():
        if not thread.rests and thread is not monitor:
            regs = thread.machine.regs
            if thread.name == "epoll":
                thread.rests = regs[NR] == _POLL and regs[RDX] == _EVENTS
            elif thread.name == "futex":
                thread.rests = regs[RSI] == _PRIVATE_WAIT and not regs[RDX]
            if not thread.rests:
                return False
    return True
