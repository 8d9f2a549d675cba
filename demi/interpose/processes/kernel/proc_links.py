"""Follow the links in a node's `/proc`, without ever looking at a process that is not the node's."""

from __future__ import annotations

import ctypes
import errno
import os
import re
import struct
from functools import partial
from typing import Any

from demi.interpose.processes.images.root import DEVICES, MACHINE_FILES
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.tracer.c_library import libc
from demi.linux.calls import NUMBERS
from demi.linux.constants import AT_FDCWD, O_PATH, RESOLVE_IN_ROOT, RESOLVE_NO_SYMLINKS
from demi.linux.paths import link_target, resolve_links

PROCESS_FOLDER = re.compile(r"/proc/(\d+)(?=/|$)")
_LINK = re.compile(r"/proc/(self|thread-self|\d+)(?:/task/\d+)?/(cwd|root|exe|fd/(\d+))")
_HOW = struct.Struct("QQQ")  # the flags, mode and `resolve` of `struct open_how`
_HOW_SIZE = ctypes.c_long(_HOW.size)


def find_process(own: Process, name: str) -> Process | None:
    """Return the process that has the folder of this name in the `/proc` of another one."""
    node: Any = own.host
    if not name.isdecimal():
        return own
    if name == "1":
        return node.main or own
    having = (one for one in node.processes for t in one.threads.values() if t.number == int(name))
    return next(having, None)


def proc_link_target(own: Process, path: str) -> str:
    """Return the kernel's path behind a link in `/proc`, or "" if it leads to no file that has a name."""
    found = _LINK.fullmatch(path)
    process = find_process(own, found[1]) if found else None
    if found is None or process is None or (found[3] and int(found[3]) in process.files):
        return ""
    target = link_target(f"/proc/{process.pid}/{found[2]}")
    return (
        with_virtual_id(own, target)
        if target.startswith("/") and not target.endswith(" (deleted)")
        else ""
    )


def with_virtual_id(own: Process, path: str) -> str:
    """Return what a process calls a path that the kernel has reported, which may lie in `/proc`."""
    node: Any = own.host
    for process in node.processes if path.startswith("/proc/") else ():
        if f"{path}/".startswith(f"/proc/{process.pid}/"):
            return path.replace(str(process.pid), str(process.number), 1)
    return path


def open_in_root(process: Process, path: str, flags: int = 0, resolve: int = 0) -> int:
    """Return an `O_PATH` descriptor for an absolute path in a process's mounts, or a negative errno."""
    root = os.open(f"/proc/{process.pid}/root", O_PATH | os.O_CLOEXEC)
    try:
        return _open_at(root, path, flags, resolve | RESOLVE_IN_ROOT)
    finally:
        os.close(root)


def _open_at(folder: int, path: str, flags: int, resolve: int) -> int:
    """Return an `O_PATH` descriptor from `openat2`, which Linux has since 5.6, or a negative errno."""
    how = _HOW.pack(flags | O_PATH | os.O_CLOEXEC, 0, resolve)
    file: int = libc().syscall(NUMBERS["openat2"], folder, os.fsencode(path), how, _HOW_SIZE)
    return file if file >= 0 else -ctypes.get_errno()


def _is_direct(own: Process, path: str, *, follow: bool) -> bool:
    """Return whether an absolute path certainly stays out of `/proc` and passes no link.

    Most paths do, and the kernel can tell that in one call, which follows no link.
    """
    if "/../" in f"{path}/":
        return False
    plain = os.path.normpath(f"/{path.lstrip('/')}")
    if plain.startswith("/proc/"):
        return False
    node: Any = own.host
    physical = plain if node.shadow is None else node.shadow.locate_plain(plain)
    flags = 0 if follow or path.endswith(("/", "/.")) else os.O_NOFOLLOW
    if physical.startswith(node.own):  # Only there can its mounts differ from demi's.
        file = open_in_root(own, physical, flags, RESOLVE_NO_SYMLINKS)
    else:
        file = _open_at(AT_FDCWD, physical, flags, RESOLVE_NO_SYMLINKS)
    if file >= 0:
        os.close(file)
    return file >= 0 or file == -errno.ENOENT


