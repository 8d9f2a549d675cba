"""The fuzzing profile of a network: which inputs are generated, and how often.

A failure and its repair form an atomic group, so minimization never keeps the repair alone.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import combinations

from demi.core.errors import TargetError, nearest
from demi.core.events import External, Item, Kind, Wait
from demi.core.target import MANY, Choice, Config, Profile
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.outside import is_address
from demi.targets.sdn.settings import has_real_hosts, has_virtual_time

Draw = Callable[[int], int]
USUAL = "usual"
_OURS = "send:6 migrate:1"
_YOURS = f"{_OURS} twice:1"  # what applications keep of a switch must survive its next connection
_REAL = "send:2 ping:2 stream:2 connect:2 flow:2 migrate:1 cut:1"
_LASTING = ("cut", "port", "twice")
STEPS = 6000
STEPS_PER_PING = 300
STEPS_PER_LINK = 600
"""What the final pings and the discovery of links add to the step limit."""
CABLES = 5
"""The step limit is meant for so many cables. It grows with them, since a flood crosses all."""
PAIRS_MAX = 66  # of final pings: all pairs of twelve hosts
HASTY_RUNS = 8  # In one of so many runs, traffic begins before discovery has finished.
FLOW_PORTS = 20  # UDP ports of a service that hosts talk to


def profile(
    topology: Topology,
    inputs: Mapping[str, float],
    count: tuple[int, int],
    spacing: tuple[int, int],
    service: str = "",
    datagrams: bool = False,
) -> Profile:
    """Build the fuzzing profile for a topology.

    Args:
        inputs: The weight of each kind of input.
        count: The range of the number of inputs.
        spacing: The range of steps between two inputs.
        service: The IPv4 address that the input `flow` sends to.
        datagrams: Whether the control network carries datagrams between proxies and agents.
    """
    if service and not is_address(service):
        raise TargetError(
            f"service: {service!r} is not an IPv4 address",
            remedy="give an address such as 10.0.0.99; demi chooses the ports",
        )
    makers = _makers(topology, service, datagrams)
    choices = tuple(
        Choice(name, weight, makers[name]) for name, weight in inputs.items() if name in makers
    )
    return Profile(choices=choices, items=count, spacing=spacing, steps=STEPS)


def with_real_hosts(plain: Profile, topology: Topology, has_final_pings: bool) -> Profile:
    """Return a profile whose runs mostly wait for discovery first, have faults that last until the
    controller has dealt with them, and end with pings between the hosts.
    """
    may_last = partial(_leaves_a_way, topology)
    choices = tuple(
        replace(choice, may_last=may_last) if choice.name in _LASTING else choice
        for choice in plain.choices
    )
    share = sum(c.weight for c in choices if c.may_last) / (sum(c.weight for c in choices) or 1)
    waits = 1 + round(share * plain.items[1])
    postfix: list[Item] = []
    for src, dst in pinged_pairs(topology.hosts) if has_final_pings else ():
        postfix += [Wait(), External(Kind.INJECT, (src,), "verify", {"to": dst})]
    discovery = STEPS_PER_LINK * len(topology.links) * waits
    size = max(1, (len(topology.links) + len(topology.hosts)) // CABLES)
    steps = size * (STEPS + STEPS_PER_PING * len(postfix) // 2) + discovery
    return replace(after_discovery(plain), choices=choices, postfix=tuple(postfix), steps=steps)


def after_discovery(plain: Profile) -> Profile:
    """Return a profile whose runs mostly wait until the controller has found the links."""
    return replace(plain, beginning=_beginning)


def _leaves_a_way(topology: Topology, fault: External) -> bool:
    """Return whether all switches that were connected still are during a fault.

    Otherwise no controller can deliver the packets, and an entry that awaits the repair does no harm.
    """
    ends = fault.nodes
    if fault.label == "portdel":
        port = fault.nodes[0], fault.args["port"]
        ends = next((a, b) for a, p, b, q in topology.links if port in ((a, p), (b, q)))
    elif fault.kind is not Kind.CUT:
        return True
    import networkx as nx

    graph = nx.MultiGraph([(a, b) for a, _, b, _ in topology.links])
    graph.remove_edge(*ends)
    return bool(nx.has_path(graph, *ends))


def _beginning(seed: int) -> Sequence[Item]:
    """Return what a run begins with: usually a wait until the network is quiescent."""
    return (Wait(),) if (seed + 1) % HASTY_RUNS else ()


def pinged_pairs(hosts: Sequence[str]) -> list[tuple[str, str]]:
    """Return all pairs of hosts or, if they are too many, each host with a few at various distances."""
    pairs = list(combinations(hosts, 2))
    if len(pairs) <= PAIRS_MAX:
        return pairs
    count = len(hosts)
    partners = max(1, PAIRS_MAX // len(hosts))
    distances = [max(1, count // 2 >> halvings) for halvings in range(partners)]
    chosen = [(host, hosts[(i + d) % count]) for d in distances for i, host in enumerate(hosts)]
    return list(dict.fromkeys(chosen))


def drawn_inputs(config: Config, known: Sequence[str]) -> str:
    """Return the `inputs` setting, expanding "usual" to the default inputs that this network supports."""
    if config["inputs"] != USUAL:
        return str(config["inputs"])
    usual = _YOURS if config["app"].endswith(".py") and not config["command"] else _OURS
    if has_real_hosts(config):
        is_black_box = config["command"] and not has_virtual_time(config)
        usual = _REAL if is_black_box else f"{_REAL} twice:1"
        usual += " channel:1"
    return " ".join(word for word in usual.split() if word.partition(":")[0] in known)


_NEEDS = {
    "flow": "--service 10.0.0.99 says where to",
    "agent": "this input needs --coordination scl or rsm",
    "lose": "this input needs --coordination scl or rsm",
    "send": "it needs two hosts",
    "ping": "it needs two hosts, and --hosts real",
    "stream": "it needs two hosts, and --hosts real",
    "connect": "it needs two hosts, and --hosts real",
    "arp": "it needs two hosts",
    "migrate": "this input needs a host and a switch",
}


def read_inputs(text: str, known: Sequence[str], network: str) -> dict[str, float]:
    """Parse a text such as `send:6 cut` into input weights. Raises TargetError for an unknown input."""
    inputs: dict[str, float] = {}
    for word in text.split():
        name, _, weight = word.partition(":")
        if name not in known:
            remedy = _NEEDS.get(name) or nearest(name, known)
            raise TargetError(f"inputs: no input {name!r} in {network}", remedy=remedy)
        if name in inputs:
            raise TargetError(f"inputs: {name!r} is listed twice")
        try:
            inputs[name] = float(weight or "1")
        except ValueError:
            inputs[name] = 0
        if not 0 < inputs[name] < MANY:
            raise TargetError(
                f"inputs: {word!r} does not have the form name:weight",
                remedy="give a positive weight, as in send:6",
            )
    return inputs


def known_inputs(
    topology: Topology, service: str = "", datagrams: bool = False, real_hosts: bool = False
) -> list[str]:
    """Return the names of all inputs that can be generated for this network."""
    names = _makers(topology, service, datagrams)
    return [name for name in names if real_hosts or name not in ("ping", "stream", "connect")]


Maker = Callable[[Draw, Sequence[str], int], Sequence[External]]


def _makers(topology: Topology, service: str, datagrams: bool) -> dict[str, Maker]:
    """Return the random generator of each kind of input that this network supports, by name."""
    hosts = topology.hosts
    switches = topology.switches
    cables = [link for link in topology.links if link[0] != link[2]]
    links = [(a, b) for a, _, b, _ in cables]
    ports = [(a, p) for a, p, _, _ in topology.links] + [(b, q) for _, _, b, q in topology.links]

    def make_input(word: str, node: str, **args: object) -> External:
        """Build an input event for one node."""
        return External(Kind.INJECT, (node,), word, args or None)

    def traffic(word: str) -> Maker:
        """Return a generator of inputs such as `send`, which go from one host to another."""

        def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
            """Generate traffic between two different random hosts."""
            src = draw(len(hosts))
            dst = (src + 1 + draw(len(hosts) - 1)) % len(hosts)
            return [make_input(word, hosts[src], to=hosts[dst])]

        return make

    def migrate(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate a move of a random host to a random switch."""
        return [make_input("migrate", hosts[draw(len(hosts))], to=switches[draw(len(switches))])]

    def cut(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the failure of a random link, and its repair."""
        a, port, b, _ = cables[draw(len(cables))]
        args = {"port": port} if topology.has_parallel_links(a, b) else None
        return [External(Kind.CUT, (a, b), args=args), External(Kind.HEAL, (a, b), args=args)]

    def cut_for_good(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the permanent failure of a random link."""
        return cut(draw, names, i)[:1]

    def crash(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the crash of a random switch, and its restart."""
        node = (switches[draw(len(switches))],)
        return [External(Kind.CRASH, node), External(Kind.RESTART, node)]

    def switch_down(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the permanent crash of a random switch."""
        return [External(Kind.CRASH, (switches[draw(len(switches))],))]

    known = frozenset((*hosts, *switches))

    def controller_names(names: Sequence[str]) -> list[str]:
        """Return those node names that belong to controllers."""
        return [name for name in names if name not in known]

    def controller(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the crash of a random controller, and its restart."""
        owners = controller_names(names)
        node = (owners[draw(len(owners))],)
        return [External(Kind.CRASH, node), External(Kind.RESTART, node)]

    def kill(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the permanent crash of a random controller."""
        owners = controller_names(names)
        return [External(Kind.CRASH, (owners[draw(len(owners))],))]

    def paired(first: str, second: str, ours: bool) -> Maker:
        """Return a generator of the input `first` followed by `second`, such as a fault and its repair,
        on one random node. That node is a switch if `ours` is true, and otherwise a controller.
        """

        def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
            """Generate the first input and then the second, for one random node."""
            nodes = switches if ours else controller_names(names)
            node = nodes[draw(len(nodes))]
            return [make_input(first, node), make_input(second, node)]

        return make

    def port(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the removal of a random link port, and its return."""
        where, number = ports[draw(len(ports))]
        return [
            make_input("portdel", where, port=number),
            make_input("portadd", where, port=number),
        ]

    def unplug(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the permanent removal of a random link port."""
        return port(draw, names, i)[:1]

    def drop(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the loss of one frame on a random link."""
        link = links[draw(len(links))]
        return [External(Kind.DROP, link if draw(2) else (link[1], link[0]))]

    def wait(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate a wait of 1 to 10 seconds."""
        return [make_input("wait", names[0], seconds=1 + draw(10))]

    def flow(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate a datagram from a random host to a random port of the service address."""
        return [make_input("send", hosts[draw(len(hosts))], to=service, port=1 + draw(FLOW_PORTS))]

    def reload(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate a configuration reload of the first controller."""
        return [make_input("reload", names[0])]

    makers: dict[str, Maker] = {"wait": wait, "reload": reload, "crash": crash, "down": switch_down}
    makers |= {"controller": controller, "kill": kill, "block": paired("block", "unblock", True)}
    makers |= {
        "channel": paired("disconnect", "reconnect", True),
        "twice": paired("reopen", "lapse", True),
        "pause": paired("pause", "resume", False),
        "part": _control_link_maker(topology, "part", "join"),
        "split": _control_link_maker(topology, "part"),
        "peers": _control_link_maker(topology, "part", peers=True),
        "lag": _control_link_maker(topology, "block", "unblock"),
    }
    if datagrams:
        makers |= {
            "agent": lambda draw, names, i: [make_input("agent", switches[draw(len(switches))])]
        }
        makers |= {"lose": _control_loss_maker(topology)}
    if hosts and service:
        makers["flow"] = flow
    if len(hosts) > 1:
        makers |= {word: traffic(word) for word in ("send", "arp", "ping", "stream", "connect")}
    if switches and hosts:
        makers["migrate"] = migrate
    if links:
        makers |= {"cut": cut, "sever": cut_for_good, "drop": drop}
    if ports:
        makers |= {"port": port, "unplug": unplug}
    return makers


def _control_link_maker(topology: Topology, *words: str, peers: bool = False) -> Maker:
    """Return a generator of the inputs `words` for a control link; with `peers`, only between controllers."""
    switches, network = topology.switches, frozenset((*topology.hosts, *topology.switches))

    def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the inputs for one random control link, if there is any."""
        owners = [name for name in names if name not in network]
        ends = [(a, b) for a in owners for b in switches if not peers]
        ends += [(a, b) for index, a in enumerate(owners) for b in owners[index + 1 :]]
        links = [ends[draw(len(ends))]] if ends else []
        return [External(Kind.INJECT, link, word) for link in links for word in words]

    return make


def _control_loss_maker(topology: Topology) -> Maker:
    """Return a generator of inputs that drop the oldest message from a switch to a controller."""
    network = frozenset((*topology.hosts, *topology.switches))

    def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate the loss of a message from a random switch to a random controller."""
        owners = [name for name in names if name not in network]
        switch = topology.switches[draw(len(topology.switches))]
        return [External(Kind.DROP, (switch, owners[draw(len(owners))]))]

    return make
