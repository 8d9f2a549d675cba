"""Properties that no single bad state shows: obligations that stay open for ever, and inductive invariants.

*Livelocks* in a graph of states are loops in which an obligation stays open for ever in a fair run.  In a
strongly connected component (Tarjan, SIAM J. Comput. 1972) a run can visit every state and take every step
again and again.  So it can stay there in a fair run unless something is due in all states of the component
and taken in none; and then no smaller loop inside it is fair either.  The loop that is shown is a short one:
from the state of the component that is nearest to the beginning, round by shortest ways, with a detour for
each thing that would starve.

*Induction* (Ivy: Padon et al., PLDI'16): an invariant that holds at the beginning and that no step can break
holds for ever, so runs of any length need not be looked at.  The real handlers run once from every state of
a bounded domain.  A step that breaks the invariant from a state that satisfies it is a counterexample to
induction: either the system can be in that state, and has a bug, or it cannot, and what is odd about the
state is a property that has to be added.  States are what the target's author enumerates, so the answer is
about this domain, never about all systems.

Not here: the search that makes the graph (`algorithms.py`), obligations (`demi/authoring/properties.py`).
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice

from demi.authoring.liveness import starved_actions
from demi.core.errors import TargetError, nearest
from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.invariant import Duty, Violation, initial_memories
from demi.core.target import Choice, Conjecture, Message, State, offer
from demi.core.world import Step, World
from demi.dpor.state_stack import Setup, Space, divergence_error, schedule
from demi.history.cycles import components
from demi.interpose.actors.node import Node
from demi.interpose.actors.world import ActorWorld, actors
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken
from demi.scheduler.session import Session

Edge = tuple[Duty, int]
"""The action taken, and the state that it led to."""
Violations = dict[str, tuple[Violation, tuple[Taken, ...]]]
"""Violations by fingerprint, each with a schedule that reproduces it."""


@dataclass(slots=True)
class StateTransitions:
    """The graph of a stateful search, with states numbered in breadth-first order.

    Attributes:
        due: The actions that fairness requires in each state.
        steps: The outgoing edges of each state.
        open: The obligations that are open in each state.
    """

    due: list[tuple[Duty, ...]] = field(default_factory=list)
    steps: list[list[Edge]] = field(default_factory=list)
    open: list[frozenset[int]] = field(default_factory=list)

    def add(self, due: tuple[Duty, ...], owed: Iterable[int]) -> None:
        """Append a state to the graph. `due` has the events that fairness requires there, and `owed` has
        the indexes of its unmet liveness properties.
        """
        self.due.append(due)
        self.steps.append([])
        self.open.append(frozenset(owed))

    def loop(self, obligation: int) -> tuple[int, list[Edge]] | None:
        """Find a fair cycle in which an obligation stays open. Returns its start and edges, or None."""
        owed = {state for state, some in enumerate(self.open) if obligation in some}

        def successors(state: int) -> Iterator[int]:
            """Yield the successors of a state in which the obligation is still open."""
            return (to for _, to in self.steps[state] if to in owed)

        for component in components(sorted(owed), successors):
            inside = set(component)
            steps = [edge for state in component for edge in self.steps[state] if edge[1] in inside]
            if steps and not starved_actions(
                [self.due[state] for state in component], [way for way, _ in steps]
            ):
                return min(component), self._fair_cycle(min(component), inside)
        return None

    def _fair_cycle(self, start: int, inside: set[int]) -> list[Edge]:
        """Build a short fair cycle through `start`, inside a component that has one."""
        way = self._shortest_path(start, inside, lambda duty, state: state == start)
        while True:
            states = [start, *(state for _, state in way[:-1])]
            hungry = starved_actions(
                [self.due[state] for state in states], [duty for duty, _ in way]
            )
            if not hungry:
                return way
            detour = self._shortest_path(start, inside, self._satisfies(min(hungry)))
            end = detour[-1][1]
            if end != start:
                detour += self._shortest_path(end, inside, lambda duty, state: state == start)
            way = detour + way

    def _satisfies(self, wanted: Duty) -> Callable[[Duty, int], bool]:
        """Return a predicate for the steps that take the action `wanted` or disable it."""
        return lambda duty, state: duty == wanted or wanted not in self.due[state]

    def _shortest_path(
        self, start: int, inside: set[int], there: Callable[[Duty, int], bool]
    ) -> list[Edge]:
        """Return the shortest path within `inside` from `start` to an edge that `there` accepts."""
        came: dict[int, tuple[int, Edge]] = {}
        waiting = deque([start])
        while waiting:
            state = waiting.popleft()
            for edge in self.steps[state]:
                if edge[1] not in inside:
                    continue
                if there(*edge):
                    way = [edge]
                    while state != start:
                        state, step = came[state]
                        way.append(step)
                    return way[::-1]
                if edge[1] != start and edge[1] not in came:
                    came[edge[1]] = state, edge
                    waiting.append(edge[1])
        raise AssertionError("no path was found, although the component is strongly connected")


def livelocks(setup: Setup, ways: Iterable[tuple[Sequence[Event], Sequence[Edge]]]) -> Violations:
    """Replay each lasso in `ways`, which is a path to a cycle followed by that cycle, and return the
    resulting liveness violations with their schedules, by fingerprint.

    Raises DivergenceError if a loop does not behave as it did in the search.
    """
    found: Violations = {}
    for stem, loop in ways:
        space = Space(setup)
        taken = list(stem)
        world = actors(space.world)
        assert world is not None  # Only actor worlds can recognize loops.
        space.start()
        for event in stem:
            space.take(event)
        for duty, _ in loop:
            event = next(event for event in world.enabled() if world.duty(event) == duty)
            taken.append(event)
            space.take(event)
            if space.violation is not None:
                break
        if space.violation is None:
            raise divergence_error(
                space,
                len(taken) - 1,
                "replaying a loop of states did not return to its first state",
            )
        found[space.violation.fingerprint] = space.violation, schedule(space, taken)
    return found


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A state that satisfies all invariants, and a step from it that violates one (`broken`: name, text)."""

    state: State
    event: str
    broken: tuple[str, str]


