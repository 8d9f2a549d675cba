"""Implement `threading.Lock`, `RLock` and `local` for simulated threads, for all Python runtimes.

A runtime subclasses the locks and says how a thread waits and how it is woken. A released lock is
free for whichever thread comes next: all waiting threads are woken and compete, so the scheduler
chooses the winner. Simulated threads switch only at known points, so none of this needs a real lock.
"""

from __future__ import annotations

import _thread
from collections.abc import Callable
from typing import Any, Self

_real_get_ident = _thread.get_ident


def check_timeout(blocking: bool, timeout: float) -> None:
    """Reject the arguments of `acquire` that CPython rejects."""
    if not blocking:
        raise ValueError("can't specify a timeout for a non-blocking call")
    if timeout < 0:
        raise ValueError("timeout value must be a non-negative number")
    if timeout > _thread.TIMEOUT_MAX:
        raise OverflowError("timeout value is too large")


class BaseLock:
    """The behaviour of `threading.Lock`."""

    __slots__ = ("__weakref__", "_held", "_waiting")

    def __init__(self) -> None:
        self._held = False
        self._waiting: list[Any] = []

    def _wait_until_free(self, timeout: float) -> bool:
        """Block the running thread. Return False after `timeout` seconds, unless that is negative."""
        raise NotImplementedError

    def _wake_waiting(self) -> None:
        """Let the threads in `_waiting` run again."""
        raise NotImplementedError

    def _run_is_over(self) -> bool:
        """Return whether threads are being torn down, which may release what they never acquired."""
        raise NotImplementedError

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Acquire the lock, blocking the simulated thread if necessary. Return whether it was acquired."""
        if timeout != -1:
            check_timeout(blocking, timeout)
        if self._held and not (blocking and self._wait_until_free(timeout)):
            return False
        self._held = True
        return True

    def release(self) -> None:
        """Release the lock and wake its waiters. Raise RuntimeError if it is not held."""
        if not self._held:
            if self._run_is_over():
                return
            raise RuntimeError("release unlocked lock")
        self._held = False
        if self._waiting:
            self._wake_waiting()

    def locked(self) -> bool:
        """Return whether the lock is held."""
        return self._held

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *error: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        """Reset the lock to its unlocked state, as the standard library does after a fork."""
        self._held = False
        self._waiting.clear()


class BaseRLock:
    """The behaviour of `threading.RLock`, on top of a runtime's plain lock."""

    __slots__ = ("__weakref__", "_count", "_lock", "_owner")

    def __init__(self, lock: BaseLock) -> None:
        self._lock = lock
        self._owner: int | None = None
        self._count = 0

    def _current_thread(self) -> int:
        """Return a number that tells the running thread from all others."""
        raise NotImplementedError

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Acquire the lock, or one more level if this thread owns it. Return whether that succeeded."""
        if timeout != -1:
            check_timeout(blocking, timeout)
        current = self._current_thread()
        if self._owner == current:
            self._count += 1
            return True
        if not self._lock.acquire(blocking, timeout):
            return False
        self._owner = current
        self._count = 1
        return True

    def release(self, *error: object) -> None:
        """Release one level. The arguments are those of `__exit__`."""
        if self._owner != self._current_thread():
            if self._lock._run_is_over():
                return
            raise RuntimeError("cannot release un-acquired lock")
        self._count -= 1
        if not self._count:
            self._owner = None
            self._lock.release()

    __enter__ = acquire
    __exit__ = release

    def locked(self) -> bool:
        """Return whether any thread holds the lock."""
        return self._lock.locked()

    def _at_fork_reinit(self) -> None:
        """Reset the lock to its unowned state, as the standard library does after a fork."""
        self._lock._at_fork_reinit()
        self._owner = None
        self._count = 0

    # ---- what `threading.Condition` calls

    def _is_owned(self) -> bool:
        """Return whether the running thread owns the lock; `threading.Condition` calls this."""
        return self._owner == self._current_thread()

    def _recursion_count(self) -> int:
        """Return how often the running thread has acquired the lock, or 0 if it is not the owner."""
        return self._count if self._is_owned() else 0

    def _release_save(self) -> tuple[int, int | None]:
        """Release all levels for `Condition.wait`, and return the state that `_acquire_restore` takes."""
        saved = self._count, self._owner
        self._count = 0
        self._owner = None
        self._lock.release()
        return saved

    def _acquire_restore(self, saved: tuple[int, int | None]) -> None:
        """Acquire the lock again after `Condition.wait`, with its saved owner and level."""
        self._lock.acquire()
        self._count, self._owner = saved


# ---- thread-local objects

_thread_finders: list[Callable[[], int | None]] = []


def register_threads(find_running_thread: Callable[[], int | None]) -> None:
    """Add a runtime's function that returns a key of the running simulated thread, or None."""
    _thread_finders.append(find_running_thread)


