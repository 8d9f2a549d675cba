"""Let a process answer its most frequent system calls itself, without a ptrace stop.

Programs poll constantly, and a stop costs more than the work in between. While a thread runs nothing
else does, so the results of such calls are known when it resumes. demi leaves them in the shared page,
where injected machine code (`syscall_buffer.S`) looks them up. The page also holds a short incoming
message, and buffers the thread's writes, output, socket options, timer settings, wake-ups of another
thread and registrations with epoll, which take effect at its next stop. Calls on real files go straight to
the kernel.

A call site that is used often is patched with a jump to that code; see the processor's `call_sites.py`.

The ordinary handlers in `syscalls` define the results of these calls. They still answer them under a
debugger, in an interrupted step, and with `DEMI_WITHOUT=answers`.
"""

from __future__ import annotations

import errno
import re
import struct
from bisect import bisect_left
from collections.abc import Iterator
from functools import lru_cache, partial
from typing import Any

from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes import fast_paths
from demi.interpose.processes.kernel.clock import ProcessClock
from demi.interpose.processes.kernel.node import ProcessNode, ProcessOutput, ProcessTimer
from demi.interpose.processes.kernel.process import (
    Mapping,
    OpenFileDescription,
    Process,
    Thread,
    mapped,
)
from demi.interpose.processes.syscalls.basic import PASS, node_of
from demi.interpose.processes.syscalls.descriptors import set_timer
from demi.interpose.processes.syscalls.pipes import NodePipe
from demi.interpose.processes.syscalls.readiness import Epoll
from demi.interpose.processes.syscalls.stops import wake_futex
from demi.interpose.processes.syscalls.transfer import has_read, has_written
from demi.interpose.processes.tracer import shared_page
from demi.interpose.processes.tracer.processor import (
    CALL_SITE,
    call_sites,
    instructions,
    machine_code,
)
from demi.interpose.processes.tracer.shared_page import OWN_CODE, OWN_CODE_SIZE, OWN_ROOM
from demi.linux.calls import NUMBERS, numbers_of
from demi.linux.constants import (
    EPOLL_CTL_ADD,
    EPOLL_CTL_DEL,
    FUTEX_WAKE_PRIVATE,
    MAP_ANONYMOUS,
    MAP_FIXED_NOREPLACE,
    MAP_PRIVATE,
    O_NONBLOCK,
    PROT_EXEC,
    PROT_READ,
    PROT_WRITE,
    TCGETS,
)
from demi.machine.tcp import OPEN

OFF = fast_paths.is_off(fast_paths.ANSWERS)
_MAP = PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE, -1, 0
"""The last four arguments of the `mmap` for that code."""
_CALLS_BEFORE_PATCH = 16  # A site is patched after so many calls; fewer are not worth it.
_C_LIBRARY = re.compile(r"/lib(c|pthread)[-.][^/]*$")
_SEGMENT = struct.Struct("<IIQQQQQQ")
_PT_LOAD = 1
_PT_GNU_EH_FRAME = 0x6474E550
_OFFSETS = b"\x01\x1b\x03\x3b"  # the usual header of that table, with pairs of 32-bit offsets

