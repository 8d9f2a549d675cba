"""Write demi's own files atomically, and never replace something that is not a regular file.

A new file gets its name only when it is complete, so a reader sees the old content or the new, and a
full disk destroys neither. A device, a pipe or a file with several hard links is written into instead.
For a symbolic link, the file that it leads to is replaced.

A confined process cannot write outside its temporary folder. There, a file is prepared in that folder,
and the supervisor puts it in its place. All files that outlast a command must therefore be written, and
removed, through this module.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class _Delegate:
    """Holds the function through which another process changes files on behalf of this one."""

    call: Callable[..., object]
    staging_folder: Path


_delegates: list[_Delegate] = []
_staged_files = itertools.count()


def delegate_to(call: Callable[..., object], staging_folder: Path) -> None:
    """From now on, have `call(function, *args)` make each change from another process."""
    _delegates[:] = [_Delegate(call, staging_folder)]


@contextlib.contextmanager
def replacing(path: Path) -> Iterator[Path]:
    """Yield the file to write. It becomes `path` if the block ends without an error. Raises OSError."""
    part, whole = staging_paths(path)
    try:
        yield part
        finish(part, whole)
    except BaseException:
        if part != whole:
            with contextlib.suppress(OSError):
                part.unlink()
        raise


def write(path: Path, content: str | bytes) -> None:
    """Write a whole file, and make its folder if necessary. Raises OSError."""
    make_folder(path.parent)
    with replacing(path) as part:
        part.write_bytes(content.encode("utf-8") if isinstance(content, str) else content)


def make_folder(path: Path) -> None:
    """Make a folder and its parents unless it exists. Raises OSError."""
    if _delegates:
        _delegates[0].call(make_folder, path.absolute())
    else:
        path.mkdir(parents=True, exist_ok=True)


def remove(path: Path) -> None:
    """Remove a file if it exists. Raises OSError."""
    if _delegates:
        _delegates[0].call(remove, path.absolute())
    else:
        path.unlink(missing_ok=True)


def staging_paths(path: Path) -> tuple[Path, Path]:
    """Return the file to write and the file that it becomes. They are equal if it is written in place."""
    if _delegates:
        name = f"{os.getpid()}.{next(_staged_files)}.part"
        return _delegates[0].staging_folder / name, path.absolute()
    try:
        found = path.stat()
    except OSError:  # a new file, perhaps at the end of a link
        found = None
    is_open_file = path.is_symlink() and path.is_relative_to("/dev")  # such as /dev/stdout
    if found is not None and (
        is_open_file or not stat.S_ISREG(found.st_mode) or found.st_nlink > 1
    ):
        return path, path
    whole = Path(os.path.realpath(path)) if path.is_symlink() else path
    # Another process may write the same trace at the same time.
    return whole.with_name(f"{whole.name}.{os.getpid()}.part"), whole


def finish(part: Path, whole: Path) -> None:
    """Move the completed temporary file `part` to `whole`, keeping the permissions of the file that it
    replaces. Raises OSError.
    """
    if _delegates:
        _delegates[0].call(_install, part, whole)
        part.unlink()
    elif part != whole:
        with contextlib.suppress(OSError):  # there was none, or it belongs to somebody else
            part.chmod(stat.S_IMODE(whole.stat().st_mode))
        part.replace(whole)


def _install(staged: Path, path: Path) -> None:
    """Copy a staged file to its destination atomically."""
    with replacing(path) as part, staged.open("rb") as source, part.open("wb") as destination:
        shutil.copyfileobj(source, destination)
