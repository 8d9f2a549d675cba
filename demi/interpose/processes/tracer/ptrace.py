"""Use ptrace from Python.

Answering a trapped call takes four system calls: set registers, continue, wait and get registers. Four
foreign calls from Python would cost more than the answer, so a small piece of machine code executes a
list of system calls until one fails.
"""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import signal
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any

from demi.core.orphans import orphans
from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.processor import NUMBER, RESULT, Registers, machine_code
from demi.linux.calls import NUMBERS
from demi.linux.constants import (
    PTRACE_CONT,
    PTRACE_GET_SYSCALL_INFO,
    PTRACE_GETEVENTMSG,
    PTRACE_GETSIGMASK,
    PTRACE_O_EXITKILL,
    PTRACE_O_TRACECLONE,
    PTRACE_O_TRACEEXEC,
    PTRACE_O_TRACEFORK,
    PTRACE_O_TRACESECCOMP,
    PTRACE_O_TRACESYSGOOD,
    PTRACE_O_TRACEVFORK,
    PTRACE_O_TRACEVFORKDONE,
    PTRACE_SETSIGMASK,
    PTRACE_SINGLESTEP,
    PTRACE_SYSCALL,
    PTRACE_SYSCALL_INFO_ENTRY,
)

SYS_PTRACE = NUMBERS["ptrace"]
SYS_WAIT4 = NUMBERS["wait4"]
_CALL_INFO = 88  # the size of `struct ptrace_syscall_info`
OPTIONS = (
    PTRACE_O_TRACESYSGOOD
    | PTRACE_O_TRACEFORK
    | PTRACE_O_TRACEVFORK
    | PTRACE_O_TRACECLONE
    | PTRACE_O_TRACEEXEC
    | PTRACE_O_TRACEVFORKDONE
    | PTRACE_O_TRACESECCOMP
    | PTRACE_O_EXITKILL
)
WALL = 0x40000000
_SKIPPED = _ALL_SIGNALS = (1 << 64) - 1
SYSCALL_STOP = signal.SIGTRAP | 0x80


@cache
def _load_helpers() -> tuple[Any, Any, Any]:
    """Load the helper machine code; return its memory and the functions that run calls and start a
    process.
    """
    code, entries = machine_code.load("calls")
    memory = executable(code)
    start = ctypes.addressof(memory)
    place = ctypes.c_void_p
    size = ctypes.c_long
    begin = ctypes.CFUNCTYPE(ctypes.c_long, place, size, place, place)(
        start + entries["begin_process"]
    )
    return memory, function_at(start + entries["make_calls"], None), begin


def function_at(address: int, result: Any) -> Any:
    """Wrap the machine code at `address` as a ctypes function with the given result type, or None."""
    function: Any = ctypes.CFUNCTYPE(result)(address)
    function.argtypes = None  # to convert them would take as long as a system call
    return function


@cache
def executable(code: bytes) -> Any:
    """Copy machine code into executable memory, and return an object that keeps it mapped."""
    memory = mmap.mmap(-1, len(code), mmap.MAP_PRIVATE)
    memory.write(code)
    start = ctypes.c_char.from_buffer(memory)
    # On arm64, only this change of rights updates the instruction cache.
    if libc().mprotect(ctypes.byref(start), len(code), mmap.PROT_READ | mmap.PROT_EXEC):
        raise OSError(ctypes.get_errno(), "memory cannot be made executable")
    return start


def _pack_calls(calls: Sequence[tuple[int, ...]]) -> Any:
    """Pack system calls into an array of eight words each: the number, six arguments and the result."""
    words = [word for call in calls for word in (*call, *[0] * (8 - len(call)))]
    return (ctypes.c_longlong * len(words))(*words)


def current_core() -> int:
    """Return the CPU core that this thread is running on."""
    core = ctypes.c_uint()
    libc().syscall(NUMBERS["getcpu"], ctypes.byref(core), None, None)
    return core.value


def make_calls(*calls: tuple[int, ...]) -> None:
    """Execute system calls, given as (number, *arguments), in machine code until one fails."""
    listed = _pack_calls(calls)
    _load_helpers()[1](listed, len(calls))


_STACK = 64  # So many empty entries after the list serve as the stack.
OWN = 1 << 62
"""A placeholder in the arguments of `begin_process` for the id of the new process."""


def begin_process(calls: Sequence[tuple[int, ...]]) -> tuple[int, Any]:
    """Start a process that executes a list of system calls, the last of which is `execve`.

    Until then it shares this process's memory, because copying would take longer than many programs
    run. Returns its id and the array of calls, in which the last word of each call is its result. The
    caller must keep the array until the process has called `execve` or ended.
    """
    listed = _pack_calls([*calls, *[(0,)] * _STACK])
    index = listed[:].index(OWN)
    listed[index] = 0
    base = ctypes.addressof(listed)
    top = base + ctypes.sizeof(listed) & ~15
    pid = _load_helpers()[2](base, len(calls), top, base + 8 * index)
    if pid < 0:
        raise OSError(-pid, os.strerror(-pid))
    return pid, listed


