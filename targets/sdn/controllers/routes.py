"""A built-in controller that installs static shortest-path routes to every host.

It is for networks where middleboxes or failures are under test, not the controller. It knows the
topology and reacts to link changes, but not to hosts that move.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from demi.targets.sdn.controllers.interface import Trouble
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import Instructions
from demi.targets.sdn.openflow.messages import ADD, DELETE, FlowMod, encode_flow_mod, port_state
from demi.targets.sdn.openflow.wire import Type, pack, unpack

Place = tuple[str, int]


class Routes:
    """A built-in `Controller` that installs shortest-path routes and has no threads or timers."""

    how = "static routes"
    exact = True

    def __init__(self, name: str, topology: Topology) -> None:
        """Create a stopped controller that knows the topology's switches and links in advance."""
        self.name = name
        self.alive = False
        self.now = 0.0
        self._topology = topology
        self._switches = {dpid: switch for switch, dpid in topology.dpids.items()}
        self._links: dict[str, dict[int, str]] = {name: {} for name in topology.switches}
        for a, p, b, q in topology.links:
            self._links[a][p] = b
            self._links[b][q] = a
        self._said: list[tuple[int, bytes]] = []
        self._given: dict[int, dict[str, int]] = {}
        self._down: set[Place] = set()
        self._stale = False  # do switches need other entries?

    def start(self, seed: int) -> None:
        """Reset the controller for a new run."""
        self.alive = True
        self.now = 0.0
        self._said = []
        self._given = {}
        self._down = set()

    def restart(self) -> None:
        """Bring the controller back up, with no switches connected."""
        self.alive = True
        self._given = {}

    def crash(self) -> None:
        """Take the controller down, and forget the installed routes."""
        self.alive = False
        self._given = {}

    # ---- channels

    def connect(self, dpid: int) -> bool:
        """Greet a switch, and clear its flow table."""
        self._given[dpid] = {}
        self._stale = True
        self._said.append((dpid, pack(Type.HELLO)))
        everything = FlowMod(DELETE, 0, 0, (), Instructions())
        self._said.append((dpid, encode_flow_mod(everything)))
        return True

    def disconnect(self, dpid: int) -> None:
        """Forget the routes of a disconnected switch."""
        self._given.pop(dpid, None)

    def leave(self, dpid: int) -> bool:
        """Return False: this controller does not support half-open channels."""
        return False

    def lapse(self, dpid: int) -> None:
        """Do nothing: this controller has no half-open channels."""

    def closed(self) -> list[int]:
        """Return []: this controller never closes a channel."""
        return []

    def feed(self, dpid: int, data: bytes) -> None:
        """Process a message from a switch. Only port status changes have an effect."""
        message = unpack(data)
        if message.type == Type.PORT_STATUS:
            number, up = port_state(message)
            place = (self._switches[dpid], number)
            self._down = self._down - {place} if up else self._down | {place}
            self._stale = True

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the (datapath id, message) pairs produced since the last call."""
        said = self._said
        self._said = []
        return said

    # ---- routes

    def quiesce(self) -> None:
        """Recompute the routes if anything has changed, and queue the necessary flow-mods."""
        if not self._stale:
            return
        self._stale = False
        towards = {switch: self._towards(switch) for switch in dict.fromkeys(self._places())}
        for dpid, given in self._given.items():
            here = self._switches[dpid]
            wanted = {}
            for host, (switch, port) in self._topology.at.items():
                out = port if switch == here else towards[switch].get(here)
                if out is not None:
                    wanted[host] = out
            for host in dict.fromkeys((*wanted, *given)):
                if given.get(host) != wanted.get(host):
                    self._change(dpid, host, wanted.get(host))
            self._given[dpid] = wanted

    def _places(self) -> Iterator[str]:
        """Yield the switch of each host."""
        for switch, _ in self._topology.at.values():
            yield switch

    def _towards(self, to: str) -> dict[str, int]:
        """Search breadth-first, and return each switch's output port on a shortest path to `to`."""
        found: dict[str, int] = {}
        todo = [to]
        for here in todo:
            for port, there in self._links[here].items():
                if there == to or there in found or (here, port) in self._down:
                    continue
                back = next(p for p, far in self._links[there].items() if far == here)
                if (there, back) not in self._down:
                    found[there] = back
                    todo.append(there)
        return found

    def _change(self, dpid: int, host: str, port: int | None) -> None:
        """Queue a flow-mod that routes a host's packets to `port`, or deletes the route if that is None."""
        match = ((oxm.ETH_DST, self._topology.macs[host], oxm.full_mask(oxm.ETH_DST)),)
        todo = Instructions() if port is None else Instructions((("output", port, 0),))
        command = DELETE if port is None else ADD
        self._said.append((dpid, encode_flow_mod(FlowMod(command, 0, 1, match, todo))))

    def reload(self) -> None:
        """Do nothing: this controller has no configuration."""

    def memory(self) -> int:
        """Return 0: this controller's memory is not measured."""
        return 0

    def apps(self) -> Mapping[str, object]:
        """Return {}: this controller has no applications."""
        return {}

    def close(self) -> None:
        """Do nothing: this controller holds no resources."""

    # ---- time and what is said

    def advance(self, seconds: float) -> None:
        """Advance the controller's clock."""
        self.now += seconds

    def deadline(self) -> float | None:
        """Return None: this controller has no timers."""
        return None

    def errors(self) -> list[Trouble]:
        """Return []: this controller reports no errors."""
        return []

    def log(self) -> list[str]:
        """Return []: this controller does not log."""
        return []
