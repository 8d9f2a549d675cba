"""Give the programs of an application a copy-on-write view of all files outside their run.

Each system call that names a file is looked up in the node's `Shadow`, and gets another path if that
file has been changed or is about to be. Landlock backs this up where the kernel has it: a write that is
not redirected fails.

Most of these calls stop for the tracer anyway. The others are stopped by a second filter and passed on
without being counted, so that threads take the same turns with and without a shadow.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from dataclasses import replace

from demi.confinement import seccomp
from demi.confinement.shadow import Shadow, is_device
from demi.interpose.processes.kernel.file_identity import portable_path
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.proc_links import spell_plainly, with_virtual_id
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.programs.launch import Command
from demi.interpose.processes.syscalls import image_calls, image_exec, image_users
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.syscalls.file_status import read_link, with_real_ids
from demi.interpose.processes.syscalls.path_arguments import (
    TRANSLATES_IDS,
    path_of_descriptor,
    paths_of,
    replaced,
)
from demi.linux.calls import CALLS, NAMES, NUMBERS, names_with, numbers_of
from demi.linux.constants import (
    AT_FDCWD,
    SECCOMP_RET_TRACE,
)
from demi.linux.traits import Access, Trait

_READS_LINK, _CHANGES_RIGHTS = names_with(Trait.READS_LINK), names_with(Trait.CHANGES_RIGHTS)
_WITH_PATHS = frozenset(NUMBERS[name] for name in names_with(Trait.IN_KERNEL) if CALLS[name].paths)
_IN_IMAGES: dict[str, Handler] = {**image_users.HANDLERS, **image_calls.HANDLERS}
UNCOUNTED = _WITH_PATHS | numbers_of(*_IN_IMAGES)
"""The calls that stop without counting toward a turn; most of them only with a shadow."""


def confined(command: Command, run_folder: str) -> Command:
    """Return a copy of a command that may write only inside `run_folder`, with an extra seccomp filter
    that traps the path-taking calls which would otherwise go straight to the kernel.
    """
    return replace(with_trapped_paths(command), writable=run_folder)


def with_trapped_paths(command: Command) -> Command:
    """Return a copy of a command that stops at every call with a path."""
    return replace(command, second_filter=seccomp.compile_uniform(_WITH_PATHS, SECCOMP_RET_TRACE))


def with_traps_of_images(command: Command) -> Command:
    """Return a copy of a command that also stops at the calls which are simulated in an image."""
    return replace(command, second_filter=seccomp.compile_uniform(UNCOUNTED, SECCOMP_RET_TRACE))


def with_copy_on_write(name: str, handler: Handler) -> Handler:
    """Wrap the handler of the system call `name` so that its path arguments are redirected to the node's
    copy-on-write view of the host's files. A handler of a call without paths is returned unchanged.
    """
    if not CALLS[name].paths:
        return handler

    def redirected(thread: Thread, *arguments: int) -> int | None:
        """Answer the call, redirecting its paths to the node's copy-on-write view if it has one."""
        return _answer(thread, name, handler, arguments)

    return redirected


def pass_uncounted(thread: Thread) -> int:
    """Execute a trapped path-taking call that does not count toward the thread's time slice, redirecting
    its paths for copy-on-write. Return the wait status of the thread's next stop.
    """
    tracee = thread.tracee
    name, arguments = NAMES[tracee.number], tracee.arguments()
    is_simulated = name in _CHANGES_RIGHTS and number(arguments[0]) in thread.process.files
    if is_simulated and not node_of(thread).legacy.changes_rights_of_placeholders:
        return tracee.answer(0)
    handler: Handler = read_link if name in _READS_LINK else _pass
    result = _answer(thread, name, handler, arguments)
    assert result is not None
    return tracee.go_on() if result == PASS else tracee.answer(result)


def _pass(thread: Thread, *_: int) -> int:
    """Let the kernel execute the call unchanged."""
    return PASS


def _answer(thread: Thread, name: str, handler: Handler, arguments: Sequence[int]) -> int | None:
    """Answer a call with the paths that its own ones stand for."""
    node = node_of(thread)
    if (
        node.containers
        and name.startswith("execve")
        and image_exec.concerns_image(thread, arguments)
    ):
        return image_exec.execute(thread, name, handler, arguments)
    if thread.process.root is not None:
        if name in _IN_IMAGES:
            return _IN_IMAGES[name](thread, *arguments)
        return image_calls.answer(thread, name, handler, arguments)
    is_old = node.legacy.shows_hosts_init
    if is_old and name == "execveat":
        return handler(thread, *arguments)
    try:
        plain = {} if is_old else _through_process_folders(thread, name, arguments)
    except OSError as error:
        return -(error.errno or errno.ENOENT)
    if node.shadow is not None:
        return _answer_redirected(thread, node.shadow, name, handler, arguments, plain)
    return _answer_with(thread, name, handler, arguments, plain)


