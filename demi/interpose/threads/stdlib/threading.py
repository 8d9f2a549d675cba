"""The substitute for `_thread`: threads, their locks and their locals, under the real `threading`.

All that `threading.py` needs from the interpreter is a lock, a start and an identity, so
with those three intercepted the library above runs as it is written, conditions, barriers and timers.

A released lock is free for whoever comes next: all that wait for it are woken and compete, so who gets it
is a choice.  A local object takes on the running thread's fields at each access; threads switch only where
they wait, so it needs no lock.  Up to Python 3.12 `threading` joins a thread by a lock that it holds, from
3.13 on by its handle.
"""

from __future__ import annotations

import _thread
import functools
import sys
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import greenlet

from demi.interpose.python.patching import StubModule
from demi.interpose.threads.host import CURRENT, Task, here
from demi.interpose.threads.kernel import kernel
from demi.interpose.threads.places import ACQUIRE, RELEASE


class Fields:
    """What a `Local` keeps.  dicts: identity of a thread -> its fields."""

    def __init__(self, args: Any, kwargs: Any) -> None:
        self.args, self.kwargs = args, kwargs
        self.dicts: dict[int, dict[str, Any]] = {}


class Local:
    """`threading.local`."""

    __slots__ = ("__dict__", "_fields")

    def __new__(cls, /, *args: Any, **kwargs: Any) -> Local:
        if (args or kwargs) and cls.__init__ is object.__init__:
            raise TypeError("Initialization arguments are not supported")
        self = object.__new__(cls)
        fields = Fields(args, kwargs)
        object.__setattr__(self, "_fields", fields)
        fields.dicts[get_ident()] = object.__getattribute__(self, "__dict__")
        return self

    def __getattribute__(self, name: str) -> Any:
        _take_on(self)
        return object.__getattribute__(self, name)

    def __setattr__(self, name: str, value: Any) -> None:
        _take_on(self)
        if name == "__dict__":
            raise AttributeError(
                f"{type(self).__name__!r} object attribute '__dict__' is read-only"
            )
        object.__setattr__(self, name, value)

    def __delattr__(self, name: str) -> None:
        _take_on(self)
        object.__delattr__(self, name)


def fields_of(thing: Local) -> Fields:
    """What an object keeps for all threads."""
    found: Fields = object.__getattribute__(thing, "_fields")
    return found


def _take_on(thing: Local) -> None:
    fields, me = fields_of(thing), get_ident()
    mine = fields.dicts.get(me)
    if mine is None:
        mine = fields.dicts[me] = {}
        object.__setattr__(thing, "__dict__", mine)
        type(thing).__init__(thing, *fields.args, **fields.kwargs)
    object.__setattr__(thing, "__dict__", mine)


def start_new_thread(func: Any, args: Any, kwargs: Any = None) -> int:
    """A thread of the running node."""
    return kernel().spawn(here(), func, args, kwargs).ident


def _set_sentinel() -> Lock:
    lock = Lock()
    if CURRENT.task is not None:
        CURRENT.task.sentinel = lock
    return lock


class Handle:
    """`_thread._ThreadHandle`, by which `threading` joins its threads from Python 3.13 on."""

    def __init__(self, ident: int = 0) -> None:
        self.ident = ident
        self._runs = Lock()  # held while it does
        self._begun = bool(ident)

    def begin(self, task: Task) -> None:
        """It is this thread's."""
        if self._begun:
            raise RuntimeError("thread already started")
        self.ident, self._begun = task.ident, True
        self._runs.load(True)
        self._runs.owner = task
        task.sentinel = self._runs

    def is_done(self) -> bool:
        return self._begun and self.ident != here().main_ident and not self._runs.locked()

    def _set_done(self) -> None:
        if self._runs.locked():
            self._runs.release()

    def join(self, timeout: float | None = None) -> None:
        if not self._begun:
            raise RuntimeError("thread not started")
        if self._runs.acquire(timeout=-1 if timeout is None or timeout < 0 else timeout):
            self._runs.release()


