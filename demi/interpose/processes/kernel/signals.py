"""Deliver signals to intercepted threads, and interrupt their blocked calls.

The kernel keeps the pending signals and the handlers, so demi reads them from there. Only a blocked
thread needs help, because it waits in demi and not in the kernel. It is given the kernel's own restart
code, so the kernel decides whether the call is repeated.

Source: signal(7), "Interruption of system calls and library functions by signal handlers".
"""

from __future__ import annotations

import ctypes
import errno
import signal
import struct

from demi.interpose.processes.kernel.node import SYNCING, Pollable, ProcessNode
from demi.interpose.processes.kernel.process import CARRIED, INFO, Masks, Process, Thread
from demi.interpose.processes.tracer.c_library import libc
from demi.linux.calls import CALLS, NAMES, NUMBERS
from demi.linux.constants import (
    CLD_EXITED,
    CLD_KILLED,
    ERESTARTNOHAND,
    ERESTARTSYS,
    PTRACE_GETSIGINFO,
    PTRACE_SETSIGINFO,
    SI_KERNEL,
    SI_QUEUE,
)
from demi.linux.traits import Trait
from demi.machine.tcp import IN

INTERRUPTED = 1 << 41
"""The result of a call that a signal has interrupted."""
BY_KERNEL = 0, SI_KERNEL, 0  # the kernel as a sender: process id, `si_code` and user id
_HARMLESS = {
    signal.SIGCHLD,
    signal.SIGURG,
    signal.SIGWINCH,
    signal.SIGCONT,
    signal.SIGSTOP,
    signal.SIGTSTP,
    signal.SIGTTIN,
    signal.SIGTTOU,
}
"""The signals that never terminate a program; stop signals have no effect here."""
_SLEEPS = {"nanosleep": 1, "clock_nanosleep": 3}
"""For each sleep call, the position of the address for the remaining time."""
_FOR_RESTORED_CHILD = -3
"""A `si_code` that one process may send to another, and that `as_known` treats like the kernel's."""


def bit(number: int) -> int:
    """Return the bit of a signal in a signal set."""
    return 1 << number - 1


def is_fatal(masks: Masks, number: int) -> bool:
    """Return whether a signal would terminate a thread that has these masks."""
    return number not in _HARMLESS and not (masks.caught | masks.ignored) & bit(number)


def is_ignored(process: Process, number: int) -> bool:
    """Return whether a signal would neither end a process, nor reach any code of it."""
    threads = [(one.masks(), one.awaited) for one in process.threads.values() if not one.gone]
    return not any(
        is_fatal(masks, number) or (masks.caught | masks.blocked | awaited) & bit(number)
        for masks, awaited in threads
    )


def in_force(thread: Thread) -> Masks:
    """Return a thread's signal masks, adjusted for the mask that its blocked call applies."""
    masks = thread.masks()
    if thread.waits and thread.mask_at:
        return masks._replace(blocked=thread.process.signals_at(thread.mask_at))
    return masks._replace(blocked=masks.blocked & ~thread.awaited) if thread.waits else masks


def send(
    node: ProcessNode,
    process: Process,
    number: int,
    sender: tuple[int, int, int],
    only: Thread | None = None,
) -> bool:
    """Send a signal to a process or to its thread `only`; return whether it kills the process at once.

    `sender` is (virtual process id, `si_code`, user id).
    """
    taker = _choose_thread(process, number, only)
    thread = taker or only
    process.signal(number, sender, 0 if thread is None else thread.tracee.tid)
    return notify_pending(node, process, number, taker)


def _choose_thread(process: Process, number: int, only: Thread | None = None) -> Thread | None:
    """Return the thread that will handle a signal, or None if all of them block it."""
    for thread in [only] if only is not None else process.threads.values():
        if not thread.gone and not in_force(thread).blocked & bit(number):
            return thread
    return None


def notify_pending(node: ProcessNode, process: Process, number: int, taker: Thread | None) -> bool:
    """Wake the threads that wait for a newly pending signal; return whether it kills the process at once."""
    for opened in process.files.values():
        if isinstance(opened.pollable, Signals) and opened.pollable.mask & bit(number):
            node.tell(opened.pollable)
    if taker is None:
        return False
    if taker.waits and taker.awaited & bit(number):
        node.ready(taker)
        return False
    masks = taker.masks()
    fatal = is_fatal(masks, number)
    if not fatal and not masks.caught & bit(number):
        return False
    if not taker.waits or taker.queued:  # The kernel delivers it when the thread resumes.
        taker.signaled = True
        if taker in node.spinning:
            node.spinning.remove(taker)
            node.ready(taker)
    elif fatal:
        return True
    elif taker.name == SYNCING:
        taker.signaled = True
    else:
        taker.cancel(INTERRUPTED)
        node.ready(taker)
    return False


def child_ended(node: ProcessNode, parent: Process, child: Process) -> None:
    """Record a child's exit for its parent, and wake the thread that will handle SIGCHLD."""
    parent.exited_children[child.pid] = child.number, child.ended or 0
    notify_pending(node, parent, signal.SIGCHLD, _choose_thread(parent, signal.SIGCHLD))


