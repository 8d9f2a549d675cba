"""Run a controller application against shadow switches, to learn which flow tables it wants.

A shadow switch is a simulated switch with nothing plugged in. It answers the handshake and all other
requests. `scl/proxy.py` and `check/orders.py` use this.
"""

from __future__ import annotations

from collections.abc import Mapping

from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.network.switch import TABLE_SIZE, Switch, ToChannel
from demi.targets.sdn.openflow.wire import Type, pack, split

ROUNDS_MAX = 10_000
"""The most request-reply rounds in one run, in case an application responds to every reply."""
CHANGES = frozenset((Type.FLOW_MOD, Type.GROUP_MOD, Type.PACKET_OUT, Type.PORT_MOD, Type.TABLE_MOD))


class Imagined:
    """Runs a controller against private shadow switches, so that their tables show the flow entries that
    it wants installed. `switches` holds them by datapath id.
    """

    def __init__(self, controller: Controller, table_size: int = TABLE_SIZE) -> None:
        self._controller = controller
        self._table_size = table_size
        self.switches: dict[int, Switch] = {}
        self._rest: dict[int, bytes] = {}

    def ports(self, dpid: int, states: Mapping[int, bool]) -> None:
        """Update the link state of a switch's ports. An unknown switch first connects to the controller."""
        known = self.switches.get(dpid)
        if known is None:
            if self._controller.connect(dpid):
                self.switches[dpid] = Switch(dpid, states, self._table_size)
                self._rest[dpid] = b""
                self._controller.feed(dpid, pack(Type.HELLO))
            return
        for port, up in sorted(states.items()):
            if known.forwarding.ports.get(port) != up:
                for effect in known.port(port, up):
                    assert isinstance(effect, ToChannel)
                    self._controller.feed(dpid, effect.data)

    def leave(self, dpid: int) -> None:
        """Disconnect a shadow switch from the controller."""
        if self.switches.pop(dpid, None) is not None:
            self._controller.disconnect(dpid)

    def run(self) -> list[tuple[int, bytes]]:
        """Run the application until quiescent, and return its modifying messages as (datapath id,
        message).
        """
        changes: list[tuple[int, bytes]] = []
        for _ in range(ROUNDS_MAX):
            self._controller.quiesce()
            said = self._controller.collect()
            for dpid in self._controller.closed():
                self.switches.pop(dpid, None)
            if not said:
                break
            for dpid, data in said:
                if dpid in self.switches:
                    changes += [(dpid, message) for message in self._answer(dpid, data)]
        return changes

    def _answer(self, dpid: int, data: bytes) -> list[bytes]:
        """Let a shadow switch process the application's bytes, and return the modifying messages among
        them.
        """
        whole, self._rest[dpid] = split(self._rest[dpid] + data)
        switch = self.switches[dpid]
        changes = []
        for message in whole:
            if message[1] in CHANGES:
                changes.append(message)
            if message[1] == Type.PACKET_OUT:
                continue  # there is nothing that it could reach
            for effect in switch.message(message, 0, self._controller.now):
                assert isinstance(effect, ToChannel)
                self._controller.feed(dpid, effect.data)
        return changes
