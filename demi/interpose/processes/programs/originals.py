"""Note the real files of which a node's folder has copies, so that a change to them can be noticed."""

from __future__ import annotations

import os
from pathlib import Path

from demi.core.opened_files import is_collecting, note_opened, skip_folder
from demi.interpose.processes.programs.program import Server


def note_originals(server: Server, folder: Path, beside: Path) -> None:
    """Note where the files of a new folder have come from."""
    if not is_collecting():
        return
    # Beside the folders of all runs, this one holds demi's substitutes for the files of the system.
    skip_folder(str(folder.parent.parent))
    origin = os.path.abspath(beside / server.folder)
    if server.folder:
        note_opened(f"{origin}/")
    for copy in folder.rglob("*"):
        name = copy.relative_to(folder)
        if not copy.is_dir():
            note_opened(f"{origin}/{name}")
            note_opened(os.path.abspath(beside / name))
        elif server.folder and copy.name != "__pycache__":
            note_opened(f"{origin}/{name}/")
