"""Wake the monitor thread of Go's runtime (`sysmon`) less often while it has nothing to do.

The monitor sleeps for microseconds, checks for goroutines blocked in system calls, and also wakes for
every timer. In a server with heartbeats it would cause almost half of all stops. While all other
threads are idle, its short sleep is therefore extended to the next multiple of ten seconds, which is
enough to trigger periodic garbage collection.

Source: `sysmon`, `notesleep` and `netpoll` in Go's `runtime` package.
"""

from __future__ import annotations

from demi.interpose.processes.kernel.node import CALLING, ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread, mapped
from demi.linux.calls import NUMBERS
from demi.linux.constants import FUTEX_WAIT_PRIVATE

_GO_ELF_NOTE = b"\4\0\0\0Go\0\0"  # the ELF note that Go's linker puts in a program's first page
_FIRST_SLEEP_NS = 20_000  # the monitor's first sleep, before any code of the program has run
_IDLE_INTERVAL_NS = 10 * 10**9
_POLL = NUMBERS["epoll_pwait"]
_GO_POLL_EVENTS = 128


def is_of_go(process: Process) -> bool:
    """Return whether a process runs a program written in Go."""
    for mapping in mapped(process.pid):
        if mapping.inode and not mapping.offset:
            return _GO_ELF_NOTE in process.read(mapping.first, 4096)
    return False


def note_sleep(thread: Thread, duration: int) -> None:
    """Recognize Go's monitor thread by the `duration`, in nanoseconds, of its first sleep."""
    process = thread.process
    if duration != _FIRST_SLEEP_NS or process.monitor is not None:
        return
    if is_of_go(process):
        process.monitor = thread


def note_parking(monitor: Thread) -> None:
    """Note that a monitor has begun a timed wait on a futex.

    It parks like that only while no thread holds a processor. A thread that is blocked now, as in a read of
    the standard input, has therefore handed over its work, and needs no monitor until its call returns.
    """
    for thread in monitor.process.threads.values():
        thread.rests |= thread.waits and thread.name in CALLING


def time_monitors(node: ProcessNode) -> bool:
    """Set when the sleeping Go monitors of an idle node wake; return True if a delayed one must wake now.

    A monitor that is the node's only sleeper is not delayed, because its sleep is an event.
    """
    sooner = False
    for thread in node.sleepers:
        if thread.nap and thread.process.monitor is thread:
            until = thread.deadline or 0
            if len(node.sleepers) > 1 and _has_no_work(thread):
                thread.deadline = until + -until % _IDLE_INTERVAL_NS
            elif not until % _IDLE_INTERVAL_NS and until > node.time.now:
                thread.deadline = node.time.now
                sooner = True
    return sooner


def _has_no_work(monitor: Thread) -> bool:
    """Return whether all other threads wait in the calls that idle threads of Go's runtime use."""
    for thread in monitor.process.threads.values():
        if not thread.rests and thread is not monitor:
            tracee = thread.tracee
            if thread.name == "epoll":
                thread.rests = tracee.number == _POLL and tracee.argument(2) == _GO_POLL_EVENTS
            elif thread.name == "futex":
                thread.rests = tracee.argument(1) == FUTEX_WAIT_PRIVATE and not tracee.argument(2)
            if not thread.rests:
                return False
    return True
