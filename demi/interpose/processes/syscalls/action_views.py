"""Let an administrative action see the disk of its server, as it would over ssh.

An action is a thread of the workload's client, with the threads and processes that it starts. It names its
server by asking for a path below `SERVER_DISKS`. Whenever such a thread runs, `ProcessNode.choose_view` gives
the client the private files of that server.
"""

from __future__ import annotations

import os

from demi.confinement.policy import is_inside
from demi.core.clusters.membership import SERVER_DISKS
from demi.interpose.processes.images.root import ImageRoot
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import node_of


def begin_action(thread: Thread, path: str) -> bool:
    """If a path names a server, show a thread that server's disk from now on, and return True."""
    node = node_of(thread)
    server = path.removeprefix(SERVER_DISKS)
    if server == path or node.choose_view is None or server not in node.network.kernel.by_address:
        return False
    thread.server = server
    node.choose_view(thread)
    return True


def find_container(thread: Thread, path: str) -> ImageRoot | None:
    """Return the container of an action's server, if an absolute path lies in one of its volumes.

    The action itself is a program of the host, and needs the host's other files.
    """
    containers = node_of(thread).containers
    root: ImageRoot | None = containers and containers.roots.get(thread.server)
    if root is None:
        return None
    path = root.virtual(path) or path
    return root if any(is_inside(path, volume) for volume in root.volumes) else None


def in_folder_of_server(thread: Thread, path: str, *, is_relative: bool) -> str | None:
    """Return the path in the server's folder for one in the client's, unless the client has that file."""
    node = node_of(thread)
    if node.containers and thread.server in node.containers.roots:
        return None
    for run in node.own[:2]:
        if is_inside(path, run + node.name):
            rest = path.removeprefix(run + node.name)
            first = os.path.normpath(f"./{rest}").partition("/")[0]
            # Python lists the client's folder by its absolute path, to import from it.
            is_own = (
                not is_relative
                if first == "."
                else os.path.lexists(f"{node.own[1]}{node.name}/{first}")
            )
            return None if is_own else run + thread.server + rest
    return None
