"""Run `open` and the file functions of `os` on a node's own disk in memory.

A file that the node has not written is read from the real disk, so code, certificates and
configuration are available. Nothing is ever written there: a file is copied before it is changed.
Each Python runtime registers a function that finds its running node. `machine/durability.py` decides
what a crash leaves behind. Symbolic links and memory maps cannot be created.
"""

from __future__ import annotations

import builtins
import contextlib
import errno
import fcntl
import io
import os
import re
import shutil
import stat as modes
import tempfile
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Any, Protocol

from demi.interpose.python.patching import PatchTable
from demi.machine.disk import (
    FILE,
    FLAGS,
    FOLDER,
    OPEN_FILES,
    Disk,
    File,
    FileLock,
    OpenFile,
    Raw,
    open_folder,
    os_error,
    prepare_for_writing,
    resolve_descriptor,
    wrap_raw_file,
)


class FileHost(Protocol):
    """A node that has a disk and a random stream."""

    @property
    def disk(self) -> Any:
        """The node's disk in memory."""

    @property
    def random(self) -> Random:
        """The node's seeded random number generator."""


_finders: list[Callable[[], FileHost | None]] = []


def register(find: Callable[[], FileHost | None]) -> None:
    """Add a runtime's function that returns its running node, or None."""
    _finders.append(find)


_descriptors: list[Callable[[int], io.RawIOBase | None]] = []


def register_descriptors(find: Callable[[int], io.RawIOBase | None]) -> None:
    """Add a runtime's function that opens a descriptor which is no file, such as a pipe."""
    _descriptors.append(find)


def _no_file(fd: int) -> io.RawIOBase | None:
    """Return the stream of a simulated descriptor that is not a file, such as a pipe, or None."""
    return next((found for find in _descriptors if (found := find(fd)) is not None), None)


@contextlib.contextmanager
def without_nodes() -> Iterator[None]:
    """Let code inside this context use the real disk, even while a node is running."""
    kept = _finders[:]
    _finders.clear()
    try:
        yield
    finally:
        _finders[:] = kept


def running() -> FileHost | None:
    """Return the running node, if it has a disk in memory."""
    for find in _finders:
        host = find()
        if host is not None:
            return host
    return None


REAL_OPEN = builtins.open
_O_TMPFILE: int = getattr(os, "O_TMPFILE", -1)  # macOS lacks it, and no flags have all bits set.
_DESCRIPTOR_LINK = re.compile(r"/proc/self/fd/(\d+)")


def _path(path: Any) -> str:
    """Return the absolute path for a path argument, or "" for a file descriptor."""
    return "" if isinstance(path, int) else os.path.abspath(os.fsdecode(path))


def held_open(
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: Callable[[str, int], int] | None = None,
) -> Any:
    """Replace `open`. A file that the node has not written is read from the real disk."""
    host = running()
    if isinstance(file, int) and file not in OPEN_FILES and (other := _no_file(file)) is not None:
        return wrap_raw_file(other, mode, buffering, encoding, errors, newline)
    if host is None or (isinstance(file, int) and file not in OPEN_FILES):
        return REAL_OPEN(file, mode, buffering, encoding, errors, newline, closefd, opener)
    text = mode.replace("b", "").replace("t", "")
    if opener is not None and not isinstance(file, int):
        file = opener(file, FLAGS[text])
    if isinstance(file, int):  # a descriptor from `os.open`
        found = resolve_descriptor(file)[1]
        if not closefd and isinstance(found, Raw):
            found = found.copy(own=False)
        return wrap_raw_file(found, mode, buffering, encoding, errors, newline)
    name = _path(file)
    disk = host.disk
    if not set(mode) & set("wax+") and disk.find(name) == FILE and name not in disk.files:
        return REAL_OPEN(file, mode, buffering, encoding, errors, newline, closefd, opener)
    raw = Raw(disk, name, prepare_for_writing(disk, name, mode), text)
    return wrap_raw_file(raw, mode, buffering, encoding, errors, newline)


# ---- os


def on_disk(host: FileHost, path: Any) -> tuple[Disk, str]:
    """Return the host's disk and the absolute form of `path`."""
    return host.disk, _path(path)


