"""Run the threads of asyncio hosts as greenlets: `def` endpoints, executors and the program's own.

A thread stops wherever a real one could be preempted, and resuming it is an event that is always
enabled, such as `api!register.SELECT#1`. It stops before each SQL statement (`sqlite.py`), where it
waits for a lock, a queue, a socket or time, and after the calls that an input has selected
(`preemption.py`). It never stops between two calls, because CPython does not switch threads there.

A pool gives work to its most recently idle thread, as anyio does, so thread-local objects survive
from one request to the next. An event loop that has to wait for a thread lets it run, since nothing
else can happen on that loop. `threading_patches.py` makes the standard library use these threads.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import itertools
import math
import sys
import threading
from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from greenlet import GreenletExit, getcurrent, greenlet

from demi.core.events import Event
from demi.interpose.asyncio.host import HOST, Host, HostClock
from demi.interpose.asyncio.timers import LoopTimer, Timers
from demi.interpose.network.model import timer_slot
from demi.interpose.python.greenlets import prepare_for_tracing

OVERTAKEN = "overtaken"
"""The last part of the name of the event that resumes a thread which was preempted after a call."""
LOOP_IDENT = 1
"""What `threading.get_ident` returns on a host's event loop."""
MAX_DELAY_SECONDS = 0.2
"""How much virtual time may pass while a thread could run, unless an input has made it slow.

Lock timeouts are much longer.
"""
MAX_EXIT_ATTEMPTS = 20
"""A thread that catches `GreenletExit` this often at the end of a run is abandoned."""
_WRAPPING_PACKAGES = (
    "starlette",
    "fastapi",
    "asyncio",
    "functools",
    "contextvars",
    "anyio",
    "asgiref",
)

_process_keys = itertools.count(1)
_real_get_ident = threading.get_ident


class ThreadTimers(Timers):
    """The timers of a run, together with the events that resume threads."""

    __slots__ = ("preempted", "slow_until")

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.slow_until = -math.inf
        self.preempted: list[Event] = []
        """The threads that were preempted after a call. Those of one host resume in this order."""

    def arm_thread(
        self, host: Host, name: str, resume: Callable[[], None], overtaken: bool = False
    ) -> LoopTimer:
        """Add an event that calls `resume` and is enabled whatever the timer policy says."""
        slot = timer_slot(name)
        self.names[slot] = name
        timer = self.make(host, slot, host.clock.now, resume, (), host.context.copy())
        event = timer.event
        self.armed[event] = timer
        self.runnable.add(event)
        if overtaken:
            self.preempted.append(event)
        self.step.armed = [*self.step.armed, event]
        return timer

    def _forget(self, timer: LoopTimer) -> None:
        """Remove a timer or a thread's resume event from the queues."""
        if timer.event in self.runnable:
            self.runnable.remove(timer.event)
            if timer.event in self.preempted:
                self.preempted.remove(timer.event)
        else:
            super()._forget(timer)

    def drop_host(self, index: int) -> None:
        """Cancel all timers and runnable threads of a crashed host."""
        for event in sorted(self.runnable):
            if event[1] == index:
                self.disarm(self.armed[event])
        super().drop_host(index)

    def enabled(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None = None
    ) -> list[Event]:
        """Return the runnable threads, and the timers that may fire before they resume."""
        first_of_host = {event[1]: event for event in reversed(self.preempted)}
        queued = {*self.preempted}.difference(first_of_host.values())
        threads = [
            event for event in self.runnable if event[1] not in self.paused and event not in queued
        ]
        timers = super().enabled(clocks, deliveries or len(threads) > 0, since)
        if not threads:
            return timers
        until = max(self._latest_resume(threads), self.slow_until)
        return sorted({*(event for event in timers if self.armed[event].due <= until), *threads})

    def _latest_resume(self, threads: Iterable[Event]) -> float:
        """Return the virtual time by which one of these runnable threads must resume, unless threads have
        been slowed down: the earliest due time plus `MAX_DELAY_SECONDS`.
        """
        return min(self.armed[event].due for event in threads) + MAX_DELAY_SECONDS

    def allow_overtaking(self, now: float, seconds: float) -> None:
        """Let the timers that are due within some seconds fire while threads are runnable, too."""
        super().allow_overtaking(now, seconds)
        self.slow_until = now + seconds

    def take(self, event: Event) -> LoopTimer:
        """Remove and return the timer of an event, noting whether it fires ahead of a slow thread."""
        timer = super().take(event)
        if self.slow_until >= timer.due > timer.host.clock.now:
            threads = [ready for ready in self.runnable if ready[1] not in self.paused]
            if threads and timer.due > self._latest_resume(threads):
                late = self.armed[min(threads)].host.name
                self.forced_at = timer.due
                self.assume(
                    f"a timer of {timer.host.name} expires before a ready thread of {late} runs"
                )
        return timer


