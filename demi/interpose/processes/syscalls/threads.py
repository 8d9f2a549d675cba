"""Answer the calls that create, end and wait for threads and processes, and `futex`.

The kernel creates them stopped, and programs see only virtual ids that are the same in every run. A
futex word is compared while no other thread of the node runs, so a plain queue per address is exact.
`stops.py` handles the word that the kernel clears when a thread exits.
"""

from __future__ import annotations

import errno
import os
import signal
import struct

from demi.core.exhaustion import make_limit_error, name_exhausted
from demi.core.opened_files import is_collecting, note_opened
from demi.interpose.processes.kernel.process import INFO, Process, Thread
from demi.interpose.processes.kernel.signals import how_ended
from demi.interpose.processes.languages.go_monitor import note_parking
from demi.interpose.processes.preemption.watch import watch
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number, read_time
from demi.interpose.processes.syscalls.handles import give_handle, process_behind
from demi.interpose.processes.syscalls.stops import (
    FutexKey,
    end,
    exec_beside_others,
    futex_key,
    give_up_locks,
    open_memory,
    wake_futex,
)
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.tracer.ptrace import WALL
from demi.interpose.processes.tracer.seccomp import FIRST_FD
from demi.interpose.processes.tracer.shared_page import GO_IDLE_NS
from demi.linux.constants import (
    CLOCK_MONOTONIC,
    CLOCK_REALTIME,
    CLONE_CHILD_CLEARTID,
    CLONE_CHILD_SETTID,
    CLONE_PARENT_SETTID,
    CLONE_PIDFD,
    CLONE_THREAD,
    CLONE_VM,
    FUTEX_CLOCK_REALTIME,
    FUTEX_CMP_REQUEUE,
    FUTEX_COMMAND,
    FUTEX_PRIVATE_FLAG,
    FUTEX_REQUEUE,
    FUTEX_WAIT,
    FUTEX_WAIT_BITSET,
    FUTEX_WAKE,
    FUTEX_WAKE_BITSET,
    FUTEX_WAKE_OP,
    P_ALL,
    P_PGID,
    P_PID,
    P_PIDFD,
    PTRACE_EVENT_VFORK,
    WNOHANG,
    WNOWAIT,
)


def clone(thread: Thread, *arguments: int) -> int | None:
    """Emulate the `clone` system call for a traced thread."""
    flags = arguments[0]
    parent_at = arguments[2]
    child_at = arguments[abi.CLONE_CHILD_TID]
    thread.tracee.set_argument(0, flags & ~CLONE_PIDFD)
    made = _create_task(thread, flags, parent_at, child_at, parent_at)
    thread.tracee.set_argument(0, flags)
    return made


def clone3(thread: Thread, address: int, size: int, *_: int) -> int | None:
    """Emulate the `clone3` system call for a traced thread."""
    process = thread.process
    flags, handle, child_at, parent_at = struct.unpack("<4Q", process.read(address, 32))
    process.put(address, flags & ~CLONE_PIDFD, 8)
    made = _create_task(thread, flags, parent_at, child_at, handle)
    process.put(address, flags, 8)
    return made


def fork(thread: Thread, *_: int) -> int | None:
    """Answer `fork` and `vfork`."""
    return _create_task(thread, 0, 0, 0, 0)


def _create_task(
    thread: Thread, flags: int, parent_at: int, child_at: int, handle_at: int
) -> int | None:
    """Let the kernel create a thread or process, give it a virtual id, and keep it stopped until its turn."""
    tracee = thread.tracee
    parent = thread.process
    node = node_of(thread)
    status = tracee.go_on(changed=True, to_exit=True)
    event = status >> 16
    if not event:  # Without a ptrace event, the call has failed.
        if tracee.result == -errno.EAGAIN:
            limits = [name_exhausted(os.strerror(errno.EAGAIN)), "a container may limit processes"]
            where = "it cannot start a thread or a process"
            raise make_limit_error(node.name, " and ".join(filter(None, limits)), where)
        return tracee.result
    tid = tracee.message()
    os.waitpid(tid, WALL)
    process = parent
    new_number = node.number()
    if not flags & CLONE_THREAD:
        process = Process(tid, new_number, open_memory(tid), node, parent)
        for descriptor, opened in parent.files.items():
            opened.links += 1
            process.files[descriptor] = opened
            process.is_worker &= not getattr(opened.pollable, "joined", False)
        parent.childless = False
        shares = event == PTRACE_EVENT_VFORK or flags & CLONE_VM
        process.sites = parent.sites if shares else {**parent.sites}
        process.closed_by_exec = {*parent.closed_by_exec}
        process.low = {*parent.low}
        node.begins(process)
    else:
        watch(process.pid)
    new = Thread(node, process, tid, new_number)
    new.server = thread.server
    process.threads[tid] = new
    if flags & CLONE_PARENT_SETTID:
        parent.put(parent_at, new_number)
    # A low number would need an injected call, which is impossible in mid-clone.
    if flags & CLONE_PIDFD:
        parent.put(handle_at, give_handle(thread, process, least=FIRST_FD))
    if flags & CLONE_CHILD_SETTID:
        process.put(child_at, new_number)
    if flags & CLONE_CHILD_CLEARTID:
        new.clears = child_at
    node.ready(new)
    if node.debugger is not None:
        node.debugger.born(new, event == PTRACE_EVENT_VFORK)
    if (
        event == PTRACE_EVENT_VFORK
    ):  # The kernel blocks the parent until the child calls `exec` or exits.
        process.borrowed = thread
        thread.gone = True
        tracee.leave()
        return None
    tracee.go_on(to_exit=True)
    return new_number