def stat(host: FileHost, path: object, **options: object) -> Any:
    """Implement `os.stat`, `os.lstat` and `os.fstat` on a node's simulated disk."""
    if isinstance(path, int):
        disk, opened_file = resolve_descriptor(path)
        if disk is None:
            return REAL["stat"](path)
        return _stat_result(disk, opened_file.file if isinstance(opened_file, Raw) else None)
    disk, name = on_disk(host, path)
    if name in disk.files or name in disk.dirs:
        return _stat_result(disk, disk.files.get(name))
    disk.find(name)
    return REAL["stat"](path, **options)


_DEVICE = 0xDE  # of the disks of nodes


def _stat_result(disk: Disk, file: File | None) -> os.stat_result:
    """Return the status of a file, or of a folder if `file` is None."""
    user = os.getuid()
    group = os.getgid()
    if file is None:
        return os.stat_result((modes.S_IFDIR | 0o755, 0, _DEVICE, 2, user, group, 4096, 0, 0, 0))
    names = sum(other is file for other in disk.files.values())
    changed = file.changed
    head = modes.S_IFREG | 0o644, file.number, _DEVICE, names, user, group, len(file.data)
    dates = (int(changed),) * 3 + (changed,) * 3 + (int(changed * 1e9),) * 3
    return os.stat_result((*head, *dates))


def remove(host: FileHost, path: object, **options: object) -> None:
    """Implement `os.remove` and `os.unlink` on a node's simulated disk."""
    disk, name = on_disk(host, path)
    if disk.find(name) == FOLDER:
        raise os_error(errno.EISDIR, name)
    disk.remove(name)


def rename(host: FileHost, src: object, dst: object, **options: object) -> None:
    """Implement `os.rename` and `os.replace` on a node's simulated disk."""
    disk, name = on_disk(host, src)
    to = _path(dst)
    disk.check_folder(name)
    disk.check_folder(to)
    kind = disk.find(name)
    there = disk.kind(to)
    if name == to:
        return
    if name.startswith(f"{to}/"):
        raise os_error(errno.ENOTEMPTY, name, to)
    if f"{to}/".startswith(f"{name}/") and kind == FOLDER:
        raise os_error(errno.EINVAL, name, to)
    if there == FOLDER:
        if kind == FILE:
            raise os_error(errno.EISDIR, name, to)
        if disk.names(to):
            raise os_error(errno.ENOTEMPTY, name, to)
        disk.remove_folder(to)
    elif there and kind == FOLDER:
        raise os_error(errno.ENOTDIR, name, to)
    elif there and disk.own(to) is disk.own(name):  # two names of one file: nothing happens
        return
    disk.move(name, to)


def fsync(host: FileHost, fd: Any) -> None:
    """Implement `os.fsync` and `os.fdatasync`, for files and folders."""
    fd = fd if isinstance(fd, int) else fd.fileno()
    disk, opened_file = resolve_descriptor(fd)
    if disk is None:
        REAL["fsync"](fd)
    elif isinstance(opened_file, Raw):
        disk.sync(opened_file.file)
    else:
        disk.sync_dir(str(opened_file))


def low_open(host: FileHost, path: object, flags: int, mode: int = 0o777, **options: object) -> int:
    """Implement `os.open` on a node's simulated disk."""
    disk, name = on_disk(host, path)
    kind = disk.kind(name)
    writes = flags & (os.O_WRONLY | os.O_RDWR)
    new = flags & os.O_CREAT
    if kind == FOLDER and not writes and not new:  # its listing always comes from the node's disk
        return open_folder(disk, name)
    if kind == FILE and flags & os.O_DIRECTORY:
        raise os_error(errno.ENOTDIR, name)
    if not writes and not new and name not in disk.files:
        disk.find(name)
        return int(REAL["open"](path, flags, mode, **options))
    if kind == FOLDER and flags & _O_TMPFILE == _O_TMPFILE:
        file = disk.create_unnamed()
    else:
        how = "x" if new and flags & os.O_EXCL else "a" if new else "r+"
        file = prepare_for_writing(disk, name, how)
    if flags & os.O_TRUNC:
        file.cut(0)
        file.changed = disk.now()
    text = "a" if writes and flags & os.O_APPEND else "w" if flags & os.O_WRONLY else "r"
    raw = Raw(disk, name, file, text + "+" * bool(flags & os.O_RDWR))
    raw.opened.is_synchronous = bool(flags & os.O_DSYNC)
    raw.seek(0)
    return raw.fileno()


