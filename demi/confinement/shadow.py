"""Keep a copy-on-write view of the whole file system in a folder, without mounts or privileges.

A program names a *virtual* path, such as `/srv/uploads/a.png`. Until it changes something there, the
*physical* path is the same. Afterwards it is the same path below the shadow's root. Whoever intercepts
the program's system calls asks here which physical path to use.

The first change in a folder *merges* it: the shadow gets a folder with an empty placeholder for each real
entry, so that it can be listed. A placeholder still leads to the real entry, and is replaced by a copy
only when that entry is changed. So a folder of large uploads costs almost nothing.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
from collections.abc import Callable
from itertools import islice

from demi.confinement.policy import is_inside
from demi.confinement.scratch import remove_tree
from demi.core.errors import EnvironmentFailure
from demi.linux.paths import LINKS_MAX, link_target
from demi.linux.traits import Access

ENTRIES_MAX = 20_000
"""A larger folder is not merged, so its listing does not show the program's changes."""
COPY_BYTES_MAX = 1 << 30
_SHARED_FOLDERS = ("/tmp", "/var/tmp", "/dev/shm")
"""Never merged: their entries belong to other programs and differ from run to run."""
_SERVICE_FOLDERS = ("/run", "/run/lock", "/var/cache", "/var/lib", "/var/log", "/var/spool")
"""A service usually starts as root and makes its entries here. Any user may, since they are private."""
_KEPT_BYTES_MAX = 64 << 20
"""A file up to this size is copied even if the call discards it, since a power loss may undo that."""