class Tracee(Registers):
    """The ptrace handle of one thread: its registers while it is stopped, and ways to resume it.

    Attributes:
        at_calls: Whether it stops at the entry and exit of every call, not only at trapped ones.
        base: The address of the prepared system calls that set its registers, resume it, wait, and read
            them again.
    """

    __slots__ = (
        "_calls",
        "_from",
        "_made",
        "_resume",
        "_run",
        "_status",
        "at_calls",
        "base",
    )

    def __init__(self, tid: int) -> None:
        """Prepare the register buffer and the ptrace calls for the thread with this real id."""
        super().__init__(tid)
        self._resume = PTRACE_CONT
        self.at_calls = False
        self._made = False  # see `is_made`
        self._status = ctypes.c_uint()
        write, read = self.transfer_requests()
        self._calls = _pack_calls(
            [
                (SYS_PTRACE, *write),
                (SYS_PTRACE, PTRACE_CONT, tid),
                (SYS_WAIT4, tid, ctypes.addressof(self._status), WALL),
                (SYS_PTRACE, *read),
            ]
        )
        self.base = ctypes.addressof(self._calls)
        self._from = [ctypes.byref(self._calls, 64 * call) for call in range(4)]
        self._run = self.adapt(_load_helpers()[1], self._calls, self._from, self._status)

    def answer(self, result: int) -> int:
        """Skip the trapped call, make it return `result`, and return the wait status of the next stop."""
        regs = self.regs
        regs[NUMBER] = _SKIPPED
        regs[RESULT] = result
        self._made = False
        self._run(self._from[0], 4)
        # Word 23 is the result of `wait4`, the third of the prepared calls.
        return self._status.value if self._calls[23] > 0 else self._wait()

    def go_on(self, sig: int = 0, *, changed: bool = False, to_exit: bool = False) -> int:
        """Resume the thread and return the wait status of its next stop.

        Args:
            sig: A signal to deliver.
            changed: Whether to write the modified registers first.
            to_exit: Whether to stop again at the end of its current call.
        """
        calls = self._calls
        self._made = False
        calls[12] = sig  # Words 9 and 12 are the request and the signal of the call that resumes.
        calls[9] = PTRACE_SYSCALL if to_exit else self._resume
        self._run(self._from[0 if changed else 1], 4 if changed else 3)
        calls[12] = 0
        calls[9] = self._resume
        return self._status.value if calls[23] > 0 else self._wait()

    def step_singly(self, on: bool) -> None:
        """Switch single-stepping on or off."""
        self._resume = self._calls[9] = (
            PTRACE_SINGLESTEP if on else PTRACE_SYSCALL if self.at_calls else PTRACE_CONT
        )

    def stop_at_calls(self, every: bool) -> None:
        """Set whether the thread stops at the entry and exit of every system call."""
        self.at_calls = every
        if self._resume != PTRACE_SINGLESTEP:  # A debugger may be waiting for the next instruction.
            self._resume = self._calls[9] = PTRACE_SYSCALL if every else PTRACE_CONT

    def begins_call(self) -> bool:
        """Return whether the thread, stopped at a system call, is at its entry and not its exit."""
        if not self.may_begin_call():
            return False
        info = ctypes.create_string_buffer(_CALL_INFO)
        libc().ptrace(PTRACE_GET_SYSCALL_INFO, self.tid, _CALL_INFO, ctypes.addressof(info))
        return info.raw[0] == PTRACE_SYSCALL_INFO_ENTRY

    def perform(self) -> int:
        """Let the kernel execute the trapped call with the current registers, and return its result.

        The thread stops at the end of the call, and `answer` resumes it as usual.
        """
        status = self.go_on(changed=True, to_exit=True)
        # A signal came first; the call is restarted.
        while status >> 8 != SYSCALL_STOP and status & 0x7F == 0x7F:
            # A ptrace event has no signal to pass on.
            sent = 0 if status >> 16 else status >> 8 & 0x7F
            status = self.go_on(sent, to_exit=True)
        self._made = True
        return self.result

    def make(self, name: str, *arguments: int, ended: bool = False) -> int:
        """Execute another, non-blocking system call in place of the trapped one, and return its result.

        Pass `ended` if the thread's last call is already over.
        """
        kept = self.save()
        self.set_arguments(arguments)
        if not (self._made or ended):
            self.number = NUMBERS[name]
            result = self.perform()
        else:  # Execute the instruction of the call again, with all signals blocked.
            with self._blocking_signals():
                self.restart(NUMBERS[name])
                self.perform()  # up to the entry of the call
                result = self.perform()
        self.restore(kept)
        return result

    def trap_again(self) -> None:
        """Go back to the stop before the trapped call, after `make` has executed others in its place."""
        with self._blocking_signals():
            self.restart()
            self.go_on(changed=True, to_exit=True)  # to its entry
            self.go_on(to_exit=True)  # to its seccomp stop

    @contextmanager
    def _blocking_signals(self) -> Iterator[None]:
        mask = ctypes.c_ulonglong()
        everything = ctypes.c_ulonglong(_ALL_SIGNALS)
        ptrace = libc().ptrace
        size = ctypes.sizeof(mask)
        ptrace(PTRACE_GETSIGMASK, self.tid, size, ctypes.addressof(mask))
        ptrace(PTRACE_SETSIGMASK, self.tid, size, ctypes.addressof(everything))
        yield
        ptrace(PTRACE_SETSIGMASK, self.tid, size, ctypes.addressof(mask))

    def is_answered(self) -> None:
        """Note that machine code has answered the thread's call in place of `answer`."""
        self._made = False

    def await_stop(self) -> int:
        """Finish a wait that was interrupted, and return the status of the stop."""
        return self._wait()

    @property
    def is_made(self) -> bool:
        """Whether the thread is at the exit of its trapped call, or of one made in its place."""
        return self._made

    def put(self) -> None:
        """Write `regs` to the stopped thread."""
        self._run(self._from[0], 1)

    def refresh(self) -> None:
        """Read `regs` from the stopped thread."""
        self._run(self._from[3], 1)

    def leave(self, *, to_exit: bool = False) -> None:
        """Resume the thread without waiting for its next stop."""
        libc().ptrace(PTRACE_SYSCALL if to_exit else PTRACE_CONT, self.tid, None, None)

    def stopped(self) -> int:
        """Wait for the thread's next stop and return its status."""
        self._run(self._from[2], 2)
        return self._status.value if self._calls[23] > 0 else self._wait()

    def _wait(self) -> int:
        """Keep waiting after a signal has interrupted the wait, and return the status of the stop."""
        while self._calls[23] == -errno.EINTR:
            self._run(self._from[2], 2)
        if self._calls[23] < 0:  # A thread that has vanished counts as killed.
            return int(signal.SIGKILL)
        return self._status.value

    def message(self) -> int:
        """Return the message of a ptrace event stop, which is the id of the new thread."""
        found = ctypes.c_ulong()
        libc().ptrace(PTRACE_GETEVENTMSG, self.tid, None, ctypes.addressof(found))
        return found.value


