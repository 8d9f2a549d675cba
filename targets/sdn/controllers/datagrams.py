"""Capture the datagrams that an in-process controller sends to other controllers.

A controller addresses others by name, as in `sendto(data, ("c2", 7000))`. Stream connections between
controllers are not supported, and fail with "no route to host".
"""

from __future__ import annotations

from typing import Any

from demi.core.world import Step
from demi.interpose.network.nodes import NodeDatagrams, NodePorts
from demi.interpose.threads.host import ThreadHost
from demi.interpose.threads.kernel import Kernel
from demi.machine.lanes import LaneNet
from demi.machine.tcp import Address
from demi.targets.sdn.controllers.interface import Between


class Datagrams(NodePorts):
    """The simulated network of one controller, which queues datagrams addressed to other machines."""

    foreign = True

    def __init__(self, kernel: Kernel) -> None:
        """Create a network for `kernel` without any links, so that every datagram to another machine is
        queued.
        """
        links = LaneNet([], [])
        links.step = Step((0, 0, 0, 0))
        super().__init__(kernel, links)
        self._sent: list[tuple[str, Between]] = []

    def drop_unroutable(self, sock: NodeDatagrams, data: bytes, address: Address) -> None:
        """Queue a datagram for another machine so that `sent` returns it, instead of dropping it as the
        base class does.
        """
        self._sent.append((address[0], Between(data, address[1], sock.local[1])))

    def sent(self) -> list[tuple[str, Between]]:
        """Return the (receiver name, datagram) pairs sent since the last call."""
        found = self._sent
        self._sent = []
        return found

    def comes(self, host: ThreadHost, name: str, message: Between) -> None:
        """Deliver a datagram from another controller, or drop it if no socket is bound to its port."""
        there: Any = next(iter(host.machine.datagrams.get(message.port, ())), None)
        if there is not None:
            there.on_datagram(message.data, (name, message.sender))
