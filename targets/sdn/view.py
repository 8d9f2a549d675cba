"""The view of a network that invariants and traces see.

Each port and flow entry of a switch is one field, so a trace shows which entry changed. The network is
"settled" when it is quiescent and its allowed time has passed; violations before that are transient.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from demi.core.events import Event
from demi.core.invariant import View, is_quiescent
from demi.targets.sdn.network.switch import Switch
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.oxm import Match
from demi.targets.sdn.openflow.readable import (
    instructions_text,
    match_text,
    port_config_text,
    port_name,
)
from demi.targets.sdn.packets import Hosts, mac_name

if TYPE_CHECKING:
    from demi.targets.sdn.world import NetworkWorld

GONE = "gone"


class NetworkView(View):
    """A read-only view of a network. `settled` says whether it is quiescent and fully connected."""

    def __init__(self, world: NetworkWorld) -> None:
        self.world = world
        self.names: Sequence[str] = world.names
        self.touched: Sequence[int] = range(len(world.names))
        self.settled = False
        self._seen: dict[int, dict[str, object]] = {}

    def update(self, events: Sequence[Event]) -> None:
        """Recompute `settled` after a step."""
        self.settled = is_quiescent(events) and self.is_control_plane_up()

    def touch(self, node: int) -> None:
        """Mark `node` as the only node changed by the current step so far."""
        self.touched = (node,)

    def also(self, node: int) -> None:
        """Mark one more node as changed by the current step."""
        if node not in self.touched:
            self.touched = (*self.touched, node)

    def is_control_plane_up(self) -> bool:
        """Return whether every running switch is connected to a controller, and nothing is blocked
        or paused.
        """
        world = self.world
        if world.held or world.paused or not any(c.alive for c in world.controllers):
            return False
        reached = {switch for _, switch in world.open}
        return all(
            switch is None or world.index[name] in reached
            for name, switch in world.wiring.switches.items()
        )

    def state(self, node: int) -> object:
        """Return a node's fields, or None while it is down.

        A switch's removed entries are shown as `gone`.
        """
        fields = self.fields(node)
        if fields is None or self.names[node] not in self.world.topology.dpids:
            return fields
        state = dict.fromkeys(self._seen.get(node, {}), GONE) | fields
        self._seen[node] = state
        return state

    def fields(self, node: int) -> dict[str, object] | None:
        """Return the current fields of a controller, host or switch, or None while it is down."""
        world = self.world
        name = self.names[node]
        if node < len(world.controllers):
            return {"up": True} if world.controllers[node].alive else None
        host = world.wiring.hosts.get(name)
        if host is not None:
            fields: dict[str, object] = {"at": f"{host.at[0]}:{host.at[1]}", "heard": host.heard}
            if world.traffic.is_real:
                known = sorted(mac_name(mac, world.mac_names) for mac in host.neighbours.values())
                fields["knows"] = " ".join(known)
                fields["waiting"] = sum(map(len, host.waiting.values()))
            return fields
        switch = world.wiring.switches[name]
        return None if switch is None else _switch_fields(switch, world.mac_names)


def _switch_fields(switch: Switch, hosts: Hosts) -> dict[str, object]:
    """Return a switch's ports, flow entries and groups as named fields."""
    fields: dict[str, object] = {}
    for number, up in sorted(switch.forwarding.ports.items()):
        fields[f"port {number}"] = "up" if up else "down"
        if config := switch.forwarding.config.get(number):
            fields[f"port {number} config"] = port_config_text(config)
    for index, table in enumerate(switch.forwarding.tables):
        for entry in table:
            fields[flow_name(index, entry.priority, entry.match, hosts)] = instructions_text(
                entry.instructions
            )
    for group in sorted(switch.forwarding.groups):
        fields[f"group {group}"] = len(switch.forwarding.groups[group].buckets)
    return fields


def flow_name(table: int, priority: int, match: Match, hosts: Hosts) -> str:
    """Name a flow entry by its match: `1: h1>h3` for a plain learned one, else `t2 p100 eth_type=0x800`."""
    exact = {index: value for index, value, mask in match if mask == oxm.full_mask(index)}
    head = f"t{table} " if table else ""
    if len(exact) == len(match) and set(exact) <= {oxm.IN_PORT, oxm.ETH_SRC, oxm.ETH_DST} and exact:
        port = f"{port_name(exact[oxm.IN_PORT])}: " if oxm.IN_PORT in exact else ""
        src = mac_name(exact[oxm.ETH_SRC], hosts) if oxm.ETH_SRC in exact else "*"
        dst = mac_name(exact[oxm.ETH_DST], hosts) if oxm.ETH_DST in exact else "*"
        tail = "" if priority == 1 else f" p{priority}"
        return f"{head}{port}{src}>{dst}{tail}"
    return f"{head}p{priority} {match_text(match)}"
