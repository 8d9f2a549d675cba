"""Group the inputs and faults of a run into the parts that are removed together."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi.core.events import REST
from demi.faults.clusters.plan import Injection
from demi.faults.recognize import kind_of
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


def pair_faults(events: Sequence[Injection]) -> list[Group]:
    """Partition events so that each fault is with its own repair alone, as one link of a partition is."""
    pairs: list[list[Injection]] = []
    in_force: dict[tuple[object, ...], list[Injection]] = {}  # by the repair that each awaits
    for event in events:
        external = event.external
        kind = kind_of(external)
        if begun := in_force.pop((kind, external.nodes), None):
            begun.append(event)
        else:
            pairs.append([event])
            if kind is not None and kind.repair is not None:
                in_force[kind.repair, external.nodes] = pairs[-1]
    return [tuple(pair) for pair in pairs]


def join_repeats(events: Sequence[Injection]) -> list[Injection]:
    """Return the events with each fault held from its first beginning to its last repair."""
    joined: list[Injection] = []
    repeats: dict[str, list[Injection]] = {}
    for pair in pair_faults(events):
        if len(pair) == 1:
            joined += pair
        else:
            repeats.setdefault(pair[0].name.rpartition("#")[0], []).extend(pair)
    for fault, *_, repair in repeats.values():
        joined += (
            fault,
            replace(repair, external=replace(repair.external, group=fault.external.group)),
        )
    return joined
