"""Run a command on the real kernel, in namespaces that keep it from changing or reaching anything.

All mounts are read-only, except for a scratch folder and an overlay on the project. The command has a
loopback interface of its own, sees no other process, and cannot open Unix sockets, since those of the
machine's servers are files. If any of this cannot be set up, the command is not started.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from demi.confinement import landlock, seccomp
from demi.confinement.syscalls import syscall
from demi.linux.calls import NUMBERS
from demi.linux.constants import (
    AT_FDCWD,
    AT_RECURSIVE,
    CLONE_NEWIPC,
    CLONE_NEWNET,
    CLONE_NEWNS,
    CLONE_NEWPID,
    CLONE_NEWUSER,
    CLONE_NEWUTS,
    IFF_UP,
    MOUNT_ATTR_RDONLY,
    MS_BIND,
    MS_PRIVATE,
    PR_SET_NO_NEW_PRIVS,
    PR_SET_PDEATHSIG,
    SIOCSIFFLAGS,
)

# CLONE_NEWUSER, CLONE_NEWNS, CLONE_NEWNET, CLONE_NEWPID, CLONE_NEWIPC and CLONE_NEWUTS
_NAMESPACES = (
    CLONE_NEWUSER | CLONE_NEWNS | CLONE_NEWNET | CLONE_NEWPID | CLONE_NEWIPC | CLONE_NEWUTS
)
_STARTED = "started"


def run_apart(
    words: Sequence[str],
    folder: str,
    environment: Mapping[str, str],
    *,
    project: str,
    scratch: Path,
    seconds: float,
) -> int | None:
    """Run a command, and return its exit code, or None if it could not start or has not ended in time.

    Its output goes to the file `output` in `scratch`, which is also its temporary folder.
    """
    variables = [f"{name}={value}" for name, value in environment.items()]
    (scratch / "environment").write_bytes(b"\0".join(map(os.fsencode, variables)))
    launcher = [sys.executable, "-m", __name__, project, str(scratch), folder, *words]
    with (scratch / "output").open("wb") as output, suppress(subprocess.TimeoutExpired):
        done = subprocess.run(
            launcher,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            timeout=seconds,
            start_new_session=True,
            check=False,
        )
        return done.returncode if (scratch / _STARTED).exists() else None
    return None


def call_libc(name: str, *arguments: object) -> None:
    """Call a function of the C library. Raises OSError."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        code = ctypes.get_errno()
        raise OSError(code, f"{name}: {os.strerror(code)}")


def mount(kind: str, target: str, source: str = "none", flags: int = 0, options: str = "") -> None:
    names = map(os.fsencode, (source, target, kind))
    call_libc("mount", *names, ctypes.c_ulong(flags), os.fsencode(options))


def _set_attributes(path: str, flags: int, added: int, removed: int, propagation: int = 0) -> None:
    attributes = struct.pack("4Q", added, removed, propagation, 0)
    numbers = map(ctypes.c_long, (NUMBERS["mount_setattr"], AT_FDCWD))
    size = ctypes.c_size_t(len(attributes))
    call_libc("syscall", *numbers, os.fsencode(path), ctypes.c_long(flags), attributes, size)


def enter_user_namespace(others: int) -> None:
    """Leave the machine's user namespace and some others, as the same user. Raises OSError."""
    ids = {"uid_map": os.geteuid(), "gid_map": os.getegid()}
    call_libc("unshare", CLONE_NEWUSER | others)
    Path("/proc/self/setgroups").write_text("deny", "ascii")
    for name, own in ids.items():
        Path("/proc/self", name).write_text(f"{own} {own} 1", "ascii")


def _enter_namespaces() -> None:
    enter_user_namespace(_NAMESPACES)
    with socket.socket() as handle:
        fcntl.ioctl(handle, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def _protect_files(project: str, scratch: str) -> list[str]:
    """Make all mounts read-only, add private ones, and return the folders of those."""
    _set_attributes("/", AT_RECURSIVE, MOUNT_ATTR_RDONLY, 0, MS_PRIVATE)
    kept = os.open(scratch, os.O_RDONLY | os.O_CLOEXEC)
    layers = f"{scratch}/layers"
    mount("tmpfs", layers)
    for name in ("upper", "work"):
        os.mkdir(f"{layers}/{name}")
    writable = [scratch, landlock.SHARED_MEMORY]
    # A project with mounts below it, or with a comma or colon in its path, stays read-only.
    with suppress(OSError):
        options = f"lowerdir={project},upperdir={layers}/upper,workdir={layers}/work,userxattr"
        if not set(project) & set(",:\\"):
            mount("overlay", project, options=options)
            writable.append(project)
    mount("", scratch, f"/proc/self/fd/{kept}", MS_BIND)
    _set_attributes(scratch, 0, 0, MOUNT_ATTR_RDONLY)
    mount("tmpfs", landlock.SHARED_MEMORY)
    with suppress(OSError):  # A container may forbid it.
        mount("proc", "/proc")
    return writable


def _restrict(writable: Sequence[str]) -> None:
    """Forbid further mounts, writes to devices, and sockets other than those of the private network."""
    syscall("prctl", PR_SET_NO_NEW_PRIVS, 1)
    ruleset = landlock.Ruleset(landlock.abi_version())
    ruleset.allow([*writable, *landlock.DEVICES])
    ruleset.enforce()
    seccomp.install([*seccomp.private_network_rules()], supervised=False)


def _wait_for(child: int) -> int:
    """Reap children until one has ended, and return its exit code."""
    while (ended := os.wait())[0] != child:
        pass
    return os.waitstatus_to_exitcode(ended[1])


def _main(project: str, scratch: str, folder: str, *words: str) -> int:
    syscall("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
    variables = Path(scratch, "environment").read_bytes().split(b"\0")
    environment = dict(os.fsdecode(one).partition("=")[::2] for one in variables if one)
    os.mkdir(f"{scratch}/layers")
    _enter_namespaces()
    if first := os.fork():
        return _wait_for(first)
    # This is process 1 of the namespace. When it ends, the kernel ends all others.
    syscall("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
    _restrict(_protect_files(project, scratch))
    if command := os.fork():
        return _wait_for(command)
    os.chdir(folder)
    Path(scratch, _STARTED).touch()
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.execve(words[0], words, {**environment, "TMPDIR": scratch})


if __name__ == "__main__":
    try:
        sys.exit(_main(*sys.argv[1:]))
    except OSError as error:
        sys.exit(f"demi: {error}")
