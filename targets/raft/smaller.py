"""Smaller Raft clusters, for the minimizer.

Removing a node also removes it from the bootstrap message, so the majority changes with it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from demi.core.errors import TargetError
from demi.core.target import Config, Parts
from demi.core.world import World


def names_of(config: Config) -> list[str]:
    """Return the configured node names: n1 to n`nodes`, except those in `without`."""
    gone = config.get("without", ())
    names = [f"n{i}" for i in range(1, config["nodes"] + 1)]
    unknown = [name for name in gone if name not in names]
    if unknown:
        raise TargetError(
            f"the node {unknown[0]!r} cannot be left out, because the nodes are {', '.join(names)}"
        )
    return [name for name in names if name not in gone]


def parts(config: Config, make: Callable[[Config], World]) -> Parts:
    """Return the nodes as parts that the minimizer may remove."""
    names = names_of(config)

    def without(gone: Sequence[str]) -> Config:
        """Return the configuration without these nodes. Raises TargetError if none would be left."""
        left = [name for name in names if name not in gone]
        every = [f"n{i}" for i in range(1, config["nodes"] + 1)]
        if not left:
            raise TargetError("a cluster must keep at least one node")
        count = every.index(left[-1]) + 1
        return {
            **config,
            "nodes": count,
            "without": [n for n in every[:count] if n not in left],
        }

    return Parts(tuple(names), without, lambda world, smaller: make(smaller))
