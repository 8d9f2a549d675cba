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
from contextlib import suppress
from dataclasses import replace

from demi.confinement import seccomp
from demi.confinement.shadow import Shadow, is_device
from demi.interpose.processes.images.executables import read_interpreter
from demi.interpose.processes.kernel.file_identity import portable_path
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.proc_links import spell_plainly, with_virtual_id
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.programs.launch import Command
from demi.interpose.processes.syscalls import action_views, image_calls, image_exec, image_users
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.syscalls.copied_files import (
    copy_descriptor,
    follow_copies,
    follow_folder,
)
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
from demi.linux.traits import Access, PathArgument, Trait

_READS_LINK = names_with(Trait.READS_LINK)
_CHANGES_RIGHTS = names_with(Trait.CHANGES_RIGHTS)
_WITH_PATHS = frozenset(NUMBERS[name] for name in names_with(Trait.IN_KERNEL) if CALLS[name].paths)
_IN_IMAGES: dict[str, Handler] = {**image_users.HANDLERS, **image_calls.HANDLERS}
UNCOUNTED = _WITH_PATHS | numbers_of(*_IN_IMAGES)
"""The calls that stop without counting toward a turn; most of them only with a shadow."""


_WITH_PRIVATE_FILES = numbers_of("getcwd", "flock")
_OPENS = "open", "openat", "creat"


def with_traps(command: Command, node: ProcessNode) -> Command:
    """Return a copy of a command that also stops at the calls which its node's view of the files changes."""
    calls = UNCOUNTED if node.containers else _WITH_PATHS  # Any process may enter an image.
    if command.writable:
        calls |= _WITH_PRIVATE_FILES
    return replace(command, second_filter=seccomp.compile_uniform(calls, SECCOMP_RET_TRACE))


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
    name = NAMES[tracee.number]
    arguments = tracee.arguments()
    is_simulated = name in _CHANGES_RIGHTS and number(arguments[0]) in thread.process.files
    if is_simulated:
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
    if name == "getcwd":
        return image_calls.getcwd(thread, *arguments)
    try:
        plain = _through_process_folders(thread, name, arguments)
    except OSError as error:
        return -(error.errno or errno.ENOENT)
    if node.shadow is not None:
        return _answer_redirected(thread, node.shadow, name, handler, arguments, plain)
    return _answer_with(thread, name, handler, arguments, plain)


def _through_process_folders(thread: Thread, name: str, arguments: Sequence[int]) -> dict[int, str]:
    """Return the replacements, by position, for those paths of a call that pass through `/proc/NUMBER`."""
    process = thread.process
    found = dict[int, str]()
    for path in paths_of(name, arguments):
        if path.argument is None or not arguments[path.argument]:
            continue
        try:
            whole = text = process.text(arguments[path.argument])
            if text and not text.startswith("/"):
                folder = AT_FDCWD if path.folder is None else number(arguments[path.folder])
                whole = f"{with_virtual_id(process, path_of_descriptor(process, folder))}/{text}"
        except OSError, OverflowError:  # The call gets its usual error.
            continue
        if whole.startswith("/") and (plain := spell_plainly(process, whole, follow=path.follows)):
            found[path.argument] = plain if name in TRANSLATES_IDS else with_real_ids(thread, plain)
    return found