def _through_process_folders(thread: Thread, name: str, arguments: Sequence[int]) -> dict[int, str]:
    """Return the replacements, by position, for those paths of a call that pass through `/proc/NUMBER`."""
    process, found = thread.process, dict[int, str]()
    for path in paths_of(name, arguments):
        if path.argument is None or not arguments[path.argument]:
            continue
        try:
            whole = text = process.text(arguments[path.argument])
            if text and not text.startswith("/"):
                folder = AT_FDCWD if path.folder is None else number(arguments[path.folder])
                whole = f"{with_virtual_id(process, path_of_descriptor(process, folder))}/{text}"
        except (OSError, OverflowError):  # The call gets its usual error.
            continue
        if whole.startswith("/") and (plain := spell_plainly(process, whole, follow=path.follows)):
            found[path.argument] = plain if name in TRANSLATES_IDS else with_real_ids(thread, plain)
    return found


def _answer_redirected(
    thread: Thread,
    shadow: Shadow,
    name: str,
    handler: Handler,
    arguments: Sequence[int],
    plain: dict[int, str],
) -> int | None:
    """Answer a system call after replacing its paths with their physical ones in the shadow."""
    process, physical = thread.process, {**plain}
    changed_files: dict[int, str] = {}
    for path in paths_of(name, arguments):
        if path.access is Access.READ and shadow.is_empty:
            continue
        try:
            has_text = path.argument is not None and arguments[path.argument]
            text = process.text(arguments[path.argument or 0]) if has_text else ""
            folder = AT_FDCWD if path.folder is None else number(arguments[path.folder])
            start = "" if text.startswith("/") else path_of_descriptor(process, folder)
        except OSError:  # a bad address or descriptor, for which the call gets its usual error
            continue
        if not text:
            if (
                path.access is Access.CHANGE
                and path.folder is not None
                and shadow.is_real_file(start)
            ):
                return 0  # A real file that is open for reading keeps its permissions and times.
            continue
        if is_device(text) and Trait.METADATA in CALLS[name].traits:
            return 0  # So does `/dev/null`, when it stands for a log file.
        found = plain.get(path.argument or 0)
        if not (found and found.startswith("/proc/")):
            whole = found or f"{start}/{text}"
            copy = shadow.redirect(whole, path.access, follow=path.follows, pid=process.pid)
            found = copy or found
        if found is not None and path.argument is not None:
            physical[path.argument] = found
        if path.access is not Access.READ and path.argument is not None:
            changed_files[path.argument] = found or os.path.normpath(os.path.join(start, text))
    _date_files(node_of(thread), name, [*changed_files.values()])
    if physical and not node_of(thread).legacy.renames_across_mounts:
        physical |= _through_one_mount(node_of(thread), changed_files)
    node_of(thread).changed |= bool(physical)
    return _answer_with(thread, name, handler, arguments, physical)


def _answer_with(
    thread: Thread, name: str, handler: Handler, arguments: Sequence[int], physical: dict[int, str]
) -> int | None:
    """Answer a call with other paths at some positions of its arguments."""
    if not physical:
        return handler(thread, *arguments)
    if name.startswith("execve"):
        ((position, program),) = physical.items()
        return _execute(thread, position, program, handler, arguments)
    with replaced(thread, arguments, physical) as changed:
        result = handler(thread, *changed)
        return thread.tracee.perform() if result == PASS else result


def _date_files(node: ProcessNode, name: str, paths: Sequence[str]) -> None:
    """Note the virtual time at which a call changes the files at these physical paths."""
    times = node.file_times
    if times is None or not paths:
        return
    names = [portable_path(path, node.own[:2]) for path in paths]
    now = node.time.now
    if name.startswith(("open", "creat", "truncate", "utime", "futime", "mkdir")):
        times.note_write(names[0], now)
    if name.startswith("rename") and len(names) == 2:
        times.note_rename(names[0], names[1])
    is_new_file = name.startswith(("open", "creat")) and not os.path.lexists(
        _in_real_folder(node, paths[0])
    )
    if is_new_file or name.startswith(("mk", "rename", "link", "symlink", "unlink", "rmdir")):
        for one in names:
            times.note_entry(one, now)


def _in_real_folder(node: ProcessNode, path: str) -> str:
    """Return the real path for one below the run's folder, which programs may see at another."""
    shown, real = node.own[:2]
    return real + path.removeprefix(shown) if path.startswith(shown) else path


def _through_one_mount(node: ProcessNode, paths: dict[int, str]) -> dict[int, str]:
    """Return the paths of a rename or link so that they lie in one mount, as the kernel requires."""
    if len(paths) < 2:
        return {}
    return {position: _in_real_folder(node, path) for position, path in paths.items()}


def _execute(
    thread: Thread, position: int, program: str, handler: Handler, arguments: Sequence[int]
) -> int | None:
    """Answer an `execve` with its path replaced by `program`, the file's real location on the host.

    A successful `execve` replaces the process's memory, so the original argument is not put back.
    """
    text = os.fsencode(program) + b"\0"
    with thread.holding(text) as address:
        thread.tracee.set_argument(position, address)
    thread.process.write(address, text)
    thread.tracee.put()
    return handler(thread, *[*arguments[:position], address, *arguments[position + 1 :]])
