"""Threads of an asyncio host: endpoints written `def`, executors, and what a program starts itself.

A thread that runs as a greenlet of the host can be stopped where a real one may be
overtaken, and that it goes on is then an event like all others (`api!register.SELECT#1`), always possible.
It stops before each statement of SQL (`databases.py`), where it waits (a lock, a queue, `time.sleep`), and
after calls that an input has chosen.

Between two calls it never stops: since Python 3.10 a thread of CPython gives way only where a function
begins, where a call into C ends and where a loop goes round, so `if left: left -= 1` is one piece.

The locks of a host are made by `threading`, whose conditions, events and queues run above them as they are.
A pool gives work to the thread that was idle for the shortest time, as anyio does; so thread-local objects
live on from request to request.  An event loop that has to wait for a thread lets it run, as nothing else can
happen on that loop.  Not here: threads of programs without a loop (`demi/interpose/threads`).
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import itertools
import queue
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from greenlet import GreenletExit, getcurrent, greenlet

from demi.core.events import Event
from demi.interpose.asyncio.host import HOST, Host, HostClock, Stuck
from demi.interpose.asyncio.timers import LoopTimer, Timers
from demi.interpose.network.model import timer_slot
from demi.interpose.python.patching import PatchTable, install, remove
from demi.interpose.threads.stdlib import threading as locals_of

OVERTAKEN = "overtaken"
_keys = itertools.count(1)  # of threads in this process, for what is kept by thread


class ThreadTimers(Timers):
    """Timers, and threads that may go on at any time; who was overtaken does so after who was before.

    overtaken: those, in that order.
    """

    __slots__ = ("going", "overtaken")

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.going: set[Event] = set()
        self.overtaken: list[Event] = []

    def arm_thread(
        self, host: Host, name: str, resume: Callable[[], None], overtaken: bool = False
    ) -> LoopTimer:
        """A thread waits for its turn."""
        slot = timer_slot(name)
        self.names[slot] = name
        timer = self.make(host, slot, host.clock.now, resume, (), host.context.copy())
        event = timer.event
        self.armed[event] = timer
        self.going.add(event)
        if overtaken:
            self.overtaken.append(event)
        self.step.armed = [*self.step.armed, event]
        return timer

    def _forget(self, timer: LoopTimer) -> None:
        if timer.event in self.going:
            self.going.remove(timer.event)
            if timer.event in self.overtaken:
                self.overtaken.remove(timer.event)
        else:
            super()._forget(timer)

    def drop_host(self, index: int) -> None:
        for event in sorted(self.going):
            if event[1] == index:
                self.disarm(self.armed[event])
        super().drop_host(index)

    def enabled(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None = None
    ) -> list[Event]:
        """See `Timers`; and the threads of hosts that are not paused, for which little time passes."""
        first = {event[1]: event for event in reversed(self.overtaken)}  # of each host
        late = {*self.overtaken}.difference(first.values())
        awake = [one for one in self.going if one[1] not in self.paused and one not in late]
        found = super().enabled(clocks, deliveries or len(awake) > 0, since)
        if not awake:
            return found
        until = min(self.armed[event].due for event in awake) + LATE_SECONDS
        return sorted({*(event for event in found if self.armed[event].due <= until), *awake})


LATE_SECONDS = (
    0.2  # that a thread which could go on waits at most: locks are waited for much longer
)


class HostThread(greenlet):  # type: ignore[misc]
    """One thread.  ident: as its program sees it.  key: unlike that of any other in this process."""

    host: Host
    name = "thread"
    ident = key = 0
    dead = False
    woken = False  # by another, and not by time
    fresh = False  # it has just been let go on where it waited
    timer: LoopTimer | None = None  # by which it goes on
    object: Any = None  # `threading.Thread`

    def resume(self) -> None:
        """Run it until it waits again."""
        if not self.dead:
            self.timer = None
            self.parent = getcurrent()
            loop = asyncio._get_running_loop()
            asyncio._set_running_loop(None)  # a thread has none
            try:
                self.switch()
            finally:
                asyncio._set_running_loop(loop)
            if not self:
                self.host.loop.threads.ended(self)

    def late(self, waiting: list[HostThread]) -> None:
        """It has waited long enough."""
        if self in waiting:
            waiting.remove(self)
            self.resume()

    def go_on_later(self, why: str) -> None:
        """From now on it may go on."""
        name, overtaken = f"{self.name}.{why}", why == OVERTAKEN
        self.timer = self.host.loop.timers.arm_thread(self.host, name, self.resume, overtaken)


def running() -> HostThread | None:
    """The thread that runs; None on an event loop."""
    try:
        me = getcurrent()
    except RuntimeError:  # the interpreter ends, and finalizers still run
        return None
    return me if isinstance(me, HostThread) else None


class HostThreads:
    """The threads of all hosts of one run.

    databases: what their statements go to; see `databases.py`.
    stops: host -> after how many more calls its threads stop, each time.
    calls: host -> how many calls there were after which one may stop.
    """

    def __init__(self, databases: Any = None) -> None:
        self.databases = databases
        self._all: list[HostThread] = []
        self._idle: dict[int, list[tuple[int, int]]] = {}  # host -> (ident, key) of its pool
        self._count = 0
        self.stops: dict[int, list[int]] = {}
        self.calls: Counter[int] = Counter()
        self.mains: dict[int, int] = {}  # host -> the key of its event loop

    def waiting(self, node: int) -> list[HostThread]:
        """Those of a host that have begun, and wait."""
        return [one for one in self._all if one.host.index == node and one.gr_frame is not None]

    def submit(self, host: Host, function: Callable[..., Any], *args: Any, name: str = "") -> Any:
        """Run it in a thread of the host's pool; returns a future of its result."""
        future = host.loop.create_future()
        idle = self._idle.setdefault(host.index, [])
        ident, key = idle.pop() if idle else self._new()

        def work() -> None:
            try:
                result = function(*args)
            except GreenletExit:
                return
            except (
                Exception
            ) as error:  # a name that stayed would keep all that the program left open
                if not future.done():
                    stopped = isinstance(error, StopIteration)
                    future.set_exception(
                        RuntimeError(f"{error!r} in a thread") if stopped else error
                    )
            else:
                if not future.done():
                    future.set_result(result)
            idle.append((ident, key))

        self._run(host, work, name or _name(function), ident, key)
        return future

    def start(self, host: Host, function: Callable[[], None], name: str) -> None:
        """A thread that the program starts itself."""
        self._run(host, function, name, *self._new())

    def _new(self) -> tuple[int, int]:
        self._count += 1
        return MAIN + self._count, next(_keys)

    def _run(self, host: Host, work: Callable[[], Any], name: str, ident: int, key: int) -> None:
        thread = HostThread(work)
        thread.host, thread.name, thread.ident, thread.key = host, name, ident, key
        thread.gr_context = contextvars.copy_context()
        self._all.append(thread)
        thread.resume()

    def ended(self, thread: HostThread) -> None:
        """Nothing holds what was in its context any more."""
        if thread in self._all:
            self._all.remove(thread)
        thread.gr_context = None

    def key(self, host: Host) -> int:
        """Of the event loop of a host."""
        return self.mains.setdefault(host.index, next(_keys))

    def let_run(self, host: Host) -> bool:
        """The event loop waits for a thread: the first one that can go on does.  False: there is none."""
        for thread in self._all:
            if thread.host is host and thread.timer is not None and not thread.dead:
                thread.timer.cancel()
                thread.resume()
                return True
        return False

    def called(self, host: Host) -> bool:
        """A call of a thread has ended: does it stop here?"""
        self.calls[host.index] += 1
        stops = self.stops.get(host.index)
        if not stops:
            return False
        stops[0] -= 1
        if stops[0] > 0:
            return False
        stops.pop(0)
        return True

    def end(self) -> None:
        """The run is over: what threads still do happens without waiting."""
        for thread in self._all:
            thread.dead = True
        for thread in self._all:
            for _ in range(ENDS_MAX):
                if not thread:
                    break
                thread.parent = getcurrent()
                try:
                    thread.throw(GreenletExit)
                except BaseException:  # its last words
                    continue
        self._all.clear()
        if self.databases is not None:
            self.databases.end()

    @staticmethod
    def sleep(seconds: float) -> bool:
        """The thread that runs waits for time to pass; False on an event loop."""
        me = running()
        if me is None or me.dead:
            return False
        wait([], seconds, "sleep")
        return True


