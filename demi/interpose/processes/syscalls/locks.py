"""Answer the file lock calls that block or query (`flock`, `fcntl`).

The kernel holds the locks. A blocking request is made without waiting and retried whenever the node
becomes idle. Sources: flock(2); fcntl(2), "Advisory record locking".
"""

from __future__ import annotations

import errno

from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.syscalls.copied_files import copy_descriptor
from demi.linux.constants import (
    F_GETLK,
    F_OFD_GETLK,
    F_OFD_SETLK,
    F_OFD_SETLKW,
    F_SETLK,
    F_SETLKW,
    LOCK_NB,
    LOCK_UN,
)

NON_BLOCKING_COMMAND = {F_SETLKW: F_SETLK, F_OFD_SETLKW: F_OFD_SETLK}
"""The non-blocking equivalent of each blocking `fcntl` lock command."""
LOCK_QUERIES = F_GETLK, F_OFD_GETLK
"""The `fcntl` commands that ask who holds a lock."""
_OWNER_AT = 24  # the offset of `l_pid` in `struct flock`


def flock(thread: Thread, fd: int, operation: int, *_: int) -> int | None:
    """Answer `flock`. A lock on a real file would exclude other nodes, and programs outside the run."""
    copy_descriptor(thread, number(fd))
    if operation & (LOCK_NB | LOCK_UN):
        return PASS
    return _lock(thread, "flock", fd, operation | LOCK_NB)


def lock_part(thread: Thread, fd: int, command: int, address: int) -> int | None:
    """Answer a blocking `fcntl` request for a record lock."""
    return _lock(thread, "fcntl", fd, NON_BLOCKING_COMMAND[command], address)


def who_has(thread: Thread, fd: int, command: int, address: int) -> int:
    """Answer `fcntl(F_GETLK)`, reporting the lock's owner by its virtual process id."""
    result = thread.tracee.make("fcntl", fd, command, address)
    if not result:
        owner = thread.process.word(address + _OWNER_AT)
        for process in node_of(thread).processes:
            if process.pid == owner:
                thread.process.put(address + _OWNER_AT, process.number)
    return result


def _lock(thread: Thread, name: str, *arguments: int) -> int | None:
    """Try a lock call without blocking; if the lock is taken, make the thread wait and return None."""
    result = thread.tracee.make(name, *arguments)
    if result not in (-errno.EAGAIN, -errno.EACCES):
        return result
    node_of(thread).locking[thread] = name, arguments
    thread.name = "lock"
    return None


def try_again(node: ProcessNode) -> bool:
    """Retry the blocked lock calls, oldest first, and return whether one of them succeeded."""
    for thread, (name, arguments) in [*node.locking.items()]:
        if not thread.waits or thread.name != "lock":
            del node.locking[thread]
            continue
        result = thread.tracee.make(name, *arguments)
        if result not in (-errno.EAGAIN, -errno.EACCES):
            del node.locking[thread]
            thread.cancel(result)
            node.ready(thread)
            return True
    return False


HANDLERS: dict[str, Handler] = {"flock": flock}
