"""What the fuzzer may do to a network, and how often.

A failure and its repair are one atomic group, so shrinking never keeps a repair of
something that did not break.

Not here: what the inputs do (`outside.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from demi.core.errors import TargetError, nearest
from demi.core.events import External, Kind
from demi.core.target import MANY, Choice, Config, Profile
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.outside import is_address

Draw = Callable[[int], int]
USUAL = "usual"
_OURS = "send:6 migrate:1"
_YOURS = f"{_OURS} twice:1"  # what applications keep of a switch must survive its next connection
STEPS = 6000
FLOW_PORTS = 20  # UDP ports of a service that hosts talk to


def profile(
    topology: Topology,
    inputs: Mapping[str, float],
    count: tuple[int, int],
    spacing: tuple[int, int],
    service: str = "",
    datagrams: bool = False,
) -> Profile:
    """inputs: name of a choice -> weight.  count: how many inputs.  spacing: steps between them.

    service: an IPv4 address that hosts send to with the choice `flow`.  datagrams: the control network
    carries datagrams between proxies and agents.
    """
    if service and not is_address(service):
        raise TargetError(
            f"service: {service!r} is no IPv4 address", remedy="such as 10.0.0.99; ports are drawn"
        )
    makers = _makers(topology, service, datagrams)
    choices = tuple(
        Choice(name, weight, makers[name]) for name, weight in inputs.items() if name in makers
    )
    return Profile(choices=choices, items=count, spacing=spacing, steps=STEPS)


def drawn_inputs(config: Config, known: Sequence[str]) -> str:
    """The setting `inputs`; the usual ones are those of them that are known in this network.

    They are more for an application that is not one of `apps`.
    """
    if config["inputs"] != USUAL:
        return str(config["inputs"])
    usual = _YOURS if config["app"].endswith(".py") and not config["command"] else _OURS
    return " ".join(word for word in usual.split() if word.partition(":")[0] in known)


_NEEDS = {
    "flow": "--service 10.0.0.99 says where to", "agent": "it needs --coordination scl or rsm",
    "lose": "it needs --coordination scl or rsm", "send": "it needs two hosts",
    "arp": "it needs two hosts", "migrate": "it needs a host and two switches",
}  # fmt: skip


def read_inputs(text: str, known: Sequence[str], network: str) -> dict[str, float]:
    """`send:6 cut` as names and weights.  Raises TargetError for what is not among the known ones."""
    inputs: dict[str, float] = {}
    for word in text.split():
        name, _, weight = word.partition(":")
        if name not in known:
            remedy = _NEEDS.get(name) or nearest(name, known)
            raise TargetError(f"inputs: no input {name!r} in {network}", remedy=remedy)
        if name in inputs:
            raise TargetError(f"inputs: {name!r} is there twice")
        try:
            inputs[name] = float(weight or "1")
        except ValueError:
            inputs[name] = 0
        if not 0 < inputs[name] < MANY:
            raise TargetError(
                f"inputs: {word!r} is not name:weight", remedy="a positive number, as in send:6"
            )
    return inputs


def known_inputs(topology: Topology, service: str = "", datagrams: bool = False) -> list[str]:
    """Names of all choices."""
    return list(_makers(topology, service, datagrams))


Maker = Callable[[Draw, Sequence[str], int], Sequence[External]]


def _makers(topology: Topology, service: str, datagrams: bool) -> dict[str, Maker]:
    hosts, switches = topology.hosts, topology.switches
    links = [(a, b) for a, _, b, _ in topology.links]
    ports = [(a, p) for a, p, _, _ in topology.links] + [(b, q) for _, _, b, q in topology.links]

    def one(word: str, node: str, **args: object) -> External:
        return External(Kind.INJECT, (node,), word, args or None)

    def talk(word: str) -> Maker:
        def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
            src = draw(len(hosts))
            dst = (src + 1 + draw(len(hosts) - 1)) % len(hosts)
            return [one(word, hosts[src], to=hosts[dst])]

        return make

    def migrate(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        return [one("migrate", hosts[draw(len(hosts))], to=switches[draw(len(switches))])]

    def cut(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        link = links[draw(len(links))]
        return [External(Kind.CUT, link), External(Kind.HEAL, link)]

    def cut_for_good(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        return [External(Kind.CUT, links[draw(len(links))])]

    def crash(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        node = (switches[draw(len(switches))],)
        return [External(Kind.CRASH, node), External(Kind.RESTART, node)]

    def switch_down(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        return [External(Kind.CRASH, (switches[draw(len(switches))],))]

    known = frozenset((*hosts, *switches))

    def owning(names: Sequence[str]) -> list[str]:
        return [name for name in names if name not in known]

    def controller(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        owners = owning(names)
        node = (owners[draw(len(owners))],)
        return [External(Kind.CRASH, node), External(Kind.RESTART, node)]

    def kill(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        owners = owning(names)
        return [External(Kind.CRASH, (owners[draw(len(owners))],))]

    def both(first: str, second: str, ours: bool) -> Maker:
        def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
            nodes = switches if ours else owning(names)
            node = nodes[draw(len(nodes))]
            return [one(first, node), one(second, node)]

        return make

    def port(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        where, number = ports[draw(len(ports))]
        return [one("portdel", where, port=number), one("portadd", where, port=number)]

    def drop(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        link = links[draw(len(links))]
        return [External(Kind.DROP, link if draw(2) else (link[1], link[0]))]

    def wait(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        return [one("wait", names[0], seconds=1 + draw(10))]

    def flow(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        return [one("send", hosts[draw(len(hosts))], to=service, port=1 + draw(FLOW_PORTS))]

    def reload(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        return [one("reload", names[0])]

    makers: dict[str, Maker] = {"wait": wait, "reload": reload, "crash": crash, "down": switch_down}
    makers |= {"controller": controller, "kill": kill, "block": both("block", "unblock", True)}
    makers |= {
        "channel": both("disconnect", "reconnect", True),
        "twice": both("reopen", "lapse", True),
        "pause": both("pause", "resume", False),
        "part": _of_a_control_link(topology, "part", "join"),
        "split": _of_a_control_link(topology, "part"),
        "peers": _of_a_control_link(topology, "part", peers=True),
        "lag": _of_a_control_link(topology, "block", "unblock"),
    }
    if datagrams:
        makers |= {"agent": lambda draw, names, i: [one("agent", switches[draw(len(switches))])]}
        makers |= {"lose": _lost_to_a_controller(topology)}
    if hosts and service:
        makers["flow"] = flow
    if len(hosts) > 1:
        makers |= {"send": talk("send"), "arp": talk("arp")}
    if len(switches) > 1 and hosts:
        makers["migrate"] = migrate
    if links:
        makers |= {"cut": cut, "sever": cut_for_good, "port": port, "drop": drop}
    return makers


def _of_a_control_link(topology: Topology, *words: str, peers: bool = False) -> Maker:
    """Inputs about a link between a controller and a switch, or between two controllers.

    peers: only the latter, and nothing for a controller that is alone.
    """
    switches, network = topology.switches, frozenset((*topology.hosts, *topology.switches))

    def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        owners = [name for name in names if name not in network]
        ends = [(a, b) for a in owners for b in switches if not peers]
        ends += [(a, b) for at, a in enumerate(owners) for b in owners[at + 1 :]]
        links = [ends[draw(len(ends))]] if ends else []
        return [External(Kind.INJECT, link, word) for link in links for word in words]

    return make


def _lost_to_a_controller(topology: Topology) -> Maker:
    """The oldest datagram on the way from a switch to a controller is lost."""
    network = frozenset((*topology.hosts, *topology.switches))

    def make(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        owners = [name for name in names if name not in network]
        switch = topology.switches[draw(len(topology.switches))]
        return [External(Kind.DROP, (switch, owners[draw(len(owners))]))]

    return make
