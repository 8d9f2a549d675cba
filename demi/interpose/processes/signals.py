"""Signals: who takes one that was sent, and what becomes of a call that waits.

The kernel keeps what was sent and what a program does about it, so it is asked; only a
thread that waits has to be told, as it waits here and not in the kernel.  Whether its call is made again is
then the kernel's decision, too: it gets the result that it gives to itself.

Source: signal(7), "Interruption of system calls and library functions by signal handlers".

Not here: calls that send signals and wait for them (`calls/signals.py`).
"""

from __future__ import annotations

import ctypes
import errno
import signal
import struct

from demi.interpose.processes.node import Pollable, ProcessNode
from demi.interpose.processes.process import CARRIED, INFO, QUEUED, Masks, Process, Thread
from demi.interpose.processes.ptrace import (
    GETSIGINFO,
    NAMES,
    NR,
    NUMBERS,
    R10,
    RAX,
    RSI,
    SETSIGINFO,
    SKIPPED,
    libc,
)
from demi.machine.tcp import IN

INTERRUPTED = 1 << 41
"""As the result of a call: a signal ends it."""
BY_KERNEL = 0, 128, 0  # a sender: number, code, user
_HARMLESS = {
    signal.SIGCHLD, signal.SIGURG, signal.SIGWINCH, signal.SIGCONT,
    signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU,
}  # fmt: skip
"""They end no program.  Nothing is stopped here by a signal."""
_MADE_AGAIN = """
    read readv write writev recvfrom recvmsg recvmmsg sendto sendmsg sendmmsg accept accept4 connect wait4
    waitid flock fcntl futex
"""
_AGAIN = _MADE_AGAIN.split()
"""Made again after a handler with `SA_RESTART`; a futex only without a timeout."""
_NEVER_AGAIN = "epoll_pwait", "epoll_pwait2"  # not even where no handler runs
_SLEEPS = {"nanosleep": RSI, "clock_nanosleep": R10}
"""Where they are told to put what is left of the time."""
_ERESTARTSYS, _ERESTARTNOHAND = -512, -514
_EXITED, _KILLED = 1, 2
_FOR_RESTORED_CHILD = -3
"""A `si_code` that one process may send to another, and that `as_known` treats like the kernel's."""


def bit(number: int) -> int:
    """A signal in a set of signals."""
    return 1 << number - 1


def is_fatal(masks: Masks, number: int) -> bool:
    """Does it end a program that does nothing about it?"""
    return number not in _HARMLESS and not (masks.caught | masks.ignored) & bit(number)


def in_force(thread: Thread) -> Masks:
    """The masks of a thread, with those signals blocked that its call blocks while it waits."""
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
    """Send a signal to a process, or to one thread of it.  Does it end the process at once?

    sender: the number of that process, how it was sent (`si_code`), its user.
    """
    taker = _taker(process, number, only)
    thread = taker or only
    process.signal(number, sender, 0 if thread is None else thread.machine.tid)
    return arrived(node, process, number, taker)


def _taker(process: Process, number: int, only: Thread | None = None) -> Thread | None:
    """The thread that will handle it; None while all block it."""
    for thread in [only] if only is not None else process.threads.values():
        if not thread.gone and not in_force(thread).blocked & bit(number):
            return thread
    return None


def arrived(node: ProcessNode, process: Process, number: int, taker: Thread | None) -> bool:
    """The kernel has a signal for a process: tell whoever waits.  Does it end the process at once?"""
    for opened in process.files.values():
        if isinstance(opened.thing, Signals) and opened.thing.mask & bit(number):
            node.tell(opened.thing)
    if taker is None:
        return False
    if taker.waits and taker.awaited & bit(number):
        node.ready(taker)
        return False
    masks = taker.masks()
    fatal = is_fatal(masks, number)
    if not fatal and not masks.caught & bit(number):
        return False
    if not taker.waits or taker.queued:  # it will go on, and then the kernel acts
        taker.signaled = True
        if taker in node.spinning:
            node.spinning.remove(taker)
            node.ready(taker)
    elif fatal:
        return True
    else:
        taker.cancel(INTERRUPTED)
        node.ready(taker)
    return False


