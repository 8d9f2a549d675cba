"""Save and restore what the kernel knows about the open files of a process: positions and locks.

A restored process is a fork of a frozen one, with which it would share its open file descriptions. A lock on
such a description would survive the crash of the restored process. So a file that the run can change is
opened anew, unless several processes must go on sharing one position.
"""

from __future__ import annotations

import os
import re
import stat
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from demi.interpose.processes.checkpoints.errors import CheckpointError
from demi.interpose.processes.checkpoints.files import (
    Blocks,
    read_blocks,
    restore_attributes,
    write_blocks,
)
from demi.interpose.processes.checkpoints.injection import Injector
from demi.interpose.processes.kernel.open_files import LOCK_FAMILIES, Lock, read_state
from demi.interpose.processes.kernel.process import Process
from demi.linux.constants import O_PATH
from demi.machine.durability import Attributes
from demi.machine.synced import read_attributes

DELETED = " (deleted)"
"""How the kernel ends the path of a file that has no name any more."""
_CLOCK_PAGE = "/memfd:clock"


@dataclass(slots=True)
class OpenFile:
    """A descriptor of a regular file or a folder."""

    number: int
    path: str
    """As the process sees it."""
    status: os.stat_result
    position: int
    flags: int
    locks: list[Lock]
    is_in_run: bool
    """Whether the file is saved with the run, and may therefore be replaced by a copy."""
    is_shared: bool = False
    """Whether another process has the same open file description."""
    duplicate_of: int | None = None
    """A lower descriptor of this process with the same open file description."""
    content: Blocks | None = None
    """That of a file without a name, which no folder's snapshot contains."""
    attributes: Attributes = ()
    """The extended attributes of such a file."""


def inspect_open_files(process: Process, own_paths: tuple[str, ...]) -> list[OpenFile]:
    """Describe the descriptors of a process that have a state in the kernel, without changing it."""
    files = []
    for number in sorted(map(int, os.listdir(f"/proc/{process.pid}/fd"))):
        link = f"/proc/{process.pid}/fd/{number}"
        path = os.readlink(link)
        status = os.stat(link)
        is_file = stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)
        if number in process.files or not is_file or path.startswith(("anon_inode:", _CLOCK_PAGE)):
            continue
        if path.startswith(f"/proc/{process.pid}/"):
            path = path.replace(str(process.pid), "self", 1)
        if re.match(r"/proc/(self/task/)?\d", path):
            raise CheckpointError(f"a file in /proc that {process.host.name} keeps open")
        position, flags, locks = read_state(process.pid, number)
        if any(lock.family not in LOCK_FAMILIES for lock in locks):
            raise CheckpointError("a lease on a file")
        is_in_run = f"{path}/".startswith(own_paths) and not path.endswith(DELETED)
        files.append(OpenFile(number, path, status, position, flags, locks, is_in_run))
        if path.endswith(DELETED) and stat.S_ISREG(status.st_mode):
            files[-1].content = read_blocks(link)
            files[-1].attributes = read_attributes(link)
    return files


def find_shared_descriptions(processes: Sequence[tuple[Injector, Sequence[OpenFile]]]) -> None:
    """Set `is_shared` and `duplicate_of` for the files of a node's frozen processes.

    Each descriptor of a file that is open several times is moved to a position of its own. Those that end
    up at one position are shared. Unlike `kcmp`, this works in every container.
    """
    opened = Counter(file.path for _, files in processes for file in files)
    candidates = [
        (injector, file) for injector, files in processes for file in files if opened[file.path] > 1
    ]
    candidates = [(injector, file) for injector, file in candidates if not file.flags & O_PATH]
    for position, (injector, file) in enumerate(candidates):
        injector.call("lseek", file.number, position, os.SEEK_SET)
    users = defaultdict[int, dict[Injector, int]](
        dict
    )  # by position, the first descriptor of each process
    positions = [
        injector.call("lseek", file.number, 0, os.SEEK_CUR) for injector, file in candidates
    ]
    for (injector, file), position in zip(candidates, positions, strict=True):
        first = users[position].setdefault(injector, file.number)
        file.duplicate_of = first if first != file.number else None
    for (_, file), position in zip(candidates, positions, strict=True):
        file.is_shared = len(users[position]) > 1
        if file.is_shared and any(lock.family != "POSIX" for lock in file.locks):
            raise CheckpointError(f"a lock on {file.path} that several processes share")


def release_locks(frozen: Injector, files: Iterable[OpenFile]) -> None:
    """Release the locks that a frozen process has inherited. A fork inherits no POSIX lock."""
    for file in files:
        for lock in file.locks:
            if lock.family != "POSIX":
                frozen.call(*lock.build_call(file.number, frozen.put, releases=True))


def restore_open_files(thread: Injector, files: Iterable[OpenFile]) -> None:
    """Bring the descriptors of a restored process back to their files and positions."""
    pid = thread.tracee.tid
    for file in files:
        if file.content is not None:
            link = f"/proc/{pid}/fd/{file.number}"
            write_blocks(link, file.status.st_size, file.content)
            restore_attributes(link, file.attributes)
        if file.duplicate_of is not None:
            thread.call("dup3", file.duplicate_of, file.number, file.flags & os.O_CLOEXEC)
        elif file.path.startswith("/proc/self/"):
            _reopen(thread, file, file.path)
        elif (
            file.is_in_run and os.stat(f"/proc/{pid}/root{file.path}").st_ino != file.status.st_ino
        ):
            if file.is_shared and not file.flags & os.O_APPEND:
                raise CheckpointError(f"the replaced file {file.path}, whose position is shared")
            _reopen(thread, file, file.path)
        elif (
            file.is_in_run
            and not file.is_shared
            and os.readlink(f"/proc/{pid}/fd/{file.number}") == f"{file.path} (deleted)"
        ):  # The name was made anew from a hard link.
            _reopen(thread, file, file.path)
        elif file.locks or (file.is_in_run and not file.is_shared):
            _reopen_if_allowed(thread, file)
        if not file.flags & O_PATH:
            thread.call("lseek", file.number, file.position, os.SEEK_SET)


def _reopen_if_allowed(thread: Injector, file: OpenFile) -> None:
    """Give a restored process a private description of an open file, unless it is shared or cannot
    be opened.
    """
    try:
        if not file.is_shared:
            _reopen(thread, file, f"/proc/self/fd/{file.number}")
    except PermissionError:  # The process has given up the rights with which it opened the file.
        if any(lock.family != "POSIX" for lock in file.locks):
            raise


def _reopen(thread: Injector, file: OpenFile, path: str) -> None:
    """Make a process open `path` again under the file's descriptor number."""
    opened = thread.open(path, file.flags & ~os.O_NOFOLLOW)
    thread.call("dup3", opened, file.number, file.flags & os.O_CLOEXEC)
    thread.call("close", opened)


def restore_locks(thread: Injector, files: Iterable[OpenFile]) -> None:
    """Take the locks again. Do this last, since closing any descriptor of a file drops its POSIX locks."""
    for file in files:
        for lock in file.locks:
            thread.call(*lock.build_call(file.number, thread.put))