_POLLS = numbers_of("epoll_wait", "epoll_pwait")
_READS = numbers_of("read", "recvfrom")
_WRITES = numbers_of("write", "writev", "sendto")
_SYNCS = numbers_of("fsync", "fdatasync")
_SETS_TIMER = NUMBERS["timerfd_settime"]
_WATCHES = NUMBERS["epoll_ctl"]
_IOCTL = NUMBERS["ioctl"]
_KEEPS_SOURCE = _SYNCS | {NUMBERS["accept"], NUMBERS["accept4"], _SETS_TIMER}
"""The calls after which a program is likely to go on with the descriptor that it used before."""
_SETS = NUMBERS["setsockopt"]
_PREPARES = frozenset({_SETS, NUMBERS["getsockname"]})
_POLLS_LIST = numbers_of("poll", "ppoll")
_CONNECT = NUMBERS["connect"]
_GETS = NUMBERS["getsockopt"]
_ACCEPTS = numbers_of("accept", "accept4")
_BEFORE_WATCH = _ACCEPTS | {_CONNECT, _GETS}
"""The calls after which an event loop is likely to register their socket with epoll, or to remove it."""
_FUTEX = NUMBERS["futex"]
ON_FILES = numbers_of("read", "write", "readv", "writev", "close", "lseek", "ioctl")
"""The file calls that a process may pass to the kernel itself, without a stop."""
_NEVER_INTERRUPTED = numbers_of("close", "lseek")
PASSED = ON_FILES | numbers_of("open", "openat", "unlinkat", "mkdirat", "renameat")
"""The calls for the kernel that change nothing in the page, so that it may be filled before they are made."""
_GET_IDS = numbers_of("getpid", "gettid")
_WAIT = NUMBERS["wait4"]
_KNOWN = struct.Struct("<Q4I")  # the page from `CALLS_LEFT` to `CHILDLESS`
# The indices of words of the page.
_LEFT = shared_page.CALLS_LEFT // 8
_READABLE = shared_page.READABLE // 8
_WRITABLE = shared_page.WRITABLE // 8
_USED = shared_page.USED // 8
_FILES = shared_page.FILES // 8
_THREAD_ID = shared_page.THREAD_ID // 8
_WAITER = shared_page.WAITER // 8
_PIPES = shared_page.PIPES // 8
_FREE_SYNCS = shared_page.FREE_SYNCS // 8
_CONTROL = shared_page.CONTROL // 8
_HAS_SETTING = shared_page.SETTING // 8
_NO_SOCKETS = 1 << 8 * (shared_page.NO_SOCKETS - shared_page.FREE_SYNCS)  # They share a word.
_UNREAD = shared_page.UNREAD
_WRITTEN = shared_page.WRITTEN
_SETTING_AT = shared_page.SETTING
_KINDS = struct.Struct("<4Q")  # the page from `SIMULATED` to `TIMER`
_KINDS_PART = slice(shared_page.SIMULATED, shared_page.SIMULATED + _KINDS.size)
_SETTING = struct.Struct("<8x2Q4q")  # the time, the flags and the `itimerspec` of a timer
_PER_RESUME = slice(shared_page.SIMULATED, _SETTING_AT + 8)
_CLEARED = bytes(_PER_RESUME.stop - _PER_RESUME.start)
_WRITE = struct.Struct("<QII")  # the header of a buffered write: time, descriptor and size
_OPTION = struct.Struct("<4sHH")  # replaces the time for a socket option: value, level and name
_STREAMS = 4  # the connections that `Process.written` keeps for each descriptor
_BITS = 64  # the descriptors that fit in the bit mask of writable ones
_OUTPUTS = 1, 2
_STREAM_TYPES = NodeSocket, NodePipe
NONE_YET = -1  # the value of `source` before any data has moved in a step