ENDS_MAX = 20  # a thread that catches its own end this often is left where it is


def _name(function: Any) -> str:
    """Of what a thread runs: of the program's function, where a library has wrapped it."""
    for _ in range(5):
        if not isinstance(function, functools.partial):
            break
        inside = [one for one in (*function.args, *function.keywords.values()) if callable(one)]
        library = str(getattr(function.func, "__module__", "")).partition(".")[0]
        function = inside[0] if inside and library in _WRAPPERS else function.func
    name = getattr(function, "__qualname__", type(function).__name__)
    return str(name).replace("<locals>.", "").rpartition(".")[2].strip("<>") or "thread"


_WRAPPERS = ("starlette", "fastapi", "asyncio", "functools", "contextvars", "anyio", "asgiref")


# ---- where threads stop


def pause(why: str) -> None:
    """The thread that runs may be overtaken here.  why: what it does next."""
    me = running()
    if me is None or me.dead or me.host.loop.dead:
        return
    if me.fresh:
        me.fresh = False
        return
    me.go_on_later(why)
    me.parent.switch()


def wait(waiting: list[HostThread], seconds: float | None, why: str) -> bool:
    """The thread waits until `wake` is called for this list, or for so long; was it woken?"""
    me = running()
    if me is None or me.dead:
        raise GreenletExit
    me.woken = False
    waiting.append(me)
    host = me.host
    timer = None
    if seconds is not None:
        timer = host.loop.timers.arm(
            host,
            f"{me.name}.{why}",
            host.clock.now + seconds,
            me.late,
            (waiting,),
            host.context.copy(),
        )
    me.parent.switch()
    if timer is not None:
        timer.cancel()
    me.fresh = me.woken
    return me.woken


