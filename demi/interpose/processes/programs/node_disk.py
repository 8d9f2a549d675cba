"""Put together the one disk of a node: its folder, its temporary folder and its private copies.

The three are real folders of the workspace. `SyncedFiles.folders` lists them for everything that concerns
the disk as a whole. The private copies are a `Shadow`, which reads through to the files below it, and which
tells the disk what it has copied from there, so that only the node's own writes can be lost.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path
from urllib.parse import quote

from demi.confinement.scratch import remove_tree
from demi.confinement.shadow import Shadow
from demi.core.errors import TargetError
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.programs.project_files import copy_data
from demi.interpose.processes.programs.workspace import Workspace

TEMPORARY = "$TMPDIR/"
OUTSIDE = "/"
"""What stands before the names of the files of each part in a report."""
_COPIED_AS = {"": "", TEMPORARY: "_tmp", OUTSIDE: "_root"}
SHARED = ".shared"


def attach_private_copies(host: ProcessNode, place: Workspace, shared: Sequence[str]) -> Shadow:
    """Return a node's own view of the files outside the run, whose changes lie on its disk."""
    shadow = place.shadow(host.name)
    root = place.shadow_folder(host.name)
    if not os.path.isdir(root):
        os.mkdir(root)
        shadow.on_copy = None
        for folder in shared:
            _share(shadow, place, os.path.normpath(folder))
    host.synced.include(root, OUTSIDE)
    shadow.on_copy = host.synced.adopt
    return shadow


def _share(shadow: Shadow, place: Workspace, folder: str) -> None:
    """Let a folder lead to the one copy that all its nodes use, which begins with the real content."""
    name = f"{SHARED}/{quote(os.path.realpath(folder), safe='')}"
    copy = place.path / name
    try:
        if not copy.exists():
            copy.mkdir(parents=True)
            if os.path.isdir(folder):
                shutil.copytree(folder, copy, True, copy_function=copy_data, dirs_exist_ok=True)
            copy.chmod(0o777)  # The programs may run as other users.
        shadow.link(folder, f"{os.path.realpath(place.seen_as)}/{name}")
    except OSError as error:
        remedy = "name a small folder that you can read, or one that does not exist, and none inside another"
        raise TargetError(
            f"cannot share the folder {folder}: {error}"[:300], remedy=remedy
        ) from None


def erase(host: ProcessNode, place: Workspace, nodes: Iterable[str]) -> None:
    """Remove the disk of a stopped node, and with that of the last of `nodes` also what they share."""
    for folder in host.synced.folders:
        remove_tree(folder)
    place.remove_shadow(host.name)
    if not any(os.path.isdir(place.shadow_folder(name)) for name in nodes):
        remove_tree(place.path / SHARED)
        place.remove_shadow("")


def copy_disk(host: ProcessNode, to: Path) -> None:
    """Copy a node's folder, and into that its other parts if it has written anything there."""

    def find_omitted(above: str, names: Sequence[str]) -> list[str]:
        """Return the sockets, pipes and placeholders among the entries of a folder."""
        paths = {name: f"{above}/{name}" for name in names}
        return [
            name
            for name, path in paths.items()
            if not (os.path.isfile(path) or os.path.isdir(path) or os.path.islink(path))
            or (host.shadow is not None and host.shadow.is_placeholder(path))
        ]

    for folder, shown_as in host.synced.folders.items():
        if not shown_as or os.listdir(folder):
            part = to / _COPIED_AS[shown_as]
            shutil.copytree(folder, part, True, find_omitted, dirs_exist_ok=bool(shown_as))
