"""Simulate a node's disk in memory: its files and locks, under the rules of `durability.py`.

`interpose/python/filesystem.py` has the functions that programs call, and `synced.py` does the same job
for real files.
"""

from __future__ import annotations

import errno
import io
import os
import stat
from collections.abc import Callable, Collection, Sequence
from functools import cached_property
from typing import Any

from demi.machine.durability import (
    Content,
    Draw,
    DurableNames,
    Entry,
    Listing,
    PowerLoss,
    widen_to_pages,
)


class FileLock:
    """The `flock` lock of a file.

    Attributes:
        holders: The open files that hold it.
        watch: Callbacks that wake the threads waiting for it.
    """

    __slots__ = ("exclusive", "holders", "watch")

    def __init__(self) -> None:
        self.holders: list[Any] = []
        self.exclusive = False
        self.watch: list[Callable[[], None]] = []

    def take(self, holder: object, exclusive: bool) -> bool:
        """Try to lock for an open file, and return whether that succeeded.

        As in flock(2), converting between shared and exclusive first releases the lock.
        """
        if holder in self.holders and exclusive == self.exclusive:
            return True
        self.leave(holder)
        if self.holders and (exclusive or self.exclusive):
            return False
        self.holders = [*self.holders, holder]
        self.exclusive = exclusive
        return True

    def leave(self, holder: object) -> None:
        """Release the lock held by an open file, and wake the waiters."""
        if holder in self.holders:
            self.holders.remove(holder)
            for wake in [*self.watch]:
                wake()


class File:
    """The content of one simulated file.

    Attributes:
        attributes: Its extended attributes.
        number: Its inode number on its disk.
        changed: Its modification time, in seconds since 1970.
        lock: Its `flock` lock.
        was_synced: Whether any of its data has reached the disk.
    """

    __slots__ = (
        "_synced",
        "_synced_attributes",
        "_unchanged_bytes",
        "attributes",
        "changed",
        "data",
        "lock",
        "number",
        "was_synced",
    )

    def __init__(self, number: int = 0, changed: float = 0.0) -> None:
        """Create an empty file with the inode number `number` and the modification time `changed`."""
        self.data = bytearray()
        self.attributes: dict[str, bytes] = {}
        self.number = number
        self.changed = changed
        self.lock = FileLock()
        self.was_synced = False
        self._synced = bytearray()
        self._synced_attributes: tuple[tuple[str, bytes], ...] = ()
        self._unchanged_bytes = 0
        """So much of its beginning is synced, which saves copying a whole log for each new record."""

    def write(self, offset: int, data: bytes) -> None:
        """Write bytes at an offset, filling any gap with zeros."""
        _write_at(self.data, offset, data)
        self._unchanged_bytes = min(self._unchanged_bytes, offset)

    def cut(self, size: int) -> None:
        """Truncate or extend the file to `size` bytes."""
        del self.data[size:]
        self.write(size, b"")

    def sync(self) -> None:
        self._synced[self._unchanged_bytes :] = self.data[self._unchanged_bytes :]
        self._unchanged_bytes = len(self.data)
        self._synced_attributes = tuple(self.attributes.items())
        self.was_synced = True

    def sync_range(self, start: int, end: int) -> None:
        """Save only the pages that hold a range of bytes."""
        start, end = widen_to_pages(start, end, len(self.data))
        if start <= self._unchanged_bytes and end == len(self.data):
            self.sync()
        else:
            _write_at(self._synced, start, self.data[start:end])
            self.was_synced = True

    def begin(self, data: bytes | bytearray) -> None:
        """Set both the current and the synced content to `data`."""
        self.data = bytearray(data)
        self._unchanged_bytes = 0
        self.sync()

    def lose_power(self, loss: PowerLoss) -> None:
        synced = _to_content(self._synced, self._synced_attributes)
        left = loss.tear(synced, _to_content(self.data, tuple(self.attributes.items())))
        self.attributes = dict(left.attributes)
        self.begin(left.read(0, left.size))


def _write_at(buffer: bytearray, offset: int, data: bytes | bytearray) -> None:
    buffer.extend(bytes(max(0, offset - len(buffer))))
    buffer[offset : offset + len(data)] = data


def _to_content(data: bytearray, attributes: tuple[tuple[str, bytes], ...]) -> Content:
    return Content(len(data), ((0, bytes(data)),), attributes=attributes)


