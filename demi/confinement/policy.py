"""Describe what a confined process may do, and how much of that the kernel enforces."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass

Endpoint = tuple[str, int] | str
"""A numeric IP address with a port, or the path of a Unix socket."""
Router = Callable[[str, int, bool], int]
"""Gets the host and port of a TCP connection, and whether a confined process listens there. Returns the
loopback port to which the connection goes instead, or 0. It is called in the supervisor.
"""
NAME_LOOKUP = 0
"""With this port, a router is told of a host name that a process was not allowed to look up."""


@dataclass(frozen=True, slots=True)
class Policy:
    """What a confined process and all its descendants may reach.

    They may always read files, and connect to sockets on which one of them listens.
    """

    writable: tuple[str | os.PathLike[str], ...] = ()
    """Existing folders or files that may be changed, besides the process's own `TMPDIR`."""
    endpoints: tuple[Endpoint, ...] = ()
    """Servers outside the confinement that may be connected to."""
    keep_descriptors: tuple[int, ...] = ()
    """Inherited sockets and files that stay usable. Anonymous pipes and socket pairs always do."""
    restrict_files: bool = True
    """Whether changes to files, and signals to other processes, are restricted."""
    restrict_connections: bool = True
    """Whether connections and datagrams are restricted."""
    route: Router | None = None
    only_routes: bool = False
    """Whether the connections that `route` leaves alone are allowed, wherever they go."""


@dataclass(frozen=True, slots=True)
class Enforcement:
    """Which restrictions the kernel enforces."""

    connections: bool = False
    """Connections and datagrams to the outside fail."""
    files: bool = False
    """Files outside the writable folders cannot be changed."""
    signals: bool = False
    """Processes outside the confinement cannot be signalled."""
    supervised: bool = False
    """A supervisor sees each connection, so it can allow endpoints and name what it blocked."""
    reason: str = ""
    """Why something is not enforced; empty if everything is."""


def is_inside(path: str, folder: str) -> bool:
    """Return whether a resolved path is the folder itself or lies below it."""
    return path == folder or path.startswith(folder.rstrip("/") + "/")
