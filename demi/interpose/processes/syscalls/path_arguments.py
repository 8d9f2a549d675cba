"""Read and replace the paths among the arguments of a trapped call."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from demi.interpose.processes.kernel.process import Process, Thread
from demi.linux.calls import CALLS, names_with
from demi.linux.constants import AT_FDCWD, AT_REMOVEDIR, AT_SYMLINK_FOLLOW, AT_SYMLINK_NOFOLLOW
from demi.linux.traits import Access, PathArgument, Trait

_READS_LINK = names_with(Trait.READS_LINK)
TRANSLATES_IDS = {
    *("open", "openat", "creat", "stat", "lstat", "statx", "newfstatat", "inotify_add_watch"),
    *_READS_LINK,
}
"""The calls whose handlers translate the process ids in `/proc` themselves."""


def paths_of(name: str, arguments: Sequence[int]) -> Iterator[PathArgument]:
    """Yield the paths of a call, with what its flags say about them."""
    for path in CALLS[name].paths:
        if name in ("open", "openat"):
            flags = arguments[1 if name == "open" else 2]
            access = _access_of_open(flags)
            yield path._replace(
                access=access, follows=not flags & os.O_NOFOLLOW and access is not Access.CREATE
            )
        elif name == "unlinkat" and arguments[2] & AT_REMOVEDIR:
            yield path._replace(access=Access.REMOVE_FOLDER)
        elif path.flags is not None:
            reverses = AT_SYMLINK_NOFOLLOW if path.follows else AT_SYMLINK_FOLLOW
            yield path._replace(follows=path.follows != bool(arguments[path.flags] & reverses))
        else:
            yield path


def _access_of_open(flags: int) -> Access:
    """Return the kind of access that the flags of `open` ask for."""
    if flags & os.O_CREAT and flags & os.O_EXCL:
        return Access.CREATE
    if flags & os.O_TRUNC:
        return Access.REPLACE
    return Access.CHANGE if flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT) else Access.READ


def path_of_descriptor(process: Process, descriptor: int) -> str:
    """Return the real path of a process's descriptor, or of its working directory for AT_FDCWD."""
    name = "cwd" if descriptor == AT_FDCWD else f"fd/{descriptor}"
    return os.readlink(f"/proc/{process.pid}/{name}")


@contextmanager
def replaced(
    thread: Thread, arguments: Sequence[int], physical: dict[int, str]
) -> Iterator[list[int]]:
    """Within this context, point the trapped call's path arguments to the paths in `physical`, which is
    keyed by argument position. Yield the changed argument list.
    """
    texts = [os.fsencode(path) + b"\0" for path in physical.values()]
    tracee = thread.tracee
    changed = [*arguments]
    with thread.holding(b"".join(texts)) as address:
        for index, position in enumerate(physical):
            changed[position] = address + sum(map(len, texts[:index]))
            tracee.set_argument(position, changed[position])
        try:
            yield changed
        finally:
            for position in physical:
                tracee.set_argument(position, arguments[position])