@dataclass(frozen=True, slots=True)
class Induction:
    """The result of an inductiveness check.

    Attributes:
        states: The states examined.
        satisfying: Those in which all invariants hold.
        breaking: The satisfying states with a step that violates one.
        smallest: The counterexample with the fewest messages in flight, or None if inductive.
        moving: The satisfying states that have any step at all.
    """

    states: int
    satisfying: int
    breaking: int
    smallest: Counterexample | None
    partly: tuple[str, ...] = ()
    moving: int = 0


def induct(
    subject: Subject,
    states: Iterable[State],
    conjectures: Sequence[Conjecture],
    progress: Callable[[int], None] | None = None,
) -> Induction:
    """Check that invariants and conjectures are inductive, by trying every step from every state that
    satisfies them.

    A step is a message, a timer, an input, or a fault with its repair. Raises TargetError if the target
    is not made of actors, or if a state is impossible for it.
    """
    world = actors(subject.world)
    if world is None:
        raise TargetError(
            f"{subject.target.name} is not an actor system",
            remedy="use an actor target: demi can put only actors into an arbitrary state",
        )
    start = empty_checkpoint(world)
    session = subject.session(0)
    session.start()
    at_start = _first_violated(session, conjectures)
    if at_start is not None:
        return Induction(0, 0, 0, Counterexample(State({}), "the system starts", at_start))
    outside, partly = enumerate_externals(subject)
    started = dict(zip(world.names, world.anatomy().nodes, strict=True))
    count = satisfying = breaking = moving = 0
    smallest: Counterexample | None = None
    for state in states:
        count += 1
        if progress is not None and count % 1000 == 0:
            progress(count)
        _validate_state(state, started)
        put_into(world, start, state)
        session.memory = initial_memories(subject.invariants)
        session.judge()
        if _first_violated(session, conjectures) is not None:
            continue
        satisfying += 1
        moving += bool(outside or world.enabled())
        found = _find_breaking_step(session, conjectures, state, outside)
        if found is not None:
            breaking += 1
            if smallest is None or len(state.messages) < len(smallest.state.messages):
                smallest = found
    return Induction(count, satisfying, breaking, smallest, partly, moving)


# The most argument combinations per kind of input, since each is tried in every state.
INPUTS_MAX = 100


def enumerate_externals(subject: Subject) -> tuple[list[Sequence[External]], tuple[str, ...]]:
    """Enumerate the target's inputs and faults. Also return the kinds that had too many to list fully."""
    profile = subject.target.profile(subject.config)
    given = [(item,) for item in (*profile.prefix, *profile.postfix) if isinstance(item, External)]
    found: dict[tuple[External, ...], None] = dict.fromkeys(given)
    partly = []
    for choice in profile.choices:
        made = list(islice(_enumerate_choice(choice, subject.world.names), INPUTS_MAX + 1))
        found |= dict.fromkeys(made[:INPUTS_MAX])
        if len(made) > INPUTS_MAX:
            partly.append(choice.name)
    return list(found), tuple(partly)


def _enumerate_choice(choice: Choice, names: Sequence[str]) -> Iterator[tuple[External, ...]]:
    """Yield the inputs that a random choice generates, for every possible sequence of draws."""
    draws: list[int] = []
    while True:
        bounds: list[int] = []

        def below(bound: int, bounds: list[int] = bounds) -> int:
            """Stand in for a random draw below `bound`, by returning the next enumerated value."""
            bounds.append(bound)
            if len(bounds) > len(draws):
                draws.append(0)
            return draws[len(bounds) - 1]

        yield tuple(offer(choice, below, names, 0))
        while draws and draws[-1] + 1 >= bounds[len(draws) - 1]:
            draws.pop()
        if not draws:
            return
        draws[-1] += 1


