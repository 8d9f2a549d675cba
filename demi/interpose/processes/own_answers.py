"""Calls that a program answers itself, without a stop: those that find nothing, short reads and writes.

Programs ask again and again, an epoll before each wait and a stream after each message, and a stop for it
costs more than what they do then.  What such a call gives until the thread stops is known when it goes on,
since nobody else runs.  So it is left in the page that programs share with demi, where machine code in the
program looks it up (`own_answers.S`).  So is a short message that an epoll has just told of; and what the
program writes to a connection that takes it waits in the page.  Both happen first at its next stop.

The `syscall` instruction has two bytes, and so has a short jump.  It leads to bytes between
two functions, which nobody runs, and from there to the code; all other instructions stay as they were, and
so does whoever stands at them.

The functions in `calls` define what these calls give, and answer them wherever somebody looks on, or a step
is interrupted.  With `DEMI_MACHINE_CODE=0` they answer all.  Not here: the page (`clock.py`).
"""

from __future__ import annotations

import errno
import os
import re
import struct
from bisect import bisect_left
from collections.abc import Iterator

from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.calls.transfer import has_read, send
from demi.interpose.processes.clock import ProcessClock
from demi.interpose.processes.native import FIRST_FD, NR, NUMBERS, RIP, SYSCALL_SIZE
from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Open, Process, Thread, mapped
from demi.machine.tcp import OPEN

OFF = os.environ.get("DEMI_MACHINE_CODE") == "0"
CODE = bytes.fromhex(
    "3d190100000f84df01000085c00f849700000083f8010f843301000083f8230f84250200003dca0000000f84220200"
    "003de80000000f84af0100003de60000000f84f401000083f82d745f83f82c0f84e500000083f83d742683f8270f85"
    "a802000048b900000000ff6f000048837908000f84930200008b4118e97d02000048b900000000ff6f000048837908"
    "000f847602000083791c000f846c02000048c7c0f6ffffffe9520200004885d20f845702000085ff0f844f02000048"
    "b900000000ff6f000048837908000f843a0200003b7914750c48c7c0f5ffffffe91b0200003b79400f852002000048"
    "837950000f851502000085c074124585d20f85080200004d85c00f85ff010000448b59444c39da0f82f20100008979"
    "14c741400000000048897158488979604889f7488db180000000e99900000041f7c2bfbfffff0f85c40100004d85c0"
    "0f85bb01000048b900000000ff6f000048837908000f84a6010000448d9f00feffff4183fb400f83950100004c0fa3"
    "59480f838a0100004c8d5aff4981fb000800000f83790100004c8b59504d8d5c13104981fb000800000f8763010000"
    "488b41504c895950488d8401000800004c8b194c891889780889500c4889715848897960488d78104989d34c89d84c"
    "87d9f3a44c89d9488b7158488b7960e91201000048b900000000ff6f000048837908000f840b0100003b79100f8502"
    "0100004189c34489d085c00f84e60000000f88db0000004181fb1901000075094d85c00f85c90000004869c040420f"
    "00e98200000085f60f85c80000004189c34889d1eb2b4189c34889f9eb2381fe800000000f85ac00000039170f85a4"
    "0000004c89d14885c90f84980000004189c383790400757c48690100ca9a3b480341087e6f4889c148c1e920756648"
    "b900000000ff6f0000488379080074554181fbca0000007411483d809698007709480301483b4138eb07480301483b"
    "4130733248ff4928782848890148c74108c7000000488341200231c04181fbca000000750748c7c092ffffffff2525"
    "00000048ff41284489d8eb0e48ff490848ff4120ff250e0000000f05ff2506000000000000000000"
)
_SYSCALL = CODE.index(b"\x0f\x05")
_ROOM = len(CODE) + 8  # for each `syscall` instruction
_PAGE, _PAGE_SIZE = 0x10000, 16384  # where they are: the lowest address that Linux allows
_MAP = (
    7,
    0x100022,
    -1,
    0,
)  # readable, writable, code; private, without a file, and in the place of nothing
_OFTEN = 16  # such calls of a process at one place: a short one is not worth the change
_REACH = 126  # bytes that a short jump goes over, less its own
_CANCELLED = b"\x0f\x05\xc3"
"""So end the functions in which musl, and glibc from 2.41 on, look for threads that are to be cancelled."""
_JUMP = 7  # bytes of one to an address of four
_TRAPS = re.compile(rb"\xcc{%d,}" % _JUMP)  # Go and LLVM fill with them
_NOTHING = re.compile(
    rb"(?:\x66*\x2e?\x0f\x1f\x84\x00{5}|\x0f\x1f\x80\x00{4}|\x66?\x0f\x1f\x44\x00\x00"
    rb"|\x0f\x1f\x40\x00|\x0f\x1f\x00|\x66?\x90)*"
)  # and GCC with instructions that do nothing
_ALIGNED = 16  # where functions of GCC begin
_SEGMENT = struct.Struct("<IIQQQQQQ")
_LOADED, _TABLE = 1, 0x6474E550  # kinds of segments: PT_LOAD, PT_GNU_EH_FRAME
_OFFSETS = b"\x01\x1b\x03\x3b"  # the table has pairs of four bytes, as all have

