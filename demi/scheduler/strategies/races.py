"""Find the pairs of places at which the threads of one run have raced.

Two statements race if different threads run them on the same data, at least one of them writes, and no
lock protects both (the lockset rule of Eraser; Savage et al., SOSP 1997). The result only decides where
threads are preempted first, so it may contain harmless pairs.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Container, Iterable, Iterator, Mapping
from itertools import product
from typing import NamedTuple

from demi.core.world import UNKNOWN_OWNER, PlaceVisit

WINDOW_STATEMENTS = 30
"""A thread relies on what it has used in at most so many statements before."""

PlaceKey = tuple[int, str]
"""A node and the name of one of its places."""


class _Use(NamedTuple):
    """One way in which a variable or attribute was used."""

    place: str
    writes: bool
    locks: frozenset[int]


_Uses = Mapping[_Use, set[int]]
"""The threads that made each use."""


def find_rivals(visits: Iterable[PlaceVisit]) -> dict[PlaceKey, set[str]]:
    """Return, for each place that races, the places of the same node with which it does.

    The place that follows a racing statement counts as well, since a thread that is preempted there has
    just read or written the data.
    """
    uses: dict[tuple[int, str], dict[int, dict[_Use, set[int]]]] = defaultdict(
        lambda: defaultdict(lambda: defaultdict(set))
    )
    following = defaultdict[PlaceKey, set[str]](set)
    last_place = dict[tuple[int, int], str]()
    for visit in visits:
        thread = visit.node, visit.thread
        if thread in last_place:
            following[visit.node, last_place[thread]].add(visit.place)
        last_place[thread] = visit.place
        for access in visit.accesses:
            owner = visit.owner if access.is_own else UNKNOWN_OWNER
            use = _Use(visit.place, access.writes, visit.locks)
            uses[visit.node, access.name][owner][use].add(visit.thread)
    pairs = {
        (node, *pair) for (node, _), by_owner in uses.items() for pair in _racing_pairs(by_owner)
    }
    rivals = defaultdict[PlaceKey, set[str]](set)
    for node, first, second in pairs:
        for place, rival in ((first, second), (second, first)):
            for near in (place, *following[node, place]):
                rivals[node, near] |= {rival, *following[node, rival]}
    return rivals


def find_windows(visits: Iterable[PlaceVisit], racing: Container[PlaceKey]) -> set[PlaceKey]:
    """Return the racing places at which a thread uses again what it has just used, and what another thread
    assigns. That is the form of most races: a check, followed by an action that relies on it.
    """
    visits = [visit for visit in visits if visit.accesses]
    writers = defaultdict[tuple[int, str], set[int]](set)
    for visit in visits:
        for access in visit.accesses:
            if access.assigns:
                writers[visit.node, access.name].add(visit.thread)
    recent = defaultdict[tuple[int, int], deque[set[str]]](lambda: deque(maxlen=WINDOW_STATEMENTS))
    windows = set()
    for visit in visits:
        names = {a.name for a in visit.accesses if writers[visit.node, a.name] - {visit.thread}}
        before = recent[visit.node, visit.thread]
        if visit[:2] in racing and not visit.is_alone and any(names & old for old in before):
            windows.add(visit[:2])
        before.append(names)
    return windows


def _racing_pairs(by_owner: Mapping[int, _Uses]) -> Iterator[tuple[str, str]]:
    """Yield the pairs of places that race on one name, given its uses on each object."""
    if not any(use.writes for uses in by_owner.values() for use in uses):
        return
    on_any_object = by_owner.get(UNKNOWN_OWNER, {})
    for uses in by_owner.values():
        others = [*uses.items(), *on_any_object.items()]
        for (use, threads), (other, other_threads) in product(uses.items(), others):
            is_unprotected = (use.writes or other.writes) and use.locks.isdisjoint(other.locks)
            if is_unprotected and len(threads | other_threads) > 1:
                yield use.place, other.place
