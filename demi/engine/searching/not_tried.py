"""List the kinds of trouble that a search of a workload has not tried, although its table may hold."""

from __future__ import annotations

from typing import NamedTuple

from demi.core.exercise import FAULT, Exercise
from demi.core.target import SteadyClients
from demi.faults import kinds

_FAULTS_PAGE = "docs/targets/faults.md"
_FAULTS = {
    "damaged files": (kinds.DAMAGE_FILE, _FAULTS_PAGE),
    "clock jumps": (kinds.SKEW, _FAULTS_PAGE),
    "split messages": (kinds.PIECES, _FAULTS_PAGE),
    "upgrades": (kinds.UPGRADE, "docs/clusters/upgrades.md"),
}


class NotTried(NamedTuple):
    """A kind of trouble, and the page of the manual that says how to try it, or why demi cannot."""

    what: str
    page: str


def list_not_tried(record: Exercise, clients: SteadyClients) -> list[NotTried]:
    had_effect = record.count_effects(FAULT)
    found = [
        NotTried(what, page)
        for what, (kind, page) in _FAULTS.items()
        if not had_effect.get(kind.declared_name)
    ]
    if not clients.actions:
        found.append(NotTried("operators' actions", "docs/clusters/actions.md"))
    if len(clients.servers) > 1 and not clients.changes_members:
        found.append(NotTried("changes of members", "docs/clusters/actions.md"))
    return [*found, NotTried("large values", "docs/concepts/limits.md")]
