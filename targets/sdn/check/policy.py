"""Network policies: which hosts must and must not reach each other, and through which switch.

    {"isolate": [["h1", "h3"]], "waypoint": [["h1", "h2", "s3"]], "reach": [["h1", "h2"]]}

Pairs are ordered as (from, to). With "reach", only those pairs must be reachable; otherwise all pairs
that are not isolated must be. Contradictory rules are rejected, since one would never be checked.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from demi.core.errors import TargetError, nearest
from demi.core.text_files import read_text
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.network.topology_file import once_each

Pair = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Policy:
    """A network's reachability policy.

    Attributes:
        isolate: The (source, destination) pairs that must not be reachable.
        waypoint: The switch that a pair's packets must pass.
        reach: The pairs that must be reachable, or None for all.
        allows_drops: The user has not said what must arrive, so the controller may filter on purpose.
    """

    isolate: frozenset[Pair] = frozenset()
    waypoint: Mapping[Pair, str] | None = None
    reach: frozenset[Pair] | None = None
    allows_drops: bool = False

    def must_reach(self, src: str, dst: str) -> bool:
        """Return whether the policy requires packets from `src` to arrive at `dst`."""
        if (src, dst) in self.isolate:
            return False
        return self.reach is None or (src, dst) in self.reach


def find_policy(text: str, topology: Topology) -> Policy:
    """Load a policy from a file or inline JSON; "" gives the default. Raises TargetError."""
    if not text:
        return Policy()
    where = "policy" if text.startswith("{") else text
    try:
        found = once_each(
            text if text.startswith("{") else read_text(Path(text), TargetError), where
        )
    except ValueError as error:
        raise TargetError(f"the policy is not JSON: {error}", where=where) from error
    words = ("isolate", "waypoint", "reach")
    if not isinstance(found, dict):
        raise TargetError(
            "a policy must be a JSON object", where=where, remedy="known: " + ", ".join(words)
        )
    for word in found:
        if word not in words:
            raise TargetError(
                f"a policy has no kind of rule called {word!r}",
                where=where,
                remedy=nearest(word, words),
            )
    isolate = _rows(where, topology, "isolate", found, 2)
    points = _rows(where, topology, "waypoint", found, 3)
    reach = _rows(where, topology, "reach", found, 2)
    _check_consistent(where, isolate, points, reach)
    return Policy(
        frozenset((row[0], row[1]) for row in isolate),
        {(row[0], row[1]): row[2] for row in points},
        frozenset((row[0], row[1]) for row in reach) if "reach" in found else None,
    )


def _check_consistent(
    where: str, isolate: list[list[str]], points: list[list[str]], reach: list[list[str]]
) -> None:
    """Raise TargetError if a pair is both required and isolated, or has two different waypoints."""
    parted = {(row[0], row[1]) for row in isolate}
    ways: dict[Pair, str] = {}
    for word, rows in (("reach", reach), ("waypoint", points)):
        for src, dst, *point in rows:
            if (src, dst) in parted:
                raise TargetError(
                    f"{src} must reach {dst} ({word}) and must not (isolate)",
                    where=where,
                    remedy="remove one of the two rules",
                )
            if point and ways.setdefault((src, dst), point[0]) != point[0]:
                raise TargetError(
                    f"{src} must reach {dst} through {ways[src, dst]} and through {point[0]}",
                    where=where,
                    remedy="give each pair of hosts at most one waypoint",
                )


def _rows(
    where: str, topology: Topology, word: str, found: Mapping[str, object], size: int
) -> list[list[str]]:
    """Return the validated rules that the policy lists under `word`."""
    rows = found.get(word, [])
    if not isinstance(rows, list):
        raise TargetError(f"{word} must be a list of rules, not {rows!r}", where=where)
    return [_row(where, topology, word, row, size) for row in rows]


def _row(where: str, topology: Topology, word: str, row: object, size: int) -> list[str]:
    """Validate one rule: two different known hosts and, for a waypoint, a known switch."""
    if not isinstance(row, list) or len(row) != size:
        raise TargetError(f"each rule of {word} must have {size} names, not {row!r}", where=where)
    if row[0] == row[1]:
        raise TargetError(
            f"a rule of {word} must name two different hosts, not {row[0]!r} twice", where=where
        )
    for name, known in zip(row, (topology.hosts, topology.hosts, topology.switches), strict=False):
        if name not in known:
            kind = "switch" if known is topology.switches else "host"
            raise TargetError(
                f"{word} names an unknown {kind} {name!r}",
                where=where,
                remedy=nearest(str(name), list(known)),
            )
    return [str(name) for name in row]
