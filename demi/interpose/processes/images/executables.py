"""Prepare a program of an image for `execve`.

The kernel itself opens two further files, and would look for them on the host. A script's interpreter is
therefore put into the arguments here, and a dynamically linked program runs from a copy whose header names
the image's own loader. Sources: execve(2) and elf(5).
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
import struct
from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b

from demi.interpose.processes.images.archives import ARCHITECTURE
from demi.interpose.processes.images.root import PROGRAMS, ImageRoot

_PATH_BYTES = 1024
"""Paths are padded with slashes, since their lengths depend on the user and would move a program's stack."""
_INTERPRETERS_MAX = 5
_FIRST_LINE_BYTES = 256
_PT_INTERP = 3
_MACHINE = 183 if ARCHITECTURE == "arm64" else 62
_HEADER = struct.Struct("<5s13xH12xQ14xHH")  # magic, machine, and the place of the program headers
_SEGMENT = struct.Struct("<I4xQ16xQ")  # type, offset and size in the file


def prepare_program(
    root: ImageRoot, path: str, find: Callable[[str], str]
) -> tuple[str, list[str]]:
    """Return the file to execute for a path, and the words, if any, that replace the first argument.

    `find` returns the physical path for one that the program names. Raises the OSError of `execve`.
    """
    words = list[str]()
    name = os.path.basename(path)
    for _ in range(_INTERPRETERS_MAX):
        physical = find(path)
        if not (interpreter := read_interpreter(physical)):
            with open(physical, "rb", 0) as file:
                program = _with_own_loader(root, physical, file.fileno(), find)
            return os.fsdecode(_pad(_with_name(root, program, name))), words
        words = [*interpreter, path, *words[1:]]
        path = words[0]
    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)


def read_interpreter(physical: str) -> list[str]:
    """Return the words after the `#!` of a script, or none for a binary. Raises the OSError of `execve`."""
    mode = os.stat(physical).st_mode
    if not (stat.S_ISREG(mode) and mode & stat.S_IXUSR):
        raise OSError(errno.EACCES, os.strerror(errno.EACCES), physical)
    with open(physical, "rb", 0) as file:
        head = file.read(_FIRST_LINE_BYTES)
    line = head[2:].partition(b"\n")[0].partition(b"\0")[0].strip()
    return [*map(os.fsdecode, line.split(None, 1))] if head.startswith(b"#!") else []


def _with_name(root: ImageRoot, program: str, name: str) -> str:
    """Return a path to a program that ends with the name which its process is to have."""
    if os.path.basename(program) == name:
        return program
    layer = root.image if program.startswith(root.image) else root.copies
    link = f"{layer}{PROGRAMS}/{_key_of(program)}/{name}"
    if not os.path.islink(link):
        os.makedirs(os.path.dirname(link), exist_ok=True)
        with suppress(FileExistsError):  # Another worker was faster.
            os.symlink(program, link)
    return link


def _key_of(text: str) -> str:
    return blake2b(os.fsencode(text), digest_size=8).hexdigest()


def _pad(path: str) -> bytes:
    return os.fsencode(path).rjust(_PATH_BYTES, b"/")


def _find_loader(file: int) -> tuple[int, str]:
    """Return the offset of the header that names a program's loader, and that name; (0, "") without one."""
    try:
        magic, machine, first, size, count = _HEADER.unpack(os.pread(file, _HEADER.size, 0))
        if (magic, machine) != (b"\x7fELF\2", _MACHINE):
            raise ValueError
        for place in range(first, first + size * count, size):
            kind, offset, length = _SEGMENT.unpack(os.pread(file, _SEGMENT.size, place))
            if kind == _PT_INTERP:
                name = os.pread(file, min(length, _PATH_BYTES), offset)
                return place, os.fsdecode(name.partition(b"\0")[0])
    except ValueError, OverflowError, struct.error:
        raise OSError(errno.ENOEXEC, os.strerror(errno.ENOEXEC)) from None
    return 0, ""


def _with_own_loader(root: ImageRoot, physical: str, file: int, find: Callable[[str], str]) -> str:
    place, name = _find_loader(file)
    if not place:
        return physical
    if not os.path.isfile(loader := find(name)):
        raise OSError(errno.ENOENT, f"its loader {name} is missing")
    is_unchanged = physical.startswith(root.image) and loader.startswith(root.image)
    status = os.fstat(file)
    version = _key_of(f"{loader} {status.st_ino} {status.st_size} {status.st_mtime_ns}")
    folder = (root.image if is_unchanged else root.copies) + PROGRAMS
    copy = f"{folder}/{version}{root.virtual(physical) or '/program'}"
    if not os.path.exists(copy):
        os.makedirs(os.path.dirname(copy), exist_ok=True)
        shutil.copyfile(physical, draft := f"{copy}.{os.getpid()}")
        with open(draft, "r+b", 0) as changed:
            size = os.pwrite(changed.fileno(), _pad(loader) + b"\0", status.st_size)
            os.pwrite(changed.fileno(), struct.pack("<Q", status.st_size), place + 8)
            os.pwrite(changed.fileno(), struct.pack("<Q", size), place + 32)
        os.chmod(draft, 0o555)
        os.rename(draft, copy)
    return copy
