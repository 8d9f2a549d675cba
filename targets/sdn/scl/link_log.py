"""A proxy's log of numbered port changes.

Its digest lists the ranges of numbers that it has for each port: 1, 2, 4 gives `[[1, 2], [4, 4]]`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple


class Change(NamedTuple):
    """A port's link going up or down, with the port's sequence `number` for that change."""

    dpid: int
    port: int
    number: int
    up: bool


Digest = Mapping[str, Sequence[tuple[int, int | None]]]
"""For each `dpid:port`, the inclusive ranges of known sequence numbers; None means unbounded."""


class LinkLog:
    """A proxy's log of links going up and down, by switch port and sequence number.

    `gap` enables the bug `digest-gap`: if only the newest number follows a hole, the digest claims the
    hole and all later numbers.
    """

    def __init__(self, gap: bool = False) -> None:
        self._gap = gap
        self._ports: dict[tuple[int, int], dict[int, bool]] = {}

    def add(self, change: Change) -> bool:
        """Add a change, and return whether it is the newest of its port."""
        known = self._ports.setdefault(change[:2], {})
        newest = change.number > max(known, default=-1)
        known.setdefault(change.number, change.up)
        return newest

    def ports(self, dpid: int) -> dict[int, bool]:
        """Return the latest known link state of each port of a switch."""
        return {
            port: known[max(known)] for (where, port), known in self._ports.items() if where == dpid
        }

    def digest(self) -> Digest:
        """Return the ranges of sequence numbers that this log has for each port."""
        return {
            f"{dpid}:{port}": self._ranges(sorted(known))
            for (dpid, port), known in sorted(self._ports.items())
        }

    def _ranges(self, numbers: list[int]) -> list[tuple[int, int | None]]:
        """Compress sorted sequence numbers into inclusive ranges."""
        ends = [place for place, (a, b) in enumerate(pairwise(numbers), 1) if b - a > 1]
        found = [(numbers[a], numbers[b - 1]) for a, b in pairwise([0, *ends, len(numbers)])]
        if self._gap and len(found) > 1 and found[-1][0] == found[-1][1]:
            return [*found[:-2], (found[-2][0], None)]
        return [*found]

    def lacking(self, digest: Digest) -> Iterator[Change]:
        """Yield, in order, the changes in this log that the digest does not cover."""
        for (dpid, port), known in sorted(self._ports.items()):
            ranges = digest.get(f"{dpid}:{port}", ())
            for number, up in sorted(known.items()):
                if not any(a <= number and (b is None or number <= b) for a, b in ranges):
                    yield Change(dpid, port, number, up)