class _Tree:
    """The names of a disk in memory at one moment, as a `LiveTree`."""

    def __init__(self, listing: Listing) -> None:
        self.listing = listing
        self._entries = {
            inode: Entry(directory, name, inode)
            for directory, names in listing.items()
            for name, inode in names.items()
        }

    def has_entry(self, entry: Entry) -> bool:
        return self.listing.get(entry.directory, {}).get(entry.name) == entry.inode

    def find_routes(self, inodes: Collection[int]) -> dict[int, Sequence[Entry]]:
        return {inode: self.find_route(inode) for inode in inodes if inode in self._entries}

    def find_route(self, inode: int) -> list[Entry]:
        route = []
        while entry := self._entries.get(inode):
            route.append(entry)
            inode = entry.directory
        return route


_ROOT = -1
"""The inode of `/`. Folders have negative numbers, and files positive ones."""
FILE = "file"
FOLDER = "folder"
SHARED = "/tmp", "/var/tmp", "/dev/shm", "/run"
"""The real temporary folders, which a node sees as empty because any process may write to them."""
_real_stat = os.stat
_real_open = io.open
_real_list = os.listdir


class Disk:
    """A node's in-memory file system, overlaid on the real one, which is read but never changed.

    Attributes:
        hidden: The real paths that the node no longer sees, because it removed, renamed or changed
            them.
        now: Returns the time in seconds since 1970.
    """

    def __init__(self, now: Callable[[], float] = float) -> None:
        self.files: dict[str, File] = {}
        self.dirs: set[str] = set()
        self.hidden: set[str] = set()
        self.locks: dict[str, FileLock] = {}  # of folders
        self.now = now
        self._made = 0
        self._names = DurableNames()
        self._saved_files: dict[int, File] = {}
        """The files that a power loss may bring back, by inode."""
        self._folders = {"/": _ROOT}
        """The inodes of the folders. Each gets one when the rules first need it."""
        self._last_folder = _ROOT

    @cached_property
    def _here(self) -> str:
        """The current working directory, with a trailing slash."""
        return os.getcwd() + "/"

    def create(self, path: str) -> File:
        """Create an empty file at `path`."""
        made = self.files[path] = self.create_unnamed()
        return made

    def create_unnamed(self) -> File:
        """Create an empty file without a name, as `O_TMPFILE` does."""
        self._made += 1
        return File(self._made, self.now())

    def _number_folder(self, path: str) -> int:
        """Return the inode of an existing folder. A real one has always been on the disk."""
        if path not in self._folders:
            self._last_folder -= 1
            self._folders[path] = self._last_folder
            if path not in self.dirs:
                self._adopt(path, self._last_folder)
        return self._folders[path]

    def _adopt(self, path: str, inode: int) -> None:
        above, name = _split(path)
        self._names.adopt(Entry(self._number_folder(above), name, inode))

    def kind(self, path: str) -> str:
        """Return FILE or FOLDER for what exists at `path`, or "" if nothing does."""
        if path in self.files:
            return FILE
        if path in self.dirs:
            return FOLDER
        if not self.is_real(path):
            return ""
        return FOLDER if stat.S_ISDIR(_real_stat(path).st_mode) else FILE

    def is_real(self, path: str) -> bool:
        """Return whether `path` exists on the real disk and is still visible to the node."""
        if self.hidden and any(
            path == hidden or path.startswith(f"{hidden}/") for hidden in self.hidden
        ):
            return False
        try:
            _real_stat(path)
        except OSError, ValueError:
            return False
        return True

    def find(self, path: str) -> str:
        """Return FILE or FOLDER for `path`; raise ENOENT or ENOTDIR if it does not exist."""
        if found := self.kind(path):
            return found
        self.check_folder(path)
        raise os_error(errno.ENOENT, path)

    def check_folder(self, path: str) -> None:
        """Raise ENOENT or ENOTDIR unless the parent of `path` is an existing folder."""
        above = os.path.dirname(path)
        kind = self.kind(above)
        if kind == FILE:
            raise os_error(errno.ENOTDIR, path)
        if not kind:
            if above != path:
                self.check_folder(above)
            raise os_error(errno.ENOENT, path)

    def own(self, path: str) -> File:
        """Return the in-memory file at `path` for writing, first copying it from the real disk if needed."""
        found = self.files.get(path)
        if found is None:
            found = self.create(path)
            state = _real_stat(path)
            if stat.S_ISREG(state.st_mode):
                with _real_open(path, "rb") as file:
                    found.begin(file.read())
            found.changed = min(state.st_mtime, found.changed)
            self._saved_files[found.number] = found
            self._adopt(path, found.number)
            self.hidden.add(path)
        return found

    def own_tree(self, path: str) -> None:
        """Copy a real folder and everything in it into memory."""
        if path in self.dirs and not self.is_real(path):
            return
        for name in self.names(path):
            inner = f"{path.rstrip('/')}/{name}"
            if self.kind(inner) == FOLDER:
                self.own_tree(inner)
            else:
                self.own(inner)
        self._number_folder(path)
        self.dirs.add(path)
        self.hidden.add(path)

    def names(self, path: str) -> list[str]:
        """Return the sorted names in a folder."""
        inside = path.rstrip("/") + "/"
        known = [*self.files, *self.dirs]
        found = {entry[len(inside) :].split("/")[0] for entry in known if entry.startswith(inside)}
        if path not in SHARED and self.is_real(path):
            real = (name for name in _real_list(path) if name not in found)
            found |= {name for name in real if self.is_real(inside + name)}
        return sorted(found - {""})

    def remove(self, path: str) -> None:
        """Remove a file; a power loss before the next sync may bring it back."""
        self.own(path)
        del self.files[path]

    def remove_folder(self, path: str) -> None:
        """Remove an empty folder, and hide the real folder of that name if there is one."""
        self._number_folder(path)
        del self._folders[path]
        if self.is_real(path):
            self.hidden.add(path)
        self.dirs.discard(path)

    def move(self, path: str, to: str) -> None:
        """Rename a file or folder."""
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
            if name in self._folders:
                self._folders[to + name[len(path) :]] = self._folders.pop(name)

    def sync(self, file: File, written: range | None = None) -> None:
        """Save a file and its name, as `fsync` does, or only the range that a synchronous write has hit."""
        if written is None:
            file.sync()
        else:
            file.sync_range(written.start, written.stop)
        tree = self._list_names()
        self._names.save_route(tree.find_route(file.number), tree)
        self._commit(tree)

    def sync_dir(self, path: str) -> None:
        """Save the names in a directory, and its own."""
        if self.kind(path) != FOLDER:  # It has been removed since it was opened.
            return
        inode = self._number_folder(path)
        tree = self._list_names()
        self._names.save_directory(inode, tree.listing[inode], tree)
        self._names.save_route(tree.find_route(inode), tree)
        self._commit(tree)

    def _list_names(self) -> _Tree:
        paths = {path: file.number for path, file in self.files.items()}
        for path in sorted(self.dirs.union(_split(path)[0] for path in (*self.dirs, *paths))):
            self._number_folder(path)
        listing: dict[int, dict[str, int]] = {inode: {} for inode in self._folders.values()}
        for path, inode in (self._folders | paths).items():
            if inode != _ROOT:
                above, name = _split(path)
                listing[self._folders[above]][name] = inode
        return _Tree(listing)

    def _commit(self, tree: _Tree) -> None:
        files = {file.number: file for file in self.files.values()}
        unsynced = {inode for inode, file in files.items() if file.data and not file.was_synced}
        self._names.commit(tree.listing, lambda inode: inode not in unsynced)
        earlier = self._saved_files.items()
        self._saved_files = files | {
            inode: file for inode, file in earlier if self._names.has_name(inode)
        }

    def _order(self, name: str) -> str:
        """Return a sort key for a path that does not depend on the working directory."""
        return "/" + name[len(self._here) :] if name.startswith(self._here) else name

    def crash(self, loss: PowerLoss | None, draw: Draw) -> str:
        """End the node's program, perhaps by a power loss. Return the condition that this needs, or ""."""
        for file in self.files.values():
            file.lock = FileLock()  # whoever had it is gone
        if loss is None:
            return ""
        names = self._names
        condition = ""
        # A search of processes asks for this loss when it can matter. Here only the disk knows that moment.
        is_plain = not (loss.is_torn or loss.loses_names)
        if is_plain and names.has_journal() and draw(2):
            condition = names.undo_journal()
        tree = self._list_names()
        condition = names.lose_power(loss, lambda: tree.listing) or condition
        paths = sorted(self.files, key=self._order)
        for file in dict.fromkeys(self.files[path] for path in paths):
            is_known = file.was_synced or names.has_name(file.number)
            if loss.is_torn and (is_known or loss.keeps_new_file()):
                self._saved_files[file.number] = file
                names.save_route(tree.find_route(file.number), tree)
        self._restore_names(names)
        for file in dict.fromkeys(self.files.values()):
            file.lock = FileLock()
            file.lose_power(loss)
        return condition

    def _restore_names(self, names: DurableNames) -> None:
        """Give the disk the names that have survived a power loss, all of which then count as synced."""
        files = {}
        self.dirs = set()
        self._folders = {"/": _ROOT}
        self._names = DurableNames()
        left = [("", _ROOT)]
        for above, directory in left:
            for name, inode in sorted(names.entries.get(directory, {}).items()):
                path = f"{above}/{name}"
                self._names.adopt(Entry(directory, name, inode))
                if inode > 0:
                    files[path] = self._saved_files[inode]
                    continue
                self._folders[path] = inode
                left.append((path, inode))
                if not self.is_real(path):
                    self.dirs.add(path)
        self.files = {path: files[path] for path in sorted(files, key=self._order)}

    def save(self, folder: str) -> None:
        """Copy the files that the node has written into a real folder.

        Files below the working directory keep their relative path, and others their full path.
        """
        for name, file in sorted(self.files.items()):
            place = os.path.join(folder, name.removeprefix(self._here).lstrip("/"))
            os.makedirs(os.path.dirname(place), exist_ok=True)
            with _real_open(place, "wb") as copy:
                copy.write(file.data)

    def text(self) -> str:
        """Return the names and contents of all files as text, for state digests."""
        return repr(sorted((self._order(n), bytes(file.data)) for n, file in self.files.items()))


