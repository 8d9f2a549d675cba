"""Start a program under ptrace and seccomp, and check whether this machine allows that.

What differs from run to run at a program's start (addresses, the auxiliary vector, the time-stamp
counter, inherited descriptors) is removed here. Until `exec`, the new process only executes a prepared
list of system calls, sharing this process's memory. Each reason why interception is impossible is
detected separately, so that it gets its own remedy.
"""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import platform
import pwd
import resource
import signal
import struct
import sys
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any

from demi.confinement import landlock
from demi.confinement.seccomp import PROBE_CONNECTIONS, is_installed
from demi.core.errors import TargetError
from demi.core.exhaustion import RAISE_LIMIT
from demi.core.real_time import SLOWDOWN
from demi.interpose.processes.kernel.clock import PAGE_FD
from demi.interpose.processes.programs.machine_check import find_failure
from demi.interpose.processes.programs.mounts import MOUNTS, join, join_users, own_mounts
from demi.interpose.processes.tracer import ptrace
from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.tracer.seccomp import FIRST_FD, filter_program
from demi.linux.calls import IS_SUPPORTED, NUMBERS
from demi.linux.constants import (
    ADDR_NO_RANDOMIZE,
    AT_IGNORE,
    AT_NULL,
    AT_RANDOM,
    AT_SYSINFO_EHDR,
    F_SETFD,
    PR_SET_DUMPABLE,
    PR_SET_NO_NEW_PRIVS,
    PR_SET_PDEATHSIG,
    PR_SET_SECCOMP,
    PTRACE_CONT,
    PTRACE_EVENT_EXEC,
    PTRACE_SETOPTIONS,
    PTRACE_TRACEME,
    SECCOMP_MODE_FILTER,
    TIOCNOTTY,
)
from demi.linux.elf import PROCESSORS

BUSY_SECONDS = 4 * SLOWDOWN  # A thread that uses more CPU time without a system call is spinning.
_PAGE_BYTES = 4096
BUSY_SERVER_SECONDS = 30 * SLOWDOWN
"""So much more is granted to a packaged server that has nothing else to do."""
_MOST_CPU_SECONDS = 1000 * BUSY_SECONDS
_WHY = {
    errno.ENOENT: "its interpreter or loader is missing; check its first line, or run `ldd` on it",
    errno.ENOEXEC: "it is not an executable for this machine",
    errno.EACCES: "it is a folder, or it is not executable",
}
_PARENT_LENGTH = 64
_PR_SET_SECUREBITS = 28
_SECBIT_NOROOT = 1
_CAP_SETPCAP = 8
_PAIR = struct.Struct("QQ")


@dataclass(frozen=True, slots=True)
class Command:
    """A command line with everything needed to start it on a node.

    Attributes:
        argv: The arguments; the first is an absolute path.
        folder: Its working directory.
        seen_as: The path under which it sees that folder's parent, which is the same in every run.
        layers: Whether its writes to shared system folders go to a private overlay.
        space: A descriptor of its node's mount namespace, or -1.
        user: The user to run it as, if this process is root.
    """

    argv: tuple[str, ...]
    folder: str
    environment: Mapping[str, str] = field(default_factory=dict)
    seen_as: str = ""
    layers: bool = False
    space: int = -1
    user: str = ""
    writable: str = ""
    """If given, the only folder in which Landlock lets it write, where the kernel has Landlock."""
    real_folders: tuple[str, ...] = ()
    """The exceptions to that."""
    second_filter: bytes = b""
    """A seccomp program that stops it for more calls than usual."""
    user_namespace: int = -1
    """A descriptor of the user namespace in which it makes or joins its mounts, or -1."""
    folders: Mapping[str, str] = field(default_factory=dict)
    """Folders beside its working directory, by the environment variable that gets each one's path."""
    working_folder: str = ""
    """Where it runs, if that is not `folder`."""
    has_usual_stack: bool = False
    """Whether its stack is limited to 8 MB, whatever the limit of demi's own is."""
    program: str = ""
    """The file to execute, if that is not the first argument."""
    readable: tuple[str, ...] = ()
    """If given, it has no capabilities, and Landlock lets it read only these folders and `writable`."""


