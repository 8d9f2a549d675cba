"""Search exhaustively for a shorter failing run, and find the nearest runs that pass.

Forward search: few events remain after deletion, so all shorter runs made of such events can be tried
depth first, visiting each state once. A world without checkpoints is rerun from the start. The runs
begin with the first `anchor` events of the best run and continue with events of the same classes (kind,
link, type), none more often than in the best run. Each input is used at most once, in the original
order (`ordered`) or in the original order at each node, and an atomic group happens entirely or not at
all. The anchor moves from the end to the start and results are cached per state, so any budget yields
the strongest statement it can. A state consists of the world's digest, the events used and the
invariants' memories.

Reversed races: the nearest passing run differs from the failing one by one reversed race. For each pair
of events at a node where the second does not depend on the first, closest pairs first, the first is
moved behind the second with everything that depends on it, and the rest is replayed leniently.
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
    """The search has used up its budget of steps."""


class Inputs:
    """Decides which inputs of a run may come next, given the remaining ones as a bit set.

    An input that is skipped over is dropped, together with its atomic group.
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
        """Return (index, remaining inputs afterwards) for each input that may come next."""
        found = self._known.get(left)
        if found is None:
            found = self._known[left] = [
                (at, then)
                for at in range(left.bit_length())
                if left >> at & 1 and (then := self._after(at, left)) is not None
            ]
        return found

    def _after(self, at: int, left: int) -> int | None:
        """Return the inputs remaining after input `at`, or None if that would split an atomic group."""
        passed, then = left & self._before[at], left & ~(1 << at)
        for i in range(at):
            if passed >> i & 1:
                group = self._together[i]
                if group >> at & 1 or left & group != group:
                    return None
                then &= ~group
        return then

    def whole(self, left: int) -> bool:
        """Return whether each atomic group has either happened entirely or not started."""
        return all(left & group in (0, group) for group in self._groups)


@dataclass(slots=True)
class ForwardSearch:
    """An exhaustive search for a failing run that is shorter than `run`.

    Attributes:
        mover: Executes the steps.
        seen: For each (state, events left, inputs left), the depth up to which nothing fails from
            there.
        found: A shorter failing path after the anchor, if one was found.
        unjudged: Whether the target could not run some path, in which case nothing is proven.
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
        """Search all runs that begin with the first `anchor` events; return False if a shorter one fails.

        Raises Spent or BudgetSpent when a budget runs out.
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
        """Search depth first from `state`, which the current path leads to."""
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
        """Return whether it is already known that nothing fails within `remaining` events of a state."""
        return remaining <= 0 or self.seen.get((state, left, inputs), 0) >= remaining

    def _moves(self, state: GraphState, left: int, inputs: int) -> list[tuple[Move, int, int]]:
        """Return the possible next moves, each with the events and inputs that remain after it."""
        moves: list[tuple[Move, int, int]] = []
        for move, number in self.graph.moves(state):
            shift = COUNT_BITS * number
            if left >> shift & COUNT:
                moves.append((move, left - (1 << shift), inputs))
        for at, inputs_then in self._inputs.next(inputs):
            moves.append((self._names[at], left, inputs_then))
        return moves

    def _wanted(self, broken: Violation) -> bool:
        """Return whether a violation is the one being minimized."""
        return broken.fingerprint == self.problem.fingerprint

    def _spend(self) -> None:
        """Charge one step, and any re-executed ones, to the budget; raise Spent if it is exhausted."""
        again, self.graph.again = self.graph.again, 0
        before, self.steps = self.steps, self.steps + 1 + again
        self.steps_left -= 1 + again
        if self.steps_left < 0:
            raise Spent
        if self.steps // 1024 > before // 1024:
            self.problem.check_time()


def search(problem: Problem, run: ShorterRun, steps: int, ordered: bool = True) -> ShorterRun:
    """Return the shortest failing run found within `steps` steps; `problem.bound` records what is proven.

    With `ordered`, inputs keep their overall order; otherwise only their order at each node. Raises
    BudgetSpent after updating the problem's best run.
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
    """Run the forward search with ever earlier anchors, restarting whenever it finds a shorter run."""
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
    """Return the cached state graph if it is for the same system and event classes, else a new one."""
    found: StateGraph | None = problem.known.graph
    choices = [(want.choice, want.label) for want in run.plan]
    classes = dict.fromkeys([(*c[:3], label) for c, label in choices if isinstance(c, tuple)])
    known = found is not None and found.subject is problem.subject
    if found is None or not known or not classes.keys() <= found.classes.keys():
        found = problem.known.graph = StateGraph(problem.subject, problem.seed, tuple(classes))
    return found


def _better(problem: Problem, run: ShorterRun, engine: ForwardSearch) -> ShorterRun:
    """Return the shorter run that the search found, or else `run`."""
    if engine.found is None:
        return run
    better = rerun(problem, engine.graph.choices(engine.found))
    return run if better is None or better.size >= run.size else better


def rerun(problem: Problem, choices: list[Taken]) -> ShorterRun | None:
    """Execute a schedule and return its run if it shows the violation; a smaller one becomes the best."""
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
    """Return the races whose reversal avoids the violation, those that lose the fewest events first.

    Adjacent events of a node are tried first, then ever more distant ones until some are found. Raises
    BudgetSpent.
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
    """Return the sort key of a race: passing runs first, then the fewest absent events, then the latest."""
    return race.result == ANOTHER, race.absent, -race.second


def _at_distance(
    problem: Problem, run: ShorterRun, homes: Sequence[str], distance: int, most: int
) -> tuple[list[DecidingRace], int]:
    """Reverse pairs of events `distance` apart at each node; return (deciding races, replays made)."""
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
    """Return whether two events and all their causes happened, so that no lookalike was matched."""
    for event in (first, second):
        at = event
        while at >= 0:
            if run.plan[at].place in absent:
                return False
            at = run.causes[at]
    return True


def _one_channel(plan: Candidate, first: int, second: int) -> bool:
    """Return whether two events are deliveries on the same channel."""
    a, b = plan[first].choice, plan[second].choice
    if isinstance(a, External) or isinstance(b, External):
        return False
    return a[:3] == b[:3] and a[0] == Kind.DELIVER


def reversed_at(run: ShorterRun, homes: Sequence[str], first: int, second: int) -> Candidate | None:
    """Return the plan with `first` and its dependents moved behind `second`, or None if `second` is one.

    Its dependents are the events that it caused and the later events at the other nodes they reach.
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