def close(host: FileHost, fd: int) -> None:
    """Implement `os.close` on a node's simulated disk."""
    disk, opened_file = resolve_descriptor(fd)
    if disk is None:
        REAL["close"](fd)
    elif isinstance(opened_file, Raw):
        opened_file.release()
    else:
        OPEN_FILES[fd] = disk, None
        opened_file.opened.closed_once()


def _to_write(fd: int) -> Any:
    """Return the file of a descriptor, or None for a real one. Raise OSError if it is not writable."""
    _, raw = resolve_descriptor(fd)
    if isinstance(raw, str) or (raw is not None and not raw.writable()):
        raise os_error(errno.EBADF)
    return raw


def _to_read(fd: int) -> Any:
    """Return the file of a descriptor, or None for a real one. Raise OSError if it is not readable."""
    _, raw = resolve_descriptor(fd)
    if isinstance(raw, str) or (raw is not None and not raw.readable()):
        raise os_error(errno.EISDIR if isinstance(raw, str) else errno.EBADF)
    return raw


def write(host: FileHost, fd: int, data: bytes) -> int:
    """Implement `os.write` on a node's simulated disk."""
    raw = _to_write(fd) or _no_file(fd)
    return int(REAL["write"](fd, data) if raw is None else raw.write(data))


def write_many(host: FileHost, fd: int, buffers: Iterable[bytes]) -> int:
    """Implement `os.writev` on a node's simulated disk."""
    return write(host, fd, b"".join(buffers))


def read(host: FileHost, fd: int, size: int) -> bytes:
    """Implement `os.read` on a node's simulated disk."""
    raw = _to_read(fd)
    return bytes(REAL["read"](fd, size) if raw is None else raw.read(size))


def _at_offset(raw: Any, offset: int, operation: Callable[[Any], object], what: object) -> Any:
    """Call `operation(what)` with the file positioned at `offset`, then restore the position."""
    before = raw.tell()
    raw.seek(offset)
    try:
        return operation(what)
    finally:
        raw.seek(before)


def read_at(host: FileHost, fd: int, size: int, offset: int) -> bytes:
    """Implement `os.pread` on a node's simulated disk."""
    # The kernel rejects a negative offset before it looks at the descriptor.
    raw = _to_read(fd) if offset >= 0 else None
    found = (
        REAL["pread"](fd, size, offset) if raw is None else _at_offset(raw, offset, raw.read, size)
    )
    return bytes(found)


def write_at(host: FileHost, fd: int, data: bytes, offset: int) -> int:
    """Implement `os.pwrite` on a node's simulated disk."""
    raw = _to_write(fd) if offset >= 0 else None
    return int(
        REAL["pwrite"](fd, data, offset)
        if raw is None
        else _at_offset(raw, offset, raw.write, data)
    )


def duplicate(host: FileHost, fd: int) -> int:
    """Implement `os.dup`. Both descriptors share one position and one lock."""
    disk, opened_file = resolve_descriptor(fd)
    if disk is None:
        return int(REAL["dup"](fd))
    if isinstance(opened_file, Raw):
        return opened_file.copy(own=True).fileno()
    return open_folder(disk, opened_file, opened_file.opened)


def lock(host: FileHost, fd: Any, operation: int, *args: object) -> Any:
    """Implement `fcntl.flock` for a node that cannot block, so a lock that is taken is an error."""
    if not take_lock(fd, operation):
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))


