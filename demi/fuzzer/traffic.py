"""Find the links of a system that carry messages, so that faults of links are drawn among those.

A cut matters only where something is sent, and most systems use few of their links. So a few runs
with fixed seeds, without cuts and without invariants, are made before the first program that cuts a
link. For real programs, the runs of the survey serve instead. A run still depends only on its own seed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import combinations, permutations
from typing import TypeGuard

from demi.core.errors import DemiError
from demi.core.events import Event, External, Item, Kind, Program
from demi.core.world import Step, World
from demi.faults.kinds import Scope
from demi.faults.recognize import kind_of
from demi.fuzzer.goals import NO_CONTACT
from demi.fuzzer.warm_up import execute_from_start, keeping_start_rule, start_of
from demi.scheduler.execute import Subject
from demi.scheduler.session import Session
from demi.scheduler.strategies.deviate import Deviate

Link = tuple[str, str]
"""A directed link, as the names of its sender and its receiver."""
ALL_LINKS_INTERVAL = 4
"""Where the survey has found the links, one run in so many draws among all of them. It is a guess."""
SCOUTS = 3
"""The most runs made to discover the links in use, including those that only a crash or a rare input uses.

They cost as much as runs of the search, so discovery stops once a later run finds no new link.
"""


def is_link_fault(item: Item) -> TypeGuard[External]:
    """Return whether an item is a fault of a whole link or its repair, rather than of one message."""
    kind = kind_of(item) if isinstance(item, External) else None
    return kind is not None and kind.scope is Scope.LINK


def needs_link(item: Item, follow: bool) -> TypeGuard[External]:
    """Return whether an item is a network fault whose pair of nodes is still to be chosen. With `follow`,
    faults of single messages are excluded, since they take the link of the message they hit.
    """
    return (
        isinstance(item, External) and len(item.among) > 2 and (not follow or is_link_fault(item))
    )


class Traffic:
    """An observer that collects the links on which something is sent."""

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        self.links: set[Link] = set()

    def began(self, boot: Step) -> None:
        """Record the links on which the start-up has sent messages."""
        self.after(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Do nothing, since messages are known only after a step."""

    def after(self, step: Step) -> None:
        """Record the links between two different nodes on which a step has sent messages."""
        for _, receiver, sender, _ in step.sent:
            if sender >= 0 and receiver != sender:
                self.links.add((self._names[sender], self._names[receiver]))


class Contacts(Traffic):
    """An observer that collects the links on which more is sent than attempts to connect."""

    def __init__(self, world: World) -> None:
        super().__init__(world.names)
        self._world = world

    def after(self, step: Step) -> None:
        for event in step.sent:
            if event not in step.lost and self._world.label(event) not in NO_CONTACT:
                self.links.add((self._names[event[2]], self._names[event[1]]))


def links_in_use(subject: Subject, programs: Iterable[Program], steps: int) -> frozenset[Link]:
    """Return the links that carry messages under some programs, without their faults of links."""
    seen = Traffic(subject.world.names)
    for seed, program in enumerate(programs):
        before = len(seen.links)
        calm = Program(tuple([item for item in program.items if not is_link_fault(item)]))
        session = Session(subject.world, (), seed)
        try:
            with keeping_start_rule(subject.world):
                start, strategy = start_of(subject), Deviate(1, steps)
                execute_from_start(
                    subject, start, strategy, session, program=calm, steps=steps, observer=seen
                )
        except DemiError:
            break  # the hunt meets it, too, and says so
        if seed and len(seen.links) == before:
            break
    return frozenset(seen.links)


def move_faults_to_links(
    items: Iterable[Item], links: Collection[Link], follow: bool
) -> list[Item]:
    """Return the items, with each fault that may hit any link moved to one of `links` or its reverse.

    The new link follows from the one that was drawn among all links, so that the choice stays uniform.
    """
    return [_at_link(item, links) if needs_link(item, follow) else item for item in items]


def _at_link(fault: External, links: Collection[Link]) -> External:
    """Return a link fault moved to one of the links that carry messages, if there is any."""
    ways = _link_indexes(fault.among, fault.kind in (Kind.CUT, Kind.HEAL) and not fault.one_way)
    used = [way for way in ways if way in links or way[::-1] in links]
    nodes = used[ways[fault.nodes] * len(used) // len(ways)] if used else fault.nodes
    return replace(fault, nodes=nodes, among=())


@lru_cache(maxsize=64)
def _link_indexes(among: tuple[str, ...], both: bool) -> dict[tuple[str, ...], int]:
    """Return the index of each link between some nodes. With `both`, the two directions are one link."""
    pairs = combinations(among, 2) if both else permutations(among, 2)
    return {pair: index for index, pair in enumerate(pairs)}
