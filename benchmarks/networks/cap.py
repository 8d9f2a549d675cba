"""What a network keeps of its policies while its controllers do not reach each other (CAP for networks).

    python benchmarks/networks/cap.py

Panda, Scott, Ghodsi, Koponen, Shenker:  CAP for Networks (HotSDN'13).  The first table asks, for each
policy, whether there is any rule at all.  A controller that is cut off decides the path of what enters at
its switch of a ring of four; it sees the addresses (or labels) of packets, and no longer what happens
elsewhere.  A policy is kept when for all that it can see there is one path, or none, that is right
whatever happened.

The second table runs the application `tenants`: after every course of up to three events, the hosts that
may talk must reach each other and the others must not.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache

import networkx as nx
from rich.console import Console
from rich.table import Table

from demi.core.events import External, Kind, number
from demi.core.invariant import initial_memories
from demi.core.target import configure
from demi.targets.sdn import TARGET, network
from demi.targets.sdn.controllers.chosen import chosen
from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.store import Store

Path = tuple[str, ...]
DROP: Path = ()
KEPT, CHOOSE, NEITHER = "kept", "choose", "neither"
Rule = Callable[[str, Path], bool]


@dataclass(frozen=True, slots=True)
class Policy:
    """facts: what may be so elsewhere -> what packets and earlier news show of it in a cut.

    right(fact, path): is the policy kept?  wanted(fact): should packets arrive?
    """

    facts: Mapping[str, str]
    right: Rule
    wanted: Callable[[str], bool]


def always(fact: str) -> bool:
    return True


def never(fact: str) -> bool:
    return False


MOVED = {"a friend is there": "a new address", "a stranger is there": "a new address"}
POLICIES = {
    "reach, by address": Policy(
        {"a friend is there": "address", "a stranger is there": "address"},
        lambda fact, path: True,
        always,
    ),
    "isolate, by address": Policy(
        {"a friend is there": "address", "a stranger is there": "address"},
        lambda fact, path: path == DROP,
        never,
    ),
    "isolate, by identity; one moved": Policy(
        MOVED,
        lambda fact, path: fact.startswith("a friend") or path == DROP,
        lambda fact: fact.startswith("a friend"),
    ),
    "the same, with labels in packets": Policy(
        {fact: fact for fact in MOVED},
        lambda fact, path: fact.startswith("a friend") or path == DROP,
        lambda fact: fact.startswith("a friend"),
    ),
    "waypoint; the box moved": Policy(
        {"s2": "", "s4": ""}, lambda fact, path: path == DROP or fact in path, always
    ),
    "waypoint; the box did not move": Policy(
        {"s2": "s2"}, lambda fact, path: path == DROP or fact in path, always
    ),
    "disjoint from a flow placed later": Policy(
        {"s2": "", "s4": ""}, lambda fact, path: fact not in path, always
    ),
}


def paths(cut: bool) -> list[Path]:
    """All that may become of packets from s1 to s3.  cut: no cable is left between them."""
    links = () if cut else find_topology("ring:4").links
    graph = nx.Graph([(a, b) for a, _, b, _ in links])
    found = nx.all_simple_paths(graph, "s1", "s3") if links else ()
    return [DROP, *sorted(tuple(path) for path in found)]


def verdict(policy: Policy, *, seen: bool, cut: bool = False) -> str:
    """Try every rule.  seen: the controller knows what is so elsewhere.  cut: the cables are cut as well."""
    views: dict[str, list[str]] = {}
    for fact, shown in policy.facts.items():
        views.setdefault(fact if seen else shown, []).append(fact)

    def rule(holds: Rule) -> bool:
        """For each view, is there a path for which that holds whatever is so?"""
        return all(
            any(all(holds(fact, path) for fact in facts) for path in paths(cut))
            for facts in views.values()
        )

    def available(fact: str, path: Path) -> bool:
        return cut or not policy.wanted(fact) or path != DROP

    if rule(lambda fact, path: policy.right(fact, path) and available(fact, path)):
        return KEPT
    return CHOOSE if rule(policy.right) and rule(available) else NEITHER


# ---- a real application

SETTINGS = {
    "app": "tenants",
    "topology": "line:3",
    "controllers": 2,
    "domains": "s1 s2,s3",
    "places": True,
    "settle": 3.0,
    "policy": '{"isolate": [["h1", "h3"], ["h3", "h1"]]}',
}
OPTIONS = "--others {others} --apart 00:00:00:00:00:01-00:00:00:00:00:03 "
RULES = {"forward": "--unknown forward", "drop": "--unknown drop", "label": "--label"}


def _input(word: str, *nodes: str, **args: str) -> External:
    return External(Kind.INJECT, nodes, word, args or None)


MOVES = [_input("migrate", "h2", to="s3"), _input("migrate", "h3", to="s2")]
NETWORKS = {
    "whole": MOVES,
    "cut by itself": [*MOVES, _input("part", "c1", "c2"), _input("join", "c1", "c2")],
    "in band": [*MOVES, External(Kind.CUT, ("s1", "s2")), External(Kind.HEAL, ("s1", "s2"))],
}
"""The control network -> what may happen."""
DEPTH = 3


@cache
def copies(rule: str) -> Sequence[Controller]:
    """Two controllers; each run starts them anew."""
    settings = {**SETTINGS, "options": OPTIONS + RULES[rule]}
    return chosen(configure(TARGET, "none", settings), Store())


def courses(rule: str, where: str, depth: int) -> Iterator[tuple[list[External], list[str]]]:
    """Every course of at most `depth` events, shortest first, and what is broken when all came to rest."""
    config = configure(TARGET, "none", {**SETTINGS, "in_band": where == "in band"})
    world, invariants = network(config, copies(rule), Store()), TARGET.invariants(config)
    todo: list[list[External]] = [[]]
    for course in todo:
        world.reset(1)
        memory, broken, possible = initial_memories(invariants), [], True
        for one in (None, *number(course)):
            event = world.offer([one])[0] if one is not None else None
            possible = event is None or world.step(event).enabled
            if not possible:
                break
            while enabled := world.enabled():
                assert world.step(enabled[0]).failure is None
            broken = []
            for at, invariant in enumerate(invariants):
                memory[at], detail = invariant.check(world.observe(), memory[at])
                broken += [invariant.name] if detail is not None else []
        if possible:
            yield course, broken
            todo += [[*course, more] for more in NETWORKS[where] if len(course) < depth]


def outcome(rule: str, where: str, depth: int = DEPTH) -> tuple[str, tuple[str, ...], int]:
    """What is broken first, by which events, and how many courses there are."""
    found, count = ("kept", ()), 0
    for course, broken in courses(rule, where, depth):
        count += 1
        if broken and found[0] == "kept":
            found = (broken[0], tuple(one.stem.removeprefix("ext:") for one in course))
    return *found, count


def main() -> None:
    """Print both tables."""
    table = Table("policy", "cut off", "connected", "cables cut, too")
    for name, policy in POLICIES.items():
        cut_off, whole = verdict(policy, seen=False), verdict(policy, seen=True)
        table.add_row(name, cut_off, whole, verdict(policy, seen=False, cut=True))
    Console().print(table)
    runs = Table("unknown receivers", *NETWORKS)
    counts: list[str] = []
    for rule in RULES:
        found = [outcome(rule, where) for where in NETWORKS]
        runs.add_row(
            rule, *(f"{one}: {', '.join(course)}".rstrip(": ") for one, course, _ in found)
        )
        counts = [str(count) for *_, count in found]
    runs.add_row("courses", *counts)
    Console().print(runs)


if __name__ == "__main__":
    main()
