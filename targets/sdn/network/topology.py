"""Build network topologies from a short name or a file.

Networkx generates the graphs, so a name such as `fattree:4` is a few lines here.

    line:N  ring:N  mesh:N   N switches, one host each
    grid:N  cube:N           N rows of N switches; the 2^N corners of a cube of N dimensions
    single:N                 one switch, N hosts
    fattree:K                5K²/4 switches, K³/4 hosts (Al-Fares, Loukissas, Vahdat, SIGCOMM'08)
    PATH.json                {"hosts": {"h1": "s1"}, "links": [["s1", "s2"]]}, any names;
                             {"switches": {"core": 17, "edge": 18}} gives datapath ids
    PATH.py[:NAME,ARGUMENTS] a Mininet file, and which of its topologies (`mininet.py`)
    NAME without h2,s3,s1-s2 any of these less hosts, switches and links; ports keep their numbers
    NAME only h1,s1,s2,s1-s2 the same, saying what is left

Ports are numbered from 1: on each switch its hosts first, then its links in the order of their other ends.
A switch `s7` has datapath id 7 and a host `h7` address 7 where nothing else is said; others have the least
that is free.  Not here: what is plugged in now (`wiring.py`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from math import isqrt
from pathlib import Path
from typing import NamedTuple

from demi.core.errors import TargetError, nearest
from demi.targets.sdn.network.topology_file import (
    HOSTS_MAX,
    SWITCHES_MAX,
    check_topology,
    read_json,
)

WITHOUT = " without "
ONLY = " only "
_NAME = re.compile(r"(line|ring|mesh|grid|cube|fattree|single):(\d{1,3})")
_NUMBERED = re.compile(r"[sh]([1-9]\d{0,2})")


class Address(NamedTuple):
    """A host's IPv4 address, the length of its subnet's prefix, and its gateway or 0."""

    ip: int
    prefix: int = 8
    gateway: int = 0


@dataclass(frozen=True, slots=True)
class Topology:
    """The switches, hosts and links of a network.

    Attributes:
        switches, hosts: Their names, in order.
        at: The (switch, port) of each host.
        links: Each link once, as (switch, port, switch, port).
        dpids: The datapath id of each switch.
        macs: The MAC address of each host.
        addresses: The hosts' IPv4 addresses where they do not follow from the MAC address.
        has_static_arp: Whether hosts know all MAC addresses from the start.
        remarks: What the user should know about how the topology was read.
    """

    name: str
    switches: tuple[str, ...]
    hosts: tuple[str, ...]
    at: dict[str, tuple[str, int]]
    links: tuple[tuple[str, int, str, int], ...]
    dpids: dict[str, int]
    macs: dict[str, int]
    addresses: Mapping[str, Address] = field(default_factory=dict)
    has_static_arp: bool = False
    remarks: tuple[str, ...] = ()

    def parts(self) -> list[str]:
        """Return the names of all hosts, switches and links (`s1-s2`). Parallel links have one name."""
        links = dict.fromkeys(f"{a}-{b}" for a, _, b, _ in self.links)
        return [*self.hosts, *self.switches, *links]

    def has_parallel_links(self, a: str, b: str) -> bool:
        """Return whether several links join two switches."""
        return sum({a, b} == {link[0], link[2]} for link in self.links) > 1

    def require_simple(self, user: str) -> None:
        """Raise TargetError for parallel links or a looped cable, which `user` cannot handle."""
        seen: set[frozenset[str]] = set()
        for a, _, b, _ in self.links:
            if a == b or frozenset((a, b)) in seen:
                link = f"a link from {a} to itself" if a == b else f"a second link from {a} to {b}"
                raise TargetError(
                    f"{user} does not support {link}", where=self.name, remedy="remove that link"
                )
            seen.add(frozenset((a, b)))

    def switch(self, dpid: int) -> str:
        """Return the name of the switch with this datapath id, or a text such as `dpid 9` if there
        is none.
        """
        return next((name for name, it in self.dpids.items() if it == dpid), f"dpid {dpid}")

    def host(self, mac: int) -> str:
        """Return the name of the host with this MAC address, or ""."""
        return next((name for name, it in self.macs.items() if it == mac), "")

    def cabling(self) -> str:
        """Return the host locations and links as JSON, for an application's `cabling` option."""
        hosts = {
            ":".join(f"{byte:02x}" for byte in self.macs[host].to_bytes(6, "big")): [
                self.dpids[switch],
                port,
            ]
            for host, (switch, port) in self.at.items()
        }
        links = [[self.dpids[a], p, self.dpids[b], q] for a, p, b, q in self.links]
        return json.dumps({"hosts": hosts, "links": links})

    def ports(self, switch: str) -> list[int]:
        """Return the port numbers of a switch that have a host or a link."""
        used = [port for where, port in self.at.values() if where == switch]
        used += [p for a, p, b, q in self.links if a == switch]
        used += [q for a, p, b, q in self.links if b == switch]
        return sorted(used)


