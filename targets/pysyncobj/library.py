"""Replace the time, randomness, files and polling of an unmodified pysyncobj.

The library binds these by `from x import y`, so they are rebound in each of its loaded modules. The
stubs consult `HOST`, which the world points at the node about to run. Files are in memory and survive a
process crash; power loss is not modelled.
"""

from __future__ import annotations

import _socket
import logging
import random
import socket
import sys
import time
from collections.abc import Callable
from typing import Any, NoReturn

import pysyncobj
import pysyncobj.journal
import pysyncobj.monotonic
import pysyncobj.poller

from demi.core.errors import ContractError

socket.inet_ntop = (
    _socket.inet_ntop
)  # importing the library puts one for Windows there, on every system

Files = dict[str, Any]
"""The files of all machines: file name -> bytes of a journal, or the content of a metadata file."""


class Host:
    """The environment of the running node: its clock, random stream, files and log."""

    __slots__ = ("draw", "files", "log", "now")

    def __init__(self) -> None:
        self.now = 0.0
        self.draw: Callable[[], float] = lambda: 0.5
        self.files: Files = {}
        self.log: list[str] = []


HOST = Host()


def _now() -> float:
    """Return the running node's virtual time."""
    return HOST.now


class _Time:
    """A stub for the `time` module that serves virtual time and rejects everything else."""

    time = monotonic = perf_counter = staticmethod(_now)

    def __getattr__(self, name: str) -> NoReturn:
        """Raise ContractError for a `time` function that is not simulated."""
        raise ContractError(
            f"pysyncobj uses time.{name}, which is not supported",
            remedy="please report this, with the version of pysyncobj",
        )


class _Random:
    """A stub for the `random` module that uses the running node's seeded stream."""

    @staticmethod
    def random() -> float:
        """Return the next number of the running node's random stream."""
        return HOST.draw()

    def __getattr__(self, name: str) -> NoReturn:
        """Raise ContractError for a `random` function that is not simulated."""
        raise ContractError(
            f"pysyncobj uses random.{name}, which is not supported",
            remedy="please report this, with the version of pysyncobj",
        )


class _Poller:
    """A stub for the library's poller. It does nothing, because the scheduler delivers the messages."""

    def subscribe(self, descr: int, callback: object, mask: int) -> None:
        """Ignore a subscription; the callback is never called."""

    def unsubscribe(self, descr: int) -> None:
        """Do nothing, since no subscription is kept."""

    def poll(self, timeout: float) -> None:
        """Return immediately, without polling."""


class _File:
    """An in-memory replacement for the library's memory-mapped journal file."""

    __slots__ = ("_data",)

    def __init__(
        self, name: str, initial_size: int = 0, factor: float = 2.0, defaultContent: bytes = b""
    ) -> None:
        if name not in HOST.files:
            HOST.files[name] = bytearray(defaultContent)
        self._data: bytearray = HOST.files[name]

    def write(self, offset: int, values: bytes) -> None:
        """Store bytes at an offset of the journal."""
        self._data[offset : offset + len(values)] = values

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes of the journal, starting at an offset."""
        return bytes(self._data[offset : offset + size])

    def flush(self) -> None:
        """Do nothing: every write is already stored."""

    def _destroy(self) -> None:
        """Do nothing: the file's contents must survive."""


class _Meta:
    """An in-memory replacement for the library's metadata file (`MetaStorer`)."""

    __slots__ = ("_path",)

    def __init__(self, path: str) -> None:
        self._path = path

    def getMeta(self) -> dict[str, object]:
        """Return a copy of the stored metadata."""
        return dict(HOST.files.get(self._path, ()))

    def storeMeta(self, meta: dict[str, object]) -> None:
        """Replace the stored metadata."""
        HOST.files[self._path] = dict(meta)

    def getPath(self) -> str:
        """Return the name of the file that this object stands for."""
        return self._path


class _Log(logging.Handler):
    """A logging handler that adds the library's log messages to the current step."""

    def emit(self, record: logging.LogRecord) -> None:
        """Append a log record's message to the running node's log."""
        HOST.log.append(record.getMessage())


_REAL = (
    pysyncobj.monotonic.monotonic,
    time,
    random,
    pysyncobj.poller.createPoller,
    pysyncobj.journal.ResizableFile,
    pysyncobj.journal.MetaStorer,
)
_FAKE = (_now, _Time(), _Random(), lambda kind: _Poller(), _File, _Meta)
_LOGGER = logging.getLogger("pysyncobj")
_HANDLER = _Log(logging.WARNING)
_holders: list[None] = []


def hold() -> None:
    """Install the stubs in all loaded pysyncobj modules. Calls may be nested."""
    _holders.append(None)
    if len(_holders) == 1:
        _rebind(_REAL, _FAKE)
        _LOGGER.addHandler(_HANDLER)
        _LOGGER.propagate = False


def release() -> None:
    """Undo one `hold`. The last call restores the library's real dependencies."""
    _holders.pop()
    if not _holders:
        _rebind(_FAKE, _REAL)
        _LOGGER.removeHandler(_HANDLER)
        _LOGGER.propagate = True


def _rebind(old: tuple[object, ...], new: tuple[object, ...]) -> None:
    """Replace each object of `old` by its counterpart in `new`, in all loaded pysyncobj modules."""
    for name, module in sorted(sys.modules.copy().items()):
        if name == "pysyncobj" or name.startswith("pysyncobj."):
            for attribute, value in list(vars(module).items()):
                for before, after in zip(old, new, strict=True):
                    if value is before:
                        setattr(module, attribute, after)