class SyscallBuffer:
    """The memory shared with traced processes, from which injected code answers frequent system calls
    without a ptrace stop, and in which it buffers writes.

    Attributes:
        given: How many calls it was allowed to answer; 0 for none.
        source: The descriptor on which data last arrived or left in this step.
    """

    def __init__(self, clock: ProcessClock) -> None:
        self._page = clock.page
        self._words = clock.words
        # The connection or pipe whose unread data is in the page.
        self._unread: OpenFileDescription | None = None
        self._unread_size = 0
        self._control = 0, 0, 0  # the `epoll_ctl` that may be buffered: epoll, operation and socket
        self.given = 0
        self.source = NONE_YET

    def prepare_resume(  # noqa: PLR0912 - one branch for each kind of call
        self, node: ProcessNode, thread: Thread, result: int, left: int
    ) -> int:
        """Fill the page for a thread that resumes after a call returned `result`; it may make
        `left` calls. Return the result, which is no longer `PASS` if the call had to be made first.
        """
        process = thread.process
        fd, call, site = CALL_SITE.unpack_from(thread.tracee.regs)
        source = 0
        if call in _POLLS:
            if result >= 0:
                process.polled = fd, (opened := process.files[fd])
                source = opened.pollable.told.fd if result else 0
            own = not result
        elif call in ON_FILES and fd not in process.files:
            own = fd in process.low
            source = max(self.source, 0)
            if own and not process.sites:
                own = False
                result = _begin_with_files(node, thread, result)
        elif call in _READS:
            source = fd if result > 0 else 0
            own = result == -errno.EAGAIN or (result > 0 and _is_polled(process.files.get(fd)))
        elif call in _WRITES:
            own = 0 < result < _WRITTEN and _note_write(process, fd, self.source)
            source = fd if own else max(self.source, 0)  # A log line often precedes a reply.
            own = own or (result > 0 and _note_local_write(thread, fd))
        elif call in _PREPARES:
            source = fd
            own = call == _SETS
        elif call in _POLLS_LIST:
            source = process.last_ready if result == 1 else 0
            own = False
        else:
            source = max(self.source, 0) if call in _KEEPS_SOURCE else 0
            own = _note_other_call(node, thread, call, fd, result)
        if own and site >= OWN_CODE + OWN_CODE_SIZE:
            could_answer(node, thread)
        if source:
            self.source = source
        if process.sites and left > 0:
            self._publish(node, thread, source, left)
            if call in _BEFORE_WATCH and process.polled is not None and not process.has_agent:
                self._publish_control(process, *process.polled, result if call in _ACCEPTS else fd)
        return result

    def _publish_control(
        self, process: Process, epoll: int, polled: OpenFileDescription, fd: int
    ) -> None:
        """Put into the page whether a socket can be added to the process's epoll instance, or removed."""
        opened = process.files.get(fd)
        known = polled.pollable.interests.get(fd)
        if opened is None or fd >= _BITS or process.files.get(epoll) is not polled:
            return
        if known is None or known.pollable is opened.pollable:
            operation = EPOLL_CTL_ADD if known is None else EPOLL_CTL_DEL
            self._control = (epoll, operation, fd)
            self._words[_CONTROL] = epoll << 32 | fd << 16 | operation

    def _publish(self, node: ProcessNode, thread: Thread, source: int, left: int) -> None:
        """Put into the page all that is known about the next calls of a thread."""
        process = thread.process
        words = self._words
        page = self._page
        self.given = left
        words[_FILES], words[_WRITABLE], page[_KINDS_PART] = process.masks or _find_masks(
            node, process
        )
        words[_THREAD_ID] = thread.number
        if not process.has_agent:  # An agent must see at once that another thread has become ready.
            if len(node.futexes.get((process.pid, process.last_futex), ())) == 1:
                words[_WAITER] = process.last_futex
            if thread.piped and _pipe_has_room(process.files.get(thread.piped)):
                words[_PIPES] = 1 << thread.piped
        if not (node.saves_syncs or node.disk_fails or node.syncs_to_watch or node.has_slow_disk):
            words[_FREE_SYNCS] = 1
        drained = self._publish_descriptor(node, process, source) if source else 0
        quiet = quiet_epoll(process)
        _KNOWN.pack_into(
            page, shared_page.CALLS_LEFT, left, quiet, drained, process.number, process.childless
        )

    def _publish_descriptor(self, node: ProcessNode, process: Process, fd: int) -> int:
        """Put into the page what a descriptor has to read and which descriptors may be written.

        Returns the descriptor if a read on it would find nothing and change nothing, else 0.
        """
        writable = _writable_mask(process, fd) if fd in process.written else 0
        known = process.files.get(fd)
        drained = 0
        unread: bytes | bytearray = b""
        end = known and known.pollable
        if known is not None and isinstance(end, NodeSocket) and _has_room(end):
            if end.joined and fd < _BITS:
                writable |= 1 << fd
            if known.flags & O_NONBLOCK and not end.finished:
                if not end.buffer:
                    drained = fd if end.serving in ("", node.serving) else 0
                elif not end.first and end.credit > 0:
                    unread = end.buffer
        elif known is not None and type(end) is NodePipe and end.reads and not known.waits:
            pages = end.pipe.filled
            self._words[_FREE_SYNCS] |= _NO_SOCKETS
            if len(pages) < 2 and end.pipe.has(writes=True):
                drained, unread = (0, pages[0][end.pipe.taken :]) if pages else (fd, b"")
        if 0 < (size := len(unread)) <= _WRITTEN - _UNREAD:
            self._page[_WRITTEN - size : _WRITTEN] = unread
            self._words[_READABLE] = size << 32 | fd
            self._unread = known
            self._unread_size = size
        if node.on_send is None:  # Otherwise someone wants to see the stack of each write.
            self._words[_WRITABLE] |= writable
        return drained

    def answered(self, thread: Thread) -> int:
        """Apply the calls that a stopped thread answered itself, and return their number."""
        words = self._words
        found: int = self.given - words[_LEFT]
        self.given = words[_LEFT] = words[_WRITABLE] = words[_FILES] = words[_WAITER] = 0
        words[_CONTROL] = 0
        if words[_HAS_SETTING]:
            now, flags, *setting = _SETTING.unpack_from(self._page, _SETTING_AT)
            set_timer(thread.process.files[thread.process.timer].pollable, now, flags, setting)
        self._page[_PER_RESUME] = _CLEARED
        if self._unread is not None:
            opened = self._unread
            self._unread = None
            if size := self._unread_size - (words[_READABLE] >> 32):
                has_read(thread, opened, size)
            words[_READABLE] = 0
        if words[_USED]:
            self.write(thread)
        return found

    def may_write(self, process: Process | None) -> None:
        """Let a process buffer writes to the connections that it wrote to in earlier steps before any
        other I/O. With None, let no writes be buffered.
        """
        self._words[_WRITABLE] = (
            _writable_mask(process, NONE_YET) if process and NONE_YET in process.written else 0
        )

    def write(self, thread: Thread) -> None:
        """Send the writes buffered in the page, each at its own virtual time, and apply buffered options."""
        page = self._page
        words = self._words
        offset = _WRITTEN
        end = _WRITTEN + words[_USED]
        now = words[0]
        words[_USED] = 0
        while offset < end:
            when, fd, size = _WRITE.unpack_from(page, offset)
            opened: Any = thread.process.files.get(fd)
            if fd == shared_page.WAKE:
                wake_futex(node_of(thread), (thread.process.pid, when), 1)
            elif fd == shared_page.WATCH:
                self._apply_control(thread.process, size, when)
                size = 0
            elif size:
                words[0] = when
                has_written(
                    thread, opened, page[offset + _WRITE.size : offset + _WRITE.size + size]
                )
            else:
                value, level, option = _OPTION.unpack_from(page, offset)
                opened.options[level, option] = value
            offset += _WRITE.size + size
        words[0] = now

    def _apply_control(self, process: Process, events: int, data: int) -> None:
        """Carry out the `epoll_ctl` that a thread has buffered."""
        epoll, operation, fd = self._control
        if operation == EPOLL_CTL_ADD:
            process.files[epoll].pollable.register(fd, process.files[fd].pollable, events, data)
        else:
            process.files[epoll].pollable.drop(fd)

    def forget(self) -> None:
        """Clear the page for a new run; the last one may have been cut off while a thread was running."""
        self.given = 0
        self._unread = None
        self._page[shared_page.CALLS_LEFT : _UNREAD] = bytes(_UNREAD - shared_page.CALLS_LEFT)


