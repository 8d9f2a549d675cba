"""Smaller networks and shorter waits, for the minimizer to try."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import cast

from demi.core.errors import TargetError
from demi.core.events import External
from demi.core.target import Config, Parts
from demi.core.world import World
from demi.targets.sdn.check.policy import Policy, find_policy
from demi.targets.sdn.network.topology import Topology, find_topology, without
from demi.targets.sdn.profile import drawn_inputs, known_inputs
from demi.targets.sdn.scl.coordination import NOBODY
from demi.targets.sdn.settings import has_real_hosts
from demi.targets.sdn.world import NetworkWorld


def parts(config: Config) -> Parts:
    """Return the hosts, switches and links that the minimizer may remove, in that order."""
    names = tuple(find_topology(config["topology"]).parts())
    return Parts(names, lambda gone: _without(config, gone), _smaller_world)


def _without(config: Config, gone: Sequence[str]) -> Config:
    """Return the configuration with these parts removed from its topology, policy and inputs."""
    whole = find_topology(config["topology"])
    left = without(whole, gone)
    # A reader would take an unreachable switch for the cause of lost packets.
    if _count_islands(left) > _count_islands(whole):
        raise TargetError(f"{left.name} is not connected")
    policy = find_policy(config["policy"], whole)
    datagrams = config["coordination"] != "none"
    known = known_inputs(left, config["service"], datagrams, has_real_hosts(config))
    drawn = [
        word for word in drawn_inputs(config, known).split() if word.partition(":")[0] in known
    ]
    switches = frozenset(left.switches)
    domains = [
        [name for name in word.split(",") if name in switches] for word in config["domains"].split()
    ]
    # Among real hosts, an empty policy demands more than none.
    rules = _policy(policy, frozenset(left.hosts), switches)
    return {
        **config,
        "topology": left.name,
        "domains": " ".join(",".join(domain) or NOBODY for domain in domains),
        "policy": rules or ("{}" if config["policy"] and has_real_hosts(config) else ""),
        "inputs": " ".join(drawn),
    }


def _count_islands(topology: Topology) -> int:
    import networkx as nx

    graph = nx.Graph([(first, second) for first, _, second, _ in topology.links])
    graph.add_nodes_from(topology.switches)
    return int(nx.number_connected_components(graph))


def _policy(policy: Policy, hosts: frozenset[str], switches: frozenset[str]) -> str:
    """Return, as JSON, the policy rules that concern only the remaining nodes; "" means the default."""
    rules: dict[str, list[list[str]]] = {}
    if policy.isolate:
        rules["isolate"] = [[a, b] for a, b in sorted(policy.isolate) if {a, b} <= hosts]
    if policy.waypoint:
        rules["waypoint"] = [
            [a, b, point]
            for (a, b), point in sorted(policy.waypoint.items())
            if {a, b} <= hosts and point in switches
        ]
    if policy.reach is not None:
        rules["reach"] = [[a, b] for a, b in sorted(policy.reach) if {a, b} <= hosts]
    return json.dumps(rules) if rules else ""


def _smaller_world(world: World, config: Config) -> World:
    """Build a world for a smaller topology that reuses the controllers of `world`."""
    return cast(NetworkWorld, world).smaller(find_topology(config["topology"]))


def simpler(inputs: Sequence[External]) -> Iterator[list[External]]:
    """Yield simpler input lists, by merging two consecutive waits or shortening one.

    Neither the total waiting time nor the number of waits ever grows.
    """
    waits = [index for index, item in enumerate(inputs) if item.label == "wait"]
    for position in waits:
        if position + 1 in waits:
            both = _seconds(inputs[position]) + _seconds(inputs[position + 1])
            yield [
                *inputs[:position],
                _with_duration(inputs[position], both),
                *inputs[position + 2 :],
            ]
    for position in waits:
        long = _seconds(inputs[position])
        for short in dict.fromkeys((1.0, float(int(long / 2)), long - 1.0)):
            if 1.0 <= short < long:
                yield [
                    *inputs[:position],
                    _with_duration(inputs[position], short),
                    *inputs[position + 1 :],
                ]


def _seconds(wait: External) -> float:
    """Return the duration of a wait input."""
    return float(wait.args["seconds"])


def _with_duration(wait: External, seconds: float) -> External:
    """Return a copy of a wait input with another duration."""
    whole = int(seconds) if seconds == int(seconds) else seconds
    return replace(wait, args={**wait.args, "seconds": whole})
