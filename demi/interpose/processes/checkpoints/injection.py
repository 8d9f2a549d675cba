"""Make a stopped thread execute system calls for demi, and put it back at the call that it was making."""

from __future__ import annotations

import ctypes
import mmap
import os

from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.tracer.ptrace import SYSCALL_STOP, WALL, Tracee
from demi.linux.calls import NUMBERS
from demi.linux.constants import (
    AT_FDCWD,
    MAP_FIXED_NOREPLACE,
    PTRACE_EVENT_CLONE,
    PTRACE_EVENT_FORK,
    PTRACE_EVENT_SECCOMP,
    PTRACE_GETSIGMASK,
    PTRACE_SETSIGMASK,
)

SCRATCH_ADDRESS = 0x6FFE_0000_0000
SCRATCH_BYTES = 1 << 18
"""Memory for the arguments of injected calls. A process has it only while demi works on it."""
ALL_SIGNALS = (1 << 64) - 1
_MAX_ERRNO = 4095


def ptrace(request: int, tid: int, address: int, data: int) -> int:
    """Make a ptrace request. Raise OSError if it fails."""
    result: int = libc().ptrace(request, tid, address, data)
    if result < 0:
        raise OSError(ctypes.get_errno(), f"ptrace {request:#x}: {os.strerror(ctypes.get_errno())}")
    return result


def swap_signal_mask(tid: int, mask: int) -> int:
    """Set the blocked signals of a stopped thread, and return those that were blocked before."""
    old = ctypes.c_ulonglong()
    new = ctypes.c_ulonglong(mask)
    ptrace(PTRACE_GETSIGMASK, tid, ctypes.sizeof(old), ctypes.addressof(old))
    ptrace(PTRACE_SETSIGMASK, tid, ctypes.sizeof(new), ctypes.addressof(new))
    return old.value


class Injector:
    """Executes system calls inside a stopped, traced thread. The thread must block all signals and must
    not be in the middle of a system call.

    Args:
        tracee: The thread.
        registers: Its registers at a system call, whose instruction is used for the injected ones.
        memory: A descriptor of the memory of its process.
    """

    def __init__(self, tracee: Tracee, registers: list[int], memory: int) -> None:
        self.tracee = tracee
        self.memory = memory
        self._registers = registers
        self._newborn = 0

    @classmethod
    def interrupt(cls, tracee: Tracee, memory: int) -> Injector:
        """Cancel the trapped call of a thread that waits in it. Its signals must be blocked already."""
        registers = tracee.save()
        if not tracee.is_made:
            tracee.skip()
            tracee.perform()
        return cls(tracee, registers, memory)

    def call(self, name: str, *arguments: int) -> int:
        """Execute a system call that does not block, and return its result. Raise OSError if it fails."""
        tracee = self.tracee
        tracee.restore(self._registers)
        tracee.set_arguments(arguments)
        tracee.restart(NUMBERS[name])
        self._reach_syscall_stop(tracee.go_on(changed=True, to_exit=True))  # its entry
        self._reach_syscall_stop(tracee.go_on(to_exit=True))  # its exit
        result = tracee.result
        if -_MAX_ERRNO <= result < 0:
            raise OSError(-result, f"{name}: {os.strerror(-result)}")
        return result

    def _reach_syscall_stop(self, status: int) -> None:
        """Resume the thread until its next system call stop, noting any thread or process that it creates."""
        while status >> 8 != SYSCALL_STOP:
            _require_alive(status)
            if status >> 16 in (PTRACE_EVENT_CLONE, PTRACE_EVENT_FORK):
                self._newborn = self.tracee.message()
                os.waitpid(self._newborn, WALL)
            status = self.tracee.go_on(to_exit=True)

    def clone(self, flags: int, clear_tid_address: int = 0) -> Tracee:
        """Create a thread or a process, which is traced and stopped before its first instruction."""
        arguments = [flags, 0, 0, 0, 0]
        arguments[abi.CLONE_CHILD_TID] = clear_tid_address
        self.call("clone", *arguments)
        return Tracee(self._newborn)

    def repeat_call(self) -> None:
        """Let the thread make its own call again, and stop where that is trapped."""
        self.tracee.restore(self._registers)
        self.tracee.restart()
        status = self.tracee.go_on(changed=True)
        while status >> 16 != PTRACE_EVENT_SECCOMP:
            _require_alive(status)
            status = self.tracee.go_on()

    def map_scratch(self) -> None:
        """Give the process the memory that `put` and `get` use."""
        flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | MAP_FIXED_NOREPLACE
        rights = mmap.PROT_READ | mmap.PROT_WRITE
        self.call("mmap", SCRATCH_ADDRESS, SCRATCH_BYTES, rights, flags, -1, 0)

    def unmap_scratch(self) -> None:
        """Remove the scratch memory from the process."""
        self.call("munmap", SCRATCH_ADDRESS, SCRATCH_BYTES)

    def put(self, data: bytes) -> int:
        """Write an argument into the scratch memory, and return its address."""
        os.pwrite(self.memory, data, SCRATCH_ADDRESS)
        return SCRATCH_ADDRESS

    def get(self, size: int) -> bytes:
        """Read what a call has written to `SCRATCH_ADDRESS`."""
        return os.pread(self.memory, size, SCRATCH_ADDRESS)

    def open(self, path: str, flags: int) -> int:
        """Open a file in the process, and return the descriptor."""
        return self.call("openat", AT_FDCWD, self.put(os.fsencode(path) + b"\0"), flags)


def _require_alive(status: int) -> None:
    """Raise ProcessLookupError unless a wait status shows a process that is stopped, not dead."""
    if not os.WIFSTOPPED(status):
        raise ProcessLookupError("the process was killed")
