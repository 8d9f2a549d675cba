"""Stand-ins for Mininet's classes, which only record the network that a script describes.

`install` serves all of `mininet.*`. Whatever has no bearing on the topology accepts any use.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

COMMANDS: list[str] = []
"""The commands that the script has tried to run."""
NETWORKS: list[Mininet] = []


class Finished(BaseException):
    """The script has begun to use its network, so that is complete."""


def finish(*args: object, **options: object) -> None:
    """End the script."""
    raise Finished


def skip_command(*words: object, **options: object) -> str:
    """Record a command instead of running it, and return its empty output."""
    parts = words[0] if words and isinstance(words[0], list | tuple) else words
    COMMANDS.append(" ".join(map(str, parts)))
    return ""


def natural(text: object) -> list[object]:
    """Return the key by which Mininet sorts names, so that h2 comes before h10."""
    return [int(part) if part.isdecimal() else part for part in re.split(r"(\d+)", str(text))]


class Anything:
    """An object or base class that accepts every call and has every attribute."""

    def __init__(self, *args: object, **options: object) -> None:
        pass

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        return Anything()

    def __call__(self, *args: object, **options: object) -> Any:
        return Anything()

    def __iter__(self) -> Iterator[Any]:
        return iter(())


class Node(Anything):
    """A host or a switch of a network."""

    def __init__(self, name: str = "", *args: object, **options: Any) -> None:
        self.name = name
        self.params = options

    def __str__(self) -> str:
        return self.name

    def cmd(self, *words: object, **options: object) -> str:
        """Skip a command. One that sets the default route takes effect."""
        skip_command(*words)
        if re.search(r"route add default", COMMANDS[-1]):
            self.params["defaultRoute"] = COMMANDS.pop()
        return ""

    cmdPrint = sendCmd = cmd

    def popen(self, *words: object, **options: object) -> Anything:
        """Skip a command that would run in the background."""
        skip_command(*words)
        return Anything()

    def setIP(self, ip: str, prefixLen: int = 8, *args: object, **options: object) -> None:
        """Change the host's address."""
        self.params["ip"] = ip if "/" in ip else f"{ip}/{prefixLen}"

    def setMAC(self, mac: str, *args: object, **options: object) -> None:
        """Change the host's MAC address."""
        self.params["mac"] = mac

    def setDefaultRoute(self, route: str) -> None:
        """Change the host's default route."""
        self.params["defaultRoute"] = route

    def IP(self, *args: object) -> str:
        """Return the host's address."""
        return str(self.params.get("ip", "")).partition("/")[0]


class Topo:
    """A description of nodes and links."""

    def __init__(self, *args: object, **options: Any) -> None:
        self.node_options: dict[str, dict[str, Any]] = {}
        self.link_list: list[tuple[str, str, int, int]] = []
        self.hopts, self.sopts, self.lopts = (options.pop(f"{x}opts", {}) for x in "hsl")
        self.build(*args, **options)

    def build(self, *args: Any, **options: Any) -> None:
        """Add the nodes and links. Subclasses do that."""

    def addNode(self, name: str, **options: object) -> str:
        """Add a node, which is a host unless its options say `isSwitch`."""
        self.node_options[name] = options
        return name

    def addHost(self, name: str, **options: object) -> str:
        """Add a host."""
        return self.addNode(name, **(options or self.hopts))

    def addSwitch(self, name: str, **options: object) -> str:
        """Add a switch."""
        return self.addNode(name, isSwitch=True, **(options or self.sopts))

    def addLink(
        self,
        node1: object,
        node2: object,
        port1: int | None = None,
        port2: int | None = None,
        *args: object,
        **options: object,
    ) -> None:
        """Add a link. A port that is not given follows from the number of the node's links."""
        ends = str(node1), str(node2)
        first = self.next_port(ends[0]) if port1 is None else port1
        second = self.next_port(ends[1]) if port2 is None else port2
        self.link_list.append((*ends, first, second))

    def used_ports(self, name: str) -> list[int]:
        """Return the ports of a node that have a link."""
        return [p if a == name else q for a, b, p, q in self.link_list if name in (a, b)]

    def next_port(self, name: str) -> int:
        """Return the port that a node's next link gets."""
        return len(self.used_ports(name)) + self.isSwitch(name)

    def isSwitch(self, name: str) -> bool:
        """Return whether a node is a switch."""
        return bool(self.node_options[name].get("isSwitch"))

    def nodes(self, sort: bool = True) -> list[str]:
        """Return the names of all nodes."""
        return sorted(self.node_options, key=natural) if sort else list(self.node_options)

    def switches(self, sort: bool = True) -> list[str]:
        """Return the names of the switches."""
        return [name for name in self.nodes(sort) if self.isSwitch(name)]

    def hosts(self, sort: bool = True) -> list[str]:
        """Return the names of the hosts."""
        return [name for name in self.nodes(sort) if not self.isSwitch(name)]

    def links(self, sort: bool = False, **options: object) -> list[tuple[str, str]]:
        """Return the ends of all links."""
        return [(a, b) for a, b, _, _ in self.link_list]

    def port(self, src: str, dst: str) -> tuple[int, int]:
        """Return the ports at both ends of a link."""
        ports = {(a, b): (p, q) for a, b, p, q in self.link_list}
        return ports[src, dst] if (src, dst) in ports else ports[dst, src][::-1]

    def nodeInfo(self, name: str) -> dict[str, Any]:
        """Return the options of a node."""
        return self.node_options[name]


class SingleSwitchTopo(Topo):
    """One switch with k hosts."""

    def build(self, k: int = 2, **options: object) -> None:
        """Add the nodes and links."""
        switch = self.addSwitch("s1")
        for number in range(1, k + 1):
            self.addLink(self.addHost(f"h{number}"), switch)