def start_joinable_thread(
    func: Any, *, handle: Handle | None = None, daemon: bool = True
) -> Handle:
    """A thread of the running node, and what it is joined by."""
    found = handle or Handle()
    found.begin(kernel().spawn(here(), func))
    return found


def _excepthook(args: Any) -> None:
    """A thread ended with an exception: it surfaces."""
    if args.exc_type is not SystemExit and args.exc_value is not None:
        kernel().failed(here(), args.exc_value)


def _exit() -> None:
    raise SystemExit


def _stack_size(size: int = 0) -> int:
    return 0


def thread_module() -> StubModule:
    """The substitute for `_thread`."""
    offers = {
        "start_new_thread": start_new_thread, "start_new": start_new_thread,
        "allocate_lock": Lock, "allocate": Lock, "LockType": Lock, "lock": Lock, "RLock": RLock,
        "get_ident": get_ident, "get_native_id": get_ident, "_set_sentinel": _set_sentinel,
        "_excepthook": _excepthook, "_ExceptHookArgs": lambda args: SimpleNamespace(
            exc_type=args[0], exc_value=args[1], exc_traceback=args[2], thread=args[3]),
        "exit": _exit, "exit_thread": _exit, "stack_size": _stack_size, "error": RuntimeError,
        "_count": lambda: len(here().tasks), "daemon_threads_allowed": lambda: True,
        "_is_main_interpreter": lambda: True, "_ThreadHandle": Handle, "_make_thread_handle": Handle,
        "start_joinable_thread": start_joinable_thread, "_shutdown": lambda: None,
        "_get_main_thread_ident": lambda: here().main_ident, "_local": Local,
    }  # fmt: skip
    if hasattr(_thread, "set_name"):  # from Python 3.14 on: for tools of the system
        offers["set_name"] = lambda name: None
    return StubModule("_thread", offers, _thread)


def _set_tstate_lock(self: Any) -> None:
    """As in `threading.py`, less the list of threads for which the interpreter waits when it ends."""
    self._tstate_lock = _set_sentinel()
    self._tstate_lock.acquire()


def hold_threading(module: Any) -> None:
    """A freshly imported `threading` that sees what leaves a thread's function, whoever swallows it."""
    plain = module.Thread.run

    def run(self: Any) -> None:
        try:
            plain(self)
        except (SystemExit, greenlet.GreenletExit):
            raise
        except BaseException as error:
            kernel().failed(here(), error)
            raise

    module.Thread.run = run
    _hash_by_age(module.Thread)  # a pool keeps its threads in a set, and joins them in that order
    if hasattr(module, "_shutdown_locks"):  # up to Python 3.12
        module.Thread._set_tstate_lock = _set_tstate_lock


def hold_futures(module: Any) -> None:
    """A freshly imported `concurrent.futures._base`, which locks futures in the order of their addresses."""
    _hash_by_age(module.Future)
    module.id = hash


def _hash_by_age(kind: Any) -> None:
    """Objects of a class lie in sets in the order in which the node made them, not by their addresses."""
    plain = kind.__init__

    @functools.wraps(plain)
    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        host = here()
        host.made += 1
        self._demi_age = host.made
        plain(self, *args, **kwargs)

    kind._demi_age = 0  # of those that exist already
    kind.__init__ = init
    kind.__hash__ = lambda self: self._demi_age


