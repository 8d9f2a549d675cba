"""Resolve a path as Linux does, in a tree that only the caller can read. Source: path_resolution(7)."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable

LINKS_MAX = 40


def resolve_links(
    path: str,
    target_of: Callable[[str], str],
    *,
    follow: bool = True,
    is_folder: Callable[[str], bool] = bool,
) -> str:
    """Return an absolute path without links, `.` and `..`. It never leads above `/`. Raises OSError.

    Args:
        target_of: Returns the target of the link at a resolved path, or "" for anything else.
        follow: Whether a link at the end is followed, too.
        is_folder: Says whether `..` may follow a resolved path.
    """
    pending = path.split("/")[::-1]
    current = ""
    links = 0
    while pending:
        name = pending.pop()
        if name == "..":
            if current and not is_folder(current):
                raise OSError(errno.ENOENT, os.strerror(errno.ENOENT), path)
            current = current.rpartition("/")[0]
        elif name and name != ".":
            candidate = f"{current}/{name}"
            if not (target := target_of(candidate) if follow or pending else ""):
                current = candidate
                continue
            if (links := links + 1) > LINKS_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
            pending += target.split("/")[::-1]
            current = "" if target.startswith("/") else current
    return current or "/"


def link_target(path: str) -> str:
    """Return the target of a real symbolic link, or "" if the path is not one."""
    try:
        return os.readlink(path)
    except OSError:
        return ""