def wake(waiting: list[HostThread], why: str) -> None:
    """All that wait may go on, and compete."""
    while waiting:
        thread = waiting.pop(0)
        thread.woken = True
        if not thread.dead:
            thread.go_on_later(why)


def call_ended(result: Any) -> Any:
    """What a program's calls go through that end in C."""
    me = running()
    if me is not None and not me.dead and me.host.loop.threads.called(me.host):
        pause(OVERTAKEN)
    return result


class HostLock:
    """`threading.Lock`, or `RLock` for one that its owner may take again."""

    __slots__ = ("__weakref__", "_again", "_count", "_owner", "_waiting")

    def __init__(self, again: bool = False) -> None:
        self._again = again
        self._owner: object = None
        self._count = 0
        self._waiting: list[HostThread] = []

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        me = running()
        while self._count and not (self._again and self._owner is (me or self)):
            if not blocking:
                return False
            if me is None:
                if not self._let_run(timeout):
                    return False
            elif not wait(self._waiting, None if timeout < 0 else timeout, "lock"):
                return False
        self._owner = me or self  # the lock itself stands for an event loop
        self._count += 1
        return True

    def _let_run(self, timeout: float) -> bool:
        """An event loop waits."""
        host = HOST.get()
        if host is None or host.loop.dead:
            raise GreenletExit
        if host.loop.threads.let_run(host):
            return True
        if timeout >= 0:
            host.clock.now += timeout
            return False
        raise Stuck(
            "Blocks", "waits on its event loop for a lock that nobody gives back; await instead"
        )

    def release(self) -> None:
        if not self._count:
            raise RuntimeError("release unlocked lock")
        self._count -= 1
        if not self._count:
            self._owner = None
            wake(self._waiting, "lock")

    def locked(self) -> bool:
        return self._count > 0

    __enter__ = acquire

    def __exit__(self, *error: object) -> None:
        if self._count:  # else its thread was ended while it waited
            self.release()

    def _is_owned(self) -> bool:
        return self._count > 0 and (not self._again or self._owner is (running() or self))

    def _release_save(self) -> int:
        count, self._count = self._count, 1
        self.release()
        return count

    def _acquire_restore(self, count: int) -> None:
        self.acquire()
        self._count = count

    def _at_fork_reinit(self) -> None:
        self._count = 0
        self._owner = None


