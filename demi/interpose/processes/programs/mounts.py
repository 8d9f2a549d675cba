"""Give each node a private layer above the shared system folders, where mounts are allowed.

Servers leave locks, sockets and pid files in a few folders that belong to everybody, so a second run
would find what the first one has left. An overlay above each of these folders begins empty and ends with
the last process that sees it. A node's first process makes the mounts, and later ones join them.

The overlays need root. Without them, a node sees the folders themselves. The files of applications do not
depend on this module: `copy_on_write.py` protects them for every user.

One more mount shows the folder of the run under the same path for every worker and user. An ordinary user
makes that one in a user namespace, if the system allows those.
"""

from __future__ import annotations

import os
import signal
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import NamedTuple
from weakref import finalize

from demi.interpose.processes.tracer.ptrace import OWN, WALL, begin_process, reap
from demi.linux.calls import NUMBERS, numbers_of
from demi.linux.constants import (
    AT_FDCWD,
    CLONE_NEWNS,
    CLONE_NEWUSER,
    MS_BIND,
    MS_PRIVATE,
    MS_RDONLY,
    MS_REC,
    MS_REMOUNT,
)

LAYERED = "/run", "/var", "/dev/shm", "/tmp"
MOUNTS = numbers_of("mount", "mkdirat", "fchmodat", "unshare", "setns")
"""The mount-related system calls, whose failure does not prevent a program from starting."""
LAYERS = "layers"
"""The folder of a run on which each node mounts a tmpfs for its overlays."""
COMMON_FOLDER = "/var/local/demi-machine"
"""Where programs see the folder of their run. It exists only in their mount namespace, below a folder of
root's, since the owner of a mount point in `/tmp` could replace it under the runs of other users."""
_COMMON_PARENT = os.path.dirname(COMMON_FOLDER)
Calls = list[tuple[int, ...]]


def own_mounts(place: str, seen: str, layers: bool, put: Callable[[bytes], int]) -> Calls:
    """Return the system calls that create a node's mount namespace.

    They mount `place` at `seen`, and with `layers`, overlays on the shared folders. `put` stores a
    string and returns its address.
    """

    def text(word: str) -> int:
        """Store a string for the new process, and return its address."""
        return put(os.fsencode(word))

    layered = _list_layerable() if layers else []
    return [
        (NUMBERS["unshare"], CLONE_NEWNS),
        (NUMBERS["mount"], 0, text("/"), 0, MS_PRIVATE | MS_REC),
        (NUMBERS["chdir"], text(place)),  # An overlay may hide this path.
        *(_layers(place, seen, layered, text) if layers else []),
        *(_make_common_folder(layered, text) if seen == COMMON_FOLDER else []),
        (NUMBERS["mount"], text("."), text(seen), 0, MS_BIND | MS_REC),
    ]


def can_make_common_folder() -> bool:
    """Return whether the folder above `COMMON_FOLDER` exists, and has nothing that a mount would hide."""
    with suppress(OSError):
        return os.path.realpath(_COMMON_PARENT) == _COMMON_PARENT and not os.listdir(_COMMON_PARENT)
    return False


def _make_common_folder(layered: list[str], text: Callable[[str], int]) -> Calls:
    """Return the calls that create the mount point, in the overlay of `/var` or else in a tmpfs."""
    create = NUMBERS["mkdirat"], AT_FDCWD, text(COMMON_FOLDER), 0o755
    if "/var" in layered:
        return [create]
    parent = text(_COMMON_PARENT)
    return [
        (NUMBERS["mount"], text("none"), parent, text("tmpfs"), 0, text("mode=755")),
        create,
        # Later runs use this namespace again, so a program must leave nothing here.
        (NUMBERS["mount"], 0, parent, 0, MS_REMOUNT | MS_BIND | MS_RDONLY),
    ]


def join(space: int) -> Calls:
    """Return the system call that enters the mount namespace with the descriptor `space`."""
    return [(NUMBERS["setns"], space, CLONE_NEWNS)]


def join_users(namespace: int) -> Calls:
    """Return the system call that enters the user namespace with this descriptor, or none for -1."""
    return [(NUMBERS["setns"], namespace, CLONE_NEWUSER)] if namespace >= 0 else []