def execve(thread: Thread, path: int, *_: int) -> int | None:
    """Answer `execve`; one of several threads needs help to end the others."""
    process = thread.process
    if is_collecting() and process.root is None and (program := process.text(path)).startswith("/"):
        note_opened(program)
    if len(process.threads) == 1:
        return PASS
    exec_beside_others(node_of(thread), thread)
    return None


def execveat(thread: Thread, _folder: int, path: int, *_: int) -> int | None:
    """Answer `execveat`, whose path is its second argument."""
    return execve(thread, path)


def exit_thread(thread: Thread, code: int, *_: int) -> int | None:
    """Answer `exit`, which ends one thread, or the process if it is the last one."""
    process = thread.process
    give_up_locks(node_of(thread), thread)
    if len(process.threads) == 1:
        return exit_group(thread, code)
    # The kernel reports the exit of a leader only after all other threads.
    if thread.tracee.tid == process.pid:
        thread.tracee.leave()
        thread.gone = True
        return None
    return PASS


def exit_group(thread: Thread, code: int, *_: int) -> int | None:
    """Answer `exit_group` by ending the process."""
    end(node_of(thread), thread.process, (code & 0xFF) << 8)
    return None


def wait4(
    thread: Thread, wanted: int, status_at: int, options: int, usage: int, *_: int
) -> int | None:
    """Answer `wait4` with a child that has ended, or wait for one."""
    wanted = number(wanted)
    child = _find_exited_child(
        thread, P_PGID if wanted < -1 or not wanted else P_ALL if wanted < 0 else P_PID, abs(wanted)
    )
    if child is None:
        return _wait_for_child(thread, options)
    if status_at:
        thread.process.put(status_at, child.ended or 0)
    if usage:
        thread.process.write(usage, bytes(144))
    return child.number


def waitid(
    thread: Thread, kind: int, wanted: int, address: int, options: int, *_: int
) -> int | None:
    """Answer `waitid` with a child that has ended, or wait for one."""
    if kind > P_PIDFD:
        return -errno.EINVAL
    if kind == P_PIDFD:
        process = process_behind(thread, wanted)
        if process is None:
            return -errno.EBADF
        if process.parent is not thread.process:
            return -errno.ECHILD
        kind = P_PID
        wanted = process.number
    child = _find_exited_child(thread, kind, number(wanted), keep=bool(options & WNOWAIT))
    if child is None:
        if address and options & WNOHANG:
            thread.process.write(address, bytes(INFO))
        return _wait_for_child(thread, options)
    if address:
        code, value = how_ended(child.ended or 0)
        parts = (signal.SIGCHLD, 0, code, 0, child.number, 0, value)
        thread.process.write(address, b"".join(int(part).to_bytes(4, "little") for part in parts))
    return 0


def _find_exited_child(
    thread: Thread, kind: int, wanted: int, *, keep: bool = False
) -> Process | None:
    """Return a matching child that has ended and reap it unless `keep` is set; None if there is none."""
    process = thread.process
    wanted = wanted or process.group  # 0 means the caller's process group.
    for child in process.children:
        if kind == P_ALL or wanted == (child.number if kind == P_PID else child.group):
            if not keep:
                process.children.remove(child)
                thread.tracee.make("wait4", child.pid, 0, WNOHANG, 0)
            return child
    return None


def _wait_for_child(thread: Thread, options: int) -> int | None:
    """Handle a wait without an ended child: fail with ECHILD, return 0 for WNOHANG, or block."""
    node = node_of(thread)
    process = thread.process
    if not any(child.parent is process for child in node.processes):
        process.childless = not process.children
        return -errno.ECHILD
    if options & WNOHANG:
        return 0
    thread.name = "wait4"
    return None


_ALL = 0xFFFFFFFF


_JVM_EXIT_NS = 10**7  # At its exit, a JVM waits this long, some times, for threads in native code.


