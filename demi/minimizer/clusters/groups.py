"""Group the inputs and faults of a run into the parts that are removed together."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import REST
from demi.faults.clusters.run_recorder import Injection
from demi.minimizer.model import ShorterRun
from demi.scheduler.strategies.deviate import Chosen

Group = tuple[Injection, ...]
"""Events that are removed together: a fault and its repair, or one event alone."""


def groups_of[Event: (Chosen, Injection)](events: Sequence[Event]) -> list[tuple[Event, ...]]:
    """Partition events into their atomic groups, such as a fault and its repair, ordered by each group's
    first event.
    """
    groups: dict[str, list[Event]] = {}
    for event in events:
        group = event.external.group if event.external is not None else ""
        groups.setdefault(group or event.name, []).append(event)
    return [tuple(group) for group in groups.values()]


def count_faults(run: ShorterRun) -> int:
    """Return the groups of a run's inputs and faults, without the orders that only steer its clients."""
    events = [event for event in run.moments if event.external and event.external.label != REST]
    return len(groups_of(events))
