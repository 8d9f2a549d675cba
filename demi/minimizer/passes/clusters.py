"""Remove events that belong together: causal trees, ranges of logical clocks, and parts of the system.

*Trees*: an election that leads nowhere is a timer and its tree of messages; no part of the tree can go alone
without another being missed, and all of it can go at once.  Of a tree that is needed, what comes after the
part that matters is its end, found by halving.

*Clock clusters* (DEMi's ClockClusterizer): everything that carries some values of a logical clock goes;
later values are renamed, and by cause the rest still finds its messages.  The target names its clock
(`Target.clock(label, content)`); an event without one belongs to the first message with one that it
caused, else to the event that caused it; an external to the value that its node had seen last.  Ranges of
neighbouring values are halved, from the last to the first; of at most `DENSE` values all are tried.

*Nodes that do the same*: a vote that one node gives at the end of a run may come sooner from another, and no
deletion leads from one to the other.  So two nodes change places from some event on, and where the run still
fails, single events are left out again.

*Parts of the system*: a run of inputs means the same in a smaller system as long as what its inputs name is
there, so hosts, links and switches (`Target.parts`) leave by ddmin, and the trace is recorded anew.  A hunt
may let everything happen before it judges; `Target.sooner` says how the run is judged from its beginning on,
so that what comes after the first failure leaves.
"""

from __future__ import annotations

import copy
import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from demi.core.errors import TargetError
from demi.core.events import Event, External
from demi.core.target import Parts
from demi.minimizer.engine import (
    Asking,
    Plans,
    Way,
    exact,
    match_newest,
    propose_halves,
    propose_single_removals,
    smallest,
)
from demi.minimizer.model import Candidate, ShorterRun, homes_of
from demi.minimizer.passes.internals import is_causal_root, sweep
from demi.minimizer.problem import Problem, has_whole_groups
from demi.scheduler.candidate import Match, RequestedEvent
from demi.scheduler.execute import Subject, invariants_of

LENGTH_MAX = 200  # longer runs have too many beginnings: chunks pay better
LONG = 8  # events; the ends of shorter trees are chunks


