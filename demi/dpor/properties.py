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

from demi.authoring.liveness import starved
from demi.core.errors import TargetError, nearest
from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.invariant import Duty, Violation, memories
from demi.core.target import Choice, Conjecture, Message, State, offer
from demi.core.world import Step, World
from demi.dpor.state_stack import Setup, Space, diverged, schedule
from demi.history.cycles import components
from demi.interpose.actors.node import Node
from demi.interpose.actors.world import ActorWorld, actors
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken
from demi.scheduler.session import Session

Edge = tuple[Duty, int]
"""What was taken, and the state that it led to."""
Violations = dict[str, tuple[Violation, tuple[Taken, ...]]]
"""By fingerprint, each with a run that shows it."""


@dataclass(slots=True)
class StateTransitions:
    """States by number, in the order of their distance from the beginning.

    due: of each state.  steps: from each state.  open: the obligations that are open there.
    """

    due: list[tuple[Duty, ...]] = field(default_factory=list)
    steps: list[list[Edge]] = field(default_factory=list)
    open: list[frozenset[int]] = field(default_factory=list)

    def add(self, due: tuple[Duty, ...], owed: Iterable[int]) -> None:
        """A new state."""
        self.due.append(due)
        self.steps.append([])
        self.open.append(frozenset(owed))

    def loop(self, obligation: int) -> tuple[int, list[Edge]] | None:
        """A state and a fair loop from there, with the obligation open all the way; None without any."""
        owed = {state for state, some in enumerate(self.open) if obligation in some}

        def after(state: int) -> Iterator[int]:
            return (to for _, to in self.steps[state] if to in owed)

        for component in components(sorted(owed), after):
            inside = set(component)
            steps = [edge for state in component for edge in self.steps[state] if edge[1] in inside]
            if steps and not starved([self.due[at] for at in component], [way for way, _ in steps]):
                return min(component), self._round(min(component), inside)
        return None

    def _round(self, start: int, inside: set[int]) -> list[Edge]:
        """A short fair loop through `start` within a component that has one."""
        way = self._way(start, inside, lambda duty, state: state == start)
        while True:
            states = [start, *(state for _, state in way[:-1])]
            hungry = starved([self.due[at] for at in states], [duty for duty, _ in way])
            if not hungry:
                return way
            detour = self._way(start, inside, self._feeds(min(hungry)))
            end = detour[-1][1]
            if end != start:
                detour += self._way(end, inside, lambda duty, state: state == start)
            way = detour + way

    def _feeds(self, one: Duty) -> Callable[[Duty, int], bool]:
        """Steps after which something does not starve: it was taken, or is not possible."""
        return lambda duty, state: duty == one or one not in self.due[state]

    def _way(self, start: int, inside: set[int], there: Callable[[Duty, int], bool]) -> list[Edge]:
        """The shortest way from a state to a step that is wanted."""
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
        raise AssertionError("a component is strongly connected")


def livelocks(setup: Setup, ways: Iterable[tuple[Sequence[Event], Sequence[Edge]]]) -> Violations:
    """Run each stem with its loop: the obligation itself then says what is wrong.

    Raises DivergenceError where a run that is back in a state goes on in another way.
    """
    found: Violations = {}
    for stem, loop in ways:
        space, taken = Space(setup), list(stem)
        world = actors(space.world)
        assert world is not None  # others have no moments, hence no loops
        space.start()
        for event in stem:
            space.take(event)
        for duty, _ in loop:
            event = next(one for one in world.enabled() if world.duty(one) == duty)
            taken.append(event)
            space.take(event)
            if space.violation is not None:
                break
        if space.violation is None:
            raise diverged(space, len(taken) - 1, "a loop of states does not close")
        found[space.violation.fingerprint] = space.violation, schedule(space, taken)
    return found


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A state that satisfies all, and a step that breaks something.  broken: its name, and what is wrong."""

    state: State
    event: str
    broken: tuple[str, str]


@dataclass(frozen=True, slots=True)
class Induction:
    """What came of it.

    states: of the domain.  satisfying: those in which all holds.  breaking: those of them in which a step
    breaks something.  smallest: with the fewest messages in flight, None where the invariants are inductive.
    moving: of those that satisfy all, how many have a step at all.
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
    """Try each step in each state in which the subject's invariants and the conjectures hold.

    A step is a message, a timer, an input or a fault of the target; faults that belong together are one.
    Raises TargetError for a world that is not one of actors, and for a state that it cannot have.
    """
    world = actors(subject.world)
    if world is None:
        raise TargetError(
            f"{subject.target.name} is not made of actors",
            remedy="only actors can be put into a state",
        )
    start, session = emptied(world), subject.session(0)
    session.start()
    at_start = _broken(session, conjectures)
    if at_start is not None:
        return Induction(0, 0, 0, Counterexample(State({}), "the system starts", at_start))
    outside, partly = from_outside(subject)
    started = dict(zip(world.names, world.anatomy().nodes, strict=True))
    count = satisfying = breaking = moving = 0
    smallest: Counterexample | None = None
    for state in states:
        count += 1
        if progress is not None and count % 1000 == 0:
            progress(count)
        _check(state, started)
        put_into(world, start, state)
        session.memory = memories(subject.invariants)
        session.judge()
        if _broken(session, conjectures) is not None:
            continue
        satisfying += 1
        moving += bool(outside or world.enabled())
        found = _step(session, conjectures, state, outside)
        if found is not None:
            breaking += 1
            if smallest is None or len(state.messages) < len(smallest.state.messages):
                smallest = found
    return Induction(count, satisfying, breaking, smallest, partly, moving)


