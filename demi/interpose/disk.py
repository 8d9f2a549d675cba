"""The disk of a host: files in memory or in a folder, and what a crash of each kind leaves of them.

Durability is a difference between two states, what was written and what was synced, so a
file keeps its synced content and the writes since, and a power loss is "take the first", a torn write "take
the first and a part of the second".

process: every write is kept, as the page cache does.  power: what was synced is kept, file by file; a name
is kept once its file or its directory was synced.  torn: power, and of each file a drawn prefix of the
writes since.

Processes write real files at full speed, and only `fsync` and its kin are trapped; so at each of them the
file is copied, and a power loss puts the copies back.  Files are known by inode, so a rename that nobody
synced is undone: the directory remembers the names that it had at its last sync.  A full disk and one that
fails are limits of the process (`RLIMIT_FSIZE`): the kernel stops the write, and the error is ours.

Not here: the functions that programs call (`files.py`).
"""

from __future__ import annotations

import errno
import io
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Any, NamedTuple
from weakref import finalize

CRASHES = {"power_loss": "power", "torn_write": "torn"}  # inputs that are crashes of a mode


class Write(NamedTuple):
    """One write since the last sync; `data` None cuts the file at `at`."""

    at: int
    data: bytes | None


class Lock:
    """A lock of a file (`flock`).  holders: open files; watch: calls that wake who waits for it."""

    __slots__ = ("exclusive", "holders", "watch")

    def __init__(self) -> None:
        self.holders: list[Any] = []
        self.exclusive = False
        self.watch: list[Callable[[], None]] = []

    def take(self, holder: Any, exclusive: bool) -> bool:
        """Does an open file get it?  One that has it changes its kind."""
        others = [one for one in self.holders if one is not holder]
        if others and (exclusive or self.exclusive):
            return False
        self.holders, self.exclusive = [*others, holder], exclusive
        return True

    def leave(self, holder: Any) -> bool:
        """Did it have the lock, which is free for others now?"""
        had = holder in self.holders
        self.holders = [one for one in self.holders if one is not holder]
        return had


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
        self.lock = Lock()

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
            file.lock = Lock()  # whoever had it is gone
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
"""Our descriptors: a raw file, or the path of a directory."""


def forget_descriptors() -> None:
    """A new run: no descriptor of the last one is open."""
    OPEN_FILES.clear()


def new_descriptor(disk: Disk, thing: Any) -> int:
    fd = FIRST_FD + len(OPEN_FILES)
    OPEN_FILES[fd] = (disk, thing)
    return fd


class Raw(io.RawIOBase):
    """An open file on a host's disk, without a buffer."""

    def __init__(self, disk: Disk, name: str, file: File, mode: str) -> None:
        super().__init__()
        self.disk = disk
        self.name = name
        self.mode = mode[0] + "b" + mode[1:]  # as that of `io.FileIO`
        self.file = file
        self._at = len(file.data) if "a" in mode else 0
        self._append = "a" in mode
        self._reads = "r" in mode or "+" in mode
        self._writes = bool(set(mode) & set("wax+"))
        self._fd = new_descriptor(disk, self)

    def fileno(self) -> int:
        return self._fd

    def unlock(self) -> None:
        """Others may have its lock."""
        lock = self.file.lock
        if lock.leave(self):
            for wake in [*lock.watch]:
                wake()

    def close(self) -> None:
        if not self.closed:
            self.unlock()
        super().close()

    def readable(self) -> bool:
        return self._reads

    def writable(self) -> bool:
        return self._writes

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        base = (0, self._at, len(self.file.data))[whence]
        self._at = max(0, base + offset)
        return self._at

    def tell(self) -> int:
        return self._at

    def readinto(self, buffer: Any) -> int:
        if not self._reads:
            raise io.UnsupportedOperation("File not open for reading")
        data = self.file.data[self._at : self._at + len(buffer)]
        buffer[: len(data)] = data
        self._at += len(data)
        return len(data)

    def write(self, data: Any) -> int:
        if not self._writes:
            raise io.UnsupportedOperation("File not open for writing")
        data = bytes(data)
        if self._append:
            self._at = len(self.file.data)
        self.file.write(self._at, data)
        self.file.changed = self.disk.now()
        self._at += len(data)
        return len(data)

    def truncate(self, size: int | None = None) -> int:
        if not self._writes:
            raise io.UnsupportedOperation("File not open for writing")
        size = self._at if size is None else size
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