class ThreadId(NamedTuple):
    """The identity of a thread. A pool reuses it for one job after another."""

    ident: int
    """The number that the program sees, which is the same in every run."""
    key: int
    """A number that is unique in this process, since thread-local objects can outlive a run."""


_LoopState = tuple[Any, Any]
_swap_current_task = vars(asyncio.tasks)["_swap_current_task"]


def _swap_loop_state(new: _LoopState) -> _LoopState:
    """Install a running loop and its current task, and return the previous ones.

    asyncio stores both for each real thread, which all greenlets share.
    """
    loop = asyncio._get_running_loop()
    task = None if loop is None else _swap_current_task(loop, None)
    asyncio._set_running_loop(new[0])
    if new[0] is not None:
        _swap_current_task(*new)
    return loop, task


class HostThread(greenlet):  # type: ignore[misc]
    """A greenlet that simulates one thread of an asyncio host, or one job of a thread pool."""

    host: Host
    name = "thread"
    ident = key = 0
    dead = False
    """The run is over."""
    woken = False
    """Its last wait was ended by another thread, not by a timeout."""
    just_resumed = False
    """It was woken and has not reached a preemption point since, so the next one adds no choice."""
    timer: LoopTimer | None = None
    """The event that resumes it, while it is runnable."""
    object: Any = None
    """Its `threading.Thread`."""
    loop_state: _LoopState = None, None
    """The event loop and the task that run inside it, while it is suspended."""
    default_loop: Any = None
    """The loop that it gave to `asyncio.set_event_loop`."""

    def resume(self) -> None:
        """Run the thread until it waits again or ends."""
        if self.dead:
            return
        self.timer = None
        self.parent = getcurrent()
        outer_state = _swap_loop_state(self.loop_state)
        try:
            self.switch()
        finally:
            self.loop_state = _swap_loop_state(outer_state)
        if not self:
            self.host.loop.threads.forget(self)

    def time_out(self, waiting: list[HostThread]) -> None:
        """End this thread's wait with a timeout: remove it from the list `waiting` and resume it. Do
        nothing if it has been woken already.
        """
        if self in waiting:
            waiting.remove(self)
            self.resume()

    def make_runnable(self, reason: str) -> None:
        """Add the event that resumes the thread. The reason becomes part of its name."""
        name = f"{self.name}.{reason}"
        overtaken = reason == OVERTAKEN
        self.timer = self.host.loop.timers.arm_thread(self.host, name, self.resume, overtaken)


def running() -> HostThread | None:
    """Return the running thread, or None on a host's event loop and outside of hosts."""
    try:
        current = getcurrent()
    except RuntimeError:  # the interpreter is exiting, and finalizers still run
        return None
    return current if isinstance(current, HostThread) else None


class Job(NamedTuple):
    """A function that waits for a thread of a pool."""

    work: Callable[[], None]
    name: str
    context: contextvars.Context


@dataclass(slots=True)
class WorkerPool:
    """The threads of one executor on one host."""

    size: float = math.inf
    initializer: Callable[[], object] | None = None
    """Called once in each new thread."""
    busy: int = 0
    idle: list[ThreadId] = field(default_factory=list)
    queue: deque[Job] = field(default_factory=deque)
    waiting: list[HostThread] = field(default_factory=list)
    """The threads that wait until the pool has nothing to do."""


