"""The disk of a host: files in memory, their locks, and what a crash of each kind leaves of them.

Durability is a difference between two states, what was written and what was synced, so a
file keeps its synced content and the writes since, and a power loss is "take the first", a torn write "take
the first and a part of the second".

process: every write is kept, as the page cache does.  power: what was synced is kept, file by file; a name
is kept once its file or its directory was synced.  torn: power, and of each file a drawn prefix of the
writes since.

Not here: the functions that programs call (`interpose/files.py`), real files (`synced.py`).
"""

from __future__ import annotations

import errno
import io
import os
import stat
from collections.abc import Callable
from functools import cached_property
from typing import Any, NamedTuple

CRASHES = {"power_loss": "power", "torn_write": "torn"}  # inputs that are crashes of a mode


class Write(NamedTuple):
    """One write since the last sync; `data` None cuts the file at `at`."""

    at: int
    data: bytes | None


class FileLock:
    """A lock of a file (`flock`).  holders: open files; watch: calls that wake who waits for it."""

    __slots__ = ("exclusive", "holders", "watch")

    def __init__(self) -> None:
        self.holders: list[Any] = []
        self.exclusive = False
        self.watch: list[Callable[[], None]] = []

    def take(self, holder: Any, exclusive: bool) -> bool:
        """Does an open file get it?  One that has it of the other kind gives that up first (flock(2))."""
        if holder in self.holders and exclusive == self.exclusive:
            return True
        self.leave(holder)
        if self.holders and (exclusive or self.exclusive):
            return False
        self.holders, self.exclusive = [*self.holders, holder], exclusive
        return True

    def leave(self, holder: Any) -> None:
        """An open file has it no more; who waits may ask again."""
        if holder in self.holders:
            self.holders.remove(holder)
            for wake in [*self.watch]:
                wake()


class File:
    """The content of one file.  since: writes after the last sync.

    number: which of its disk it is, as an inode has one.  changed: when it was written, in seconds since
    1970.  lock: who has locked it.
    """

    __slots__ = ("changed", "data", "lock", "number", "since", "synced")

    def __init__(self, number: int = 0, changed: float = 0.0) -> None:
        self.data = bytearray()
        self.synced = bytearray()
        self.since: list[Write] = []
        self.number, self.changed = number, changed
        self.lock = FileLock()

    def write(self, at: int, data: bytes) -> None:
        """Put bytes at a place, filling a gap with zeros."""
        _apply(self.data, Write(at, data))
        self.since.append(Write(at, data))

    def cut(self, size: int) -> None:
        if size != len(self.data):
            _apply(self.data, Write(size, None))
            self.since.append(Write(size, None))

    def sync(self) -> None:
        """What was written lasts: a log that grows costs no copy of itself."""
        for write in self.since:
            _apply(self.synced, write)
        self.since.clear()

    def begin(self, data: bytes | bytearray) -> None:
        """This is what it has, and what lasts."""
        self.data, self.synced = bytearray(data), bytearray(data)
        self.since.clear()

    def lose(self, kept: int, torn: int) -> None:
        """Back to the last sync, and `kept` writes after it, of the last of them `torn` bytes."""
        data = bytearray(self.synced)
        for number, write in enumerate(self.since[:kept]):
            last = number == kept - 1 and write.data is not None
            _apply(
                data,
                Write(write.at, write.data[:torn]) if last and write.data is not None else write,
            )
        self.begin(data)


def _apply(data: bytearray, write: Write) -> None:
    if write.data is None:
        del data[write.at :]
        data.extend(bytes(write.at - len(data)))
        return
    data.extend(bytes(max(0, write.at - len(data))))
    data[write.at : write.at + len(write.data)] = write.data


FILE, FOLDER = "file", "folder"
SHARED = "/tmp", "/var/tmp", "/dev/shm", "/run"
"""Folders of this machine that a node finds empty, as anybody writes there."""
_real_stat, _real_open, _real_list = os.stat, io.open, os.listdir


