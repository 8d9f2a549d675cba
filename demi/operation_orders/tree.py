"""Keep the runs of one group as a tree, and describe the run that is wanted next.

An event is `(kind, sender, node, number)`, because `demi/dpor` looks for the node in the third place:

    DELIVER   a node reads what one step has sent to it on one connection
    INJECT    the member of the group with this number begins
    TIMER     time passes until something is sent or an operation ends; the number counts such waits
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

import msgspec

from demi.core.clusters.client_lines import OK
from demi.core.errors import DivergenceError
from demi.core.events import Event, Kind
from demi.core.invariant import Severity
from demi.dpor.dependence import TableAccess
from demi.scheduler.execute import CAUSES_OUTSIDE
from demi.scheduler.strategies.base import Draws

EVERYTHING = "*"
"""The resource that all events read. One that writes it conflicts with all others."""


class State(msgspec.Struct, frozen=True, array_like=True):
    """An event, what it has touched, and what can follow it.

    Attributes:
        enabled: In the base order, so that taking the one at an index costs so many delays.
        overtaking: Those of them that would overtake a message from the same server on another connection.
        created: The events that it has made possible.
    """

    event: Event
    enabled: tuple[Event, ...]
    overtaking: tuple[Event, ...] = ()
    created: tuple[Event, ...] = ()
    reads: tuple[str, ...] = ()
    writes: tuple[str, ...] = ()

    @property
    def can_wait_before_beginning(self) -> bool:
        return {Kind.TIMER, Kind.INJECT} <= {event[0] for event in self.enabled}


class Reduction(NamedTuple):
    """What DPOR takes for granted.

    Attributes:
        keeps_links: All connections from one server to another deliver in the order of sending.
        orders_beginnings: The beginning of an operation conflicts with every event. That is needed once time
            can pass before one, since it passes only while no message is in flight anywhere.
    """

    keeps_links: bool = False
    orders_beginnings: bool = False

    def list_enabled(self, state: State) -> list[Event]:
        return [one for one in state.enabled if not (self.keeps_links and one in state.overtaking)]

    def read_access(self, state: State) -> TableAccess:
        writes = {*state.writes}
        if self.orders_beginnings and state.event[0] == Kind.INJECT:
            writes.add(EVERYTHING)
        return TableAccess(frozenset({EVERYTHING, *state.reads}), frozenset(writes))

    def are_dependent(self, first: State, second: State) -> bool:
        one = self.read_access(first)
        other = self.read_access(second)
        return bool(one.writes & (other.reads | other.writes) or other.writes & one.reads)


class Result(msgspec.Struct, frozen=True, array_like=True):
    """How an operation has ended. `text` is its result as JSON, or its error."""

    status: str
    text: str = ""

    @property
    def value(self) -> object:
        """What the operation has returned, or else its error."""
        if self.status != OK:
            return self.text
        return json.loads(self.text) if self.text else None


class Request(msgspec.Struct, frozen=True, array_like=True):
    """What a server has read of the operation with this index: a statement, or else the message's label."""

    operation: int
    text: str
    is_statement: bool = False


class Ending(msgspec.Struct, frozen=True):
    """What a run has shown.

    Attributes:
        results: One for each operation, in the order of the scenario.
        precedence: The pairs of operations of which the first has ended before the second began.
        fingerprint: That of its violation, or "".
        cites_steady_clients: Whether that violation is only about values that the steady clients wrote.
        flaw: Why it has not followed its order to the end, if so.
        unjudged: Why its recovery has neither passed nor failed, if so.
        final_state: A digest of all that the nodes have received and the clients have seen before the
            recovery. Two runs with the same one recover alike.
    """

    results: tuple[Result, ...]
    precedence: tuple[tuple[int, int], ...] = ()
    requests: tuple[Request, ...] = ()
    fingerprint: str = ""
    severity: Severity = Severity.FAILURE
    cites_steady_clients: bool = False
    flaw: str = ""
    unjudged: str = ""
    final_state: str = ""


class OrderRun(msgspec.Struct, frozen=True):
    """One run. Its first state is the start."""

    states: tuple[State, ...]
    ending: Ending


class Guide(NamedTuple):
    """Describes a run: it takes `path`, and then the first event of the base order.

    Attributes:
        preferred: These come before the base order, in their own.
        seed: With one, the events after the path are random.
        asleep: The sleep set before the last event of the path. Those events come last.
    """

    path: tuple[Event, ...] = ()
    preferred: tuple[Event, ...] = ()
    seed: int | None = None
    asleep: tuple[State, ...] = ()
    reduction: Reduction = Reduction()


class Chooser:
    """Follows a guide, in the tree or on the servers."""

    def __init__(self, guide: Guide) -> None:
        self._guide = guide
        self._asleep = guide.asleep
        self._depth = -1
        self._draws = None if guide.seed is None else Draws(guide.seed)

    def choose(self, state: State) -> Event:
        guide = self._guide
        reduction = self._guide.reduction
        self._depth += 1
        if self._depth < len(guide.path):
            return guide.path[self._depth]
        events = reduction.list_enabled(state)
        if self._draws is not None:
            return self._draws.choice(events)
        self._asleep = tuple(one for one in self._asleep if not reduction.are_dependent(one, state))
        sleeping = {one.event for one in self._asleep}
        awake = [event for event in events if event not in sleeping] or events
        return next((event for event in guide.preferred if event in awake), awake[0])


class Node:
    """A state with the way to it. Only a leaf has an `ending`."""

    __slots__ = ("children", "delays", "ending", "parent", "state")

    def __init__(self, state: State, parent: Node | None) -> None:
        self.state = state
        self.parent = parent
        self.delays: int = parent.delays + parent.state.enabled.index(state.event) if parent else 0
        self.children: dict[Event, Node] = {}
        self.ending: Ending | None = None

    def list_ancestors(self) -> Iterator[Node]:
        """Yield this node and the earlier ones, backwards."""
        node: Node | None = self
        while node is not None:
            yield node
            node = node.parent

    @property
    def states(self) -> list[State]:
        return [node.state for node in self.list_ancestors()][::-1]

    @property
    def path(self) -> tuple[Event, ...]:
        return tuple(state.event for state in self.states[1:])

    @property
    def keeps_links(self) -> bool:
        return all(later.event not in one.overtaking for one, later in pairwise(self.states))


class OrderTree:
    def __init__(self) -> None:
        self.root: Node | None = None
        self.runs: list[OrderRun] = []

    def add(self, run: OrderRun) -> None:
        """Raise DivergenceError if a run contradicts an earlier one."""
        node = self.root = self.root or Node(run.states[0], None)
        for depth, state in enumerate(run.states):
            if depth and state.event in node.state.enabled:
                node = node.children.setdefault(state.event, Node(state, node))
            if node.state != state:
                raise make_divergence_error(depth)
        if node.state.enabled:
            raise make_divergence_error(len(run.states))
        if node.ending is None:
            node.ending = run.ending
            self.runs.append(run)

    def follow(self, guide: Guide) -> Node | None:
        """Return the leaf of a run, or None if that has not been made."""
        node = self.root
        chooser = Chooser(guide)
        while node is not None and node.ending is None:
            node = node.children.get(chooser.choose(node.state))
        return node


def make_divergence_error(depth: int) -> DivergenceError:
    return DivergenceError(
        "the target is not deterministic: the same order has led to other messages",
        where=f"event {depth} of the concurrent operations",
        remedy=CAUSES_OUTSIDE,
    )
