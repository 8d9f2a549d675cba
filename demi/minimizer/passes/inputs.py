"""Remove inputs, postpone them, and simplify their arguments.

The internal events of a removed input disappear by themselves in a lenient replay (STS, SIGCOMM 2014,
section 4), so only the inputs need to be chosen.

Removing: inputs are removed in atomic groups, such as a crash with its restart, by ddmin (Zeller and
Hildebrandt, TSE 2002) or in halving chunks.

Postponing: each remaining input moves to the latest place where the run still fails, which frees events
that were only needed because it came early.

Simplifying: a smaller value may be one that no client would ever send. As in Hypothesis (MacIver and
Donaldson, ECOOP 2020), the random draws behind the arguments are therefore shrunk, and the target
generates the arguments again. Lists are shortened first, then single draws move towards 0, then equal
draws of several inputs together. A change is kept if the same violation occurs with as many events.
Inputs without recorded draws stay as they are, unless the target proposes simpler ones
(`Target.simpler`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from demi.core.events import Drawn, External
from demi.core.target import Choice, offer
from demi.faults.recognize import kind_of, passes_time
from demi.minimizer.engine import Asking, Plans, Questioning, fewest, match_by_cause, propose_halves
from demi.minimizer.model import Candidate, ShorterRun, homes_of
from demi.minimizer.passes.reorder import in_rounds
from demi.minimizer.problem import Problem

Positions = tuple[int, ...]


def atoms(run: ShorterRun) -> list[Positions]:
    """Return the positions of a run's externals, one tuple per atomic group, in order of occurrence.

    Equal repairs can overtake each other, so a repair goes with the fault that it has ended.
    """
    groups: dict[str, list[int]] = {}
    awaited: dict[object, str] = {}  # the group of each fault in force, by its repair
    for index, want in enumerate(run.plan):
        external = want.external
        if external is None:
            continue
        group = external.group or external.id
        if external.group and (kind := kind_of(external)) is not None:
            group = awaited.pop((kind, external.nodes), group)
            awaited[kind.repair, external.nodes] = group
        groups.setdefault(group, []).append(index)
    return [tuple(positions) for positions in groups.values()]


def external_ddmin(problem: Problem, run: ShorterRun) -> Asking:
    """Remove atomic groups of externals with ddmin, and return the smallest failing run."""

    def plan_of(kept: Sequence[Positions]) -> Candidate:
        wanted = {position for group in kept for position in group}
        return tuple(
            [w for index, w in enumerate(run.plan) if w.external is None or index in wanted]
        )

    return (yield from fewest(run, propose_halves(atoms(run)), plan_of))


def remove_externals(problem: Problem, run: ShorterRun) -> Asking:
    """Remove groups of externals in halving chunks, until no single group can be removed."""
    size = max(1, len(atoms(run)))
    while True:
        before = run.size
        run = yield from _sweep(run, size)
        if size == 1 and run.size == before:
            return run
        size = max(1, min(size // 2, len(atoms(run)) // 2))


def _sweep(run: ShorterRun, size: int) -> Asking:
    """Try removing each chunk of `size` groups of externals, starting from the end."""
    end = len(atoms(run))
    while end > 0:
        first = yield Plans(_plans_without_chunks(run, end, size), 2 if size == 1 else 1)
        if first is None:
            return run
        run = first.run
        end = min(first.key, len(atoms(run)))
    return run


def _plans_without_chunks(run: ShorterRun, end: int, size: int) -> Iterator[tuple[int, Candidate]]:
    """Yield (index of the first removed group, plan) for each chunk of `size` groups before `end`."""
    groups = atoms(run)
    for stop in range(end, 0, -size):
        start = max(0, stop - size)
        gone = {position for group in groups[start:stop] for position in group}
        yield start, tuple([want for index, want in enumerate(run.plan) if index not in gone])


LENGTH_MAX = 150  # longer runs are still being cut
ROUNDS_MAX = 4  # an input may go on when another has made way


def postpone(problem: Problem, run: ShorterRun) -> Asking:
    """Move each external as late as possible, starting with the last, until none moves."""
    if len(run.plan) > LENGTH_MAX:
        return run
    return (yield from in_rounds(problem, run, _postpone_each, ROUNDS_MAX))


def _postpone_each(problem: Problem, run: ShorterRun) -> Asking:
    """Make one round of postponing each external, starting with the last."""
    left = sum(1 for want in run.plan if want.external is not None)
    while left > 0:
        first = yield Plans(_plans_with_later_external(problem, run, left))
        if first is None:
            return run
        left, run = first
    return run


def _plans_with_later_external(
    problem: Problem, run: ShorterRun, left: int
) -> Iterator[tuple[int, Candidate]]:
    """Yield the plans in which one of the first `left` externals happens later, latest place first.

    The places are before an event of its own node, and before another node first hears from that node.
    """
    plan = run.plan
    names = problem.subject.world.names
    homes = homes_of(names, plan)
    senders = [
        names[want.choice[2]] if isinstance(want.choice, tuple) and not want.is_timer else ""
        for want in plan
    ]
    outside = [index for index, want in enumerate(plan) if want.external is not None]
    for number in reversed(range(min(left, len(outside)))):
        position = outside[number]
        places = []
        heard = next(
            (to for to in range(position + 1, len(plan)) if senders[to] == homes[position]), -1
        )
        for to in range(position + 1, len(plan)):
            if homes[to] == homes[position] or to == heard:
                places.append(to)
            if _must_keep_order(run, homes, position, to):
                break
        for to in reversed(places):
            if to > position + 1:
                moved = (*plan[:position], *plan[position + 1 : to], plan[position], *plan[to:])
                yield number, match_by_cause(moved)


def _must_keep_order(run: ShorterRun, homes: list[str], position: int, to: int) -> bool:
    """Return whether two externals must keep their order: they are in one group or at the same node."""
    first = run.plan[position].external
    second = run.plan[to].external
    if first is None or second is None or passes_time(first) or passes_time(second):
        return False
    at_one = homes[position] == homes[to] and len(first.nodes) == len(second.nodes) == 1
    return at_one or bool(first.group and first.group == second.group)


EVENTS_MAX = 150  # of a longer run nobody reads the arguments
NODES_MAX = 100  # numbers tried for a draw that chose among the nodes of a larger system


def shrink_values(problem: Problem, run: ShorterRun) -> Asking:
    """Simplify the arguments of generated inputs by shrinking their random draws; the events stay."""
    if len(run.plan) > EVENTS_MAX:
        return run
    subject = problem.subject
    generator = Generator(subject.target.profile(subject.config).choices, subject.world.names)
    while True:
        before = run.plan
        earlier = -1
        for number in sorted(_numbers(run.plan)):
            shrinker = _DrawShrinker(run, generator, number)
            yield from shrinker.shrink(earlier + 1)
            run = shrinker.run
            earlier = shrinker.drawn.number
        if first := (
            yield Plans(_plans_with_shared_zero(run, generator), fits=_has_requested_length)
        ):
            run = first.run
        if [_draws_of(want.external) for want in run.plan] == [
            _draws_of(w.external) for w in before
        ]:
            break
    if run.size == problem.best.size:
        problem.best = run
    return run


def _plans_with_shared_zero(
    run: ShorterRun, generator: Generator
) -> Iterator[tuple[None, Candidate]]:
    """Yield the plans in which a value that several inputs drew at the same position is 0 in all."""
    equal = defaultdict[tuple[int, int], list[int]](list)
    for number in sorted(_numbers(run.plan)):
        for position, value in enumerate(_DrawShrinker(run, generator, number).drawn.draws):
            equal[position, value].append(number)
    for (position, value), numbers in equal.items():
        plan: Candidate | None = run.plan if value and len(numbers) > 1 else None
        for number in numbers:
            if plan is not None:
                shrinker = _DrawShrinker(replace(run, plan=plan), generator, number)
                plan = (
                    shrinker.plan(_replace_draw(shrinker.drawn, position, 0))
                    if shrinker.plan(shrinker.drawn) == plan
                    else None
                )
        if plan is not None:
            yield None, match_by_cause(plan)


def _has_requested_length(asked: Candidate, found: ShorterRun) -> bool:
    return len(found.plan) == len(asked)


def _draws_of(external: External | None) -> Drawn | None:
    """Return the random draws from which an external was generated, if any."""
    return external.drawn if external is not None else None


def _numbers(plan: Candidate) -> set[int]:
    return {drawn.number for want in plan if (drawn := _draws_of(want.external)) is not None}


@dataclass(frozen=True, slots=True)
class Generator:
    """Regenerates inputs from random draws, using a target's choices and its node names."""

    choices: Sequence[Choice]
    names: Sequence[str]

    def make(self, drawn: Drawn) -> list[External]:
        """Return the externals with arguments that these draws generate; empty if the draws are invalid."""
        choice = next((choice for choice in self.choices if choice.name == drawn.choice), None)
        left = iter(drawn.draws)

        def below(bound: int) -> int:
            """Return the next recorded draw, or 0 if none is left; raise ValueError unless it is
            below `bound`.
            """
            number = next(left, 0)
            if number >= bound:
                raise ValueError(f"{number} cannot be drawn below {bound}")
            return number

        if choice is None:
            return []
        try:
            made = offer(choice, below, self.names, drawn.number)
        except Exception:  # of the target's own code as well: this is not what it draws
            return []
        return [external for external in made if external.drawn is not None]


