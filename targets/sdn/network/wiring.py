"""The physical network: which switches are up, which links work and where hosts are plugged in.

A port has a link exactly when its cable is intact and the other end is up. After every change, one pass
updates the affected ports of all switches.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from demi.targets.sdn.network.switch import TABLE_SIZE, Effect, Switch
from demi.targets.sdn.network.topology import Address, Topology

Port = tuple[str, int]
IP_BASE = 10 << 24
MakeSwitch = Callable[[int, Mapping[int, bool], int], Switch]
"""A switch factory that takes the datapath id, the link state of each port and the table size."""


class Host:
    """A simulated host. `at` is the port it is plugged into, and `heard` counts the frames it received."""

    __slots__ = ("at", "gateway", "heard", "ip", "mac", "name", "neighbours", "prefix", "waiting")

    def __init__(
        self, name: str, number: int, location: Port, address: Address | None = None
    ) -> None:
        """Create a host at the switch port `location`. `number` is its MAC address, from which its IPv4
        address derives unless that is given.
        """
        self.name = name
        self.mac = number
        self.ip, self.prefix, self.gateway = address or Address(IP_BASE + number)
        self.at = location
        self.heard = 0
        self.neighbours: dict[int, int] = {}
        """The MAC address of each IPv4 address that it has resolved."""
        self.waiting: dict[int, list[tuple[int, Callable[..., bytes]]]] = {}
        """For each unresolved address: the destination and the builder of each packet that needs it."""

    def next_hop(self, ip: int) -> int:
        """Return the address to which it sends packets for `ip`, or 0 if it has no route."""
        return self.gateway if (ip ^ self.ip) >> 32 - self.prefix else ip

    @property
    def ends(self) -> tuple[int, int]:
        """The host's (MAC, IPv4) address pair."""
        return self.mac, self.ip


class Wiring:
    """The current state of the physical network.

    Attributes:
        switches: Each switch by name, or None while it is down.
        cables: The far end of each cabled port.
        cut: The pairs of switches between which all links are cut.
        cut_ports: One end of each single link that is cut, of several between two switches.
        out: The ports that were removed.
    """

    def __init__(
        self, topology: Topology, table_size: int = TABLE_SIZE, make: MakeSwitch = Switch
    ) -> None:
        """Connect the topology's links and hosts, and create each switch by calling `make`, with all its
        ports up.
        """
        self.topology = topology
        self._make = make
        self.table_size = table_size
        self.cables: dict[Port, Port] = {}
        for a, p, b, q in topology.links:
            self.cables[a, p] = (b, q)
            self.cables[b, q] = (a, p)
        self.hosts = {
            name: Host(name, topology.macs[name], topology.at[name], topology.addresses.get(name))
            for name in topology.hosts
        }
        self.plugged: dict[Port, Host] = {host.at: host for host in self.hosts.values()}
        self.cut: set[tuple[str, str]] = set()
        self.cut_ports: set[Port] = set()
        self.out: set[Port] = set()
        self.version = 0
        self.switches: dict[str, Switch | None] = {
            name: make(topology.dpids[name], dict.fromkeys(topology.ports(name), True), table_size)
            for name in topology.switches
        }

    def linked(self, port: Port) -> bool:
        """Return whether a port has a host, or a working link to a running switch."""
        return port in self.plugged or (
            port not in self.out and self._has_carrier(port) and not self._is_shut(port)
        )

    def _is_shut(self, port: Port) -> bool:
        switch = self.switches[port[0]]
        return switch is not None and switch.is_shut(port[1])

    def _has_carrier(self, port: Port) -> bool:
        """Return whether the far end of a port's cable works."""
        if port in self.plugged:
            return True
        other = self.cables.get(port)
        if (
            other is None
            or other in self.out
            or self.switches[other[0]] is None
            or self._is_shut(other)
        ):
            return False
        return not self.is_cut(port)

    def is_cut(self, port: Port) -> bool:
        """Return whether the cable at a port is cut."""
        other = self.cables[port]
        is_cut_alone = port in self.cut_ports or other in self.cut_ports
        return is_cut_alone or pair(port[0], other[0]) in self.cut

    def far_end(self, port: Port) -> Port | Host | None:
        """Return the host or port that a packet leaving by this port reaches, or None."""
        host = self.plugged.get(port)
        if host is not None:
            return host
        return self.cables[port] if port in self.cables and self.linked(port) else None

    def update(self) -> Iterator[tuple[str, Effect]]:
        """Update the link state of all ports of running switches, and yield their notifications."""
        self.version += 1
        for name, switch in self.switches.items():
            if switch is None:
                continue
            for port, up in sorted(switch.forwarding.ports.items()):
                now = self._has_carrier((name, port))
                if now != up:
                    for effect in switch.port(port, now):
                        yield name, effect

    def migrate(self, host: Host, to: Port) -> Iterator[tuple[str, Effect]]:
        """Move a host to another port, creating the port if needed, and yield the switches' notifications."""
        del self.plugged[host.at]
        yield from self.update()
        host.at = to
        self.plugged[to] = host
        switch = self.switches[to[0]]
        if switch is not None and to[1] not in switch.forwarding.ports:
            self.out.discard(to)
            for effect in switch.port(to[1], True):
                yield to[0], effect
        yield from self.update()

    def take_out(self, port: Port) -> Iterator[tuple[str, Effect]]:
        """Remove a port from its switch, and yield the switches' notifications."""
        switch = self.switches[port[0]]
        assert switch is not None
        self.out.add(port)
        for effect in switch.port(port[1], None):
            yield port[0], effect
        yield from self.update()

    def put_in(self, port: Port) -> Iterator[tuple[str, Effect]]:
        """Add a removed port back to its switch, and yield the switches' notifications."""
        switch = self.switches[port[0]]
        assert switch is not None
        self.out.discard(port)
        for effect in switch.port(port[1], self.linked(port)):
            yield port[0], effect
        yield from self.update()

    def crash(self, name: str) -> Iterator[tuple[str, Effect]]:
        """Power off a switch, which loses its tables, and yield its neighbours' notifications."""
        self.switches[name] = None
        yield from self.update()

    def restart(self, name: str) -> Iterator[tuple[str, Effect]]:
        """Start a switch with empty tables, and yield its neighbours' notifications."""
        here = {port for where, port in (*self.cables, *self.plugged) if where == name}
        ports = {p: self.linked((name, p)) for p in sorted(here) if (name, p) not in self.out}
        self.switches[name] = self._make(self.topology.dpids[name], ports, self.table_size)
        yield from self.update()

    def free_port(self, switch: str) -> int:
        """Return a port number above all that a switch has in use."""
        known: tuple[Port, ...] = (*self.cables, *self.plugged, *self.out)
        used: list[int] = [p for where, p in known if where == switch]
        it = self.switches[switch]
        here = list(it.forwarding.ports) if it is not None else []
        return max([*used, *here, 0]) + 1


def address_of(dpid: int, port: int) -> int:
    """Return the location-based IP address of a port: 10.SWITCH.SWITCH.PORT."""
    return IP_BASE | (dpid & 0xFFFF) << 8 | port & 0xFF


def pair(a: str, b: str) -> tuple[str, str]:
    """Return the key of the link between two switches: their names in order."""
    return (a, b) if (len(a), a) <= (len(b), b) else (b, a)
