"""Replace `_thread`, on top of which a node's own copy of `threading` runs unchanged.

All that `threading` needs from the interpreter is a lock, a way to start a thread, a handle to join it
by, and a thread's identity.
"""

from __future__ import annotations

import _thread
import ctypes
import functools
import sys
import weakref
from types import SimpleNamespace
from typing import Any

import greenlet

from demi.interpose.python.call_sites import is_in_program
from demi.interpose.python.locks import (
    BaseLock,
    BaseRLock,
    Local,
    LocalStorage,
    check_timeout,
    register_first_use,
    register_threads,
)
from demi.interpose.python.patching import PatchTable, StubModule
from demi.interpose.threads.host import CURRENT, Task, here
from demi.interpose.threads.kernel import kernel
from demi.interpose.threads.places import ACQUIRE, RELEASE
from demi.interpose.threads.stdlib.signals import interrupt_main


def start_new_thread(func: object, args: object, kwargs: object = None) -> int:
    """Start a thread on the running node."""
    return kernel().spawn(here(), func, args, kwargs).ident


class Handle:
    """Replace `_thread._ThreadHandle`, by which `threading` joins its threads."""

    def __init__(self, ident: int = 0) -> None:
        self.ident = ident
        self._alive = Lock(is_internal=True)  # held until the thread ends
        self._begun = bool(ident)

    def begin(self, task: Task) -> None:
        """Attach the handle to a thread that is starting."""
        if self._begun:
            raise RuntimeError("thread already started")
        self.ident = task.ident
        self._begun = True
        self._alive.load(True)
        self._alive.owner = task
        task.sentinel = self._alive

    def is_done(self) -> bool:
        """Return whether the thread has started and ended. The main thread never counts as done."""
        return self._begun and self.ident != here().main_ident and not self._alive.locked()

    def _set_done(self) -> None:
        """Mark the thread as ended, which wakes those that are joining it."""
        if self._alive.locked():
            self._alive.release()

    def join(self, timeout: float | None = None) -> None:
        """Wait until the thread has ended, for at most `timeout` virtual seconds."""
        if not self._begun:
            raise RuntimeError("thread not started")
        if self._alive.acquire(timeout=-1 if timeout is None or timeout < 0 else timeout):
            self._alive.release()


def start_joinable_thread(
    func: object, *, handle: Handle | None = None, daemon: bool = True
) -> Handle:
    """Start a thread on the running node, and return the handle that joins it."""
    found = handle or Handle()
    found.begin(kernel().spawn(here(), func))
    return found


def _excepthook(args: Any) -> None:
    """Report the exception that ended a thread as a failure of its node."""
    if args.exc_type is not SystemExit and args.exc_value is not None:
        kernel().failed(here(), args.exc_value)


def _exit() -> None:
    """Implement `_thread.exit` by raising SystemExit in the running thread."""
    raise SystemExit


def _stack_size(size: int = 0) -> int:
    """Implement `_thread.stack_size`: ignore the size, and report the default."""
    return 0


def thread_module() -> StubModule:
    """Return a node's replacement for `_thread`."""
    offers = {
        "start_new_thread": start_new_thread,
        "start_new": start_new_thread,
        "allocate_lock": Lock,
        "allocate": Lock,
        "LockType": Lock,
        "lock": Lock,
        "RLock": RLock,
        "get_ident": get_ident,
        "get_native_id": get_ident,
        "_excepthook": _excepthook,
        "_ExceptHookArgs": lambda args: SimpleNamespace(
            exc_type=args[0], exc_value=args[1], exc_traceback=args[2], thread=args[3]
        ),
        "interrupt_main": interrupt_main,
        "exit": _exit,
        "exit_thread": _exit,
        "stack_size": _stack_size,
        "error": RuntimeError,
        "_count": lambda: len(here().tasks),
        "daemon_threads_allowed": lambda: True,
        "_is_main_interpreter": lambda: True,
        "_ThreadHandle": Handle,
        "_make_thread_handle": Handle,
        "start_joinable_thread": start_joinable_thread,
        "_shutdown": lambda: None,
        "_get_main_thread_ident": lambda: here().main_ident,
        "_local": Local,
        "set_name": lambda name: None,  # The name is for tools of the system.
    }
    return StubModule("_thread", offers, _thread)


