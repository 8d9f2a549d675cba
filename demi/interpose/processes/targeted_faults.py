"""Faults that are aimed inside a request: `[demi.interrupt("db", turns=7), demi.crash("db")]`.

What was drawn together with an interruption comes after it has stopped a thread, in the middle of the next
request; what was given alone happens as soon as a strategy wants it.

Not here: stopping the thread (`supervisor.py`).
"""

from __future__ import annotations

from typing import Any

from demi.core.events import INTERRUPT, Event, External
from demi.interpose.network.connection_faults import ConnectionFaults
from demi.interpose.network.ports import Ports


class AimedFaults(ConnectionFaults):
    """The faults of processes.  aimed: interruptions that wait for the next request of their node."""

    __slots__ = ("_aimed",)

    def __init__(self, world: Any, ports: Ports, aimed: list[External]) -> None:
        super().__init__(world, "a process", ports)
        self._aimed = aimed

    def _holds(self, event: Event) -> bool:
        external = self._all[event[2]]
        if external.group and external.label != INTERRUPT:
            for one in (*self.open(), *self._aimed):
                if one.label == INTERRUPT and one.group == external.group:
                    return False
        return super()._holds(event)
