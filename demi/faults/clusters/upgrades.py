"""Keep upgrades in the order that replicated systems support: the leader is never newer than a follower.

The search, the minimizer and the recheck all obey this, since another order may fail without any defect.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from demi.core.events import External
from demi.faults import kinds
from demi.faults.arguments import arguments_of
from demi.faults.clusters.roles import RoleTracker
from demi.faults.recognize import kind_of

OUT_OF_TURN = "out_of_turn"
"""The argument of an upgrade or a downgrade for which a scenario has chosen another order."""


def changes_command(external: External) -> bool:
    return kind_of(external) in kinds.COMMAND_CHANGES


class UpgradeOrder:
    """Follows the upgrades of some servers in one run. It must be given every external event."""

    def __init__(self, servers: Sequence[str], roles: RoleTracker) -> None:
        self._servers = servers
        self._roles = roles
        self._upgraded: set[str] = set()

    def note_external(self, external: External) -> None:
        if kind_of(external) is kinds.UPGRADE:
            self._upgraded.update(external.nodes)
        elif kind_of(external) is kinds.DOWNGRADE:
            self._upgraded.difference_update(external.nodes)

    def list_due(self, kind: kinds.FaultKind | None) -> list[str]:
        """Return the servers that may get the next upgrade, or the next downgrade."""
        is_back = kind is kinds.DOWNGRADE
        leader = self._roles.presumed_leader
        waiting = [name for name in self._servers if (name in self._upgraded) == is_back]
        return [name for name in waiting if (name == leader) == is_back] or waiting

    def allows(self, external: External) -> bool:
        if not changes_command(external) or OUT_OF_TURN in arguments_of(external):
            return True
        node = external.nodes[0]
        return node not in self._servers or node in self.list_due(kind_of(external))

    def choose_server(self, external: External, among: Collection[str]) -> str:
        """Return the node of an event or, if it is not that one's turn, one of some others whose it is."""
        due = [] if self.allows(external) else self.list_due(kind_of(external))
        return next((name for name in due if name in among), external.nodes[0])

    def exempt(self, external: External) -> External:
        """Return an event that is allowed now, and in the runs that are derived from this one."""
        if self.allows(external):
            return external
        return replace(external, args={**arguments_of(external), OUT_OF_TURN: True})