_POLLS = frozenset({NUMBERS["epoll_wait"], NUMBERS["epoll_pwait"]})
_READS = frozenset({NUMBERS["read"], NUMBERS["recvfrom"]})
_WRITES = frozenset({NUMBERS["write"], NUMBERS["sendto"]})
_GETPID, _WAIT = NUMBERS["getpid"], NUMBERS["wait4"]
_CALL = struct.Struct("<112xI4xQQ")  # of the registers: the first argument, the call, the address
_KNOWN = struct.Struct("<Q4I")  # what the page has from its second word on
_LEFT, _READABLE, _WRITABLE, _USED = 1, 8, 9, 10  # words of the page
_UNREAD, _WRITTEN = 128, 2048  # bytes of the page where these begin; the second goes to its end
_WRITE = struct.Struct("<QII")  # before what was written: when, where, how much
_STREAMS = 4  # connections that a process wrote to last, behind what came or went at a descriptor
_DESCRIPTOR = 0xFFFFFFFF


class OwnAnswers:
    """What the thread that runs may answer itself.

    given: so many calls; 0: none.  source: the descriptor at which something came or went last in this step.
    """

    def __init__(self, clock: ProcessClock) -> None:
        self._page, self._words = clock.page, clock.words
        self._unread: Open | None = None  # whose bytes are in the page
        self.given, self.source = 0, -1

    def goes_on(self, node: ProcessNode, thread: Thread, result: int, left: int) -> None:
        """A thread is about to go on behind a call that gave `result`.  left: calls of its turn."""
        process = thread.process
        fd, call, site = _CALL.unpack_from(thread.machine.regs)
        drained = source = 0
        if call in _POLLS:
            if result >= 0:
                process.polled = fd, (opened := process.files[fd])
                source = opened.thing.told.fd if result else 0
            own = not result
        elif call in _READS:
            source = fd if result > 0 else 0
            if source and _is_drained(node, process.files.get(fd)):
                drained = fd
            own = drained > 0 or result == -errno.EAGAIN
        elif call in _WRITES:
            own = 0 < result < _WRITTEN and _notes_write(process, fd, self.source)
            source = fd if own else 0
        else:
            own = call == _GETPID or (call == _WAIT and process.childless)
        if own and site >= _PAGE + _PAGE_SIZE:
            could_answer(node, thread)
        if source:
            self.source = source
        if process.sites and left > 0:
            self.given, quiet = left, quiet_epoll(process)
            _KNOWN.pack_into(self._page, 8, left, quiet, drained, process.number, process.childless)
            if source in process.written:
                self._words[_WRITABLE] = _writable(process, source)
            if source and call in _POLLS:
                self._leave_unread(process, source)

    def _leave_unread(self, process: Process, fd: int) -> None:
        """Put into the page what has come, if a read gets all of it, and the next one nothing."""
        opened = process.files.get(fd)
        if opened is None or opened.waits or not isinstance(end := opened.thing, NodeSocket):
            return
        size = len(end.buffer)
        if not 0 < size <= _WRITTEN - _UNREAD or end.first or end.credit <= 0:
            return
        if end.state in OPEN and not (end.finished or end.error or end.shut):
            self._page[_UNREAD : _UNREAD + size] = end.buffer
            self._words[_READABLE] = size << 32 | fd
            self._unread = opened

    def answered(self, thread: Thread) -> int:
        """How many calls it has answered, now that it has stopped.  Its reads and writes happen now."""
        words = self._words
        found: int = self.given - words[_LEFT]
        self.given = words[_LEFT] = words[_WRITABLE] = 0
        if self._unread is not None:
            opened, self._unread = self._unread, None
            if not words[_READABLE] & _DESCRIPTOR:
                has_read(thread, opened)
            words[_READABLE] = 0
        if words[_USED]:
            self._write(thread)
        return found

    def _write(self, thread: Thread) -> None:
        """Send what waits in the page, each at its time."""
        page, words = self._page, self._words
        at, end, now = _WRITTEN, _WRITTEN + words[_USED], words[0]
        words[_USED] = 0
        while at < end:
            words[0], fd, size = _WRITE.unpack_from(page, at)
            at += _WRITE.size + size
            sent = send(thread, thread.process.files[fd], page[at - size : at], 0)
            assert sent == size
            thread.moved = 0
        words[0] = now

    def forget(self) -> None:
        """A run begins; the last one may have been cut off while a thread ran."""
        self.given, self._unread = 0, None
        self._page[8:_UNREAD] = bytes(_UNREAD - 8)