def _split(path: str) -> tuple[str, str]:
    above, _, name = path.rpartition("/")
    return above or "/", name


def os_error(code: int, *names: str) -> OSError:
    """Return the OSError that a system call raises for an errno and up to two paths."""
    return OSError(code, os.strerror(code), *names[:1], *((None, names[1]) if names[1:] else ()))


FIRST_FD = 1_000_000
OPEN_FILES: dict[int, tuple[Disk, Any]] = {}
"""The simulated descriptors: each maps to its disk and a raw file, a directory path, or None once closed."""


def forget_descriptors() -> None:
    """Discard all simulated descriptors at the start of a new run."""
    OPEN_FILES.clear()


def resolve_descriptor(fd: int) -> tuple[Disk | None, Any]:
    """Return the (disk, open file) of a simulated descriptor, or (None, None) for a real one.

    Raises EBADF if it has been closed.
    """
    disk, thing = OPEN_FILES.get(fd, (None, None))
    if disk is not None and thing is None:
        raise os_error(errno.EBADF)
    return disk, thing


def new_descriptor(disk: Disk, thing: object) -> int:
    """Allocate a simulated descriptor for an open file or folder."""
    fd = FIRST_FD + len(OPEN_FILES)
    OPEN_FILES[fd] = (disk, thing)
    return fd


