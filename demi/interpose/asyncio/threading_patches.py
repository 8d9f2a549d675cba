"""Make `threading` and `concurrent.futures` use the simulated threads of asyncio hosts.

Only locks, thread-local objects and the start of a thread are replaced. Conditions, events and
queues are written in Python on top of these and run unchanged. Outside of hosts with threads, every
replacement does what the original does.
"""

from __future__ import annotations

import functools
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Any, ClassVar

from greenlet import GreenletExit

from demi.interpose.asyncio import host_threads
from demi.interpose.asyncio.host import HOST, Host, Stuck
from demi.interpose.asyncio.host_threads import WorkerPool, running, thread_name, threads_of
from demi.interpose.python.locks import BaseLock, BaseRLock, Local, register_threads
from demi.interpose.python.patching import PatchTable

_real_current_thread = threading.current_thread
_real_start = threading.Thread.start
_real_join = threading.Thread.join
_real_is_alive = threading.Thread.is_alive
_real_submit = ThreadPoolExecutor.submit
_real_shutdown = ThreadPoolExecutor.shutdown
_real_allocate_lock = vars(threading)["_allocate_lock"]


def _thread_key() -> int | None:
    """Return a key of the running thread that no thread of another run or runtime has."""
    thread = running()
    if thread is not None:
        return -thread.key
    host = HOST.get()
    threads = threads_of(host)
    return None if host is None or threads is None else -threads.loop_key(host)


register_threads(_thread_key)


def _block_event_loop(timeout: float, what: str) -> bool:
    """Let one thread run while a host's event loop is blocked. Return False on a timeout."""
    host = HOST.get()
    if host is None or host.loop.dead:
        raise GreenletExit
    if host.loop.threads.run_one_thread(host):
        return True
    if timeout < 0:
        raise Stuck("Blocks", f"blocks its event loop forever waiting for {what}; await instead")
    host.clock.now += timeout
    return False


class HostLock(BaseLock):
    """The `threading.Lock` of a host with threads."""

    __slots__ = ()

    def _wait_until_free(self, timeout: float) -> bool:
        """Wait until the lock is released, and return False on a timeout."""
        while self._held:
            if running() is None:
                if not _block_event_loop(timeout, "a lock"):
                    return False
            elif not host_threads.wait(self._waiting, None if timeout < 0 else timeout, "lock"):
                return False
        return True

    def _wake_waiting(self) -> None:
        """Make the threads that wait for this lock runnable."""
        host_threads.wake(self._waiting, "lock")

    def _run_is_over(self) -> bool:
        """Return whether the current host's run has ended."""
        host = HOST.get()
        return host is not None and host.loop.dead


class HostRLock(BaseRLock):
    """The `threading.RLock` of a host with threads."""

    __slots__ = ()

    def __init__(self) -> None:
        super().__init__(HostLock())

    def _current_thread(self) -> int:
        """Return the identity of the running simulated thread."""
        return _thread_key() or host_threads.identity()


class _LockFactoryType(type):
    """Makes a factory look like the class `threading.Lock`."""

    real: Any
    simulated: type

    def __call__(cls) -> object:
        """Create a simulated lock in a host with threads, and a real one otherwise."""
        return cls.real() if threads_of(HOST.get()) is None else cls.simulated()

    def __instancecheck__(cls, value: object) -> bool:
        """Accept both simulated and real locks as instances."""
        return isinstance(value, (cls.simulated, type(cls.real())))


class Lock(metaclass=_LockFactoryType):
    """Replace `threading.Lock`."""

    real: ClassVar[Any] = _real_allocate_lock
    simulated: ClassVar[type] = HostLock


class RLock(metaclass=_LockFactoryType):
    """Replace `threading.RLock`."""

    real: ClassVar[Any] = threading.RLock
    simulated: ClassVar[type] = HostRLock


# ---- threading.Thread


def _current_thread() -> object:
    """Replace `threading.current_thread` with the simulated thread's `Thread` object."""
    thread = running()
    if thread is None:
        return threading.main_thread() if threads_of(HOST.get()) else _real_current_thread()
    if thread.object is None:
        thread.object = threading.Thread(name=thread.name, daemon=True)
        thread.object._ident = thread.ident
    return thread.object