INPUTS_MAX = 100  # of one kind, with different arguments: each is tried in each state


def from_outside(subject: Subject) -> tuple[list[Sequence[External]], tuple[str, ...]]:
    """All inputs and faults that the target's hunts draw, and the names of those that are too many."""
    profile = subject.target.profile(subject.config)
    given = [(one,) for one in (*profile.prefix, *profile.postfix) if isinstance(one, External)]
    found: dict[tuple[External, ...], None] = dict.fromkeys(given)
    partly = []
    for choice in profile.choices:
        made = list(islice(_every(choice, subject.world.names), INPUTS_MAX + 1))
        found |= dict.fromkeys(made[:INPUTS_MAX])
        if len(made) > INPUTS_MAX:
            partly.append(choice.name)
    return list(found), tuple(partly)


def _every(choice: Choice, names: Sequence[str]) -> Iterator[tuple[External, ...]]:
    """What a choice makes of each sequence of draws, in their order."""
    draws: list[int] = []
    while True:
        bounds: list[int] = []

        def below(bound: int, bounds: list[int] = bounds) -> int:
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


def _check(state: State, started: Mapping[str, Node | None]) -> None:
    """Raises TargetError for a state that the system cannot have.  started: its nodes after their start."""
    for name in chain(state.nodes, *(message[:2] for message in state.messages)):
        if name not in started:
            remedy = nearest(str(name), started)
            raise TargetError(f"a state names {name!r}, which is no node", remedy=remedy)
    for name, values in state.nodes.items():
        for field_name in values:
            if field_name != DURABLE and not hasattr(started[name], field_name):
                raise TargetError(
                    f"a state gives {name} the field {field_name!r}, which it does not have after its start",
                    remedy="known: " + ", ".join(vars(started[name]) if started[name] else ()),
                )


def emptied(world: ActorWorld) -> object:
    """The state after the start, without the messages that starting sent."""
    for event in world.reset(0).sent:
        world.network.drop(event)
    return world.checkpoint()


DURABLE = "durable"  # names what a node keeps in `ctx.durable`, beside its fields


def put_into(world: ActorWorld, start: object, state: State) -> None:
    """Go on from a state.  start: see `emptied`; what the state does not name is as there."""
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


def _step(
    session: Session, conjectures: Sequence[Conjecture], state: State,
    outside: Sequence[Sequence[External]],
) -> Counterexample | None:  # fmt: skip
    """The first step that breaks something in the state where the session is."""
    world, here = session.world, session.mark()
    inside = [(event,) for event in world.enabled()]
    for events in chain(inside, (world.offer(externals) for externals in outside)):
        taken = []
        for event in events:
            if not world.allowed(event):
                break
            taken.append(described(world, event))
            session.take(event)
            broken = _broken(session, conjectures)
            if broken is not None:
                session.back(here)
                return Counterexample(state, ", then ".join(taken), broken)
        session.back(here)
    return None


def _broken(session: Session, conjectures: Sequence[Conjecture]) -> tuple[str, str] | None:
    """The first property that does not hold now: an invariant, or a conjecture."""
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
    """(sender, receiver, message) of all that was sent and has not arrived."""
    names = world.names
    return [
        (names[event[2]], names[event[1]], world.payload(event))
        for channel in world.channels()
        for event in world.in_flight(*channel)
    ]


def described(world: World, event: Event) -> str:
    """`b gets 2 from a`, `the timer announce of a fires`, `the input write(a) comes`, `crash(a)`."""
    if event[0] >= FIRST_EXTERNAL:
        external = world.external(event)
        what = external.stem.removeprefix("ext:")
        args = f" with {external.args}" if external.args else ""
        return f"the input {what} comes{args}" if event[0] == Kind.INJECT else what
    node = world.names[event[1]]
    if event[0] == Kind.DELIVER:
        return f"{node} gets {world.payload(event)!r} from {world.names[event[2]]}"
    return f"the timer {world.label(event)} of {node} fires"


class Reached:
    """An Observer of runs.  found: was the system ever in that state?

    alike: or at least in one with these fields and messages, but other timers or durable values.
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
        put_into(world, emptied(world), state)
        self._whole = world.moment(True).state
        self.found = self.alike = False

    def began(self, boot: Step) -> None:
        self._look()

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Nothing: what happened is seen afterwards."""

    def after(self, step: Step) -> None:
        self._look()

    def _look(self) -> None:
        nodes = self._world.anatomy().nodes
        if all(getattr(nodes[at], field, None) == value for at, field, value in self._fields):
            self.alike |= Counter(map(repr, in_flight(self._world))) == self._messages
            self.found |= self._world.moment(True).state == self._whole
