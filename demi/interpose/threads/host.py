"""Define simulated threads and hosts, and track whose code is running.

All nodes share one process, so the clock, the host and the random stream depend on whose code is
running. `CURRENT` records that for all replaced library functions.

Programs read the clock very often, so reads are counted in C: each read advances an iterator over a
long list, and the iterator's position is the count.
"""

from __future__ import annotations

import errno
import weakref
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Any, Protocol

from demi.core.errors import ContractError
from demi.core.invariant import Failure
from demi.interpose.network.host import NodeHost
from demi.interpose.network.model import timer_slot
from demi.interpose.python import filesystem as files
from demi.interpose.python.call_sites import MissingError, call_site, failure_of
from demi.interpose.python.locks import LocalStorage
from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.interpreter_state import InterpreterState
from demi.interpose.threads.places import ACQUIRE, Place, lock_place
from demi.interpose.threads.visits import VisitRecorder
from demi.machine.disk import Disk


class Task:
    """One simulated thread.

    Attributes:
        waits: A description of what it is waiting for, for reports.
        lock: The lock that it is waiting for, if any.
        locals: The thread-local objects that it has used.
        serving: The id of the call that it was serving when it began to wait.
        slice_used: How many statements it has executed since it was last resumed, with time slices.
        lonely_slices: How many time slices in a row it has used up while no other thread could run.
        between: Functions to call in this thread that interrupt its wait.
    """

    __slots__ = (
        "args",
        "between",
        "deadline",
        "done",
        "func",
        "green",
        "host",
        "ident",
        "key",
        "killed",
        "kwargs",
        "locals",
        "lock",
        "lonely_slices",
        "name",
        "nth",
        "ready",
        "sentinel",
        "serving",
        "slice_used",
        "slot",
        "waits",
        "woken",
    )

    def __init__(
        self, host: ThreadHost, ident: int, name: str, func: Any, args: Any, kwargs: Any
    ) -> None:
        """Create a thread with the id `ident` that will call `func(*args, **kwargs)`."""
        self.host = host
        self.ident = ident
        self.name = name
        self.func = func
        self.args = args
        self.kwargs = kwargs
        self.slot = timer_slot(name)
        self.key = host.index, self.slot  # of its timer
        self.deadline: float | None = None  # of the timer that is armed
        self.nth = -1  # arming of that timer; of all that were named so, the last
        self.woken = self.done = self.killed = False
        self.ready = True
        self.waits = "its first step"
        self.serving = ""
        self.slice_used = self.lonely_slices = 0
        self.between: list[Callable[[], object]] = []
        self.lock: Any = None
        self.locals: list[weakref.ref[LocalStorage]] = []
        self.sentinel: Any = None
        self.green: Any = None


class WaitSlot:
    """A permanent registration for waiting on the same objects repeatedly.

    Attributes:
        task: The thread that is currently waiting, if any.
        fresh: Set to True whenever one of the objects changes.
    """

    __slots__ = ("fresh", "task")

    def __init__(self) -> None:
        self.task: Task | None = None
        self.fresh = True


_PROGRAMMING_ERRORS = (
    *(AssertionError, AttributeError, IndexError, KeyError, RuntimeError, TypeError),
    *(UnboundLocalError, ValueError),
)
STOPPED = -1
# what a thread waits for
SLEEPING = "time to pass"
SLICED = "its next time slice"
FIRST_SLICE_STATEMENTS = 20_000
LONG = 4  # statements in a step, as long as nothing is known of a node