def _start(thread: Any) -> None:
    """Replace `Thread.start`: in a host, run the thread as a simulated one."""
    host = HOST.get()
    threads = threads_of(host)
    if host is None or threads is None:
        _real_start(thread)
        return
    if hasattr(thread, "_demi_alive"):
        raise RuntimeError("threads can only be started once")
    thread._demi_alive = alive = HostLock()  # held until the thread ends
    alive.acquire()
    name = thread_name(getattr(thread, "_target", None) or type(thread).run).strip("_")

    def run() -> None:
        """Run the thread's target, log its exception, and mark the thread as finished."""
        current = running()
        assert current is not None
        current.object, thread._ident = thread, current.ident
        try:
            thread.run()
        except GreenletExit, SystemExit:
            pass
        except Exception as error:
            host.note(f"exception in thread {name}: {type(error).__name__}: {error}")
        finally:
            alive.release()

    threads.start(host, run, name)


def _join(thread: Any, timeout: float | None = None) -> None:
    """Replace `Thread.join`, waiting in virtual time for a simulated thread."""
    alive = getattr(thread, "_demi_alive", None)
    if alive is None:
        _real_join(thread, timeout)
    elif alive.acquire(True, -1 if timeout is None else max(0.0, timeout)):
        alive.release()


def _is_alive(thread: Any) -> bool:
    """Replace `Thread.is_alive` for simulated threads."""
    alive = getattr(thread, "_demi_alive", None)
    return _real_is_alive(thread) if alive is None else bool(alive.locked())


# ---- executors


def pool_of(host: Host, executor: Executor) -> WorkerPool | None:
    """Return the pool that stands for a standard executor, or None if it has no simulated pool.

    The pool belongs to the run, so an executor that a library keeps across runs has no stale threads.
    """
    threads = threads_of(host)
    size = getattr(executor, "_max_workers", None)
    if threads is None or size is None:
        return None
    if getattr(executor, "_shutdown", False):
        raise RuntimeError("cannot schedule new futures after shutdown")
    initializer = getattr(executor, "_initializer", None)
    if initializer is not None:
        initializer = functools.partial(initializer, *getattr(executor, "_initargs", ()))
    return threads.pool(host, executor, size=size, initializer=initializer)


def _submit(executor: Any, function: Callable[..., Any], /, *args: Any, **kwargs: object) -> object:
    """Replace `ThreadPoolExecutor.submit`: in a host, run the job in a simulated pool."""
    host = HOST.get()
    pool = None if host is None else pool_of(host, executor)
    if host is None or pool is None:
        return _real_submit(executor, function, *args, **kwargs)
    future: Future[Any] = Future()

    def work() -> None:
        """Run the job unless it was cancelled, and complete its future."""
        if getattr(executor, "_demi_cancelled", False):
            future.cancel()
        if future.set_running_or_notify_cancel():
            try:
                result = function(*args, **kwargs)
            except Exception as error:
                future.set_exception(error)
            else:
                future.set_result(result)

    host.loop.threads.enqueue(host, pool, work, thread_name(function))
    return future


def _shutdown(executor: Any, wait: bool = True, *, cancel_futures: bool = False) -> None:
    """Replace `ThreadPoolExecutor.shutdown`, waiting for the simulated pool's jobs."""
    host = HOST.get()
    pool = None if host is None or executor._shutdown else pool_of(host, executor)
    _real_shutdown(executor, wait, cancel_futures=cancel_futures)
    if pool is None:
        return
    executor._demi_cancelled = cancel_futures
    while wait and pool.busy:
        if running() is None:
            _block_event_loop(-1, "an executor")
        else:
            host_threads.wait(pool.waiting, None, "shutdown")


PATCHES = PatchTable(
    [
        (threading, "_allocate_lock", Lock),  # what `Condition.wait` blocks on
        (threading, "Lock", Lock),
        (threading, "RLock", RLock),
        (threading, "get_ident", host_threads.identity),
        (threading, "current_thread", _current_thread),
        (threading, "local", Local),
        (threading.Thread, "start", _start),
        (threading.Thread, "join", _join),
        (threading.Thread, "is_alive", _is_alive),
        (ThreadPoolExecutor, "submit", _submit),
        (ThreadPoolExecutor, "shutdown", _shutdown),
        (queue, "SimpleQueue", vars(queue)["_PySimpleQueue"]),
    ]
)
