"""Start programs as earlier versions of the machine did. Nothing here concerns a new run."""

from __future__ import annotations

from functools import partial

from demi.interpose.processes.assertions import FOLDER_VARIABLE
from demi.interpose.processes.programs.launch import Command, make_space
from demi.interpose.processes.programs.workspace import Workspace
from demi.machine.rules import Rules


def omits_isolation_arguments(legacy: Rules, place: Workspace, node: str) -> bool:
    """Return whether a server starts without the arguments that keep its sockets and locks in its folder.

    Old traces were recorded without them, and any argument changes a program's random numbers. They are
    left out only where private mounts keep the server away from the real files.
    """
    if not legacy.default_server_paths:
        return False
    if place.spaces.of(node) < 0:
        probe = Command((), str(place.path / node), {}, seen_as=str(place.seen_as))
        make_space(probe, partial(place.begins, node))
    return bool(place.layered)


def drop_later_folders(legacy: Rules, folders: dict[str, str]) -> None:
    """Remove those of a node's folders, by their variables, that it did not have in an old trace."""
    if legacy.shared_temporary_folder:
        folders.pop("TMPDIR", None)
    if legacy.reads_only_sdk_output:
        folders.pop(FOLDER_VARIABLE, None)
