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
from demi.minimizer.engine import with_matching
from demi.minimizer.model import (
    Bound,
    BudgetSpent,
    Candidate,
    DecidingRace,
    ShorterRun,
    homes_of,
    is_rejection,
)
from demi.minimizer.passes.state_graph import GraphState, Move, RunNotRepeated, StateGraph
from demi.minimizer.problem import Problem, has_whole_groups
from demi.scheduler.candidate import CandidateRecorder, Match
from demi.scheduler.execute import Scripted, execute
from demi.scheduler.record import Taken
from demi.trace.certificate import ANOTHER, NO_VIOLATION

SHORTEST_ENDING = 3  # events: the first anchor leaves so many
COUNT_BITS = 16  # of each class in the number that says how many events are left
COUNT = (1 << COUNT_BITS) - 1


class StepBudgetSpent(Exception):
    """The search has used up its budget of steps."""


class Inputs:
    """Decides which inputs of a run may come next, given the remaining ones as a bit set.

    An input that is skipped over is dropped, together with its atomic group.
    """

    def __init__(self, inputs: Sequence[External], ordered: bool) -> None:
        """Precompute each input's atomic group and predecessors as bit sets. With `ordered` all inputs
        keep their order, and otherwise only those at the same node.
        """
        groups: dict[str, int] = {}
        for index, external in enumerate(inputs):
            groups[external.group or external.id] = (
                groups.get(external.group or external.id, 0) | 1 << index
            )
        self._together = [groups[member.group or member.id] for member in inputs]
        self._groups = [group for group in groups.values() if group & (group - 1)]
        self._before = [
            sum(1 << i for i in range(index) if ordered or inputs[i].nodes[:1] == member.nodes[:1])
            for index, member in enumerate(inputs)
        ]
        self._known: dict[int, list[tuple[int, int]]] = {}

    def next(self, left: int) -> list[tuple[int, int]]:
        """Return (index, remaining inputs afterwards) for each input that may come next."""
        found = self._known.get(left)
        if found is None:
            found = self._known[left] = [
                (index, then)
                for index in range(left.bit_length())
                if left >> index & 1 and (then := self._remaining_after(index, left)) is not None
            ]
        return found

    def _remaining_after(self, index: int, left: int) -> int | None:
        """Return the inputs remaining after input `index`, or None if that would split an atomic group."""
        passed = left & self._before[index]
        then = left & ~(1 << index)
        for i in range(index):
            if passed >> i & 1:
                group = self._together[i]
                if group >> index & 1 or left & group != group:
                    return None
                then &= ~group
        return then

    def has_whole_groups(self, left: int) -> bool:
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
        self._names = [self.graph.input(external) for external in outside]
        self._choices = [want.choice for want in self.run.plan]

    def from_anchor(self, anchor: int) -> bool:
        """Search all runs that begin with the first `anchor` events; return False if a shorter one fails.

        Raises Spent or BudgetSpent when a budget runs out.
        """
        plan = self.run.plan
        self._bound = len(plan) - 1 - anchor
        left = 0
        done = sum(1 for want in plan[:anchor] if want.external is not None)
        inputs = (1 << len(self._names)) - (1 << done)
        for want in plan[anchor:]:
            if not isinstance(want.choice, External):
                left += 1 << COUNT_BITS * self.graph.classes[(*want.choice[:3], want.label)]
        try:
            state = self.graph.start(self.mover, self._choices, anchor)
        except RunNotRepeated:
            raise StepBudgetSpent from None
        if not self._is_known_to_pass(state, left, inputs, self._bound):
            self._explore(state, left, inputs)
        if self.unjudged and self.found is None:
            raise StepBudgetSpent
        return self.found is None

    def _explore(self, state: GraphState, left: int, inputs: int) -> None:
        """Search depth first from `state`, which the current path leads to."""
        graph = self.graph
        path = self.graph.path
        remaining = self._bound - len(path)
        for move, left_then, inputs_then in self._moves(state, left, inputs):
            self._spend()
            try:
                there = graph.follow(state, move)
            except Exception as error:
                if not is_rejection(error):
                    raise
                self.unjudged = True
                continue
            if isinstance(there, GraphState):
                if not self._is_known_to_pass(
                    there, left_then, inputs_then, self._bound - len(path) - 1
                ):
                    graph.enter(move)
                    self._explore(there, left_then, inputs_then)
                    graph.leave()
            elif (
                there is not None
                and self._is_wanted(there)
                and self._inputs.has_whole_groups(inputs_then)
            ):
                self.found = [*path, move]
                self._bound = len(path)
            if self._bound <= len(path):
                break
        key = state, left, inputs
        self.seen[key] = max(remaining, self.seen.get(key, 0))

    def _is_known_to_pass(self, state: GraphState, left: int, inputs: int, remaining: int) -> bool:
        """Return whether it is already known that nothing fails within `remaining` events of a state."""
        return remaining <= 0 or self.seen.get((state, left, inputs), 0) >= remaining

    def _moves(self, state: GraphState, left: int, inputs: int) -> list[tuple[Move, int, int]]:
        """Return the possible next moves, each with the events and inputs that remain after it."""
        moves: list[tuple[Move, int, int]] = []
        for move, number in self.graph.moves(state):
            shift = COUNT_BITS * number
            if left >> shift & COUNT:
                moves.append((move, left - (1 << shift), inputs))
        for index, inputs_then in self._inputs.next(inputs):
            moves.append((self._names[index], left, inputs_then))
        return moves

    def _is_wanted(self, broken: Violation) -> bool:
        return self.problem.is_wanted(broken)

    def _spend(self) -> None:
        """Charge one step, and any re-executed ones, to the budget. Raise StepBudgetSpent if it is
        exhausted.
        """
        again = self.graph.again
        self.graph.again = 0
        before = self.steps
        self.steps = self.steps + 1 + again
        self.steps_left -= 1 + again
        if self.steps_left < 0:
            raise StepBudgetSpent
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
        return _search_from_anchors(problem, run, mover, steps, ordered)