def is_answering(thread: Thread) -> bool:
    """Return whether a signal has stopped a thread in the middle of the injected code."""
    return thread.tracee.pc < OWN_CODE + OWN_CODE_SIZE


def _find_masks(node: ProcessNode, process: Process) -> tuple[int, int, bytes]:
    """Return bit masks of a process's trapped descriptors that are not simulated and of its output, and
    the part of the page that gives the kinds of its descriptors.
    """
    simulated = outputs = epolls = timer = 0
    for fd, opened in process.files.items():
        if fd < _BITS:
            simulated |= 1 << fd
            kind = type(opened.pollable)
            if kind is Epoll:
                epolls |= 1 << fd
            elif kind is ProcessTimer and fd == process.timer:
                timer = fd
            # A printed message could arrive at the node itself, and so change what other calls return.
            elif kind is ProcessOutput and fd in _OUTPUTS and not node.speaks_maelstrom:
                outputs |= 1 << fd
    real = ~simulated & (1 << _BITS) - 1
    kinds = _KINDS.pack(simulated, real, epolls, timer)
    process.masks = _mask_of(frozenset(process.low - process.synchronous)) & real, outputs, kinds
    return process.masks


@lru_cache(16)
def _mask_of(descriptors: frozenset[int]) -> int:
    return sum(1 << fd for fd in descriptors)


