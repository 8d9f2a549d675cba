"""Run idle rounds, in which a node's threads only wake, poll and wait again, in machine code.

Most events of an idle server are such rounds, and the answers to their calls depend only on the clock.
A loop in machine code (`rounds.c`) answers them up to the first call or stop that needs Python, and the
step continues from there.

The handlers in `syscalls` and the loop in `supervisor.py` define the behaviour. They still do all the
work under a debugger and with `DEMI_WITHOUT=rounds`.
"""

from __future__ import annotations

import struct
from ctypes import addressof, byref, c_int, c_longlong
from typing import NamedTuple

from demi.interpose.processes import fast_paths
from demi.interpose.processes.kernel.clock import ProcessClock
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.shortcuts import syscall_buffer
from demi.interpose.processes.shortcuts.syscall_buffer import SyscallBuffer
from demi.interpose.processes.tracer.processor import abi, machine_code
from demi.interpose.processes.tracer.ptrace import executable, function_at
from demi.interpose.processes.tracer.shared_page import MAX_IDLE_THREADS
from demi.linux.constants import CLOCK_MONOTONIC, CLOCK_REALTIME, PTRACE_EVENT_SECCOMP

OFF = fast_paths.is_off(fast_paths.ROUNDS)
# results of the loop; 0 means that all threads wait
_NEEDS_HANDLER = 1
_OTHER_STOP = 2
_ALARM_DUE = 3
# the states in which it leaves a thread
_QUEUED = 1
_CURRENT = 2
_WAITS = 3
_NAMES = "", "sleep", "epoll", "futex"  # the calls in which a thread can wait there
_IDLES = {False: 0, True: 1, None: 2}
_NEVER = (1 << 63) - 1
_MIN_USEFUL_ANSWERS = 3  # So many answers pay for filling the table.
# After this many runs with fewer answers, the loop is skipped this many times.
_MAX_USELESS_RUNS = 8
_SKIPPED_RUNS = 100
# the input words of `struct thread` and `struct table`
_GIVEN = 8
_NODE_GIVEN = 6
_THREAD = struct.Struct("<17q")
_NODE = struct.Struct("<14q")
_FOUND = struct.Struct("<9q")
_NODE_FOUND = struct.Struct("<8q")


class Rounds(NamedTuple):
    """The progress that the machine-code loop made before it returned to Python.

    Attributes:
        many: The number of completed rounds.
        naps: How many short sleeps may still end before the next timeout.
        rings: Whether the next thing due is an alarm that the loop does not handle.
        rests: Whether all threads are waiting again.
    """

    many: int
    naps: int
    rings: bool
    rests: bool


class RunningThread(NamedTuple):
    """The thread that was running when the loop stopped in the middle of a round.

    Attributes:
        status: The wait status of its stop.
        calls: The calls made in its turn.
        settled: The calls made in the round.
    """

    thread: Thread
    status: int
    calls: int
    settled: int