_first_use_hooks: list[Callable[[LocalStorage], None]] = []


def register_first_use(hook: Callable[[LocalStorage], None]) -> None:
    """Add a runtime's function that is called when a thread first uses a thread-local object."""
    _first_use_hooks.append(hook)


def _thread_key() -> int:
    """Return a key for the running simulated thread, or else the real thread's id."""
    for find in _thread_finders:
        key = find()
        if key is not None:
            return key
    return _real_get_ident()


class LocalStorage:
    """The arguments of a `Local`, and the attributes that it has for each thread."""

    def __init__(self, args: tuple[object, ...], kwargs: dict[str, object]) -> None:
        self.args = args
        self.kwargs = kwargs
        self.by_thread: dict[int, dict[str, object]] = {}

    def add_thread(self, key: int, attributes: dict[str, object]) -> None:
        """Store the attributes of the running thread, whose key is given."""
        self.by_thread[key] = attributes
        for hook in _first_use_hooks:
            hook(self)


class Local:
    """The behaviour of `threading.local`: each access first installs the running thread's attributes."""

    __slots__ = ("__dict__", "__weakref__", "_storage")

    def __new__(cls, /, *args: object, **kwargs: object) -> Self:
        """Create the per-thread storage, and keep the arguments to initialize other threads."""
        if (args or kwargs) and cls.__init__ is object.__init__:
            raise TypeError("Initialization arguments are not supported")
        self = object.__new__(cls)
        storage = LocalStorage(args, kwargs)
        object.__setattr__(self, "_storage", storage)
        storage.add_thread(_thread_key(), object.__getattribute__(self, "__dict__"))
        return self

    def __getattribute__(self, name: str) -> Any:
        """Return an attribute of the running thread."""
        _install_attributes(self)
        return object.__getattribute__(self, name)

    def __setattr__(self, name: str, value: object) -> None:
        """Set an attribute for the running thread."""
        _install_attributes(self)
        if name == "__dict__":
            raise AttributeError(
                f"{type(self).__name__!r} object attribute '__dict__' is read-only"
            )
        object.__setattr__(self, name, value)

    def __delattr__(self, name: str) -> None:
        """Delete an attribute of the running thread."""
        _install_attributes(self)
        object.__delattr__(self, name)


def storage_of(local: Local) -> LocalStorage:
    """Return what a thread-local object keeps for all threads."""
    storage: LocalStorage = object.__getattribute__(local, "_storage")
    return storage


def _install_attributes(local: Local) -> None:
    """Give a thread-local object the running thread's attributes, initializing them on first use."""
    storage = storage_of(local)
    key = _thread_key()
    attributes = storage.by_thread.get(key)
    if attributes is None:
        attributes = {}
        storage.add_thread(key, attributes)
        object.__setattr__(local, "__dict__", attributes)
        type(local).__init__(local, *storage.args, **storage.kwargs)
    object.__setattr__(local, "__dict__", attributes)
