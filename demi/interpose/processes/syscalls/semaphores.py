"""Answer the System V semaphore calls `semget`, `semop`, `semtimedop` and `semctl`.

Real semaphores would outlive the run and be shared by all nodes. As on Linux, the call that makes a waiting
operation possible also performs it. Sources: semget(2), semop(2), semctl(2).
"""

from __future__ import annotations

import errno
import struct
from collections.abc import Sequence

from demi.interpose.processes.kernel.node import ProcessNode, SemaphoreSet
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.syscalls.basic import Handler, node_of, number, read_time
from demi.linux.calls import IS_ARM64
from demi.linux.constants import IPC_CREAT, IPC_EXCL, IPC_RMID, IPC_SET, IPC_STAT

_IPC_NOWAIT = 0o4000
_SEM_UNDO = 0x1000
_GETPID, _GETVAL, _GETALL, _GETNCNT, _GETZCNT, _SETVAL, _SETALL = range(11, 18)
_SEMAPHORES_MAX = 32000
_OPERATIONS_MAX = 500
_VALUE_MAX = 32767
_OPERATION = struct.Struct("<Hhh")  # the semaphore, what to add to it, and flags
_STATUS = struct.Struct("<i5I40xQ16x" if IS_ARM64 else "<i5I56xQ16x")  # without its times


def semget(thread: Thread, key: int, count: int, flags: int, *_: int) -> int:
    sets = node_of(thread).semaphores
    key = number(key)
    count = number(count)
    if not 0 <= count <= _SEMAPHORES_MAX:
        return -errno.EINVAL
    for which, found in enumerate(sets):
        if key and found is not None and found.key == key:
            if flags & IPC_CREAT and flags & IPC_EXCL:
                return -errno.EEXIST
            return which if count <= len(found.values) else -errno.EINVAL
    if key and not flags & IPC_CREAT:
        return -errno.ENOENT
    if not count:
        return -errno.EINVAL
    sets.append(SemaphoreSet(key, flags & 0o777, [0] * count, [0] * count))
    return len(sets) - 1


def _find(thread: Thread, which: int) -> SemaphoreSet | None:
    """Return a set, after the effects of the processes that have ended."""
    node = node_of(thread)
    undo_for_ended(node)
    return node.semaphores[number(which)] if 0 <= number(which) < len(node.semaphores) else None


def semop(thread: Thread, which: int, address: int, count: int, *_: int) -> int | None:
    return semtimedop(thread, which, address, count, 0)


def semtimedop(
    thread: Thread, which: int, address: int, count: int, timeout: int, *_: int
) -> int | None:
    node = node_of(thread)
    found = _find(thread, which)
    if found is None or not count:
        return -errno.EINVAL
    if count > _OPERATIONS_MAX:
        return -errno.E2BIG
    operations = [*_OPERATION.iter_unpack(thread.process.read(address, count * _OPERATION.size))]
    if any(index >= len(found.values) for index, _, _ in operations):
        return -errno.EFBIG
    for other in filter(None, node.semaphores):  # A signal or a timeout has ended that wait.
        other.waiting.pop(thread, None)
    if (result := _perform(found, thread.process, operations)) is not None:
        _serve_waiters(node, found)
        return result
    if thread.expired:
        return -errno.EAGAIN
    if timeout and thread.deadline is None:
        node.sleep(thread, node.time.now + read_time(thread, timeout))
    thread.name = "semop"
    found.waiting[thread] = operations
    return None


def _perform(
    found: SemaphoreSet, process: Process, operations: Sequence[tuple[int, int, int]]
) -> int | None:
    """Perform all operations or none. Return the result of their call, or None if it must wait."""
    values: dict[int, int] = {}
    for index, change, flags in operations:
        value = values[index] = values.get(index, found.values[index]) + change
        if value < 0 or (value and not change):
            return -errno.EAGAIN if flags & _IPC_NOWAIT else None
        if value > _VALUE_MAX:
            return -errno.ERANGE
    for index, change, flags in operations:
        found.values[index] = values[index]
        found.last_users[index] = process.number
        if flags & _SEM_UNDO:
            changes = found.undo.setdefault(process.number, {})
            changes[index] = changes.get(index, 0) - change
    return 0


def _waiters(node: ProcessNode, found: SemaphoreSet) -> list[Thread]:
    return [
        thread
        for thread in found.waiting
        if thread.waits and thread.name == "semop" and thread.process in node.processes
    ]


def _serve_waiters(node: ProcessNode, found: SemaphoreSet) -> bool:
    """Perform the waiting operations that have become possible, and return whether there was one."""
    waiters = _waiters(node, found)
    served = False
    while True:
        for thread in waiters:
            if (result := _perform(found, thread.process, found.waiting[thread])) is not None:
                break
        else:
            return served
        waiters.remove(thread)
        del found.waiting[thread]
        thread.cancel(result)
        node.ready(thread)
        served = True


def undo_for_ended(node: ProcessNode) -> bool:
    """Take back what ended processes did with SEM_UNDO, and return whether that has woken a thread."""
    has_woken = False
    for found in (found for found in node.semaphores if found is not None and found.undo):
        living = {process.number for process in node.processes if process.ended is None}
        for ended in [one for one in found.undo if one not in living]:
            for index, change in found.undo.pop(ended).items():
                found.values[index] = min(max(found.values[index] + change, 0), _VALUE_MAX)
            has_woken |= _serve_waiters(node, found)
    return has_woken


def semctl(thread: Thread, which: int, index: int, command: int, argument: int, *_: int) -> int:
    node = node_of(thread)
    process = thread.process
    found = _find(thread, which)
    index = number(index)
    command = number(command) & 0xFF
    if found is None:
        return -errno.EINVAL
    every = struct.Struct(f"<{len(found.values)}H")
    if command == IPC_RMID:
        node.semaphores[number(which)] = None
        for waiter in _waiters(node, found):
            waiter.cancel(-errno.EIDRM)
            node.ready(waiter)
    elif command == IPC_SET:
        found.mode = process.word(argument + 20) & 0o777
    elif command == IPC_STAT:
        owners = process.owner() * 2
        process.write(argument, _STATUS.pack(found.key, *owners, found.mode, len(found.values)))
    elif command == _GETALL:
        process.write(argument, every.pack(*found.values))
    elif command == _SETALL:
        return _set(
            thread, found, dict(enumerate(every.unpack(process.read(argument, every.size))))
        )
    elif not 0 <= index < len(found.values):
        return -errno.EINVAL
    elif command == _SETVAL:
        return _set(thread, found, {index: number(argument)})
    else:
        awaited = (one for waiter in _waiters(node, found) for one in found.waiting[waiter])
        changes = [change for place, change, _ in awaited if place == index]
        return {
            _GETPID: found.last_users[index],
            _GETVAL: found.values[index],
            _GETNCNT: sum(change < 0 for change in changes),
            _GETZCNT: changes.count(0),
        }.get(command, -errno.EINVAL)
    return 0


def _set(thread: Thread, found: SemaphoreSet, values: dict[int, int]) -> int:
    if not all(0 <= value <= _VALUE_MAX for value in values.values()):
        return -errno.ERANGE
    for index, value in values.items():
        found.values[index] = value
        found.last_users[index] = thread.process.number
        for changes in found.undo.values():
            changes.pop(index, None)
    _serve_waiters(node_of(thread), found)
    return 0


HANDLERS: dict[str, Handler] = {
    "semget": semget,
    "semop": semop,
    "semtimedop": semtimedop,
    "semctl": semctl,
}
