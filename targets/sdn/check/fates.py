"""Track where the packets of every pair of hosts end up, incrementally from one check to the next.

A table change affects few pairs. Only those are checked again, and the other results are cached.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from demi.targets.sdn.check.classes import Traffic, list_rewrites, transport_matches
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.check.transport import DATAGRAM, FIELDS, Conditions, PacketClass, Rewrite
from demi.targets.sdn.check.walk import Fate, Node, Walker
from demi.targets.sdn.network.pipeline import Forwarding
from demi.targets.sdn.network.wiring import Host, Wiring
from demi.targets.sdn.openflow.oxm import Headers, Match


class Broken(NamedTuple):
    """A violation for one pair of hosts: its `role` in the fingerprint, the nodes involved and a text."""

    role: str
    nodes: tuple[str, ...]
    text: str


class Pair(NamedTuple):
    """A source and a destination host whose traffic is checked, with the point at which it enters the
    network.

    Attributes:
        start: The switch at which their packets enter, with the packets' header class.
        connected: Whether working links connect the two hosts.
        walker: Follows single copies of their packets.
        kind: The class of packets that this is about, or None if the checks tell no classes apart.
    """

    src: Host
    dst: Host
    start: Node
    connected: bool
    walker: Walker
    kind: PacketClass | None = None

    @property
    def is_datagram(self) -> bool:
        """Whether these are the packets by which reachability is judged."""
        return self.kind is None or self.kind is DATAGRAM


Question = Callable[[Policy, Pair, Fate], Broken | None]


class _FurtherClasses:
    """The classes of packets beside the datagram, for one content of the flow tables."""

    def __init__(
        self, matches: frozenset[Match], rewrites: frozenset[Rewrite], fields: frozenset[int]
    ) -> None:
        self._conditions = Conditions(matches, rewrites)
        self._traffic = Traffic(fields)
        self._known: dict[object, tuple[dict[Headers, PacketClass], bool]] = {}

    def find(self, src: Host, dst: Host) -> tuple[Mapping[Headers, PacketClass], bool]:
        """Return the classes between two hosts by their headers, and whether none was left out."""
        key = src.ends, src.at[1], dst.ends
        if key not in self._known:
            division = self._conditions.divide(src, dst)
            classes: dict[Headers, PacketClass] = {}
            for kind in division.classes:
                classes.setdefault(self._traffic.between(src, dst, kind), kind)
            classes.pop(self._traffic.between(src, dst), None)
            self._known[key] = classes, division.is_complete
        return self._known[key]


_get_further_classes = lru_cache(maxsize=64)(_FurtherClasses)
"""The replays of a minimizer pass through the same few dozen contents of the tables."""


class Fates:
    """A cache of the forwarding outcome and the check results for every pair of hosts.

    Attributes:
        pairs: The datagram of each pair of hosts, and then their further classes of packets.
        is_complete: Whether no class was left out.
    """

    def __init__(self, policy: Policy, questions: Mapping[str, Question]) -> None:
        """Create an empty cache. `questions` maps names to the checks that each pair of hosts must pass
        under `policy`.
        """
        self._policy = policy
        self._questions = questions
        self._wiring: Wiring | None = None
        self._stamp: tuple[int, ...] = ()
        self._checked_changes = 0
        self._versions: list[tuple[Forwarding, int]] = []
        self._matches: frozenset[Match] = frozenset()
        self._rewrites: frozenset[Rewrite] = frozenset()
        self.is_complete = True
        self._datagrams: list[Pair] = []
        self.pairs: list[Pair] = []
        self.fates: list[Fate | None] = []
        self._broken: dict[str, dict[int, Broken]] = {}

    def update(self, wiring: Wiring, by_class: bool = False) -> None:
        """Recompute the outcomes, and recheck each pair whose outcome has changed.

        With `by_class`, every class of IPv4 packets is followed, and not only a datagram.
        """
        if self._wiring is not wiring:
            self._wiring, self.walker, self._stamp = wiring, Walker(wiring), ()
        walker = self.walker
        walker.refresh()
        has_classes = by_class and not FIELDS.isdisjoint(walker.fields)
        has_new_classes = has_classes and self._read_matches(wiring)
        stamp = wiring.version, walker.epoch, has_classes
        has_new_pairs = self._stamp != stamp
        if has_new_pairs:
            self._stamp = stamp
            self._datagrams = _pairs(wiring, walker, DATAGRAM if has_classes else None)
        if has_new_pairs or has_new_classes:
            self.pairs = self._datagrams.copy()
            if has_classes:
                self._add_classes()
            self.fates = [None] * len(self.pairs)
            self._broken = {name: {} for name in self._questions}
        elif self._checked_changes == walker.changes:  # Each invariant asks, and one has already.
            return
        self._checked_changes = walker.changes
        for index, pair in enumerate(self.pairs):
            fate = walker.at(pair.start)
            if fate is not self.fates[index]:
                self.fates[index] = fate
                self._check_pair(index, pair, fate)

    def _read_matches(self, wiring: Wiring) -> bool:
        """Collect what divides packets into classes, and return whether it has changed."""
        running = [switch.forwarding for switch in wiring.switches.values() if switch is not None]
        versions = [(forwarding, forwarding.version) for forwarding in running]
        if versions == self._versions:
            return False
        self._versions = versions
        before = (self._matches, self._rewrites)
        self._matches = frozenset().union(*map(transport_matches, running))
        self._rewrites = frozenset().union(*map(list_rewrites, running))
        return before != (self._matches, self._rewrites)

    def _add_classes(self) -> None:
        """Add each further class of packets of each pair of hosts to `pairs`."""
        further = _get_further_classes(self._matches, self._rewrites, self.walker.fields)
        self.is_complete = True
        for src, dst, (switch, _), connected, walker, _ in self._datagrams:
            classes, is_complete = further.find(src, dst)
            self.is_complete = self.is_complete and is_complete
            self.pairs += [
                Pair(src, dst, (switch, headers), connected, walker, kind)
                for headers, kind in classes.items()
            ]

    def _check_pair(self, index: int, pair: Pair, fate: Fate) -> None:
        """Run every check on one pair of hosts, and store the results."""
        for name, question in self._questions.items():
            found = question(self._policy, pair, fate)
            if found is not None:
                self._broken[name][index] = found
            else:
                self._broken[name].pop(index, None)

    def known(self) -> Iterator[tuple[Pair, Fate]]:
        """Yield each pair of hosts with its forwarding outcome."""
        for pair, fate in zip(self.pairs, self.fates, strict=True):
            assert fate is not None  # after `update`
            yield pair, fate

    @property
    def hosts(self) -> list[Host]:
        """The hosts of the network that was last checked."""
        return list(self._wiring.hosts.values()) if self._wiring is not None else []

    def position(self, question: str) -> int | None:
        """Return the index of the first pair that fails the named check, or None."""
        return min(self._broken[question], default=None)

    def first(self, question: str) -> Broken | None:
        """Return the violation of the first pair that fails the named check, or None."""
        index = self.position(question)
        return None if index is None else self._broken[question][index]


def _pairs(wiring: Wiring, walker: Walker, kind: PacketClass | None) -> list[Pair]:
    """List the ordered pairs of plugged-in hosts whose source is at a running switch."""
    traffic = Traffic(walker.fields)
    parts = islands(wiring)
    there = [
        host
        for host in wiring.hosts.values()
        if host.at not in wiring.out and wiring.switches[host.at[0]] is not None
    ]
    pairs = []
    for src in there:
        here = src.at[0]
        for dst in wiring.hosts.values():
            if dst is src or dst.at in wiring.out:
                continue
            connected = parts.get(here) == parts.get(dst.at[0])
            start = here, traffic.between(src, dst)
            pairs.append(Pair(src, dst, start, connected, walker, kind))
    return pairs


def islands(wiring: Wiring) -> dict[str, int]:
    """Map each running switch to the number of its connected component of working links."""
    next_to: dict[str, list[str]] = {name: [] for name in wiring.switches}
    for near, far in wiring.cables.items():
        if wiring.linked(near):
            next_to[near[0]].append(far[0])
    found: dict[str, int] = {}
    for count, start in enumerate(wiring.switches):
        if start in found or wiring.switches[start] is None:
            continue
        todo = [start]
        while todo:
            name = todo.pop()
            if name not in found:
                found[name] = count
                todo += next_to[name]
    return found