def _same_event(drawn: External, mine: External) -> bool:
    """Return whether two externals are the same event apart from their arguments.

    A fault that may apply to any link matches regardless of its nodes.
    """
    if drawn.among:
        return (drawn.kind, drawn.label) == (mine.kind, mine.label)
    return drawn.stem == mine.stem


Redrawn = Questioning[bool]
"""A generator of candidate plans that returns whether it succeeded."""


class _DrawShrinker:
    """Shrinks the random draws behind the inputs that one generated choice contributes to a run."""

    def __init__(self, run: ShorterRun, generator: Generator, number: int) -> None:
        self._generator = generator
        self._at = [
            index
            for index, want in enumerate(run.plan)
            if (drawn := _draws_of(want.external)) is not None and drawn.number == number
        ]
        self.run = run

    @property
    def drawn(self) -> Drawn:
        """The draws that the inputs are currently generated from."""
        drawn = _draws_of(self.run.plan[self._at[0]].external)
        assert drawn is not None  # so they were chosen
        return drawn

    def shrink(self, number: int) -> Redrawn:
        """Shrink all draws of this choice as far as possible; `number` is its lowest possible number."""
        if not self._reproduces_inputs():
            return False
        if number < self.drawn.number:
            yield from self._take(replace(self.drawn, number=number))
        position = 0
        while position < len(self.drawn.draws):
            yield from self._lower(position)
            yield from self._drop(position)
            position += 1
        return True

    def _reproduces_inputs(self) -> bool:
        """Return whether the generator reproduces these inputs, lowering a node draw for a smaller system."""
        drawn = self.drawn
        if self.plan(drawn) == self.run.plan:
            return True
        for index, number in enumerate(drawn.draws):
            for lower in range(min(number, NODES_MAX)):
                other = _replace_draw(drawn, index, lower)
                plan = self.plan(other)
                if plan == self.run.plan:
                    self.run = replace(self.run, plan=plan)
                    return True
        return False

    def _lower(self, position: int) -> Redrawn:
        """Lower one draw to 0, or else as far as a binary search can."""
        low = 0
        high = self.drawn.draws[position]
        if high == 0 or (yield from self._take(_replace_draw(self.drawn, position, 0))):
            return True
        while high - low > 1 and position < len(self.drawn.draws):
            middle = (low + high) // 2
            if (yield from self._take(_replace_draw(self.drawn, position, middle))):
                high = middle
            else:
                low = middle
        return True

    def _drop(self, position: int) -> Redrawn:
        """If the draw at `position` is the length of a list, try removing single elements of that list."""
        start = position + 1
        while start < len(self.drawn.draws) and self.drawn.draws[position] > 0:
            drawn = self.drawn
            shorter = _replace_draw(drawn, position, drawn.draws[position] - 1)
            made = self._generator.make(shorter)
            used = _draws_of(made[0]) if made else None
            size = len(drawn.draws) - len(used.draws) if used else 0
            if size <= 0:
                return False
            rest = (*shorter.draws[:start], *shorter.draws[start + size :])
            if not (yield from self._take(replace(shorter, draws=rest))):
                start += size
        return True

    def _take(self, drawn: Drawn) -> Redrawn:
        """Adopt other draws if the run still fails with them, and return whether it did."""
        plan = self.plan(drawn)
        if plan is None:
            return False
        if plan == self.run.plan:  # the same arguments: nothing to ask
            self.run = replace(self.run, plan=plan)
            return True
        first = yield Plans([(0, match_by_cause(plan))], fits=_has_requested_length)
        if first is not None:
            self.run = first.run
        return first is not None

    def plan(self, drawn: Drawn) -> Candidate | None:
        """Return the plan with the arguments that other draws generate, or None if the inputs would
        differ.
        """
        plan = list(self.run.plan)
        length = len(self.drawn.draws)
        inputs = [
            (index, planned) for index in self._at if (planned := plan[index].external) is not None
        ]
        left = sorted(inputs, key=lambda pair: pair[1].nth)
        for generated in self._generator.make(drawn):
            mine = next((pair for pair in left if _same_event(generated, pair[1])), None)
            if mine is None or generated.drawn is None or len(generated.drawn.draws) > length:
                return None
            left.remove(mine)
            position, external = mine
            other = replace(external, args=generated.args, drawn=generated.drawn)
            plan[position] = replace(plan[position], choice=other)
        return None if left else tuple(plan)


