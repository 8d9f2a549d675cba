"""Answer the calls that read and set resource limits.

demi uses the real limits for its own purposes, and the host's may be too low for a server's own checks. A
packaged server therefore sees simulated ones, which nothing enforces.
"""

from __future__ import annotations

import errno
import struct

from demi.interpose.processes.kernel.machine_files import SERVER_LIMITS
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.tracer.seccomp import MOST_FILES
from demi.linux.constants import RLIMIT_NOFILE

_LIMIT = struct.Struct("<qq")  # soft and hard


def _answer(thread: Thread, what: int, new: int, old: int) -> int:
    """Read and set a simulated limit, or return `PASS` for a real one."""
    process = thread.process
    if node_of(thread).is_packaged and what in SERVER_LIMITS:
        usual = SERVER_LIMITS[what].value
        before = process.limits.get(what, _LIMIT.pack(usual, usual))
        if new:
            process.limits[what] = process.read(new, _LIMIT.size)
    elif what == RLIMIT_NOFILE:
        before = _LIMIT.pack(MOST_FILES, MOST_FILES)
    else:
        return PASS
    if old:
        process.write(old, before)
    return 0


def getrlimit(thread: Thread, what: int, address: int, *_: int) -> int:
    return _answer(thread, what, 0, address)


def setrlimit(thread: Thread, what: int, address: int, *_: int) -> int:
    return _answer(thread, what, address, 0)


def prlimit64(thread: Thread, who: int, what: int, new: int, old: int, *_: int) -> int:
    """Answer `prlimit64` for the calling process only."""
    if number(who) not in (0, thread.process.number):
        return -errno.ESRCH
    result = _answer(thread, what, new, old)
    return thread.tracee.make("prlimit64", 0, what, new, old) if result == PASS else result


HANDLERS: dict[str, Handler] = {
    "getrlimit": getrlimit,
    "setrlimit": setrlimit,
    "prlimit64": prlimit64,
}
