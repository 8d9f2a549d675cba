"""Compare the controller's view of the topology with the real network.

This reads the `links` and `hosts` of applications, and the `dps` of os-ken's topology component.
Something that does not exist is reported as soon as the network is quiescent. A missing link is
reported only after `seconds` without changes, since discovery takes time. This is the correspondence
invariant of STS (SIGCOMM'14, section 4).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from demi.core.invariant import Detail, Memory, View
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.network.wiring import Port, Wiring
from demi.targets.sdn.view import NetworkView

Links = set[tuple[Port, Port]]


def believed_links(app: object, topology: Topology) -> Links | None:
    """Return the links in an application's topology as (from, to) ports, or None if it keeps none."""
    links = getattr(app, "links", None)
    if not isinstance(links, dict):
        return None
    found: Links = set()
    for key, value in links.items():
        if hasattr(key, "src"):  # os-ken's Link, with the time when it was last seen
            ends = (key.src.dpid, key.src.port_no), (key.dst.dpid, key.dst.port_no)
        else:
            ends = key, value
        (a, p), (b, q) = ends
        found.add(((topology.switch(a), p), (topology.switch(b), q)))
    return found


def believed_hosts(app: object, topology: Topology) -> Mapping[str, Port]:
    """Return the port at which an application locates each host of the network."""
    hosts = getattr(app, "hosts", None)
    found: dict[str, Port] = {}
    for mac, value in hosts.items() if isinstance(hosts, dict) else ():
        location = (value.port.dpid, value.port.port_no) if hasattr(value, "port") else value
        name = topology.host(int(str(mac).replace(":", ""), 16))
        if name:
            found[name] = (topology.switch(location[0]), location[1])
    return found


def believed_switches(app: object, topology: Topology) -> set[str]:
    """Return the switches that os-ken's topology component considers connected."""
    known = getattr(app, "dps", None)
    return {topology.switch(dpid) for dpid in known} if isinstance(known, dict) else set()


def real_links(wiring: Wiring) -> Links:
    """Return the working links between running switches."""
    return {
        (near, far)
        for near, far in wiring.cables.items()
        if wiring.linked(near) and wiring.switches[near[0]] is not None
    }


@dataclass(slots=True)
class ControllerMap:
    """The invariant that a controller's topology has nothing that does not exist, and lacks no link for
    long.
    """

    seconds: float
    name: str = "ControllerMap"
    doc: str = "the controller's view of links and hosts matches the network"

    must_apply = True

    def premise(self, view: View) -> bool:
        """Return whether an application keeps anything that can be compared with the network."""
        assert isinstance(view, NetworkView)
        apps = (app for controller in view.world.controllers for app in controller.apps().values())
        return any(
            isinstance(getattr(app, name, None), dict)
            for app in apps
            for name in ("links", "hosts", "dps")
        )

    def start(self) -> Memory:
        """Return the empty memory with which this invariant begins a run."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Compare each application's topology with the real one, when the network is quiescent."""
        assert isinstance(view, NetworkView)
        if not view.settled:
            return memory, None
        world = view.world
        version = world.wiring.version
        now = world.clock.now
        if not memory or memory[0] != version:
            memory = (version, now)
        late = now - memory[1] >= self.seconds
        for node, controller in enumerate(world.controllers):
            connected = {world.names[switch] for who, switch in world.open if who == node}
            for name, app in sorted(controller.apps().items()):
                ghosts = believed_switches(app, world.topology) - connected
                for role, nodes, text in (
                    *_ghost_switches(ghosts),
                    *_map_errors(app, world.wiring, late),
                ):
                    who = f"{controller.name} ({name})"
                    return memory, Detail((controller.name, *nodes), f"{who} {text}", role)
        return memory, None


Wrong = tuple[str, tuple[str, ...], str]


def _ghost_switches(names: set[str]) -> Iterator[Wrong]:
    """Yield a violation for each switch that the controller wrongly considers connected."""
    for name in sorted(names):
        yield "ghost switch", (name,), f"believes in {name}, which is not connected"


def _map_errors(app: object, wiring: Wiring, late: bool) -> Iterator[Wrong]:
    """Yield the differences between an application's topology and the real one.

    Links that the application lacks are included only if `late` is set.
    """
    believed = believed_links(app, wiring.topology)
    real = real_links(wiring)
    if believed is not None:
        for a, b in sorted(believed - real):
            yield (
                "ghost link",
                (a[0],),
                f"believes in the link {_port_label(a)} > {_port_label(b)}, which is not there",
            )
        for a, b in sorted(real - believed) if late else ():
            yield (
                "unknown link",
                (a[0],),
                f"does not know of the link {_port_label(a)} > {_port_label(b)}",
            )
    for name, location in sorted(believed_hosts(app, wiring.topology).items()):
        host = wiring.hosts[name]
        if host.at != location:
            yield (
                "misplaced host",
                (name,),
                f"believes {name} at {_port_label(location)}; it is at {_port_label(host.at)}",
            )


def _port_label(port: Port) -> str:
    """Format a port as `s1:2`."""
    return f"{port[0]}:{port[1]}"
