"""Give an attempt a view of the machine's files through which it can change and reach nothing.

This file is copied into exported folders, so it imports only the standard library and its neighbours.

A read-only mount is not enough, since it still lets a program connect to a Unix socket and write to a
named pipe or a device. An overlay shows the same files with inodes of its own, behind which nothing
listens. So the attempt gets a new root that consists of overlays. Without privileges, an overlay cannot
cover a folder that has mounts below it; such a folder is rebuilt entry by entry.
"""

from __future__ import annotations

import ctypes
import os
import re
import shutil
import stat
import struct
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from demi.confinement.landlock import DEVICES
from demi.export.native.namespaces import NamespaceError, require_isolation
from demi.linux.constants import (
    AT_FDCWD,
    AT_RECURSIVE,
    CLONE_NEWNS,
    MOUNT_ATTR_RDONLY,
    MS_BIND,
    MS_REC,
    O_PATH,
)

SCRATCH_FOLDERS = "/tmp", "/var/tmp", "/dev/shm"
_MOUNT_SETATTR = 442  # It is the same on all architectures.
_MS_MOVE = 0x2000
_KERNEL_FOLDERS = "/proc", "/sys"
"""These hold no sockets, and cannot be overlaid."""


def protect_files(
    writable: Path, emptied: Sequence[str], needed: Sequence[str], added: Sequence[str] = ()
) -> None:
    """Move this process to a root in which only one folder and the `emptied` ones can be written.

    The new root has the first folder of each of the `added` paths, even if the machine lacks it.
    Raises NamespaceError if one of the `needed` paths cannot be shown there.
    """
    require_isolation()
    present = [path for path in (str(writable), *needed) if os.path.exists(path)]
    mounts = _list_mounts()
    stage = writable / "root"
    stage.mkdir()
    _mount("tmpfs", str(stage))
    root = _Root(str(stage), [*mounts, *DEVICES], [*map(os.path.realpath, present)])
    root.show("/")
    for top in (Path(root.path, path.split("/")[1]) for path in added):
        if not os.path.lexists(top):
            top.mkdir()
    try:
        _mount("", root.path + str(writable), str(writable), MS_BIND)
    except OSError as error:
        raise NamespaceError(_describe_hidden(str(writable))) from error
    _change_mount(root.path, AT_RECURSIVE, MOUNT_ATTR_RDONLY, 0)
    os.chdir(root.path)
    _mount("", "/", ".", _MS_MOVE)
    os.chroot(".")
    for path in (str(writable), "/proc"):
        _change_mount(path, 0, 0, MOUNT_ATTR_RDONLY)
    for path in filter(os.path.isdir, emptied):
        _mount("tmpfs", path)
    for path in present:
        if not os.path.exists(path):
            raise NamespaceError(_describe_hidden(path))


def enter_own_disk(disk: Path, folders: Sequence[str], hosts: Path) -> None:
    """Give this process its own writable version of some folders, which lies in `disk`, and its own names.

    A folder that does not exist stands for the nearest one above it. Call this between `fork` and `exec`.
    """
    if ctypes.CDLL(None).unshare(CLONE_NEWNS):
        raise NamespaceError("cannot make a mount namespace")
    ways = ((Path(folder), *Path(folder).parents) for folder in folders)
    existing = {str(next(filter(os.path.isdir, way))) for way in ways} - {"/"}
    for index, folder in enumerate(sorted(existing)):
        own = disk / str(index)
        is_new = not own.exists()
        own.mkdir(parents=True, exist_ok=True)
        for entry in [*os.scandir(folder)]:
            with suppress(OSError):  # What this user cannot read stays absent.
                _show_entry(entry, own / entry.name, is_new, is_scratch=folder in SCRATCH_FOLDERS)
        _mount("", folder, str(own), MS_BIND | MS_REC)
    _mount("", "/etc/hosts", str(hosts), MS_BIND)


