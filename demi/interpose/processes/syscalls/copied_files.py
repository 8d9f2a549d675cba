"""Move the descriptors and locks of a real file to the private copy that has just been made of it.

Otherwise a reader would never see what is written to the copy, and a lock would exclude nobody. Memory
mappings stay with the real file, and processes that shared one position get their own.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress

from demi.confinement.shadow import Shadow
from demi.core.errors import EnvironmentFailure
from demi.interpose.processes.kernel.file_identity import inode_numbers
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.open_files import read_state
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.syscalls.basic import node_of
from demi.interpose.processes.syscalls.path_arguments import path_of_descriptor
from demi.linux.constants import AT_FDCWD
from demi.linux.paths import link_target


def copy_descriptor(thread: Thread, fd: int) -> None:
    """Put a private copy behind a descriptor that a call is about to lock or change."""
    view = thread.process.root or node_of(thread).shadow
    if view is None or view.fresh_copies is None:
        return
    with suppress(OSError, EnvironmentFailure):
        view.copy_open_file(path_of_descriptor(thread.process, fd))
    follow_copies(thread, view)


def follow_copies(thread: Thread, view: Shadow, *, truncates: bool = False) -> None:
    """Update all processes with a view, before the call of `thread` changes what it has just copied."""
    if not view.fresh_copies:
        return
    # A file that is about to be removed may have been copied without the content that its readers need.
    paths = [path for path, has_content in view.fresh_copies.items() if has_content or truncates]
    view.fresh_copies.clear()
    copies = {view.locate_original(path): view.locate_copy(path) for path in paths}
    for node in _nodes_with(thread, view):
        for original, copy in copies.items():
            with suppress(OSError):
                inode_numbers(node.synced).note_copy(
                    f"/proc/{thread.process.pid}/root{original}", copy, view.virtual(copy)
                )
    for caller in _callers_with(thread, view):
        if moves := _find_descriptors(caller.process, copies):
            with _making_calls(caller):
                _reopen(caller, moves)


def follow_folder(thread: Thread, view: Shadow, physical: str) -> None:
    """Move working directories into the copy of a folder that is about to be renamed or removed."""
    if view.fresh_copies is None or not os.path.isdir(physical):
        return
    original = view.locate_original(view.virtual(physical))
    if original == os.path.normpath(physical):
        return
    for caller in _callers_with(thread, view):
        current = link_target(f"/proc/{caller.process.pid}/cwd")
        if f"{current}/".startswith(f"{original}/"):
            copy = os.fsencode(view.locate_copy(view.virtual(current)))
            with _making_calls(caller), caller.holding(copy + b"\0") as address:
                caller.tracee.make("chdir", address)


def _nodes_with(thread: Thread, view: Shadow) -> list[ProcessNode]:
    own = node_of(thread)
    return [
        node
        for node in own.network.kernel.hosts
        if node is own or (node.shadow is view and node.up)
    ]


def _callers_with(thread: Thread, view: Shadow) -> Iterator[Thread]:
    """Yield a thread that can make system calls for each process with a view."""
    yield thread
    for node in _nodes_with(thread, view):
        for process in node.processes:
            if process is thread.process or (process.root or node.shadow) is not view:
                continue
            trapped = (
                one for one in process.threads.values() if one.begun and not (one.aside or one.gone)
            )
            if process.ended is None and (caller := next(trapped, None)):
                yield caller


def _find_descriptors(process: Process, copies: Mapping[str, str]) -> dict[int, str]:
    folder = f"/proc/{process.pid}/fd"
    # The real descriptor behind a simulated one only reserves its number.
    real = sorted({*map(int, os.listdir(folder))} - process.files.keys())
    return {fd: copy for fd in real if (copy := copies.get(link_target(f"{folder}/{fd}")))}


@contextmanager
def _making_calls(thread: Thread) -> Iterator[None]:
    """Let a thread make other calls, after which the kernel can still execute its own."""
    was_made = thread.tracee.is_made
    yield
    if not was_made:
        thread.tracee.trap_again()


def _reopen(thread: Thread, moves: Mapping[int, str]) -> None:
    """Open other files under some descriptors, with the same positions, flags and locks."""
    make = thread.tracee.make
    states = {fd: read_state(thread.process.pid, fd) for fd in moves}
    # Duplicates share one position, so each ends up at the number of the last of them.
    for fd in moves:
        make("lseek", fd, fd, os.SEEK_SET)
    groups: dict[int, list[int]] = {}
    for fd in moves:
        last = make("lseek", fd, 0, os.SEEK_CUR)
        groups.setdefault(last if last in moves else fd, []).append(fd)
    for last, group in groups.items():
        state = states[last]
        make("lseek", last, state.position, os.SEEK_SET)
        with thread.holding(os.fsencode(moves[last]) + b"\0") as address:
            opened = make("openat", AT_FDCWD, address, state.flags)
        if opened >= 0:
            make("lseek", opened, state.position, os.SEEK_SET)
            for fd in group:
                make("dup3", opened, fd, states[fd].flags & os.O_CLOEXEC)
            make("close", opened)
    # This comes last, since closing any descriptor of a file drops its POSIX locks.
    with ExitStack() as held:
        for fd, state in states.items():
            for lock in state.locks:
                make(*lock.build_call(fd, lambda data: held.enter_context(thread.holding(data))))
