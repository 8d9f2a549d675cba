"""Save the files of a run, and put them back with as few changes as possible.

A file that still exists is repaired in place, so that descriptors and mappings of it stay valid. A file
that was deleted is created again and so gets another inode; `FolderSnapshot.restore` reports these.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from demi.confinement.scratch import remove_tree
from demi.interpose.processes.checkpoints.errors import CheckpointError
from demi.interpose.processes.kernel.file_identity import FileKey, key_of_path
from demi.machine.durability import Attributes
from demi.machine.synced import SEEK_DATA, SEEK_HOLE, read_attributes, write_attributes

_BLOCK_BYTES = 1 << 16
_ZEROS = bytes(_BLOCK_BYTES)
_CLOCK_REALTIME_COARSE = 5

Blocks = dict[int, bytes]
"""The content of a file by offset, without the blocks that hold only zeros."""


def _data_offsets(descriptor: int) -> Iterator[int]:
    """Yield the offset of each block that is not a hole."""
    # Allocated space counts as a hole only while it is not cached, so read-ahead would feed itself.
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)
    offset = 0
    with suppress(OSError):  # ENXIO says that only holes follow.
        while True:
            start = os.lseek(descriptor, offset, SEEK_DATA)
            end = os.lseek(descriptor, start, SEEK_HOLE)
            for offset in range(start - start % _BLOCK_BYTES, end, _BLOCK_BYTES):
                yield offset
            offset += _BLOCK_BYTES


def read_blocks(path: str) -> Blocks:
    """Return the blocks of a regular file by offset, leaving out holes and blocks of zeros."""
    with open(path, "rb", buffering=0) as file:
        descriptor = file.fileno()
        blocks = (
            (offset, os.pread(descriptor, _BLOCK_BYTES, offset))
            for offset in _data_offsets(descriptor)
        )
        return {offset: block for offset, block in blocks if not _ZEROS.startswith(block)}


def write_blocks(path: str, size: int, blocks: Blocks) -> None:
    """Give an existing file a content, by writing only the blocks that differ."""
    with open(path, "r+b", buffering=0) as file:
        descriptor = file.fileno()
        if os.fstat(descriptor).st_size != size:
            os.ftruncate(descriptor, size)
        for offset in sorted({*_data_offsets(descriptor), *blocks}):
            wanted = blocks.get(offset) or _ZEROS[: size - offset]
            if os.pread(descriptor, _BLOCK_BYTES, offset) != wanted:
                os.pwrite(descriptor, wanted, offset)


class Folder(NamedTuple):
    """A tree of files that belongs to a run."""

    path: str
    listed_in: str
    """Where its entries are listed: the same path, or the upper layer if it is an overlay."""
    lower: str = ""
    """For an overlay, the folder of the host that it covers."""
    skipped: str = ""
    """The name of an entry at its top that is left alone."""


@dataclass(slots=True)
class _SavedFile:
    """The saved metadata and content of a file, folder, link or socket. `key` identifies the file on
    disk, and differs from `original_key` once a restore has recreated it.
    """

    status: os.stat_result
    original_key: FileKey
    key: FileKey
    stamp: tuple[int, int]
    """The inode and change time that `key` had when it was last known to equal this state."""
    blocks: Blocks = field(default_factory=dict)
    link_target: str = ""
    attributes: Attributes = ()


class FolderSnapshot:
    """The entries of a folder, with their contents, owners, permissions and modification times.

    Args:
        folder: What to save.
        mapped_inodes: Files that processes can change through memory, which leaves no time stamp.
        earlier: Another snapshot of this folder, with which unchanged contents are shared.

    Attributes:
        size: The bytes of content that it does not share with `earlier`.
    """

    def __init__(
        self, folder: Folder, mapped_inodes: Collection[int], earlier: FolderSnapshot | None
    ) -> None:
        """Save all entries of a folder, reusing the contents in the `earlier` snapshot for unchanged
        files. `mapped_inodes` are the files that processes have mapped as shared memory.
        """
        self.folder = folder
        self.size = 0
        self._mapped_inodes = mapped_inodes
        self._files: dict[str, _SavedFile] = {}  # A folder comes before its entries.
        by_key: dict[FileKey, _SavedFile] = {}
        for name, status in self._walk(""):
            known = earlier._files.get(name) if earlier is not None else None
            if known is not None and not self._may_differ(known, status):
                saved = replace(known, status=status, original_key=known.key)
            else:
                key = key_of_path(folder.path + name)
                saved = by_key.get(key) or self._read(name, status, key)
            self._files[name] = by_key.setdefault(saved.key, saved)  # Hard links share one.
        _wait_for_next_time_stamp()

    def _walk(self, parent: str) -> Iterator[tuple[str, os.stat_result]]:
        """Yield each entry as `/a/b` with its status. The caller may remove what it is given."""
        folder = self.folder
        for entry in os.listdir(folder.listed_in + parent):
            if not parent and entry == folder.skipped:
                continue
            name = f"{parent}/{entry}"
            try:
                status = os.lstat(folder.path + name)
            except FileNotFoundError:  # An overlay lists the files that were deleted, too.
                raise CheckpointError(f"the deleted file {folder.lower}{name}") from None
            yield name, status
            if stat.S_ISDIR(status.st_mode) and os.path.isdir(folder.listed_in + name):
                yield from self._walk(name)

    def _read(self, name: str, status: os.stat_result, key: FileKey) -> _SavedFile:
        """Return the saved form of a file or symbolic link, including its content."""
        path = self.folder.path + name
        saved = _SavedFile(status, key, key, _stamp_of(status))
        if stat.S_ISREG(status.st_mode):
            saved.blocks = read_blocks(path)
            self.size += sum(map(len, saved.blocks.values()))
        elif stat.S_ISLNK(status.st_mode):
            saved.link_target = os.readlink(path)
        if _may_have_attributes(status):
            saved.attributes = read_attributes(path)
        return saved

    def _may_differ(self, saved: _SavedFile, status: os.stat_result) -> bool:
        """Return whether a file may have changed since it was saved."""
        if _stamp_of(status) != saved.stamp:
            return True
        # An overlay keeps its files in memory, where mapped pages are written without a fault.
        is_unstamped = self.folder.lower or saved.status.st_ino in self._mapped_inodes
        return bool(is_unstamped) and stat.S_ISREG(status.st_mode)

    def restore(self) -> dict[FileKey, FileKey]:
        """Restore the folder to its saved state. Return the old and the new `FileKey` of each file that
        had to be recreated.
        """
        present = self._remove_others()
        paths = {id(self._files[name]): self.folder.path + name for name in present}
        touched: dict[int, _SavedFile] = {}
        for name, saved in self._files.items():
            path = self.folder.path + name
            status = present.get(name)
            if status is not None and not self._may_differ(saved, status):
                continue
            if status is None and id(saved) in paths:
                os.link(paths[id(saved)], path, follow_symlinks=False)
            elif status is None:
                _create(path, saved)
                paths[id(saved)] = path
            if id(saved) not in touched and stat.S_ISREG(saved.status.st_mode):
                if not os.access(path, os.R_OK | os.W_OK):
                    os.chmod(path, stat.S_IRUSR | stat.S_IWUSR)
                write_blocks(path, saved.status.st_size, saved.blocks)
            touched[id(saved)] = saved
            parent = self._files.get(name.rpartition("/")[0])
            if parent is not None:
                touched[id(parent)] = parent
        for saved in touched.values():
            _restore_metadata(paths[id(saved)], saved)
        if touched:
            _wait_for_next_time_stamp()
        files = self._files.values()
        return {saved.original_key: saved.key for saved in files if saved.key != saved.original_key}

    def _remove_others(self) -> dict[str, os.stat_result]:
        """Delete the entries that were created or replaced since the snapshot, and return the status of
        the surviving saved entries by name.
        """
        present = {}
        for name, status in self._walk(""):
            saved = self._files.get(name)
            path = self.folder.path + name
            if saved and (_stamp_of(status) == saved.stamp or key_of_path(path) == saved.key):
                present[name] = status
            elif self.folder.lower and os.path.lexists(self.folder.lower + name):
                if not stat.S_ISDIR(status.st_mode):  # Removing it would hide the host's file.
                    raise CheckpointError(f"the changed file {self.folder.lower}{name}")
            elif stat.S_ISDIR(status.st_mode):
                remove_tree(path)
            else:
                os.unlink(path)
        return present


def _stamp_of(status: os.stat_result) -> tuple[int, int]:
    """Return a file's inode number and change time, which show whether it was modified."""
    return status.st_ino, status.st_ctime_ns


