"""Answer `execve` inside an image, and the command `in-image`, which enters one."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Sequence
from contextlib import suppress

from demi.interpose.processes.images.executables import prepare_program
from demi.interpose.processes.kernel.proc_links import resolve_in_image
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.programs.containers import IN_IMAGE, Containers, name_program
from demi.interpose.processes.programs.launch import drop_privileges
from demi.interpose.processes.syscalls.basic import Handler, node_of, number
from demi.interpose.processes.syscalls.image_calls import read_text
from demi.linux.calls import NAMES, NUMBERS
from demi.linux.constants import AT_FDCWD

Vector = Sequence[int | str]
"""The texts of a list of arguments or variables, or their addresses in the process."""


def concerns_image(thread: Thread, arguments: Sequence[int]) -> bool:
    """Return whether an `execve` is made inside an image, or enters one."""
    process = thread.process
    with suppress(OSError):
        return process.root is not None or read_text(process, arguments[0]).endswith(f"/{IN_IMAGE}")
    return False


def execute(thread: Thread, name: str, handler: Handler, arguments: Sequence[int]) -> int | None:
    """Answer an `execve` or `execveat` for which `concerns_image` holds."""
    process = thread.process
    root = thread.process.root
    folder = AT_FDCWD
    if name == "execveat":
        folder = number(arguments[0])
        arguments = arguments[1:]
    try:
        path, argv = read_text(process, arguments[0]), read_vector(process, arguments[1])
        if root is None:
            return _enter(thread, handler, [_read_word(process, address) for address in argv])
        if folder != AT_FDCWD:
            path = resolve_in_image(process, path, folder)
        program, first = prepare_program(
            root, path, lambda one: root.locate(resolve_in_image(process, one))
        )
        set_arguments(thread, path, program, [*(first or argv[:1]), *argv[1:]])
    except OSError as error:
        return -(error.errno or errno.ENOENT)
    thread.tracee.set_argument(2, arguments[2])
    thread.tracee.number = NUMBERS["execve"]
    thread.tracee.put()
    return handler(thread, *thread.tracee.arguments())


def _enter(thread: Thread, handler: Handler, words: Sequence[str]) -> int | None:
    """Turn a process of the host into one of an image, which runs the command after `in-image NODE`."""
    node = node_of(thread)
    process = thread.process
    tracee = thread.tracee
    containers: Containers = node.containers
    entry = containers.entry_of(node, words, is_action=bool(thread.server))
    command = entry.command
    with thread.holding(os.fsencode(command.working_folder) + b"\0") as address:
        tracee.make("chdir", address)
    for call, *arguments in drop_privileges():
        tracee.make(NAMES[call], *arguments)
    process.root = entry.root
    process.identity = entry.identity
    variables = [f"{name}={value}" for name, value in sorted(command.environment.items())]
    set_arguments(thread, entry.path, command.program, command.argv, variables)
    tracee.trap_again()  # `chdir` has taken the place of the trapped call.
    return handler(thread, *tracee.arguments())


def read_vector(process: Process, address: int) -> list[int]:
    found: list[int] = []
    while address and (item := int.from_bytes(process.read(address + 8 * len(found), 8), "little")):
        found.append(item)
    return found


def _read_word(process: Process, address: int) -> str:
    """Read an argument, which may be longer than a path."""
    word = b""
    while part := os.fsencode(process.text(address + len(word))):
        word += part
    return os.fsdecode(word)


def set_arguments(thread: Thread, path: str, program: str, *vectors: Vector) -> None:
    """Give an `execve` of `path` another program and other vectors, which lie below the thread's stack."""
    process = thread.process
    items = [program, *(item for vector in vectors for item in (*vector, 0))]
    texts = [os.fsencode(item) + b"\0" if isinstance(item, str) else b"" for item in items]
    size = 8 * len(items) + sum(map(len, texts))
    with thread.holding(bytes(size)) as start:
        address = start + 8 * len(items)
        pointers = []
    for item, text in zip(items, texts, strict=True):
        pointers.append(address if isinstance(item, str) else item)
        address += len(text)
    kept = process.read(start, size)
    process.write(start, struct.pack(f"<{len(items)}Q", *pointers) + b"".join(texts))
    thread.tracee.set_argument(0, pointers[0])
    for index in range(len(vectors)):
        before = sum(len(vector) + 1 for vector in vectors[:index])
        thread.tracee.set_argument(index + 1, start + 8 * (1 + before))

    def finish(old_memory: int) -> None:
        with suppress(OSError):  # That memory lives on only in the parent of a `vfork`.
            os.pwrite(old_memory, kept, start)
        name_program(process, path)
        process.identity = process.identity._replace(keeps_capabilities=False)

    process.after_exec = finish