def reap(tid: int) -> None:
    """Wait until a killed thread is gone."""
    while True:
        try:
            _, status = os.waitpid(tid, WALL)
        except ChildProcessError:
            return
        if not os.WIFSTOPPED(status):
            orphans.expect(tid)
            return
        libc().ptrace(PTRACE_CONT, tid, None, None)


def reap_threads(pid: int, tids: Collection[int]) -> None:
    """Wait until some threads of a killed process are gone, and all others if its leader is among them.

    The leader can only be reaped last. The kernel is asked for the others, since a Ctrl-C may have come
    between the creation of a thread and demi's record of it.
    """
    others = set(tids)
    if pid in tids:
        with suppress(FileNotFoundError, ProcessLookupError):
            others.update(map(int, os.listdir(f"/proc/{pid}/task")))
    for tid in sorted(others, key=lambda tid: tid == pid):
        reap(tid)


_SAME = -1


def _prlimit(pid: int, what: int, new: tuple[int, int] | None = None) -> tuple[int, int]:
    """Like `resource.prlimit`, which older builds of conda's Python lack."""
    pair = ctypes.c_longlong * 2
    old = pair()
    if libc().prlimit(pid, what, pair(*new) if new else None, old):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return old[0], old[1]


def limit(pid: int, what: int, new: tuple[int, int] | None = None) -> tuple[int, int]:
    """Return a process's resource limit, and replace it with `new` if that is given (`prlimit`).

    In a container, root may not do this for another user's process, so this thread briefly takes that
    user's real ids.
    """
    try:
        return _prlimit(pid, what, new)
    except PermissionError:
        owner = os.stat(f"/proc/{pid}")
    old = (ctypes.c_longlong * 2)()
    given = (ctypes.c_longlong * 2)(*(new or (0, 0)))
    make_calls(
        (NUMBERS["setresgid"], owner.st_gid, _SAME, _SAME),
        (NUMBERS["setresuid"], owner.st_uid, _SAME, _SAME),
        (
            NUMBERS["prlimit64"],
            pid,
            what,
            ctypes.addressof(given) if new else 0,
            ctypes.addressof(old),
        ),
    )
    make_calls(
        (NUMBERS["setresuid"], os.geteuid(), _SAME, _SAME),
        (NUMBERS["setresgid"], os.getegid(), _SAME, _SAME),
    )
    return old[0], old[1]