class HostThreads:
    """The threads of all hosts in one run. databases: the run's `RunDatabases`."""

    def __init__(self, databases: Any = None) -> None:
        prepare_for_tracing()
        self.databases = databases
        self.stops: dict[int, list[int]] = {}
        """For each host, the numbers of further calls after which a thread is preempted."""
        self.calls: Counter[int] = Counter()
        """For each host, the number of calls so far after which a thread could be preempted."""
        self.call_sites: list[tuple[str, int, int]] | None = None
        """While it is a list: the file, line and instruction of each call that has ended."""
        self._threads: list[HostThread] = []
        self._pools: dict[tuple[int, Hashable], WorkerPool] = {}
        self._count = 0
        self._loop_keys: dict[int, int] = {}

    def waiting(self, node: int) -> list[HostThread]:
        """Return the threads of a host that have started and are suspended."""
        return [
            thread
            for thread in self._threads
            if thread.host.index == node and thread.gr_frame is not None
        ]

    def pool(self, host: Host, executor: Hashable = None, **options: Any) -> WorkerPool:
        """Return the pool of an executor, made with these options on first use.

        Without an executor, it is the host's pool of unlimited size.
        """
        key = host.index, executor if executor is None else (host.incarnation, executor)
        if key not in self._pools:
            self._pools[key] = WorkerPool(**options)
        return self._pools[key]

    def submit(
        self,
        host: Host,
        function: Callable[..., Any],
        *args: Any,
        name: str = "",
        pool: WorkerPool | None = None,
    ) -> Any:
        """Run a function in a thread of a pool, and return an asyncio future of its result."""
        future = (asyncio._get_running_loop() or host.loop).create_future()

        def work() -> None:
            """Run the function, and store its result or exception in the future."""
            if future.done():  # it was cancelled while it was queued
                return
            try:
                result = function(*args)
                wait_for_latency(host, "return")
            except Exception as error:
                # A variable that outlived this block would keep the program's frames alive.
                if not future.done():
                    is_stop = isinstance(error, StopIteration)
                    future.set_exception(
                        RuntimeError(f"{error!r} in a thread") if is_stop else error
                    )
            else:
                if not future.done():
                    future.set_result(result)

        self.enqueue(host, pool or self.pool(host), work, name or thread_name(function))
        return future

    def enqueue(self, host: Host, pool: WorkerPool, work: Callable[[], None], name: str) -> None:
        """Start a job at once if the pool has room, and otherwise when an earlier one has ended."""
        job = Job(work, name, contextvars.copy_context())
        if pool.busy >= pool.size:
            pool.queue.append(job)
        else:
            pool.busy += 1
            self._make_worker(host, pool, job).resume()

    def _make_worker(self, host: Host, pool: WorkerPool, job: Job) -> HostThread:
        """Create the thread for a pool's job, reusing an idle thread's identity if there is one."""
        is_new = not pool.idle
        thread_id = self._new_id() if is_new else pool.idle.pop()
        work = job.work

        def run() -> None:
            """Run the job, then start the pool's next job or release this worker."""
            if is_new and pool.initializer is not None:
                pool.initializer()
            work()
            if host.loop.dead:
                return
            pool.idle.append(thread_id)
            if pool.queue:
                self._make_worker(host, pool, pool.queue.popleft()).make_runnable("start")
            else:
                pool.busy -= 1
                wake(pool.waiting, "shutdown")

        return self._make_thread(host, job._replace(work=run), thread_id)

    def start(self, host: Host, function: Callable[[], None], name: str) -> None:
        """Start a thread that belongs to no pool."""
        job = Job(function, name, contextvars.copy_context())
        self._make_thread(host, job, self._new_id()).resume()

    def _new_id(self) -> ThreadId:
        """Allocate the identity of a new thread."""
        self._count += 1
        return ThreadId(LOOP_IDENT + self._count, next(_process_keys))

    def _make_thread(self, host: Host, job: Job, thread_id: ThreadId) -> HostThread:
        """Create and register a simulated thread for a job, without starting it."""
        thread = HostThread(job.work)
        thread.host = host
        thread.name = job.name
        thread.ident, thread.key = thread_id
        thread.gr_context = job.context
        self._threads.append(thread)
        return thread

    def forget(self, thread: HostThread) -> None:
        """Drop a thread that has ended, and everything in its context."""
        if thread in self._threads:
            self._threads.remove(thread)
        thread.gr_context = None

    def loop_key(self, host: Host) -> int:
        """Return the process-wide unique number that identifies the thread of a host's event loop, as
        `ThreadId.key` does for other threads.
        """
        return self._loop_keys.setdefault(host.index, next(_process_keys))

    def run_one_thread(self, host: Host) -> bool:
        """Resume the first runnable thread of a host whose loop is blocked; False if there is none."""
        for thread in self._threads:
            if thread.host is host and thread.timer is not None and not thread.dead:
                thread.timer.cancel()
                thread.resume()
                return True
        return False

    def count_call(self, host: Host) -> bool:
        """Count a finished call, and return whether its thread is preempted here."""
        self.calls[host.index] += 1
        if self.call_sites is not None:
            self.call_sites.append(_call_site())
        stops = self.stops.get(host.index)
        if not stops:
            return False
        stops[0] -= 1
        if stops[0] > 0:
            return False
        stops.pop(0)
        return True

    def end(self) -> None:
        """End all threads. Their clean-up code runs without waiting for anything."""
        for thread in self._threads:
            thread.dead = True
        for thread in self._threads:
            outer_state = _swap_loop_state(thread.loop_state)
            for _ in range(MAX_EXIT_ATTEMPTS):
                if not thread:
                    break
                thread.parent = getcurrent()
                try:
                    thread.throw(GreenletExit)
                except BaseException:  # whatever its clean-up raises no longer matters
                    continue
            _swap_loop_state(outer_state)
        self._threads.clear()
        self._pools.clear()
        if self.databases is not None:
            self.databases.end()

    @staticmethod
    def sleep(seconds: float) -> bool:
        """Let the running thread wait for virtual time. Return False if no thread is running."""
        thread = running()
        if thread is None or thread.dead:
            return False
        wait([], seconds, "sleep")
        return True


