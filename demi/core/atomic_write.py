"""How demi writes a file: whole or not at all, and never in the place of what is no plain file.

A new file gets its name when it is complete, so a reader sees the old one or the new one, and a full disk
costs neither.  A device, a pipe and a file of several names are written into; of a link, the file that it
leads to.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path


@contextlib.contextmanager
def replacing(path: Path) -> Iterator[Path]:
    """Where to write what `path` is to hold; it has its name when the block ends without an error.

    Raises OSError.
    """
    part, whole = parts_of(path)
    try:
        yield part
        finish(part, whole)
    except BaseException:
        if part != whole:
            with contextlib.suppress(OSError):
                part.unlink()
        raise


def write(path: Path, content: str | bytes) -> None:
    """Write a whole file, in folders that are made for it.  Raises OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with replacing(path) as part:
        part.write_bytes(content.encode("utf-8") if isinstance(content, str) else content)


def parts_of(path: Path) -> tuple[Path, Path]:
    """The file to write and the one that it becomes: the same where it must be written into."""
    try:
        found = path.stat()
    except OSError:  # a new file, perhaps at the end of a link
        found = None
    of_process = path.is_symlink() and path.is_relative_to(
        "/dev"
    )  # /dev/stdout leads to an open file
    if found is not None and (of_process or not stat.S_ISREG(found.st_mode) or found.st_nlink > 1):
        return path, path
    whole = Path(os.path.realpath(path)) if path.is_symlink() else path
    # another process may write the same trace at the same time
    return whole.with_name(f"{whole.name}.{os.getpid()}.part"), whole


def finish(part: Path, whole: Path) -> None:
    """What was written gets its name, and the rights of the file that had it.  Raises OSError."""
    if part == whole:
        return
    with contextlib.suppress(OSError):  # there was none, or it is somebody else's
        part.chmod(stat.S_IMODE(whole.stat().st_mode))
    part.replace(whole)