class Disk:
    """Names and files, above those of this machine, which are read and never changed.

    durable: the names that a power loss leaves.  hidden: names of this machine that the node does not see any
    more, as it has removed, renamed or changed what they named.  now(): seconds since 1970.
    """

    def __init__(self, now: Callable[[], float] = float) -> None:
        self.files: dict[str, File] = {}
        self.dirs: set[str] = set()
        self.durable: dict[str, File] = {}
        self.hidden: set[str] = set()
        self.locks: dict[str, FileLock] = {}  # of folders
        self.now = now
        self._made = 0

    @cached_property
    def _here(self) -> str:
        return os.getcwd() + "/"

    def create(self, path: str) -> File:
        """A new empty file under a name."""
        self._made += 1
        made = self.files[path] = File(self._made, self.now())
        return made

    def kind(self, path: str) -> str:
        """FILE, FOLDER, or nothing."""
        if path in self.files:
            return FILE
        if path in self.dirs:
            return FOLDER
        if not self.is_real(path):
            return ""
        return FOLDER if stat.S_ISDIR(_real_stat(path).st_mode) else FILE

    def is_real(self, path: str) -> bool:
        """Does the node see what this machine has under a name?"""
        if self.hidden and any(path == one or path.startswith(f"{one}/") for one in self.hidden):
            return False
        try:
            _real_stat(path)
        except (OSError, ValueError):
            return False
        return True

    def find(self, path: str) -> str:
        """The kind of what has a name.  Raises the error of a name that nothing has."""
        if found := self.kind(path):
            return found
        self.check_folder(path)
        raise failed(errno.ENOENT, path)

    def check_folder(self, path: str) -> None:
        """Raises the error of a name whose folder is none."""
        above = os.path.dirname(path)
        kind = self.kind(above)
        if kind == FILE:
            raise failed(errno.ENOTDIR, path)
        if not kind:
            if above != path:
                self.check_folder(above)
            raise failed(errno.ENOENT, path)

    def own(self, path: str) -> File:
        """The file of a name, to be changed: a copy of one of this machine."""
        found = self.files.get(path)
        if found is None:
            found = self.create(path)
            state = _real_stat(path)
            if stat.S_ISREG(state.st_mode):
                with _real_open(path, "rb") as file:
                    found.begin(file.read())
            found.changed = min(state.st_mtime, found.changed)
            self.durable[path] = found
            self.hidden.add(path)
        return found

    def own_tree(self, path: str) -> None:
        """The same for a folder with all that is in it."""
        if path in self.dirs and not self.is_real(path):
            return
        for name in self.names(path):
            inner = f"{path.rstrip('/')}/{name}"
            if self.kind(inner) == FOLDER:
                self.own_tree(inner)
            else:
                self.own(inner)
        self.dirs.add(path)
        self.hidden.add(path)

    def names(self, path: str) -> list[str]:
        """What is in a folder, in order."""
        inside = path.rstrip("/") + "/"
        known = [*self.files, *self.dirs]
        found = {one[len(inside) :].split("/")[0] for one in known if one.startswith(inside)}
        if path not in SHARED and self.is_real(path):
            real = (name for name in _real_list(path) if name not in found)
            found |= {name for name in real if self.is_real(inside + name)}
        return sorted(found - {""})

    def remove(self, path: str) -> None:
        """A name is gone; a power loss may bring it back."""
        self.own(path)
        del self.files[path]

    def move(self, path: str, to: str) -> None:
        """A file or folder has another name."""
        if self.kind(path) == FILE:
            moved = self.own(path)
            del self.files[path]
            self.files[to] = moved
            return
        self.own_tree(path)
        inside = f"{path}/"
        for name in [name for name in self.files if name.startswith(inside)]:
            self.files[to + name[len(path) :]] = self.files.pop(name)
        for name in [name for name in self.dirs if f"{name}/".startswith(inside)]:
            self.dirs.discard(name)
            self.dirs.add(to + name[len(path) :])

    def sync(self, file: File) -> None:
        """fsync of a file: its content, and the names it has."""
        file.sync()
        for name, other in tuple(self.durable.items()):
            if other is file and self.files.get(name) is not file:
                del self.durable[name]
        for name, other in self.files.items():
            if other is file:
                self.durable[name] = file

    def sync_dir(self, path: str) -> None:
        """fsync of a directory: its names."""
        inside = path.rstrip("/") + "/"
        for name in [n for n in self.durable if n.startswith(inside) and n not in self.files]:
            del self.durable[name]
        for name, file in self.files.items():
            if name.startswith(inside) and "/" not in name[len(inside) :]:
                self.durable[name] = file

    def _order(self, name: str) -> str:
        """By what names are sorted: the same, wherever the run is made."""
        return "/" + name[len(self._here) :] if name.startswith(self._here) else name

    def crash(self, mode: str, draw: Callable[[int], int]) -> None:
        """What is left after a crash.  draw(n): a number in 0..n-1."""
        for file in self.files.values():
            file.lock = FileLock()  # whoever had it is gone
        if mode == "process":
            return
        if mode == "torn":
            names = {n: f for n, f in self.files.items() if n in self.durable or draw(2)}
        else:
            names = dict(self.durable)
        for file in dict.fromkeys(names[name] for name in sorted(names, key=self._order)):
            kept = draw(len(file.since) + 1) if mode == "torn" else 0
            last = file.since[kept - 1].data if kept else None
            file.lose(kept, draw(len(last) + 1) if last is not None else 0)
        self.files = {name: names[name] for name in sorted(names, key=self._order)}
        self.durable = dict(self.files)

    def save(self, folder: str) -> None:
        """Write the files that the node has written into a folder of this machine.

        Those of the folder in which it runs come to the top, others under their whole names.
        """
        for name, file in sorted(self.files.items()):
            place = os.path.join(folder, name.removeprefix(self._here).lstrip("/"))
            os.makedirs(os.path.dirname(place), exist_ok=True)
            with _real_open(place, "wb") as copy:
                copy.write(file.data)

    def text(self) -> str:
        """All of it, for digests."""
        return repr(sorted((self._order(n), bytes(file.data)) for n, file in self.files.items()))


