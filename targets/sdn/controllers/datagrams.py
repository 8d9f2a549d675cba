"""Datagrams between intercepted controllers: each runs alone, so what is for another one leaves its kernel.

A controller names others as it would on a real network (`sendto(data, ("c2", 7000))`), and a
name that its own kernel does not know is another machine's.

Not here: streams between controllers; to connect to another one is refused as "no route to host".
"""

from __future__ import annotations

from typing import Any

from demi.core.world import Step
from demi.interpose.network.nodes import NodeDatagrams, NodePorts
from demi.interpose.threads.host import ThreadHost
from demi.interpose.threads.kernel import Kernel
from demi.machine.lanes import LaneNet
from demi.machine.rules import NEWEST
from demi.machine.tcp import Address
from demi.targets.sdn.controllers.interface import Between


class Datagrams(NodePorts):
    """The network of one controller, with a way out for datagrams."""

    foreign = True

    def __init__(self, kernel: Kernel) -> None:
        links = LaneNet([], [])
        links.step = Step((0, 0, 0, 0))
        super().__init__(kernel, links, NEWEST)
        self._sent: list[tuple[str, Between]] = []

    def astray(self, sock: NodeDatagrams, data: bytes, address: Address) -> None:
        self._sent.append((address[0], Between(data, address[1], sock.local[1])))

    def sent(self) -> list[tuple[str, Between]]:
        """What left since the last call, with the names of the receivers."""
        found, self._sent = self._sent, []
        return found

    def comes(self, host: ThreadHost, name: str, message: Between) -> None:
        """A datagram of another controller; where nobody listens it is lost."""
        there: Any = next(iter(host.machine.datagrams.get(message.port, ())), None)
        if there is not None:
            there.hears(message.data, (name, message.sender))
