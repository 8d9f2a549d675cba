"""Emulate the system calls for time, identity and randomness, and define what all handlers share."""

from __future__ import annotations

import errno
import struct
from collections.abc import Callable
from typing import Any

from demi.interpose.processes.kernel.node import SHORT, ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.languages.go_monitor import note_sleep
from demi.interpose.processes.preemption.clock_polling import sleeps_before_read
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.tracer.shared_page import NAP
from demi.linux.calls import NAMES, name_of
from demi.linux.constants import (
    CLOCK_REALTIME,
    IOPRIO_WHO_PROCESS,
    PRIO_PROCESS,
    TIMER_ABSTIME,
)

Handler = Callable[[Thread, int, int, int, int, int, int], int | None]

"""A system call handler: takes the thread and six arguments, and returns the result, a negative
errno, or None to wait.
"""

PASS = 1 << 40

"""The handler result that lets the kernel execute the call itself."""


def number(word: int) -> int:
    """Interpret the low 32 bits of an argument as a signed integer."""
    word &= 0xFFFFFFFF
    return word - (1 << 32) if word >> 31 else word


_TIMESPEC = struct.Struct("<qq")

_SECOND = 10**9

_TICKS = 100  # the ticks of `times` per second


def node_of(thread: Thread) -> ProcessNode:
    """Return the node that a thread runs on."""
    return thread.owner  # type: ignore[return-value]  # `Owner` only avoids an import cycle.


def read_time(thread: Thread, address: int) -> int:
    """Read a `struct timespec` from a thread's memory as nanoseconds."""
    seconds, rest = _TIMESPEC.unpack(thread.process.read(address, 16))
    return int(seconds * _SECOND + rest)


def write_time(thread: Thread, address: int, value: int) -> None:
    """Write nanoseconds to a thread's memory as a `struct timespec`."""
    thread.process.write(address, _TIMESPEC.pack(*divmod(value, _SECOND)))


def clock_gettime(thread: Thread, clock: int, address: int, *_: int) -> int | None:
    """Answer `clock_gettime` with the node's virtual time."""
    node = node_of(thread)
    if sleeps_before_read(node, thread):
        return None
    write_time(thread, address, node.read_clock(thread.process) + node.offset(number(clock)))
    return 0