def _make_user_namespace() -> int:
    """Return a descriptor of a new user namespace in which this user keeps its ids, or -1 if it is refused.

    A process may mount there until it calls `exec`, which takes its capabilities away again.
    """
    calls = [(NUMBERS["unshare"], CLONE_NEWUSER), (NUMBERS["kill"], OWN, signal.SIGSTOP)]
    pid, _kept_calls = begin_process(calls)
    if not os.WIFSTOPPED(os.waitpid(pid, WALL | os.WUNTRACED)[1]):
        return -1
    try:
        with suppress(OSError):
            Path(f"/proc/{pid}/setgroups").write_text("deny", "ascii")  # required before `gid_map`
            for name, own in (("uid_map", os.geteuid()), ("gid_map", os.getegid())):
                Path(f"/proc/{pid}/{name}").write_text(f"{own} {own} 1", "ascii")
            return os.open(f"/proc/{pid}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
        return -1
    finally:
        os.kill(pid, signal.SIGKILL)
        reap(pid)


def _layers(place: str, seen: str, layered: list[str], text: Callable[[str], int]) -> Calls:
    """Return the calls that mount overlays; their upper layers are on a tmpfs, which always qualifies."""
    made: Calls = [
        (NUMBERS["mount"], text("none"), text(LAYERS), text("tmpfs"), 0, text("mode=755")),
    ]
    for folder in layered:
        number = LAYERED.index(folder)
        upper = f"{LAYERS}/{number}"
        work = f"{LAYERS}/{number}.work"
        mode = stat.S_IMODE(os.stat(folder).st_mode)
        options = f"lowerdir={folder},upperdir={upper},workdir={work}"
        made += [
            (NUMBERS["mkdirat"], AT_FDCWD, text(upper), mode),
            (NUMBERS["fchmodat"], AT_FDCWD, text(upper), mode),
            (NUMBERS["mkdirat"], AT_FDCWD, text(work), 0o700),
            (NUMBERS["mount"], text("none"), text(folder), text("overlay"), 0, text(options)),
        ]
    for above in dict.fromkeys(map(os.path.dirname, (seen, place))):
        if above != _COMMON_PARENT and above.startswith(tuple(f"{folder}/" for folder in LAYERED)):
            # This lets servers of other users in, only in the overlay.
            made.append((NUMBERS["fchmodat"], AT_FDCWD, text(above), 0o711))
    return [*made, (NUMBERS["mount"], text("."), text(place), 0, MS_BIND | MS_REC)]


def _list_layerable() -> list[str]:
    with open("/proc/self/mountinfo", encoding="utf-8") as file:
        mounted = [line.split(" ", 5)[4] for line in file]
    return [folder for folder in LAYERED if _may_be_layered(folder, mounted)]


def _may_be_layered(folder: str, mounted: list[str]) -> bool:
    """Return whether a folder can get an overlay without hiding mounts below it; `/run` always can."""
    if not os.path.isdir(folder) or os.path.islink(folder):
        return False
    return folder == "/run" or not any(mount.startswith(f"{folder}/") for mount in mounted)


def overlaid_folders(pid: int) -> tuple[str, ...]:
    """Return the shared folders on which a process has an overlay."""
    return tuple(
        folder
        for folder in LAYERED
        if os.path.isdir(folder)
        and os.stat(f"/proc/{pid}/root{folder}").st_dev != os.stat(folder).st_dev
    )


def upper_layers(place: str, folders: tuple[str, ...]) -> dict[str, str]:
    """Map `/tmp` and `/dev/shm`, if overlaid, to their upper layers, which hold only the node's own files.

    `place` is the folder of the run, and `folders` are those that have an overlay.
    """
    shared = [folder for folder in ("/tmp", "/dev/shm") if folder in folders]
    return {folder: f"{place}/{LAYERS}/{LAYERED.index(folder)}" for folder in shared}


class Overlay(NamedTuple):
    """The merged, upper and lower directories of an overlay file system that a node has over a folder of
    the host.
    """

    merged: str
    upper: str
    lower: str


class _Space:
    """The mount namespace of one node, held open by descriptors."""

    def __init__(self, pid: int, layers: str) -> None:
        """Open the mount namespace and root of process `pid`, and record the initial state of its overlay
        folder `layers`, which is "" if it has none.
        """
        self.mounts = self._open(f"/proc/{pid}/ns/mnt")
        self._root = self._open(f"/proc/{pid}/root")
        self._layers = self._open(f"/proc/{pid}/root{layers}") if layers else -1
        self._names = os.listdir(self._layers) if layers else []
        self._initial_state = self._state()

    def _open(self, path: str) -> int:
        """Open a path, and return a descriptor that is closed when this object is collected."""
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        finalize(self, os.close, descriptor)
        return descriptor

    def _state(self) -> list[int]:
        """Return figures that change whenever a file is written in the overlays, even if it is
        deleted again.
        """
        if not self._names:
            return []
        room = os.fstatvfs(self._layers)
        dates = [os.stat(name, dir_fd=self._layers).st_ctime_ns for name in self._names]
        return [room.f_ffree, room.f_bfree, *dates]

    def is_new(self) -> bool:
        """Return whether nothing has been written to the overlays."""
        return self._state() == self._initial_state

    def overlays(self) -> Iterator[Overlay]:
        """Yield the paths of each overlay that this node has."""
        for number, folder in enumerate(LAYERED):
            if str(number) in self._names:
                merged = f"/proc/self/fd/{self._root}{folder}"
                yield Overlay(merged, f"/proc/self/fd/{self._layers}/{number}", folder)


class Spaces:
    """The mount namespace of each node, kept for its later processes."""

    def __init__(self) -> None:
        self._kept: dict[str, _Space] = {}

    @cached_property
    def user_namespace(self) -> int:
        """A descriptor of the user namespace in which an ordinary user may mount, or else -1."""
        descriptor = _make_user_namespace() if os.geteuid() else -1
        if descriptor >= 0:
            finalize(self, os.close, descriptor)
        return descriptor

    def of(self, node: str) -> int:
        """Return a descriptor of a node's mount namespace, or -1 if it has none yet."""
        return self._kept[node].mounts if node in self._kept else -1

    def keep(self, node: str, pid: int, layers: str) -> None:
        """Keep the mount namespace of a node's first process; `layers` is its overlay folder, or ""."""
        if os.stat(f"/proc/{pid}/ns/mnt").st_ino != os.stat("/proc/self/ns/mnt").st_ino:
            self._kept[node] = _Space(pid, layers)

    def forget_used(self) -> None:
        """Close the namespaces that were written to during the run; the others are reused to save time."""
        for node in [node for node, space in self._kept.items() if not space.is_new()]:
            del self._kept[node]

    def forget(self) -> None:
        """Close all namespaces."""
        self._kept.clear()

    def overlays(self) -> list[Overlay]:
        """Return the layers of all nodes."""
        return [overlay for space in self._kept.values() for overlay in space.overlays()]