def find_topology(text: str) -> Topology:
    """Load a topology by name, such as `ring:4`, or from a JSON or Mininet file. Raises TargetError."""
    base, _, less = text.partition(WITHOUT)
    if less:
        return without(find_topology(base), less.split(","))
    base, _, left = text.partition(ONLY)
    if left:
        whole = find_topology(base)
        kept = left.split(",")
        return without(
            whole, [part for part in whole.parts() if part not in _check_part_names(whole, kept)]
        )
    named = _NAME.fullmatch(text)
    if named is not None:
        return _generate(text, named[1], int(named[2]))
    if text.lower().endswith(".json"):
        return from_data(text, read_json(Path(text)))
    script = re.fullmatch(r"(.*\.py)(?::(.+))?", text)
    if script is not None:
        from demi.targets.sdn.network.mininet import read_mininet

        return read_mininet(text, Path(script[1]), script[2] or "")
    known = ["line:3", "ring:4", "mesh:3", "fattree:4", "single:4", "grid:3", "cube:3"]
    raise TargetError(
        f"there is no built-in topology called {text!r}",
        remedy=nearest(text, known) + "; or a file that ends in .json, or a Mininet file",
    )


def whole_of(name: str) -> str:
    """Return a topology's name without its `without` or `only` suffix."""
    return name.partition(WITHOUT)[0].partition(ONLY)[0]


def without(topology: Topology, gone: Sequence[str]) -> Topology:
    """Return the topology with these hosts, switches and links (`s1-s2`) removed.

    Raises TargetError for an unknown part, or if no switch is left.
    """
    left_out = _check_part_names(topology, gone)
    switches = tuple(name for name in topology.switches if name not in left_out)
    if not switches:
        raise TargetError(f"{topology.name} must keep at least one switch")
    locations = {
        host: (where, port)
        for host, (where, port) in topology.at.items()
        if host not in left_out and where not in left_out
    }
    wired = tuple(
        (a, p, b, q) for a, p, b, q in topology.links if not left_out & {a, b, f"{a}-{b}"}
    )
    hosts = tuple(host for host in topology.hosts if host in locations)
    dpids = {name: topology.dpids[name] for name in switches}
    macs = {name: topology.macs[name] for name in hosts}
    left = replace(
        topology, switches=switches, hosts=hosts, at=locations, links=wired, dpids=dpids, macs=macs
    )
    root = whole_of(topology.name)
    kept = frozenset(left.parts())
    less = [part for part in find_topology(root).parts() if part not in kept]
    names = (root + WITHOUT + ",".join(less), root + ONLY + ",".join(left.parts()))
    return replace(left, name=min(names, key=len) if less else root)


def _check_part_names(topology: Topology, names: Sequence[str]) -> frozenset[str]:
    """Return the names as a set. Raises TargetError if one is not a part of the topology."""
    parts = topology.parts()
    for name in names:
        if name not in parts:
            raise TargetError(f"{topology.name} has no {name!r}", remedy=nearest(name, parts))
    return frozenset(names)


