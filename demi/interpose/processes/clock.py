"""The clock of intercepted programs: virtual time in a page that all of them read.

Programs look at the clock more often than they do anything else, through functions that the
kernel maps into each of them (the vdso); so those functions are written over in the stopped process with code
that reads the page, and a look costs nanoseconds instead of a switch to us and back.

A look adds `LOOK` nanoseconds, as a trapped one does.  Where the page cannot be mapped (a program started by
another one that closed all descriptors) the vdso is hidden (`launch.py`), and looks are trapped.

Not here: when time passes (`__init__.py`), timeouts and the clocks' differences (`node.py`).
"""

from __future__ import annotations

import ctypes
import mmap
import os
import struct
from functools import cache
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from demi.interpose.processes.ptrace import (
    NR,
    NUMBERS,
    R8,
    R9,
    R10,
    RAX,
    RDI,
    RDX,
    RIP,
    RSI,
    SKIPPED,
    Registers,
    libc,
    signed,
)

CLOCK_READ_COST_NS = 100  # nanoseconds
PAGE_FD = 511  # where a program inherits the page: the last descriptor that it may have
CLOCKS = 16
_AT = 0x6FFF_0000_0000  # where it is mapped: the code below names it
_MMAP, _SHARED_FIXED, _READ_WRITE = 9, 0x11, 3
_AUXV_VDSO = 33
_DYNAMIC, _STRINGS, _SYMBOLS = 2, 5, 6

_CODE = bytes.fromhex(
    "83e70f488d15a6000000488b04fae8710000004889064889560831c0c3"  # clock_gettime
    "4885ff741e488b0587000000e85600000048890789d031d2b9e8030000f7f14889470831c0c3"  # gettimeofday
    "488b0566000000e8350000004885ff7403488907c3"  # time
    "31c04885ff740289074885f674028906c3"  # getcpu
    "31c04885f6740b48890648c7460801000000c3"  # clock_getres
    "48c7c0daffffffc3"  # getrandom: there is none here, so that the call is made
    "ba6400000048b900000000ff6f0000f0480fc111488d44106431d2b900ca9a3b48f7f1c3"  # a look
    "0f05660f1f440000"  # a system call, for us
)  # behind it: what each clock shows at virtual time 0, in nanoseconds
LOOKS = {"clock_gettime": 228, "gettimeofday": 96, "time": 201}
"""Functions that tell the time, by the numbers of their system calls."""
_ENTRIES = {"clock_gettime": 0, "gettimeofday": 29, "time": 67, "getcpu": 88, "clock_getres": 105,
            "getrandom": 124}  # fmt: skip
_CALL = 168
_JUMP = 8  # bytes of each function that lead to its code
_TRAPPED = b"\x0f\x05\xc3"  # a system call, and back
_CLOSED_BY_EXEC = 1


class ProcessClock:
    """Virtual time since the run began, in nanoseconds: one for all nodes, in a page that programs may
    share.

    descriptor: of the page.  page, words: it, in bytes and in words; behind the time is what
    `own_answers.py` leaves there.
    """

    __slots__ = ("_now", "address", "descriptor", "page", "words")

    def __init__(self) -> None:
        # not by `os`, which lacks it in Pythons that were built for old systems, as conda-forge's are
        self.descriptor = libc().syscall(NUMBERS["memfd_create"], b"clock", _CLOSED_BY_EXEC)
        os.ftruncate(self.descriptor, mmap.PAGESIZE)
        self.page = mmap.mmap(self.descriptor, mmap.PAGESIZE)
        self.words = memoryview(self.page).cast("Q")
        self.address = ctypes.addressof(ctypes.c_char.from_buffer(self.page))
        self._now = ctypes.c_ulonglong.from_address(self.address)

    if TYPE_CHECKING:

        @property
        def now(self) -> int: ...

        @now.setter
        def now(self, value: int) -> None: ...

    else:  # it is read so often that a function in Python would count
        now = property(
            attrgetter("_now.value"), lambda self, value: self.words.__setitem__(0, value)
        )

    def look(self) -> int:
        """Read it; that takes a moment."""
        self.words[0] += CLOCK_READ_COST_NS
        return self.words[0]

    def reach(self, at: int) -> None:
        """It is at least this late."""
        self.words[0] = max(self.words[0], at)

    def close(self) -> None:
        """Give the page back."""
        del self._now
        self.words.release()
        self.page.close()
        os.close(self.descriptor)