class Loop:
    """A fast path in machine code for an idle node, whose threads only wake, poll and wait again (an
    "idle round"). It answers their system calls without returning to Python.

    Attributes:
        traps: The number of calls that it answered in its last run.
        going: The thread to continue with, if it stopped in the middle of a round.
    """

    def __init__(self, clock: ProcessClock, buffer: SyscallBuffer) -> None:
        """Load the loop's machine code, and allocate the table of node and thread state that it shares
        with Python.
        """
        self._page = clock.address
        self._buffer = buffer
        self._table = (c_longlong * ((_NODE.size + MAX_IDLE_THREADS * _THREAD.size) // 8))()
        self._at = byref(self._table)
        if abi.HAS_SHORTCUTS:
            self._run = function_at(addressof(executable(machine_code.load("rounds").code)), c_int)
        self.traps = 0
        self.going: RunningThread | None = None

    def run(self, node: ProcessNode, until: int, naps: int) -> Rounds | None:
        """Let an idle node's threads wake, poll and wait again in machine code up to the virtual time
        `until`, and return the progress made. Return None if the node is not eligible, so that Python
        must run it.

        `naps` is how many very short sleeps may end before the next timeout.
        """
        if node.rounds < 0:
            node.rounds += 1
            return None
        threads = [
            sleeper
            for sleeper in node.sleepers
            if not (sleeper.nap and (sleeper.deadline or 0) > until)
        ]
        if not 0 < len(threads) <= MAX_IDLE_THREADS or not _is_quiet(node):
            return None
        table = self._table
        place = _NODE.size
        for thread in threads:
            if not _is_supported(thread):
                return None
            process = thread.process
            deadline = thread.deadline or 0
            if process.sites:
                syscall_buffer.could_answer(node, thread)
            _THREAD.pack_into(
                table,
                place,
                thread.tracee.base,
                process.memory,
                thread.number,
                process.number,
                syscall_buffer.quiet_epoll(process),
                bool(process.sites),
                _IDLES[thread.idles],
                node.may_nap(thread),
                deadline,
                thread.nap,
                0,
                0,
                0,
                0,
                0,
                0,
                0,
            )
            place += _THREAD.size
        _NODE.pack_into(
            table,
            0,
            self._page,
            _first_alarm(node, until),
            node.offset(CLOCK_REALTIME),
            node.offset(CLOCK_MONOTONIC),
            until,
            len(threads),
            naps,
            0,
            0,
            0,
            0,
            0,
            0,
            0,
        )
        if len(threads) == 1:
            self._buffer.may_write(threads[0].process)
        ended = self._run(self._at)
        self._buffer.may_write(None)
        naps, current, status, calls, self.traps, settled, many, _ = _NODE_FOUND.unpack_from(
            table, 8 * _NODE_GIVEN
        )
        if ended == _ALARM_DUE and not many:
            return None
        node.rounds = 0 if self.traps >= _MIN_USEFUL_ANSWERS else node.rounds + 1
        if node.rounds == _MAX_USELESS_RUNS:
            node.rounds = -_SKIPPED_RUNS
        node.work.waits_no_more()
        self._read_back_threads(node, threads)
        if ended in (_NEEDS_HANDLER, _OTHER_STOP):
            thread = threads[current]
            status = (
                PTRACE_EVENT_SECCOMP << 16
                if ended == _NEEDS_HANDLER
                else status or thread.tracee.await_stop()
            )
            self.going = RunningThread(thread, status, calls, settled)
        return Rounds(many, naps, ended == _ALARM_DUE, not ended)

    def _read_back_threads(self, node: ProcessNode, threads: list[Thread]) -> None:
        """Update each thread from the shared table to the state that the Python loop would have left."""
        found = []
        offset = _NODE.size + 8 * _GIVEN
        for thread in threads:
            found.append((_FOUND.unpack_from(self._table, offset), thread))
            offset += _THREAD.size
        if len(found) > 1:
            found.sort(
                key=lambda entry: entry[0][3]
            )  # Restore the order in which they began to wait.
        woken = []
        for (deadline, naps, state, _, kind, expired, address, wakes, answered), thread in found:
            if answered:
                _clear_wait(thread)
                if kind:
                    thread.deadline = deadline if deadline != _NEVER else None
                    thread.nap = bool(naps)
                    _record_wait(node, thread, _NAMES[kind], address, wakes)
            if state and (state != _WAITS or thread.deadline is None):
                del node.sleepers[thread]
            if state == _QUEUED:
                woken.append((deadline, thread.number, thread))
            elif state == _CURRENT:
                thread.expired = bool(expired)
                thread.waits = False
                thread.forget()
        for *_, thread in sorted(woken) if woken else ():
            thread.expired = True
            node.ready(thread)


def _first_alarm(node: ProcessNode, until: int) -> int:
    """Return the earliest time at which something is due that only Python can handle."""
    times = [alarm.at for alarm in node.alarms if alarm.at is not None]
    if node.stalled:
        times += [
            end for end, _ in node.stalled
        ]  # The first round after it logs that, and ends the step.
    # A nap that is left out of the table ends, too, if the clock is already beyond `until`.
    naps = [thread.deadline or 0 for thread in node.sleepers if thread.nap]
    times += [deadline for deadline in naps if deadline > until]
    return min(times, default=_NEVER)


def _is_quiet(node: ProcessNode) -> bool:
    """Return whether a node is waiting only for time to pass, and is not being observed."""
    return not (
        node.queue
        or node.stops
        or node.spinning
        or node.locking
        or node.watches
        or node.debugger is not None
        or node.assertions
        is not None  # They are written to a file, which is read after each round.
        or node.has_callers()
    )


def _is_supported(thread: Thread) -> bool:
    """Return whether a thread waits in a way that the machine-code loop can handle."""
    process = thread.process
    return thread.name in _NAMES and not (
        thread.result is not None
        or thread.signaled
        or thread.mask_at
        or thread.tracee.at_calls
        or process.loops
        or process.startup is not None
    )


def _clear_wait(thread: Thread) -> None:
    """Clear the wait state of a thread whose call the machine-code loop has answered."""
    thread.forget()
    if thread.futex is not None:
        thread.futex.remove(thread)
        thread.futex = None
    thread.tracee.is_answered()
    thread.expired = thread.nap = thread.rests = thread.blocked = False
    thread.deadline = None
    thread.name = ""


def _record_wait(node: ProcessNode, thread: Thread, name: str, address: int, wakes: int) -> None:
    """Record that a thread now waits in the sleep, epoll or futex call `name`."""
    process = thread.process
    thread.name = name
    thread.waits = True
    thread.full_turns = 0
    if name == "epoll":
        assert process.polled is not None
        thread.wait_for((process.polled[1].pollable,))
    elif name == "futex":
        thread.futex = node.futexes.setdefault((process.pid, address), [])
        thread.futex.append(thread)
        thread.bits = wakes
