"""Run threads as greenlets, and provide the one place where an intercepted thread waits.

Every blocking call of a program ends in `Kernel.block`. Between two such calls a thread runs without
interruption, and the scheduler decides which thread runs next. Quiescence is therefore exact: no
thread can run.

A thread that waits with a timeout is an armed timer, named after the thread. A thread is named after
its function (`handle`, `handle.2`), never by a global counter. A crash drops greenlets without
running their clean-up code. A suspended greenlet would keep its stack for ever, so each is ended by
an exception when the run is over.
"""

from __future__ import annotations

import re
import traceback
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

import greenlet

from demi.core.errors import ContractError, DemiError
from demi.core.real_time import SLOWDOWN
from demi.interpose.network.model import Armed
from demi.interpose.python.call_sites import call_site
from demi.interpose.python.greenlets import prepare_for_tracing
from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.host import (
    CURRENT,
    LOOKS_MAX,
    Task,
    ThreadHost,
    Threadlets,
    here,
    rewind,
    unread,
)
from demi.interpose.threads.watchdog import WallBudget, set_aside, stop_running

_NOT_IN_A_WORD = re.compile(r"[^\w.-]")
_KILLS_MAX = 50  # a thread that catches its own end this often is left where it is
PEER_GONE = ConnectionResetError, BrokenPipeError, ConnectionAbortedError
_END_SECONDS = 0.3 * SLOWDOWN  # of wall time, for what a thread does at its end without waiting
SPINS = "spins on the clock in "  # how a line of `Kernel.spun` about the clock begins


def finalize_all(kernel: Threadlets, tasks: Sequence[Task], endless: set[tuple[int, str]]) -> None:
    """End all greenlets of a finished run.

    `endless` collects, by node and name, the threads that ignored this request; they are not asked
    again.
    """
    if not tasks:
        return
    CURRENT.dying = True
    kept = CURRENT.kernel, CURRENT.host, CURRENT.task
    formats = traceback.format_exc  # programs print what ends their threads, at length
    vars(traceback)["format_exc"] = lambda *args, **kwargs: ""
    try:
        with _ENDING:
            for task in tasks:
                green = task.green
                name = (task.host.index, task.name)
                if not green or green.dead:
                    continue
                if name in endless:
                    set_aside(task)
                    continue
                task.slot = 0
                CURRENT.kernel = kernel
                CURRENT.host = task.host
                CURRENT.task = task
                green.parent = greenlet.getcurrent()
                _ENDING.begin()  # each has its own time
                green.switch()  # it waits in `Kernel.block`, and ends there
                if not green.dead:
                    endless.add(name)
    finally:
        vars(traceback)["format_exc"] = formats
        CURRENT.dying = False
        CURRENT.kernel, CURRENT.host, CURRENT.task = kept


_ENDING = WallBudget(_END_SECONDS)


def exit_thread() -> bool:
    """End the running thread, which is about to wait although its run is over."""
    task = CURRENT.task
    if task is not None:
        task.slot += 1  # kills so far; the slot is not needed any more
        if task.slot > _KILLS_MAX:
            set_aside(task)
            greenlet.getcurrent().parent.switch()
    raise greenlet.GreenletExit


MAX_SURVEYED_SPINS = 20
"""If threads spin on the clock more often in an ordinary run, a search gives them time slices instead."""
SPIN_SECONDS = 0.05  # what a thread that spins on the clock is made to wait then
_now_running = greenlet.getcurrent
_LATER: Any = CURRENT  # the same after a switch, when it may say something else


def kernel() -> Kernel:
    """Return the kernel of the node that is running."""
    found = CURRENT.kernel
    if not isinstance(found, Kernel):
        here()  # raises
        raise AssertionError("a host is running without its kernel")
    return found