def spell_plainly(own: Process, path: str, *, follow: bool) -> str | None:
    """Return where an absolute path leads if it passes through `/proc/NUMBER`, or else None.

    The kernel would take that number for a process of the host. Raises OSError.
    """
    if _is_direct(own, path, follow=follow):
        return None
    node: Any = own.host
    # A `..` behind one of these does not lead back to `/proc`.
    deeper = {"/proc/net": "self/net", "/proc/thread-self": f"self/task/{own.pid}"}
    names_process = False

    def target_of(candidate: str) -> str:
        nonlocal names_process
        if candidate.startswith("/proc/"):
            names_process |= PROCESS_FOLDER.match(candidate) is not None
            return deeper.get(candidate) or proc_link_target(own, candidate)
        physical = candidate if node.shadow is None else node.shadow.locate_plain(candidate)
        return link_target(f"/proc/{own.pid}/root{physical}")

    plain = resolve_links(path, target_of, follow=follow)
    return plain if names_process or PROCESS_FOLDER.match(plain) else None


def path_on_host(own: Process, physical: str) -> str:
    """Return what a program with private files calls a path that the kernel reports."""
    node: Any = own.host
    if node.shadow is None:
        return physical
    if own.root is not None:
        return path_in_image(own, physical) or physical
    path: str = _name_machine_file(own, physical) or node.name_of(physical)
    shown, real = map(str, node.own[:2])
    mounted = f"/proc/{own.pid}/root{shown}"  # It is absent where mounts are refused, as in Docker.
    if path.startswith(real) and os.path.isdir(mounted) and os.path.samefile(mounted, real):
        return shown + path.removeprefix(real)
    return with_virtual_id(own, path)


def path_in_image(own: Process, physical: str) -> str:
    """Return what a program in an image calls a path that the kernel reports, or "" if it has no name."""
    assert own.root is not None
    if found := own.root.virtual(physical):
        return found
    if physical in ("/", "/proc") or physical.startswith("/proc/") or physical in DEVICES:
        return with_virtual_id(own, physical)
    return _name_machine_file(own, physical)


def _name_machine_file(own: Process, physical: str) -> str:
    """Return the path that a file of `machine_files.py` stands for, or ""."""
    name = physical.partition(f"/{own.host.name}.machine/")[2]
    if name == "proc":
        return "/proc"
    return next((one for one in MACHINE_FILES if one.replace("/", "_") == name), "")


def link_in_image(own: Process, path: str) -> str:
    """Return the virtual target of a link in the `/proc` of an image, or ""."""
    target = proc_link_target(own, path)
    return target and path_in_image(own, target)


def resolve_in_image(
    own: Process, path: str, folder: int = AT_FDCWD, *, follow: bool = True
) -> str:
    """Return the virtual path, without links, that a program in an image means. Raises OSError."""
    assert own.root is not None
    if not path.startswith("/"):
        start = link_target(f"/proc/{own.pid}/" + ("cwd" if folder == AT_FDCWD else f"fd/{folder}"))
        if not (above := path_in_image(own, start)):
            code = errno.ENOTDIR if start else errno.EBADF
            raise OSError(code, os.strerror(code))
        path = f"{above}/{path}"
    found = own.root.resolve(path, follow=follow, in_proc=partial(link_in_image, own))
    link = _LINK.match(found)
    # The kernel must not follow a link for which the image has no path, except to a file of the process.
    is_own_file = link and link[3] and link[0] == found
    if link and not is_own_file and (follow or link[0] != found):
        raise OSError(errno.ENOENT, os.strerror(errno.ENOENT))
    return found