# ---- substitutes

_REAL: Any = {
    name: vars(threading)[name] for name in ("Lock", "RLock", "get_ident", "current_thread")
}


def _threads(host: Host | None) -> HostThreads | None:
    found: HostThreads | None = None if host is None else host.loop.threads
    return found


class _MakeLock:
    """`threading.Lock` or `RLock`; no function, which would be a method where a class keeps it."""

    def __init__(self, name: str) -> None:
        self._again, self._real = name == "RLock", _REAL[name]

    def __call__(self) -> Any:
        return self._real() if _threads(HOST.get()) is None else HostLock(self._again)


def identity() -> int:
    """`threading.get_ident`."""
    me = running()
    if me is not None:
        return me.ident
    found: int = _REAL["get_ident"]() if _threads(HOST.get()) is None else MAIN
    return found


MAIN = 1  # the identity of a host's event loop


def _key() -> int:
    """By which thread-local objects tell threads apart, those of other runs included."""
    me, host = running(), HOST.get()
    threads = _threads(host)
    if me is not None:
        return -me.key
    found: int = _REAL["get_ident"]() if host is None or threads is None else -threads.key(host)
    return found


def _current() -> Any:
    me = running()
    if me is None:
        return threading.main_thread() if _threads(HOST.get()) else _REAL["current_thread"]()
    if me.object is None:
        me.object = threading.Thread(name=me.name, daemon=True)
        me.object._ident = me.ident
    return me.object


_START, _JOIN, _ALIVE = threading.Thread.start, threading.Thread.join, threading.Thread.is_alive


def _start(thread: Any) -> None:
    """`threading.Thread.start`."""
    host = HOST.get()
    threads = _threads(host)
    if host is None or threads is None:
        _START(thread)
        return
    if hasattr(thread, "_demi_runs"):
        raise RuntimeError("threads can only be started once")
    thread._demi_runs = runs = HostLock()
    runs.acquire()
    name = _name(getattr(thread, "_target", None) or type(thread).run).strip("_")

    def run() -> None:
        me = running()
        assert me is not None  # it is one
        me.object, thread._ident = thread, me.ident
        try:
            thread.run()
        except (GreenletExit, SystemExit):
            pass
        except Exception as error:
            host.note(f"exception in thread {name}: {type(error).__name__}: {error}")
        finally:
            runs.release()

    threads.start(host, run, name)


def _join(thread: Any, timeout: float | None = None) -> None:
    runs = getattr(thread, "_demi_runs", None)
    if runs is None:
        _JOIN(thread, timeout)
    elif runs.acquire(True, -1 if timeout is None else max(0.0, timeout)):
        runs.release()


def _is_alive(thread: Any) -> bool:
    runs = getattr(thread, "_demi_runs", None)
    return _ALIVE(thread) if runs is None else bool(runs.locked())


_TABLE = PatchTable(
    [
        (threading, "Lock", _MakeLock("Lock")), (threading, "RLock", _MakeLock("RLock")),
        (threading, "get_ident", identity), (threading, "current_thread", _current),
        (threading, "local", locals_of.Local), (queue, "SimpleQueue", vars(queue)["_PySimpleQueue"]),
    ]
)  # fmt: skip


def install_patches() -> None:
    """Install the substitutes, which do the real thing where no host has threads; worlds may nest."""
    if install(_TABLE):
        locals_of.outside.append(_key)
        for name, held in (("start", _start), ("join", _join), ("is_alive", _is_alive)):
            setattr(threading.Thread, name, held)


def remove_patches() -> None:
    """Undo one `hold`."""
    remove(_TABLE)
    if not _TABLE.holders:
        locals_of.outside.remove(_key)
        for name, real in (("start", _START), ("join", _JOIN), ("is_alive", _ALIVE)):
            setattr(threading.Thread, name, real)