class Kernel:
    """All threads of all hosts of one run. With `shared`, the hosts have one clock instead of one
    each.

    `sleepers` holds the threads that wait with a timeout, by host and slot; `on_arm` and `on_disarm`
    are called when it changes. `looked` becomes true when a thread may have read the shared clock.
    """

    def __init__(self, names: Sequence[str], *, shared: bool = True) -> None:
        """Create one host for each name; with `shared`, they all read the same clock."""
        prepare_for_tracing()
        self.hosts = [ThreadHost(i, name, 0 if shared else i) for i, name in enumerate(names)]
        self._shared = shared
        self.by_address: dict[str, ThreadHost] = {}
        for host in self.hosts:
            self.by_address[host.name] = self.by_address[host.address] = host
        self.on_arm: Callable[[Task, int], None] = lambda task, n: None
        self.on_disarm: Callable[[Task, int], None] = lambda task, n: None
        self.network: Any = None
        self.failures: list[tuple[ThreadHost, BaseException]] = []
        self.spun: list[str] = []
        self._endless: set[tuple[int, str]] = set()
        self.reset(0)

    def reset(self, seed: int) -> None:
        """End all threads of the last run and prepare for a new one."""
        if hasattr(self, "graves"):
            tasks = [*self.graves, *(task for host in self.hosts for task in host.tasks)]
            finalize_all(self, tasks, self._endless)
        self.seed = seed
        self.graves: list[Task] = []  # of hosts that crashed
        self.clocks = [0.0] * len(self.hosts)
        self.armings: dict[tuple[int, int], int] = {}
        self.sleepers: dict[tuple[int, int], Task] = {}
        self.failures.clear()
        self.looked = False
        self.has_shown_time = False  # in this step, also as the date of a file
        # has an event loop run before any event?
        self.is_starting = True
        self.starts_loop = False
        self.lost_time = ""  # describes the last stall of an event loop
        self.spun.clear()
        for host in self.hosts:
            host.begin(seed)

    # ---- clocks

    def now(self, host: ThreadHost) -> float:
        """Return the virtual time of a host in seconds."""
        return self.clocks[host.clock]

    def advance(self, host: ThreadHost, to: float) -> None:
        """Move a host's clock forward, never back."""
        self.clocks[host.clock] = max(self.clocks[host.clock], to)

    def spins(self) -> None:
        """Make the running thread wait, because it has read the clock or polled too often."""
        if CURRENT.dying:
            exit_thread()
        if CURRENT.task is not None:
            host = CURRENT.task.host
            host.clock_spins += 1
            is_surveyed = host.recorder is not None and not host.time_slices
            if is_surveyed and host.clock_spins > MAX_SURVEYED_SPINS and len(host.tasks) > 1:
                host.was_starved = True
                stop_running("never waits")
            self.spun.append(SPINS + call_site(2))
            self.block(SPIN_SECONDS, "the clock it spins on")

    def begin_turn(self) -> None:
        """Count a turn of the running thread's event loop, and let it lose time if a stall is due."""
        host = here()
        task = CURRENT.task
        if task is None or CURRENT.dying or collecting:
            return
        if host.recorder is not None:
            host.recorder.add_turn(task.ident)
        if self.is_starting and not self.starts_loop:
            self.starts_loop = True
            if host.defers_loop:
                self.block(0.0, "time to pass")
        if host.turns_until_stall:
            host.turns_until_stall -= 1
            if not host.turns_until_stall:
                seconds = host.stall_seconds
                self.lost_time = (
                    f"{host.name} loses {seconds:.3g} s between two turns of its event loop"
                )
                self.block(seconds, "time to pass")

    # ---- threads

    def spawn(
        self, host: ThreadHost, func: Any, args: Any = (), kwargs: Any = None, name: str = ""
    ) -> Task:
        """Create a thread that is ready to run."""
        base = name or name_of(func)
        taken = {task.name for task in host.tasks}
        name = base
        k = 1
        while name in taken:
            k += 1
            name = f"{base}.{k}"
        task = Task(host, host.idents, name, func, args, kwargs or {})
        task.nth = self.armings.get(task.key, -1)
        host.idents += 1
        task.green = greenlet.greenlet(self._main)
        host.tasks.append(task)
        host.runnable.append(task)
        return task

    def _main(self, task: Task) -> None:
        """Run a thread's function, record any exception, and mark the thread as finished."""
        try:
            task.func(*task.args, **task.kwargs)
            self._drop_locals(task)
        except SystemExit, greenlet.GreenletExit:
            pass
        except BaseException as error:
            self.failed(task.host, error)
        task.done = True
        self.armings[task.key] = task.nth
        if not CURRENT.dying:
            if task in task.host.tasks:
                task.host.tasks.remove(task)
            if task.sentinel is not None and task.sentinel.locked():
                task.sentinel.release()

    def _drop_locals(self, task: Task) -> None:
        """Release the thread-local data of a thread that ends. The main thread keeps its own."""
        if not task.locals or task.ident == task.host.main_ident:
            return
        while task.locals:
            if (storage := task.locals.pop()()) is not None:
                storage.by_thread.pop(task.ident, {}).clear()

    def failed(self, host: ThreadHost, error: BaseException) -> None:
        """Record, once, that a thread's function has raised an exception.

        A server loses a thread with each client that disconnects and carries on, so that is only
        logged.
        """
        task = CURRENT.task
        if CURRENT.dying or any(known is error for _, known in self.failures):
            return
        is_main = task is None or task.ident == host.main_ident
        if host.has_exited and not isinstance(error, DemiError):
            return  # The interpreter would have stopped this daemon thread.
        if error is host.interruption and is_main:
            host.ended = "signal 2"
        elif isinstance(error, PEER_GONE) and task is not None and not is_main:
            line = f"thread {task.name} ended, its peer is gone: {error}"
            if line not in self.spun[-1:]:
                self.spun.append(line)
        else:
            self.failures.append((host, error))

    def run(self, task: Task) -> None:
        """Run a ready thread until it waits or ends. The modules of its node must be in place."""
        host = task.host
        green = task.green
        current = CURRENT
        runnable = host.runnable
        if runnable[0] is task:
            runnable.popleft()
        else:
            runnable.remove(task)
        task.ready = False
        task.slice_used = 0
        outer = _now_running()
        if green.parent is not outer:
            green.parent = outer
        before = current.task
        current.task = task
        current.now = self.clocks[host.clock]
        rewind(0)
        try:
            if green or green.dead:
                green.switch()
            else:
                green.switch(task)
        finally:
            current.task = before
            if self._shared and unread() <= LOOKS_MAX:
                self.looked = self.has_shown_time = True

    def settle(self, host: ThreadHost, limit: int = 1_000_000) -> int:
        """Run the ready threads of a host in order until all wait, and return how many were run."""
        done = 0
        while host.runnable and done < limit and not host.ended:
            self.run(host.runnable[0])
            done += 1
        return done

    def block(self, timeout: float | None = None, waits: str = "") -> bool:
        """Suspend the running thread until it is woken. Return False if the timeout expires first."""
        task = CURRENT.task
        if CURRENT.dying:
            return exit_thread()
        if collecting:
            raise self._refuse_to_wait(waits)
        if task is None:
            raise ContractError(
                f"a call outside the node's simulated threads would wait forever for {waits or 'something'}",
                where=call_site(2),
                remedy=(
                    "do not block while a module is being imported or in `observe`; to run a "
                    "script, name its file without a function"
                ),
            )
        end = 0.0
        while True:
            task.woken = False
            task.waits = waits
            if timeout is not None:
                now = self.clocks[task.host.clock]
                task.deadline = end = now + timeout if timeout > 0 else now
                key = task.key
                task.nth = n = task.nth + 1
                self.sleepers[key] = task
                self.on_arm(task, n)
            task.green.parent.switch()  # comes back when it is run again
            if _LATER.dying:
                exit_thread()
            if task.killed:
                task.killed = False
                raise SystemExit
            if not task.between:
                return task.woken
            woken = task.woken
            self._answer_interrupts(task)
            if timeout is not None:
                timeout = end - self.clocks[task.host.clock]
            if woken or (timeout is not None and timeout <= 0):
                return woken

    def _answer_interrupts(self, task: Task) -> None:
        """Make the calls that were queued to interrupt this thread's wait."""
        while task.between:
            task.between.pop(0)()

    def _refuse_to_wait(self, waits: str) -> ContractError:
        """Return the error for code that would wait inside the garbage collector."""
        error = ContractError(
            f"code called by the garbage collector would wait for {waits or 'something'}",
            where=call_site(3),
            remedy=(
                "`__del__` may wait, but weak reference callbacks and the `finally` of an "
                "abandoned generator may not; close the object after its last use"
            ),
        )
        self.failures.append((here(), error))
        return error

    def pause(self) -> None:
        """Preempt the running thread, and queue it behind the other ready ones."""
        task = CURRENT.task
        if task is not None and not collecting:
            if CURRENT.dying:
                exit_thread()
            task.host.runnable.append(task)
            task.woken = True
            task.ready = True
            task.waits = "its turn"
            task.green.parent.switch()
            if _LATER.dying:
                exit_thread()
            if task.between:
                self._answer_interrupts(task)

    def wait(
        self, watch: list[Task], ready: Callable[[], Any], timeout: float | None, waits: str
    ) -> bool:
        """Block the running thread in the wait queue `watch` until `ready()` is true, and return False on
        timeout. `waits` describes what it waits for.
        """
        end = None if timeout is None else self.now(here()) + timeout
        watches = (watch,)
        while True:
            woken = self.watch(watches, timeout, waits)
            if ready():
                return True
            if not woken:
                return False
            if end is not None:
                timeout = end - self.now(here())

    def watch(self, watches: Sequence[list[Task]], timeout: float | None, waits: str) -> bool:
        """Block the running thread until one of the wait queues in `watches` is notified, and return
        False on timeout. `waits` describes what it waits for.
        """
        task = CURRENT.task
        if task is None:
            return self.block(timeout, waits)
        for watch in watches:
            watch.append(task)
        try:
            return self.block(timeout, waits)
        finally:
            for watch in watches:
                if watch and watch[-1] is task:
                    del watch[-1]
                elif task in watch:
                    watch.remove(task)

    def notify(self, watch: list[Task]) -> None:
        """Wake all threads in a wait queue."""
        for task in watch:
            self.wake(task)

    def notify_waiters(self, thing: Any) -> None:
        """Wake all threads that wait for a file object."""
        for task in thing.watch:
            self.wake(task)
        for seat in thing.seats:
            seat.fresh = True
            if seat.task is not None:
                self.wake(seat.task)

    def wake(self, task: Task) -> None:
        """Make a waiting thread ready, so that it can check its condition again."""
        if not task.ready and not task.done and task is not CURRENT.task and not CURRENT.dying:
            task.woken = task.ready = True
            if task.deadline is not None:
                task.deadline = None
                del self.sleepers[task.key]
                self.on_disarm(task, task.nth)
            task.host.runnable.append(task)
        elif task.between:
            task.woken = True  # it would have gone on without the interrupt, too

    def interrupt(self, task: Task, call: Callable[[], object], *, wakes: bool = True) -> None:
        """Have a waiting thread make a call and then wait again, unless the call raises.

        Without `wakes`, the call is made only when the thread resumes for another reason.
        """
        if wakes and not task.ready:
            self.wake(task)
            task.woken = False
        task.between.append(call)
        task.host.interrupted.add(task.ident)

    def kill(self, task: Task) -> None:
        """End a waiting thread where it waits, and run its clean-up code."""
        task.killed = not task.ready and not task.done
        self.wake(task)

    # ---- timers

    def armed(self) -> Armed:
        """Return the (sequence number, thread name, deadline) of each armed timer, keyed by (host index,
        timer slot).
        """
        return {key: (t.nth, t.name, t.deadline or 0.0) for key, t in self.sleepers.items()}

    def fire(self, host: int, slot: int) -> Task:
        """Expire the timeout of a thread: advance the clock to its deadline, and make it ready."""
        task = self.sleepers.pop((host, slot))
        deadline = task.deadline
        clocks = self.clocks
        clock = task.host.clock
        assert deadline is not None
        clocks[clock] = max(clocks[clock], deadline)
        task.deadline = None
        task.woken = False
        task.ready = True
        task.host.runnable.append(task)
        return task

    def due(self) -> tuple[int, int] | None:
        """Return the host and slot of the earliest timer. Ties go by host, then by thread name."""
        if not self.sleepers:
            return None
        return min(self.sleepers.values(), key=lambda t: (t.deadline, t.key[0], t.name)).key

    # ---- ends

    def crash(self, host: ThreadHost) -> None:
        """Drop all threads of a host, without running their clean-up code."""
        for task in host.tasks:
            if task.deadline is not None:
                task.deadline = None
                del self.sleepers[task.key]
                self.on_disarm(task, task.nth)
            self.armings[task.key] = task.nth
            task.done = True  # what still arrives at an old connection wakes nobody
            self.graves.append(task)
        host.tasks = []
        host.runnable = deque()
        host.up = False

    def raise_own(self) -> None:
        """Re-raise the first DemiError that has ended a thread, so that it is not reported as a failure
        of the program under test.
        """
        for _, error in self.failures:
            if isinstance(error, DemiError):
                raise error


def name_of(func: Any) -> str:
    """Return the name of a thread that runs a function."""
    owner = getattr(func, "__self__", None)
    target = getattr(owner, "_target", None)
    if target is not None:
        func = target
    elif owner is not None and getattr(func, "__name__", "") == "_bootstrap":
        return type(owner).__name__
    func = getattr(func, "func", func)  # a partial
    word = getattr(func, "__name__", None) or type(func).__name__
    return word if word.isidentifier() else _NOT_IN_A_WORD.sub("_", word) or "thread"