def ids_of(user: str) -> tuple[list[int], int, int] | None:
    """Return the (groups, user id, group id) to run as `user`, or None to keep this process's ids."""
    if not user or os.getuid():
        return None
    try:
        found = pwd.getpwnam(user)
    except KeyError:
        raise TargetError(
            f"this machine has no user {user!r}", remedy="install the server, or name another user"
        ) from None
    return os.getgrouplist(user, found.pw_gid), found.pw_uid, found.pw_gid


def launch(command: Command, memory_of: Callable[[int], int], page: int = -1) -> tuple[int, int]:
    """Start a program and stop it before its first instruction; return (process id, memory descriptor).

    `memory_of(pid)` opens a process's memory, and `page` is the descriptor of the clock page. Raises
    TargetError if the program cannot be started.
    """
    library = libc()
    _require_own_processor(command.program or command.argv[0])
    with closing(_LaunchResources()) as kept:
        everything = kept.put(b"\xff" * 8)
        before = kept.put(bytes(8))
        ptrace.make_calls((NUMBERS["rt_sigprocmask"], signal.SIG_BLOCK, everything, before, 8))
        try:
            calls = _startup_calls(command, page, kept)
            pid, made = ptrace.begin_process(calls)
        finally:
            ptrace.make_calls((NUMBERS["rt_sigprocmask"], signal.SIG_SETMASK, before, 0, 8))
        status = _wait_for_stop(pid)
        if os.WIFSTOPPED(status):
            library.ptrace(PTRACE_SETOPTIONS, pid, None, ptrace.OPTIONS)
            while os.WIFSTOPPED(status) and status >> 16 != PTRACE_EVENT_EXEC:
                library.ptrace(PTRACE_CONT, pid, None, None)
                status = _wait_for_stop(pid)
    if command.user:  # Changing user while it shared demi's memory has made demi undumpable.
        ptrace.make_calls((NUMBERS["prctl"], PR_SET_DUMPABLE, 1))
    if os.WIFSTOPPED(status):
        return pid, memory_of(pid)
    failed = next((call for call in range(len(calls)) if made[8 * call + 7] < 0), None)
    # Mounts are not allowed.
    if failed is not None and command.seen_as and calls[failed][0] in MOUNTS:
        less = replace(command, layers=False) if command.layers else replace(command, seen_as="")
        return launch(less, memory_of, page)
    code = -made[8 * failed + 7] if failed is not None else 0
    why = _WHY.get(code) or os.strerror(code) if code else "it was killed"
    raise TargetError(
        f"{command.argv[0]} cannot be started: {why}",
        remedy="check that the command runs without demi",
    )


def _require_own_processor(path: str) -> None:
    """Raise TargetError for a program of another processor, which the kernel might give to an emulator."""
    header = b""
    with suppress(OSError), open(path, "rb") as file:
        header = file.read(20)
    machine = int.from_bytes(header[18:], "little")
    if header.startswith(b"\x7fELF") and machine and machine != abi.ELF_MACHINE:
        raise TargetError(
            f"{path} is built for {PROCESSORS.get(machine, 'another processor')},"
            f" but this machine is {abi.NAME}",
            remedy=f"install or build the program for {abi.NAME}",
        )


def _wait_for_stop(pid: int) -> int:
    """Wait until a process stops or ends, and return its wait status."""
    return os.waitpid(pid, ptrace.WALL)[1]


class _LaunchResources:
    """The buffers and descriptors that a new process needs until it calls `exec`.

    Attributes:
        nothing: A descriptor of `/dev/null`.
        ends: The ends of an empty pipe.
        terminal: A descriptor of this process's controlling terminal, or None if it has none.
    """

    def __init__(self) -> None:
        """Open `/dev/null`, a pipe and, if there is one, the controlling terminal."""
        self._buffers: list[Any] = []
        self.ruleset: landlock.Ruleset | None = None
        self.nothing = os.open("/dev/null", os.O_RDWR)
        self.ends = os.pipe()
        self.terminal: int | None = None
        with suppress(OSError):
            self.terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK)

    def put(self, data: bytes) -> int:
        """Store null-terminated bytes and return their address."""
        self._buffers.append(ctypes.create_string_buffer(data))
        return ctypes.addressof(self._buffers[-1])

    def close(self) -> None:
        """Close the descriptors, once the new process has called `exec` or ended."""
        if self.ruleset is not None:
            self.ruleset.close()
        if self.terminal is not None:
            os.close(self.terminal)
        for descriptor in (self.nothing, *self.ends):
            os.close(descriptor)