def failed(code: int, *names: str) -> OSError:
    """The error of a system call."""
    return OSError(code, os.strerror(code), *names[:1], *((None, names[1]) if names[1:] else ()))


FIRST_FD = 1_000_000
OPEN_FILES: dict[int, tuple[Disk, Any]] = {}
"""Our descriptors: a raw file, the path of a directory, or None once it is closed."""


def forget_descriptors() -> None:
    """A new run: no descriptor of the last one is open."""
    OPEN_FILES.clear()


def behind(fd: int) -> tuple[Disk | None, Any]:
    """What a descriptor stands for; nothing for one that is not ours.  Raises OSError where it is closed."""
    disk, thing = OPEN_FILES.get(fd, (None, None))
    if disk is not None and thing is None:
        raise failed(errno.EBADF)
    return disk, thing


def new_descriptor(disk: Disk, thing: Any) -> int:
    fd = FIRST_FD + len(OPEN_FILES)
    OPEN_FILES[fd] = (disk, thing)
    return fd


class OpenFile:
    """What the copies of a descriptor share.  at: the position.  descriptors: how many are open.

    lock: that of the file or folder, which it may have.
    """

    __slots__ = ("at", "descriptors", "lock")

    def __init__(self, lock: FileLock, at: int = 0) -> None:
        self.lock, self.at, self.descriptors = lock, at, 0

    def closed_once(self) -> None:
        """A descriptor is closed; the lock goes with the last one."""
        self.descriptors -= 1
        if not self.descriptors:
            self.lock.leave(self)


class OpenFolder(str):
    """The path behind a descriptor of a directory."""

    opened: OpenFile


def open_folder(disk: Disk, name: str, opened: OpenFile | None = None) -> int:
    """A new descriptor.  opened: that of another one, of which it is a copy."""
    folder = OpenFolder(name)
    folder.opened = opened or OpenFile(disk.locks.setdefault(name, FileLock()))
    folder.opened.descriptors += 1
    return new_descriptor(disk, folder)


