"""Put a thread to sleep whose own reads are all that moves the clock, so that others can run.

Reading the clock is no system call. But the read that carries the time into another `CLOCK_PERIOD_NS` is made
one by `clock.S`, and a thread that makes several of those in a row is polling.
"""

from __future__ import annotations

from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.tracer.shared_page import CLOCK_PERIOD_NS

_READS_PER_NS = 400
_MAX_READ_NS = 3000
"""A read costs one more nanosecond for so many earlier ones, up to a limit. The thread may also be working,
so these guesses let its first million reads take little more than a second."""
START_READS = 50_000_000
"""A program may calibrate its timers with so many reads, and they keep their usual cost. MariaDB needs 40
million, which are four virtual seconds."""


def sleeps_before_read(node: ProcessNode, thread: Thread) -> bool:
    """Return True if a thread has to wait before it gets the time, and arrange for it to wake."""
    now = node.time.now
    cost = node.time.read_cost
    period = (now + cost) // CLOCK_PERIOD_NS
    if thread.deadline is None:
        if period == now // CLOCK_PERIOD_NS or node.is_timeless(thread.process):
            return False
        if period == thread.next_clock_period:
            reads = CLOCK_PERIOD_NS // cost
            thread.clock_reads += reads
            if thread.clock_reads > START_READS or not _is_starting(thread):
                read_ns = min(thread.clock_reads // _READS_PER_NS, _MAX_READ_NS)
                node.sleep(thread, now + reads * read_ns)
            elif node.delays_others(node):
                node.sleep(thread, now + cost)
        else:
            thread.clock_reads = 0
    thread.next_clock_period = period + 1
    if thread.deadline is None or thread.expired or thread.signaled:
        return False
    thread.name = "clock"
    return True


def _is_starting(thread: Thread) -> bool:
    """Return whether a thread's process has neither another thread nor a socket yet."""
    process = thread.process
    has_socket = any(isinstance(opened.pollable, NodeSocket) for opened in process.files.values())
    return len(process.threads) == 1 and not has_socket