def hard_limit(kind: int) -> int | None:
    """Return the hard limit of a resource that demi has inherited, or None if it has none."""
    most = resource.getrlimit(kind)[1]
    return None if most == resource.RLIM_INFINITY else most


def _below(seconds: int, most: int) -> int:
    """Return a soft limit of CPU time whose signal comes before the kill at the hard limit `most`."""
    return max(1, min(seconds, most - 1))


def allow_cpu_time(pid: int, seconds: int) -> None:
    """Let a process get SIGXCPU when it has used so much CPU time in all."""
    _, most = ptrace.limit(pid, resource.RLIMIT_CPU)
    ptrace.limit(pid, resource.RLIMIT_CPU, (_below(seconds, most), most))


def _startup_calls(command: Command, page: int, kept: _LaunchResources) -> list[tuple[int, ...]]:
    """Return the list of system calls that a new process makes, ending with `execve`."""
    put = kept.put
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2
    memory = min(memory, hard_limit(resource.RLIMIT_DATA) or memory)
    cpu_seconds = min(_MOST_CPU_SECONDS, hard_limit(resource.RLIMIT_CPU) or _MOST_CPU_SECONDS)
    limits = {
        resource.RLIMIT_NOFILE: (FIRST_FD, resource.getrlimit(resource.RLIMIT_NOFILE)[1]),
        resource.RLIMIT_CORE: (0, 0),
        resource.RLIMIT_DATA: (memory, memory),
        resource.RLIMIT_CPU: (_below(BUSY_SECONDS, cpu_seconds), cpu_seconds),
    }
    if command.has_usual_stack:
        most = hard_limit(resource.RLIMIT_STACK) or (1 << 64) - 1
        limits[resource.RLIMIT_STACK] = min(8 << 20, most), most
    place, name = os.path.split(command.folder)
    folder = command.folder
    mounts = []
    if command.seen_as:  # With a private mount, its path is constant.
        folder = os.path.join(command.seen_as, name)
        joins = command.space >= 0
        mounts = join_users(command.user_namespace) + (
            join(command.space)
            if joins
            else own_mounts(place, command.seen_as, command.layers, put)
        )
    default = put(bytes(32))
    filters = [
        put(struct.pack("HxxxxxxQ", len(program) // 8, put(program)))
        for program in (filter_program(), command.second_filter)
        if program
    ]
    argv = [put(os.fsencode(part)) for part in command.argv]
    variables = {**_folder_variables(command, os.path.dirname(folder)), **command.environment}
    environment = [put(os.fsencode(f"{k}={v}")) for k, v in sorted(variables.items())]
    lists = [
        put(struct.pack(f"{len(pointers) + 1}Q", *pointers, 0)) for pointers in (argv, environment)
    ]
    ids = ids_of(command.user)
    user = []
    if ids is not None:
        groups, uid, gid = ids
        user = [
            (NUMBERS["setgroups"], len(groups), put(struct.pack(f"{len(groups)}I", *groups))),
            (NUMBERS["setresgid"], gid, gid, gid),
            (NUMBERS["setresuid"], uid, uid, uid),
        ]
    return [
        # Leave the terminal and its Ctrl-C, but not the session. Linux schedules each session as a group
        # (autogroup), and on a busy core every stop would then wait for another program's time slice.
        (NUMBERS["setpgid"], 0, 0),
        *([(NUMBERS["ioctl"], kept.terminal, TIOCNOTTY)] if kept.terminal is not None else []),
        *mounts,
        (NUMBERS["chdir"], put(os.fsencode(command.working_folder or folder))),
        *[(NUMBERS["close"], descriptor) for descriptor in _inheritable_descriptors()],
        _inherit(kept.ends[0], 0),  # without a position, so that shells do not read ahead
        _inherit(kept.nothing, 1),
        _inherit(kept.nothing, 2),
        *[
            (NUMBERS["rt_sigaction"], number, default, 0, 8)
            for number in range(1, 32)
            if number not in (signal.SIGKILL, signal.SIGSTOP)
        ],
        (NUMBERS["rt_sigprocmask"], signal.SIG_SETMASK, default, 0, 8),
        (NUMBERS["umask"], 0o022),
        *[
            (NUMBERS["prlimit64"], 0, what, put(struct.pack("QQ", *both)))
            for what, both in limits.items()
        ],
        *user,
        # The kernel ends what is traced with its tracer, but only from the first stop on.
        (
            NUMBERS["prctl"],
            PR_SET_PDEATHSIG,
            signal.SIGKILL,
        ),  # after the change of user, which clears it
        *([(NUMBERS["personality"], ADDR_NO_RANDOMIZE)] if can_fix_addresses() else []),
        (NUMBERS["prctl"], PR_SET_NO_NEW_PRIVS, 1),
        *_restrict_files(command, kept),
        # In a long search, one of the descriptors above may have this very number.
        *([_inherit(page, PAGE_FD)] if page >= 0 else []),
        *(drop_privileges() if command.readable else []),
        (NUMBERS["ptrace"], PTRACE_TRACEME),
        (NUMBERS["kill"], ptrace.OWN, signal.SIGSTOP),
        *[(NUMBERS["prctl"], PR_SET_SECCOMP, SECCOMP_MODE_FILTER, address) for address in filters],
        *[(NUMBERS["prctl"], *setting) for setting in abi.SETTINGS_BEFORE_EXEC],
        (
            NUMBERS["execve"],
            put(os.fsencode(command.program)) if command.program else argv[0],
            *lists,
        ),
    ]


def _inherit(descriptor: int, number: int) -> tuple[int, ...]:
    """Return the system call that gives a program one of demi's descriptors under a number."""
    if descriptor == number:
        return NUMBERS["fcntl"], number, F_SETFD, 0
    return NUMBERS["dup3"], descriptor, number


@cache
def drop_privileges() -> list[tuple[int, ...]]:
    """Return the call, if this user may make it, after which root has no capabilities in a new program."""
    status = Path("/proc/self/status").read_bytes()
    capabilities = int(status.partition(b"CapEff:")[2].split()[0], 16)
    return [(NUMBERS["prctl"], _PR_SET_SECUREBITS, _SECBIT_NOROOT)] * (
        capabilities >> _CAP_SETPCAP & 1
    )


def _folder_variables(command: Command, parent: str) -> dict[str, str]:
    """Return the environment variables that name a command's further folders, which lie in `parent`.

    The size of the environment moves a program's stack, so a padding hides how long that path is.
    """
    found = {variable: f"{parent}/{name}" for variable, name in command.folders.items()}
    padding = "-" * (_PARENT_LENGTH - len(os.fsencode(parent))) * len(found)
    return found | {"DEMI_PADDING": padding} if found else {}


RANDOM_ADDRESSES_NOTE = (
    "this system refuses personality(ADDR_NO_RANDOMIZE), as Docker's default seccomp profile does,"
    " so programs get random addresses and a run may not repeat exactly: replay with --lenient, or"
    " start the container with a profile that allows this call (--security-opt seccomp=unconfined)"
)


@cache
def can_fix_addresses() -> bool:
    """Return whether address space randomization can be switched off for a program."""
    personality = libc().personality
    current = personality(0xFFFFFFFF)  # this value only reads it
    if current == -1 or personality(current | ADDR_NO_RANDOMIZE) == -1:
        return False
    personality(current)
    return True


def _restrict_files(command: Command, kept: _LaunchResources) -> list[tuple[int, ...]]:
    """Return a list with the Landlock system call that keeps a new process from changing real files.
    The list is empty if the command may do that, or Landlock is missing or too old.
    """
    readable = command.readable
    version = landlock.abi_version() if command.writable else 0
    if (
        version < landlock.ABI_REFER
    ):  # The first version forbids moving a file to another folder at all.
        return []
    # The tracer delivers the signals between a node's processes, which are in different domains.
    kept.ruleset = landlock.Ruleset(version, scope_signals=False, limits_reading=bool(readable))
    kept.ruleset.allow_reading(readable)
    kept.ruleset.allow([command.writable, *command.real_folders, *landlock.DEVICES])
    return [(NUMBERS["landlock_restrict_self"], kept.ruleset.descriptor, 0)]


def _inheritable_descriptors() -> list[int]:
    """Return the descriptors above 2 that a new program would inherit from this process."""
    found = []
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # The descriptor of the listing is closed by now.
            if descriptor > 2 and os.get_inheritable(descriptor):
                found.append(descriptor)
    return found


def prepare_image(memory: int, stack: int, chance: bytes) -> tuple[int, int]:
    """Replace the random bytes in a new program's auxiliary vector with the 16 bytes of `chance`.

    `memory` is a descriptor of its memory and `stack` its stack pointer. Returns (the address of the
    vDSO, the address of that entry in the vector), or zeros.
    """
    found = bytearray()
    vdso = (0, 0)
    offset = skipped = 0
    while True:  # The stack holds argc, argv and envp (each ending with 0), then the vector.
        found += os.pread(memory, 4096, stack + len(found))
        while skipped < 2 and offset + 8 <= len(found):
            word = int.from_bytes(found[offset : offset + 8], "little")
            offset += 8
            skipped += word == 0 and offset > 8
        while skipped == 2 and offset + 16 <= len(found):
            kind, value = _PAIR.unpack_from(found, offset)
            if kind == AT_NULL:
                return vdso
            if kind == AT_SYSINFO_EHDR:
                vdso = value, stack + offset
            elif kind == AT_RANDOM:
                os.pwrite(memory, chance, value)
            offset += 16


def hide_vdso(memory: int, place: int) -> None:
    """Remove the vDSO entry at `place` from the auxiliary vector, so that clock reads are system calls."""
    if place:
        os.pwrite(memory, AT_IGNORE.to_bytes(8, "little"), place)


_KERNEL = (4, 8)  # Earlier, a tracer could not skip a call that seccomp had stopped.
_ELSEWHERE = "asyncio services and threaded Python programs can be tested on every operating system"


def missing() -> tuple[str, str]:
    """Return (problem, remedy) if processes cannot be intercepted here, or else two empty strings."""
    if not sys.platform.startswith("linux"):
        return (
            f"processes can be intercepted only on Linux, but this is {platform.system()}",
            _ELSEWHERE,
        )
    if platform.machine() != abi.MACHINE or not IS_SUPPORTED:
        return (
            "processes can be intercepted only by a 64-bit Python on Linux for x86-64 or arm64, but this"
            f" machine is {platform.machine()}",
            _ELSEWHERE,
        )
    if mmap.PAGESIZE != _PAGE_BYTES:
        return (
            f"intercepting processes needs pages of 4 KB, but this kernel has {mmap.PAGESIZE >> 10} KB",
            "boot a kernel with pages of 4 KB, or use a virtual machine that has one",
        )
    release = platform.release()
    version = tuple(int(part) for part in release.split("-")[0].split(".")[:2] if part.isdigit())
    if version < _KERNEL:
        return (
            f"intercepting processes needs Linux 4.8 or later, but this kernel is {release}",
            "use a newer kernel",
        )
    scope = Path("/proc/sys/kernel/yama/ptrace_scope")
    if scope.is_file() and scope.read_text().strip() == "3":
        return "ptrace is switched off on this machine (kernel.yama.ptrace_scope is 3)", _ELSEWHERE
    if (most := hard_limit(resource.RLIMIT_NOFILE)) is not None and most < 2 * FIRST_FD:
        return (
            f"the hard limit of `ulimit -n` is {most}, but intercepted processes need {2 * FIRST_FD}",
            RAISE_LIMIT,
        )
    return _probe_tracing()


@cache
def _probe_tracing() -> tuple[str, str]:
    """Try to launch a small program under tracing; return (problem, remedy) or two empty strings."""
    try:
        pid, _ = launch(Command(("/proc/self/exe", "--version"), "/"), lambda pid: pid)
    except TargetError, OSError:
        return (
            "this system does not let a process be traced under a seccomp filter",
            "a container needs the capability SYS_PTRACE and a profile that allows ptrace and seccomp",
        )
    os.kill(pid, signal.SIGKILL)
    ptrace.reap(pid)
    if abi.IS_EXPERIMENTAL and (failure := find_failure()):
        return (
            f"intercepting processes is experimental on {abi.NAME}, and demi's check of this machine has"
            f" failed at {failure}",
            "use Linux on x86-64, or a kernel with addresses of 48 bits; please report this message",
        )
    return "", ""


def require_support() -> None:
    """Raise TargetError if processes cannot be intercepted here."""
    if is_installed(PROBE_CONNECTIONS):  # That filter would take their connections from the tracer.
        raise TargetError(
            "processes cannot be intercepted by a command that has also run a Python target",
            remedy="run the two targets with separate commands, or pass --allow-escape socket",
        )
    what, remedy = missing()
    if what:
        raise TargetError(what, remedy=remedy)