class Shadow:
    """A copy-on-write view of the host's file system. Changes that programs make outside the run's folder
    are redirected to private copies, and the real files stay untouched.

    Args:
        root: Where the changes are stored. It lies inside `run` and is made when needed.
        run: The real path of the folder that the programs may really change.
        alias: Another path by which the programs see that folder.

    Attributes:
        real_folders: The resolved paths of the folders that programs really change.
        on_copy: Is told each path that has been made to mirror the real files, and whether its content
            does so too or only its name. These are no writes of a program, so no power loss undoes them.
        fresh_copies: The virtual paths that have been copied since the caller last cleared this, each
            with whether its content was. It is None until programs run in the view, whose descriptors
            and hard links have to follow a copy.
    """

    def __init__(self, root: str, run: str, alias: str = "") -> None:
        self.on_copy: Callable[[str, bool], None] | None = None
        self.fresh_copies: dict[str, bool] | None = None
        self.real_folders: set[str] = set()
        self._root = root
        self._lower = ""  # the folder that stands for `/`, if that is not the host's
        self._run = run
        self._alias = alias
        self._merged: set[str] = set()
        self._placeholders: set[str] = set()
        self._single_entries: set[str] = set()

    @property
    def is_empty(self) -> bool:
        """Whether nothing has been changed, so that every path leads to its real file."""
        return not (self._merged or self._single_entries)

    def is_real_file(self, physical: str) -> bool:
        """Return whether the path of an open file is that of a real file outside the run."""
        return is_device(physical) or (physical.startswith("/") and not self._is_exempt(physical))

    def lets_through(self, path: str) -> bool:
        """Return whether a resolved path lies in one of the `real_folders`."""
        return any(is_inside(path, folder) for folder in self.real_folders)

    def link(self, path: str, target: str) -> None:
        """Make a path a symbolic link, with all the folders above it, whatever this user may really do."""
        above = self._resolve(os.path.dirname(path), follow=True, pid=0)[0]
        path = first_missing = os.path.join(above, os.path.basename(path))
        while not os.path.isdir(self._physical(os.path.dirname(first_missing))):
            first_missing = os.path.dirname(first_missing)
        self._merge(os.path.dirname(first_missing))
        self._single_entries.add(first_missing)
        self._placeholders.discard(path)
        with contextlib.suppress(FileNotFoundError):
            (os.rmdir if _is_folder(self._root + path) else os.unlink)(self._root + path)
        os.makedirs(self._root + above, exist_ok=True)
        os.symlink(target, self._root + path)

    def virtual(self, physical: str) -> str:
        """Return what programs call a path that the kernel reports."""
        if is_inside(physical, self._root):
            return physical.removeprefix(self._root) or "/"
        return physical

    def locate_original(self, virtual: str) -> str:
        """Return where a resolved path lay before it was copied."""
        return os.path.normpath(self._lower + virtual)

    def locate_copy(self, virtual: str) -> str:
        """Return where a resolved path lies once it has been copied."""
        return os.path.normpath(self._root + virtual)

    def copy_open_file(self, physical: str) -> None:
        """Copy the real file behind a descriptor, unless another file has taken its name."""
        if not self.is_real_file(physical) or is_device(physical):
            return
        path = self.virtual(physical)
        if path.strip("/") and os.path.lexists(physical) and not self._is_shared(path):
            self._prepare(path, Access.CHANGE)

    def discard(self, folder: str) -> None:
        """Forget all changes inside a folder, so that it shows the real entries again."""
        if not (os.path.isdir(self._root + folder) and os.path.isdir(self._lower + folder)):
            return
        remove_tree(self._root + folder)
        for paths in (self._merged, self._placeholders, self._single_entries):
            paths.difference_update([path for path in paths if is_inside(path, folder)])
        if os.path.dirname(folder) in self._merged:
            self._make_placeholder(folder)

    def is_placeholder(self, physical: str) -> bool:
        """Return whether an entry below the shadow's root only stands for a real one."""
        return physical.removeprefix(self._root) in self._placeholders

    def locate_plain(self, path: str) -> str:
        """Return where a virtual or physical path without `..` lies, if no link is followed."""
        physical = self._physical(path)
        if is_inside(physical, self._root):  # It may name a placeholder.
            return self._physical(physical.removeprefix(self._root) or "/")
        return physical

    def redirect(self, path: str, access: Access, *, follow: bool, pid: int) -> str | None:
        """Return the physical path for a call, or None if the call may go ahead as it is.

        Args:
            path: An absolute path, virtual or physical.
            access: What the call does. For a change, the file is copied first.
            follow: Whether the call follows a symbolic link at the end of the path.
            pid: The real id of the calling process, for paths through `/proc/self`.

        Raises:
            EnvironmentFailure: If the copy cannot be made.
        """
        ending = "/" if path.endswith("/") else ""
        if ending and access is Access.REPLACE:
            access = Access.CHANGE  # The call fails for a file, which must keep its content.
        virtual, passed_shadow = self._resolve(path, follow=follow, pid=pid)
        if access is not Access.READ and not self._is_exempt(virtual):
            try:
                if self._is_shared(
                    virtual
                ):  # as for `O_TMPFILE`, or a `chmod` of the folder itself
                    self._make_folder(virtual)
                    return self._root + virtual
                self._prepare(virtual, access)
            except OSError as error:
                action = f"make a private copy of {virtual}, which the application changes"
                raise EnvironmentFailure.from_os_error(action, error, self._root) from error
        if virtual in _SHARED_FOLDERS and self.on_copy is not None:
            self._make_folder(
                virtual
            )  # Its listing shows the program's own entries, and no others.
            return self._root + virtual
        physical = self._physical(virtual)
        is_redirected = physical != virtual and not self._is_exempt(virtual)
        return physical + ending if passed_shadow or is_redirected else None

    def _is_exempt(self, path: str) -> bool:
        """Return whether a path belongs to the run, or to the kernel's own file systems."""
        if is_inside(path, self._run) or (self._alias and is_inside(path, self._alias)):
            return True
        if self.real_folders and self.lets_through(path):
            return True
        return path.startswith(("/proc/", "/sys/", "/dev/")) and not is_inside(path, "/dev/shm")

    def _is_shared(self, folder: str) -> bool:
        """Return whether a folder is a system-wide temporary folder, or the folder in which demi keeps
        its runs' parent folder.
        """
        return folder in _SHARED_FOLDERS or folder == os.path.dirname(os.path.dirname(self._run))

    def _physical(self, virtual: str) -> str:
        """Return where a resolved virtual path really is: in the run's folder, the shadow, or unchanged."""
        if self._alias and is_inside(virtual, self._alias):
            return self._run + virtual.removeprefix(self._alias)
        is_shadowed = not self._is_exempt(virtual) and self._is_shadowed(virtual)
        return self._root + virtual if is_shadowed else virtual

    def _is_shadowed(self, path: str) -> bool:
        """Return whether a path is served from the shadow instead of the real file system."""
        if path in self._merged:
            return True
        while path != "/" and path not in self._placeholders:
            if path in self._single_entries:
                return True
            path = path.rpartition("/")[0] or "/"
            if path in self._merged:
                return True
        return False

    def _resolve(self, path: str, *, follow: bool, pid: int) -> tuple[str, bool]:
        """Resolve the symbolic links in a path as the program sees them. Return the result, and whether
        the resolution passed through the private copies, so that the kernel could not resolve the
        original path correctly.
        """
        pending = path.split("/")[::-1]
        current = ""
        links = 0
        passed_shadow = False
        while pending:
            name = pending.pop()
            if name in ("", "."):
                continue
            if name == "..":
                if not os.path.isdir(self._physical(current or "/")):
                    return f"{current}/below", passed_shadow  # which fails with the same error
                passed_shadow |= self._is_shadowed(current or "/")
                current = current.rpartition("/")[0]
                continue
            candidate = f"{current}/{name}"
            is_init = candidate == "/proc/1"  # never that of the host
            if is_init or candidate in ("/proc/self", "/proc/thread-self"):
                candidate = f"/proc/{pid}"
            physical = self._physical(candidate)
            if physical == self._root:  # The program has learned a physical path, as from `getcwd`.
                current = ""
                passed_shadow = True
                continue
            target = link_target(physical) if (follow or any(pending)) and links < LINKS_MAX else ""
            if not target or (candidate.startswith("/proc/") and self._is_nameless(target)):
                current = candidate
                continue
            links += 1
            passed_shadow |= physical.startswith(self._root + "/")
            pending += target.split("/")[::-1]
            current = "" if target.startswith("/") else current
        return current or "/", passed_shadow

    def _is_nameless(self, target: str) -> bool:
        """Return whether a link in `/proc` leads to something that only the kernel can find."""
        is_deleted = target.endswith(" (deleted)") and self._is_exempt(target)
        return not target.startswith("/") or (is_deleted and self.fresh_copies is not None)

    def _prepare(self, path: str, access: Access) -> None:
        """Give the shadow its own version of a file that is about to be changed."""
        if not self._is_shadowed(path):
            parent = os.path.dirname(path)
            exists = os.path.lexists(self._lower + path)
            if not os.path.isdir(self._lower + parent) or (exists and access is Access.CREATE):
                return  # The call fails without changing anything.
            is_for_services = parent in _SERVICE_FOLDERS and not exists
            may_create = is_for_services or os.access(self._lower + parent, os.W_OK)
            if not (may_create or (exists and _is_changeable(self._lower + path))):
                return  # So does this one, as it would without demi.
            self._merge(parent)
            if parent not in self._merged:
                self._single_entries.add(path)
                if exists:
                    self._make_placeholder(path)
            if path in self._placeholders:
                self._copy_up(path, with_content=access is not Access.REPLACE)
        elif path in self._merged and access in (Access.REMOVE_FOLDER, Access.MOVE):
            self._adopt_folder(path)
        if access is Access.MOVE:
            self._copy_tree(path)

    def _adopt_folder(self, path: str) -> None:
        """Mirror the parent of a folder in the copy-on-write view, so that the parent's listing changes
        when the folder is removed or moved.
        """
        if path != "/" and os.path.isdir(self._lower + os.path.dirname(path)):
            self._merge(os.path.dirname(path))

    def _merge(self, folder: str, *, always: bool = False) -> None:
        """Mirror a real folder's entries as placeholders in the shadow, so that its listing can change.

        Shared temporary folders are skipped, and so are very large ones unless `always` is set.
        """
        if folder in self._merged or (self._is_shadowed(folder) and not always):
            return
        self._make_folder(folder)
        if self._is_shared(folder):
            return
        names: list[str] = []
        with contextlib.suppress(PermissionError), os.scandir(self._lower + folder) as entries:
            listed = islice(entries, None if always else ENTRIES_MAX + 1)
            names = [os.path.join(folder, entry.name) for entry in listed]
        if len(names) > ENTRIES_MAX and not always:
            return
        for path in names:
            if path not in self._merged and path not in self._single_entries:
                self._make_placeholder(path)
        os.chmod(
            self._root + folder, stat.S_IMODE(os.stat(self._lower + folder).st_mode) | stat.S_IRWXU
        )
        self._placeholders.discard(folder)
        self._merged.add(folder)
        if self.fresh_copies is not None:
            self.fresh_copies[folder] = True
        self._note_copy(folder)

    def _make_folder(self, folder: str) -> None:
        """Give the shadow a folder in the place of a real one, unless it has it."""
        if os.path.isdir(self._root + folder):
            return
        os.makedirs(self._root + folder)
        if folder in _SHARED_FOLDERS:
            os.chmod(self._root + folder, 0o1777)
        self._note_copy(folder, with_content=False)

    def _note_copy(self, path: str, *, with_content: bool = True) -> None:
        if self.on_copy is not None:
            self.on_copy((self._root + path).rstrip("/"), with_content)

    def _make_placeholder(self, path: str) -> None:
        """Make an empty entry of the same type, which is all that a listing shows."""
        placeholder = self._root + path
        real = self._lower + path
        if os.path.islink(real):
            os.symlink(os.readlink(real), placeholder)
        elif os.path.isdir(real):
            os.makedirs(placeholder, exist_ok=True)
        else:
            os.close(os.open(placeholder, os.O_CREAT | os.O_WRONLY, 0o600))
        self._placeholders.add(path)

    def _copy_up(self, path: str, *, with_content: bool) -> None:
        """Replace a placeholder by a copy of the real entry."""
        real = self._lower + path
        copy = self._root + path
        status = os.lstat(real)
        links = list[str]()
        if stat.S_ISDIR(status.st_mode):
            self._merge(path, always=True)
            return
        if stat.S_ISREG(status.st_mode):
            with_content |= self.on_copy is not None and status.st_size <= _KEPT_BYTES_MAX
            with_content |= bool(links := self._find_hard_links(path, status))
            if with_content and status.st_size > COPY_BYTES_MAX:
                raise EnvironmentFailure(
                    f"the application changes a file of {status.st_size >> 20:,} MB outside its"
                    f" folder; demi copies at most {COPY_BYTES_MAX >> 20:,} MB for a run",
                    where=path,
                    remedy="configure the application with a smaller file",
                )
            if with_content and os.access(real, os.R_OK):
                shutil.copyfile(real, copy)
            os.chmod(copy, stat.S_IMODE(status.st_mode))
            os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))
        self._placeholders.discard(path)
        self._note_copy(
            path, with_content=stat.S_ISREG(status.st_mode) and os.access(copy, os.R_OK)
        )
        for link in links:
            os.unlink(self._root + link)
            os.link(copy, self._root + link)
            self._placeholders.discard(link)
            self._note_copy(link, with_content=False)
        if self.fresh_copies is not None and stat.S_ISREG(status.st_mode):
            self.fresh_copies.update(dict.fromkeys([path, *links], with_content))

    def _find_hard_links(self, path: str, status: os.stat_result) -> list[str]:
        """Return the other names that a real file has in its folder. Those elsewhere cannot be found."""
        folder = os.path.dirname(path)
        if status.st_nlink < 2 or self.fresh_copies is None or folder not in self._merged:
            return []
        with os.scandir(self._lower + folder) as entries:
            found = {
                os.path.join(folder, one.name) for one in entries if one.inode() == status.st_ino
            }
        return sorted((found & self._placeholders) - {path})

    def _copy_tree(self, folder: str) -> None:
        """Replace all placeholders below a folder by copies of the real entries, so that the folder can
        be moved with its content.
        """
        below = folder + "/"
        if is_inside(self._run, self._lower + folder):
            return
        while paths := sorted(path for path in self._placeholders if path.startswith(below)):
            for path in paths:
                if path in self._placeholders:  # A hard link is copied with its other name.
                    self._copy_up(path, with_content=True)
                self._placeholders.discard(path)


def is_device(path: str) -> bool:
    """Return whether an absolute path names a device, which is never copied."""
    return path.startswith("/dev/") and not (
        is_inside(path, "/dev/shm") or is_inside(path, "/dev/fd")
    )


def _is_folder(path: str) -> bool:
    return stat.S_ISDIR(os.lstat(path).st_mode)


def _is_changeable(path: str) -> bool:
    """Return whether this user may write to a file, or owns it and so may change its permissions."""
    return os.lstat(path).st_uid == os.geteuid() or os.access(path, os.W_OK)
