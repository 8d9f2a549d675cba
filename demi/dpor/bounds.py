"""Define the bounds of an exploration, and decide which events stay within them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Any

from demi.core.errors import UsageError
from demi.core.events import Event, Kind
from demi.dpor.dependence import kind_of

TIMER = int(Kind.TIMER)
CRASH = int(Kind.CRASH)
DROP = int(Kind.DROP)


@dataclass(frozen=True, slots=True)
class Bounds:
    """The limits of an exploration. None means unlimited.

    Attributes:
        steps: The length of a run.
        delays: The delays in a run; see `algorithms.py`.
        crashes, drops, timers: The number of these events in a run.
        timers_per_node: The timer firings at any one node in a run.
        interruptions: The events that arrive between two event loop turns of a node. With None, a node
            is always quiescent when an event arrives.
    """

    steps: int | None = None
    delays: int | None = None
    crashes: int | None = None
    drops: int | None = None
    timers: int | None = None
    timers_per_node: int | None = None
    interruptions: int | None = None

    def __post_init__(self) -> None:
        """Raise UsageError if a bound is negative."""
        for bound in fields(self):
            value = getattr(self, bound.name)
            if value is not None and value < 0:
                raise UsageError(f"the bound {bound.name} must not be negative")

    def __str__(self) -> str:
        """Format the bounds as in `steps 40, timers 2`, or as "none"."""
        named = [(bound.name, getattr(self, bound.name)) for bound in fields(self)]
        text = ", ".join([f"{name} {value}" for name, value in named if value is not None])
        return text or "none"

    def budgets(self) -> frozenset[int]:
        """Return the kinds of event whose total number per run is bounded."""
        totals = ((CRASH, self.crashes), (DROP, self.drops), (TIMER, self.timers))
        return frozenset([kind for kind, value in totals if value is not None])


def divisions_among_nodes(total: int, nodes: int) -> list[tuple[int, ...]]:
    """Return every way to divide a total among the nodes, those with the fewest nodes first."""
    found: list[tuple[int, ...]] = [()]
    for _ in range(nodes - 1):
        found = [
            (*division, more) for division in found for more in range(total - sum(division) + 1)
        ]
    whole = [(*division, total - sum(division)) for division in found]
    return sorted(whole, key=lambda division: (sum(count > 0 for count in division), division))


class Gate:
    """Filters out the events that would exceed a bound.

    Attributes:
        bit: The names of the bounds that have excluded an event.
        over_budget: The events that the last `filter_events` excluded because their total is used up.
    """

    def __init__(self, bounds: Bounds, nodes: int) -> None:
        """Set up the limits of an exploration for a world with this number of nodes."""
        self._limits = {
            kind: (value, name)
            for kind, value, name in (
                (CRASH, bounds.crashes, "crashes"),
                (DROP, bounds.drops, "drops"),
                (TIMER, bounds.timers, "timers"),
            )
            if value is not None
        }
        self._per_node = bounds.timers_per_node
        self._counts: dict[int, int] = {}
        self._fired: tuple[int, ...] = (0,) * nodes
        self._nodes = nodes
        self.active = bool(self._limits) or self._per_node is not None
        self.bit: set[str] = set()
        self.over_budget: list[Event] = []

    def reset(self) -> None:
        """Reset the counters for a new run."""
        self._counts = dict.fromkeys(self._limits, 0)
        self._fired = (0,) * self._nodes

    def filter_events(self, enabled: Sequence[Event]) -> list[Event]:
        """Return those enabled events that are within the bounds."""
        over = {kind for kind, (most, _) in self._limits.items() if self._counts[kind] >= most}
        kept = []
        self.over_budget = []
        for event in enabled:
            kind = kind_of(event)
            if kind in over:
                self.bit.add(self._limits[kind][1])
                self.over_budget.append(event)
            elif (
                kind == TIMER
                and self._per_node is not None
                and (self._fired[event[1]] >= self._per_node)
            ):
                self.bit.add("timers_per_node")
            else:
                kept.append(event)
        return kept

    def count_event(self, event: Event) -> None:
        """Count an executed event against its bounds."""
        kind = kind_of(event)
        node = event[1]
        if kind in self._counts:
            self._counts[kind] += 1
        if kind == TIMER and self._per_node is not None:
            fired = self._fired
            self._fired = (*fired[:node], fired[node] + 1, *fired[node + 1 :])

    def save(self) -> object:
        """Return an immutable copy of the counters."""
        return tuple(self._counts.items()), self._fired

    def counters(self, where: Sequence[int]) -> tuple[tuple[int, ...], ...]:
        """Return the counters as tuples of numbers, with node i renamed to `where[i]`."""
        fired = [0] * self._nodes
        for node, count in enumerate(self._fired):
            fired[where[node]] = count
        totals = [self._counts[kind] for kind in sorted(self._counts)]
        return tuple(totals), tuple(fired)

    def load(self, saved: Any) -> None:
        """Restore the counters from the result of `save`."""
        counts, self._fired = saved
        self._counts = dict(counts)