def notify_of_restored_child(parent: Process, child: Process) -> bool:
    """Send the SIGCHLD that the kernel would have sent, had it known the parent of a restored process.

    Returns:
        Whether the parent can wait for the child, which it cannot if it ignores the signal.
    """
    if next(iter(parent.threads.values())).masks().ignored & bit(signal.SIGCHLD):
        return False
    info = CARRIED.pack(signal.SIGCHLD, 0, _FOR_RESTORED_CHILD, child.pid, 0, 0).ljust(INFO, b"\0")
    libc().syscall(NUMBERS["rt_sigqueueinfo"], parent.pid, signal.SIGCHLD, info)
    return True


def interrupts(thread: Thread) -> bool:
    """Return whether a signal, even an ignored one, interrupts a thread that is about to block."""
    if thread.name == SYNCING:
        return False
    return thread.signaled or (thread.mask_at != 0 and is_there(thread))


def is_there(thread: Thread) -> bool:
    """Return whether a thread has a pending signal that it does not block."""
    masks = thread.masks()
    blocked = thread.process.signals_at(thread.mask_at) if thread.mask_at else masks.blocked
    return bool(masks.pending & ~blocked)


def end_call(node: ProcessNode, thread: Thread) -> int:
    """Interrupt a thread's blocked system call so that its signal handler runs.

    Returns the wait status with which the thread next stops under ptrace.
    """
    tracee = thread.tracee
    node.gives_up(thread)
    if thread.moved:  # A partial read or write returns its count.
        return tracee.answer(thread.moved)
    call = tracee.number
    name = NAMES[call]
    traits = CALLS[name].traits
    remaining = tracee.argument(_SLEEPS[name]) if name in _SLEEPS else 0
    if remaining and not (name == "clock_nanosleep" and tracee.argument(1)):
        rest = max(0, (thread.deadline or 0) - node.time.now)
        thread.process.write(remaining, struct.pack("<qq", *divmod(rest, 10**9)))
    again = Trait.RESTARTS in traits and not (name == "futex" and thread.deadline is not None)
    blocked = thread.process.signals_at(thread.mask_at) if thread.mask_at else -1
    if (
        thread.masks().pending & ~blocked
    ):  # The signal is pending, so this returns at once, and the handler gets the call's mask.
        tracee.make("rt_sigsuspend", thread.mask_at, 8)
    elif not tracee.is_made:
        tracee.skip()
        tracee.perform()
    result = (
        -ERESTARTSYS
        if again
        else -errno.EINTR
        if Trait.NEVER_RESTARTS in traits
        else -ERESTARTNOHAND
    )
    tracee.number = call
    tracee.result = result
    return tracee.go_on(changed=True)


def rename_sender(thread: Thread) -> None:
    """Rewrite the siginfo of a signal being delivered so that it shows virtual process ids."""
    info = ctypes.create_string_buffer(INFO)
    place = ctypes.addressof(info)
    libc().ptrace(PTRACE_GETSIGINFO, thread.tracee.tid, None, place)
    renamed = as_known(thread.process, info.raw)
    if renamed != info.raw:
        info.raw = renamed
        libc().ptrace(PTRACE_SETSIGINFO, thread.tracee.tid, None, place)


def as_known(process: Process, info: bytes) -> bytes:
    """Translate a `siginfo` from the kernel to the virtual process ids that programs see."""
    number, error, code, pid, user, value = CARRIED.unpack_from(info)
    if code == SI_QUEUE:  # see `Process.signal`
        return CARRIED.pack(number, error, value, pid, user, 0).ljust(INFO, b"\0")
    if number != signal.SIGCHLD or pid not in process.exited_children:
        return info
    child, status = process.exited_children[pid]
    process.exited_children.clear()  # The kernel merges the signals of children that exited since.
    how, value = how_ended(status)
    return CARRIED.pack(number, error, how, child, 0, value).ljust(INFO, b"\0")


def how_ended(status: int) -> tuple[int, int]:
    """Convert an exit status to the (`si_code`, exit code or signal) of a SIGCHLD."""
    return (CLD_EXITED, status >> 8) if status > 0xFF or not status else (CLD_KILLED, status & 0x7F)


class Signals(Pollable):
    """A simulated signalfd, which reads its readiness from the kernel.

    Attributes:
        mask: The signals that it reports.
    """

    __slots__ = ("_process", "mask")

    def __init__(self, node: ProcessNode, process: Process, mask: int) -> None:
        """Create a signalfd for the signals of a process that are in the bit set `mask`."""
        self._process = process
        self.mask = mask
        super().__init__(node)

    @property
    def bits(self) -> int:
        """IN while one of its signals is pending, else 0."""
        if self._process.ended is not None:
            return 0
        leader = next(iter(self._process.threads.values()))
        return IN if leader.masks().pending & self.mask else 0

    @bits.setter
    def bits(self, value: int) -> None:
        """Ignore the assignment, because the bits are read from the kernel."""
