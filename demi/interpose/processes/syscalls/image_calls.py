"""Answer the calls of a program in an image that name a file. No path reaches the kernel as it was given."""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from demi.interpose.processes.assertions import OUTPUT_PATH
from demi.interpose.processes.images.root import DEVICES, MACHINE_FILES
from demi.interpose.processes.kernel.proc_links import (
    find_process,
    path_in_image,
    path_on_host,
    resolve_in_image,
)
from demi.interpose.processes.kernel.process import Process, Thread, mapped
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.syscalls.copied_files import (
    copy_descriptor,
    follow_copies,
    follow_folder,
)
from demi.interpose.processes.syscalls.file_status import with_real_ids
from demi.interpose.processes.syscalls.path_arguments import (
    TRANSLATES_IDS,
    path_of_descriptor,
    paths_of,
    replaced,
)
from demi.linux.calls import CALLS
from demi.linux.constants import AT_FDCWD, O_PATH
from demi.linux.traits import Access, PathArgument, Trait

_OPENS = "open", "openat", "creat"
_ONLY_OPENED = "/dev/tty", "/dev/ptmx", OUTPUT_PATH
_OF_PROCESS = re.compile(r"/proc/(self|thread-self|\d+)(?:/task/\d+)?/(.*)")
_DESCRIPTOR = re.compile(r"/proc/.*/fd/\d+")


class _NoEffect(Exception):
    """The call succeeds without doing anything."""


def answer(thread: Thread, name: str, handler: Handler, arguments: Sequence[int]) -> int | None:
    """Answer a call with the physical paths for its virtual ones."""
    process = thread.process
    physical = dict[int, str]()
    root = process.root
    assert root is not None
    try:
        for path in paths_of(name, arguments):
            if found := _locate_argument(thread, name, path, arguments):
                physical[path.argument or 0] = found
                follow_copies(thread, root, truncates=name in _OPENS)
                if path.access in (Access.MOVE, Access.REMOVE_FOLDER):
                    follow_folder(thread, root, found)
        if len(physical) > 1:
            root.check_same_mount(map(root.virtual, physical.values()))
    except _NoEffect:
        return 0
    except OSError as error:
        return -(error.errno or errno.ENOENT)
    if not physical:
        return handler(thread, *arguments)
    with replaced(thread, arguments, physical) as changed:
        result = handler(thread, *changed)
        result = thread.tracee.perform() if result == PASS else result
        if result == -errno.EACCES and not process.owner()[0]:
            with _granting_access(process, physical.values()):
                return thread.tracee.make(name, *changed)
        return result


def read_text(process: Process, address: int) -> str:
    """Read an argument of a call, or raise the kernel's error for a bad address."""
    try:
        return process.text(address) if address else ""
    except OSError, OverflowError:
        raise OSError(errno.EFAULT, os.strerror(errno.EFAULT)) from None


def _locate_argument(
    thread: Thread, name: str, path: PathArgument, arguments: Sequence[int]
) -> str:
    """Return the physical path for an argument, or "" if the call concerns a descriptor."""
    process = thread.process
    root = thread.process.root
    assert root is not None
    text = "" if path.argument is None else read_text(process, arguments[path.argument])
    folder = AT_FDCWD if path.folder is None else number(arguments[path.folder])
    is_pretended = "chown" in name or (
        name.endswith("setxattr") and read_text(process, arguments[1]).startswith("security.")
    )
    if folder != AT_FDCWD and not (text.startswith("/")):
        _check_start(process, folder, needs_folder=bool(text))
    if not text:
        if path.access is not Access.CHANGE or path.folder is None or name in _OPENS:
            return ""
        root.check_writable(root.virtual(path_of_descriptor(process, folder)))
        if not is_pretended:
            copy_descriptor(thread, folder)
        opened = path_of_descriptor(process, folder)
        if not is_pretended and root.is_writable(opened):
            return ""
        if name == "fchmod" and opened.startswith(root.image):
            os.chmod(
                root.locate(root.resolve(root.virtual(opened)), path.access), arguments[1] & 0o1777
            )
        raise _NoEffect
    # A final slash follows a link, unless the call makes or removes that name.
    is_named = path.access not in (Access.READ, Access.CHANGE) and not path.follows
    virtual = resolve_in_image(
        process, (is_named and text.rstrip("/")) or text, folder, follow=path.follows
    )
    if "access" in name and arguments[(path.argument or 0) + 1] & os.W_OK:
        root.check_writable(virtual)
    elif path.access is not Access.READ:
        root.check_change(virtual, path.access, removes=is_named and name not in _OPENS)
    if is_pretended:
        os.lstat(locate(thread, name, virtual, Access.READ))
        raise _NoEffect
    ending = "/" if text.endswith(("/", "/.")) and not (is_named and name not in _OPENS) else ""
    return locate(thread, name, virtual, path.access) + ending


