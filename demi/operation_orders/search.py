"""Choose the orders of a group, and collect their outcomes.

Each method answers a case that the others miss. Few delays find the simplest order of an outcome, only DPOR
can show that there is no other outcome, and random orders reach far into a tree that DPOR cannot finish.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from math import inf
from types import SimpleNamespace
from typing import NamedTuple, cast

from demi.core.events import Event, External, Kind, Program
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.world import Capabilities, Step
from demi.dpor.algorithms import walk_naive, walk_source
from demi.dpor.bounds import Bounds
from demi.dpor.dependence import TableAccess
from demi.dpor.depth_first import Walk
from demi.dpor.state_stack import Setup, Space
from demi.dpor.tally import ExecutionTally, SearchEnd, Stop
from demi.machine.lanes import LANE_BITS
from demi.operation_orders.tree import Ending, Guide, Node, OrderTree, Reduction, Result, State
from demi.scheduler.execute import Subject

ALGORITHMS = "auto", "source", "naive", "delays"
FEW_DELAYS = 2
FIRST_TURN_RUNS = 100
"""Each method gets so many runs in its first turn, and twice as many in each further one. It is a guess."""
RANDOM_SHARE = 4
"""Random orders get one run for so many of DPOR."""

Fetch = Callable[[Guide, Iterator[Guide]], None]
"""Adds the run of a guide to the tree. Idle workers may begin the others, which will probably be wanted."""


class Method(NamedTuple):
    """What the user has chosen. With `delays`, only orders with at most so many are run."""

    algorithm: str = "auto"
    delays: int | None = None


@dataclass(slots=True)
class Outcome:
    """The orders with the same results and violation. `simplest` is that with the fewest delays."""

    simplest: Node
    ending: Ending
    orders: int = 0


class _NeedsWiderRelation(Exception):
    pass


class OutcomeSearch:
    """The search of one group. Its callbacks may raise an exception to end it.

    Attributes:
        is_complete: Whether every order was run, or one that is equivalent.
        delays: All orders with at most so many delays were run, or -1.
        covers_links: Whether that holds for all in which the messages between two servers keep their order.
        histories: The distinct results, each with the order in which the operations began and ended.
        flaws: Why runs have not followed their orders, and why recoveries have no verdict.
    """

    def __init__(
        self, tree: OrderTree, nodes: Sequence[str], fetch: Fetch, on_order: Callable[[Node], None]
    ) -> None:
        self._tree = tree
        self._nodes = nodes
        self._fetch = fetch
        self._on_order = on_order
        self.outcomes: dict[tuple[tuple[Result, ...], str], Outcome] = {}
        self.histories: set[object] = set()
        self.flaws: dict[str, None] = {}
        self.unjudged: dict[str, None] = {}
        self.is_complete = self.covers_links = self._orders_beginnings = False
        self.delays = -1
        self.random_orders = 0
        self._visited: set[Node] = set()

    @property
    def orders(self) -> int:
        return len(self._visited)

    def list_outcomes(self) -> list[Outcome]:
        return sorted(self.outcomes.values(), key=lambda outcome: outcome.simplest.delays)

    def list_failures(self) -> list[Outcome]:
        """Return the simplest outcome of each violation."""
        simplest: dict[str, Outcome] = {}
        for outcome in self.list_outcomes():
            if outcome.ending.fingerprint:
                simplest.setdefault(outcome.ending.fingerprint, outcome)
        return [*simplest.values()]

    def run(self, method: Method) -> None:
        while True:
            with suppress(_NeedsWiderRelation):  # The second attempt finds its runs in the tree.
                return self._run(method)

    def _run(self, method: Method) -> None:
        self.covers_links = False
        if method.delays is not None:
            self._try_delays(method.delays, inf)
        elif method.algorithm == "auto":
            self._take_turns()
        else:
            self._try_delays(0, inf)
            self._walk(walk_naive if method.algorithm == "naive" else walk_source, 0)

    def _take_turns(self) -> None:
        runs = FIRST_TURN_RUNS
        while True:
            self._try_delays(FEW_DELAYS, runs)
            if self.is_complete or self._walk(walk_source, runs, keeps_links=True):
                break
            self._try_random(runs // RANDOM_SHARE)
            runs *= 2
        # All orders are many more than those that keep the links in order, so they get only a short turn.
        if not self.is_complete and runs == FIRST_TURN_RUNS:
            self._walk(walk_source, 2 * runs)
        if not self.is_complete:
            self._try_random(FIRST_TURN_RUNS // RANDOM_SHARE)

    # ---- single runs

    def _reach(self, guide: Guide, later: Iterable[Guide] = ()) -> Node:
        while (leaf := self._tree.follow(guide)) is None:
            self._fetch(guide, (one for one in later if self._tree.follow(one) is None))
        self._visit(leaf)
        return leaf

    def _visit(self, leaf: Node) -> None:
        if leaf in self._visited:
            return
        self._visited.add(leaf)
        ending = leaf.ending
        assert ending is not None
        key = ending.results, ending.fingerprint
        outcome = self.outcomes.setdefault(key, Outcome(leaf, ending))
        outcome.orders += 1
        if leaf.delays < outcome.simplest.delays:
            outcome.simplest = leaf
            outcome.ending = ending
        self.histories.add((ending.results, ending.precedence))
        self.flaws.update(dict.fromkeys(filter(None, [ending.flaw])))
        self.unjudged.update(dict.fromkeys(filter(None, [ending.unjudged])))
        self._on_order(leaf)

    # ---- few delays, and random orders

    def _try_delays(self, most: int, runs: float) -> None:
        """Run the orders without a delay, then those with one, and so on."""
        level = [Guide()]
        for delays in range(most + 1):
            following: list[Guide] = []
            for index, guide in enumerate(level):
                if (runs := runs - 1) < 0:
                    return
                leaf = self._reach(guide, islice(level, index + 1, None))
                following += _delay_once_more(leaf, len(guide.path))
            self.delays = max(self.delays, delays)
            level = following
            if not level:
                self.is_complete = True
                return

    def _try_random(self, runs: int) -> None:
        for seed in range(self.random_orders, runs):
            self._reach(Guide(seed=seed), (Guide(seed=one) for one in range(seed + 1, runs)))
            self.random_orders = seed + 1

    def remove_delays(self, outcome: Outcome) -> None:
        """Look for an order with the same violation and fewer delays, by leaving out one after another."""
        best = outcome.simplest
        depth = 0
        while depth < len(best.path) and best.delays > self.delays + 1:
            path = best.path
            usual = best.states[depth].enabled[0]
            for preferred in ((), path[depth:]) if path[depth] != usual else ():
                leaf = self._reach(Guide((*path[:depth], usual), preferred))
                is_same = leaf.ending and leaf.ending.fingerprint == outcome.ending.fingerprint
                if is_same and leaf.delays < best.delays:
                    best = leaf
                    break
            depth += 1

    # ---- DPOR

    def _walk(
        self, make: Callable[[Space, ExecutionTally], Walk], runs: int, *, keeps_links: bool = False
    ) -> bool:
        """Explore for at most so many runs, or 0 for any number. Return whether that has finished."""
        assert self._tree.root is not None
        reduction = Reduction(keeps_links, self._orders_beginnings)
        world = _TreeWorld(self._tree.root, self._nodes, reduction, self._fetch)
        target = SimpleNamespace(commutes=None)
        subject = cast(Subject, SimpleNamespace(world=world, invariants=(), target=target))
        tally = ExecutionTally(
            max_executions=runs, on_leaf=lambda space: self._visit(world.node), verify=False
        )
        world.walk = make(Space(Setup(subject, Program(()), Bounds())), tally)
        try:
            with suppress(Stop):
                world.walk.run()
        except _NeedsWiderRelation:
            self._orders_beginnings = True
            raise
        if tally.ended is not SearchEnd.DONE:
            return False
        self.covers_links = True
        self.is_complete = not world.has_left_out
        return True


def _delay_once_more(leaf: Node, last_delay: int) -> Iterator[Guide]:
    """Yield the orders with a further delay, at or after the last one. So each comes up only once."""
    states = leaf.states
    path = leaf.path
    for depth in range(max(0, last_delay - 1), len(path)):
        enabled = states[depth].enabled
        for event in enabled[enabled.index(path[depth]) + 1 :][:1]:
            yield Guide((*path[:depth], event))


class _TreeWorld:
    """The tree as the world that `demi/dpor` explores. A checkpoint is a node."""

    capabilities = Capabilities("streams", checkpoint=True)
    walk: Walk

    def __init__(
        self, root: Node, names: Sequence[str], reduction: Reduction, fetch: Fetch
    ) -> None:
        self.names = names
        self._root = root
        self._reduction = reduction
        self._fetch = fetch
        self.node = root
        self.has_left_out = False
        self._shown: dict[Event, Event] = {}
        self._real: dict[Event, Event] = {}

    def _show(self, event: Event) -> Event:
        """Put the connections of a link into one lane, if they keep their order. DPOR then seeks no race."""
        if event not in self._shown:
            kind, sender, node, _ = shown = event
            is_of_server = kind == Kind.DELIVER and self.names[sender] != WORKLOAD_CLIENT
            if self._reduction.keeps_links and is_of_server:
                shown = kind, sender, node, 1 << LANE_BITS | len(self._shown)
            self._shown[event] = shown
            self._real[shown] = event
        return self._shown[event]

    def reset(self, seed: int) -> Step:
        self.node = self._root
        return Step((int(Kind.START), -1, -1, 0))

    def enabled(self) -> list[Event]:
        state = self.node.state
        reduction = self._reduction
        if state.can_wait_before_beginning and not reduction.orders_beginnings:
            raise _NeedsWiderRelation
        self.has_left_out |= reduction.keeps_links and bool(state.overtaking)
        return [*map(self._show, reduction.list_enabled(state))]

    def take(self, event: Event) -> Step:
        node = self.node
        real = self._real[event]
        while real not in node.children:
            guide = self._make_guide(node, real, self.walk.frames[-1].asleep)
            self._fetch(guide, self._list_planned())
        self.node = node.children[real]
        return Step(event, sent=[*map(self._show, self.node.state.created)])

    def _make_guide(self, node: Node, event: Event, asleep: Iterable[Event]) -> Guide:
        """The sleep set lets the worker continue as DPOR will."""
        states: list[State] = []
        for real in map(self._real.__getitem__, asleep if self.walk.sleeping else ()):
            taken = (one.children[real] for one in node.list_ancestors() if real in one.children)
            states += (one.state for one in islice(taken, 1))
        return Guide((*node.path, event), asleep=tuple(states), reduction=self._reduction)

    def _list_planned(self) -> Iterator[Guide]:
        """Yield the next branch of each earlier node, the latest first."""
        nodes = [*self.node.list_ancestors()]
        for child, node, frame in zip(nodes, nodes[1:], self.walk.frames[-2::-1], strict=False):
            asleep = [*frame.asleep, self._show(child.state.event)]
            for event in [one for one in frame.todo if one not in asleep][:1]:
                if self._real[event] not in node.children:
                    yield self._make_guide(node, self._real[event], asleep)

    def last_table_access(self) -> TableAccess:
        return self._reduction.read_access(self.node.state)

    def allowed(self, event: Event) -> bool:
        return event in self.enabled()

    def offer(self, externals: Sequence[External]) -> list[Event]:
        return []

    def observe(self) -> object:
        return SimpleNamespace(touched=0)  # The runs on the servers have checked the invariants.

    def checkpoint(self) -> Node:
        return self.node

    def restore(self, saved: Node) -> None:
        self.node = saved