def _begin_with_files(node: ProcessNode, thread: Thread, result: int) -> int:
    """Count a call on a real file of a process without injected code, and return the call's result.

    The first patch injects an `mmap`, which would displace the call, so the kernel makes that beforehand.
    """
    process = thread.process
    tracee = thread.tracee
    if tracee.number not in _NEVER_INTERRUPTED or result != PASS:
        return result
    if process.answerable.get(tracee.call_site) == _CALLS_BEFORE_PATCH - 1:
        result = tracee.perform()
    could_answer(node, thread)
    return result


def _note_other_call(node: ProcessNode, thread: Thread, call: int, fd: int, result: int) -> bool:
    """Return whether the injected code could answer a call like this one, which moves no data."""
    process = thread.process
    argument = thread.tracee.argument(1)
    if call == _FUTEX:
        return bool(argument == FUTEX_WAKE_PRIVATE and result == 1)
    if call == _SETS_TIMER:
        if fd != process.timer:
            process.timer = fd
            process.masks = None
        return True
    if call in _SYNCS:
        return not node.saves_syncs
    if call == _WATCHES:
        return result == -errno.EPERM or (not result and argument in (EPOLL_CTL_ADD, EPOLL_CTL_DEL))
    if call == _IOCTL:
        return bool(argument == TCGETS and result != PASS)
    return call in _GET_IDS or (call == _WAIT and process.childless)


def _note_local_write(thread: Thread, fd: int) -> bool:
    """Remember the pipe that a thread has written to last; return whether such writes can be buffered."""
    process = thread.process
    opened = process.files.get(fd)
    if opened is not None and type(opened.pollable) is NodePipe and 0 < fd < _BITS:
        thread.piped = fd
        return True
    return fd in _OUTPUTS and bool(
        process.sites
    )  # A program that only prints is not worth a patch.


def _pipe_has_room(opened: OpenFileDescription | None) -> bool:
    """Return whether an open file is a pipe with a reader, and room for everything that fits in the page."""
    if opened is None or type(end := opened.pollable) is not NodePipe or not end.writes:
        return False
    return len(end.pipe.filled) < end.pipe.pages and end.pipe.has(writes=False)


def _note_write(process: Process, fd: int, source: int) -> bool:
    """Remember that a process wrote to `fd` after I/O on the descriptor `source`, so that such writes can
    be buffered in future. Return whether `fd` is a network connection that qualifies for buffering.
    """
    opened = process.files.get(fd)
    if opened is None or not isinstance(opened.pollable, NodeSocket) or not opened.pollable.joined:
        return False
    if fd >= _BITS:
        return False
    if fd == source:
        return True
    written = process.written.setdefault(source, {})
    written[fd] = opened
    if len(written) > _STREAMS:
        del written[next(iter(written))]
    return True


def _writable_mask(process: Process, source: int) -> int:
    """Return a bit mask of the descriptors whose writes may be buffered after I/O on the descriptor
    `source`: the connections that were written at that point before and still have room.
    """
    found = 0
    for fd, opened in process.written[source].items():
        if _has_room(opened.pollable) and process.files.get(fd) is opened:
            found |= 1 << fd
    return found


def _has_room(end: NodeSocket) -> bool:
    """Return whether a connection is open and has room for everything that fits in the page."""
    return end.state in OPEN and not (end.error or end.shut) and end.room >= _WRITTEN


def quiet_epoll(process: Process) -> int:
    """Return the epoll descriptor that a process last polled if it has no events to report, else 0."""
    if process.polled is None:
        return 0
    fd, opened = process.polled
    return 0 if opened.pollable.changes or process.files.get(fd) is not opened else fd


def _is_polled(opened: OpenFileDescription | None) -> bool:
    """Return whether an open file is a non-blocking connection or pipe."""
    return opened is not None and not opened.waits and isinstance(opened.pollable, _STREAM_TYPES)


