"""Give intercepted processes a virtual clock, through a memory page that they all share.

Programs read the clock very often, through the vDSO. demi therefore overwrites the vDSO functions in
the stopped process with code that reads the page, so a read costs nanoseconds instead of a trap. Each
read advances the clock by `CLOCK_READ_COST_NS`, as a trapped one does. If the page cannot be mapped,
for example because the parent closed all descriptors, the vDSO is hidden (`launch.py`) and reads are
trapped.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import struct
from operator import attrgetter
from typing import TYPE_CHECKING

from demi.interpose.processes.tracer import shared_page
from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.processor import abi, instructions
from demi.interpose.processes.tracer.ptrace import Tracee
from demi.interpose.processes.tracer.shared_page import CLOCK_READ_COST_NS, CLOCKS
from demi.interpose.processes.tracer.vdso import virtual_vdso
from demi.linux.calls import NUMBERS
from demi.linux.constants import (
    MAP_FIXED,
    MAP_SHARED,
    MFD_CLOEXEC,
    PROT_READ,
    PROT_WRITE,
)

PAGE_FD = 511  # Programs inherit the page as the highest descriptor that they may have.


class ProcessClock:
    """The virtual time of all nodes, in nanoseconds since the run began, stored in a shared page.

    Attributes:
        descriptor: The memfd of the page.
        page: The page as bytes. `shared_page.py` describes them.
        words: The page as 64-bit words.
        read_cost: The nanoseconds from one read to the next. A read itself shows only the usual part.
        step_began: The time at which the running node began to run.
    """

    __slots__ = ("_now", "address", "descriptor", "page", "read_cost", "step_began", "words")

    def __init__(self) -> None:
        """Create and map the one-page memory file through which traced processes read the virtual time."""
        # `os.memfd_create` is missing in builds of Python for old systems, such as conda-forge's.
        self.descriptor = libc().syscall(NUMBERS["memfd_create"], b"clock", MFD_CLOEXEC)
        os.ftruncate(self.descriptor, mmap.PAGESIZE)
        self.page = mmap.mmap(self.descriptor, mmap.PAGESIZE)
        self.words = memoryview(self.page).cast("Q")
        self.address = ctypes.addressof(ctypes.c_char.from_buffer(self.page))
        self._now = ctypes.c_ulonglong.from_address(self.address)
        self.step_began = 0
        self.read_cost = CLOCK_READ_COST_NS

    if TYPE_CHECKING:

        @property
        def now(self) -> int:
            """The virtual time in nanoseconds."""
            ...

        @now.setter
        def now(self, value: int) -> None: ...

    else:  # It is read so often that a getter written in Python would be noticeable.
        now = property(
            attrgetter("_now.value"), lambda self, value: self.words.__setitem__(0, value)
        )

    def read_and_advance(self, is_free: bool = False) -> int:
        """Read the clock as a program would, which advances it slightly unless the read `is_free`."""
        before = self.words[0]
        self.words[0] = before if is_free else before + self.read_cost
        return before + CLOCK_READ_COST_NS

    def reach(self, moment: int) -> None:
        """Advance the clock to `moment`, unless it is already later."""
        self.words[0] = max(self.words[0], moment)

    def close(self) -> None:
        """Unmap and close the shared page."""
        del self._now
        self.words.release()
        self.page.close()
        os.close(self.descriptor)


def install(
    tracee: Tracee,
    memory: int,
    vdso: int,
    clocks: list[int],
    *,
    trapped: bool = False,
    read_cost: int = CLOCK_READ_COST_NS,
) -> int:
    """Map the clock page into a process that is stopped before its first instruction, and patch its vDSO.

    Returns the address of the table of clock offsets in the process, or 0 if that failed.

    Args:
        memory: A descriptor of the process's memory.
        vdso: The address of its vDSO, or 0.
        clocks: What each clock shows at virtual time 0.
        trapped: Whether clock reads stay system calls until `untrap`.
        read_cost: See `ProcessClock`.
    """
    changes = virtual_vdso()
    if changes is None or not vdso:  # Python's agent reads the page all the same.
        code = os.pread(memory, instructions.SYSCALL_SIZE, tracee.pc)
        os.pwrite(memory, instructions.SYSCALL, tracee.pc)
        _map_page(tracee, tracee.pc)
        os.pwrite(memory, code, tracee.pc)
        return 0
    os.pwrite(memory, changes.build(read_cost, trapped), vdso)
    write_clocks(memory, vdso + changes.table, clocks)
    return vdso + changes.table if _map_page(tracee, vdso + changes.syscall) else 0


def untrap(memory: int, table: int) -> None:
    """Let a process read the clock page directly from now on; `table` is the result of `install`."""
    changes = virtual_vdso()
    assert changes is not None
    for offset, jump in changes.jumps.items():
        os.pwrite(memory, jump, table - changes.table + offset)


def spare_instruction(table: int) -> int:
    """Return the address of an instruction that a process no longer needs, given the result of `install`."""
    changes = virtual_vdso()
    assert changes is not None
    return table - changes.table + changes.syscall


def write_clocks(memory: int, table: int, clocks: list[int]) -> None:
    """Write into a process what each of its clocks shows at virtual time 0."""
    os.pwrite(memory, struct.pack(f"<{CLOCKS}q", *clocks), table)


def _map_page(tracee: Tracee, call: int) -> bool:
    """Make a stopped thread map the clock page, restore its registers, and return whether it worked."""
    tracee.go_on(to_exit=True)  # the end of exec
    kept = tracee.save()
    tracee.pc = call
    tracee.prepare_call(NUMBERS["mmap"])
    rights = PROT_READ | PROT_WRITE
    flags = MAP_SHARED | MAP_FIXED
    tracee.set_arguments([shared_page.ADDRESS, mmap.PAGESIZE, rights, flags, PAGE_FD, 0])
    tracee.perform()  # up to the entry of the call
    result = tracee.perform()
    for setting in abi.SETTINGS_AFTER_EXEC:
        tracee.make("prctl", *setting, 0, 0, 0)
    tracee.restore(kept)
    tracee.put()
    return result == shared_page.ADDRESS