def gettimeofday(thread: Thread, address: int, *_: int) -> int | None:
    """Answer `gettimeofday` with the node's virtual time."""
    node = node_of(thread)
    if sleeps_before_read(node, thread):
        return None
    seconds, rest = divmod(node.read_clock(thread.process) + node.offset(CLOCK_REALTIME), _SECOND)
    if address:
        thread.process.write(address, _TIMESPEC.pack(seconds, rest // 1000))
    return 0


def time(thread: Thread, address: int, *_: int) -> int | None:
    """Answer `time` with the node's virtual time."""
    node = node_of(thread)
    if sleeps_before_read(node, thread):
        return None
    seconds = (node.read_clock(thread.process) + node.offset(CLOCK_REALTIME)) // _SECOND
    if address:
        thread.process.put(address, seconds, 8)
    return seconds


def clock_getres(thread: Thread, clock: int, address: int, *_: int) -> int:
    """Answer `clock_getres` with a resolution of one nanosecond."""
    if address:
        write_time(thread, address, 1)
    return 0


def set_time(thread: Thread, *_: int) -> int:
    """Refuse to set the clock; only events and the `skew` input change the time."""
    return -errno.EPERM


def nanosleep(thread: Thread, address: int, *_: int) -> int | None:
    """Answer `nanosleep` by waiting in virtual time."""
    if thread.expired:
        return 0
    duration = read_time(thread, address)
    note_sleep(thread, duration)
    return _sleep(thread, duration)


def clock_nanosleep(thread: Thread, clock: int, flags: int, address: int, *_: int) -> int | None:
    """Answer `clock_nanosleep` by waiting in virtual time."""
    duration = read_time(thread, address)
    if flags & TIMER_ABSTIME:
        node = node_of(thread)
        duration -= node.time.now + node.offset(number(clock))
    return _sleep(thread, duration)


def _sleep(thread: Thread, duration: int) -> int | None:
    """Make a thread wait for `duration` nanoseconds; return 0 once they have passed, else None."""
    if thread.expired or (duration <= 0 and thread.deadline is None):
        return 0
    node = node_of(thread)
    may_nap = node.may_nap(thread)
    node.sleep(thread, node.time.now + duration, nap=may_nap and duration <= NAP)
    thread.name = "sleep"
    return None


# A thread sleeps after this many yields that are less than this far apart.
_MAX_YIELDS = 5000
_YIELD_GAP_NS = 100_000


def sched_yield(thread: Thread, *_: int) -> int | None:
    """Answer `sched_yield` by letting other ready threads run; a thread that only yields is put to sleep."""
    node = node_of(thread)
    if thread.deadline is not None:
        thread.yielded = node.time.now
        return _sleep(thread, SHORT)
    if not thread.expired:
        thread.yields = thread.yields + 1 if node.time.now - thread.yielded < _YIELD_GAP_NS else 0
        thread.yielded = node.time.now
        if thread.yields > _MAX_YIELDS:
            return _sleep(thread, SHORT)
    if node.queue and not thread.expired:
        thread.expired = True
        node.ready(thread)
        return None
    node.time.read_and_advance()
    return 0


def getrusage(thread: Thread, who: int, address: int, *_: int) -> int:
    """Answer `getrusage` with the virtual time as CPU time, and constants for the rest."""
    seconds, rest = divmod(node_of(thread).time.now, _SECOND)
    thread.process.write(address, bytes(144))
    thread.process.write(address, _TIMESPEC.pack(seconds, rest // 1000))
    thread.process.put(address + 32, 32 * 1024, 8)  # `ru_maxrss`, in kilobytes
    return 0


def times(thread: Thread, address: int, *_: int) -> int:
    """Answer `times` with the virtual time in clock ticks."""
    now = node_of(thread).time.now * _TICKS // _SECOND
    if address:
        thread.process.write(address, struct.pack("<4q", now, 0, 0, 0))
    return now


CONTAINER_CAPABILITIES = 0xA80425FB
"""Those that Docker gives to root."""
_MEMORY = 4 * 1024**3


def getpid(thread: Thread, *_: int) -> int:
    """Answer `getpid` with the virtual process id."""
    return thread.process.number


def gettid(thread: Thread, *_: int) -> int:
    """Answer `gettid` with the virtual thread id."""
    return thread.number


def getppid(thread: Thread, *_: int) -> int:
    """Answer `getppid` with the parent's virtual process id, or 1 if it has ended."""
    parent = thread.process.parent
    return parent.number if parent is not None and parent.ended is None else 1


def _find_process(thread: Thread, wanted: int) -> Any:
    """Return the process with a virtual id (0 means the caller), or None if there is none."""
    if number(wanted) in (0, thread.process.number):
        return thread.process
    return next(
        (process for process in node_of(thread).processes if process.number == number(wanted)), None
    )


def getpgid(thread: Thread, who: int, *_: int) -> int:
    """Answer `getpgid` with the virtual process group."""
    found = _find_process(thread, who)
    return found.group if found is not None else -errno.ESRCH


def getpgrp(thread: Thread, *_: int) -> int:
    """Answer `getpgrp` with the caller's virtual process group."""
    return thread.process.group


def getsid(thread: Thread, who: int, *_: int) -> int:
    """Answer `getsid` with the virtual session id."""
    found = _find_process(thread, who)
    return found.session if found is not None else -errno.ESRCH


def setsid(thread: Thread, *_: int) -> int:
    """Answer `setsid` by starting a new virtual session."""
    process = thread.process
    if any(member.group == process.number for member in node_of(thread).processes):
        return -errno.EPERM
    process.session = process.group = process.number
    return process.number


def setpgid(thread: Thread, who: int, group: int, *_: int) -> int:
    """Answer `setpgid` by moving a process to another virtual process group."""
    found = _find_process(thread, who)
    own = thread.process
    if found is None or (found is not own and found.parent is not own):
        return -errno.ESRCH
    if number(group) < 0:
        return -errno.EINVAL
    wanted = number(group) or found.number
    there = [process.session for process in node_of(thread).processes if process.group == wanted]
    if found.session == found.number or found.session != own.session:
        return -errno.EPERM
    if wanted != found.number and own.session not in there:
        return -errno.EPERM
    found.group = wanted
    return 0


def set_tid_address(thread: Thread, address: int, *_: int) -> int:
    """Answer `set_tid_address` with the virtual thread id, and remember the address."""
    thread.clears = address
    thread.tracee.perform()
    return thread.number


def sethostname(thread: Thread, address: int, size: int, *_: int) -> int:
    """Answer `sethostname` for this node only; it requires root."""
    if thread.process.owner()[0]:
        return -errno.EPERM
    if not 0 <= number(size) <= 64:
        return -errno.EINVAL
    node_of(thread).called = thread.process.read(address, number(size)).decode("utf-8", "replace")
    return 0


def uname(thread: Thread, address: int, *_: int) -> int:
    """Answer `uname` with the node's name and a fixed kernel version."""
    fields = ("Linux", node_of(thread).called, "6.1.0", "#1 SMP", abi.MACHINE, "(none)")
    thread.process.write(
        address, b"".join(field.encode()[:64].ljust(65, b"\0") for field in fields)
    )
    return 0


def sysinfo(thread: Thread, address: int, *_: int) -> int:
    """Answer `sysinfo` with the virtual uptime, and fixed figures for memory and load."""
    is_starting = thread.process.startup is not None
    uptime = 0 if is_starting else node_of(thread).time.now // 10**9
    state = struct.pack(
        "<10QHxxxxxxQQI", uptime, 0, 0, 0, _MEMORY, _MEMORY // 2, 0, 0, 0, 0, 10, 0, 0, 1
    )
    thread.process.write(address, state.ljust(112, b"\0"))
    return 0


def _has_thread(thread: Thread, wanted: int) -> bool:
    """Return whether the node has a process or thread with this virtual id; 0 means the caller."""
    known = {thread.number for p in node_of(thread).processes for thread in p.threads.values()}
    return number(wanted) in {0, *known}


def of_thread(position: int) -> Handler:
    """Return a handler that translates the virtual thread id in argument `position` and calls the kernel."""

    def ask(thread: Thread, *arguments: int) -> int:
        """Replace the virtual id with the real one and execute the call."""
        wanted = number(arguments[position])
        given = [*arguments]
        name = NAMES[thread.tracee.number]
        if wanted == 1:  # The init process seems like the caller, but cannot be changed.
            given[position] = 0
            if "set" in name:
                return -errno.EPERM
        elif wanted:
            known = [process.threads.items() for process in node_of(thread).processes]
            found = [
                tid for threads in known for tid, candidate in threads if candidate.number == wanted
            ]
            if not found:
                return -errno.ESRCH
            given[position] = found[0]
        return thread.tracee.make(name, *given)

    return ask


def priority(of_process: int) -> Handler:
    """Return a handler for priority calls, whose first argument is `of_process` if they name a process."""

    def ask(thread: Thread, kind: int, who: int, *rest: int) -> int | None:
        """Translate a process id, pass on a call about the caller's own group or user, and fail others."""
        if number(kind) == of_process:
            return of_thread(1)(thread, kind, who, *rest)
        return PASS if not who else -errno.ESRCH

    return ask


def sched_getaffinity(thread: Thread, who: int, size: int, address: int, *_: int) -> int:
    """Answer `sched_getaffinity` with the node's processors."""
    if not _has_thread(thread, who):
        return -errno.ESRCH
    if size < 8:
        return -errno.EINVAL
    thread.process.put(address, (1 << node_of(thread).processors) - 1, 8)
    return 8


def sched_setaffinity(thread: Thread, who: int, size: int, address: int, *_: int) -> int:
    """Answer `sched_setaffinity`; the mask must include the only core."""
    if not _has_thread(thread, who):
        return -errno.ESRCH
    return 0 if size and thread.process.read(address, 1)[0] & 1 else -errno.EINVAL


def getcpu(thread: Thread, core: int, place: int, *_: int) -> int:
    """Answer `getcpu` with core 0 and NUMA node 0."""
    for address in (core, place):
        if address:
            thread.process.put(address, 0)
    return 0


def rseq(thread: Thread, *_: int) -> int:
    """Refuse restartable sequences, through which the C library would learn the real core."""
    return -errno.ENOSYS


def getrandom(thread: Thread, address: int, size: int, flags: int, *_: int) -> int:
    """Answer `getrandom` with bytes from the node's seeded stream, or from the start-up's own."""
    process = thread.process
    startup = thread.process.startup
    if size and startup is not None:
        process.write(address, startup.getrandom(process, size, flags))
    elif size:
        process.write(address, node_of(thread).random.randbytes(size))
    return size


def capabilities(thread: Thread, header: int, data: int, *_: int) -> int:
    """Answer `capget` and `capset` for the caller, hiding its virtual id from the kernel."""
    process = thread.process
    named = process.word(header + 4)
    if named not in (0, process.number, thread.number):
        return -errno.ESRCH
    process.put(header + 4, 0)
    result = thread.tracee.perform()
    process.put(header + 4, named)
    if process.root is not None and data and result in (0, -errno.EPERM):  # Really it has none.
        if NAMES[thread.tracee.number] == "capget" and process.identity.is_privileged:
            process.write(data, struct.pack("<II", CONTAINER_CAPABILITIES, CONTAINER_CAPABILITIES))
        return 0
    return result


_BY_THREAD = """
    sched_setparam sched_getparam sched_setscheduler sched_getscheduler sched_rr_get_interval get_robust_list
"""


def absent(thread: Thread, *_: int) -> int:
    """Fail a call with ENOSYS, and remember it to explain a later exit of the program."""
    node = node_of(thread)
    name = name_of(thread.tracee.number)
    node.lacks[name] = None
    node.denied[name] = errno.ENOSYS
    return -errno.ENOSYS


HANDLERS: dict[str, Handler] = {
    "clock_gettime": clock_gettime,
    "gettimeofday": gettimeofday,
    "time": time,
    **dict.fromkeys(("clock_settime", "settimeofday", "adjtimex", "clock_adjtime"), set_time),
    "clock_getres": clock_getres,
    "nanosleep": nanosleep,
    "clock_nanosleep": clock_nanosleep,
    "sched_yield": sched_yield,
    "getrusage": getrusage,
    "times": times,
    "getpid": getpid,
    "gettid": gettid,
    "getppid": getppid,
    "getpgrp": getpgrp,
    "getpgid": getpgid,
    "getsid": getsid,
    "setsid": setsid,
    "setpgid": setpgid,
    "set_tid_address": set_tid_address,
    "capget": capabilities,
    "capset": capabilities,
    "getpriority": priority(PRIO_PROCESS),
    "setpriority": priority(PRIO_PROCESS),
    "ioprio_get": priority(IOPRIO_WHO_PROCESS),
    "ioprio_set": priority(IOPRIO_WHO_PROCESS),
    **dict.fromkeys(_BY_THREAD.split(), of_thread(0)),
    "uname": uname,
    "sethostname": sethostname,
    "sysinfo": sysinfo,
    "sched_getaffinity": sched_getaffinity,
    "sched_setaffinity": sched_setaffinity,
    "getcpu": getcpu,
    "rseq": rseq,
    "getrandom": getrandom,
}