def take_lock(fd: Any, operation: int) -> bool:
    """Lock or unlock an open file or folder. Return False if that would block."""
    _, opened_file = resolve_descriptor(fd if isinstance(fd, int) else fd.fileno())
    if opened_file is None:  # a real file
        return True
    opened: OpenFile = opened_file.opened
    if operation & fcntl.LOCK_UN:
        opened.lock.leave(opened)
        return True
    return opened.lock.take(opened, bool(operation & fcntl.LOCK_EX))


def lock_of(fd: Any) -> FileLock:
    """Return the lock of a node's open file or folder."""
    found: FileLock = resolve_descriptor(fd if isinstance(fd, int) else fd.fileno())[1].opened.lock
    return found


def no_lock(host: FileHost, fd: object, *args: object) -> object:
    """Implement `fcntl.lockf` and `fcntl.fcntl`, whose locks exclude only other processes."""
    return 0


def truncate(host: FileHost, path: object, size: int) -> None:
    """Implement `os.truncate` and `os.ftruncate` on a node's simulated disk."""
    if size < 0:
        raise os_error(errno.EINVAL)
    if isinstance(path, int):
        raw = resolve_descriptor(path)[1]
        if not isinstance(raw, Raw) or not raw.writable():  # real files are read-only
            raise os_error(errno.EINVAL)
        raw.truncate(size)
        return
    disk, name = on_disk(host, path)
    if disk.find(name) == FOLDER:
        raise os_error(errno.EISDIR, name)
    file = disk.own(name)
    file.cut(size)
    file.changed = disk.now()


def seek(host: FileHost, fd: int, offset: int, whence: int) -> int:
    """Implement `os.lseek` on a node's simulated disk."""
    _, raw = resolve_descriptor(fd)
    if isinstance(raw, str):
        return offset
    return int(REAL["lseek"](fd, offset, whence) if raw is None else raw.seek(offset, whence))


def access(host: FileHost, path: object, mode: int, **options: object) -> bool:
    """Implement `os.access` on a node's simulated disk."""
    disk, name = on_disk(host, path)
    own = name in disk.files or name in disk.dirs
    return own or (disk.is_real(name) and REAL["access"](path, mode, **options))


def change(host: FileHost, path: object, *args: object, **options: object) -> None:
    """Implement `os.chmod` and `os.utime`. Permissions and times are not stored."""
    if not isinstance(path, int):
        stat(host, path)


def _find_attributes(host: FileHost, path: object, *, changes: bool = False) -> dict[str, bytes]:
    """Return the extended attributes of a file. Real files and folders count as having none."""
    if isinstance(path, int):
        opened_file = resolve_descriptor(path)[1]
        if isinstance(opened_file, Raw):
            return opened_file.file.attributes
    else:
        disk, name = on_disk(host, path)
        if disk.find(name) == FILE and (changes or name in disk.files):
            return disk.own(name).attributes
    if changes:
        raise os_error(errno.ENOTSUP)
    return {}


def list_attributes(host: FileHost, path: object = ".", **options: object) -> list[str]:
    """Implement `os.listxattr` on a node's simulated disk."""
    return [*_find_attributes(host, path)]


def get_attribute(host: FileHost, path: object, attribute: Any, **options: object) -> bytes:
    """Implement `os.getxattr` on a node's simulated disk."""
    value = _find_attributes(host, path).get(os.fsdecode(attribute))
    if value is None:
        raise os_error(errno.ENODATA)
    return value


def set_attribute(
    host: FileHost, path: object, attribute: Any, value: bytes, flags: int = 0, **options: object
) -> None:
    """Implement `os.setxattr` on a node's simulated disk."""
    attributes = _find_attributes(host, path, changes=True)
    name = os.fsdecode(attribute)
    if flags & os.XATTR_CREATE and name in attributes:
        raise os_error(errno.EEXIST)
    if flags & os.XATTR_REPLACE and name not in attributes:
        raise os_error(errno.ENODATA)
    attributes[name] = bytes(value)


def remove_attribute(host: FileHost, path: object, attribute: Any, **options: object) -> None:
    """Implement `os.removexattr` on a node's simulated disk."""
    if _find_attributes(host, path, changes=True).pop(os.fsdecode(attribute), None) is None:
        raise os_error(errno.ENODATA)