class ThreadHost(NodeHost):
    """A node that runs a threaded Python program."""

    def __init__(self, index: int, name: str, clock: int = 0) -> None:
        """Create the node with this index and name, which reads the clock with the index `clock`."""
        self.disk: Disk | None = None  # in memory; None: files are the real ones
        self.streams: Sequence[Any] = ()  # its standard output and standard error
        self.modules: Any = None  # its `ModuleSwitch`
        self.signs: Sequence[Sequence[Any]] = ()  # not empty: something happened that is to be told
        self.switches: Sequence[str] = ()  # modules between whose statements threads may be stopped
        self.free_threaded = False  # may they be stopped inside an augmented assignment, too?
        self.opened_at_import: set[str] = (
            set()
        )  # the modules whose import has opened a socket or pipe
        self.defers_loop = False  # see `Program.defers_loop`
        self.databases: Any = None  # the `WorldDatabases`, unless SQLite is left alone
        self.racing_imports: Sequence[str] = ()  # see `import_races.py`
        self.time_slices = False  # is a thread that never waits preempted regularly?
        self.recorder: VisitRecorder | None = None  # while `visits` are being recorded
        super().__init__(index, name, clock)

    def reset(self, seed: int) -> None:
        """Clear the node's threads, descriptors, signal handlers and counters for a new run."""
        super().reset(seed)
        self.tasks: list[Task] = []  # alive, in order of their start
        self.runnable: deque[Task] = deque()
        self.idents = self.index * 1_000_000 + 1
        self.main_ident = self.idents
        self.fds: dict[int, Any] = {}
        self.next_fd = 1000
        self.made = 0  # threads and futures, ever: their order in sets
        self.handlers: dict[int, Any] = {}  # of signals
        self.alarm: Any = None  # `ITIMER_REAL`, once it was set
        self.socket_timeout: float | None = None  # of new sockets
        self.interruption: BaseException | None = None  # that SIGINT has raised last
        self.interrupted: set[int] = (
            set()
        )  # the threads that were made to call a handler or to raise
        self.module_locks: dict[str, Any] = {}
        self.signal = 0  # that a thread has waited for
        self.preempted: list[Task] = []  # in this step
        self.stopped_at: list[Place] = []  # the breakpoints that were hit in this step
        # Of this step; where no module counts them, locks taken.  stop: before which, or STOPPED
        self.statements = self.stop = 0
        self.slice_length = FIRST_SLICE_STATEMENTS
        self.interpreter = InterpreterState()
        self.logged_error: Failure | None = None  # the first; see `note_logged`
        self.has_finalized = False  # the garbage collector has found work for a `__del__` method
        self.has_exited = False  # its script has ended, so only daemon threads are left
        self.collector: Any = None  # its `LockedCollector`, in runs that have one
        self.clock_spins = 0  # how often a thread was made to wait for reading the clock
        self.slices = 0  # that its threads have used up
        self.was_starved = False  # a thread has never waited, although it was not the only one
        # of an event loop; 0 turns for none
        self.turns_until_stall = 0
        self.stall_seconds = 0.0
        self.longest = 0  # the most statements of a step
        self.lengths: dict[int, int] = {}  # sender or timer -> of the last such step

    def next_stop(self) -> None:
        """Load the next queued preemption, which is the number of preemption points after which the
        coming step stops, or 0 if none is queued.
        """
        self.stop = self.stops.pop(0) if self.stops else 0
        CURRENT.stopping = self if self.stop and not self.switches else None

    def may_stop(self) -> None:
        """Count a preemption point of the running thread, and preempt it if this is the chosen one."""
        self.statements += 1
        if self.statements == self.stop:
            self.stop_now()

    def reach(self, place: Place | None, owner: object = None) -> None:
        """Record that the running thread is at a place, and preempt it if a breakpoint is there.

        `owner` is the first argument of the function that the place is in.
        """
        task = CURRENT.task
        if place is None or task is None or CURRENT.dying or collecting:
            return
        if self.recorder is not None:
            self.recorder.add(task, place, owner)
        if self.breakpoints.is_hit(place.name):
            self.stopped_at.append(place)
            self.stop_now()

    def reach_lock(self, lock: object, operation: str) -> None:
        """Record that the running thread is about to acquire a lock or has just released one."""
        self.reach(lock_place(lock, operation))
        if self.recorder is not None and operation == ACQUIRE and CURRENT.task is not None:
            self.recorder.add_lock(CURRENT.task, lock)

    def begin(self, seed: int) -> None:
        """Start a new run, in which no visits are recorded."""
        self.recorder = None
        super().begin(seed)

    def note_logged(self, error: BaseException | None) -> None:
        """Remember an exception that the program has logged, if its type suggests a programming error."""
        is_closed = isinstance(error, OSError) and error.errno == errno.EBADF
        if error is not None and (is_closed or type(error) in _PROGRAMMING_ERRORS):
            with suppress(MissingError):  # The fault is demi's.
                self.logged_error = self.logged_error or failure_of(self.name, error)

    def main_thread(self) -> Task | None:
        """Return the main thread, or None if it has ended."""
        return next((task for task in self.tasks if task.ident == self.main_ident), None)

    def is_starving(self, busy: Task) -> bool:
        """Return whether a thread that never waits keeps another one from running: one that is ready, or
        that sleeps or waits for a lock with a timeout.
        """
        return any(
            task.ready or (task.deadline is not None and task.waits in (SLEEPING, SLICED, "a lock"))
            for task in self.tasks
            if task is not busy
        )

    def stop_now(self) -> None:
        """Preempt the running thread, so that other events can happen before the rest of its step."""
        if CURRENT.kernel is not None:
            self.stop = STOPPED
            if CURRENT.task is not None:
                self.preempted.append(CURRENT.task)
            CURRENT.kernel.pause()


