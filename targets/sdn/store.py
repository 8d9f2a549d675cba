"""A temporary folder that all controllers of a network share. It survives crashes, but not runs.

The folders of a process and its forked workers have one parent, which that process removes on exit,
because a worker may be killed at any time.
"""

from __future__ import annotations

import atexit
import shutil
import tempfile
from pathlib import Path

_MEMORY = Path(
    "/dev/shm"
)  # a run writes thousands of times: not to a disk where that can be avoided
_TOP: list[str] = []  # the folder of all folders, made with the first


class Store:
    """The controllers' shared folder, which is created on first use."""

    def __init__(self) -> None:
        self._path = ""

    @property
    def used(self) -> bool:
        """Whether the folder has been created."""
        return bool(self._path)

    @property
    def path(self) -> str:
        """The folder's path. Reading it creates the folder if necessary."""
        if not self._path:
            self._path = tempfile.mkdtemp(dir=_parent_folder())
        return self._path

    def file(self, name: str, text: str) -> str:
        """Write a helper file outside the shared folder, and return its path. `clear` does not remove it."""
        path = Path(_parent_folder()) / name
        path.write_text(text, "utf-8")
        return str(path)

    def clear(self) -> None:
        """Delete all files in the shared folder."""
        if self._path:
            for file in Path(self._path).iterdir():
                file.unlink()


def _parent_folder() -> str:
    """Return this process's parent folder for stores, creating it in memory if possible."""
    if not _TOP:
        try:
            _TOP.append(tempfile.mkdtemp(prefix="demi-store-", dir=_MEMORY))
        except OSError:  # Other systems lack it, and a confined process may create no folder there.
            _TOP.append(tempfile.mkdtemp(prefix="demi-store-"))
        atexit.register(shutil.rmtree, _TOP[0], ignore_errors=True)  # workers end without it
    return _TOP[0]