def hold_threading(module: Any) -> None:
    """Patch a node's `threading` to report uncaught exceptions, even if a hook swallows them."""
    plain = module.Thread.run

    def run(self: object) -> None:
        """Run the thread's function, and report an uncaught exception as a failure of its node."""
        try:
            plain(self)
        except SystemExit, greenlet.GreenletExit:
            raise
        except BaseException as error:
            kernel().failed(here(), error)
            raise

    module.Thread.run = run
    _hash_by_age(module.Thread)  # a pool keeps its threads in a set, and joins them in that order


def hold_futures(module: Any) -> None:
    """Patch a node's `concurrent.futures._base`, which would lock futures in address order."""
    _hash_by_age(module.Future)
    module.id = hash


def _hash_by_age(kind: Any) -> None:
    """Hash the objects of a class by their creation order, so that sets of them are deterministic."""
    plain = kind.__init__

    @functools.wraps(plain)
    def init(self: Any, *args: object, **kwargs: object) -> None:
        """Give the new object the next number of its node as its hash, and then initialize it."""
        host = here()
        host.made += 1
        self._demi_age = host.made
        plain(self, *args, **kwargs)

    kind._demi_age = 0  # for objects that exist already
    kind.__init__ = init
    kind.__hash__ = lambda self: self._demi_age