def threads_of(host: Host | None) -> HostThreads | None:
    """Return the threads of a host's run, or None if it has none or there is no host."""
    threads: HostThreads | None = None if host is None else host.loop.threads
    return threads


def identity() -> int:
    """Replace `threading.get_ident`."""
    thread = running()
    if thread is not None:
        return thread.ident
    return _real_get_ident() if threads_of(HOST.get()) is None else LOOP_IDENT


def thread_name(function: Any) -> str:
    """Name a thread after the program's function, looking through the wrappers of libraries."""
    for _ in range(5):
        if not isinstance(function, functools.partial):
            break
        wrapped = [arg for arg in (*function.args, *function.keywords.values()) if callable(arg)]
        package = str(getattr(function.func, "__module__", "")).partition(".")[0]
        function = wrapped[0] if wrapped and package in _WRAPPING_PACKAGES else function.func
    name = getattr(function, "__qualname__", type(function).__name__)
    return str(name).replace("<locals>.", "").rpartition(".")[2].strip("<>") or "thread"


# ---- where threads stop


def pause(next_action: str) -> None:
    """Let the scheduler preempt the running thread here. The action names the resuming event."""
    thread = running()
    if thread is None or thread.dead or thread.host.loop.dead:
        return
    if thread.just_resumed:
        thread.just_resumed = False
        return
    thread.make_runnable(next_action)
    thread.parent.switch()


def wait_for_latency(host: Host, next_action: str) -> None:
    """If the world has latency, let the scheduler preempt the running thread before it tells a loop."""
    thread = running() if host.loop.has_latency else None
    if thread is not None:
        host.loop.has_waited = True
        thread.just_resumed = False
        pause(next_action)


def wait(waiting: list[HostThread], seconds: float | None, reason: str) -> bool:
    """Suspend the running thread until `wake(waiting)`. Return False if the time ran out first."""
    thread = running()
    if thread is None or thread.dead:
        raise GreenletExit
    thread.woken = False
    waiting.append(thread)
    host = thread.host
    timer = None
    if seconds is not None:
        name = f"{thread.name}.{reason}"
        due = host.clock.now + seconds
        timer = host.loop.timers.arm(
            host, name, due, thread.time_out, (waiting,), host.context.copy()
        )
    thread.parent.switch()
    if timer is not None:
        timer.cancel()
    thread.just_resumed = thread.woken
    return thread.woken


def wake(waiting: list[HostThread], reason: str) -> None:
    """Make all waiting threads runnable. The scheduler chooses which of them goes first."""
    while waiting:
        thread = waiting.pop(0)
        thread.woken = True
        if not thread.dead:
            thread.make_runnable(reason)


def _call_site() -> tuple[str, int, int]:
    """Return where the program has made the call that has just ended."""
    frame = sys._getframe(1)
    while frame.f_back is not None and frame.f_globals.get("__package__") == __package__:
        frame = frame.f_back
    return frame.f_code.co_filename, frame.f_lineno, frame.f_lasti


def call_ended(result: Any) -> Any:
    """Count a function call that has just returned, preempt the running thread if a preemption is
    scheduled at this count, and return `result` unchanged.
    """
    thread = running()
    if thread is not None and not thread.dead and thread.host.loop.threads.count_call(thread.host):
        pause(OVERTAKEN)
    return result