class OpenFile:
    """The state that duplicates of a descriptor share (an open file description).

    Attributes:
        at: The file position.
        descriptors: The number of open descriptors.
        lock: The `flock` lock of its file or folder.
        is_synchronous: Whether it has the flag `O_SYNC` or `O_DSYNC`.
    """

    __slots__ = ("at", "descriptors", "is_synchronous", "lock")

    def __init__(self, lock: FileLock, offset: int = 0) -> None:
        """Start at the file position `offset`, with no descriptors yet."""
        self.lock = lock
        self.at = offset
        self.descriptors = 0
        self.is_synchronous = False

    def closed_once(self) -> None:
        """Count one descriptor as closed, and release the lock with the last one."""
        self.descriptors -= 1
        if not self.descriptors:
            self.lock.leave(self)


class OpenFolder(str):
    """The path of an open directory, with its open file description."""

    opened: OpenFile


def open_folder(disk: Disk, name: str, opened: OpenFile | None = None) -> int:
    """Return a new descriptor for a folder; pass `opened` to duplicate an existing one."""
    folder = OpenFolder(name)
    folder.opened = opened or OpenFile(disk.locks.setdefault(name, FileLock()))
    folder.opened.descriptors += 1
    return new_descriptor(disk, folder)


class Raw(io.RawIOBase):
    """An unbuffered file object for a file on a simulated disk.

    Pass `opened` to share the position of another descriptor. If `fd` is given, that descriptor is
    borrowed and closing this object does not close it.
    """

    def __init__(
        self,
        disk: Disk,
        name: str,
        file: File,
        mode: str,
        opened: OpenFile | None = None,
        fd: int = -1,
    ) -> None:
        """Open `file` in `mode`. `opened` is an existing open file description to share, and `fd` a
        descriptor to borrow; by default, new ones are created.
        """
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
        """Return the simulated file descriptor."""
        return self._fd

    def copy(self, *, own: bool) -> Raw:
        """Return a file object for the same open file.

        With `own` it has a new descriptor (`dup`); otherwise it borrows this one (`closefd=False`).
        """
        mode = self.mode.replace("b", "")
        fd = -1 if own else self._fd
        return Raw(self.disk, self.name, self.file, mode, self.opened, fd)

    def release(self) -> None:
        """Close the descriptor, if this object owns it."""
        if self._counts:
            self._counts = False
            self.opened.closed_once()
            if OPEN_FILES.get(self._fd, (None, None))[1] is self:  # not of an earlier run
                OPEN_FILES[self._fd] = self.disk, None

    def close(self) -> None:
        """Close the file object, and its descriptor if it owns that."""
        self.release()
        super().close()

    def readable(self) -> bool:
        """Return whether the file was opened for reading."""
        return self._reads

    def writable(self) -> bool:
        """Return whether the file was opened for writing."""
        return self._writes

    def seekable(self) -> bool:
        """Return True, since every simulated file supports seeking."""
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        """Move the file position relative to the start, the current position or the end, and return it."""
        base = (0, self.opened.at, len(self.file.data))[whence]
        if base + offset < 0:
            raise os_error(errno.EINVAL)
        self.opened.at = base + offset
        return self.opened.at

    def tell(self) -> int:
        """Return the current file position."""
        return self.opened.at

    def readinto(self, buffer: Any) -> int:
        """Read bytes from the current position into a buffer, and return their number."""
        if not self._reads:
            raise io.UnsupportedOperation("File not open for reading")
        data = self.file.data[self.opened.at : self.opened.at + len(buffer)]
        buffer[: len(data)] = data
        self.opened.at += len(data)
        return len(data)

    def write(self, data: Any) -> int:
        """Write bytes at the current position, or at the end in append mode, and return their number."""
        if not self._writes:
            raise io.UnsupportedOperation("File not open for writing")
        data = bytes(data)
        if not data:
            return 0
        if self._append:
            self.opened.at = len(self.file.data)
        self.file.write(self.opened.at, data)
        self.file.changed = self.disk.now()
        if self.opened.is_synchronous:
            self.disk.sync(self.file, range(self.opened.at, self.opened.at + len(data)))
        self.opened.at += len(data)
        return len(data)

    def truncate(self, size: int | None = None) -> int:
        """Cut or extend the file to `size`, by default the current position, and return the new size."""
        if not self._writes:
            raise io.UnsupportedOperation("File not open for writing")
        size = self.opened.at if size is None else size
        self.file.cut(size)
        self.file.changed = self.disk.now()
        return size


