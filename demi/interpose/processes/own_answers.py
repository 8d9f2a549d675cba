"""Calls that a program answers itself, without a stop: mostly those that find nothing.

Programs ask again and again, an epoll before each wait and a stream after each message, and a stop for it
costs more than what they do then.  What such a call gives until the thread stops is known when it goes on,
since nobody else runs.  So it is left in the page that programs share with demi, where machine code in the
program looks it up (`own_answers.S`).

The one insight: the `syscall` instruction has two bytes, and so has a short jump.  It leads to bytes between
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
from demi.interpose.processes.native import NR, NUMBERS, RDI, RIP, SYSCALL_SIZE
from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Open, Process, Thread, mapped

OFF = os.environ.get("DEMI_MACHINE_CODE") == "0"
CODE = bytes.fromhex(
    "3d190100000f84c000000085c00f848500000083f8230f840f0100003dca0000000f840c0100003de80000000f8499"
    "0000003de60000000f84de00000083f82d745683f83d742683f8270f859b01000048b900000000ff6f000048837908"
    "000f84860100008b4118e97001000048b900000000ff6f000048837908000f846901000083791c000f845f01000048"
    "c7c0f6ffffffe9450100004885d20f844a01000048b900000000ff6f000048837908000f84350100003b79140f852c"
    "01000048c7c0f5ffffffe91201000048b900000000ff6f000048837908000f840b0100003b79100f85020100004189"
    "c34489d085c00f84e60000000f88db0000004181fb1901000075094d85c00f85c90000004869c040420f00e9820000"
    "0085f60f85c80000004189c34889d1eb2b4189c34889f9eb2381fe800000000f85ac00000039170f85a40000004c89"
    "d14885c90f84980000004189c383790400757c48690100ca9a3b480341087e6f4889c148c1e920756648b900000000"
    "ff6f0000488379080074554181fbca0000007411483d809698007709480301483b4138eb07480301483b4130733248"
    "ff4928782848890148c74108c7000000488341200231c04181fbca000000750748c7c092ffffffff252400000048ff"
    "41284489d8eb0e48ff490848ff4120ff250d0000000f05ff25050000000000000000"
)
_SYSCALL = CODE.index(b"\x0f\x05")
_ROOM = len(CODE) + 8  # for each `syscall` instruction
_PAGE, _PAGE_SIZE = 0x10000, 8192  # where they are: the lowest address that Linux allows
_MAP = (
    7,
    0x100022,
    -1,
    0,
)  # readable, writable, code; private, without a file, and in the place of nothing
_OFTEN = (
    16  # calls of a process at one place that found nothing: a short one is not worth the change
)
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
_GETPID, _WAIT = NUMBERS["getpid"], NUMBERS["wait4"]
_LEFT, _DESCRIPTORS, _NUMBER = 1, 2, 3  # words of the page
_DESCRIPTOR = 0xFFFFFFFF


class OwnAnswers:
    """What the thread that runs may answer itself.  words: the page.  given: so many calls; 0: none."""

    def __init__(self, words: memoryview) -> None:
        self._words = words
        self.given = 0

    def goes_on(self, node: ProcessNode, thread: Thread, result: int, left: int) -> None:
        """A thread is about to go on behind a call that gave `result`.  left: calls of its turn."""
        process, regs = thread.process, thread.machine.regs
        call, drained = regs[NR], 0
        if call in _POLLS:
            if result >= 0:
                fd = regs[RDI] & _DESCRIPTOR
                process.polled = fd, process.files[fd]
            if not result:
                finds_nothing(node, thread)
        elif call in _READS:
            if result > 0:
                fd = regs[RDI] & _DESCRIPTOR
                if _is_drained(node, process.files.get(fd)):
                    drained = fd
            elif result == -errno.EAGAIN:
                finds_nothing(node, thread)
        elif call == _GETPID or (call == _WAIT and process.childless):
            finds_nothing(node, thread)
        if process.sites and left > 0:
            words = self._words
            words[_DESCRIPTORS] = drained << 32 | quiet_epoll(process)
            words[_NUMBER] = process.childless << 32 | process.number
            words[_LEFT] = self.given = left

    def answered(self) -> int:
        """How many calls it has answered, now that it has stopped."""
        found: int = self.given - self._words[_LEFT]
        self.given = self._words[_LEFT] = 0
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


def finds_nothing(node: ProcessNode, thread: Thread) -> None:
    """A thread is at a call that it could have answered itself: if that is so often, it will.

    It finds nothing, or waits for a time alone.
    """
    process = thread.process
    site = thread.machine.regs[RIP] - SYSCALL_SIZE
    if site in process.sites or process.youth is not None:
        return
    process.found_nothing[site] = often = process.found_nothing.get(site, 0) + 1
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
    parts = mapped(process.pid)
    here = next((one for one in parts if one.first <= site < one.last), None)
    if here is None or not here.inode or "w" in here.rights:
        return
    first, last = max(here.first, site - _REACH), min(here.last, site + _REACH)
    code = process.read(first, last - first)
    for found in _TRAPS.finditer(code):
        yield first + found.start()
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
