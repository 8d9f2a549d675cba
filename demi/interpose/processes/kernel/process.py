"""A process and its threads as data: memory, descriptors, what each thread waits for, and where it is.

A blocked call is simply asked again when something it waits for has changed, so no call has
a second half; what it must remember between two tries is its deadline.

Not here: letting threads run (`supervisor.py`), the calls (`calls`).
"""

from __future__ import annotations

import os
import re
import resource
import signal
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, Protocol

from demi.interpose.network.host import NodeHost
from demi.interpose.processes.images.root import ImageRoot
from demi.interpose.processes.images.users import Identity
from demi.interpose.processes.tracer.c_library import libc
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.tracer.ptrace import Tracee, limit, reap_threads
from demi.interpose.processes.tracer.seccomp import FIRST_FD, MORE_FILES, MOST_FILES
from demi.linux.calls import NUMBERS
from demi.linux.constants import O_NONBLOCK, SI_QUEUE
from demi.machine.tcp import CLOSED, LISTEN

_BELOW_STACK = 2 * abi.RED_ZONE  # From this far below the stack pointer on, memory is unused.
_TEXT_MAX = 4096
INFO = 128  # the size of `siginfo_t`
# The start of `siginfo_t`: signal, errno, code, process id, user id and value.
CARRIED = struct.Struct("<iiixxxxiIi")
JVM_SERVICE_THREADS = {
    b"VM Thread",
    b"VM Periodic Tas",
    b"Monitor Deflati",
    b"C1 CompilerThre",
    b"C2 CompilerThre",
    b"Sweeper thread",
    b"Common-Cleaner",
}
"""The names of the JVM's own background threads, as the kernel truncates them."""


class Owner(Protocol):
    """The object that is notified when a thread may continue."""

    def ready(self, thread: Thread) -> None:
        """Queue the thread to retry its call."""


class OpenFileDescription:
    """An open file description, which `dup` and `fork` share; `flags` are as in `fcntl(F_GETFL)`."""

    __slots__ = ("flags", "links", "pollable")

    def __init__(self, pollable: Any, flags: int = 2) -> None:
        """Wrap a simulated object with its status flags and one reference."""
        self.pollable = pollable
        self.flags = flags
        self.links = 1

    @property
    def waits(self) -> bool:
        """Whether calls on it block, that is, O_NONBLOCK is not set."""
        return not self.flags & O_NONBLOCK


class Mapping(NamedTuple):
    """A memory mapping of a process, as listed in `/proc/PID/maps`."""

    first: int
    last: int
    rights: str
    offset: int
    inode: int
    path: str


SHARED = "s "
"""In `/proc/PID/maps`, the permissions of a shared mapping end with this, as in `rw-s `.
Passing it to `mapped` saves parsing the private mappings, of which a JVM has hundreds."""


def mapped(pid: int, having: str = "") -> list[Mapping]:
    """Return the memory mappings of a process in order, limited to lines that contain `having`."""
    found = []
    with open(f"/proc/{pid}/maps", encoding="utf-8") as file:
        for line in [line for line in file if having in line]:
            span, rights, offset, _, inode, *path = line.split()
            first, last = (int(end, 16) for end in span.split("-"))
            found.append(Mapping(first, last, rights, int(offset, 16), int(inode), " ".join(path)))
    return found


def mapped_file(pid: int, mapping: Mapping) -> str:
    """Return a path under which demi can open the file behind a mapping of a process.

    Only root may follow the links in `map_files`, which also lead to deleted files. Everybody else looks the
    file up in the process's own mounts, and a deleted program through `exe`. A program in a node's folder is
    deleted once a checkpoint outlives that folder.
    """
    link = f"/proc/{pid}/map_files/{mapping.first:x}-{mapping.last:x}"
    if os.path.exists(link):
        return link
    program = f"/proc/{pid}/exe"
    with suppress(OSError):
        if mapping.path.endswith(" (deleted)") and os.readlink(program) == mapping.path:
            return program
    return f"/proc/{pid}/root{mapping.path}"


