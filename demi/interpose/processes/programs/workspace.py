"""Provide the folder in which the nodes of a world keep their files.

Each world locks the first free one of some folders, and empties it. Their names have equal
lengths, because the length of a path moves a program's memory. Where mounts are allowed, programs see
all of them under one constant path; see `mounts.py`.
"""

from __future__ import annotations

import fcntl
import os
import signal
import tempfile
from contextlib import suppress
from itertools import product
from pathlib import Path
from string import ascii_lowercase, digits

from demi.confinement.scratch import remove_tree
from demi.confinement.shadow import Shadow
from demi.core.errors import EnvironmentFailure, TargetError
from demi.interpose.processes.programs.mounts import (
    COMMON_FOLDER,
    LAYERS,
    Spaces,
    can_make_common_folder,
    overlaid_folders,
    upper_layers,
)
from demi.interpose.processes.programs.program import SYSTEM_PATH

PLACES = tuple(map("".join, product(digits + ascii_lowercase, repeat=2)))
"""The names of the worlds that one user can have at the same time. They are enough for five in each of the
most workers that `-j` accepts."""
_BYTES_PER_STEP = 256 << 20
_MAX_UNCHECKED_STEPS = 64
"""What a step is assumed to write at most, and how many may go by in any case, since others write, too."""
_CLEANER_SCRIPT = """read -r x
for x in 1 2 3; do rm -rf -- "$0" 2>/dev/null && exit; chmod -R u+rwX "$0"; sleep 1; done"""
"""Waits for the end of its input, which comes even if demi is killed, and then removes the folder `$0`."""


def own_folder(parent: str) -> Path:
    """Create and return this user's folder for runs. Raise TargetError if another user has taken it."""
    folder = Path(parent) / f"demi-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    if folder.lstat().st_uid != os.getuid() or folder.stat().st_uid != os.getuid():
        raise TargetError(
            f"{folder} belongs to another user", remedy="set TMPDIR to another folder"
        )
    return folder


def _pad(parent: Path, name: str) -> Path:
    """Return a path that is as long as `COMMON_FOLDER`, for the hosts on which programs see it instead."""
    width = len(COMMON_FOLDER) - len(f"{parent}/")
    return parent / name.rjust(width, "0")


def _choose_mount_point(own: Path) -> Path:
    if can_make_common_folder():
        return Path(COMMON_FOLDER)
    with suppress(OSError, TargetError):
        own = own_folder("/tmp")  # It only gets an empty folder to mount on.
    point = _pad(own, "run")
    point.mkdir(exist_ok=True)
    return point


