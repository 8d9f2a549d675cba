"""Turn a solver's failover tables into OpenFlow fast-failover groups, for display and for controllers.

The groups are also installed in simulated switches and checked again, to catch translation errors.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import astuple
from typing import NamedTuple

from demi.targets.sdn.check.fates import Fates
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.network.wiring import Wiring
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import Instructions
from demi.targets.sdn.openflow.messages import (
    ADD,
    Bucket,
    FlowMod,
    GroupMod,
    encode_flow_mod,
    encode_group_mod,
)
from demi.targets.sdn.openflow.wire import Port
from demi.targets.sdn.resilience.graph import HOST, Graph, bits, ports
from demi.targets.sdn.resilience.real_tables import Lost, smallest
from demi.targets.sdn.resilience.synthesis import Choice, Groups

FAILOVER = 3  # the kind of a fast-failover group
MAX_LEN = 0xFFFF  # of an output that is no controller: without meaning


class Row(NamedTuple):
    """One failover rule: packets that enter by `port` (0 for hosts) leave by the first live port of
    `tries`.

    Attributes:
        came, said: The ingress and the ports to try, as text.
    """

    switch: str
    port: int
    tries: tuple[int, ...]
    came: str
    said: str


def rows(topology: Topology, graph: Graph, groups: Groups, true: frozenset[int]) -> list[Row]:
    """Return the failover rules of every switch except the destination's, from the solver's assignment."""
    plug = ports(topology)
    names = graph.names
    found = []
    for switch, name in enumerate(names):
        if switch == graph.to:
            continue
        for came in (*[HOST] * (switch in graph.sources), *bits(graph.at[switch])):
            order = groups.order(switch, came, true)
            far = [names[graph.far(link, switch)] for link in order]
            said = ", ".join(
                "back" if link == came else to for link, to in zip(order, far, strict=True)
            )
            tries = tuple([plug[switch, link] for link in order])
            port = 0 if came == HOST else plug[switch, came]
            found.append(Row(name, port, tries, entered(graph, switch, came), said))
    return found


def entered(graph: Graph, switch: int, came: int) -> str:
    """Name the neighbour from which packets enter a switch by the link `came`, or "its hosts"."""
    return "its hosts" if came == HOST else graph.names[graph.far(came, switch)]


def lines(graph: Graph, choices: Iterable[Choice]) -> Iterator[tuple[str, str, str]]:
    """Format general forwarding choices as (switch, ingress and live links, next hop)."""
    for switch, came, up, out in map(astuple, choices):
        others = ", ".join(graph.names[graph.far(link, switch)] for link in bits(up))
        far = "back" if out == came else graph.names[graph.far(out, switch)]
        yield graph.names[switch], f"{entered(graph, switch, came)}; up: {others}", far


def written(topology: Topology, host: str, table: Iterable[Row]) -> list[dict[str, object]]:
    """Return the failover rules as JSON rows for a controller, with datapath ids and MAC addresses."""
    where, port = topology.at[host]
    mac = ":".join(f"{byte:02x}" for byte in topology.macs[host].to_bytes(6, "big"))
    last = Row(where, 0, (port,), "", "")
    return [
        {
            "dpid": topology.dpids[row.switch],
            "to": mac,
            "in_port": row.port,
            "ports": list(row.tries),
        }
        for row in (last, *table)
    ]


def messages(topology: Topology, host: str, table: list[Row]) -> Iterator[tuple[str, bytes]]:
    """Yield (switch, OpenFlow message) for each group and flow entry that implements the rules."""
    mac = topology.macs[host]
    to = ((oxm.ETH_DST, mac, oxm.full_mask(oxm.ETH_DST)),)
    where, port = topology.at[host]
    last = Instructions(apply=(("output", port, MAX_LEN),))
    yield where, encode_flow_mod(FlowMod(ADD, 0, 1, to, last))
    for row in table:
        buckets = tuple(
            [
                Bucket((("output", Port.IN_PORT if port == row.port else port, MAX_LEN),), 0, port)
                for port in row.tries
            ]
        )
        group = mac << 16 | row.port
        yield row.switch, encode_group_mod(GroupMod(0, FAILOVER, group, buckets))
        came = ((oxm.IN_PORT, row.port, oxm.full_mask(oxm.IN_PORT)),) if row.port else ()
        todo = Instructions(apply=(("group", group),))
        yield row.switch, encode_flow_mod(FlowMod(ADD, 0, 1 + bool(row.port), (*came, *to), todo))


def confirm(topology: Topology, host: str, table: list[Row], most: int) -> Lost | None:
    """Check the rules in simulated switches with up to `most` failed links; return a lost packet or None."""
    wiring = Wiring(topology)
    for name, message in messages(topology, host, table):
        switch = wiring.switches[name]
        assert switch is not None
        answered = switch.message(message, 0, 0.0)
        assert not answered, answered
    reach = frozenset((name, host) for name in topology.hosts if name != host)
    policy = Policy(reach=reach)
    fates = Fates(policy, {})
    fates.update(wiring)
    return smallest(wiring, [pair for pair, _ in fates.known()], policy, most)
