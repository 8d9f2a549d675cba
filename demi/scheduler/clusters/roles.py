"""Give the roles of a recorded run to the servers of another run."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, permutations, product
from math import factorial, prod

from demi.core.clusters.effects import UNSTATED_EFFECTS, Effects
from demi.core.clusters.triggers import Trigger
from demi.core.events import External, Kind, number
from demi.core.target import Profile, SteadyClients
from demi.faults.clusters.load import read_listed
from demi.faults.clusters.roles import Message, Roles
from demi.faults.clusters.upgrades import changes_command
from demi.faults.declared import list_events

FITTING_SHARE = 0.85
"""A renaming fits if it explains this share of the messages that the best one explains."""
MAX_RENAMINGS = 720
"""If there are more, only two nodes change places."""

Renaming = Mapping[str, str]
"""For each recorded name, the node that has its role now."""


@dataclass(frozen=True, slots=True)
class Cluster:
    """What all runs of a target have in common.

    Attributes:
        fixed: The ids of the events that the target prescribes.
        replicas: The sets of nodes that may change places.
        upgradable: The servers whose upgrades keep an order; see `faults/clusters/upgrades.py`.
        clients: Those of the workload, if the target has one.
    """

    fixed: frozenset[str] = frozenset()
    replicas: tuple[tuple[str, ...], ...] = ()
    upgradable: tuple[str, ...] = ()
    clients: SteadyClients | None = None

    @property
    def effects(self) -> Effects:
        return self.clients.effects if self.clients else UNSTATED_EFFECTS

    def can_swap(self, first: str, second: str) -> bool:
        return any(first in nodes and second in nodes for nodes in self.replicas)


class RoleMap:
    """Gives the servers that a recorded run names to those that have their roles in this run."""

    def __init__(self, cluster: Cluster, nodes: Sequence[str]) -> None:
        self._cluster = cluster
        self._nodes = nodes
        self.names: Renaming = {}
        self._by_group: dict[str, Renaming] = {}

    def __getitem__(self, recorded: str) -> str:
        return self.names.get(recorded, recorded)

    def assign(self, names: Renaming) -> None:
        """Begin anew, also for the groups."""
        self.names = names
        self._by_group.clear()

    def swap(self, first: str, second: str) -> None:
        """Let two servers of this run exchange their roles."""
        swap = {first: second, second: first}
        self.names = {name: swap.get(self[name], self[name]) for name in self._nodes}

    def give(self, recorded: str, actual: str, keeping: Collection[str] = ()) -> bool:
        """Give a role to a replica of its server, unless one of the two is `keeping` its own."""
        assumed = self[recorded]
        if assumed in keeping or actual in keeping or not self._cluster.can_swap(assumed, actual):
            return assumed == actual
        self.swap(assumed, actual)
        return True

    def follow_trigger(self, trigger: Trigger, actor: str, source: str) -> None:
        """Give the roles of a trigger to the servers of the event that has come in this run."""
        self.give(trigger.actor, actor)
        self.give(trigger.source, source, keeping=[actor])

    def knows_group(self, group: str) -> bool:
        return group in self._by_group

    def rename(self, external: External) -> External:
        """Return an injection for this run. A repair goes to the nodes that got its fault."""
        if not external.group:
            return rename_nodes(external, self.names)
        return rename_nodes(external, self._by_group.setdefault(external.group, self.names))


def describe_cluster(profile: Profile, names: Sequence[str]) -> Cluster:
    replicas = find_replicas(profile, names)
    return Cluster(list_fixed(profile), replicas, list_upgradable(profile), profile.steady_clients)


def list_upgradable(profile: Profile) -> tuple[str, ...]:
    """Return the servers that a search can upgrade, without those that the target's prefix does."""
    done = [
        one.nodes[0] for one in profile.prefix if isinstance(one, External) and changes_command(one)
    ]
    return tuple(name for name in profile.upgradable if name not in done)


def list_fixed(profile: Profile) -> frozenset[str]:
    items = number((*profile.prefix, *profile.postfix))
    return frozenset(item.id for item in items if isinstance(item, External))


def find_replicas(profile: Profile, names: Sequence[str]) -> tuple[tuple[str, ...], ...]:
    """Return the sets of nodes that get the same inputs, faults and clients."""
    traits: dict[str, set[str]] = {name: set() for name in names}
    for choice in profile.choices:
        for external in list_events([choice], names):
            for node in external.nodes:
                traits[node].add(choice.name)
    if (clients := profile.steady_clients) is not None:
        for node in clients.servers:
            traits[node].add("has a client" if node in clients.endpoints else "has no client")
    groups = (
        tuple(other for other in names if traits[other] == traits[name])
        for name in names
        if traits[name]
    )
    return tuple(dict.fromkeys(groups))


def find_renamings(
    replicas: Sequence[Sequence[str]], recorded: Roles, seen: Roles, current: Renaming
) -> list[dict[str, str]]:
    """Return the renamings that turn recorded roles into those seen, the nearest to `current` first.

    The leaders decide. Traffic, which changes between releases, only tells the other servers apart.
    """
    nodes = [node for group in replicas for node in group]
    if prod(factorial(len(group)) for group in replicas) <= MAX_RENAMINGS:
        orders = (sum(parts, ()) for parts in product(*map(permutations, replicas)))
        renamings = [dict(zip(nodes, order, strict=True)) for order in orders]
    else:
        renamings = [{}, *({a: b, b: a} for group in replicas for a, b in combinations(group, 2))]
    for old, new in (recorded.leader, seen.leader), (recorded.second_leader, seen.second_leader):
        if old and new:
            renamings = [one for one in renamings if one.get(old, old) == new] or renamings

    def count_explained(names: Renaming) -> int:
        return sum(
            min(count, seen.traffic[Message(names.get(a, a), names.get(b, b), kind)])
            for (a, b, kind), count in recorded.traffic.items()
        )

    def count_changes(names: Renaming) -> int:
        return len([node for node in nodes if current.get(node, node) != names.get(node, node)])

    scores = [*map(count_explained, renamings)]
    least = FITTING_SHARE * max(scores)
    fitting = (names for names, score in zip(renamings, scores, strict=True) if score >= least)
    return sorted(fitting, key=count_changes)


def string_arguments(external: External) -> list[str]:
    """Return the arguments of an input that are strings, and so may be the names of nodes."""
    values = external.args.values() if isinstance(external.args, dict) else ()
    return [value for value in values if isinstance(value, str)]


def rename_nodes(external: External, names: Mapping[str, str]) -> External:
    """Return an input or fault with other nodes, also where its arguments name one."""
    if external.cue is not None:
        external = replace(external, cue=external.cue.renamed(names))
    if operation := read_listed(external):
        return replace(external, args=operation.renamed(names).to_input().args, drawn=None)
    nodes = tuple(names.get(node, node) for node in external.nodes)
    if external.kind in (Kind.CUT, Kind.HEAL) and not external.one_way and nodes != external.nodes:
        nodes = tuple(sorted(nodes))
    args = external.args
    if isinstance(args, dict):
        args = {
            key: names.get(value, value) if isinstance(value, str) else value
            for key, value in args.items()
        }
    if (nodes, args) == (external.nodes, external.args):
        return external
    return replace(external, nodes=nodes, args=args, drawn=None)