class Raw(io.RawIOBase):
    """A descriptor of a file on a host's disk, without a buffer.

    opened: that of another one, of which it is a copy.  fd: it is no new one, and closing it closes nothing.
    """

    def __init__(
        self, disk: Disk, name: str, file: File, mode: str, opened: OpenFile | None = None, fd: int = -1
    ) -> None:  # fmt: skip
        super().__init__()
        self.disk = disk
        self.name = name
        self.mode = mode[0] + "b" + mode[1:]  # as that of `io.FileIO`
        self.file = file
        self.opened = opened or OpenFile(file.lock, len(file.data) if "a" in mode else 0)
        self._append = "a" in mode
        self._reads = "r" in mode or "+" in mode
        self._writes = bool(set(mode) & set("wax+"))
        self._counts = fd < 0
        self.opened.descriptors += self._counts
        self._fd = new_descriptor(disk, self) if self._counts else fd

    def fileno(self) -> int:
        return self._fd

    def copy(self, *, own: bool) -> Raw:
        """The same open file.  own: under a new descriptor (`dup`); else under this one (`closefd=False`)."""
        mode, fd = self.mode.replace("b", ""), -1 if own else self._fd
        return Raw(self.disk, self.name, self.file, mode, self.opened, fd)

    def release(self) -> None:
        """Its descriptor is closed."""
        if self._counts:
            self._counts = False
            self.opened.closed_once()
            if OPEN_FILES.get(self._fd, (None, None))[1] is self:  # not of an earlier run
                OPEN_FILES[self._fd] = self.disk, None

    def close(self) -> None:
        self.release()
        super().close()

    def readable(self) -> bool:
        return self._reads

    def writable(self) -> bool:
        return self._writes

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        base = (0, self.opened.at, len(self.file.data))[whence]
        if base + offset < 0:
            raise failed(errno.EINVAL)
        self.opened.at = base + offset
        return self.opened.at

    def tell(self) -> int:
        return self.opened.at

    def readinto(self, buffer: Any) -> int:
        if not self._reads:
            raise io.UnsupportedOperation("File not open for reading")
        data = self.file.data[self.opened.at : self.opened.at + len(buffer)]
        buffer[: len(data)] = data
        self.opened.at += len(data)
        return len(data)

    def write(self, data: Any) -> int:
        if not self._writes:
            raise io.UnsupportedOperation("File not open for writing")
        data = bytes(data)
        if not data:
            return 0
        if self._append:
            self.opened.at = len(self.file.data)
        self.file.write(self.opened.at, data)
        self.file.changed = self.disk.now()
        self.opened.at += len(data)
        return len(data)

    def truncate(self, size: int | None = None) -> int:
        if not self._writes:
            raise io.UnsupportedOperation("File not open for writing")
        size = self.opened.at if size is None else size
        self.file.cut(size)
        self.file.changed = self.disk.now()
        return size


def buffered(
    raw: io.RawIOBase, mode: str, buffering: int, encoding: Any, errors: Any, newline: Any
) -> Any:
    """The file object that `open` returns for an open file."""
    if buffering == 0:
        return raw
    if "+" in mode:
        buffered: Any = io.BufferedRandom(raw)
    else:
        buffered = io.BufferedReader(raw) if "r" in mode else io.BufferedWriter(raw)
    if "b" in mode:
        return buffered
    text: Any = io.TextIOWrapper(buffered, encoding or "utf-8", errors, newline, buffering == 1)
    text.mode = mode
    return text


FLAGS = {
    "r": os.O_RDONLY, "r+": os.O_RDWR, "w": os.O_WRONLY | os.O_CREAT | os.O_TRUNC,
    "w+": os.O_RDWR | os.O_CREAT | os.O_TRUNC, "a": os.O_WRONLY | os.O_CREAT | os.O_APPEND,
    "a+": os.O_RDWR | os.O_CREAT | os.O_APPEND, "x": os.O_WRONLY | os.O_CREAT | os.O_EXCL,
    "x+": os.O_RDWR | os.O_CREAT | os.O_EXCL,
}  # fmt: skip


def prepared(disk: Disk, name: str, mode: str) -> File:
    """The file to open for a mode that may write: made, emptied, or as it is."""
    kind = disk.kind(name)
    if kind and "x" in mode:
        raise failed(errno.EEXIST, name)
    if kind == FOLDER:
        raise failed(errno.EISDIR, name)
    if not kind:
        disk.check_folder(name)
        if "r" in mode:
            raise failed(errno.ENOENT, name)
        return disk.create(name)
    found = disk.own(name)
    if "w" in mode:
        found.cut(0)
        found.changed = disk.now()
    return found