class LinearTopo(Topo):
    """A line of k switches with n hosts each."""

    def build(self, k: int = 2, n: int = 1, **options: object) -> None:
        """Add the nodes and links."""
        for i in range(1, k + 1):
            switch = self.addSwitch(f"s{i}")
            for j in range(1, n + 1):
                self.addLink(self.addHost(f"h{i}" if n == 1 else f"h{j}s{i}"), switch)
            if i > 1:
                self.addLink(switch, f"s{i - 1}")


class TreeTopo(Topo):
    """A tree of switches with hosts as its leaves."""

    def build(self, depth: int = 1, fanout: int = 2) -> None:
        """Add the nodes and links."""

        def add_tree(levels: int) -> str:
            """Add a subtree, and return its root."""
            if not levels:
                return self.addHost(f"h{len(self.hosts()) + 1}")
            root = self.addSwitch(f"s{len(self.switches()) + 1}")
            for _ in range(fanout):
                self.addLink(root, add_tree(levels - 1))
            return root

        add_tree(depth)


class Mininet(Anything):
    """A network, which is made from a `Topo`, from single nodes and links, or from both."""

    def __init__(self, topo: Topo | None = None, *args: object, **options: Any) -> None:
        self.topo = topo
        self.plan = Topo()
        self.ip_base: str = options.get("ipBase", "10.0.0.0/8")
        self.has_static_arp = bool(options.get("autoStaticArp"))
        self.nameToNode: dict[str, Node] = {}
        self.hosts: list[Node] = []
        self.switches: list[Node] = []
        NETWORKS.append(self)
        if topo is not None:
            for name in topo.nodes():
                add = self.addSwitch if topo.isSwitch(name) else self.addHost
                add(name, **topo.nodeInfo(name))
            self.plan.link_list += topo.link_list

    def addHost(self, name: str, cls: object = None, **options: object) -> Node:
        """Add a host."""
        self.hosts.append(self._add(name, options))
        return self.hosts[-1]

    def addSwitch(self, name: str, cls: object = None, **options: object) -> Node:
        """Add a switch."""
        self.switches.append(self._add(name, {**options, "isSwitch": True}))
        return self.switches[-1]

    def _add(self, name: str, options: dict[str, object]) -> Node:
        """Add a node, whose options stay shared with the plan."""
        node = self.nameToNode[name] = Node(name)
        node.params = self.plan.node_options[name] = options
        return node

    def addLink(
        self,
        node1: object,
        node2: object,
        port1: int | None = None,
        port2: int | None = None,
        *args: object,
        **options: object,
    ) -> Anything:
        """Add a link. Unlike in a `Topo`, a port that is not given is one above the node's highest."""
        ports = [
            max(self.plan.used_ports(str(node)), default=0) + 1 if port is None else port
            for node, port in ((node1, port1), (node2, port2))
        ]
        self.plan.addLink(node1, node2, *ports)
        return Anything()

    def get(self, *names: str) -> Any:
        """Return a node, or a list of several. Controllers are not recorded, and accept any use."""
        nodes = [self.nameToNode.get(name, Anything()) for name in names]
        return nodes[0] if len(nodes) == 1 else nodes

    getNodeByName = __getitem__ = get

    def staticArp(self) -> None:
        """Let all hosts know each other's MAC addresses."""
        self.has_static_arp = True

    stop = interact = run = ping = pingAll = pingAllFull = pingPair = iperf = finish


def _link(node1: object, node2: object, *args: Any, **options: Any) -> Anything:
    """Stand for a class of links, of which scripts may create instances to connect two nodes."""
    return NETWORKS[-1].addLink(node1, node2, *args, **options)


def _inclusive_range(first: int, last: int) -> Iterable[int]:
    """Stand for `irange`."""
    return range(first, last + 1)


_PUBLIC: dict[str, dict[str, object]] = {
    "topo": {cls.__name__: cls for cls in (Topo, SingleSwitchTopo, LinearTopo)},
    "topolib": {"TreeTopo": TreeTopo},
    "net": {"Mininet": Mininet},
    "cli": {"CLI": finish},
    "link": {"Link": _link, "TCLink": _link, "Intf": Anything, "TCIntf": Anything},
    "util": {"irange": _inclusive_range, "natural": natural, "quietRun": skip_command},
    "log": dict.fromkeys(("setLogLevel", "info", "debug", "error", "warn", "lg"), Anything()),
    "node": dict.fromkeys(
        (
            *("Node", "Host", "CPULimitedHost", "Switch", "OVSSwitch", "OVSKernelSwitch"),
            *("UserSwitch", "Controller", "OVSController", "RemoteController"),
        ),
        Node,
    ),
}
"""The names of each module that matter, or that scripts import with a star."""
_BY_NAME = {name: value for names in _PUBLIC.values() for name, value in names.items()}


class _Finder:
    """Finds and loads the modules of Mininet."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec of a module of Mininet, or None for any other."""
        is_own = name.partition(".")[0] == "mininet"
        return ModuleSpec(name, self, is_package=True) if is_own else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Leave it to Python to create the module."""

    def exec_module(self, module: ModuleType) -> None:
        """Fill a module with its stand-ins."""

        def any_other(name: str) -> object:
            """Return a stand-in for a name that the module does not list."""
            if name.startswith("__") or name in _PUBLIC:
                raise AttributeError(name)
            return _BY_NAME.get(name, Anything)

        vars(module).update(_PUBLIC.get(module.__name__.partition(".")[2], {}))
        vars(module)["__getattr__"] = any_other


def install() -> None:
    """Serve `import mininet` from now on, also where the real one is installed."""
    sys.meta_path.insert(0, _Finder())