def _search_from_anchors(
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
                run = _shorter_run(problem, run, engine)
                problem.bound = None
                left = engine.steps_left
                done = engine.steps
                engine = ForwardSearch(
                    problem, run, _graph(problem, run), mover, left, ordered, steps=done
                )
                anchor = max(0, len(run.plan) - SHORTEST_ENDING)
    except StepBudgetSpent:
        better = _shorter_run(problem, run, engine)
        if better is not run:
            problem.bound = None
        return better
    except BudgetSpent, KeyboardInterrupt:
        _shorter_run(problem, run, engine)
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


def _shorter_run(problem: Problem, run: ShorterRun, engine: ForwardSearch) -> ShorterRun:
    if engine.found is None:
        return run
    better = rerun(problem, engine.graph.choices(engine.found))
    return run if better is None or better.size >= run.size else better


def rerun(problem: Problem, choices: list[Taken]) -> ShorterRun | None:
    """Execute a schedule and return its run if it shows the violation; a smaller one becomes the best."""
    planner = CandidateRecorder(problem.subject.world)
    outcome = execute(problem.subject, Scripted(choices), problem.seed, observer=planner)
    found = outcome.violation
    if found is None or not problem.is_wanted(found):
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
    tried = 0
    distance = 1
    while tried < RACES_MAX:
        found, done = _reverse_at_distance(problem, run, homes, distance, RACES_MAX - tried)
        if found or not done:
            return tuple(sorted(found, key=_nearness))
        tried += done
        distance += 1
    return ()


def _nearness(race: DecidingRace) -> tuple[bool, int, int]:
    """Return the sort key of a race: passing runs first, then the fewest absent events, then the latest."""
    return race.result == ANOTHER, race.absent, -race.second


def _reverse_at_distance(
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
        if strict and _share_channel(run.plan, first, second):
            continue
        plan = reverse_race(run, homes, first, second)
        if plan is None:
            continue
        tried += 1
        best = problem.best
        trial = problem.trial(with_matching(plan, Match.SAME))
        if not has_whole_groups(
            problem, problem.best.plan
        ):  # a group may have been cut by an earlier end
            problem.best = best
        absent = {plan[position].place for position in trial.absent}
        if trial.run is None and not trial.refusal and _both_happen(run, first, second, absent):
            result = NO_VIOLATION if trial.violation is None else ANOTHER
            found.append(DecidingRace(home, first, second, result, len(trial.absent)))
    return found, tried


def _both_happen(run: ShorterRun, first: int, second: int, absent: set[int]) -> bool:
    """Return whether neither of two events, nor any of their causes, was `absent` from a replay.
    Otherwise the replay may have matched a similar message in their place.
    """
    for event in (first, second):
        position = event
        while position >= 0:
            if run.plan[position].place in absent:
                return False
            position = run.causes[position]
    return True


def _share_channel(plan: Candidate, first: int, second: int) -> bool:
    a = plan[first].choice
    b = plan[second].choice
    if isinstance(a, External) or isinstance(b, External):
        return False
    return a[:3] == b[:3] and a[0] == Kind.DELIVER


def reverse_race(
    run: ShorterRun, homes: Sequence[str], first: int, second: int
) -> Candidate | None:
    """Return the plan with `first` and its dependents moved behind `second`, or None if `second` is one.

    Its dependents are the events that it caused and the later events at the other nodes they reach.
    """
    hanging = [first]
    nodes = set[str]()
    before = []
    for position in range(first + 1, second):
        if run.causes[position] in hanging or homes[position] in nodes:
            hanging.append(position)
            if homes[position] != homes[first]:
                nodes.add(homes[position])
        else:
            before.append(position)
    if run.causes[second] in hanging:
        return None
    order = [*before, second, *hanging]
    return (*run.plan[:first], *(run.plan[source] for source in order), *run.plan[second + 1 :])
