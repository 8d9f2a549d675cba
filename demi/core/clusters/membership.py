"""The stages by which a server joins and leaves a cluster, and the log lines that announce them.

The client of a workload decides them. Its checker and whoever starts the servers follow its lines. This file
is copied to that client, so it imports only the standard library.
"""

from __future__ import annotations

from enum import Enum

SERVER_DISKS = "/dev/demi-disks/"
"""An action asks for the name of its server in this folder, after which it sees that server's disk."""
RESTART_SECONDS = 1.0
"""A joining server that has exited is started again after so long."""


class Standing(Enum):
    """Where a server stands. The client logs its name and the value, as in `n4 is a spare`."""

    SPARE = "is a spare"
    """It has not been added, or has been removed. Its program is not started."""
    JOINING = "is being added"
    ADDED = "has been added"
    """The action has succeeded, but the server has not served an operation yet."""
    MEMBER = "is a member"
    LEAVING = "is being removed"

    @property
    def owes_service(self) -> bool:
        return self in (Standing.ADDED, Standing.MEMBER)

    @property
    def is_changing(self) -> bool:
        """Whether an action that adds or removes it has begun, and has not succeeded yet."""
        return self in (Standing.JOINING, Standing.LEAVING)

    @property
    def is_restarted(self) -> bool:
        """Whether its program is started again if it exits, as many do until the cluster knows them."""
        return self in (Standing.JOINING, Standing.ADDED)


_BY_TEXT = {standing.value: standing for standing in Standing}


def parse_standing(line: str) -> tuple[str, Standing | None]:
    """Return the first word of a line, and the standing that it announces, if any."""
    server, _, text = line.partition(" ")
    return server, _BY_TEXT.get(text)
