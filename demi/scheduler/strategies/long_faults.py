"""List the faults of a target that can be held on one node for as long as one likes.

Most of what a storm of faults does to a cluster is also done by one long fault on the right node. The
search enumerates such faults, and the minimizer puts them in the place of storms.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from demi.core.events import External
from demi.core.target import Choice
from demi.faults.arguments import is_assumed
from demi.faults.clusters.upgrades import changes_command
from demi.faults.declared import list_actions
from demi.faults.recognize import is_disturbance, is_repair, stops_node
from demi.scheduler.strategies.base import Draws

LONG_SECONDS = 4.0, 12.0
"""A long fault outlasts the usual timeouts of heartbeats and elections."""


class FaultSize(NamedTuple):
    """The number of a fault's events, and of the nodes that they name."""

    events: int
    nodes: int


class LongFault(NamedTuple):
    """The events that begin a fault, and those that repair it."""

    kind: str
    """The name under which the target declares it."""
    begin: tuple[External, ...]
    repair: tuple[External, ...]
    weight: float = 1.0

    @property
    def stops_node(self) -> bool:
        """Whether it takes a node down until its repair."""
        return any(map(stops_node, self.begin))

    @property
    def size(self) -> FaultSize:
        """Smaller faults are tried first."""
        nodes = {node for event in self.begin for node in event.nodes}
        return FaultSize(len(self.begin) + len(self.repair), len(nodes))


def find_long_faults(
    choices: Sequence[Choice], names: Sequence[str], seed: int = 0
) -> dict[str, list[LongFault]]:
    """Return for each node the declared faults that concentrate on it, the smallest first.

    Each kind is listed once, or once for each direction if it has one. The seed decides what a kind
    leaves open, such as the other end of a cut, whether it is silent, or which file is damaged.
    """
    draws = Draws(seed)
    found: dict[str, list[LongFault]] = {name: [] for name in names}
    for choice in choices:
        actions = draws.shuffled(list_actions(choice, names, seed))
        faults = [fault for action in actions if (fault := _split(choice, action))]
        for node in names:
            found[node] += _aimed_at(node, faults)
    return {node: sorted(faults, key=lambda one: one.size) for node, faults in found.items()}


def _split(choice: Choice, action: Sequence[External]) -> LongFault | None:
    """Return an action as a long fault, or None if it is anything but faults and their repairs.

    A fault that the user has not chosen is none, since it would make a certain failure only possible.
    Nor is an upgrade, which outlasts its repair and has to wait for its turn.
    """
    if any(map(is_assumed, action)) or any(map(changes_command, action)):
        return None
    events = [replace(event, among=()) for event in action]
    begin = tuple(event for event in events if not is_repair(event))
    repair = tuple(event for event in events if is_repair(event))
    if not (begin and repair and all(map(is_disturbance, begin))) or is_repair(events[0]):
        return None
    return LongFault(choice.name, begin, repair, choice.weight)


def _aimed_at(node: str, faults: Sequence[LongFault]) -> list[LongFault]:
    """Return those faults of one kind whose events name a node most often, one for each direction."""

    def count_hits(fault: LongFault) -> int:
        return sum(node in event.nodes for event in fault.begin)

    most = max(map(count_hits, faults), default=0)
    by_direction: dict[bool, LongFault] = {}
    for fault in faults:
        if count_hits(fault) == most > 0:
            first = fault.begin[0]
            by_direction.setdefault(first.one_way and first.nodes[0] != node, fault)
    return [by_direction[is_inbound] for is_inbound in sorted(by_direction)]