def _is_idle_wait(thread: Thread, operation: int, duration: int) -> bool:
    """Return whether a timed futex wait is only the idle polling of the Go or Java runtime.

    Such a thread is woken when there is work, and as an event its timeout would repeat forever.
    """
    if operation & FUTEX_COMMAND == FUTEX_WAIT:
        return duration == GO_IDLE_NS
    if not thread.is_jvm_service():
        return False
    node = node_of(thread)
    left = (
        duration
        - node.offset(CLOCK_REALTIME if operation & FUTEX_CLOCK_REALTIME else CLOCK_MONOTONIC)
        - node.time.now
    )
    return left > _JVM_EXIT_NS


def futex(
    thread: Thread, address: int, operation: int, value: int, timeout: int, other: int, third: int
) -> int | None:
    """Answer `futex`: wait, wake, requeue and wake-op."""
    what = operation & FUTEX_COMMAND
    value = value & _ALL
    process = thread.process
    node = node_of(thread)
    if what in (FUTEX_WAIT, FUTEX_WAIT_BITSET):
        if thread.expired:
            thread.cancel(0)
            return -errno.ETIMEDOUT
        return _wait(thread, operation, address, value, timeout, third & _ALL if what else _ALL)
    shared = not operation & FUTEX_PRIVATE_FLAG
    key = futex_key(process, address, shared)
    if what in (FUTEX_WAKE, FUTEX_WAKE_BITSET):
        return wake_futex(node, key, number(value), third & _ALL if what != FUTEX_WAKE else _ALL)
    if what in (FUTEX_REQUEUE, FUTEX_CMP_REQUEUE):
        if what == FUTEX_CMP_REQUEUE and process.word(address) != third & _ALL:
            return -errno.EAGAIN
        woken = wake_futex(node, key, number(value))
        queue = node.futexes.get(key, [])
        moved = queue[: max(0, number(timeout))]
        del queue[: len(moved)]
        to = node.futexes.setdefault(futex_key(process, other, shared), [])
        to += moved
        for waiter in moved:
            waiter.futex = to
        return woken + len(moved)
    if what == FUTEX_WAKE_OP:
        beside = futex_key(process, other, shared)
        return _wake_op(thread, (key, beside), value, timeout, other, third)
    return -errno.ENOSYS  # Programs fall back from priority-inheriting futexes.


def _wait(
    thread: Thread, operation: int, address: int, value: int, timeout: int, bits: int
) -> int | None:
    """Queue a thread on a futex if the word still has the expected value; return None while it waits."""
    if thread.futex is not None:  # The call is being retried, but the thread is still queued.
        return None
    node = node_of(thread)
    process = thread.process
    if process.word(address) != value:
        return -errno.EAGAIN
    until = read_time(thread, timeout) if timeout else 0
    if timeout and not _is_idle_wait(thread, operation, until):
        if operation & FUTEX_COMMAND == FUTEX_WAIT:
            until += node.time.now
        else:
            until -= node.offset(
                CLOCK_REALTIME if operation & FUTEX_CLOCK_REALTIME else CLOCK_MONOTONIC
            )
        if until <= node.time.now:
            return -errno.ETIMEDOUT
        node.sleep(thread, until)
    key = futex_key(process, address, not operation & FUTEX_PRIVATE_FLAG)
    thread.futex = node.futexes.setdefault(key, [])
    thread.futex.append(thread)
    thread.bits = bits
    thread.name = "futex"
    process.last_futex = address
    if timeout and thread is process.monitor:
        note_parking(thread)
    return None


def _wake_op(
    thread: Thread, keys: tuple[FutexKey, FutexKey], first: int, second: int, other: int, coded: int
) -> int:
    """Carry out FUTEX_WAKE_OP: modify the second word, wake the first futex, and conditionally the second."""
    process = thread.process
    node = node_of(thread)
    how = coded >> 28 & 7
    test = coded >> 24 & 15
    operand = coded >> 12 & 0xFFF
    against = coded & 0xFFF
    if coded >> 28 & 8:
        operand = 1 << operand
    old = process.word(other)
    results = operand, old + operand, old | operand, old & ~operand, old ^ operand
    process.put(other, results[how])
    woken = wake_futex(node, keys[0], number(first))
    signed = number(old)
    if [
        signed == against,
        signed != against,
        signed < against,
        signed <= against,
        signed > against,
        signed >= against,
    ][test]:
        woken += wake_futex(node, keys[1], number(second))
    return woken


HANDLERS: dict[str, Handler] = {
    "clone": clone,
    "clone3": clone3,
    "fork": fork,
    "vfork": fork,
    "execve": execve,
    "execveat": execveat,
    "exit": exit_thread,
    "exit_group": exit_group,
    "wait4": wait4,
    "waitid": waitid,
    "futex": futex,
}
