"""Invariants that check each arriving packet against the middlebox policy.

They use the same `Rule` methods as the decision procedure, so the two cannot disagree about a rule.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from demi.core.invariant import Detail, Invariant, Memory, View
from demi.targets.sdn.boxes.plan import DOCS, Rule
from demi.targets.sdn.boxes.world import BoxView
from demi.targets.sdn.check.fates import islands


@dataclass(frozen=True, slots=True)
class Arrivals:
    """The invariant that no arriving packet violates a rule. Its memory counts the packets checked."""

    name: str
    doc: str
    rules: Sequence[Rule]

    def start(self) -> Memory:
        """Return the initial memory: no packets have been checked yet."""
        return 0

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check the packets that have arrived since the previous step."""
        assert isinstance(view, BoxView)
        arrived = view.world.arrived
        for host, packet in arrived[memory:]:
            for rule in self.rules:
                text = rule.broken(host, packet)
                if text:
                    return len(arrived), Detail((host,), text)
        return len(arrived), None


@dataclass(frozen=True, slots=True)
class Reached:
    """The invariant that a request sent in a quiescent network is delivered, or answered by a cache."""

    name: str
    doc: str
    rules: Sequence[Rule]

    def start(self) -> Memory:
        """Return the empty memory with which this invariant begins a run."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report a required request that has not arrived by the time the network is quiescent again."""
        assert isinstance(view, BoxView)
        world = view.world
        if not view.settled or not world.asked:
            return memory, None
        parts = islands(world.wiring)
        hosts = world.wiring.hosts
        arrived = {
            (packet.by, host) if packet.asks else (host, packet.origin)
            for host, packet in world.arrived
        }
        for src, dst, version in world.asked:
            whole = version == world.wiring.version
            whole = whole and parts.get(hosts[src].at[0]) == parts.get(hosts[dst].at[0])
            for rule in self.rules if whole and (src, dst) not in arrived else ():
                if src in rule.src and dst in rule.dst:
                    return memory, Detail((src, dst), rule.unreachable(src, dst))
        return memory, None


def rule_invariants(rules: Sequence[Rule]) -> list[Invariant]:
    """Return one invariant for each kind of rule in the policy."""
    found: list[Invariant] = []
    for name, doc in DOCS.items():
        mine = [rule for rule in rules if rule.invariant == name]
        kind = Reached if name == "Reachability" else Arrivals
        if mine:
            found.append(kind(name, doc, mine))
    return found