def _validate_state(state: State, started: Mapping[str, Node | None]) -> None:
    """Raise TargetError if a state names a node or a field that the started system does not have."""
    for name in chain(state.nodes, *(message[:2] for message in state.messages)):
        if name not in started:
            remedy = nearest(str(name), started)
            raise TargetError(f"a state refers to the unknown node {name!r}", remedy=remedy)
    for name, values in state.nodes.items():
        for field_name in values:
            if field_name != DURABLE and not hasattr(started[name], field_name):
                raise TargetError(
                    f"a state sets the field {field_name!r} of {name}, which that node does "
                    "not have after it starts",
                    remedy="known: " + ", ".join(vars(started[name]) if started[name] else ()),
                )


def empty_checkpoint(world: ActorWorld) -> object:
    """Return a checkpoint of the freshly started world, with no messages in flight."""
    for event in world.reset(0).sent:
        world.network.drop(event)
    return world.checkpoint()


DURABLE = "durable"  # The pseudo-field for the contents of a node's `ctx.durable`.


def put_into(world: ActorWorld, start: object, state: State) -> None:
    """Put the world into a given state. Whatever that leaves out comes from the checkpoint `start`."""
    world.restore(start)
    own = {
        name: {field: value for field, value in fields.items() if field != DURABLE}
        for name, fields in state.nodes.items()
    }
    world.place(own, state.messages)
    contexts = world.anatomy().contexts
    for name, fields in state.nodes.items():
        if DURABLE in fields:
            durable = contexts[world.index[name]].durable
            durable.load({})
            durable.update(fields[DURABLE])


def _find_breaking_step(
    session: Session,
    conjectures: Sequence[Conjecture],
    state: State,
    outside: Sequence[Sequence[External]],
) -> Counterexample | None:
    """Try every step from the session's current state, and return the first counterexample or None."""
    world = session.world
    here = session.mark()
    inside = [(event,) for event in world.enabled()]
    for events in chain(inside, (world.offer(externals) for externals in outside)):
        taken = []
        for event in events:
            if not world.allowed(event):
                break
            taken.append(describe_event(world, event))
            session.take(event)
            broken = _first_violated(session, conjectures)
            if broken is not None:
                session.back(here)
                return Counterexample(state, ", then ".join(taken), broken)
        session.back(here)
    return None


def _first_violated(session: Session, conjectures: Sequence[Conjecture]) -> tuple[str, str] | None:
    """Return the name and text of the first invariant or conjecture that fails now, or None."""
    violation = session.violation
    if violation is not None:
        return violation.invariant, violation.detail.text
    messages = in_flight(session.world) if conjectures else ()
    for conjecture in conjectures:
        text = conjecture.look(session.view, messages)
        if text:
            return conjecture.name, text
    return None


def in_flight(world: World) -> Sequence[Message]:
    """Return (sender, receiver, message) for every message in flight."""
    names = world.names
    return [
        (names[event[2]], names[event[1]], world.payload(event))
        for channel in world.channels()
        for event in world.in_flight(*channel)
    ]


def describe_event(world: World, event: Event) -> str:
    """Describe an event in words, as in `b gets 2 from a` or `the timer announce of a fires`."""
    if event[0] >= FIRST_EXTERNAL:
        external = world.external(event)
        what = external.stem.removeprefix("ext:")
        args = f" with {external.args}" if external.args else ""
        return f"the input {what} comes{args}" if event[0] == Kind.INJECT else what
    node = world.names[event[1]]
    if event[0] == Kind.DELIVER:
        return f"{node} gets {world.payload(event)!r} from {world.names[event[2]]}"
    return f"the timer {world.label(event)} of {node} fires"


class StateMatcher:
    """An observer that checks whether runs reach a given state.

    Attributes:
        found: Whether the exact state was reached.
        alike: Whether one with the same fields and messages was, ignoring timers and durable values.
    """

    def __init__(self, world: ActorWorld, state: State) -> None:
        self._world = world
        self._messages = Counter(map(repr, state.messages))
        self._fields = [
            (world.index[name], field, value)
            for name, fields in state.nodes.items()
            for field, value in fields.items()
            if field != DURABLE
        ]
        put_into(world, empty_checkpoint(world), state)
        self._whole = world.moment(True).state
        self.found = self.alike = False

    def began(self, boot: Step) -> None:
        """Compare the initial state with the wanted one."""
        self._compare()

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Do nothing: states are compared after each step."""

    def after(self, step: Step) -> None:
        """Compare the state after a step with the wanted one."""
        self._compare()

    def _compare(self) -> None:
        """Set `alike` if the wanted node fields and messages match the current state, and `found` if the
        whole state matches.
        """
        nodes = self._world.anatomy().nodes
        if all(getattr(nodes[index], field, None) == value for index, field, value in self._fields):
            self.alike |= Counter(map(repr, in_flight(self._world))) == self._messages
            self.found |= self._world.moment(True).state == self._whole