SECTOR = 512  # bytes that reach a disk together
DISK_FULL, DISK_ERROR, DISK_WORKS = "disk_full", "disk_error", "disk_works"
DISK_FAULTS = {DISK_FULL: errno.ENOSPC, DISK_ERROR: errno.EIO, DISK_WORKS: 0}
"""Inputs with reserved names -> how writes fail from then on."""
Draw = Callable[[int], int]


class Content(NamedTuple):
    """A file: its size, what it has where (the rest is zeros), and its rights."""

    size: int
    parts: tuple[tuple[int, bytes], ...]
    mode: int

    def write(self, path: str) -> None:
        """Make such a file."""
        with open(path, "wb") as file:
            for at, data in self.parts:
                os.pwrite(file.fileno(), data, at)
            os.ftruncate(file.fileno(), self.size)
            os.fchmod(file.fileno(), self.mode & 0o7777)


_EMPTY = Content(0, (), 0o644)


def read(path: str) -> Content:
    """The content of a file; what was reserved and not written costs nothing."""
    with open(path, "rb") as file:
        descriptor, parts, end = file.fileno(), [], 0
        found = os.fstat(descriptor)
        while end < found.st_size:
            try:
                start = os.lseek(descriptor, end, os.SEEK_DATA)
            except OSError:  # nothing but zeros follows
                break
            end = os.lseek(descriptor, start, os.SEEK_HOLE)
            parts.append((start, os.pread(descriptor, end - start, start)))
        return Content(found.st_size, tuple(parts), found.st_mode)


OPEN_MAX = 100  # directories of a node; of more, a removed one may be taken for a new one


def _close(descriptors: list[int]) -> None:
    for one in descriptors:
        os.close(one)


