"""Apply each kind of input event to the network.

An input changes only the wiring or a channel. Its consequences, such as a port status message and the
controller's reaction, are ordinary events. `outside.py` decides when an input is possible.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from demi.core.events import remove_sorted
from demi.targets.sdn.flight import control_link
from demi.targets.sdn.network.wiring import Host, Port, pair
from demi.targets.sdn.packets import ARP_REQUEST, ICMP, TCP, UDP, arp_frame
from demi.targets.sdn.scl.agent import Agent
from demi.targets.sdn.traffic import TCP_PORT, UDP_PORT

if TYPE_CHECKING:
    from demi.targets.sdn.world import NetworkWorld

Nodes = tuple[str, ...]
Args = Mapping[str, Any]


def _send(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Make a host send a UDP datagram to another host or a service address."""
    world.traffic.start(world.wiring.hosts[nodes[0]], UDP, args["to"], args.get("port", UDP_PORT))


def _ping(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Make a host send one ping."""
    world.traffic.start(world.wiring.hosts[nodes[0]], ICMP, args["to"])


def _stream(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Make a host send a series of pings."""
    world.traffic.begin_stream(world.wiring.hosts[nodes[0]], args["to"])


def _connect(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Make a host begin a TCP connection."""
    world.traffic.start(world.wiring.hosts[nodes[0]], TCP, args["to"], args.get("port", TCP_PORT))


def _verify(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Make a host ping another until it answers."""
    world.traffic.begin_final_ping(world.wiring.hosts[nodes[0]], world.wiring.hosts[args["to"]])


def _arp(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Make a host send an ARP request for another host."""
    src = world.wiring.hosts[nodes[0]]
    dst = world.wiring.hosts[args["to"]]
    world.host_sends(src, arp_frame(ARP_REQUEST, src.ends, (0, dst.ip)))


def _migrate(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Move a host to a free port of a switch, dropping the frames on its old link."""
    host = world.wiring.hosts[nodes[0]]
    where = world.index[host.name]
    world.lose(where, world.index[host.at[0]])
    world.lose(world.index[host.at[0]], where)
    world.spread(world.wiring.migrate(host, (args["to"], world.wiring.free_port(args["to"]))))
    if world.places:
        world.announce(host)


def _wait(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Allow more virtual time to pass."""
    world.clock.grant(float(args["seconds"]))


def _lose_on_cable(world: NetworkWorld, near: Port) -> None:
    """Drop the frames on the cable between two switches, but not those on a parallel one."""
    far = world.wiring.cables[near]
    world.lose_frames(world.index[near[0]], world.index[far[0]], far[1])
    world.lose_frames(world.index[far[0]], world.index[near[0]], near[1])


def _set_port(world: NetworkWorld, nodes: Nodes, args: Args, there: bool) -> None:
    """Add a port to a switch if `there` is true, or else remove it."""
    location = (nodes[0], int(args["port"]))
    far = world.wiring.far_end(location)
    if not there and isinstance(far, tuple):
        _lose_on_cable(world, location)
    elif not there and isinstance(far, Host):
        other = world.index[far.name]
        world.lose(world.index[nodes[0]], other)
        world.lose(other, world.index[nodes[0]])
    world.spread(world.wiring.put_in(location) if there else world.wiring.take_out(location))


def _crash(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Crash a controller or a switch, closing its channels and dropping its messages in flight."""
    name = nodes[0]
    node = world.index[nodes[0]]
    if node < len(world.controllers):
        world.controllers[node].crash()
        world.half_open = {pair: n for pair, n in world.half_open.items() if pair[0] != node}
        for other in world.talkers:
            world.lose(other, node)
        _for_each_switch(world, node, world.disconnect)
        world.paused.discard(node)
        world.clock.restart(node, world.current)
        return
    for other in range(len(world.names)):
        if other >= len(world.controllers):
            world.lose(node, other)
            world.lose(other, node)
    world.spread(world.wiring.crash(name))
    world.clock.restart(node, world.current)
    for who in range(len(world.controllers)):
        world.disconnect(who, node)


def _restart(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Restart a crashed controller or switch, and reconnect its control channels."""
    name = nodes[0]
    node = world.index[nodes[0]]
    if node < len(world.controllers):
        world.controllers[node].restart()
        world.run(node)
        for switch in world.topology.switches:
            if world.wiring.switches[switch] is not None:
                world.connect(node, world.index[switch])
        return
    world.spread(world.wiring.restart(name))
    _reconnect(world, nodes, args)


def _cut(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Cut the links between two switches, or the one at a port of the first, dropping their frames."""
    if "port" in args:
        _lose_on_cable(world, (nodes[0], args["port"]))
        world.wiring.cut_ports.add((nodes[0], args["port"]))
    else:
        world.lose(world.index[nodes[0]], world.index[nodes[1]])
        world.lose(world.index[nodes[1]], world.index[nodes[0]])
        world.wiring.cut.add(pair(*nodes))
    world.spread(world.wiring.update())


def _heal(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Restore a link between two switches."""
    if "port" in args:
        world.wiring.cut_ports.discard((nodes[0], args["port"]))
    else:
        world.wiring.cut.discard(pair(*nodes))
    world.spread(world.wiring.update())


def _drop(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Drop the oldest message in flight between two nodes."""
    oldest = world.in_flight(world.index[nodes[1]], world.index[nodes[0]])[0]
    world.network.drop(oldest)
    world.current.lost = [oldest]


def _for_each_switch(world: NetworkWorld, node: int, do: Callable[[int, int], None]) -> None:
    """Call `do(controller, switch)` for one controller and every switch."""
    for switch in world.topology.switches:
        do(node, world.index[switch])


def links(world: NetworkWorld, nodes: Nodes) -> list[tuple[int, int]]:
    """Return the control link between two nodes or, given one switch, its links to all controllers."""
    if len(nodes) > 1:
        return [control_link(world.index[nodes[0]], world.index[nodes[1]])]
    return [(who, world.index[nodes[0]]) for who in range(len(world.controllers))]


def _block(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Hold back all messages on the named control links."""
    for link in links(world, nodes):
        if link in world.open or link[1] < len(world.controllers):
            world.hold(*link)


def _for_each_link(
    do: Callable[[NetworkWorld, int, int], None],
) -> Callable[[NetworkWorld, Nodes, Args], None]:
    """Turn an operation on one control link into an input handler for all links that the input names."""

    def each(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
        """Apply the operation to each control link that the input names."""
        for link in links(world, nodes):
            do(world, *link)

    return each


def _reconnect(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Reopen the named control channels to the controllers that are running."""
    for who, switch in links(world, nodes):
        if world.controllers[who].alive:
            world.connect(who, switch)


def _restart_agent(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Restart the SCL agent of a switch."""
    switch = world.wiring.switches[nodes[0]]
    assert isinstance(switch, Agent)
    world.emit(nodes[0], switch.restart())


def _pause(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Pause a controller, so that no message is delivered to it."""
    node = world.index[nodes[0]]
    world.paused.add(node)
    for dst, src in world.channels():
        if dst == node:
            for event in world.in_flight(dst, src)[:1]:
                remove_sorted(world.events, event)


def _resume(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Resume a paused controller, and enable its waiting messages."""
    node = world.index[nodes[0]]
    world.paused.discard(node)
    for dst, src in world.channels():
        if dst == node:
            world.show(src, dst)
    world.run(node)


def _reload(world: NetworkWorld, nodes: Nodes, args: Args) -> None:
    """Make a controller reload its configuration."""
    node = world.index[nodes[0]]
    world.controllers[node].reload()
    world.run(node)


DO: dict[str, Callable[[NetworkWorld, Nodes, Args], None]] = {
    "send": _send,
    "ping": _ping,
    "stream": _stream,
    "connect": _connect,
    "verify": _verify,
    "arp": _arp,
    "migrate": _migrate,
    "wait": _wait,
    "crash": _crash,
    "restart": _restart,
    "cut": _cut,
    "heal": _heal,
    "drop": _drop,
    "pause": _pause,
    "resume": _resume,
    "reload": _reload,
    "block": _block,
    "reconnect": _reconnect,
    "agent": _restart_agent,
    "unblock": _for_each_link(lambda world, who, other: world.release(who, other)),
    "disconnect": _for_each_link(lambda world, who, switch: world.disconnect(who, switch)),
    "reopen": _for_each_link(lambda world, who, switch: world.reopen(who, switch)),
    "lapse": _for_each_link(lambda world, who, switch: world.lapse(who, switch)),
    "part": _for_each_link(lambda world, who, other: world.part(who, other)),
    "join": _for_each_link(lambda world, who, other: world.join(who, other)),
    "portdel": lambda w, n, a: _set_port(w, n, a, False),
    "portadd": lambda w, n, a: _set_port(w, n, a, True),
}