def wrap_raw_file(
    raw: io.RawIOBase, mode: str, buffering: int, encoding: Any, errors: Any, newline: Any
) -> Any:
    """Wrap a raw file in the buffering and text layers that `open` uses for these arguments."""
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
    "r": os.O_RDONLY,
    "r+": os.O_RDWR,
    "w": os.O_WRONLY | os.O_CREAT | os.O_TRUNC,
    "w+": os.O_RDWR | os.O_CREAT | os.O_TRUNC,
    "a": os.O_WRONLY | os.O_CREAT | os.O_APPEND,
    "a+": os.O_RDWR | os.O_CREAT | os.O_APPEND,
    "x": os.O_WRONLY | os.O_CREAT | os.O_EXCL,
    "x+": os.O_RDWR | os.O_CREAT | os.O_EXCL,
}


def prepare_for_writing(disk: Disk, name: str, mode: str) -> File:
    """Return the file to open in a writing mode, creating or truncating it as the mode requires."""
    kind = disk.kind(name)
    if kind and "x" in mode:
        raise os_error(errno.EEXIST, name)
    if kind == FOLDER:
        raise os_error(errno.EISDIR, name)
    if not kind:
        disk.check_folder(name)
        if "r" in mode:
            raise os_error(errno.ENOENT, name)
        return disk.create(name)
    found = disk.own(name)
    if "w" in mode:
        found.cut(0)
        found.changed = disk.now()
    return found