@cache
def functions() -> dict[str, tuple[int, int]]:
    """Name -> (place, size) of the functions of this kernel's vdso; empty when it cannot be read."""
    library = ctypes.CDLL(None)
    library.getauxval.restype = ctypes.c_ulong
    base = library.getauxval(_AUXV_VDSO)
    if not base:
        return {}
    image = ctypes.string_at(base, mmap.PAGESIZE)
    headers, count = int.from_bytes(image[32:40], "little"), int.from_bytes(image[56:58], "little")
    places: dict[int, int] = {}
    for header in range(headers, headers + 56 * count, 56):
        kind, _, offset = struct.unpack_from("<IIQ", image, header)
        if kind == _DYNAMIC:
            size = int.from_bytes(image[header + 32 : header + 40], "little")
            places = dict(struct.iter_unpack("<QQ", image[offset : offset + size]))
    symbols, strings = places.get(_SYMBOLS, 0), places.get(_STRINGS, 0)
    found = {}
    for at in range(symbols, strings - 23, 24):
        name, _, _, _, value, size = struct.unpack_from("<IBBHQQ", image, at)
        text = image[strings + name : image.index(b"\0", strings + name)].decode()
        if text.startswith("__vdso_"):
            found[text.removeprefix("__vdso_")] = value, size
    return found


def install(
    machine: Registers, memory: int, vdso: int, clocks: list[int], *, trapped: bool = False
) -> int:
    """Map the page into a program that stopped before its first instruction, and write the code.

    memory: descriptor of its memory.  vdso: where it is mapped.  clocks: what each shows at virtual time 0.
    trapped: its looks are system calls, until `untrap`.
    Returns the address of the list of clocks, to change it later; 0 when the program has to do without.
    """
    known = functions()
    start, room = known.get("clock_gettime", (0, 0))
    if room < _JUMP + len(_CODE) + 8 * CLOCKS:
        return 0
    start += _JUMP
    table = vdso + start + len(_CODE)
    os.pwrite(memory, _CODE, vdso + start)
    write_clocks(memory, table, clocks)
    for name, entry in _ENTRIES.items():
        if name in known:  # a jump into the code
            place = known[name][0]
            os.pwrite(memory, _jump(start + entry - place), vdso + place)
    if not _map_page(machine, vdso + start + _CALL):
        return 0
    for name, number in LOOKS.items() if trapped else ():
        if name in known:
            os.pwrite(memory, b"\xb8" + struct.pack("<i", number) + _TRAPPED, vdso + known[name][0])
    return table


def _jump(distance: int) -> bytes:
    return b"\xe9" + struct.pack("<i", distance - 5)


def untrap(memory: int, table: int) -> None:
    """From now on a program reads the page itself.  table: as `install` gave it.

    It may be at a look, so the end of its call stays where it is.
    """
    known = functions()
    start = known["clock_gettime"][0] + _JUMP
    vdso = table - len(_CODE) - start
    for name in LOOKS:
        if name in known:
            place = known[name][0]
            os.pwrite(memory, _jump(start + _ENTRIES[name] - place), vdso + place)


def write_clocks(memory: int, table: int, clocks: list[int]) -> None:
    """What each clock shows at virtual time 0."""
    os.pwrite(memory, struct.pack(f"<{CLOCKS}q", *clocks), table)


def _map_page(machine: Registers, call: int) -> bool:
    """Let the stopped thread make a system call of ours, and put it back."""
    regs = machine.regs
    machine.go_on(to_exit=True)  # the end of exec
    kept: Any = regs[:]
    arguments = {
        RDI: _AT,
        RSI: mmap.PAGESIZE,
        RDX: _READ_WRITE,
        R10: _SHARED_FIXED,
        R8: PAGE_FD,
        R9: 0,
    }
    for register, value in {RIP: call, RAX: _MMAP, NR: SKIPPED, **arguments}.items():
        regs[register] = value
    machine.perform()  # to its beginning
    result = machine.perform()
    regs[:] = kept
    machine.put()
    return signed(result) == _AT
