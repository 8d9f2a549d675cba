"""Locks of files that a call waits for or asks about (`flock`, `fcntl`).

The kernel has the locks, so it is asked without waiting, again and again when the node is at
rest; only then can nobody of the node give one back.

Source: flock(2), fcntl(2), "Advisory record locking".
"""

from __future__ import annotations

import errno

from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Thread
from demi.interpose.processes.syscalls.basic import Answer, node_of

_NO_WAIT = 4  # for `flock`
WAITING = {7: 6, 38: 37}
"""Commands of `fcntl` that wait for a lock -> those that do not."""
ASKING = 5, 36
"""Commands of `fcntl` that ask who has a lock."""
_OWNER_AT = 24  # in a `struct flock`


def flock(thread: Thread, fd: int, operation: int, *_: int) -> int | None:
    return _lock(thread, "flock", fd, operation | _NO_WAIT)


def lock_part(thread: Thread, fd: int, command: int, at: int) -> int | None:
    """`fcntl` for a part of a file."""
    return _lock(thread, "fcntl", fd, WAITING[command], at)


def who_has(thread: Thread, fd: int, command: int, at: int) -> int:
    """`fcntl` names the process that has a part of a file, by the number that programs know."""
    result = thread.machine.make("fcntl", fd, command, at)
    if not result:
        owner = thread.process.word(at + _OWNER_AT)
        for process in node_of(thread).processes:
            if process.pid == owner:
                thread.process.put(at + _OWNER_AT, process.number)
    return result


def _lock(thread: Thread, name: str, *arguments: int) -> int | None:
    result = thread.machine.make(name, *arguments)
    if result not in (-errno.EAGAIN, -errno.EACCES):
        return result
    node_of(thread).locking[thread] = name, arguments
    thread.name = "lock"
    return None


def try_again(node: ProcessNode) -> bool:
    """Does a thread get the lock that it waits for?  Those that came first are asked first."""
    for thread, (name, arguments) in [*node.locking.items()]:
        if not thread.waits or thread.name != "lock":
            del node.locking[thread]
            continue
        result = thread.machine.make(name, *arguments)
        if result not in (-errno.EAGAIN, -errno.EACCES):
            del node.locking[thread]
            thread.cancel(result)
            node.ready(thread)
            return True
    return False


ANSWERS: dict[str, Answer] = {"flock": flock}
