"""Answer the calls that open and change files by name.

A program learns about the machine, and can leave its folder, only through paths. The calls that take a
path are therefore trapped, and all other file operations are left to the kernel.
"""

from __future__ import annotations

import errno
import os
import re
import resource
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from demi.confinement.policy import is_inside
from demi.core.exhaustion import make_limit_error
from demi.core.opened_files import note_opened
from demi.interpose.processes.assertions import OUTPUT_PATH
from demi.interpose.processes.kernel.machine_files import (
    RANDOM_DEVICES,
    RandomDevice,
    is_hidden,
    is_jvm_counter_file,
    is_stable,
)
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.languages.bytecode import cached_bytecode
from demi.interpose.processes.programs.mounts import LAYERED
from demi.interpose.processes.programs.start_date import CERTIFICATE_SUFFIXES, opened_certificates
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.syscalls.file_status import forget_inodes
from demi.interpose.processes.syscalls.mapped_code import hide
from demi.interpose.processes.syscalls.numbers import give, trap_writes
from demi.interpose.processes.syscalls.pipes import fifo, has_fifos, keep_fifo, open_fifo
from demi.interpose.processes.syscalls.proc import NOWHERE, list_processes, translate
from demi.interpose.processes.syscalls.refusals import refuse
from demi.interpose.processes.syscalls.socket_tables import TCP_TABLES, write_tcp_table
from demi.interpose.processes.syscalls.unix import find, opened_path
from demi.interpose.processes.tracer.ptrace import limit
from demi.interpose.processes.tracer.seccomp import FIRST_FD, MORE_FILES, MOST_FILES
from demi.linux.calls import CALLS, NAMES, names_with
from demi.linux.constants import (
    AT_FDCWD,
    CLOCK_REALTIME,
    F_DUPFD,
    F_DUPFD_CLOEXEC,
    MAP_ANONYMOUS,
    O_CREAT,
    O_DSYNC,
    O_PATH,
    O_RDWR,
    O_WRONLY,
)
from demi.linux.traits import Trait

_WRITES = O_WRONLY | O_RDWR | O_CREAT
_STREAMS = {"/dev/stdin": 0, "/dev/stdout": 1, "/dev/stderr": 2}
_DESCRIPTOR = re.compile(r"/(?:dev|proc/self)/fd/(\d+)$")
_DESCRIPTOR_OF_FIRST = re.compile(r"/proc/1/fd/(\d+)$")
_KAFKA_JAR = re.compile(r"kafka-clients[^/]*\.jar$")
_MAPS = re.compile(r"/proc/(self|thread-self|\d+)(/task/\d+)?/maps")
_SPARE = 32  # descriptors left free for `dup` and other calls that are not trapped
_CLOCK = "/sys/class/rtc/"


def openat(thread: Thread, folder: int, path: int, flags: int, *_: int) -> int | None:
    """Answer `openat`, substituting simulated system files."""
    return _open(thread, folder, path, flags, 1)


def open_file(thread: Thread, path: int, flags: int, *_: int) -> int | None:
    """Answer `open`, substituting simulated system files."""
    return _open(thread, AT_FDCWD, path, flags, 0)


def creat(thread: Thread, path: int, *_: int) -> int | None:
    """Emulate the `creat` system call for a traced thread."""
    return _open(thread, AT_FDCWD, path, _WRITES, 0)