def _show_entry(entry: os.DirEntry[str], copy: Path, is_new: bool, is_scratch: bool) -> None:
    """Copy a file to a new disk. Folders, and the files of other programs, are shown as they are."""
    if entry.is_dir(follow_symlinks=False):
        copy.mkdir(exist_ok=True)
    elif is_scratch and entry.is_file(follow_symlinks=False):
        copy.touch()
    else:
        if is_new and (entry.is_symlink() or entry.is_file()):
            shutil.copy(entry.path, copy, follow_symlinks=False)
        return
    _mount("", str(copy), entry.path, MS_BIND | MS_REC)


def _describe_hidden(path: str) -> str:
    return f"an attempt cannot see {path}, whose file system takes no overlay; move it to another"


class _Root:
    """A new root below the folder `stage`. Folders that lead to one of the `mounts` are rebuilt."""

    def __init__(self, stage: str, mounts: Sequence[str], needed: Sequence[str]) -> None:
        self.path = f"{stage}/new"
        self._empty = f"{stage}/empty"
        self._rebuilt = {str(folder) for mount in mounts for folder in Path(mount).parents}
        self._known = [
            way for path in (*mounts, *needed) for way in (Path(path), *Path(path).parents)
        ]
        for folder in (self.path, self._empty):
            os.mkdir(folder)
        _mount("tmpfs", self.path)

    def show(self, path: str) -> None:
        """Show a file or folder of the machine. Sockets, pipes and most devices are left out."""
        mode = os.lstat(path).st_mode
        copy = self.path + path
        if stat.S_ISLNK(mode):
            os.symlink(os.readlink(path), copy)
        elif stat.S_ISREG(mode) or path in DEVICES:
            Path(copy).touch()
            _mount("", copy, path, MS_BIND)
        elif stat.S_ISDIR(mode):
            os.makedirs(copy, exist_ok=True)
            self._show_folder(path, copy)

    def _show_folder(self, path: str, copy: str) -> None:
        if path in _KERNEL_FOLDERS:
            _mount("", copy, path, MS_BIND | MS_REC)
        elif path in self._rebuilt:
            # A folder that cannot be listed may still lead to what the attempt needs.
            names = {way.name for way in self._known if way.name and str(way.parent) == path}
            with suppress(OSError):
                names.update(os.listdir(path))
            for name in sorted(names):
                with suppress(OSError):  # What cannot be shown safely stays empty or absent.
                    self.show(os.path.join(path, name))
        else:
            # Descriptors stand for the layers, since a path may contain the separators of options.
            layers = [os.open(layer, O_PATH) for layer in (path, self._empty)]
            try:
                lower = ":".join(f"/proc/self/fd/{layer}" for layer in layers)
                _mount("overlay", copy, options=f"lowerdir={lower}")
            finally:
                for layer in layers:
                    os.close(layer)


def _list_mounts() -> list[str]:
    lines = Path("/proc/self/mountinfo").read_bytes().splitlines()
    return [
        os.fsdecode(re.sub(rb"\\(\d{3})", lambda code: bytes([int(code[1], 8)]), line.split()[4]))
        for line in lines
    ]


def _mount(kind: str, target: str, source: str = "none", flags: int = 0, options: str = "") -> None:
    names = map(os.fsencode, (source, target, kind))
    library = ctypes.CDLL(None, use_errno=True)
    if library.mount(*names, ctypes.c_ulong(flags), os.fsencode(options)):
        code = ctypes.get_errno()
        raise OSError(code, f"cannot mount {target}: {os.strerror(code)}")


def _change_mount(path: str, flags: int, to_set: int, to_clear: int) -> None:
    attributes = struct.pack("4Q", to_set, to_clear, 0, 0)
    library = ctypes.CDLL(None, use_errno=True)
    long = ctypes.c_long
    arguments = long(AT_FDCWD), os.fsencode(path), long(flags), attributes, long(len(attributes))
    if library.syscall(long(_MOUNT_SETATTR), *arguments):
        reason = os.strerror(ctypes.get_errno())
        raise NamespaceError(
            f"cannot protect the files in {path} ({reason}); this needs Linux 5.12"
        )