def cut_tails(problem: Problem, run: ShorterRun) -> Asking:
    """Remove each causal tree of events, from last to first, or else ever shorter tails of it."""
    if len(run.plan) > LENGTH_MAX:
        return run
    # those left to try of the tree with that number
    number = len(trees(run))
    sizes = list[int]()
    while True:
        first = yield Plans(_tails(run, number, sizes), 1)
        if first is None:
            return run
        (number, size, whole_tree), run = first
        count = 2  # rounds of a periodic timer come in rows: twice as many each time
        while size == whole_tree and count <= number:
            gone = [position for tree in trees(run)[number - count : number] for position in tree]
            if not (first := (yield Plans([(None, _plan_without(run, gone))], 1))):
                break
            number = number - count
            count = 2 * count
            run = first.run
        more = size < whole_tree and number < len(trees(run))
        sizes = _halves(size // 2) if more else []  # one twice as long could not go


def _tails(
    run: ShorterRun, number: int, sizes: Sequence[int]
) -> Iterator[tuple[tuple[int, int, int], Candidate]]:
    """Yield the plans without a tail of tree `number`, then without (tails of) the earlier trees."""
    found = trees(run)
    left = [(number, size, len(found[number]) + 1) for size in sizes]
    for index in reversed(range(min(number, len(found)))):
        length = len(found[index])
        left += [
            (index, size, length) for size in (_halves(length) if length >= LONG else [length])
        ]
    for key in left:
        yield key, _plan_without(run, found[key[0]][-key[1] :])


def _plan_without(run: ShorterRun, positions: Iterable[int]) -> Candidate:
    gone = frozenset(positions)
    return tuple([want for index, want in enumerate(run.plan) if index not in gone])


def _halves(size: int) -> list[int]:
    """Return `size`, half of it, a quarter, and so on down to 1."""
    return [size >> times for times in range(size.bit_length())]


def trees(run: ShorterRun) -> list[list[int]]:
    """Group the positions of a run's internal events into causal trees, ordered by their roots."""
    found: dict[int, list[int]] = {}
    beginning: list[int] = []
    for index, want in enumerate(run.plan):
        cause = run.causes[index]
        mine = index if is_causal_root(run, index) else beginning[cause]
        beginning.append(mine)
        if want.external is None:
            found.setdefault(mine, []).append(index)
    return list(found.values())


DENSE = 7  # values: 28 ranges
ROUNDS_MAX = 4

Clocks = list[int | None]


EXCHANGED_MAX = 40  # events; a longer run has more places than are worth their replays


def exchange_nodes(problem: Problem, run: ShorterRun) -> Asking:
    """Try swapping two similar nodes in the rest of the run, and keep it if more events can then go."""
    tried = 0
    while len(run.plan) <= EXCHANGED_MAX:
        first = yield Plans(itertools.islice(_exchange_plans(run), tried, None))
        if first is None:
            break
        tried = first.key + 1
        other = first.run
        if other.size <= run.size:
            other = yield from sweep(problem, other, 1)
        if other.size < run.size:
            tried = 0
            run = other
    return run


def _exchange_plans(run: ShorterRun) -> Iterator[tuple[int, Candidate]]:
    """Yield numbered plans in which two similar nodes swap roles from some event on, latest first."""
    plan = run.plan
    does = defaultdict[int, set[str]](set)
    for want in plan:
        if not isinstance(want.choice, External):
            does[want.choice[1]].add(want.label)
    pairs = [
        pair for pair in itertools.combinations(sorted(does), 2) if does[pair[0]] & does[pair[1]]
    ]
    number = 0
    for position in reversed(range(len(plan))):
        for pair in pairs if is_causal_root(run, position) else ():
            rest = [_swap_nodes(want, pair) for want in plan[position:]]
            if any(
                swapped is not want for swapped, want in zip(rest, plan[position:], strict=True)
            ):
                yield number, (*plan[:position], *rest)
                number += 1


def _swap_nodes(want: RequestedEvent, pair: tuple[int, int]) -> RequestedEvent:
    """Return the event with the two nodes of `pair` swapped; externals are left unchanged."""
    if isinstance(want.choice, External):
        return want
    kind, node, sender, number = want.choice
    there = {pair[0]: pair[1], pair[1]: pair[0]}
    if node not in there and sender not in there:
        return want
    choice = kind, there.get(node, node), there.get(sender, sender), number
    return replace(want, choice=choice, match=Match.NEWEST)


def remove_clocks(problem: Problem, run: ShorterRun) -> Asking:
    """Remove the events of whole ranges of logical clock values, such as Raft terms."""
    for _ in range(ROUNDS_MAX):
        before = run.size
        run = yield from _remove_clock_ranges(problem, run)
        if run.size == before:
            break
    while len(values_of(problem, run)) <= DENSE:  # every range, the longest first
        first = yield Plans(_without_ranges(problem, run, _ranges(values_of(problem, run))), 1)
        if first is None:
            break
        run = first.run
    return run


def _remove_clock_ranges(problem: Problem, run: ShorterRun) -> Asking:
    """Make one round of removing clock value ranges, halving the range size each time."""
    size = max(1, len(values_of(problem, run)) // 2)
    while True:
        end = len(values_of(problem, run))
        while end > 0:
            values = values_of(problem, run)
            ends = range(min(end, len(values)), 0, -size)
            ranges = ((values[max(0, end - size)], values[end - 1]) for end in ends)
            first = yield Plans(_without_ranges(problem, run, ranges), 1)
            if first is None:
                break
            run = first.run
            end = min(values.index(first.key), len(values_of(problem, run)))
        if size == 1:
            return run
        size = max(1, min(size // 2, len(values_of(problem, run)) // 2))


def _ranges(values: list[int]) -> Iterator[tuple[int, int]]:
    """Yield each proper (low, high) range of the values, longest first."""
    for length in range(len(values) - 1, 0, -1):
        for first in range(len(values) - length + 1):
            yield values[first], values[first + length - 1]


def _without_ranges(
    problem: Problem, run: ShorterRun, ranges: Iterable[tuple[int, int]]
) -> Iterator[tuple[int, Candidate]]:
    """Yield (low, the plan without that clock range) for each range, first without its externals too."""
    clocks = clocks_of(problem, run)
    for low, high in ranges:
        plans: list[Candidate] = []
        for inside in (True, False):
            plan = tuple(
                want
                for want, clock in zip(run.plan, clocks, strict=True)
                if clock is None
                or not low <= clock <= high
                or (want.external is not None and inside)
            )
            if len(plan) < len(run.plan) and plan not in plans and has_whole_groups(problem, plan):
                plans.insert(0, plan)
        for plan in plans:
            yield low, plan


def values_of(problem: Problem, run: ShorterRun) -> list[int]:
    """Return the distinct logical clock values of a run in ascending order."""
    return sorted({clock for clock in clocks_of(problem, run) if clock is not None})


def clocks_of(problem: Problem, run: ShorterRun) -> Clocks:
    """Return the logical clock value of each event of a run, or None for an event without one."""
    read = problem.subject.target.clock
    if read is None:
        return [None] * len(run.plan)
    own = [None if w.content is None else read(w.label, w.content) for w in run.plan]
    clocks = list(own)
    for position in reversed(range(len(clocks))):  # what it caused first
        cause = run.causes[position]
        if cause >= 0 and clocks[position] is not None and own[cause] is None:
            clocks[cause] = clocks[position]
    seen: dict[str, int] = {}
    homes = homes_of(problem.subject.world.names, run.plan)
    for position, cause in enumerate(run.causes):  # what caused it
        if clocks[position] is None and cause >= 0:
            clocks[position] = clocks[cause]
        clock = clocks[position]
        if run.plan[position].external is not None:
            clocks[position] = seen.get(homes[position])
        elif clock is not None:
            seen[homes[position]] = clock
    return clocks


FEW = 8  # parts


def leave_out(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Reproduce the violation in a system with as few parts as possible, matching messages by content."""
    return remove_system_parts(problem, run, (exact,))


def leave_out_loosely(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Remove as many parts of the system, such as nodes, as the violation allows. On the first call of a
    minimization, messages are matched by type as well as by content.

    This helps when message contents mention the members or their number.
    """
    ways: tuple[Way, ...] = (exact,) if problem.known.loosely else (exact, match_newest)
    problem.known.loosely = True
    return remove_system_parts(problem, run, ways)


def remove_system_parts(problem: Problem, run: ShorterRun, ways: Sequence[Way]) -> ShorterRun:
    """Remove as many parts of the system as possible, trying each of the given ways of matching."""
    subject = problem.subject
    parts = subject.target.parts(subject.config)
    if parts is None or problem.known.whole is run:  # done, and nothing changed since
        return run

    def fails(kept: Sequence[str]) -> bool:
        """Return whether the best run still fails in a system of only the `kept` parts, and adopt
        it if so.
        """
        left = frozenset(kept)
        gone = [name for name in parts.names if name not in left]
        smaller = subject_without(subject, parts, gone)
        return smaller is not None and try_adopt_subject(problem, smaller, ways)

    smallest(
        propose_halves(parts.names)
        if len(parts.names) > FEW
        else propose_single_removals(parts.names),
        fails,
    )
    problem.known.whole = problem.best
    return problem.best


def subject_without(subject: Subject, parts: Parts, gone: Sequence[str]) -> Subject | None:
    """Return the subject without the parts in `gone`, or None if that is not a valid system."""
    try:
        config = parts.without(gone)
        smaller = copy.copy(subject)
        smaller.config = dict(config)
        smaller.world = parts.world(subject.world, config)
        smaller.invariants = invariants_of(subject.target, config, smaller.world)
    except TargetError:
        return None
    return smaller


def try_adopt_subject(problem: Problem, smaller: Subject, ways: Sequence[Way] = (exact,)) -> bool:
    """Replay the best run on a smaller system, such as one with fewer nodes, and go on minimizing there
    if it still fails. Return whether it does.

    `ways` are the rules by which recorded messages are matched to those of the smaller system.

    Ways of matching that would repeat an earlier replay are skipped.
    """
    before = problem.subject
    names = problem.subject.world.names
    plan = translate_plan(problem.best.plan, names, smaller.world.names)
    known: set[Match] = set()
    refused = problem.refusals, problem.refusal
    best = problem.best
    try:
        problem.subject = smaller
        for way in ways:
            asked = way(plan)
            if known and {want.match for want in asked if want.external is None} <= known:
                continue
            trial = problem.trial(asked)
            if trial.refusal:  # an input names what is gone: that says nothing about the target
                problem.refusals, problem.refusal = refused
                break
            if trial.run is not None:
                problem.moved(trial.run)
                return True
            known.update(trial.same)
    finally:
        # Ctrl-C may come just after a run was adopted, and that run replays only on the smaller system.
        if problem.best is best:
            problem.subject = before
    return False


def translate_plan(plan: Candidate, names: Sequence[str], to: Sequence[str]) -> Candidate:
    """Translate a plan to another list of node names, dropping the events of nodes that are gone."""
    index = {name: i for i, name in enumerate(to)}
    where = [index.get(name, -1) for name in names]
    kept: list[RequestedEvent] = []
    for want in plan:
        if isinstance(want.choice, External):
            if all(name in index for name in want.choice.nodes):
                kept.append(replace(want, place=-1, source=()))
            continue
        kind, node, peer, n = want.choice
        peer = peer if want.is_timer else where[peer]
        event: Event = (kind, where[node], peer, n)
        if event[1] >= 0 and (want.is_timer or peer >= 0):
            kept.append(replace(want, choice=event, place=-1, source=()))
    return tuple(kept)


def ask_sooner(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Switch to a configuration whose invariants are checked from the start, if the run still fails."""
    subject = problem.subject
    config = subject.target.sooner(subject.config)
    if config is None:
        return run
    impatient = copy.copy(subject)
    impatient.config = dict(config)
    impatient.invariants = invariants_of(subject.target, config, impatient.world)
    try_adopt_subject(problem, impatient)
    return problem.best
