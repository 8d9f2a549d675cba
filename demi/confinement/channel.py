"""Let demi's own code in a confined process have a function called by the supervisor.

This is how traces and reports reach their folders although the application, which shares the process,
cannot write there. Any fork of the confined process may call at any time, and may be killed in the
middle, so each request has files of its own and only a short notice goes through the shared pipe.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import pickle
import posix
import struct
from collections.abc import Callable
from typing import Any, Concatenate, Protocol

from demi.linux.constants import O_PATH

_NOTICE = struct.Struct("iiiQ")
"""The process, its descriptors for the message and for the wake-up, and the number of its request."""
_requests = itertools.count()


class Channel:
    """The pipe from the confined processes to their supervisor, made before the fork."""

    def __init__(self) -> None:
        from demi.confinement.syscalls import create_memory_file  # `ctypes` is slow to import.

        self._create_file = create_memory_file
        self.reader, self.writer = os.pipe()
        self._handles: set[int] = set()

    def call(self, function: bytes, *args: object, **kwargs: object) -> object:
        """In a confined process, have the supervisor call a pickled function. The values are pickled here."""
        # During a run, the functions of `os` are those of a simulated machine; `posix` is real.
        serial = next(_requests)
        message = self._create_file(f"demi-request-{serial}")
        wait, wake = posix.pipe()
        try:
            _store(message, pickle.dumps((function, args, kwargs)))
            posix.write(self.writer, _NOTICE.pack(posix.getpid(), message, wake, serial))
            posix.read(wait, 1)
            error, result = pickle.loads(_fetch(message))
        finally:
            for descriptor in (message, wait, wake):
                posix.close(descriptor)
        if error is not None:
            raise error
        return result

    def serve_one(self) -> None:
        """In the supervisor, answer the next request."""
        pid, *numbers, serial = _NOTICE.unpack(os.read(self.reader, _NOTICE.size))
        opened: list[int] = []
        try:
            # The message is opened last and closed first: while it is there, so is its pipe.
            for number in reversed(numbers):
                opened.append(os.open(f"/proc/{pid}/fd/{number}", O_PATH))
            if not os.readlink(f"/proc/self/fd/{opened[1]}").startswith(
                f"/memfd:demi-request-{serial} "
            ):
                return  # The caller was interrupted, and the numbers have new owners.
            for reference in opened[:]:
                opened.append(os.open(f"/proc/self/fd/{reference}", os.O_RDWR))
            wake, message = opened[2:]
            before = set(_resources)
            _store(message, _answer(_fetch(message)))
            self._handles |= _resources.keys() - before
            os.write(wake, b"!")
        except OSError:
            return  # The caller is gone.
        finally:
            for descriptor in opened:
                os.close(descriptor)

    def close(self) -> None:
        """In the supervisor, close both ends and all objects that the child has left open."""
        for handle in self._handles:
            with contextlib.suppress(Exception):
                _close_resource(handle)
        os.close(self.reader)
        os.close(self.writer)


def _answer(request: bytes) -> bytes:
    """Call the pickled function of a request, and return the pickled (error, result)."""
    try:
        function, args, kwargs = pickle.loads(request)
        return pickle.dumps((None, pickle.loads(function)(*args, **kwargs)))
    except (Exception, KeyboardInterrupt) as error:  # A callback may raise it to end a search.
        try:
            pickle.loads(answer := pickle.dumps((error, None)))
        except Exception:
            return pickle.dumps((RuntimeError(f"{type(error).__name__}: {error}"), None))
        return answer


def _store(descriptor: int, data: bytes) -> None:
    """Write a message with its length in front; truncating the file would be an audited event."""
    data = struct.pack("Q", len(data)) + data
    written = 0
    while written < len(data):
        written += posix.pwrite(descriptor, data[written:], written)


def _fetch(descriptor: int) -> bytes:
    """Read a length-prefixed message that `_store` wrote."""
    (size,) = struct.unpack("Q", posix.pread(descriptor, 8, 0))
    return posix.pread(descriptor, size, 8)


_connected: list[Channel] = []


def connect(channel: Channel) -> None:
    """In a newly confined process, send all later requests through this channel."""
    _connected[:] = [channel]


def has_supervisor() -> bool:
    """Return whether this process was confined by a fork, so that it can reach its supervisor."""
    return bool(_connected)


def call_outside[**Parameters, Result](
    function: Callable[Parameters, Result], *args: Parameters.args, **kwargs: Parameters.kwargs
) -> Result:
    """Call a module-level function outside the confinement: in the supervisor, if there is one."""
    if not _connected:
        return function(*args, **kwargs)
    result: Result = call_pickled(pickle.dumps(function), *args, **kwargs)
    return result


def call_pickled(function: bytes, *args: object, **kwargs: object) -> Any:
    """In a confined process, have the supervisor call a function that has been pickled already."""
    return _connected[0].call(function, *args, **kwargs)


class _Closeable(Protocol):
    """An object with a `close` method."""

    def close(self) -> None:
        """Release the object's resources."""


_resources: dict[int, Any] = {}
_handles = itertools.count()


class OutsideObject[Resource: _Closeable]:
    """An object that the supervisor holds for a confined process, and closes when that has ended."""

    def __init__(self, make: Callable[..., Resource], *args: object) -> None:
        """Have the unconfined supervisor create the object as `make(*args)`, and keep a handle to it."""
        self._handle = call_outside(_make_resource, make, args)

    def apply[**Parameters, Result](
        self,
        function: Callable[Concatenate[Resource, Parameters], Result],
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> Result:
        """Call a module-level function in the supervisor, with the object as its first argument."""
        result: Result = call_outside(_apply_to_resource, self._handle, function, args, kwargs)
        return result

    def close(self) -> None:
        """Close the object."""
        call_outside(_close_resource, self._handle)


def _make_resource(make: Callable[..., object], args: tuple[object, ...]) -> int:
    """In the supervisor, create an object and return its handle."""
    handle = next(_handles)
    _resources[handle] = make(*args)
    return handle


def _apply_to_resource(handle: int, function: Callable[..., Any], args: Any, kwargs: Any) -> Any:
    """In the supervisor, call a function with the object behind a handle as its first argument."""
    return function(_resources[handle], *args, **kwargs)


def _close_resource(handle: int) -> None:
    """In the supervisor, close and forget the object behind a handle."""
    if handle in _resources:
        _resources.pop(handle).close()