class Workspace:
    """The locked folder of one world, which holds a subfolder for each node.

    Attributes:
        path: The real folder.
        seen_as: The path under which programs see it, where mounts are allowed.
        born: When it was created, in nanoseconds by the file system's clock.
        shows_own_path: Whether a program has seen a path of this user's instead of `COMMON_FOLDER`.
        spaces: The mount namespace of each node.
        layered: The system folders on which nodes have private overlays, each with a final slash.
        listed: For some of those, the folder whose entries a program gets when it lists them.
    """

    def __init__(self) -> None:
        """Lock and empty the first free folder in the temporary directory. Raise TargetError if
        all are in use.
        """
        self.spaces = Spaces()
        self.layered = tuple[str, ...]()
        self.listed: dict[str, str] = {}
        self._shadows: dict[str, Shadow] = {}
        self._unchecked_steps = 0
        self.shows_own_path = False
        base = own_folder(tempfile.gettempdir())
        self.seen_as = _choose_mount_point(base)
        for place in PLACES:
            self._lock = os.open(
                base / f"{place}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600
            )
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                os.close(self._lock)
                continue
            self.path = _pad(base, place)
            remove_tree(self.path)
            # Servers of other users may enter; the parent keeps everybody else out.
            self.path.mkdir(0o711)
            (self.path / LAYERS).mkdir()
            self.born = self.path.stat().st_mtime_ns
            self._start_cleaner()
            return
        raise TargetError(
            f"all {len(PLACES)} folders for runs are in use",
            where=str(base),
            remedy="use fewer workers, or wait for other demi commands to end",
        )

    def empty(self) -> None:
        """Remove the files of the last run. The folder itself stays, because nodes have mounted it."""
        self.spaces.forget_used()
        self._shadows.clear()
        with os.scandir(self.path) as entries:
            found = [entry for entry in entries if entry.name != LAYERS]
        for entry in found:
            if entry.is_dir(follow_symlinks=False):
                remove_tree(entry.path)
            else:
                os.unlink(entry.path)

    def check_room(self, needed: int = 1) -> None:
        """Raise EnvironmentFailure if the real disk is full, so that no program is blamed for that."""
        room = os.statvfs(self.path)
        free = (room.f_bavail if os.geteuid() else room.f_bfree) * room.f_frsize
        self._unchecked_steps = min(free // _BYTES_PER_STEP, _MAX_UNCHECKED_STEPS)
        if room.f_blocks and free < needed:
            raise EnvironmentFailure.full_disk("store the files of a run", str(self.path.parent))

    def check_room_now_and_then(self, *, at_once: bool) -> None:
        """Call `check_room` after a step, unless the steps since the last check cannot have filled it."""
        self._unchecked_steps -= 1
        if at_once or self._unchecked_steps < 0:
            self.check_room()

    def shadow(self, name: str) -> Shadow:
        """Return the copy-on-write view of this name, which lasts until the folder is emptied."""
        if name not in self._shadows:
            run = os.path.realpath(self.path)
            alias = os.path.realpath(self.seen_as)
            self._shadows[name] = Shadow(self.shadow_folder(name), run, alias)
        return self._shadows[name]

    def remove_shadow(self, name: str) -> None:
        """Discard the copy-on-write view of this name, with its changes."""
        self._shadows.pop(name, None)
        remove_tree(self.shadow_folder(name))

    def shadow_folder(self, name: str) -> str:
        """Return where the copy-on-write view of this name keeps its changes."""
        return f"{os.path.realpath(self.path)}/.outside-{name}"

    def begins(self, node: str, pid: int) -> None:
        """Keep the mount namespace of a node's first process, and find out which overlays it has."""
        found = overlaid_folders(pid)
        self.spaces.keep(node, pid, f"{self.seen_as}/{LAYERS}" if found else "")
        self.shows_own_path = self.spaces.of(node) < 0 or str(self.seen_as) != COMMON_FOLDER
        self.layered = tuple(f"{folder}/" for folder in found)
        self.listed = upper_layers(str(self.path), found)
        # Without an overlay, servers of other users need the real folders opened.
        if not self.layered and not os.getuid():
            if str(self.seen_as) != COMMON_FOLDER:
                self.seen_as.parent.chmod(0o711)
            self.path.parent.chmod(0o711)

    def _start_cleaner(self) -> None:
        """Start a shell that removes the folder if this process is killed, and holds the lock until then."""
        reader, self._alive = os.pipe()
        actions = [(os.POSIX_SPAWN_DUP2, reader, 0), (os.POSIX_SPAWN_DUP2, self._lock, 3)]
        command = ["/bin/sh", "-c", _CLEANER_SCRIPT, str(self.path)]
        self._cleaner = os.posix_spawn(  # conda-forge's Python has no `setsid` here
            command[0], command, {"PATH": SYSTEM_PATH}, file_actions=actions, setpgroup=0
        )
        os.close(reader)

    def close(self) -> None:
        """Remove the folder, and release its lock for another world."""
        if self._lock >= 0:
            self.spaces.forget()
            os.kill(self._cleaner, signal.SIGKILL)
            os.waitpid(self._cleaner, 0)
            remove_tree(self.path)
            os.close(self._alive)
            os.close(self._lock)
            self._lock = -1