def _notes_write(process: Process, fd: int, source: int) -> bool:
    """It has written to a descriptor.  Is that a connection to another node?  Then it may do so again."""
    opened = process.files.get(fd)
    if opened is None or not isinstance(opened.thing, NodeSocket) or not opened.thing.joined:
        return False
    if not FIRST_FD <= fd < FIRST_FD + 64:
        return False
    written = process.written.setdefault(source, {})
    written[fd] = opened
    if len(written) > _STREAMS:
        del written[next(iter(written))]
    return True


def _writable(process: Process, source: int) -> int:
    """A bit for each connection that it wrote to behind this descriptor, if it has room for the page."""
    found, files = 0, process.files
    for fd, opened in process.written[source].items():
        end = opened.thing
        takes = end.state in OPEN and not (end.error or end.shut) and end.room >= _WRITTEN
        if takes and files.get(fd) is opened:
            found |= 1 << fd - FIRST_FD
    return found


def quiet_epoll(process: Process) -> int:
    """The descriptor of the epoll that it asked last, if it still is one, and has nothing to tell; else 0."""
    if process.polled is None:
        return 0
    fd, opened = process.polled
    return 0 if opened.thing.changes or process.files.get(fd) is not opened else fd


def _is_drained(node: ProcessNode, opened: Open | None) -> bool:
    """Would the next read find nothing, and change nothing?"""
    if opened is None or opened.waits or not isinstance(opened.thing, NodeSocket):
        return False
    thing = opened.thing
    return (
        not thing.error
        and thing.serving in ("", node.serving)
        and thing.recv(1, True) == -errno.EAGAIN
    )


def could_answer(node: ProcessNode, thread: Thread) -> None:
    """A thread is at a call that it could have answered itself: if that is so often, it will."""
    process = thread.process
    site = thread.machine.regs[RIP] - SYSCALL_SIZE
    if site in process.sites or process.youth is not None:
        return
    process.answerable[site] = often = process.answerable.get(site, 0) + 1
    if often == _OFTEN and process.clocks and node.debugger is None and not OFF:
        _lead_there(thread, site)


def _lead_there(thread: Thread, site: int) -> None:
    """Change the instruction there, if there is room for it."""
    process = thread.process
    if process.read(site, 3) == _CANCELLED and thread.machine.regs[NR] != _GETPID:
        return
    used = sum(one < _PAGE + _PAGE_SIZE for one in process.sites)
    free = next(_free(process, site), None)
    if free is None or (used + 1) * _ROOM > _PAGE_SIZE:
        return
    if not used and thread.machine.make("mmap", _PAGE, _PAGE_SIZE, *_MAP) != _PAGE:
        return
    at = _PAGE + used * _ROOM
    process.write(at, CODE + struct.pack("<Q", site + SYSCALL_SIZE))
    process.write(free, b"\xb9" + struct.pack("<I", at) + b"\xff\xe1")  # to the address in rcx
    process.write(site, b"\xeb" + struct.pack("<b", free - site - SYSCALL_SIZE))
    process.sites[at + _SYSCALL] = process.sites[site] = site


def _free(process: Process, site: int) -> Iterator[int]:
    """Addresses near an instruction where nobody runs what is there."""
    parts = mapped(process.pid, " r-x")
    here = next((one for one in parts if one.first <= site < one.last), None)
    if here is None or not here.inode or "w" in here.rights:
        return
    first, last = max(here.first, site - _REACH), min(here.last, site + _REACH)
    code = process.read(first, last - first)
    for found in _TRAPS.finditer(code):
        yield first + found.start()
    parts = mapped(process.pid, f" {here.inode} ")
    start = next(one.first for one in parts if one.inode == here.inode)
    for end in _function_ends(process, start, first, last - _JUMP):
        size = -end % _ALIGNED
        if size >= _JUMP and _NOTHING.fullmatch(code, end - first, end - first + size):
            yield end


def _function_ends(process: Process, start: int, first: int, last: int) -> Iterator[int]:
    """Where functions end between two addresses.  start: of the program or library that has them.

    It has a sorted table of all functions, for exceptions.  Source: Linux Standard Base, ".eh_frame_hdr".
    """
    headers, count = process.word(start + 32), process.word(start + 56) & 0xFFFF
    table, moved = 0, start
    for kind, _, offset, address, *_ in _SEGMENT.iter_unpack(
        process.read(start + headers, _SEGMENT.size * count)
    ):
        if kind == _LOADED and not offset:
            moved = start - address
        elif kind == _TABLE:
            table = address
    if not table or process.read(table + moved, 4) != _OFFSETS:
        return
    table += moved
    pairs = memoryview(process.read(table + 12, 8 * process.word(table + 8))).cast("i")
    for at in range(max(0, bisect_left(pairs[::2], first - table) - 1), len(pairs) // 2):
        function, told = pairs[2 * at], pairs[2 * at + 1]
        end = table + function + process.word(table + told + 12)
        if function > last - table:
            return
        if first <= end <= last:
            yield end