def child_ended(node: ProcessNode, parent: Process, child: Process) -> None:
    """The kernel has told a process that a child of it is over, which it may wait for before it hears."""
    parent.mourned[child.pid] = child.number, child.ended or 0
    arrived(node, parent, signal.SIGCHLD, _taker(parent, signal.SIGCHLD))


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
    """Is there a signal for a thread that is about to wait?  One that it ignores counts, and is then gone."""
    return thread.signaled or (thread.mask_at != 0 and is_there(thread))


def is_there(thread: Thread) -> bool:
    """Has it a signal to take?  Another thread may have taken the one that ended its wait."""
    masks = thread.masks()
    blocked = thread.process.signals_at(thread.mask_at) if thread.mask_at else masks.blocked
    return bool(masks.pending & ~blocked)


def end_call(node: ProcessNode, thread: Thread) -> int:
    """A signal ends the call of a thread: the kernel runs its handler.  Its next stop."""
    machine, regs = thread.machine, thread.machine.regs
    node.gives_up(thread)
    if thread.moved:  # it gives what it has done
        return machine.answer(thread.moved)
    call = regs[NR]
    name = NAMES[call]
    if name in _SLEEPS and regs[_SLEEPS[name]] and not (name == "clock_nanosleep" and regs[RSI]):
        rest = max(0, (thread.deadline or 0) - node.time.now)
        thread.process.write(regs[_SLEEPS[name]], struct.pack("<qq", *divmod(rest, 10**9)))
    again = name in _AGAIN and not (name == "futex" and thread.deadline is not None)
    blocked = thread.process.signals_at(thread.mask_at) if thread.mask_at else -1
    if (
        thread.masks().pending & ~blocked
    ):  # there, so that this returns at once: with these signals blocked
        machine.make("rt_sigsuspend", thread.mask_at, 8)
    elif not machine.is_made:
        regs[NR] = SKIPPED
        machine.perform()
    result = _ERESTARTSYS if again else -errno.EINTR if name in _NEVER_AGAIN else _ERESTARTNOHAND
    regs[NR], regs[RAX] = call, result & SKIPPED
    return machine.go_on(changed=True)


def rename_sender(thread: Thread) -> None:
    """A handler is told of its sender, or of the child that ended, by the number that programs know."""
    info = ctypes.create_string_buffer(INFO)
    place = ctypes.addressof(info)
    libc().ptrace(GETSIGINFO, thread.machine.tid, None, place)
    renamed = as_known(thread.process, info.raw)
    if renamed != info.raw:
        info.raw = renamed
        libc().ptrace(SETSIGINFO, thread.machine.tid, None, place)


def as_known(process: Process, info: bytes) -> bytes:
    """A `siginfo` that a process takes from the kernel, as programs of a node would see it."""
    number, error, code, pid, user, value = CARRIED.unpack_from(info)
    if code == QUEUED:  # see `Process.signal`
        return CARRIED.pack(number, error, value, pid, user, 0).ljust(INFO, b"\0")
    if number != signal.SIGCHLD or pid not in process.mourned:
        return info
    child, status = process.mourned[pid]
    process.mourned.clear()  # of those that ended since, the kernel tells nothing
    how, value = how_ended(status)
    return CARRIED.pack(number, error, how, child, 0, value).ljust(INFO, b"\0")


def how_ended(status: int) -> tuple[int, int]:
    """(how a child ended, its exit code or the signal), as `siginfo` has it."""
    return (_EXITED, status >> 8) if status > 0xFF or not status else (_KILLED, status & 0x7F)


class Signals(Pollable):
    """A signalfd.  mask: what it tells of, to whoever reads it.  It is asked for what has come."""

    __slots__ = ("_process", "mask")

    def __init__(self, node: ProcessNode, process: Process, mask: int) -> None:
        self._process, self.mask = process, mask
        super().__init__(node)

    @property
    def bits(self) -> int:
        """IN while there is a signal."""
        if self._process.ended is not None:
            return 0
        leader = next(iter(self._process.threads.values()))
        return IN if leader.masks().pending & self.mask else 0

    @bits.setter
    def bits(self, value: int) -> None:
        """It follows from the kernel."""
