"""The invariant that a host does not receive its own broadcast."""

from __future__ import annotations

from dataclasses import dataclass

from demi.core.invariant import Detail, Memory, Severity, View
from demi.targets.sdn.view import NetworkView

_CONDITION = "hosts are harmed by their own broadcasts; --echoes makes that a failure"


@dataclass(slots=True)
class BroadcastEcho:
    """The invariant that no broadcast returns to its sender.

    Attributes:
        is_chosen: The user has asked for this check. Otherwise a violation is only possible, and waits for
            the end of the run, so that it hides no other.
        final_pings: How many pairs of hosts ping each other at that end.
    """

    is_chosen: bool
    final_pings: int
    name: str = "BroadcastEcho"
    doc: str = "no broadcast returns to its sender"

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report the first host that has received its own broadcast."""
        assert isinstance(view, NetworkView)
        traffic = view.world.traffic
        if not traffic.echoed:
            return memory, None
        nodes = (traffic.echoed,)
        text = f"{traffic.echoed} has received its own broadcast"
        if self.is_chosen:
            return memory, Detail(nodes, text)
        if not view.settled or len(traffic.tried) < max(1, self.final_pings):
            return memory, None
        return memory, Detail(nodes, text, severity=Severity.POSSIBLE, condition=_CONDITION)
