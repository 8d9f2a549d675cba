"""Threads and hosts as data, whose code runs now, how often it has read the clock, and whether it ever waits.

One process runs all nodes, so "now", "here" and "my random numbers" mean something only
when it is known whose code runs; `CURRENT` says it, and every substitute asks there.

Programs read the clock many times a step, so counting a read is done in C: the next of a list of one
thing, again and again; its place in the list is the count.

Not here: running threads (`threadlets.py`), and what becomes of one that never waits (`watchdog.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Protocol

from demi.core.errors import ContractError
from demi.core.world import PlaceVisit
from demi.interpose.network.host import NodeHost
from demi.interpose.network.model import timer_slot
from demi.interpose.python import filesystem as files
from demi.interpose.python.call_sites import call_site
from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.places import Place, lock_place
from demi.machine.disk import Disk


class Task:
    """One thread.  waits: what it waits for, for reports; lock: the lock it waits for, if that.

    serving: the id of the call for which it began to wait.  between: calls that interrupt its wait.
    """

    __slots__ = ("args", "between", "deadline", "done", "func", "green", "host", "ident", "key",
                 "killed", "kwargs", "lock", "name", "nth", "ready", "sentinel", "serving", "slot",
                 "waits", "woken")  # fmt: skip

    def __init__(
        self, host: ThreadHost, ident: int, name: str, func: Any, args: Any, kwargs: Any
    ) -> None:
        self.host, self.ident, self.name = host, ident, name
        self.func, self.args, self.kwargs = func, args, kwargs
        self.slot = timer_slot(name)
        self.key = host.index, self.slot  # of its timer
        self.deadline: float | None = None  # of the timer that is armed
        self.nth = -1  # arming of that timer; of all that were named so, the last
        self.woken = self.done = self.killed = False
        self.ready = True
        self.waits = "its first step"
        self.serving = ""
        self.between: list[Callable[[], object]] = []
        self.lock: Any = None
        self.sentinel: Any = None
        self.green: Any = None


class WaitSlot:
    """Where a thread waits again and again for the same things; task: the one that does now.

    fresh: one of them has changed since this was set to False.
    """

    __slots__ = ("fresh", "task")

    def __init__(self) -> None:
        self.task: Task | None = None
        self.fresh = True


STOPPED = -1
LONG = 4  # statements in a step, as long as nothing is known of a node


class ThreadHost(NodeHost):
    """A node that runs a threaded Python program."""

    def __init__(self, index: int, name: str, clock: int = 0) -> None:
        self.disk: Disk | None = None  # in memory; None: files are the real ones
        self.streams: Sequence[Any] = ()  # its standard output and standard error
        self.modules: Any = None  # its `ModuleSwitch`
        self.signs: Sequence[Sequence[Any]] = ()  # not empty: something happened that is to be told
        self.switches: Sequence[str] = ()  # modules between whose statements threads may be stopped
        self.free_threaded = False  # may they be stopped inside an augmented assignment, too?
        super().__init__(index, name, clock)

    def reset(self, seed: int) -> None:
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
        self.signal = 0  # that a thread has waited for
        self.preempted: list[Task] = []  # in this step
        self.stopped_at: list[Place] = []  # the breakpoints that were hit in this step
        # Of this step; where no module counts them, locks taken.  stop: before which, or STOPPED
        self.statements = self.stop = 0
        self.longest = 0  # the most statements of a step
        self.lengths: dict[int, int] = {}  # sender or timer -> of the last such step

    def next_stop(self) -> None:
        """A step begins that is to be stopped, or follows one that was."""
        self.stop = self.stops.pop(0) if self.stops else 0
        CURRENT.stopping = self if self.stop and not self.switches else None

    def may_stop(self) -> None:
        """The running thread is in front of a statement or a lock where it may be stopped."""
        self.statements += 1
        if self.statements == self.stop:
            self.stop_now()

    def reach(self, place: Place | None) -> None:
        """Record that the running thread is at a place, and preempt it if a breakpoint is there."""
        task = CURRENT.task
        if place is None or task is None or CURRENT.dying or collecting:
            return
        if self.visits is not None:
            visit = PlaceVisit(self.index, place.name, task.ident, place.reads, place.writes)
            self.visits.append(visit)
        if self.breakpoints.is_hit(place.name):
            self.stopped_at.append(place)
            self.stop_now()

    def reach_lock(self, lock: object, operation: str) -> None:
        """The running thread is about to acquire a lock, or has just released one."""
        self.reach(lock_place(lock, operation))

    def stop_now(self) -> None:
        """The running thread steps back, so that something else may come before the rest of its step."""
        if CURRENT.kernel is not None:
            self.stop = STOPPED
            if CURRENT.task is not None:
                self.preempted.append(CURRENT.task)
            CURRENT.kernel.pause()


class Threadlets(Protocol):
    """What the substitutes need from the threads of a run, without knowing how they are switched.

    clocks: seconds, one per clock.  failures: what ended a thread.  armings: waits with a timeout so far.
    spun: lines for the log about threads that did not wait, and those that ended early.
    """

    clocks: list[float]
    failures: list[tuple[ThreadHost, BaseException]]
    spun: list[str]
    armings: dict[tuple[int, int], int]

    def spins(self) -> None:
        """The running thread reads the clock and does nothing else."""

    def pause(self) -> None:
        """The running thread steps back behind the others that are ready."""

    def notify_waiters(self, thing: Any) -> None:
        """Something that may be waited for has changed."""

    def block(self, timeout: float | None = None, waits: str = "") -> bool:
        """The running thread waits; False when the time was up."""

    def watch(self, watches: Sequence[list[Task]], timeout: float | None, waits: str) -> bool:
        """The running thread waits for one of several; False when the time was up."""


class Current:
    """Whose code runs now, for the substitutes.

    now: the host's clock, which stands still while its code runs.  inside: the same host, but None where
    somebody only looks at it, who imports and prints as everybody else.  stopping: the same host in a step
    that is to be stopped in front of a lock.  locks: how many were taken so far, by all.
    watching: the same host while it has breakpoints, or while its visits of places are recorded.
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
    host = CURRENT.host
    return host if host is not None and host.disk is not None else None


files.register(_on_disk)


def here() -> ThreadHost:
    """The node whose code runs.  Raises ContractError outside of any."""
    host = CURRENT.host
    if host is None:
        raise ContractError(
            "the program was called outside a step",
            where=call_site(2),
            remedy="call it from a thread of a node",
        )
    return host


LOOKS_MAX = 20_000  # of one thread between two waits


class _Last:
    """What stands at the end of the list: whoever gets there is made to wait."""

    @property
    def now(self) -> float:
        rewind(LOOKS_MAX)  # it stays the last
        if CURRENT.kernel is not None:
            CURRENT.kernel.spins()
        return CURRENT.now


_reads: Any = iter([CURRENT] * LOOKS_MAX + [_Last()])
rewind: Callable[[int], None] = _reads.__setstate__
"""Count from here on."""
unread: Callable[[], int] = _reads.__length_hint__
"""LOOKS_MAX + 1, less the looks since then."""
monotonic: Callable[[], float] = partial(next, map(attrgetter("now"), _reads))
"""Virtual seconds since the beginning of the run."""