def could_answer(node: ProcessNode, thread: Thread) -> None:
    """Count a trapped system call that injected code could have answered without a ptrace stop, and patch
    its call site to use that code once this has happened often.
    """
    process = thread.process
    site = thread.tracee.call_site
    if site in process.sites or process.startup is not None:
        return
    process.answerable[site] = often = process.answerable.get(site, 0) + 1
    is_debugged = node.debugger is not None or node.debug_setup is not None
    if often == _CALLS_BEFORE_PATCH and process.clocks and not is_debugged and not OFF:
        _patch_site(thread, site)


def _patch_site(thread: Thread, site: int) -> None:
    """Lead the `syscall` instruction at `site` to the injected code, if there is room for a jump."""
    process = thread.process
    call = thread.tracee.number
    if site in process.loader:  # The injected code would count its calls toward the turn.
        return
    used = sum(site < OWN_CODE + OWN_CODE_SIZE for site in process.sites)
    parts = mapped(process.pid, " r-x")
    here = next((part for part in parts if part.first <= site < part.last), None)
    if here is None or not here.inode or (used + 1) * OWN_ROOM > OWN_CODE_SIZE:
        return
    address = OWN_CODE + used * OWN_ROOM
    code, entries = machine_code.load("syscall_buffer")
    entry = address + entries["entry"]
    find_padding = partial(_find_padding, process, here, site)
    ending = process.read(site, len(call_sites.CANCELLABLE))
    if ending == call_sites.CANCELLABLE and call not in _GET_IDS:
        asks = address + entries["syscall"]
        free = address + len(code) + 8
        changes = call_sites.plan_cancellable_jump(
            site, entry, find_padding, process.read, asks, free
        )
    else:
        changes = call_sites.plan_short_jump(site, entry, find_padding)
        if not changes and _C_LIBRARY.search(here.path):
            changes = call_sites.plan_long_jump(site, entry, find_padding, call, process.read)
    if not changes:
        return
    if not used and thread.tracee.make("mmap", OWN_CODE, OWN_CODE_SIZE, *_MAP) != OWN_CODE:
        return
    process.write(address, code + struct.pack("<Q", site + instructions.SYSCALL_SIZE))
    for place, patch in changes.items():
        process.write(place, patch)
    process.sites[address + entries["syscall"]] = process.sites[site] = site


def _find_padding(
    process: Process, here: Mapping, site: int, reach: int, needed: int
) -> Iterator[int]:
    """Yield the addresses of unused padding of `needed` bytes, at most `reach` bytes from an instruction."""
    first = max(here.first, site - reach)
    last = min(here.last, site + reach)
    code = process.read(first, last - first)
    for offset in call_sites.find_trap_padding(code, needed):
        yield first + offset
    parts = mapped(process.pid, f" {here.inode} ")
    start = next(part.first for part in parts if part.inode == here.inode)
    for end in _function_ends(process, start, first, last - needed):
        if call_sites.is_padded(code, first, end, needed):
            yield end


def _function_ends(process: Process, start: int, first: int, last: int) -> Iterator[int]:
    """Yield the end addresses of functions between `first` and `last` in the ELF image at `start`.

    They are read from the sorted unwind table (Linux Standard Base, ".eh_frame_hdr").
    """
    headers = process.word(start + 32)
    count = process.word(start + 56) & 0xFFFF
    table = 0
    moved = start
    for kind, _, offset, address, *_ in _SEGMENT.iter_unpack(
        process.read(start + headers, _SEGMENT.size * count)
    ):
        if kind == _PT_LOAD and not offset:
            moved = start - address
        elif kind == _PT_GNU_EH_FRAME:
            table = address
    if not table or process.read(table + moved, 4) != _OFFSETS:
        return
    table += moved
    pairs = memoryview(process.read(table + 12, 8 * process.word(table + 8))).cast("i")
    for index in range(max(0, bisect_left(pairs[::2], first - table) - 1), len(pairs) // 2):
        function = pairs[2 * index]
        told = pairs[2 * index + 1]
        end = table + function + process.word(table + told + 12)
        if function > last - table:
            return
        if first <= end <= last:
            yield end