def _check_start(process: Process, fd: int, *, needs_folder: bool) -> None:
    """Raise the kernel's error if a call cannot start from a descriptor."""
    link = f"/proc/{process.pid}/fd/{fd}"
    if fd in process.files or os.path.isdir(link):
        return
    if not os.path.lexists(link):
        raise OSError(errno.EBADF, link)
    if needs_folder:
        raise OSError(errno.ENOTDIR, link)


def locate(thread: Thread, name: str, virtual: str, access: Access) -> str:
    """Return what the handler of a call gets for a resolved path. Raises OSError."""
    node = node_of(thread)
    root = thread.process.root
    assert root is not None
    is_open = name in _OPENS
    if virtual in DEVICES or f"{virtual}/".startswith("/proc/"):
        if Trait.METADATA in CALLS[name].traits and access is not Access.READ:
            raise _NoEffect
        is_stream = virtual in DEVICES or _DESCRIPTOR.fullmatch(virtual)
        if access is not Access.READ and not (is_open and is_stream):
            raise OSError(errno.EEXIST if access is Access.CREATE else errno.EROFS, virtual)
        virtual = _without_host(thread, virtual)
        return virtual if name in TRANSLATES_IDS else with_real_ids(thread, virtual)
    if is_open and virtual in _ONLY_OPENED:
        return virtual
    is_generated = (virtual in MACHINE_FILES and virtual not in root.given) or virtual.startswith(
        "/sys/"
    )
    if is_generated and (generated := node.substitute(virtual)):
        if not (is_open or access is Access.READ or Trait.METADATA in CALLS[name].traits):
            raise OSError(errno.EBUSY, virtual)  # In a container, it is a mount point.
        return generated
    node.changed |= access is not Access.READ
    return root.locate(virtual, access)


def _without_host(thread: Thread, virtual: str) -> str:
    """Replace a file of a process in `/proc` that would name the paths of the host."""
    found = _OF_PROCESS.fullmatch(virtual)
    own = thread.process
    if found is None or (process := find_process(own, found[1])) is None:
        return virtual
    if found[2] in ("mountinfo", "mounts", "cgroup", "smaps"):
        return f"/proc/self/{found[2]}"
    if found[2].startswith(("map_files", "numa_maps", "mountstats")):
        raise OSError(errno.ENOENT, virtual)
    if found[2] != "maps":
        return virtual
    lines = [
        f"{part.first:08x}-{part.last:08x} {part.rights} {part.offset:08x} 08:01 {min(part.inode, 1)}"
        f" {path_in_image(own, part.path) if part.inode else part.path}\n"
        for part in mapped(process.pid)
    ]
    place = Path(node_of(thread).room("maps"))
    place.unlink(missing_ok=True)  # Another process may still be reading its own.
    place.write_bytes(os.fsencode("".join(lines)))
    return str(place)


def _granting_access(process: Process, paths: Iterable[str]) -> ExitStack:
    """Let the real user do to some private files, within a context, what root could."""
    assert process.root is not None
    undo = ExitStack()
    for path in (one for named in paths for one in (os.path.dirname(named.rstrip("/")), named)):
        with suppress(OSError):
            if process.root.is_writable(path) and not stat.S_ISLNK(mode := os.lstat(path).st_mode):
                undo.callback(os.close, file := os.open(path, O_PATH))  # The call may move it.
                os.chmod(path, mode | (0o700 if stat.S_ISDIR(mode) else 0o600))
                undo.callback(os.chmod, f"/proc/self/fd/{file}", mode)
    return undo


def getcwd(thread: Thread, address: int, size: int, *_: int) -> int:
    """Answer `getcwd`, in an image or with private files."""
    process = thread.process
    physical = path_of_descriptor(process, AT_FDCWD)
    path = path_in_image(process, physical) if process.root else path_on_host(process, physical)
    if path == physical and process.root is None:
        return PASS
    if not path or path.endswith(" (deleted)"):
        return -errno.ENOENT
    if len(text := os.fsencode(path) + b"\0") > size:
        return -errno.ERANGE
    thread.process.write(address, text)
    return len(text)


def chroot(thread: Thread, path: int, *_: int) -> int:
    """Allow only `chroot("/")`, with which some entrypoints change their user."""
    with suppress(OSError):
        if resolve_in_image(thread.process, read_text(thread.process, path)) == "/":
            return 0
    node_of(thread).lacks["chroot"] = None
    return -errno.EPERM


HANDLERS: dict[str, Handler] = {"getcwd": getcwd, "chroot": chroot}