def _answer_redirected(  # noqa: PLR0912 - each kind of path has a short branch
    thread: Thread,
    shadow: Shadow,
    name: str,
    handler: Handler,
    arguments: Sequence[int],
    plain: dict[int, str],
) -> int | None:
    """Answer a system call after replacing its paths with their physical ones in the shadow."""
    node = node_of(thread)
    process = thread.process
    physical = {**plain}
    changed_files: dict[int, str] = {}
    for path in paths_of(name, arguments):
        if path.access is Access.READ and shadow.is_empty and node.choose_view is None:
            continue
        try:
            has_text = path.argument is not None and arguments[path.argument]
            text = process.text(arguments[path.argument or 0]) if has_text else ""
            folder = AT_FDCWD if path.folder is None else number(arguments[path.folder])
            start = "" if text.startswith("/") else path_of_descriptor(process, folder)
        except OSError:  # a bad address or descriptor, for which the call gets its usual error
            continue
        if path.argument is None or not text:
            if path.access is Access.CHANGE and path.folder is not None:
                copy_descriptor(thread, folder)
                if shadow.is_real_file(path_of_descriptor(process, folder)):
                    return 0  # A real file keeps its permissions and times.
            continue
        if is_device(text) and (
            Trait.METADATA in CALLS[name].traits or action_views.begin_action(thread, text)
        ):
            return 0  # So does `/dev/null`, when it stands for a log file.
        if _starts_at_removed_file(thread, folder, start):
            return -errno.ENOTDIR
        found = plain.get(path.argument)
        if not (found and found.startswith("/proc/")):
            try:
                whole = found or os.path.join(start, text)
                found = _locate(thread, shadow, name, path, whole, is_relative=bool(start)) or found
            except OSError as error:
                return -(error.errno or errno.ENOENT)
        if found is not None:
            physical[path.argument] = found
        if path.access is not Access.READ:
            changed_files[path.argument] = found or os.path.normpath(os.path.join(start, text))
    _date_files(node, name, [*changed_files.values()])
    if physical:
        physical |= _through_one_mount(node, changed_files)
    node.changed |= bool(physical)
    return _answer_with(thread, name, handler, arguments, physical)


def _starts_at_removed_file(thread: Thread, fd: int, start: str) -> bool:
    if not start.endswith(" (deleted)"):
        return False
    return os.path.isfile(f"/proc/{thread.process.pid}/fd/{fd}")


def _locate(
    thread: Thread, shadow: Shadow, name: str, path: PathArgument, whole: str, *, is_relative: bool
) -> str | None:
    """Return the physical path for an absolute one, after copying what the call changes; None if they
    are the same. Raises OSError.
    """
    found = None
    if thread.server and (root := action_views.find_container(thread, whole)):
        resolved = root.resolve(root.virtual(whole) or whole, follow=path.follows)
        shadow = root
        found = root.locate(resolved, path.access)
    else:
        if thread.server:
            found = action_views.in_folder_of_server(thread, whole, is_relative=is_relative)
        pid = thread.process.pid
        found = shadow.redirect(found or whole, path.access, follow=path.follows, pid=pid) or found
    follow_copies(thread, shadow, truncates=name in _OPENS)
    if found and path.access in (Access.MOVE, Access.REMOVE_FOLDER):
        follow_folder(thread, shadow, found)
    return found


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
        node.in_real_folder(paths[0])
    )
    if is_new_file or name.startswith(("mk", "rename", "link", "symlink", "unlink", "rmdir")):
        for one in names:
            times.note_entry(one, now)


def _through_one_mount(node: ProcessNode, paths: dict[int, str]) -> dict[int, str]:
    """Return the paths of a rename or link so that they lie in one mount, as the kernel requires."""
    if len(paths) < 2:
        return {}
    return {position: node.in_real_folder(path) for position, path in paths.items()}


def _execute(
    thread: Thread, position: int, program: str, handler: Handler, arguments: Sequence[int]
) -> int | None:
    """Answer an `execve` with its path replaced by `program`, the file's real location on the host.

    A successful `execve` replaces the process's memory, so the original argument is not put back.
    """
    node = node_of(thread)
    process = thread.process
    if position == 0 and node.shadow is not None:
        # The kernel would tell the interpreter of a script the physical path.
        with suppress(OSError):
            path, argv = process.text(arguments[0]), image_exec.read_vector(process, arguments[1])
            words: image_exec.Vector = argv
            if interpreter := read_interpreter(node.in_real_folder(program)):
                program, words = interpreter[0], [*interpreter, path, *argv[1:]]
                program = (
                    node.shadow.redirect(program, Access.READ, follow=True, pid=process.pid)
                    or program
                )
            image_exec.set_arguments(thread, path, program, words)
            thread.tracee.put()
            return handler(thread, *thread.tracee.arguments())
    text = os.fsencode(program) + b"\0"
    with thread.holding(text) as address:
        thread.tracee.set_argument(position, address)
    thread.process.write(address, text)
    thread.tracee.put()
    return handler(thread, *[*arguments[:position], address, *arguments[position + 1 :]])