def _open(thread: Thread, folder: int, path: int, flags: int, position: int) -> int | None:
    """Open a path, or the simulated device, named pipe or substitute file that replaces it.

    `position` is that of the path among the arguments.
    """
    process = thread.process
    node = node_of(thread)
    given = process.text(path)
    if given not in node.opened and not (node.busy_since and _is_new(thread, folder, given)):
        node.opened.add(given)
        if given.startswith("/") and process.root is None:
            note_opened(given.rstrip("/"))
    asked = _resolve_path(node, process, given)
    # A container has no terminal either, and every bash asks for one.
    if asked == "/dev/tty" and process.root is None:
        node.lacks["a terminal"] = None
    elif asked == "/dev/ptmx":  # A read from it would block in the kernel, out of sight.
        return refuse(thread, "a pseudo-terminal", errno.ENOENT)
    stream = _STREAMS.get(asked)
    if stream is None and (named := _DESCRIPTOR.match(asked)):
        stream = int(named[1])
    if has_fifos(node):
        pipe = fifo(node, find(process, _absolute_path(process, folder, asked)))
        if pipe is not None:
            return open_fifo(thread, pipe, flags)
    owner = process
    if (of_first := _DESCRIPTOR_OF_FIRST.match(given)) and asked != given:  # where containers log
        owner = node.main or process
        stream = int(of_first[1])
    if stream in owner.files:
        opened = owner.files[stream]
        opened.links += 1
        return give(thread, opened, flags)
    if (of_machine := _open_machine_file(thread, asked, flags, position)) is not None:
        return of_machine
    strays = _find_strays(thread, [(folder, asked)], opens=True) if flags & _WRITES else []
    _learn_from_file(thread, folder, asked)
    other = _find_substitute(node, process, asked, flags) or (asked if asked != given else None)
    if asked.startswith(_CLOCK) or (
        other is None and asked.startswith("/proc/") and not is_stable(asked)
    ):
        node.tells[asked] = None
    process.opens -= 1
    if other is None:
        return _open_real_file(thread, flags, strays)
    return _open_instead(thread, position, other)


def _is_new(thread: Thread, folder: int, path: str) -> bool:
    """Return whether a file did not exist when its node got busy. A loop can name any number of those."""
    process = thread.process
    with suppress(OSError), opened_path(process, _absolute_path(process, folder, path)) as file:
        return os.fstat(file).st_ctime_ns > node_of(thread).busy_since
    return True


def _open_real_file(thread: Thread, flags: int, strays: Sequence[str]) -> int:
    """Let the kernel open the path that a thread has named; see `_find_strays` for `strays`."""
    process = thread.process
    node = node_of(thread)
    full = process.opens < 0 and _is_out_of_descriptors(process)
    is_synced = flags & O_DSYNC == O_DSYNC
    if not (is_synced or full or strays):
        return PASS
    result = _open_above_limit(thread, flags) if full else thread.tracee.perform()
    if result >= 0:
        node.strays.update(dict.fromkeys(strays))
        if is_synced:
            trap_writes(thread, result)
    return result


def _open_instead(thread: Thread, position: int, other: str) -> int:
    """Make a thread's call with another path in place of the argument at `position`."""
    tracee = thread.tracee
    kept = tracee.argument(position)
    with thread.holding(other.encode() + b"\0") as address:
        tracee.set_argument(position, address)
        result = tracee.perform()
    tracee.set_argument(position, kept)
    return result


def _open_machine_file(thread: Thread, path: str, flags: int, position: int) -> int | None:
    """Open a simulated device, or refuse a hidden file of the host. Return None for any other path."""
    node = node_of(thread)
    if path == OUTPUT_PATH and node.assertions is not None:
        output = node.assertions.create_file(node.name, node.room("assertions-"))
        return _open_instead(thread, position, output)
    if path in TCP_TABLES:
        return _open_instead(thread, position, write_tcp_table(node, path))
    if path in RANDOM_DEVICES:
        return give(thread, OpenFileDescription(RandomDevice(node), flags & os.O_ACCMODE), flags)
    return -errno.ENOENT if is_hidden(path) and node.substitute(path) is None else None


def _resolve_path(node: ProcessNode, process: Process, path: str) -> str:
    """Translate a program's path to the real one: virtual ids in `/proc`, and no cgroup pressure files."""
    if path.startswith("/proc/"):
        return translate(node, process, path)
    return NOWHERE if path.endswith(".pressure") and path.startswith("/sys/") else path