def link(
    host: FileHost, src: object, dst: Any, *, dst_dir_fd: int | None = None, **options: object
) -> None:
    """Implement `os.link`. The source may be a descriptor in `/proc`, which names a file of `O_TMPFILE`."""
    disk, name = on_disk(host, src)
    descriptor = _DESCRIPTOR_LINK.fullmatch(name)
    opened_file = resolve_descriptor(int(descriptor[1]))[1] if descriptor else None
    kind = FILE if isinstance(opened_file, Raw) else disk.find(name)
    folder = None if dst_dir_fd is None else resolve_descriptor(dst_dir_fd)[1]
    to = _path(os.path.join(folder, os.fsdecode(dst)) if isinstance(folder, str) else dst)
    disk.check_folder(to)
    if disk.kind(to):
        raise os_error(errno.EEXIST, name, to)
    if kind == FOLDER:
        raise os_error(errno.EPERM, name, to)
    disk.files[to] = opened_file.file if isinstance(opened_file, Raw) else disk.own(name)


HELD = {
    "access": access,
    "lseek": seek,
    "chmod": change,
    "utime": change,
    "link": link,
    "fstat": stat,
    "stat": stat,
    "lstat": stat,
    "remove": remove,
    "unlink": remove,
    "rename": rename,
    "replace": rename,
    "fsync": fsync,
    "fdatasync": fsync,
    "open": low_open,
    "close": close,
    "write": write,
    "read": read,
    "truncate": truncate,
    "ftruncate": truncate,
    "writev": write_many,
    "pread": read_at,
    "pwrite": write_at,
    "dup": duplicate,
    "listxattr": list_attributes,
    "getxattr": get_attribute,
    "setxattr": set_attribute,
    "removexattr": remove_attribute,
}
HELD = {
    name: simulated for name, simulated in HELD.items() if hasattr(os, name)
}  # macOS lacks some


def listdir(host: FileHost, path: object = ".") -> Any:
    """Implement `os.listdir` on a node's simulated disk."""
    if isinstance(path, int):
        if path not in OPEN_FILES:
            return REAL["listdir"](path)
        path = resolve_descriptor(path)[1]
    disk, name = on_disk(host, path)
    if disk.find(name) == FILE:
        raise os_error(errno.ENOTDIR, name)
    return disk.names(name)


class FoundFile:
    """An entry of a node's simulated disk, as `os.scandir` yields it."""

    def __init__(self, host: FileHost, folder: str, name: str) -> None:
        self.name = name
        self.path = os.path.join(folder, name)
        self._host = host

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        """Return the entry's status from the node's disk."""
        status: os.stat_result = stat(self._host, self.path)
        return status

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        """Return whether the entry is a directory."""
        return modes.S_ISDIR(self.stat().st_mode)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        """Return whether the entry is a file, which everything but a directory is."""
        return not self.is_dir()

    def is_symlink(self) -> bool:
        """Return False, since a node's disk has no symbolic links."""
        return False

    def __fspath__(self) -> str:
        return self.path


class Scan:
    """The iterator that `os.scandir` returns on a node."""

    def __init__(self, entries: list[FoundFile]) -> None:
        self._entries = iter(entries)

    def __iter__(self) -> Iterator[FoundFile]:
        return self

    def __next__(self) -> FoundFile:
        return next(self._entries)

    def __enter__(self) -> Scan:
        return self

    def __exit__(self, *exc: object) -> None:
        """Do nothing: the iterator holds no descriptor."""

    close = __exit__


def scandir(host: FileHost, path: Any = ".") -> object:
    """Implement `os.scandir` on a node's simulated disk."""
    return Scan([FoundFile(host, os.fsdecode(path), name) for name in listdir(host, path)])


def mkdir(host: FileHost, path: object, mode: int = 0o777, **options: object) -> None:
    """Implement `os.mkdir` on a node's simulated disk."""
    disk, name = on_disk(host, path)
    disk.check_folder(name)
    if disk.kind(name):
        raise os_error(errno.EEXIST, name)
    disk.dirs.add(name)