class Lock(BaseLock):
    """The `threading.Lock` of a node. Acquiring and releasing it are preemption points."""

    __slots__ = ("_is_internal", "owner")

    def __init__(self, *, is_internal: bool = False) -> None:
        """Create a free lock. `is_internal` says that it is a part of something that CPython implements
        in C, so that no finalizer can run between the steps of its release.
        """
        super().__init__()
        self._is_internal = is_internal
        self.owner: Task | None = None
        """The thread that holds it, for deadlock reports."""

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Offer a preemption, then acquire the lock, waiting if necessary.

        Return whether it was acquired.
        """
        # Programs take locks so often that a call of the base class would be measurable.
        if timeout != -1:
            check_timeout(blocking, timeout)
        CURRENT.locks += 1
        if CURRENT.stopping is not None:
            CURRENT.stopping.may_stop()
        if CURRENT.watching is not None:
            CURRENT.watching.reach_lock(self, ACQUIRE)
        if self._held and not (blocking and self._wait_until_free(timeout)):
            return False
        self._held = True
        self.owner = CURRENT.task
        return True

    def _wait_until_free(self, timeout: float) -> bool:
        """Block the running thread until the lock is free, and return False on a timeout.

        The thread remembers the lock meanwhile, so that deadlocks can be found.
        """
        task = CURRENT.task
        if task is None:  # the program is being imported, or its run is over
            return not CURRENT.dying and kernel().block(None, "a lock")  # which raises
        # A condition blocks on a lock that its own thread holds, which is no deadlock.
        if sys._getframe(2).f_code.co_qualname != "Condition.wait":
            task.lock = self
        try:
            seconds = None if timeout < 0 else timeout
            return kernel().wait(self._waiting, self._is_free, seconds, "a lock")
        finally:
            task.lock = None

    def _is_free(self) -> bool:
        """Return whether no thread holds the lock."""
        return not self._held

    def _wake_waiting(self) -> None:
        """Make the threads that wait for this lock runnable."""
        kernel().notify(self._waiting)

    def _run_is_over(self) -> bool:
        """Return whether the run has ended and its threads are being torn down."""
        return CURRENT.dying

    def release(self) -> None:
        """Release the lock, and offer a preemption at the releasing line."""
        host = CURRENT.watching
        if host and host.collector and self.owner is CURRENT.task and not self._is_internal:
            host.collector()
        self.owner = None
        BaseLock.release(self)
        if CURRENT.watching is not None:
            CURRENT.watching.reach_lock(self, RELEASE)

    def save(self) -> bool:
        """Return whether the lock is held, so that `load` can restore this between runs."""
        return self._held

    def load(self, held: bool) -> None:
        """Restore a saved state, in which no thread waits."""
        self._waiting.clear()
        self._held = held
        self.owner = None

    def _acquire_restore(self, saved: object) -> None:
        """Acquire the lock again after `Condition.wait`."""
        self.acquire()

    # for `threading.Condition`
    _release_save = release
    _is_owned = BaseLock.locked
    acquire_lock = acquire
    release_lock = release
    locked_lock = BaseLock.locked
    __enter__ = acquire

    def __exit__(self, *error: object) -> None:
        """Release the lock, by a fast path if no thread waits and none is watched."""
        if self._waiting or not self._held or CURRENT.watching is not None:
            self.release()
        else:  # the common case, without two calls
            self._held = False
            self.owner = None


class RLock(BaseRLock):
    """The `threading.RLock` of a node."""

    __slots__ = ()
    _lock: Lock

    def __init__(self) -> None:
        super().__init__(Lock(is_internal=True))

    def _current_thread(self) -> int:
        """Return the identity of the running simulated thread."""
        task = CURRENT.task
        return get_ident() if task is None else task.ident

    def save(self) -> tuple[bool, int | None, int]:
        """Return whether the lock is held, its owner and its recursion count, so that `load` can restore
        them between runs.
        """
        return self._lock.save(), self._owner, self._count

    def load(self, saved: tuple[bool, int | None, int]) -> None:
        """Restore a saved state, in which no thread waits."""
        held, self._owner, self._count = saved
        self._lock.load(held)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """The built-in `RLock` type, so that `isinstance` checks of the program succeed."""
        # trio refuses to start unless the lock's class claims to be the one written in C.
        return _BUILT_IN_RLOCK if type(self) is RLock else type(self)


_BUILT_IN_RLOCK = type("RLock", (RLock,), {"__module__": "_thread", "__slots__": ()})


def _running_thread() -> int | None:
    """Return the running thread's identity; the main thread's while a node is imported or observed."""
    task = CURRENT.task
    if task is not None:
        return task.ident
    return None if CURRENT.host is None else CURRENT.host.main_ident


def _note_local(storage: LocalStorage) -> None:
    """Remember that the running thread has data in a thread-local object."""
    if CURRENT.task is not None:
        CURRENT.task.locals.append(weakref.ref(storage))


register_threads(_running_thread)
register_first_use(_note_local)


_HANDOVER_SECONDS = 1e-6


class _AsyncRaiser:
    """Replaces `PyThreadState_SetAsyncExc`, by which libraries raise an exception in another thread."""

    def __init__(self) -> None:
        self._real = ctypes.pythonapi.PyThreadState_SetAsyncExc

    def __call__(self, ident: Any, exception: Any) -> int:
        """Have a thread raise an exception once it resumes, and return how many threads were found."""
        running = CURRENT.task
        if running is None:
            self._real.argtypes = getattr(self, "argtypes", None)  # type: ignore[assignment]
            return int(self._real(ident, exception))
        number = getattr(ident, "value", ident)
        task = next((task for task in running.host.tasks if task.ident == number), None)
        if task is None:
            return 0
        # A null pointer withdraws the exception, and is the only `py_object` that is false.
        error = getattr(exception, "value", exception) if exception else None
        if error is None:
            task.between = [call for call in task.between if getattr(call, "func", 0) is not _raise]
        elif task is running:
            _raise(error)
        else:
            # Inside the code of `threading` that starts or ends it, it would only break that module.
            while task.ready and not task.done and not is_in_program(task.green.gr_frame):
                kernel().block(_HANDOVER_SECONDS, "its turn")
            kernel().interrupt(task, functools.partial(_raise, error), wakes=False)
        return 1


def _raise(error: type[BaseException]) -> None:
    """Raise an exception."""
    raise error


ASYNC_EXCEPTIONS = PatchTable([(ctypes.pythonapi, "PyThreadState_SetAsyncExc", _AsyncRaiser())])


def get_ident() -> int:
    """Replace `_thread.get_ident`."""
    return _running_thread() or 1