def _is_out_of_descriptors(process: Process) -> bool:
    """Return whether a process has used nearly all descriptor numbers below the simulated ones."""
    process.opens = max(0, FIRST_FD - _SPARE - len(os.listdir(f"/proc/{process.pid}/fd")))
    return not process.opens


def _open_above_limit(thread: Thread, flags: int) -> int:
    """Execute an `open`, moving the file above the simulated descriptors if none is free below them."""
    tracee = thread.tracee
    pid = thread.process.pid
    result = tracee.perform()
    if result != -errno.EMFILE:
        return result
    kept = limit(pid, resource.RLIMIT_NOFILE)
    limit(pid, resource.RLIMIT_NOFILE, (min(MOST_FILES, kept[1]), kept[1]))
    opened = tracee.make(NAMES[tracee.number], *tracee.arguments())
    if opened >= 0:
        copy = F_DUPFD_CLOEXEC if flags & os.O_CLOEXEC else F_DUPFD
        result = tracee.make("fcntl", opened, copy, MORE_FILES)
        tracee.make("close", opened)
    limit(pid, resource.RLIMIT_NOFILE, kept)
    lacks_numbers = result < 0 if opened >= 0 else opened == -errno.EMFILE
    if lacks_numbers and kept[1] < MOST_FILES:
        raise make_limit_error(node_of(thread).name, f"the hard limit of `ulimit -n` is {kept[1]}")
    return result if opened >= 0 else opened


def _find_substitute(node: ProcessNode, process: Process, asked: str, flags: int) -> str | None:
    """Return the path to open in place of `asked`, or None to open that path itself."""
    if not flags & (_WRITES | O_PATH):
        if asked.rstrip("/") == "/proc":
            return list_processes(node)
        if asked.endswith(".pyc") and not process.root:
            return cached_bytecode(node, process, asked)
        if listed := node.listed.get(asked.rstrip("/")):
            return listed
        if _MAPS.fullmatch(asked) and (maps := _without_private_paths(node, process, asked)):
            return maps
    return node.substitute(asked) or (asked if asked.startswith("/proc/self") else None)


def _without_private_paths(node: ProcessNode, process: Process, maps: str) -> str | None:
    """Return a file in place of `/proc/PID/maps`, if that names a private copy."""
    if node.shadow is None or node.shadow.is_empty:
        return None
    owner = maps.split("/")[2]
    root = os.fsencode(node.shadow.locate_copy("/"))
    lines = Path(f"/proc/{owner if owner.isdecimal() else process.pid}/maps").read_bytes()
    if root not in lines:
        return None
    place = Path(node.room("maps"))
    place.unlink(missing_ok=True)  # Another process may still be reading its own.
    place.write_bytes(lines.replace(root, b""))
    return str(place)


def _absolute_path(process: Process, folder: int, path: str) -> str:
    """Return the absolute form of a path that is relative to a folder descriptor."""
    return path if path.startswith("/") else f"{_folder_path(process, number(folder))}/{path}"


def _find_strays(
    thread: Thread, changed: Sequence[tuple[int, str]], *, opens: bool = False
) -> list[str]:
    """Note that a call is about to change files, given as (folder descriptor, path). Return the paths
    outside the run's folder, which the caller adds to the node's `strays` if the call succeeds.
    """
    process = thread.process
    node = node_of(thread)
    found = []
    node.changed = True
    for folder, given in changed:
        path = given
        if not given.startswith("/"):
            beside = _folder_path(process, number(folder))
            path = os.path.normpath(f"{beside}/{given}") if beside else ""
        is_real = node.shadow is None or node.shadow.lets_through(path)
        if is_real and path.startswith("/") and not f"{path}/".startswith(node.own):
            found.append(path)
        elif node.notes_copies:
            name = node.name_of(path)
            if name != path and not any(is_inside(name, folder) for folder in LAYERED):
                node.copies[os.path.dirname(name)] = None
        node.changed_folders.add(os.path.dirname(path))
        node.find_disk(path).note_change()
        if opens:
            node.written_folders.add(os.path.dirname(path))
        if node.containers:
            node.containers.note_change(thread.server or node.name, path)
    return found


