"""Answer the calls that send signals, wait for them, and read them from a descriptor.

The kernel is asked to dequeue a signal only when one is pending, so it never blocks.
`kernel/signals.py` decides which thread takes a signal and what it interrupts.
"""

from __future__ import annotations

import errno
import signal
import struct

from demi.interpose.processes.kernel.process import INFO, OpenFileDescription, Process, Thread
from demi.interpose.processes.kernel.signals import Signals, as_known, bit, send
from demi.interpose.processes.syscalls.basic import Handler, node_of, number, read_time
from demi.interpose.processes.syscalls.numbers import give
from demi.interpose.processes.syscalls.stops import end
from demi.linux.constants import O_NONBLOCK, O_RDWR, SI_TKILL, SI_USER

MOST = 64  # the highest signal number


def _named(thread: Thread, wanted: int) -> list[Process]:
    """Return the processes that the `pid` argument of `kill` refers to."""
    processes = node_of(thread).processes
    own = thread.process
    if wanted == 1 and own.root is not None:  # In a container, that is its own program.
        return [process for process in processes if process is node_of(thread).main]
    if wanted > 0:
        return [process for process in processes if process.number == wanted]
    if wanted == -1:  # This means every process except init and the caller.
        return [process for process in processes if process is not own]
    return [process for process in processes if process.group == (-wanted or own.group)]


def kill(thread: Thread, wanted: int, sent: int, *_: int) -> int | None:
    """Answer `kill` for the virtual process ids of this node."""
    wanted = number(wanted)
    sent = number(sent)
    if not 0 <= sent <= MOST:
        return -errno.EINVAL
    targets = _named(thread, wanted)
    if not targets:
        zombies = [c for process in node_of(thread).processes for c in process.children]
        return 0 if wanted in [zombie.number for zombie in zombies] else -errno.ESRCH
    own = thread.process
    # The caller comes last, since the signal may kill it.
    for process in sorted(targets, key=lambda target: target is own):
        if sent and process.ended is None:
            send_to(thread, process, sent, SI_USER)
    return 0 if own.ended is None else None


def send_to(
    thread: Thread, process: Process, sent: int, code: int, only: Thread | None = None
) -> None:
    """Send a signal from a thread to a process, or to its thread `only`; `code` is the `si_code`."""
    node = node_of(thread)
    own = thread.process
    user = own.owner()[0]
    if sent == signal.SIGKILL or send(node, process, sent, (own.number, code, user), only):
        end(node, process, sent)


def tgkill(thread: Thread, group: int, wanted: int, sent: int, *_: int) -> int | None:
    """Answer `tgkill` for the virtual thread ids of this node."""
    sent = number(sent)
    if not 0 <= sent <= MOST:
        return -errno.EINVAL
    for process in node_of(thread).processes:
        for candidate in process.threads.values():
            if candidate.number == number(wanted) and number(group) in (0, process.number):
                if sent:
                    send_to(thread, process, sent, SI_TKILL, candidate)
                return 0 if thread.process.ended is None else None
    return -errno.ESRCH


def tkill(thread: Thread, wanted: int, sent: int, *_: int) -> int | None:
    """Emulate the `tkill` system call for a traced thread."""
    return tgkill(thread, 0, wanted, sent)


def pause(thread: Thread, *_: int) -> int | None:
    """Answer `pause` by waiting until a signal arrives."""
    thread.name = "signal"
    return None


def rt_sigsuspend(thread: Thread, mask_at: int, *_: int) -> int | None:
    """Answer `rt_sigsuspend` by waiting with a temporary signal mask."""
    thread.mask_at = mask_at
    thread.name = "signal"
    return None


def _take(thread: Thread, wanted: int) -> bytes:
    """Dequeue a pending signal from the set `wanted` and return its `siginfo`; empty if there is none."""
    # The buffer holds the signal set, a zero timeout and room for the siginfo.
    with thread.holding(struct.pack(f"<Q{24 + INFO}x", wanted)) as address:
        if thread.tracee.make("rt_sigtimedwait", address, address + 32, address + 8, 8) <= 0:
            return b""
        return as_known(thread.process, thread.process.read(address + 32, INFO))


def rt_sigtimedwait(
    thread: Thread, wanted_at: int, info_at: int, timeout: int, *_: int
) -> int | None:
    """Answer `rt_sigtimedwait`, with its timeout in virtual time."""
    process = thread.process
    node = node_of(thread)
    wanted = process.signals_at(wanted_at)
    if thread.masks().pending & wanted and (info := _take(thread, wanted)):
        if info_at:
            process.write(info_at, info)
        return info[0]
    if timeout:
        duration = read_time(thread, timeout)
        if thread.expired or not duration:
            return -errno.EAGAIN
        node.sleep(thread, node.time.now + duration)
    thread.awaited = wanted
    thread.name = "signal"
    return None


def signalfd4(thread: Thread, fd: int, mask_at: int, size: int, flags: int = 0, *_: int) -> int:
    """Answer `signalfd4` by creating a simulated signalfd or changing its mask."""
    process = thread.process
    mask = thread.process.signals_at(mask_at)
    mask &= ~(bit(signal.SIGKILL) | bit(signal.SIGSTOP))
    if number(fd) < 0:
        opened = OpenFileDescription(
            Signals(node_of(thread), process, mask), O_RDWR | flags & O_NONBLOCK
        )
        return give(thread, opened, flags)
    known = process.files.get(number(fd))
    if known is None or not isinstance(known.pollable, Signals):
        return -errno.EINVAL
    known.pollable.mask = mask
    known.pollable.tell()
    return number(fd)


def signalfd(thread: Thread, fd: int, mask_at: int, size: int, *_: int) -> int:
    """Emulate the `signalfd` system call for a traced thread."""
    return signalfd4(thread, fd, mask_at, size)


def read_signal(thread: Thread, pollable: Signals) -> bytes:
    """Dequeue a signal for a signalfd and return its `struct signalfd_siginfo`; empty if there is none."""
    if not thread.masks().pending & pollable.mask or not (info := _take(thread, pollable.mask)):
        return b""
    sent, error, code, _, sender, user, status = struct.unpack_from("<7i", info)
    return struct.pack("<3i4I16xi", sent, error, code, sender, user, 0, 0, status).ljust(
        INFO, b"\0"
    )


HANDLERS: dict[str, Handler] = {
    "kill": kill,
    "tgkill": tgkill,
    "tkill": tkill,
    "pause": pause,
    "rt_sigsuspend": rt_sigsuspend,
    "rt_sigtimedwait": rt_sigtimedwait,
    "signalfd": signalfd,
    "signalfd4": signalfd4,
}
