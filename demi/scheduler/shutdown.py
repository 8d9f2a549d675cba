"""Let a strategy that injects events by itself wait for an orderly stop."""

from __future__ import annotations

from demi.core.events import External
from demi.faults import kinds
from demi.faults.clusters.actions import is_offline
from demi.faults.in_force import kind_in_force
from demi.faults.recognize import kind_of
from demi.scheduler.session import Session


def awaits_shutdown(session: Session, external: External) -> bool:
    """Return whether an event needs a node to be down whose program is still shutting down.

    That ends with the grace period at the latest.
    """
    if kind_of(external) is not kinds.RESTART and not is_offline(external):
        return False
    own = (fault for fault in session.log.entry.faults if fault.nodes == external.nodes)
    if kinds.TERMINATE not in map(kind_in_force, own):
        return False
    return session.view.state(session.world.names.index(external.nodes[0])) is not None
