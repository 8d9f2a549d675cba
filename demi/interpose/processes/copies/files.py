"""Search the files of a server for a value. No call's meaning is modelled, so any format will do.

That a file lacks the value is believed only with a *witness*: another written value that is visible in the
bytes which the file has gained since the write. Without one, those bytes may be compressed or encrypted.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from demi.core.clusters.sightings import Files
from demi.core.clusters.value_forms import LONGEST_FORM_BYTES, shows_value
from demi.linux.disk_calls import BLOCK_BYTES, is_data
from demi.machine.durability import Content
from demi.machine.synced import SyncedFiles, read

MAX_DISK_BYTES = 256 << 20
"""The files of a server stay in memory, so a larger disk is not searched."""
MAX_READ_BYTES = 1 << 30
"""Reading so much of one server takes a few seconds. Each look at a file counts as a block at least."""
MAX_WITNESS_BYTES = 1 << 20
"""Each witness takes a pass over the new bytes, so a large change gets only the latest ones."""
RECENT_FILES = 16
"""The latest files are read even if their times and sizes are the same, since a write through a mapping,
or a second one within a tick of the kernel's clock, changes neither."""
_PROGRAM_MAGICS = b"\x7fELF", b"PK\x03\x04"
_BINARY = re.compile(rb"[^\0\t\n\r -~]")
_DENSE_BINARY = re.compile(rb"[^\0]{3}")
_DENSE_TEXT = re.compile(rb"[A-Za-z0-9+/]{12}|[0-9a-fA-F]{5}")
"""A value has twenty bits. So content without such a run, like a term and a vote, cannot encode one."""
_INTERVAL = re.compile(rb"(\d{6})(?:-|\.\.)(\d{6})")
"""A set may be stored as intervals, whose ends would pass for witnesses."""


class DiskTooLargeError(Exception):
    """Searching a server's files would take too much time or memory."""


class File(NamedTuple):
    """The bytes of a file without its trailing zeros, and what a power loss would leave of it."""

    data: bytes
    synced: Content | None


def _join_parts(content: Content) -> bytes:
    end = max((offset + len(part) for offset, part in content.parts), default=0)
    if end > MAX_DISK_BYTES:
        raise DiskTooLargeError
    return bytes(content.read(0, min(end, content.size))).rstrip(b"\0")


class DiskReader:
    """Reads the data files of one server again and again."""

    def __init__(self) -> None:
        self._bytes_left = MAX_READ_BYTES
        self._known: dict[str, tuple[object, bytes | None]] = {}
        """For each path, its inode, size and time, and its data unless it is a program."""

    def read(self, disk: SyncedFiles) -> dict[str, File]:
        """Return the files by their names. Raises DiskTooLargeError."""
        listed = [one for one in disk.list_files() if is_data(one.path)]
        listed.sort(key=lambda one: -one.status.st_mtime_ns)
        known = self._known
        self._known = {}
        files = {}
        room = MAX_DISK_BYTES
        for rank, (path, name, status, synced) in enumerate(listed):
            stamp = status.st_ino, status.st_size, status.st_mtime_ns
            old_stamp, data = known.get(path, (None, None))
            if stamp != old_stamp:
                data = None if _is_program(path) else b""
            if data is not None:
                room -= min(status.st_size, 512 * status.st_blocks)
                if room < 0 or self._bytes_left < 0:
                    raise DiskTooLargeError
                if stamp != old_stamp or rank < RECENT_FILES:
                    data = _join_parts(read(path))
                    self._bytes_left -= len(data)
                files[name] = File(data, synced)
            self._bytes_left -= BLOCK_BYTES
            self._known[path] = stamp, data
        return dict(sorted(files.items()))


def _is_program(path: str) -> bool:
    """Return whether a file is an executable, a library or a Java archive."""
    is_candidate = os.access(path, os.X_OK) or re.search(r"\.(jar|so[.\d]*)$", path)
    with suppress(OSError), open(path, "rb") as file:
        return bool(is_candidate) and file.read(4) in _PROGRAM_MAGICS
    return False


def shows_any(values: Iterable[int], data: bytes) -> bool:
    # A binary integer may begin or end with one of the zeros that were stripped.
    padded = b"\0" + data + b"\0"
    return any(shows_value(value, padded) for value in values)


class _Searched(NamedTuple):
    data: bytes = b""
    has_value: bool = False
    is_hidden: bool = False
    plain_bytes: int = 0
    """Those at its end that have no witness, and are so far too plain to hold a value."""


class DiskSearch:
    """Keeps track of which files of one server have one value. It begins before the value is written."""

    def __init__(self, value: int, older: Collection[int], files: Mapping[str, File]) -> None:
        """`older` are the last values that were acknowledged before, the latest first."""
        self._value = value
        self.older = older
        self._searched = {name: _Searched(file.data) for name, file in files.items()}
        self._synced: dict[str, tuple[Content, bool]] = {}
        self._shows_values = any(shows_any(older, file.data) for file in files.values())

    def update(self, files: Mapping[str, File], recent: Collection[int]) -> Files:
        """Return where the value is now. `recent` are the latest values that clients have sent."""
        before = self._searched
        now = {name: self._search(name, file.data, recent) for name, file in files.items()}
        self._searched = now
        written = tuple(name for name in now if now[name].has_value)
        self._shows_values |= bool(written)
        had_value = (name for name in now if name in before and before[name].has_value)
        lost = (now[name].data for name in had_value if name not in written)
        return Files(
            written,
            tuple(name for name in written if self._is_synced(name, files[name].synced)),
            next((name for name in now if now[name].is_hidden), ""),
            any(shows_any(self.older, data) and not self._may_imply_value(data) for data in lost),
        )

    def _search(self, name: str, data: bytes, recent: Collection[int]) -> _Searched:
        before = self._searched.get(name, _Searched())
        if data == before.data:
            return before
        if not data:
            return _Searched()
        if renamed := next((one for one in self._searched.values() if one.data == data), None):
            return renamed
        kept = len(before.data) if data.startswith(before.data) else 0
        overlap = max(0, kept - LONGEST_FORM_BYTES)  # Two writes may each have a part of the value.
        if (kept and before.has_value) or shows_any([self._value], data[overlap:]):
            return _Searched(data, has_value=True)
        if before.data.startswith(data):
            return _Searched(data, is_hidden=before.is_hidden)
        new = data[kept - before.plain_bytes :] if kept else data
        if self._may_imply_value(data[overlap:]) or (kept and before.is_hidden):
            return _Searched(data, is_hidden=True)
        dense = _DENSE_BINARY if _BINARY.search(new) else _DENSE_TEXT
        is_too_plain = self._shows_values and not dense.search(new)
        # A server that rewrites a file compacts its older values first.
        witnesses = (*self.older, *recent) if kept or not before.has_value else self.older
        latest = islice(dict.fromkeys(witnesses), 1 + MAX_WITNESS_BYTES // len(new))
        if shows_any(latest, new):
            return _Searched(data)
        return _Searched(data, is_hidden=not is_too_plain, plain_bytes=len(new))

    def _may_imply_value(self, data: bytes) -> bool:
        """Return whether the value stands among other digits, or lies within an interval."""
        intervals = _INTERVAL.findall(data)
        is_in_interval = any(int(first) < self._value < int(last) for first, last in intervals)
        return is_in_interval or str(self._value).encode() in data

    def _is_synced(self, name: str, content: Content | None) -> bool:
        if content is None:
            return False
        if name not in self._synced or self._synced[name][0] is not content:
            self._synced[name] = content, shows_any([self._value], _join_parts(content))
        return self._synced[name][1]