class Masks(NamedTuple):
    """The pending, blocked, ignored and caught signals of a thread, each as a bit set."""

    pending: int
    blocked: int
    ignored: int
    caught: int


_MASKS = re.compile(
    rb"SigPnd:\t(\w+)\nShdPnd:\t(\w+)\nSigBlk:\t(\w+)\nSigIgn:\t(\w+)\nSigCgt:\t(\w+)"
)


class Process:
    """One process of a node.

    Attributes:
        pid: Its real process id.
        number: The virtual process id that it sees.
        group: Its virtual process group.
        session: Its virtual session.
    """

    def __init__(
        self, pid: int, number: int, memory: int, host: NodeHost, parent: Process | None = None
    ) -> None:
        """Register a process with its real `pid`, its virtual pid `number` and a descriptor of its memory."""
        self.pid = pid
        self.number = number
        self.memory = memory
        self.host = host
        self.parent = parent
        self.command: int = (
            parent.command if parent is not None else number
        )  # the launched ancestor, to whose operation its output belongs
        self.group: int = parent.group if parent is not None else number
        self.session: int = parent.session if parent is not None else number
        self.threads: dict[int, Thread] = {}  # by real thread id
        self.files: dict[int, OpenFileDescription] = {}
        self.closed_by_exec: set[int] = set()
        self.low: set[int] = set()  # low descriptors that are trapped; see `syscalls/numbers.py`
        self.synchronous: frozenset[int] = parent.synchronous if parent is not None else frozenset()
        """The descriptors whose writes are trapped, since they have been opened with `O_DSYNC`."""
        self.limits: dict[int, bytes] = {**parent.limits} if parent is not None else {}
        """The simulated resource limits that it has set; see `syscalls/limits.py`."""
        self.root: ImageRoot | None = parent.root if parent is not None else None
        """Its files, if it runs in an image. Only then does `identity` count."""
        self.identity: Identity = parent.identity if parent is not None else Identity()
        self.after_exec: Callable[[int], None] | None = None
        """Is called with a descriptor of its old memory when its pending `exec` has succeeded."""
        self.children: list[Process] = []  # its zombies
        self.childless = False  # whether it got ECHILD and has not forked since
        self.borrowed: Thread | None = None  # the parent's thread that is blocked in vfork
        self.interval_timers: dict[int, Any] = {}  # its `setitimer` timers
        self.exited_children: dict[
            int, tuple[int, int]
        ] = {}  # The children that exited since the last SIGCHLD: virtual id and status by real id.
        self.changed_code: set[int] = parent.changed_code.copy() if parent is not None else set()
        self.loops: dict[int, bytes] = dict(parent.loops) if parent is not None else {}
        inherited = parent.function_traps if parent is not None else None
        self.function_traps: Any = inherited and inherited.for_child()  # see `function_traps.py`
        self.line_traps: Any = parent and parent.line_traps  # see `coverage/traps.py`
        self.reach: Any = parent and parent.reach  # see `coverage/reach.py`
        traps = parent.hold_traps if parent is not None else None
        self.hold_traps: Any = traps and traps.for_child(self)  # see `holds/breakpoints.py`
        self.has_agent: bool = parent is not None and parent.has_agent  # see `holds/requests.py`
        self.ordinal = 0  # its position among the processes that its node has started, from 1
        # The program's own address of each patched `syscall`; see `syscall_buffer.py`.
        self.sites: dict[int, int] = {}
        self.answerable: dict[int, int] = {}  # how often each `syscall` could have avoided a stop
        self.written: dict[
            int, dict[int, OpenFileDescription]
        ] = {}  # For each descriptor, the connections that it wrote to after using that one.
        self.masks: tuple[int, int, bytes] | None = None  # of its descriptors, until they change
        self.timer = 0  # the timer that it set last
        self.last_ready = 0  # the descriptor that `poll` has reported last
        self.runtime: Any = None  # see `stacks.py`
        self.has_known_runtime = False  # until it loads a program or a library
        self.last_futex = 0  # the address at which one of its threads last began to wait
        self.polled: tuple[int, OpenFileDescription] | None = None  # the epoll that it polled last
        self.monitor: Thread | None = None  # see `go_monitor.py`
        self.is_worker = True  # False if it was forked for one connection, as in PostgreSQL.
        self.computes = False  # whether it has run for seconds without a call
        self.opens = FIRST_FD // 2  # opens until its descriptors are counted again
        self.completions: dict[int, list[bytes]] = {}  # by context; see `syscalls/aio.py`
        self.handles: list[Any] = []  # the pidfds that refer to it
        # The code of glibc's dynamic loader, whose work takes no time and no part of a turn.
        self.loader: range = parent.loader if parent is not None else range(0)
        self.clocks = 0  # the address of the clock offsets in its vDSO
        self.startup: Any = None  # its `StartupState`, until others can notice it
        self.is_restored = False
        """It was made from a checkpoint, so the kernel does not know that `parent` is its parent."""
        self.parent_death_signal = 0
        """For a restored process, the signal that it has asked to get when its parent ends."""
        self.ended: int | None = None  # its wait status
        self._name = -1  # `/proc/PID/comm`, kept open because some servers read it constantly

    def continue_as(self, pid: int, memory: int) -> None:
        """Point this object at the process that was restored from a checkpoint, given its real id and its
        `/proc/PID/mem` descriptor.
        """
        self.pid = pid
        self.memory = memory
        self._name = -1
        self.is_restored = True

    def name(self) -> str:
        """Return the process's current name from `/proc`, which the program may have changed."""
        if self._name < 0:
            self._name = os.open(f"/proc/{self.pid}/comm", os.O_RDONLY | os.O_CLOEXEC)
        return os.pread(self._name, 64, 0).decode("utf-8", "replace").strip()

    def owner(self) -> tuple[int, int]:
        """Return its effective user and group, as it sees them."""
        if self.root is not None:
            return self.identity.user[1], self.identity.group[1]
        status = os.stat(f"/proc/{self.pid}")
        return status.st_uid, status.st_gid

    def processor_seconds(self) -> float:
        """Return the real CPU time of the process and of the children that it has waited for."""
        with open(f"/proc/{self.pid}/stat", "rb") as file:
            ticks = file.read().rpartition(b")")[2].split()[11:15]
        return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")

    # ---- memory

    def read(self, address: int, size: int) -> bytes:
        """Read bytes from the process's memory; raise OSError for an unmapped address."""
        return os.pread(self.memory, size, address) if size else b""

    def write(self, address: int, data: bytes) -> None:
        """Write bytes into the process's memory, even into read-only pages."""
        if data:
            os.pwrite(self.memory, data, address)

    def word(self, address: int) -> int:
        """Read an unsigned 32-bit integer from the process's memory."""
        return int.from_bytes(os.pread(self.memory, 4, address), "little")

    def put(self, address: int, value: int, size: int = 4) -> None:
        """Write an integer of `size` bytes into the process's memory."""
        os.pwrite(self.memory, (value & (1 << 8 * size) - 1).to_bytes(size, "little"), address)

    def text(self, address: int) -> str:
        """Read a null-terminated string, such as a path, from the process's memory."""
        found = os.pread(self.memory, 256 - address % 256, address)
        while b"\0" not in found and len(found) < _TEXT_MAX:
            found += self.read(address + len(found), 256 - (address + len(found)) % 256)
        return os.fsdecode(found.partition(b"\0")[0])

    def signals_at(self, address: int) -> int:
        """Read a signal set from the process's memory."""
        return int.from_bytes(self.read(address, 8), "little")

    # ---- descriptors

    def free_above(self, least: int) -> int:
        """Return the lowest free simulated descriptor that is at least `least`."""
        number = max(least, FIRST_FD)
        while number in self.files:
            number += 1
            if number == MORE_FILES:
                number = MOST_FILES
        return number

    def put_at(
        self, number: int, opened: OpenFileDescription, *, close_by_exec: bool = False
    ) -> None:
        """Install an open file under a descriptor number."""
        self.files[number] = opened
        self.masks = None
        self.closed_by_exec.discard(number)
        if close_by_exec:
            self.closed_by_exec.add(number)

    def close(self, descriptor: int) -> None:
        """Close a simulated descriptor, and with the last one, the object behind it."""
        self.closed_by_exec.discard(descriptor)
        opened = self.files.pop(descriptor, None)
        self.masks = None
        if opened is not None:
            self.release(opened)

    def release(self, opened: OpenFileDescription) -> None:
        """Drop one reference to an open file, and close its object with the last one."""
        opened.links -= 1
        if not opened.links:
            for waiter in [*opened.pollable.watch]:
                waiter.on_closed(opened.pollable)
            node: Any = self.host
            if getattr(opened.pollable, "state", CLOSED) == LISTEN:
                node.network.net.step.wide = True  # Connections of other nodes may now be refused.
            opened.pollable.close()
            node.forget(opened.pollable)

    # ---- signals and its end

    def signal(self, number: int, sender: tuple[int, int, int], tid: int = 0) -> None:
        """Send a signal to the process, or to its thread `tid`.

        `sender` is (virtual process id, `si_code`, user id). It is carried in the signal's siginfo, so
        the kernel merges and queues senders as it does signals.
        """
        info = CARRIED.pack(number, 0, SI_QUEUE, sender[0], sender[2], sender[1]).ljust(INFO, b"\0")
        if tid:
            libc().syscall(NUMBERS["rt_tgsigqueueinfo"], self.pid, tid, number, info)
        else:
            libc().syscall(NUMBERS["rt_sigqueueinfo"], self.pid, number, info)

    def limit_writes(self, error: int) -> None:
        """Make the kernel refuse all file writes if `error` is non-zero, and otherwise allow them."""
        most = 0 if error else resource.RLIM_INFINITY
        if limit(self.pid, resource.RLIMIT_FSIZE)[0] != most:
            limit(self.pid, resource.RLIMIT_FSIZE, (most, resource.RLIM_INFINITY))

    def kill(self) -> None:
        """Kill the process and wait until all its threads are gone."""
        node: Any = self.host
        if node.on_kill is not None and self.memory >= 0:
            node.on_kill(self)
        with suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)
        self.collect()

    def collect(self) -> None:
        """Reap all threads of an exiting process, its leader last, and close its descriptors."""
        for thread in self.threads.values():
            thread.forget()
        reap_threads(self.pid, self.threads)
        self.threads.clear()
        for descriptor in (self.memory, self._name):
            if descriptor >= 0:
                os.close(descriptor)
        self.memory = self._name = -1