class Threadlets(Protocol):
    """The interface of the thread kernel that the replaced library functions use.

    Attributes:
        clocks: The virtual time of each clock, in seconds.
        failures: The exceptions that ended threads, with their hosts.
        spun: Log lines about threads that busy-waited or ended early.
        armings: The number of timed waits so far, for each thread.
    """

    clocks: list[float]
    has_shown_time: bool
    failures: list[tuple[ThreadHost, BaseException]]
    spun: list[str]
    armings: dict[tuple[int, int], int]

    def spins(self) -> None:
        """Make the running thread wait, because it is busy-waiting on the clock."""

    def pause(self) -> None:
        """Preempt the running thread and queue it behind the other ready threads."""

    def notify_waiters(self, thing: Any) -> None:
        """Wake the threads that wait for an object that has changed."""

    def block(self, timeout: float | None = None, waits: str = "") -> bool:
        """Suspend the running thread until it is woken; return False on timeout."""

    def watch(self, watches: Sequence[list[Task]], timeout: float | None, waits: str) -> bool:
        """Add the running thread to each wait queue in `watches`, and suspend it until one is notified;
        return False on timeout. `waits` describes what it waits for.
        """


class Current:
    """The kernel, host and thread whose code is running.

    Attributes:
        now: The host's virtual time, which stands still while its code runs.
        inside: The same as `host`, but None while a debugger is only inspecting the host.
        stopping: The host, during a step that is to be preempted before a lock.
        watching: The host, while it has breakpoints or its visited places are being recorded.
        locks: The total number of lock acquisitions so far.
    """

    __slots__ = (
        "dying",
        "host",
        "inside",
        "kernel",
        "locks",
        "now",
        "stopping",
        "task",
        "watching",
    )

    def __init__(self) -> None:
        self.inside: ThreadHost | None = None
        self.stopping: ThreadHost | None = None
        self.watching: ThreadHost | None = None
        self.kernel: Threadlets | None = None
        self.host: ThreadHost | None = None
        self.task: Task | None = None
        self.now = 0.0
        self.dying = False
        self.locks = 0


CURRENT = Current()


def _on_disk() -> ThreadHost | None:
    """Return the running host if it has a simulated disk, else None."""
    host = CURRENT.host
    return host if host is not None and host.disk is not None else None


files.register(_on_disk)


def here() -> ThreadHost:
    """Return the host whose code is running; raise ContractError if there is none."""
    host = CURRENT.host
    if host is None:
        raise ContractError(
            "the program's code was called while none of its simulated threads was running",
            where=call_site(2),
            remedy="call it from a thread of a node",
        )
    return host


LOOKS_MAX = 20_000  # of one thread between two waits


class _Last:
    """The sentinel at the end of the clock-read counter; a thread that reaches it is busy-waiting."""

    @property
    def now(self) -> float:
        """Make the busy-waiting thread wait, then return the virtual time."""
        rewind(LOOKS_MAX)  # it stays the last
        if CURRENT.kernel is not None:
            CURRENT.kernel.spins()
        return CURRENT.now


_reads: Any = iter([CURRENT] * LOOKS_MAX + [_Last()])
rewind: Callable[[int], None] = _reads.__setstate__
"""Set the count of clock reads."""
unread: Callable[[], int] = _reads.__length_hint__
"""Return LOOKS_MAX + 1 minus the count of clock reads."""
monotonic: Callable[[], float] = partial(next, map(attrgetter("now"), _reads))
"""Return the virtual seconds since the start of the run, and count the read."""
