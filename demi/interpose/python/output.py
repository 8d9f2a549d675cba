"""Capture what nodes print, so that it is shown beside the step that printed it.

A process has one `sys.stdout`. Its replacement therefore asks on every access which node is running,
and is the original stream if none is. Output that compiled code writes to a descriptor is not seen.
"""

from __future__ import annotations

import io
import logging
import sys
from collections.abc import Callable, Sequence
from typing import Any

_STREAM_INDEXES = {"stdout": 0, "stderr": 1, "__stdout__": 0, "__stderr__": 1}
_stream_finders: list[Callable[[], Sequence[object] | None]] = []
_holders: set[object] = set()


def register_streams(find_streams: Callable[[], Sequence[object] | None]) -> None:
    """Add a runtime's function that returns the running node's stdout and stderr, or None."""
    _stream_finders.append(find_streams)


class NodeStream(io.TextIOBase):
    """The standard output or standard error of a node. It passes all text to `receive`."""

    encoding = "utf-8"
    errors = "backslashreplace"
    line_buffering = write_through = True

    def __init__(self, name: str, receive: Callable[[str], None]) -> None:
        """Make a stream with a name such as `stdout`, which passes its output to `receive`."""
        self.name = f"<{name}>"
        self._receive = receive

    def reconfigure(self, **options: object) -> None:
        """Ignore the options: output is always collected line by line."""

    def close(self) -> None:
        """Stay open, since later runs use the same stream."""

    def fileno(self) -> int:
        """Return the usual file descriptor: 1 for standard output, and 2 for standard error."""
        return 1 if self.name == "<stdout>" else 2

    @property
    def buffer(self) -> NodeBytes:
        """A binary stream that writes to this one."""
        return NodeBytes(self)

    def write(self, text: str) -> int:
        """Pass text to the node's output, and return its length."""
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        self._receive(text)
        return len(text)

    def writable(self) -> bool:
        """Return True, since this is an output stream."""
        return True


class NodeBytes(io.RawIOBase):
    """The binary side of a `NodeStream`."""

    def __init__(self, stream: NodeStream) -> None:
        self._stream = stream

    def write(self, data: Any) -> int:
        """Decode bytes as UTF-8, write them to the text stream, and return their number."""
        self._stream.write(bytes(data).decode("utf-8", "backslashreplace"))
        return len(data)

    def writable(self) -> bool:
        """Return True, since this is an output stream."""
        return True


class _RoutedStream:
    """A stream of `sys` that is the running node's, and otherwise the original."""

    __slots__ = ("__weakref__", "_index", "_original")

    def __init__(self, original: object, index: int) -> None:
        self._original = original
        self._index = index

    def _target(self) -> Any:
        """Return the running node's stream, or the original if no node is running."""
        for find in _stream_finders:
            if (streams := find()) is not None:
                return streams[self._index]
        return self._original

    def write(self, text: str) -> Any:
        """Write text to the running node's stream, or to the original one if no node is running."""
        return self._target().write(text)

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the stream that output currently goes to."""
        if name.startswith("__"):  # what kind of object this is must not depend on who asks
            raise AttributeError(name)
        return getattr(self._target(), name)


def route_streams(holder: object = None) -> None:
    """Capture the output of nodes until this holder releases the streams.

    Runtimes call it at the start of every run, since a test runner may have replaced the streams.
    """
    _holders.add(holder)
    for name, index in _STREAM_INDEXES.items():
        stream = getattr(sys, name)
        if type(stream) is not _RoutedStream:
            _replace(name, stream, _RoutedStream(stream, index))


def release_streams(holder: object = None) -> None:
    """Restore the original streams, if this was the last holder."""
    _holders.discard(holder)
    for name in () if _holders else _STREAM_INDEXES:
        stream = getattr(sys, name)
        if type(stream) is _RoutedStream:
            _replace(name, stream, stream._original)


def _replace(name: str, old: object, new: object) -> None:
    """Replace a stream in `sys`, and in the logging handlers that were given it earlier."""
    setattr(sys, name, new)
    for reference in vars(logging)["_handlerList"]:
        handler = reference()
        if handler is not None and vars(handler).get("stream") is old:
            handler.stream = new