def rmdir(host: FileHost, path: object, **options: object) -> None:
    """Implement `os.rmdir` on a node's simulated disk."""
    disk, name = on_disk(host, path)
    if disk.find(name) == FILE:
        raise os_error(errno.ENOTDIR, name)
    if disk.names(name):
        raise os_error(errno.ENOTEMPTY, name)
    disk.remove_folder(name)


HELD_FOLDERS = {"listdir": listdir, "scandir": scandir, "mkdir": mkdir, "rmdir": rmdir}
REAL = {name: getattr(os, name) for name in (*HELD, *HELD_FOLDERS)}


def remove_tree(
    host: FileHost, path: object, ignore_errors: bool = False, *args: object, **options: object
) -> None:
    """Implement `shutil.rmtree` on a node's simulated disk."""
    disk, name = on_disk(host, path)
    try:
        if disk.find(name) == FILE:
            raise os_error(errno.ENOTDIR, name)
    except OSError:
        if ignore_errors:
            return
        raise
    for child in disk.names(name):
        inner = f"{name}/{child}"
        if disk.kind(inner) == FOLDER:
            remove_tree(host, inner)
        else:
            disk.remove(inner)
    disk.remove_folder(name)


def _temporary_names(host: FileHost) -> Iterator[str]:
    """Yield names for `tempfile` from the node's random stream."""
    while True:
        yield f"{host.random.getrandbits(40):010x}"


def _dispatch(
    name: str, real: Callable[..., object], simulated: Callable[..., object]
) -> Callable[..., Any]:
    """Return a function that calls `simulated(host, ...)` while a node runs, and `real` otherwise."""

    def substitute(*args: object, **kwargs: object) -> object:
        """Call the simulated function while a node runs, and the real one otherwise."""
        host = running()
        return real(*args, **kwargs) if host is None else simulated(host, *args, **kwargs)

    substitute.__name__ = substitute.__qualname__ = name
    return substitute


def _for_node_files(
    name: str, real: Callable[..., object], simulated: Callable[..., object]
) -> Callable[..., object]:
    """Return a function that calls `simulated(host, ...)` for a node's files, and `real` for others."""

    def substitute(fd: Any, *args: object) -> object:
        """Call the simulated function for a descriptor of a node's file, and the real one otherwise."""
        host = running()
        number = fd if isinstance(fd, int) else fd.fileno()
        own = host is not None and number in OPEN_FILES
        return simulated(host, fd, *args) if own else real(fd, *args)

    substitute.__name__ = substitute.__qualname__ = name
    return substitute


def _table() -> Iterator[tuple[object, str, object]]:
    """Yield (module, name, replacement) for each file function that is patched."""
    held_os: dict[str, Any] = {**HELD, **HELD_FOLDERS}
    for name, simulated in held_os.items():
        yield os, name, _dispatch(name, getattr(os, name), simulated)
    yield shutil, "rmtree", _dispatch("rmtree", shutil.rmtree, remove_tree)
    real = vars(tempfile)["_get_candidate_names"]
    yield (
        tempfile,
        "_get_candidate_names",
        _dispatch("_get_candidate_names", real, _temporary_names),
    )
    # Its first call would probe folders with random names.
    real = vars(tempfile)["_gettempdir"]
    yield tempfile, "_gettempdir", _dispatch("_gettempdir", real, lambda host: "/tmp")
    yield fcntl, "flock", _for_node_files("flock", fcntl.flock, lock)
    for name in ("lockf", "fcntl"):
        yield fcntl, name, _for_node_files(name, getattr(fcntl, name), no_lock)
    yield builtins, "open", held_open
    yield io, "open", held_open


TABLE = PatchTable(_table())


def _unlink(path: str) -> None:
    """Call whichever `os.unlink` is installed now; `tempfile` binds the original at import."""
    os.unlink(path)


for _function in vars(vars(tempfile)["_TemporaryFileCloser"]).values():
    # `tempfile` binds the real `os.unlink` as a default argument.
    if os.unlink in (getattr(_function, "__defaults__", None) or ()):
        _function.__defaults__ = tuple(
            _unlink if default is os.unlink else default for default in _function.__defaults__
        )
