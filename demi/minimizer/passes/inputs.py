"""Fewer inputs, later inputs, and simpler arguments of those that are left.

Internal events of a removed input disappear by themselves in a lenient replay (STS,
SIGCOMM 2014, section 4), so only inputs need to be chosen.

*Fewer*: atoms are atomic groups: a crash leaves together with its restart, a cut with its heal.  Groups
leave by ddmin (Zeller and Hildebrandt, TSE 2002) or in halving chunks matched in the way that pays best.
*Later*: what remains is postponed to the latest place where the run still fails, which frees what only kept
an early answer alive.

*Simpler arguments*: a smaller value need not be a simpler input: an empty name or a time of 0 may be what no
client ever sends, and breaks something else.  So not the value gets smaller but the numbers that it was
drawn from, and the target makes the arguments anew (Hypothesis: MacIver and Donaldson, ECOOP 2020).  Lengths
of lists get smaller, then their elements leave, then single numbers go towards 0, and equal ones of several
inputs together: a bug may need one key twice.  What depends on the number of the choice in its program gets
the number that it has without those that left.  Kept when as many events happen and the same breaks.  What
was written by hand, or recorded by an older demi, has no draws and stays as it is, unless the target itself
proposes simpler inputs (`Target.simpler`), each simpler by a measure that cannot fall for ever."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from demi.core.events import TIME_PASSES, Drawn, External
from demi.core.target import Choice, offer
from demi.minimizer.engine import Asking, Plans, Questioning, by_cause, fewest, halves
from demi.minimizer.model import Candidate, ShorterRun, homes_of
from demi.minimizer.passes.reorder import in_rounds
from demi.minimizer.problem import Problem

Positions = tuple[int, ...]


def atoms(run: ShorterRun) -> list[Positions]:
    """Positions of externals in the plan, one tuple per atomic group, in order of first occurrence."""
    groups: dict[str, list[int]] = {}
    for at, want in enumerate(run.plan):
        external = want.external
        if external is not None:
            groups.setdefault(external.group or external.id, []).append(at)
    return [tuple(positions) for positions in groups.values()]


def external_ddmin(problem: Problem, run: ShorterRun) -> Asking:
    """Remove externals by ddmin; the smallest failing run met."""

    def plan_of(kept: Sequence[Positions]) -> Candidate:
        wanted = {at for group in kept for at in group}
        return tuple([w for at, w in enumerate(run.plan) if w.external is None or at in wanted])

    return (yield from fewest(run, halves(atoms(run)), plan_of))


def remove_externals(problem: Problem, run: ShorterRun) -> Asking:
    """Until no single group can go."""
    size = max(1, len(atoms(run)))
    while True:
        before = run.size
        run = yield from _sweep(run, size)
        if size == 1 and run.size == before:
            return run
        size = max(1, min(size // 2, len(atoms(run)) // 2))


def _sweep(run: ShorterRun, size: int) -> Asking:
    """Each chunk of `size` groups, from the end; single groups are matched in the best two ways."""
    end = len(atoms(run))
    while end > 0:
        first = yield Plans(_fewer(run, end, size), 2 if size == 1 else 1)
        if first is None:
            return run
        run = first.run
        end = min(first.key, len(atoms(run)))
    return run


def _fewer(run: ShorterRun, end: int, size: int) -> Iterator[tuple[int, Candidate]]:
    """The number of the first group that is gone, and the plan without it and those behind it."""
    groups = atoms(run)
    for stop in range(end, 0, -size):
        start = max(0, stop - size)
        gone = {at for group in groups[start:stop] for at in group}
        yield start, tuple([want for at, want in enumerate(run.plan) if at not in gone])


LENGTH_MAX = 150  # longer runs are still being cut
ROUNDS_MAX = 4  # an input may go on when another has made way


def postpone(problem: Problem, run: ShorterRun) -> Asking:
    """Each external, the last first, until none moves."""
    if len(run.plan) > LENGTH_MAX:
        return run
    return (yield from in_rounds(problem, run, _each, ROUNDS_MAX))


def _each(problem: Problem, run: ShorterRun) -> Asking:
    left = sum(1 for want in run.plan if want.external is not None)
    while left > 0:
        first = yield Plans(_later(problem, run, left))
        if first is None:
            return run
        left, run = first
    return run


def _later(problem: Problem, run: ShorterRun, left: int) -> Iterator[tuple[int, Candidate]]:
    """Each of the first `left` externals, the last first, at each later place, the latest first.

    These are the places before an event of its node, and before another node first hears of it.
    """
    plan = run.plan
    names = problem.subject.world.names
    homes = homes_of(names, plan)
    senders = [
        names[want.choice[2]] if isinstance(want.choice, tuple) and not want.is_timer else ""
        for want in plan
    ]
    outside = [at for at, want in enumerate(plan) if want.external is not None]
    for number in reversed(range(min(left, len(outside)))):
        at, places = outside[number], []
        heard = next((to for to in range(at + 1, len(plan)) if senders[to] == homes[at]), -1)
        for to in range(at + 1, len(plan)):
            if homes[to] == homes[at] or to == heard:
                places.append(to)
            if _ordered(run, homes, at, to):
                break
        for to in reversed(places):
            if to > at + 1:
                moved = (*plan[:at], *plan[at + 1 : to], plan[at], *plan[to:])
                yield number, by_cause(moved)


def _ordered(run: ShorterRun, homes: list[str], at: int, to: int) -> bool:
    """Two externals that keep their order: of one group, or at one node; a fault of a link is at none."""
    first, second = run.plan[at].external, run.plan[to].external
    if first is None or second is None or TIME_PASSES in (first.label, second.label):
        return False
    at_one = homes[at] == homes[to] and len(first.nodes) == len(second.nodes) == 1
    return at_one or bool(first.group and first.group == second.group)


EVENTS_MAX = 150  # of a longer run nobody reads the arguments
NODES_MAX = 100  # numbers tried for a draw that chose among the nodes of a larger system


def shrink_values(problem: Problem, run: ShorterRun) -> Asking:
    """Until no choice can be drawn simpler.  The run has the same events."""
    if len(run.plan) > EVENTS_MAX:
        return run
    subject = problem.subject
    generator = Generator(subject.target.profile(subject.config).choices, subject.world.names)
    while True:
        before, earlier = run.plan, -1
        for number in sorted(_numbers(run.plan)):
            one = _Redrawing(run, generator, number)
            yield from one.shrink(earlier + 1)
            run, earlier = one.run, one.drawn.number
        if first := (yield Plans(_lowered_together(run, generator), fits=_as_long)):
            run = first.run
        if [_behind(want.external) for want in run.plan] == [_behind(w.external) for w in before]:
            break
    if run.size == problem.best.size:
        problem.best = run
    return run


def _lowered_together(run: ShorterRun, generator: Generator) -> Iterator[tuple[None, Candidate]]:
    """The plans in which a number that several inputs have drawn at the same place is 0 in all."""
    equal = defaultdict[tuple[int, int], list[int]](list)
    for number in sorted(_numbers(run.plan)):
        for at, value in enumerate(_Redrawing(run, generator, number).drawn.draws):
            equal[at, value].append(number)
    for (at, value), numbers in equal.items():
        plan: Candidate | None = run.plan if value and len(numbers) > 1 else None
        for number in numbers:
            if plan is not None:
                one = _Redrawing(replace(run, plan=plan), generator, number)
                plan = one.plan(_with(one.drawn, at, 0)) if one.plan(one.drawn) == plan else None
        if plan is not None:
            yield None, by_cause(plan)


def _as_long(asked: Candidate, found: ShorterRun) -> bool:
    return len(found.plan) == len(asked)


def _behind(external: External | None) -> Drawn | None:
    return external.drawn if external is not None else None


def _numbers(plan: Candidate) -> set[int]:
    return {drawn.number for want in plan if (drawn := _behind(want.external)) is not None}


@dataclass(frozen=True, slots=True)
class Generator:
    """What makes inputs from numbers: the choices of a target, and the names of its nodes."""

    choices: Sequence[Choice]
    names: Sequence[str]

    def make(self, drawn: Drawn) -> list[External]:
        """The events with arguments that these draws give; none where they cannot be drawn."""
        choice = next((one for one in self.choices if one.name == drawn.choice), None)
        left = iter(drawn.draws)

        def below(bound: int) -> int:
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
        return [one for one in made if one.drawn is not None]


def _same_event(drawn: External, mine: External) -> bool:
    """Are these one event but for their arguments?  A fault that follows messages may come to any link."""
    if drawn.among:
        return (drawn.kind, drawn.label) == (mine.kind, mine.label)
    return drawn.stem == mine.stem


Redrawn = Questioning[bool]
"""Whether it could be done."""


class _Redrawing:
    """The inputs of one choice of a run.  drawn: what they come from now."""

    def __init__(self, run: ShorterRun, generator: Generator, number: int) -> None:
        self._generator = generator
        self._at = [
            at
            for at, want in enumerate(run.plan)
            if (drawn := _behind(want.external)) is not None and drawn.number == number
        ]
        self.run = run

    @property
    def drawn(self) -> Drawn:
        drawn = _behind(self.run.plan[self._at[0]].external)
        assert drawn is not None  # so they were chosen
        return drawn

    def shrink(self, number: int) -> Redrawn:
        """Until nothing about it can be simpler.  number: the lowest that it may have in the program."""
        if not self._known():
            return False
        if number < self.drawn.number:
            yield from self._take(replace(self.drawn, number=number))
        at = 0
        while at < len(self.drawn.draws):
            yield from self._lower(at)
            yield from self._drop(at)
            at += 1
        return True

    def _known(self) -> bool:
        """Does the generator make these very inputs?  A draw among nodes is adapted to a smaller system."""
        drawn = self.drawn
        if self.plan(drawn) == self.run.plan:
            return True
        for at, number in enumerate(drawn.draws):
            for lower in range(min(number, NODES_MAX)):
                other = _with(drawn, at, lower)
                plan = self.plan(other)
                if plan == self.run.plan:
                    self.run = replace(self.run, plan=plan)
                    return True
        return False

    def _lower(self, at: int) -> Redrawn:
        """One number as low as it can be: 0, or by halving."""
        low, high = 0, self.drawn.draws[at]
        if high == 0 or (yield from self._take(_with(self.drawn, at, 0))):
            return True
        while high - low > 1 and at < len(self.drawn.draws):
            middle = (low + high) // 2
            if (yield from self._take(_with(self.drawn, at, middle))):
                high = middle
            else:
                low = middle
        return True

    def _drop(self, at: int) -> Redrawn:
        """Where a number is the length of a list, leave out single elements."""
        start = at + 1
        while start < len(self.drawn.draws) and self.drawn.draws[at] > 0:
            drawn = self.drawn
            shorter = _with(drawn, at, drawn.draws[at] - 1)
            made = self._generator.make(shorter)
            used = _behind(made[0]) if made else None
            size = len(drawn.draws) - len(used.draws) if used else 0
            if size <= 0:
                return False
            rest = (*shorter.draws[:start], *shorter.draws[start + size :])
            if not (yield from self._take(replace(shorter, draws=rest))):
                start += size
        return True

    def _take(self, drawn: Drawn) -> Redrawn:
        """Go on with other draws, if they are fewer or smaller and the run fails with them."""
        plan = self.plan(drawn)
        if plan is None:
            return False
        if plan == self.run.plan:  # the same arguments: nothing to ask
            self.run = replace(self.run, plan=plan)
            return True
        first = yield Plans([(0, by_cause(plan))], fits=_as_long)
        if first is not None:
            self.run = first.run
        return first is not None

    def plan(self, drawn: Drawn) -> Candidate | None:
        """The run's plan with what other draws give; None unless that is the same inputs."""
        plan, length = list(self.run.plan), len(self.drawn.draws)
        inputs = [(at, one) for at in self._at if (one := plan[at].external) is not None]
        left = sorted(inputs, key=lambda pair: pair[1].nth)
        for one in self._generator.make(drawn):
            mine = next((pair for pair in left if _same_event(one, pair[1])), None)
            if mine is None or one.drawn is None or len(one.drawn.draws) > length:
                return None
            left.remove(mine)
            at, external = mine
            other = replace(external, args=one.args, drawn=one.drawn)
            plan[at] = replace(plan[at], choice=other)
        return None if left else tuple(plan)


def _with(drawn: Drawn, at: int, number: int) -> Drawn:
    draws = (*drawn.draws[:at], number, *drawn.draws[at + 1 :])
    return replace(drawn, draws=draws)


PROPOSALS_MAX = 200


def simplify(problem: Problem, run: ShorterRun) -> Asking:
    """Take simpler inputs until none of those proposed fails."""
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
    """The plan with these inputs in place of those of the same id; others of its inputs are left out."""
    known = {external.id: external for external in inputs}
    return tuple(
        [
            want if want.external is None else replace(want, choice=known[want.external.id])
            for want in plan
            if want.external is None or want.external.id in known
        ]
    )