def _learn_from_file(thread: Thread, folder: int, path: str) -> None:
    """Read the certificates, or the schemas of Kafka's messages, in a file that a program opens."""
    process = thread.process
    node = node_of(thread)
    if path.endswith(CERTIFICATE_SUFFIXES):
        _note_certificates(thread, _absolute_path(process, folder, path))
    elif jar := _KAFKA_JAR.search(path):
        with suppress(OSError), opened_path(process, _absolute_path(process, folder, path)) as file:
            node.network.note_kafka_jar(jar[0], f"/proc/self/fd/{file}")


def _note_certificates(thread: Thread, path: str) -> None:
    """Remember when the certificates in a file that a program opens are valid."""
    node = node_of(thread)
    root = f"/proc/{thread.process.pid}/root"
    now = node.offset(CLOCK_REALTIME) + node.time.now
    node.certificates |= opened_certificates(path, root, node.start_date, now // 10**9)


def _folder_path(process: Process, folder: int) -> str:
    """Return the path of a folder descriptor or of the working directory, or "" if it has none."""
    try:
        return os.readlink(
            f"/proc/{process.pid}/" + ("cwd" if folder == AT_FDCWD else f"fd/{folder}")
        )
    except OSError:
        return ""


def _make_change_handler(name: str) -> Handler:
    """Return the handler for a call that changes files by name."""
    paths = CALLS[name].paths
    if name in ("link", "linkat"):  # The file that gets another name stays as it is.
        paths = paths[1:]
    named = [(path.folder, path.argument) for path in paths if path.argument is not None]

    def change(thread: Thread, *arguments: int) -> int:
        """Let the kernel make the call, and record the paths outside the run that it has changed."""
        node = node_of(thread)
        text = thread.process.text
        changed = [
            (AT_FDCWD if folder is None else arguments[folder], text(arguments[path]))
            for folder, path in named
        ]
        names = (node.name_of(name) if node.notes_copies else name for _, name in changed)
        if any(map(is_jvm_counter_file, names)):
            return -errno.EACCES
        strays = _find_strays(thread, changed)
        forget_inodes()
        if not strays:
            return PASS
        result = thread.tracee.perform()
        if result >= 0:
            node.strays.update(dict.fromkeys(strays))
        return result

    return change


def mknodat(thread: Thread, folder: int, path: int, mode: int, *_: int) -> int:
    """Answer `mknodat` through the kernel, remembering any named pipe that it creates."""
    if not stat.S_ISFIFO(mode):
        return PASS
    result = thread.tracee.perform()
    process = thread.process
    if not result:
        name = find(process, _absolute_path(process, folder, process.text(path)))
        if name is not None:
            keep_fifo(node_of(thread), name)
    return result


def mknod(thread: Thread, path: int, mode: int, *_: int) -> int:
    """Answer `mknod`; see `mknodat`."""
    return mknodat(thread, AT_FDCWD, path, mode)


def mmap(
    thread: Thread, address: int, size: int, rights: int, flags: int, fd: int, offset: int
) -> int:
    """Execute an executable `mmap`, then patch the random-number instructions in the mapped code."""
    if flags & MAP_ANONYMOUS:
        return PASS
    result = thread.tracee.perform()
    if result > 0:
        path = f"/proc/{thread.process.pid}/fd/{number(fd)}"
        hide(thread.process, path, result, offset, size)
        if (debugger := node_of(thread).debugger) is not None:
            debugger.mapped_code(thread.process, range(result, result + size))
    return result


HANDLERS: dict[str, Handler] = {
    "open": open_file,
    "openat": openat,
    "creat": creat,
    "mmap": mmap,
    "mknod": mknod,
    "mknodat": mknodat,
    **{name: _make_change_handler(name) for name in names_with(Trait.CHANGES_PATH)},
}
