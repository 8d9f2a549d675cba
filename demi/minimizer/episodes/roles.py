"""Recognize which node plays which part in another run, by comparing the traffic between the servers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import combinations, permutations

from demi.core.target import Profile, offer
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.long_faults import SAMPLES_PER_CHOICE
from demi.scheduler.strategies.roles import Traffic

FITTING_SHARE = 0.85
"""A renaming fits if it explains this share of the messages that the best one explains."""
MAX_PERMUTED_NODES = 6
"""Among more nodes, only two change places."""


def find_replicas(profile: Profile, names: Sequence[str]) -> tuple[str, ...]:
    """Return the largest set of nodes that get the same inputs and faults, and so may change places."""
    below = Draws(0).below
    kinds: dict[str, set[str]] = {name: set() for name in names}
    for choice in profile.choices:
        for _ in range(SAMPLES_PER_CHOICE):
            for external in offer(choice, below, names, 0):
                for node in external.nodes:
                    kinds[node].add(choice.name)
    groups = [
        tuple(other for other in names if kinds[other] == kinds[name])
        for name in names
        if kinds[name]
    ]
    return max(groups, key=len, default=())


def find_renamings(
    replicas: Sequence[str], recorded: Traffic, seen: Traffic, current: Mapping[str, str]
) -> list[dict[str, str]]:
    """Return the renamings that turn recorded traffic into what is seen, those nearest to `current` first."""
    if len(replicas) <= MAX_PERMUTED_NODES:
        renamings = [dict(zip(replicas, order, strict=True)) for order in permutations(replicas)]
    else:
        renamings = [{}, *({a: b, b: a} for a, b in combinations(replicas, 2))]

    def count_explained(names: Mapping[str, str]) -> int:
        return sum(
            min(count, seen[names.get(sender, sender), names.get(receiver, receiver), kind])
            for (sender, receiver, kind), count in recorded.items()
        )

    def count_changes(names: Mapping[str, str]) -> int:
        return sum(current.get(node, node) != names.get(node, node) for node in replicas)

    scores = [*map(count_explained, renamings)]
    least = FITTING_SHARE * max(scores)
    fitting = (names for names, score in zip(renamings, scores, strict=True) if score >= least)
    return sorted(fitting, key=count_changes)
