"""Connect the simulated Unix sockets of processes to their socket files.

A socket file is created with `mknod`, so the kernel handles its permissions, links and renames, and the
inode identifies the simulated socket behind it. `demi/machine/unix.py` implements the sockets. Source:
unix(7).
"""

from __future__ import annotations

import errno
import os
import stat
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from demi.confinement.shadow import Shadow
from demi.interpose.processes.kernel.file_identity import inode_numbers, portable_path
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.proc_links import (
    PROCESS_FOLDER,
    find_process,
    open_in_root,
    resolve_in_image,
    spell_plainly,
)
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.syscalls.basic import node_of
from demi.interpose.processes.syscalls.passing import Parcel
from demi.interpose.processes.syscalls.path_arguments import path_of_descriptor
from demi.interpose.processes.syscalls.proc import NOWHERE
from demi.linux.constants import AT_FDCWD, O_PATH
from demi.linux.traits import Access
from demi.machine.unix import UnixSocket


class NodeUnix(UnixSocket):
    """A simulated Unix socket that wakes the threads waiting for it.

    Attributes:
        owner: The credentials that its peer sees (SO_PEERCRED).
        tells: Whether reads from it include the sender's credentials (SO_PASSCRED).
    """

    __slots__ = ("host", "owner", "tells", "watch")

    def __init__(self, node: ProcessNode, kind: int, owner: bytes) -> None:
        """Create a node's Unix socket of the socket type `kind`, with its owner's credentials."""
        super().__init__(node.unix, kind)
        self.host = node
        self.owner = owner
        self.tells = False
        self.watch: list[Thread] = []

    def changed(self, about: int = 0) -> None:
        """Wake everything that waits for this socket. `about` names the poll bits that have changed."""
        for waiter in [*self.watch]:
            waiter.woken(about)

    def unread(self, with_it: Parcel) -> None:
        """Release the descriptors that came with a message which is discarded unread."""
        with_it.drop()

    def like(self) -> NodeUnix:
        """Create another Unix socket of the same kind, owner and settings."""
        made = NodeUnix(self.host, self.kind, self.owner)
        made.tells = self.tells
        return made


def bind(thread: Thread, pollable: NodeUnix, name: str) -> int:
    """Bind a Unix socket to a path or an abstract name; an empty name is chosen automatically."""
    if name and not name.startswith("\0"):
        made = make(thread, name)
        return pollable.bind(made) if isinstance(made, str) else made
    return pollable.bind(name or f"\0{len(pollable.names):05x}")


def connect(thread: Thread, pollable: NodeUnix, name: str) -> int:
    """Connect a Unix socket to the socket with this name; return 0 or a negative errno."""
    found = find(thread.process, name)
    if found is None:
        return -errno.ENOENT
    pollable.owner = owner_of(thread.process)
    return pollable.connect(found)


class SocketFile(str):
    """The key of a Unix socket that is bound to a file: its device and inode.

    Attributes:
        path: The path as the program gave it.
    """

    __slots__ = ("path",)
    path: str


def owner_of(process: Process) -> bytes:
    """Return a process's virtual id, user and group as a `struct ucred`."""
    return struct.pack("<3I", process.number, *process.owner())


def path_of(name: str) -> str:
    """Return the path or abstract name that a program bound a socket to."""
    return name.path if isinstance(name, SocketFile) else name


def find(process: Process, name: str) -> Any:
    """Return the key for a Unix socket's name, or None if no such file exists."""
    if not name or name.startswith("\0") or isinstance(name, SocketFile):
        return name
    with suppress(OSError), opened_path(process, _plain(process, name, follow=True)) as opened:
        node: Any = process.host
        # The real inode would not do, since a checkpoint may replace the file by a copy.
        path = portable_path(os.readlink(f"/proc/self/fd/{opened}"), node.own[:2])
        file = SocketFile(f"file {inode_numbers(node.synced).number(opened, path)}")
        file.path = name
        return file
    return None


@contextmanager
def opened_path(process: Process, path: str, flags: int = 0) -> Iterator[int]:
    """Yield a descriptor of this process for a path as another process resolves it, with its mounts."""
    if not path.startswith("/"):
        path = f"{os.readlink(f'/proc/{process.pid}/cwd')}/{path}"
    path = _physical(process, path, Access.READ, follow=not flags & os.O_NOFOLLOW)
    file = open_in_root(process, path, flags)
    if file == -errno.ENOSYS:
        file = os.open(f"/proc/{process.pid}/root{path}", flags | O_PATH | os.O_CLOEXEC)
    elif file < 0:
        raise OSError(-file, os.strerror(-file))
    try:
        yield file
    finally:
        os.close(file)


def _plain(process: Process, path: str, *, follow: bool) -> str:
    """Return a socket's path as `copy_on_write.py` would pass it on if it were an argument of the call."""
    if process.root is not None:
        return path
    absolute = os.path.join(path_of_descriptor(process, AT_FDCWD), path)
    return spell_plainly(process, absolute, follow=follow) or path


def _physical(process: Process, path: str, access: Access, *, follow: bool) -> str:
    """Return where a process's path really lies once the node's copy-on-write view is applied, or the
    path unchanged if it is not redirected.
    """
    if (root := process.root) is not None:  # A handler may pass on a path that is physical already.
        return root.locate(
            resolve_in_image(process, root.virtual(path) or path, follow=follow), access
        )
    node: Any = process.host
    if found := PROCESS_FOLDER.match(path):
        named = find_process(process, found[1])
        return f"/proc/{named.pid}{path[found.end() :]}" if named else NOWHERE
    shadow: Shadow | None = node.shadow
    if shadow is None or (access is Access.READ and shadow.is_empty):
        return path
    absolute = os.path.join(path_of_descriptor(process, AT_FDCWD), path)
    return shadow.redirect(absolute, access, follow=follow, pid=process.pid) or path


def make(thread: Thread, path: str) -> SocketFile | int:
    """Create the socket file for a `bind`, and return its key or a negative errno."""
    process = thread.process
    try:
        physical = _physical(
            process, _plain(process, path, follow=False), Access.CREATE, follow=False
        )
    except OSError as error:
        return -errno.EADDRINUSE if error.errno == errno.EEXIST else -(error.errno or errno.ENOENT)
    with thread.holding(os.fsencode(physical) + b"\0") as address:
        result = thread.tracee.make("mknodat", AT_FDCWD, address, stat.S_IFSOCK | 0o777, 0)
    if result < 0:
        return -errno.EADDRINUSE if result == -errno.EEXIST else result
    file = find(process, path)
    assert isinstance(file, SocketFile)
    node = node_of(thread)
    node.unix.pop(file, None)  # Forget the socket of a deleted file with this inode.
    node.changed = True
    return file
