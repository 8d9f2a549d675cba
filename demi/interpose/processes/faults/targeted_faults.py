"""Aim a fault at the middle of a request: `[demi.interrupt("db", turns=7), demi.crash("db")]`.

A fault in the same group as an interruption is enabled only after that has preempted a thread. A fault
on its own happens whenever the strategy chooses.
"""

from __future__ import annotations

from typing import Any

from demi.core.events import UNDECLARED_DEPARTURE, Event, External
from demi.faults import kinds
from demi.faults.actions import is_offline
from demi.faults.points import parse_point
from demi.faults.recognize import is_interrupt, kind_of
from demi.interpose.network.connection_faults import ConnectionFaults
from demi.interpose.network.ports import Ports


class AimedFaults(ConnectionFaults):
    """The external events of processes, among which a fault can be aimed at the middle of a request.

    `aimed` holds the interruptions that are waiting for their node's next request.
    """

    __slots__ = ("_aimed",)

    def __init__(self, world: Any, ports: Ports, aimed: list[External]) -> None:
        super().__init__(world, "a process", ports)
        self._aimed = aimed

    def take(self, event: Event) -> None:
        if (external := self._all[event[2]]).group.startswith(UNDECLARED_DEPARTURE):
            fault = external.stem.removeprefix("ext:").removeprefix(kinds.PREFIX)
            self._world.assume(
                f"{fault} can happen, which neither the scenario nor the target's faults say"
            )
        super().take(event)

    def _holds(self, event: Event) -> bool:
        """Return whether an external event is enabled. A fault that is grouped with an `interrupt` input
        stays disabled until that interrupt has taken effect.
        """
        external = self._all[event[2]]
        if kind_of(external) is kinds.DISK_POINT:  # On a node that is down, it awaits the restart.
            return not (parse_point(external).starts_anew and self._world.has_delivered())
        if (
            kind_of(external) is kinds.DISK_WORKS
            and not self._world.legacy.blames_stops_on_disk_faults
        ):
            return True  # A disk can be repaired while its node is down or paused.
        if is_offline(external):
            return not self._world.alive(event[1])
        # A pause would hold up the end of the grace period.
        is_stopping = self._world.services.is_stopping(event[1])
        if is_stopping and kind_of(external) in (kinds.PAUSE, kinds.TERMINATE):
            return False
        if external.group and not is_interrupt(external):
            for other in (*self.open(), *self._aimed):
                if is_interrupt(other) and other.group == external.group:
                    return False
        return super()._holds(event)