class Lock:
    """`_thread.lock`.  owner: the thread that took it, for deadlock reports."""

    __slots__ = ("__weakref__", "_held", "_watch", "owner")

    def __init__(self) -> None:
        self._held = False
        self._watch: list[Task] = []
        self.owner: Task | None = None

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        CURRENT.locks += 1
        if CURRENT.stopping is not None:
            CURRENT.stopping.may_stop()
        if CURRENT.watching is not None:
            CURRENT.watching.reach_lock(self, ACQUIRE)
        if self._held and (not blocking or not self._comes_free(timeout)):
            return False
        self._held = True
        self.owner = CURRENT.task
        return True

    def _comes_free(self, timeout: float) -> bool:
        """Wait until nobody holds it, at most so many seconds, negative for ever."""
        task = CURRENT.task
        if task is None:  # a finalizer of a run that is over, or the import
            return not CURRENT.dying and kernel().block(None, "a lock")  # raises
        if sys._getframe(2).f_code.co_qualname != "Condition.wait":
            task.lock = self  # else it took it itself, and waits for somebody to notify it
        try:
            left = None if timeout < 0 else timeout
            return kernel().wait(self._watch, self._free, left, "a lock")
        finally:
            task.lock = None

    def _free(self) -> bool:
        return not self._held

    def release(self) -> None:
        if not self._held:
            if CURRENT.dying:
                return
            raise RuntimeError("release unlocked lock")
        self._held = False
        self.owner = None
        if self._watch:
            kernel().notify(self._watch)
        if CURRENT.watching is not None:
            CURRENT.watching.reach_lock(self, RELEASE)

    def locked(self) -> bool:
        return self._held

    def reset(self) -> None:
        """Free again: the process that held it is gone."""
        self._held, self.owner = False, None
        self._watch.clear()

    def save(self) -> bool:
        """For `load`: is it held?"""
        return self._held

    def load(self, held: bool) -> None:
        """As it was at `save`; nobody waits for it."""
        self.reset()
        self._held = held

    def _acquire_restore(self, saved: object) -> None:
        self.acquire()

    _release_save, _is_owned = release, locked  # as `threading.Condition` does for a lock without
    _at_fork_reinit = reset
    acquire_lock, release_lock, locked_lock = acquire, release, locked
    __enter__ = acquire

    def __exit__(self, *error: object) -> None:
        if self._watch or not self._held or CURRENT.watching is not None:
            self.release()
        else:
            self._held = False
            self.owner = None


class RLock:
    """`_thread.RLock`."""

    __slots__ = ("__weakref__", "_count", "_lock", "_owner")

    def __init__(self) -> None:
        self._lock = Lock()
        self._owner: int | None = None
        self._count = 0

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        task = CURRENT.task
        me = get_ident() if task is None else task.ident
        if self._owner == me:
            self._count += 1
            return True
        if not self._lock.acquire(blocking, timeout):
            return False
        self._owner, self._count = me, 1
        return True

    def release(self, *left: object) -> None:
        """left: what `with` says of its end."""
        task = CURRENT.task
        if self._owner != (get_ident() if task is None else task.ident):
            if CURRENT.dying:
                return
            raise RuntimeError("cannot release un-acquired lock")
        self._count -= 1
        if not self._count:
            self._owner = None
            self._lock.release()

    def reset(self) -> None:
        """Free again."""
        self._lock.reset()
        self._owner, self._count = None, 0

    def save(self) -> tuple[bool, int | None, int]:
        """For `load`."""
        return self._lock.save(), self._owner, self._count

    def load(self, saved: tuple[bool, int | None, int]) -> None:
        """As it was at `save`."""
        self._lock.load(saved[0])
        _, self._owner, self._count = saved

    _at_fork_reinit = reset

    def _is_owned(self) -> bool:
        return self._owner == get_ident()

    def _recursion_count(self) -> int:
        return self._count if self._owner == get_ident() else 0

    def _release_save(self) -> tuple[int, int | None]:
        saved = self._count, self._owner
        self._count, self._owner = 0, None
        self._lock.release()
        return saved

    def _acquire_restore(self, saved: tuple[int, int | None]) -> None:
        self._lock.acquire()
        self._count, self._owner = saved

    __enter__, __exit__ = acquire, release


def get_ident() -> int:
    """The identity of the running thread; the node's main one while it is imported or observed."""
    task = CURRENT.task
    if task is not None:
        return task.ident
    host = CURRENT.host
    if host is not None:
        return host.main_ident
    return outside[-1]() if outside else 1


outside: list[Callable[[], int]] = []
"""What tells threads apart where no host of this kind runs."""