def _replace_draw(drawn: Drawn, position: int, number: int) -> Drawn:
    draws = (*drawn.draws[:position], number, *drawn.draws[position + 1 :])
    return replace(drawn, draws=draws)


PROPOSALS_MAX = 200


def simplify(problem: Problem, run: ShorterRun) -> Asking:
    """Replace the run's inputs with simpler ones from the target's `simpler` hook, for as long as the
    violation still occurs.
    """
    propose = problem.subject.target.simpler
    if propose is None:
        return run
    for _ in range(PROPOSALS_MAX):
        plan = problem.best.plan
        proposed = propose([want.external for want in plan if want.external is not None])
        plans = ((None, with_inputs(plan, inputs)) for inputs in proposed)
        first = yield Plans(plans, fits=lambda _, found: found.size[0] <= problem.best.size[0])
        if first is None:
            break
        if first.run is not problem.best:
            problem.better(first.run)
    return problem.best


def with_inputs(plan: Candidate, inputs: Sequence[External]) -> Candidate:
    """Return the plan with each input replaced by the one with the same id; unmatched ones are dropped."""
    known = {external.id: external for external in inputs}
    return tuple(
        [
            want if want.external is None else replace(want, choice=known[want.external.id])
            for want in plan
            if want.external is None or want.external.id in known
        ]
    )
