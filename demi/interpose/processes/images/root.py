"""Show an unpacked image to programs as their root, without mounts, namespaces or privileges.

demi resolves each *virtual* path that a program names, and hands the kernel a *physical* one without
links: in the cached image, in the node's private copies above it, or in a folder that the node was given. No
virtual path leads anywhere else, apart from a few devices and `/proc`.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterable
from functools import lru_cache

from demi.confinement import landlock
from demi.confinement.policy import is_inside
from demi.confinement.scratch import remove_tree
from demi.confinement.shadow import Shadow
from demi.linux.paths import link_target, resolve_links
from demi.linux.traits import Access

DEVICES = landlock.DEVICES
MACHINE_FILES = "/etc/hosts", "/etc/hostname", "/etc/resolv.conf"
PROGRAMS = ".programs"
"""Ends the names of the folders of `executables.py`, beside the image and beside the private copies."""
_link_in_image = lru_cache(1 << 15)(link_target)


class ImageRoot(Shadow):
    """The files of one container.

    Attributes:
        mounts: Physical folders by their virtual paths. Those outside the run cannot be changed.
        given: The virtual paths of the files that the target has put there.
        volumes: The virtual paths that seem to lie on another device.
        read_only: For each mount point that programs can notice, whether it is read-only.
    """

    def __init__(self, image: str, copies: str, run: str) -> None:
        super().__init__(copies, run)
        self.image = self._lower = image
        self.copies = copies
        self.mounts: dict[str, str] = {}
        self.given: set[str] = set()
        self.volumes: list[str] = []
        self.read_only: dict[str, bool] = {}

    def resolve(
        self, path: str, *, follow: bool = True, in_proc: Callable[[str], str] | None = None
    ) -> str:
        """Return a virtual path without its links. `in_proc` reads those in `/proc`. Raises OSError."""

        def target_of(candidate: str) -> str:
            if candidate.startswith("/proc/"):
                return in_proc(candidate) if in_proc else ""
            physical = self._physical(candidate)
            return (_link_in_image if physical.startswith(self.image) else link_target)(physical)

        return resolve_links(path, target_of, follow=follow, is_folder=self._is_folder)

    def _is_folder(self, path: str) -> bool:
        return path.startswith("/proc/") or os.path.isdir(self._physical(path))

    def locate(self, resolved: str, access: Access = Access.READ) -> str:
        """Return the physical path for a call, after copying what it changes. Raises OSError."""
        if access is Access.READ:
            return self._physical(resolved)
        if not any(is_inside(resolved, mount) for mount in self.mounts):
            if resolved == "/":
                self._merge(resolved, always=True)
            self._prepare(resolved, access)
        physical = self._physical(resolved)
        if not self.is_writable(physical):
            os.lstat(physical)  # This raises the error for a missing folder.
            raise OSError(errno.EEXIST if access is Access.CREATE else errno.EROFS, resolved)
        return physical

    def _find_mount(self, resolved: str) -> str:
        above = (one for one in self.read_only if f"{resolved}/".startswith(one.rstrip("/") + "/"))
        return max(above, key=len, default="")

    def check_writable(self, resolved: str) -> None:
        """Raise OSError for a path on a read-only mount."""
        if resolved and self.read_only.get(self._find_mount(resolved)):
            raise OSError(errno.EROFS, resolved)

    def check_change(self, resolved: str, access: Access, *, removes: bool) -> None:
        """Raise the OSError, if any, with which the mounts refuse a change of a file or its name."""
        if access is Access.CREATE and os.path.lexists(self._physical(resolved)):
            return  # The call fails with EEXIST, which `mkdir -p` relies on.
        if removes and resolved in self.read_only:
            raise OSError(errno.EBUSY, resolved)
        self.check_writable(resolved)

    def check_same_mount(self, paths: Iterable[str]) -> None:
        """Raise OSError if a rename or a link would cross mounts."""
        if len({self._find_mount(path) for path in paths if path}) > 1:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))

    def empty(self, folder: str) -> None:
        """Remove all that lies in a folder, except for the volumes and files that the target puts there."""
        kept = {*self.volumes, *self.given}
        for name in sorted(os.listdir(self._physical(folder))) if self._is_folder(folder) else ():
            path = f"{folder}/{name}"
            if not any(is_inside(one, path) for one in kept):
                self._remove(path)
            elif path not in kept and not os.path.islink(self._physical(path)):
                self.empty(path)

    def find(self, path: str) -> str:
        """Return where demi finds the file that a program names, or "" if the path leads nowhere."""
        try:
            return self.locate(self.resolve(path))
        except OSError:
            return ""

    def virtual(self, physical: str) -> str:
        """Return what programs call a path that the kernel reports, or "" if it is none of theirs."""
        for layer in (self.copies, self.image):
            if is_inside(physical, layer):
                return physical.removeprefix(layer) or "/"
            if physical.startswith(programs := f"{layer}{PROGRAMS}/"):
                return "/" + physical.removeprefix(programs).partition("/")[2]
        for path, folder in self.mounts.items():
            if is_inside(physical, folder):
                return path + physical.removeprefix(folder)
        return ""

    def is_writable(self, physical: str) -> bool:
        """Return whether a physical path belongs to the run."""
        return is_inside(physical, self._run)

    def make_folder(self, path: str) -> None:
        """Create a folder with those above it, unless it exists."""
        if not self._is_folder(path := self.resolve(path)):
            self.make_folder(os.path.dirname(path))
            os.mkdir(physical := self.locate(path, Access.CREATE))
            os.chmod(physical, 0o755)

    def make_room(self, path: str) -> str:
        """Remove what is at a path, and return the physical path at which to put something else."""
        self.make_folder(os.path.dirname(path := self.resolve(path)))
        return self._remove(path)

    def _remove(self, path: str) -> str:
        physical = self.locate(path, Access.REPLACE)
        if os.path.lexists(physical):
            is_folder = os.path.isdir(physical) and not os.path.islink(physical)
            (remove_tree if is_folder else os.unlink)(physical)
        self._placeholders -= {one for one in self._placeholders if is_inside(one, path)}
        return physical

    def copy_all(self, path: str) -> str:
        """Give the node its own copy of a whole folder, and return the physical path of that."""
        self.make_folder(path)
        return self.locate(self.resolve(path), Access.MOVE)

    def _is_shared(self, folder: str) -> bool:
        return False

    def _physical(self, virtual: str) -> str:
        for path, folder in self.mounts.items():
            if virtual.startswith(path) and is_inside(virtual, path):
                return folder + virtual.removeprefix(path)
        return (self.copies if self._is_shadowed(virtual) else self.image) + virtual