def _generate(text: str, kind: str, n: int) -> Topology:
    """Generate a standard topology, such as a line or ring, of size `n`."""
    import networkx as nx

    if kind == "fattree":
        return _fat_tree(text, n)
    if kind == "single":
        if not 1 <= n <= HOSTS_MAX:
            raise TargetError(f"topology {text!r}: single needs 1 to {HOSTS_MAX} hosts")
        return _build(text, {"s1": 1}, [(f"h{i}", "s1") for i in range(1, n + 1)], [])
    make, least, most = {
        "line": (nx.path_graph, 1, SWITCHES_MAX),
        "ring": (nx.cycle_graph, 3, SWITCHES_MAX),
        "mesh": (nx.complete_graph, 2, SWITCHES_MAX),
        "grid": (lambda side: nx.grid_2d_graph(side, side), 2, isqrt(SWITCHES_MAX)),
        "cube": (nx.hypercube_graph, 1, SWITCHES_MAX.bit_length() - 1),
    }[kind]
    if not least <= n <= most:
        raise TargetError(f"topology {text!r}: {kind} needs a number from {least} to {most}")
    graph = nx.convert_node_labels_to_integers(make(n), 1, "sorted")
    hosts = [(f"h{i}", f"s{i}") for i in graph]
    return _build(text, _numbered(len(graph)), hosts, [(f"s{a}", f"s{b}") for a, b in graph.edges])


def _numbered(count: int) -> dict[str, int]:
    """Return the datapath ids of the switches s1 to s`count`."""
    return {f"s{i}": i for i in range(1, count + 1)}


def _fat_tree(text: str, k: int) -> Topology:
    """Generate a fat tree with `k` pods."""
    if k % 2 or not 2 <= k <= 12:
        raise TargetError(f"topology {text!r}: a fat tree needs an even number from 2 to 12")
    half = k // 2
    core = half * half
    links: list[tuple[int, int]] = []
    hosts: list[tuple[str, str]] = []
    for pod in range(k):
        for edge in range(half):
            low = core + pod * k + half + edge + 1
            for up in range(half):
                links.append((core + pod * k + up + 1, low))
                hosts.append((f"h{len(hosts) + 1}", f"s{low}"))
        for up in range(half):
            links += [(up * half + c + 1, core + pod * k + up + 1) for c in range(half)]
    return _build(text, _numbered(core + k * k), hosts, [(f"s{a}", f"s{b}") for a, b in links])


def _build(
    text: str, dpids: dict[str, int], hosts: list[tuple[str, str]], links: list[tuple[str, str]]
) -> Topology:
    """Assemble a topology, ordering the switches by id and assigning port numbers."""
    switches = tuple(sorted(dpids, key=lambda name: dpids[name]))
    place = {name: index for index, name in enumerate(switches)}
    used = dict.fromkeys(switches, 0)

    def next_port(switch: str) -> int:
        """Allocate the next free port number of a switch."""
        used[switch] += 1
        return used[switch]

    locations = {host: (switch, next_port(switch)) for host, switch in hosts}
    ends = sorted(sorted((place[a], place[b])) for a, b in links)
    wired = tuple(
        [
            (switches[a], next_port(switches[a]), switches[b], next_port(switches[b]))
            for a, b in ends
        ]
    )
    names = tuple(host for host, _ in hosts)
    return Topology(text, switches, names, locations, wired, dpids, numbers(names))


def numbers(names: Sequence[str], given: Mapping[str, int] | None = None) -> dict[str, int]:
    """Assign each name a unique number: the given one, the one in the name (`s7`), or the lowest free one."""
    found: dict[str, int] = dict(given or {})
    taken = set(found.values())
    for name in names:
        own = _NUMBERED.fullmatch(name)
        if own is not None and name not in found and int(own[1]) not in taken:
            found[name] = int(own[1])
            taken.add(found[name])
    free = (n for n in count(1) if n not in taken)
    return {name: found[name] if name in found else next(free) for name in names}


def from_data(text: str, found: object) -> Topology:
    """Build a topology from the parsed JSON of the file `text`. Raises TargetError."""
    switches, hosts, links = check_topology(Path(text), found)
    dpids = numbers(list(switches), {name: dpid for name, dpid in switches.items() if dpid})
    order = numbers([host for host, _ in hosts])
    return _build(text, dpids, sorted(hosts, key=lambda pair: order[pair[0]]), links)