class Thread:
    """One thread of an intercepted process.

    Attributes:
        number: The virtual thread id that it sees.
        deadline: When its wait times out, in virtual nanoseconds.
        expired: Whether the wait has timed out.
        nap: Whether the sleep is so short that it needs no event.
        result: The result of its call, if another thread has decided it.
        begun: Whether it has run yet.
        clears: The address that the kernel zeroes when the thread exits.
        name: The name of its current call, for reports.
        idles: Whether its timeouts are not events; None until that is determined.
        rests: Whether it is known to wait like an idle Go thread.
        waits: Whether it is blocked in a call.
        blocked: Whether its call has begun to wait on a blocking descriptor; see `may_wait`.
        gone: Whether the kernel has it, because it is exiting or in vfork.
        signaled: Whether it has a signal to handle or die of when it resumes.
        mask_at: The address of the signal mask that applies during its wait.
        awaited: The signals that it is waiting for.
        moved: The bytes that its unfinished call has already read or written.
        came: The descriptors that arrived with those bytes.
        aside: Whether it was preempted before a call and resumes by an event.
        rounds: Its registers at each visit of a spin loop since its last call (`spinning.py`).
        piped: The descriptor of the pipe that it wrote to last, or 0.
        refusals: How many of its connections in a row were refused with no pause between them.
        refused: When the last one was.
        yields: How often in a row it has yielded.
        yielded: When it last yielded.
    """

    __slots__ = (
        "aside",
        "awaited",
        "begun",
        "bits",
        "blocked",
        "came",
        "clears",
        "clock_reads",
        "deadline",
        "expired",
        "full_turns",
        "futex",
        "gone",
        "idles",
        "mask_at",
        "moved",
        "name",
        "nap",
        "next_clock_period",
        "number",
        "owner",
        "piped",
        "pollables",
        "process",
        "queued",
        "refusals",
        "refused",
        "rests",
        "result",
        "rounds",
        "server",
        "signaled",
        "tracee",
        "waits",
        "yielded",
        "yields",
    )

    def __init__(self, owner: Owner, process: Process, tid: int, number: int) -> None:
        """Register a thread with its real `tid` and the virtual thread id `number`."""
        self.owner = owner
        self.process = process
        self.number = number
        self.tracee = Tracee(tid)
        self.deadline: int | None = None
        self.result: int | None = None
        self.futex: list[Thread] | None = None  # the futex queue that it waits in
        self.bits = 0  # the bit set of its FUTEX_WAIT_BITSET
        self.pollables: list[Any] = []
        self.expired = self.nap = self.begun = self.queued = self.gone = False
        self.waits = self.signaled = self.aside = self.rests = self.blocked = False
        self.clears = self.mask_at = self.awaited = self.moved = self.yields = self.yielded = 0
        self.piped = self.refusals = self.refused = 0
        self.clock_reads = self.next_clock_period = 0  # see `clock_polling.py`
        self.full_turns = 0  # since it last waited; see `busy_polling.py`
        self.came: list[Any] = []
        self.rounds: list[list[int]] = []
        self.server = ""  # the one whose disk it sees as part of an action; see `action_views.py`
        self.idles: bool | None = None
        self.name = ""

    def is_jvm_service(self) -> bool:
        """Return whether this is one of the JVM's own background threads, judging by its name."""
        if self.idles is None:
            with open(f"/proc/{self.tracee.tid}/comm", "rb") as file:
                self.idles = file.read().strip() in JVM_SERVICE_THREADS
        return self.idles

    def may_wait(self, opened: OpenFileDescription) -> bool:
        """Return whether the thread's call on a descriptor blocks.

        Linux decides that when a call begins, so one that waits is not ended by a later O_NONBLOCK.
        """
        return self.blocked or not opened.flags & O_NONBLOCK

    def block_on(self, opened: OpenFileDescription, name: str) -> None:
        """Make the thread wait in the call `name` until a blocking descriptor changes."""
        self.name = name
        self.blocked = True
        self.wait_for([opened.pollable])

    def wait_for(self, pollables: Iterable[Any]) -> None:
        """Register the thread to be woken when any of the objects changes."""
        for pollable in pollables:
            pollable.watch.append(self)
            self.pollables.append(pollable)

    def forget(self) -> None:
        """Unregister the thread from all objects that it waits for."""
        for pollable in self.pollables:
            if self in pollable.watch:
                pollable.watch.remove(self)
        self.pollables.clear()

    @contextmanager
    def holding(self, data: bytes) -> Iterator[int]:
        """Yield the address of a temporary copy of `data` in the process, for an injected call.

        It lies below the stack, where another goroutine's stack may be, so the old bytes are restored.
        """
        process = self.process
        address = self.tracee.sp - _BELOW_STACK - len(data) & ~15
        kept = process.read(address, len(data))
        process.write(address, data)
        try:
            yield address
        finally:
            with suppress(OSError):  # The process has ended.
                process.write(address, kept)

    def masks(self) -> Masks:
        """Read the thread's signal masks from `/proc`."""
        with open(f"/proc/{self.process.pid}/task/{self.tracee.tid}/status", "rb", 0) as file:
            text = file.read()
        found = _MASKS.match(text, text.index(b"SigPnd:"))
        assert found is not None
        own, shared, *others = [int(digits, 16) for digits in found.groups()]
        return Masks(own | shared, *others)

    def cancel(self, result: int) -> None:
        """End the thread's wait early, with `result` as the result of its call."""
        if self.futex is not None:
            self.futex.remove(self)
            self.futex = None
        self.result = result

    def on_closed(self, pollable: object) -> None:
        """Do nothing when another thread closes what it waits for; as in Linux, it keeps waiting."""

    def woken(self, about: int = 0) -> None:
        """Make the thread ready, because something that it waits for has changed."""
        self.owner.ready(self)