def _may_have_attributes(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)


def restore_attributes(path: str, attributes: Attributes) -> None:
    """Give a file or folder its saved extended attributes, even if it is read-only."""
    if read_attributes(path) != attributes:
        mode = stat.S_IMODE(os.stat(path).st_mode)
        os.chmod(path, mode | stat.S_IRUSR | stat.S_IWUSR)
        write_attributes(path, attributes)
        os.chmod(path, mode)


def _create(path: str, saved: _SavedFile) -> None:
    """Recreate a saved file, folder, link or socket at `path`, without its content, and record its new
    identity in `saved.key`.
    """
    status = saved.status
    if stat.S_ISDIR(status.st_mode):
        os.makedirs(path, exist_ok=True)  # An overlay may show the host's folder there.
    elif stat.S_ISLNK(status.st_mode):
        os.symlink(saved.link_target, path)
    else:
        os.mknod(path, stat.S_IFMT(status.st_mode) | stat.S_IRUSR | stat.S_IWUSR)
    if stat.S_ISREG(status.st_mode) and status.st_blocks * 512 >= status.st_size > _BLOCK_BYTES:
        with open(path, "r+b") as file:  # A full disk still takes writes into reserved space.
            os.posix_fallocate(file.fileno(), 0, status.st_size)
    saved.key = key_of_path(path)


def _restore_metadata(path: str, saved: _SavedFile) -> None:
    """Give a file its saved attributes, owner, permissions and times, and note its new change stamp."""
    wanted = saved.status
    if _may_have_attributes(wanted):
        restore_attributes(path, saved.attributes)
    status = os.lstat(path)
    if (status.st_uid, status.st_gid) != (wanted.st_uid, wanted.st_gid):
        os.lchown(path, wanted.st_uid, wanted.st_gid)
    if status.st_mode != wanted.st_mode:
        os.chmod(path, stat.S_IMODE(wanted.st_mode))
    os.utime(path, ns=(wanted.st_atime_ns, wanted.st_mtime_ns), follow_symlinks=False)
    saved.stamp = _stamp_of(os.lstat(path))


def _wait_for_next_time_stamp() -> None:
    """Wait until a change gets a later time stamp than all earlier ones; the kernel's clock is coarse."""
    now = time.clock_gettime_ns(time.CLOCK_REALTIME)
    while time.clock_gettime_ns(_CLOCK_REALTIME_COARSE) <= now:
        time.sleep(0.001)
