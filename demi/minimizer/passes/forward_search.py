"""What is near the reduced run: a shorter one, or the proof that there is none; and the nearest that passes.

*Forward search*: after deletion few events are left, so "is there any shorter run made of such events?" can
be asked exhaustively: depth first from a checkpoint, every state once, never deeper than one event less
than the best.  A world that cannot go back is run again from the beginning, which costs steps.

The space: runs that begin with the first `anchor` events of the best and go on with events of the classes
(kind, link, type) that the best holds, none more often than there.  Inputs are some of its inputs, each at
most once, in their order (`ordered`) or in their order at each node; those of one atomic group happen all or
not at all.  The anchor moves from the end to the beginning, and what is known of a state (no violation
within so many events) is kept, so any budget gives the strongest statement it can.

States are told apart by the world's digest, the events used and the memories of the invariants.

*Reversed races*: the nearest run that passes differs from the failing one by one reversed race, so all such
runs are made, from the closest pair of events on: two events of a node, where the second does not need the
first, are swapped with everything that depends on the first, and the rest is replayed leniently.

Not here: other events, longer runs, pairs that the network model orders (one fifo channel), more than one
reversal; several processes, since what follows one of the first events holds nearly all states of the whole.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from demi.core.events import External, Kind
from demi.core.invariant import Violation
from demi.interpose.actors.step_cache import Steps, known_steps
from demi.minimizer.certificate import ANOTHER, NO_VIOLATION
from demi.minimizer.engine import matching
from demi.minimizer.model import (
    Bound,
    BudgetSpent,
    Candidate,
    DecidingRace,
    ShorterRun,
    homes_of,
    rejects,
)
from demi.minimizer.passes.state_graph import GraphState, Lost, Move, StateGraph
from demi.minimizer.problem import Problem, whole
from demi.scheduler.candidate import CandidateRecorder, Match
from demi.scheduler.execute import Scripted, execute
from demi.scheduler.record import Taken

SHORTEST_ENDING = 3  # events: the first anchor leaves so many
COUNT_BITS = 16  # of each class in the number that says how many events are left
COUNT = (1 << COUNT_BITS) - 1


class Spent(Exception):
    """No steps left."""


class Inputs:
    """Which inputs of a run may come next, as sets of bits: those that may still happen.

    An input that is passed over is left out, with its atomic group.
    """

    def __init__(self, inputs: Sequence[External], ordered: bool) -> None:
        groups: dict[str, int] = {}
        for at, one in enumerate(inputs):
            groups[one.group or one.id] = groups.get(one.group or one.id, 0) | 1 << at
        self._together = [groups[one.group or one.id] for one in inputs]
        self._groups = [group for group in groups.values() if group & (group - 1)]
        self._before = [
            sum(1 << i for i in range(at) if ordered or inputs[i].nodes[:1] == one.nodes[:1])
            for at, one in enumerate(inputs)
        ]
        self._known: dict[int, list[tuple[int, int]]] = {}

    def next(self, left: int) -> list[tuple[int, int]]:
        """(an input, what is left then) for each that may come now."""
        found = self._known.get(left)
        if found is None:
            found = self._known[left] = [
                (at, then)
                for at in range(left.bit_length())
                if left >> at & 1 and (then := self._after(at, left)) is not None
            ]
        return found

    def _after(self, at: int, left: int) -> int | None:
        """None where a group would lose a part only."""
        passed, then = left & self._before[at], left & ~(1 << at)
        for i in range(at):
            if passed >> i & 1:
                group = self._together[i]
                if group >> at & 1 or left & group != group:
                    return None
                then &= ~group
        return then

    def whole(self, left: int) -> bool:
        """Has each group happened as a whole, or not at all?"""
        return all(left & group in (0, group) for group in self._groups)


@dataclass(slots=True)
class ForwardSearch:
    """One best run.  mover: takes the steps.  found: a shorter failing path behind the anchor.

    seen: state, events left, inputs left -> events within which nothing fails from there.
    unjudged: the target could not run some path, so nothing is proven.
    """

    problem: Problem
    run: ShorterRun
    graph: StateGraph
    mover: Steps
    steps_left: int
    ordered: bool = True
    seen: dict[tuple[GraphState, int, int], int] = field(default_factory=dict)
    steps: int = 0
    found: list[Move] | None = None
    unjudged: bool = False
    _inputs: Inputs = field(init=False)
    _names: list[Move] = field(init=False)
    _choices: list[Taken] = field(init=False)
    _bound: int = 0

    def __post_init__(self) -> None:
        outside = [want.external for want in self.run.plan if want.external is not None]
        self._inputs = Inputs(outside, self.ordered)
        self._names = [self.graph.input(one) for one in outside]
        self._choices = [want.choice for want in self.run.plan]

    def from_anchor(self, anchor: int) -> bool:
        """Exhaust what begins with the first `anchor` events; False when a shorter run was found.

        Raises Spent, and BudgetSpent of the problem.
        """
        plan = self.run.plan
        self._bound = len(plan) - 1 - anchor
        left, done = 0, sum(1 for want in plan[:anchor] if want.external is not None)
        inputs = (1 << len(self._names)) - (1 << done)
        for want in plan[anchor:]:
            if not isinstance(want.choice, External):
                left += 1 << COUNT_BITS * self.graph.classes[(*want.choice[:3], want.label)]
        try:
            state = self.graph.start(self.mover, self._choices, anchor)
        except Lost:
            raise Spent from None
        if not self._known(state, left, inputs, self._bound):
            self._explore(state, left, inputs)
        if self.unjudged and self.found is None:
            raise Spent
        return self.found is None

    def _explore(self, state: GraphState, left: int, inputs: int) -> None:
        """Exhaust what follows the path, which leads to this state."""
        graph, path = self.graph, self.graph.path
        remaining = self._bound - len(path)
        for move, left_then, inputs_then in self._moves(state, left, inputs):
            self._spend()
            try:
                there = graph.follow(state, move)
            except Exception as error:
                if not rejects(error):
                    raise
                self.unjudged = True
                continue
            if isinstance(there, GraphState):
                if not self._known(there, left_then, inputs_then, self._bound - len(path) - 1):
                    graph.enter(move)
                    self._explore(there, left_then, inputs_then)
                    graph.leave()
            elif there is not None and self._wanted(there) and self._inputs.whole(inputs_then):
                self.found = [*path, move]
                self._bound = len(path)
            if self._bound <= len(path):
                break
        key = state, left, inputs
        self.seen[key] = max(remaining, self.seen.get(key, 0))

    def _known(self, state: GraphState, left: int, inputs: int, remaining: int) -> bool:
        """Does nothing fail within so many events from there?"""
        return remaining <= 0 or self.seen.get((state, left, inputs), 0) >= remaining

    def _moves(self, state: GraphState, left: int, inputs: int) -> list[tuple[Move, int, int]]:
        """What may happen next, with the events and inputs that are left then."""
        moves: list[tuple[Move, int, int]] = []
        for move, number in self.graph.moves(state):
            shift = COUNT_BITS * number
            if left >> shift & COUNT:
                moves.append((move, left - (1 << shift), inputs))
        for at, inputs_then in self._inputs.next(inputs):
            moves.append((self._names[at], left, inputs_then))
        return moves

    def _wanted(self, broken: Violation) -> bool:
        return broken.fingerprint == self.problem.fingerprint

    def _spend(self) -> None:
        again, self.graph.again = self.graph.again, 0
        before, self.steps = self.steps, self.steps + 1 + again
        self.steps_left -= 1 + again
        if self.steps_left < 0:
            raise Spent
        if self.steps // 1024 > before // 1024:
            self.problem.check_time()


def search(problem: Problem, run: ShorterRun, steps: int, ordered: bool = True) -> ShorterRun:
    """The shortest run found within so many steps of the world; `problem.bound` says what is proven.

    ordered: inputs come in the order they have; else only those at one node do.

    Raises BudgetSpent, with the problem's best set.
    """
    if not run.plan:
        return run  # no run is shorter, and invariants may not be ready for a node that has crashed
    able = problem.subject.world.capabilities
    if not able.exact or not (able.checkpoint or problem.prove):
        return run  # beginning again for each state is only done for a proof that was asked for
    with known_steps(problem.subject.world) as mover:
        return _searched(problem, run, mover, steps, ordered)


def _searched(
    problem: Problem, run: ShorterRun, mover: Steps, steps: int, ordered: bool
) -> ShorterRun:
    engine = ForwardSearch(problem, run, _graph(problem, run), mover, steps, ordered)
    anchor = max(0, len(run.plan) - SHORTEST_ENDING)
    problem.bound = None
    try:
        while True:
            if engine.from_anchor(anchor):
                problem.bound = Bound(
                    len(run.plan), anchor, len(engine.seen), engine.steps, ordered
                )
                if anchor == 0:
                    return run
                anchor -= 1
            else:
                run, problem.bound = _better(problem, run, engine), None
                left, done = engine.steps_left, engine.steps
                engine = ForwardSearch(
                    problem, run, _graph(problem, run), mover, left, ordered, steps=done
                )
                anchor = max(0, len(run.plan) - SHORTEST_ENDING)
    except Spent:
        better = _better(problem, run, engine)
        if better is not run:
            problem.bound = None
        return better
    except (BudgetSpent, KeyboardInterrupt):
        _better(problem, run, engine)
        raise


def _graph(problem: Problem, run: ShorterRun) -> StateGraph:
    """The states that are known already, if they are of the same system and events."""
    found: StateGraph | None = problem.known.graph
    choices = [(want.choice, want.label) for want in run.plan]
    classes = dict.fromkeys([(*c[:3], label) for c, label in choices if isinstance(c, tuple)])
    known = found is not None and found.subject is problem.subject
    if found is None or not known or not classes.keys() <= found.classes.keys():
        found = problem.known.graph = StateGraph(problem.subject, problem.seed, tuple(classes))
    return found


def _better(problem: Problem, run: ShorterRun, engine: ForwardSearch) -> ShorterRun:
    """What the search found, or `run`."""
    if engine.found is None:
        return run
    better = rerun(problem, engine.graph.choices(engine.found))
    return run if better is None or better.size >= run.size else better


def rerun(problem: Problem, choices: list[Taken]) -> ShorterRun | None:
    """These choices once more, as a Run; the best, if it is smaller."""
    planner = CandidateRecorder(problem.subject.world)
    outcome = execute(problem.subject, Scripted(choices), problem.seed, observer=planner)
    found = outcome.violation
    if found is None or found.fingerprint != problem.fingerprint:
        return None
    run = ShorterRun(tuple(planner.plan), found, tuple(planner.causes))
    if run.size < problem.best.size:
        problem.better(run)
    return run


# ---- runs that pass

RACES_MAX = 120  # reversals tried: one replay each


def races(problem: Problem, run: ShorterRun) -> tuple[DecidingRace, ...]:
    """The reversals after which the violation is gone, the one that loses fewest events first.

    Neighbours of a node first, then events with one between them, and so on until some are found.
    Raises BudgetSpent.
    """
    homes = homes_of(problem.subject.world.names, run.plan)
    tried, distance = 0, 1
    while tried < RACES_MAX:
        found, done = _at_distance(problem, run, homes, distance, RACES_MAX - tried)
        if found or not done:
            return tuple(sorted(found, key=_nearness))
        tried += done
        distance += 1
    return ()


def _nearness(race: DecidingRace) -> tuple[bool, int, int]:
    return race.result == ANOTHER, race.absent, -race.second


def _at_distance(
    problem: Problem, run: ShorterRun, homes: Sequence[str], distance: int, most: int
) -> tuple[list[DecidingRace], int]:
    """(races among events of a node that are so far apart in its order, replays)."""
    strict = problem.subject.world.capabilities.network == "fifo"
    at_node: dict[str, list[int]] = {}
    found: list[DecidingRace] = []
    tried = 0
    for second, home in enumerate(homes):
        mine = at_node.setdefault(home, [])
        mine.append(second)
        if len(mine) <= distance or tried >= most:
            continue
        first = mine[-1 - distance]
        if strict and _one_channel(run.plan, first, second):
            continue
        plan = reversed_at(run, homes, first, second)
        if plan is None:
            continue
        tried += 1
        best = problem.best
        trial = problem.trial(matching(plan, Match.SAME))
        if not whole(problem, problem.best.plan):  # a group may have been cut by an earlier end
            problem.best = best
        absent = {plan[at].place for at in trial.absent}
        if trial.run is None and not trial.refusal and _both_happen(run, first, second, absent):
            result = NO_VIOLATION if trial.violation is None else ANOTHER
            found.append(DecidingRace(home, first, second, result, len(trial.absent)))
    return found, tried


def _both_happen(run: ShorterRun, first: int, second: int, absent: set[int]) -> bool:
    """Did the events themselves happen, and not others that look alike?

    Such another one takes the place of a message only where something that led to it is absent.
    """
    for event in (first, second):
        at = event
        while at >= 0:
            if run.plan[at].place in absent:
                return False
            at = run.causes[at]
    return True


def _one_channel(plan: Candidate, first: int, second: int) -> bool:
    a, b = plan[first].choice, plan[second].choice
    if isinstance(a, External) or isinstance(b, External):
        return False
    return a[:3] == b[:3] and a[0] == Kind.DELIVER


def reversed_at(run: ShorterRun, homes: Sequence[str], first: int, second: int) -> Candidate | None:
    """The plan with `first` and all that hangs on it behind `second`; None when that needs it.

    On it hangs what it caused, and what then happens at other nodes.
    """
    hanging, nodes = [first], set[str]()
    before = []
    for at in range(first + 1, second):
        if run.causes[at] in hanging or homes[at] in nodes:
            hanging.append(at)
            if homes[at] != homes[first]:
                nodes.add(homes[at])
        else:
            before.append(at)
    if run.causes[second] in hanging:
        return None
    order = [*before, second, *hanging]
    return (*run.plan[:first], *(run.plan[at] for at in order), *run.plan[second + 1 :])