class SyncedFiles:
    """The last synced state of a folder.  always: inodes of files whose writes are synced at once.

    Links to files and open directories keep the file system from using an inode again.
    """

    def __init__(self, folder: str) -> None:
        self._folder, self._pins = folder, f"{folder}.synced"
        self._open: list[int] = []
        finalize(self, _close, self._open)
        self.always: set[int] = set()
        self._content: dict[int, Content] = {}
        self._names: dict[int, dict[str, int]] = {}  # of a directory -> inode
        self._named: dict[int, set[tuple[int, str]]] = {}  # inode -> where it has a name there
        self._paths: dict[int, str] = {}
        self._failed: dict[int, int] = {}  # inode -> date of its last write, which is lost
        shutil.rmtree(self._pins, ignore_errors=True)
        self.sync_all()

    def sync_all(self) -> None:
        """`sync`: every folder lasts with the names that it has now."""
        for path, inode in self._walk():
            self._save(path, inode)

    def sync(self, inode: int, name: str = "") -> None:
        """`fsync` of a file or directory.  One that has no name here is left alone.

        name: where it may be, from the folder above this one on.
        """
        path = self._path_of(inode, name)
        if path is not None and self._failed.get(inode) != os.stat(path).st_mtime_ns:
            self._failed.pop(inode, None)
            self._sync(path, inode)

    def fail(self, inode: int, date: int) -> None:
        """`fsync` failed: what was written counts as clean now, so the next one saves nothing of it.

        date: nanoseconds that its last write gets, and no later one has, so that a program that writes again
        is known.  Source: fsync(2), ERRORS; PostgreSQL's manual, `data_sync_retry`.
        """
        path = self._path_of(inode)
        if path is not None:
            os.utime(path, ns=(date, date))
            self._failed[inode] = os.stat(path).st_mtime_ns

    def _path_of(self, inode: int, name: str = "") -> str | None:
        path = os.path.join(os.path.dirname(self._folder), name)
        for known in (
            self._paths.get(inode),
            path if path.startswith(f"{self._folder}/") else None,
        ):
            if known and os.path.lexists(known) and os.lstat(known).st_ino == inode:
                self._paths[inode] = known
                return known
        self._paths = {found: path for path, found in self._walk()}
        return self._paths.get(inode)

    def _save(self, path: str, inode: int) -> None:
        """What a file contains, or which names are in a folder."""
        if os.path.isdir(path):
            names = self._directory(path, inode)
            with os.scandir(path) as entries:
                found = {entry.name: entry for entry in entries}
            for name in [name for name in names if name not in found]:
                self._named[names.pop(name)].discard((inode, name))
            for name, entry in found.items():
                if names.get(name) != entry.inode():
                    self._name(inode, name, entry.inode())
                    if entry.is_dir(follow_symlinks=False):
                        self._directory(entry.path, entry.inode())
        else:
            if not self._content:
                os.makedirs(self._pins, exist_ok=True)
            if inode not in self._content:
                os.link(path, f"{self._pins}/{inode}")
            self._content[inode] = read(path)

    def _sync(self, path: str, inode: int) -> None:
        self._save(path, inode)
        while path != self._folder:  # with a file last the names that lead to it, and no older ones
            for directory, name in self._named.pop(inode, ()):
                del self._names[directory][name]
            path, name = os.path.split(path)
            above = os.stat(path).st_ino
            self._directory(path, above)
            self._name(above, name, inode)
            inode = above

    def _name(self, directory: int, name: str, inode: int) -> None:
        """What has this name in a directory, whatever had it before."""
        before = self._names[directory].get(name)
        if before is not None:
            self._named[before].discard((directory, name))
        self._names[directory][name] = inode
        self._named.setdefault(inode, set()).add((directory, name))

    def _directory(self, path: str, inode: int) -> dict[str, int]:
        """The synced names of a directory."""
        if inode not in self._names:
            self._names[inode] = {}
            if len(self._open) < OPEN_MAX:
                self._open.append(os.open(path, os.O_PATH))
        return self._names[inode]

    def _walk(self) -> Iterator[tuple[str, int]]:
        """(path, inode) of the folder and all directories and plain files in it."""
        yield self._folder, os.stat(self._folder).st_ino
        left = [self._folder]
        while left:
            with os.scandir(left.pop()) as entries:
                found = sorted(entries, key=lambda one: one.name)
            folders = [one for one in found if one.is_dir(follow_symlinks=False)]
            files = [one for one in found if one.is_file(follow_symlinks=False)]
            for one in (*folders, *files):
                yield one.path, one.inode()
            left += [one.path for one in reversed(folders)]

    def lose_power(self, draw: Draw | None) -> None:
        """Put the folder back.  draw: for a torn write, a number below n."""
        for inode in sorted(self.always):
            self.sync(inode)
        if draw is not None:
            for path, inode in [*self._walk()]:
                if inode in self._names or not (inode in self._content or draw(2)):
                    continue
                before = self._content.get(inode, _EMPTY)
                self._sync(path, inode)
                self._content[inode] = torn(before, self._content[inode], draw)
        old = f"{self._folder}.old"
        os.rename(self._folder, old)
        was = os.stat(old)
        self._restore(self._folder, was.st_ino)
        os.chmod(self._folder, stat.S_IMODE(was.st_mode))
        give(self._folder, was.st_uid, was.st_gid)
        shutil.rmtree(old)

    def _restore(self, path: str, inode: int) -> None:
        if inode not in self._names:  # a file whose name alone was synced is empty
            self._content.get(inode, _EMPTY).write(path)
            return
        os.mkdir(path, 0o700)
        for name, inner in sorted(self._names[inode].items()):
            self._restore(os.path.join(path, name), inner)


def give(folder: str, user: int, group: int) -> None:
    """A folder with all that is in it belongs to a user."""
    if user == os.getuid():
        return
    os.chown(folder, user, group)
    for above, folders, names in os.walk(folder):
        for name in (*folders, *names):
            os.chown(os.path.join(above, name), user, group, follow_symlinks=False)


def torn(synced: Content, written: Content, draw: Draw) -> Content:
    """Some of the sectors that were written since the last sync, and not the others."""
    if synced == written:
        return synced
    before, after = _flat(synced, written.size), _flat(written, written.size)
    for at in range(0, written.size, SECTOR):
        if before[at : at + SECTOR] != after[at : at + SECTOR] and draw(2):
            before[at : at + SECTOR] = after[at : at + SECTOR]
    return Content(written.size, ((0, bytes(before)),), written.mode)


def _flat(content: Content, size: int) -> bytearray:
    data = bytearray(max(size, content.size))
    for at, part in content.parts:
        data[at : at + len(part)] = part
    del data[size:]
    return data
