"""Aim a fault at the middle of a request: `[demi.interrupt("db", turns=7), demi.crash("db")]`.

A fault in the same group as an interruption is enabled only after that has preempted a thread. A fault
on its own happens whenever the strategy chooses.
"""

from __future__ import annotations

from typing import Any

from demi.core.events import UNDECLARED_DEPARTURE, Event, External
from demi.faults import kinds
from demi.faults.clusters.actions import is_offline
from demi.faults.clusters.load import read_redrawing
from demi.faults.clusters.points import parse_point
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
        if (number := read_redrawing(external)) is not None:
            self._world.redraw(number)
        host = self._world.kernel.hosts[event[1]]
        if kind_of(external) is kinds.RESUME and self._is_frozen(event[1]):
            self.withdraw(event)
            self._world.services.thaw(host)
            self.refresh()
            return
        super().take(event)
        if kind_of(external) is kinds.FREEZE:
            self.refresh()

    def _is_frozen(self, node: int) -> bool:
        return bool(self._world.kernel.hosts[node].is_frozen)

    def _fits_program(self, kind: kinds.FaultKind, node: int) -> bool:
        """Return whether the state of a node's program allows a kind of fault."""
        services = self._world.services
        if kind in kinds.COMMAND_CHANGES and (node in services.upgraded) == (kind is kinds.UPGRADE):
            return False
        if kind is kinds.SEND_SIGNAL and self._world.kernel.hosts[node].main is None:
            return False
        # A pause would hold up the end of the grace period, and a frozen program handles no signal.
        needs_running = kind.family in (kinds.PAUSE, kinds.TERMINATE, kinds.SEND_SIGNAL)
        return not (needs_running and (services.is_stopping(node) or self._is_frozen(node)))

    def _holds(self, event: Event) -> bool:
        """Return whether an external event is enabled. A fault that is grouped with an `interrupt` input
        stays disabled until that interrupt has taken effect.
        """
        external = self._all[event[2]]
        if kind_of(external) in kinds.POINTS:  # On a node that is down, it awaits the restart.
            return not (parse_point(external).starts_anew and self._world.has_delivered())
        if kind_of(external) is kinds.DISK_WORKS:
            return True  # A disk can be repaired while its node is down or paused.
        if is_offline(external):
            return not self._world.alive(event[1])
        if (kind := kind_of(external)) is kinds.RESUME and self._is_frozen(event[1]):
            return True
        if kind is not None and not self._fits_program(kind, event[1]):
            return False
        if external.group and not is_interrupt(external):
            for other in (*self.open(), *self._aimed):
                if is_interrupt(other) and other.group == external.group:
                    return False
        return super()._holds(event)
