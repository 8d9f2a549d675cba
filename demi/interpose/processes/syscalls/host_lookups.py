"""Recognize the calls with which glibc learns about its host: users, names, locales, memory and processors.

Their number depends on the user, on the host's files and on the release of glibc. If they counted toward a
turn, a thread would give way to the next one at another place of its program on each host.
"""

from __future__ import annotations

import os
import re
from socket import AF_UNIX, SOCK_STREAM

from demi.interpose.processes.kernel.process import Thread, mapped
from demi.linux.calls import IS_ARM64, numbers_of

MAX_FREE_CALLS = 1000
"""In one turn, so that a loop of lookups still gives way. One for an unknown user takes about 60."""
_HOST_FILE = re.compile(
    r"/etc/(nsswitch\.conf|passwd|group|hosts|host\.conf|resolv\.conf|gai\.conf|services|localtime)$"
    r"|/usr/(lib[\w/-]*/gconv|lib(64)?/locale|share/zoneinfo)/"
)
_TRANSLATIONS = "/usr/share/locale"
"""Only some releases look there in `strerror`, so that must not begin a lookup."""
_PATH_ARGUMENTS = dict.fromkeys(numbers_of("open", "stat"), 0) | dict.fromkeys(
    numbers_of("openat", "newfstatat", "statx"), 1
)
_SOCKET = numbers_of("socket")
_ASKS_SIZE = numbers_of("sysinfo", "sched_getaffinity")
"""Some releases make these calls in `qsort` and `malloc`."""
_WITHIN_LOOKUP = numbers_of("fstat", "read", "lseek", "close", "fcntl", "getdents64", "futex")
MAY_BEGIN_LOOKUP = frozenset([*_PATH_ARGUMENTS, *_SOCKET, *_ASKS_SIZE])


def classify_call(thread: Thread, call: int, in_lookup: bool) -> tuple[bool, bool]:
    """Return whether a call is free, and whether the thread is in a lookup after it.

    A lookup begins at a file of the host's configuration. Its end cannot be seen, so it includes the
    program's own next calls on files, which are the same on every host.
    """
    tracee = thread.tracee
    if call in _ASKS_SIZE:
        return True, in_lookup
    if call in _SOCKET:
        is_free = tracee.argument(0) == AF_UNIX and is_for_nscd(thread, tracee.argument(1))
        return is_free, is_free and in_lookup
    if in_lookup:
        goes_on = call in _PATH_ARGUMENTS or call in _WITHIN_LOOKUP
        return goes_on, goes_on
    try:
        path = thread.process.text(tracee.argument(_PATH_ARGUMENTS[call]))
    except OSError:
        return False, False
    begins = _HOST_FILE.match(path) is not None
    return begins or path.startswith(_TRANSLATIONS), begins


def is_for_nscd(thread: Thread, kind: int) -> bool:
    """Return whether glibc itself wants a Unix socket for the host's cache of names, which no node has.

    Only some distributions build it to try that. The socket would make demi trap its descriptor from then
    on, so that later reads of files would count toward a turn on one host, and not on another.
    """
    if kind != SOCK_STREAM | os.O_NONBLOCK | os.O_CLOEXEC:
        return False
    process = thread.process
    tracee = thread.tracee
    # `socket` calls nothing, so its return address is in the link register or on top of the stack.
    caller = tracee.link if IS_ARM64 else int.from_bytes(process.read(tracee.sp, 8), "little")
    parts = (*mapped(process.pid, "/libc.so"), *mapped(process.pid, "/libc-2."))
    return any(
        part.first <= min(tracee.pc, caller) and max(tracee.pc, caller) < part.last
        for part in parts
    )
