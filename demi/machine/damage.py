"""Damage one file of a stopped server, as a failing disk or a careless operator does."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping

from demi.machine.synced import read

TRUNCATE = "truncate"
FLIP = "flip"
REMOVE = "remove"
NO_FILE = "it has written no file that could be damaged"
NO_DATA_REACHED = "all that it has written lies where no power loss reaches"
NO_SECOND_DISK = "no file is damaged, since one of another node has been"


def list_files(folder: str) -> list[str]:
    """Return the relative paths of the regular files in a folder, sorted."""
    paths = (os.path.join(above, name) for above, _, names in os.walk(folder) for name in names)
    regular = (path for path in paths if os.path.isfile(path) and not os.path.islink(path))
    return sorted(os.path.relpath(path, folder) for path in regular)


def damage_file(folders: Mapping[str, str], spared: Collection[str], how: str, choice: int) -> str:
    """Damage the file and the place that a number selects, and return what has happened.

    Only files with data count, and of those only the part before the zeros that servers preallocate.
    `folders` are those of `SyncedFiles`.
    """
    paths = {
        shown_as + name: os.path.join(folder, name)
        for folder, shown_as in folders.items()
        for name in list_files(folder)
    }
    names = [name for name in paths if name not in spared]
    lengths = {name: _used_length(path) for name, path in paths.items() if name not in spared}
    candidates = [name for name in names if lengths[name]]
    if not candidates:
        return NO_FILE
    rest, index = divmod(choice, len(candidates))
    name = candidates[index]
    offset = rest % lengths[name]
    shown = os.fsencode(name).decode(errors="replace")
    if how == REMOVE:
        os.remove(paths[name])
        return f"the file {shown} is removed"
    with open(paths[name], "r+b", buffering=0) as file:
        if how == TRUNCATE:
            file.truncate(offset)
            return f"the file {shown} is cut off after {offset} bytes"
        (byte,) = os.pread(file.fileno(), 1, offset)
        os.pwrite(file.fileno(), bytes([byte ^ 1]), offset)
    return f"a bit of byte {offset} in the file {shown} is flipped"


def _used_length(path: str) -> int:
    """Return the length of a file without the zeros at its end, or 0 if it cannot be changed."""
    parts = read(path).parts if os.access(path, os.R_OK | os.W_OK) else ()
    used = ((offset, len(data.rstrip(b"\0"))) for offset, data in parts)
    return max((offset + length for offset, length in used if length), default=0)
