"""Remove deliveries and timers: prefixes, chunks, stretches, and sequences of timers.

*Prefixes*: a random run wanders for long before the part that matters, so the first k internal events are
dropped, for every k, the largest first; sizes of what is kept grow by a factor.

*Chunks*: before single events, from the end of the run to its beginning, where the prefix replays exactly
(DEMi removed one delivery per replay, NSDI 2016, section 4.2).  A removed delivery is simply not asked for:
on a strict fifo channel what is behind it is then absent too; on a lossy one a later message overtakes it
and it is lost.  Both are runs that the model allows.

*Stretches*: all events between two places, inputs too.  What follows then finds other messages in its
channels, a heartbeat more or less, and where nothing can be overtaken the first of them would end the replay.
So here what is in the way arrives.

*Rows of timers*: where timers fire in the order of their deadlines, what waits a minute needs the 600
ticks of a timer of a tenth of a second before it.  They become one event `time_passes`, within which the
world fires the same timers in the same order; at the end, of its seconds as many leave as can, by halving.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from demi.core.events import Event, External, Kind
from demi.core.world import Step, SupportsTimeAdvance, World, due_of, supports
from demi.faults import kinds
from demi.faults.recognize import passes_time
from demi.minimizer.engine import Asking, Plans, match_and_unblock, match_by_cause, smaller_than
from demi.minimizer.model import Candidate, ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.candidate import RequestedEvent
from demi.scheduler.execute import Scripted, execute

DENSE = 64
FACTOR = 1.2
TIMED_MAX = 200  # events
SHORTEST = 8  # events kept at least, on long runs


def drop_beginnings(problem: Problem, run: ShorterRun) -> Asking:
    """Drop the internal events at the start of a run, keeping as short an ending as still fails.

    Sizes that did not fail are not retried after a success. A short run with `time passes` inputs is
    left alone, because its undelivered messages would stop the clock.
    """
    if len(run.plan) <= TIMED_MAX and any(map(_is_time_input, run.plan)):
        return run
    vain = 0.0  # of the internal events, the most that were kept in vain
    while True:
        count = _internal_count(run)
        sizes = [kept for kept in _sizes(count) if kept > vain]
        first = yield Plans(
            ((kept, without_internal_range(run.plan, 0, count - kept)) for kept in sizes), 1
        )
        if first is None:
            return run
        kept, run = first
        vain = max([vain, *(size for size in sizes if size < kept)]) * _internal_count(run) / kept


def _sizes(count: int) -> list[int]:
    """Return the numbers of trailing internal events to try keeping, in ascending order."""
    if count <= DENSE:
        return []
    sizes = []
    kept = float(SHORTEST)
    while kept < count:
        sizes.append(int(kept))
        kept *= FACTOR
    return sizes


def is_causal_root(run: ShorterRun, position: int) -> bool:
    """Return whether an event is the root of a causal tree: a timer, or an event without a cause."""
    return run.plan[position].is_timer or run.causes[position] < 0


SHORT_RUN_EVENTS = 30
"""A run of at most this many events is left to the passes that remove chunks."""
MIN_STRETCH_EVENTS = 12
MAX_STRETCHES_PER_RUN = 20


def remove_stretches(problem: Problem, run: ShorterRun) -> Asking:
    """Remove long stretches of consecutive events, starting with half of the run.

    There are few such stretches, and each one that goes makes all later replays short. This comes before the
    finer passes, which leave a run none of the spare events that it needs to continue in another state.
    """
    size = len(run.plan) // 2
    while len(run.plan) > SHORT_RUN_EVENTS:
        if size < max(MIN_STRETCH_EVENTS, len(run.plan) // MAX_STRETCHES_PER_RUN):
            break
        end = len(run.plan)
        while first := (yield Plans(_without_stretches(run, size, end), fits=smaller_than(run))):
            end, run = first
        size = min(size * 2 // 3, len(run.plan) // 2)
    return run


def _without_stretches(run: ShorterRun, size: int, end: int) -> Iterator[tuple[int, Candidate]]:
    """Yield (start, plan) without each overlapping stretch of `size` events and its atomic groups."""
    plan = run.plan
    for stop in range(min(end, len(plan) - 1), 0, -max(2, size // 3)):
        start = max(0, stop - size)
        groups = {want.external.group for want in plan[start:stop] if want.external} - {""}
        rest = (*plan[:start], *plan[stop:])
        kept = [want for want in rest if not want.external or want.external.group not in groups]
        yield start, match_and_unblock(tuple(kept))
        if not start:
            break


def remove_chunks(problem: Problem, run: ShorterRun, largest: float = 0.5) -> Asking:
    """Remove chunks of internal events of halving size, starting with the fraction `largest`."""
    size = max(1, int(_internal_count(run) * largest))
    while True:
        run = yield from sweep(problem, run, size)
        if size == 1:
            return run
        size = max(1, min(size // 2, _internal_count(run) // 2))


def sweep(problem: Problem, run: ShorterRun, size: int) -> Asking:
    """Try removing each chunk of `size` internal events, starting from the end.

    Chunks use the most successful way of matching, and single events the best two.
    """
    end = _internal_count(run)
    while end > 0:
        ends = range(end, 0, -size)
        first = yield Plans(
            ((end, without_internal_range(run.plan, max(0, end - size), end)) for end in ends),
            2 if size == 1 else 1,
        )
        if first is None:
            return run
        run = first.run
        end = min(max(0, first.key - size), _internal_count(run))
    return run


def without_internal_range(plan: Candidate, start: int, end: int) -> Candidate:
    """Return the plan without its internal events number `start` to `end - 1`, not counting externals."""
    kept = []
    number = 0
    for want in plan:
        if want.external is None:
            number += 1
            if start < number <= end:
                continue
        kept.append(want)
    return tuple(kept)


def _internal_count(run: ShorterRun) -> int:
    """Count the deliveries and timers of a run, that is, all its events but the external ones."""
    return sum(1 for want in run.plan if want.external is None)


TIMERS_MIN = 4  # timers in a row; fewer are read and left out one by one
PLACES = 3  # decimal places of the seconds
PRECISION = 50  # the shortest time is found to a fiftieth of it


class Clocks:
    """An observer that records the node's virtual time before and after each event.

    Attributes:
        next_due: For each event, the deadline of the earliest timer that was enabled then.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        assert supports(world, SupportsTimeAdvance)
        self._node_time = world.node_time
        self.before_each: list[float] = []
        self.after_each: list[float] = []
        self.next_due: list[float] = []

    def began(self, boot: Step) -> None:
        self.before_each.clear()
        self.after_each.clear()
        self.next_due.clear()

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Record the node's time before an event, and when the earliest enabled timer is due."""
        self.before_each.append(self._node_time(event[1]))
        due = [due_of(self._world, timer) for timer in enabled if timer[0] == Kind.TIMER]
        self.next_due.append(min(due, default=0.0))

    def after(self, step: Step) -> None:
        self.after_each.append(self._node_time(step.event[1]))


def fold_timers(problem: Problem, run: ShorterRun) -> Asking:
    """Replace runs of consecutive timers with single `time passes` inputs, all at once or one by one."""
    world = problem.subject.world
    if not supports(problem.subject.world, SupportsTimeAdvance):
        return run
    left = timer_rows(run)
    while left:
        clocks = Clocks(world)
        choices = [want.choice for want in run.plan]
        execute(problem.subject, Scripted(choices), problem.seed, observer=clocks)
        tried = [left] if len(left) > 1 else []
        tried += [[row] for row in reversed(left)]
        first = yield Plans(
            [(rows, _replace_timer_rows(world.names, run.plan, rows, clocks)) for rows in tried]
        )
        if first is None:
            break
        run = first.run
        left = [row for row in left if row[1] <= first.key[0][0]]
    return run


def timer_rows(run: ShorterRun) -> list[tuple[int, int]]:
    """Return the (start, end) positions of each long sequence of timers and `time passes` inputs."""
    found = []
    start = 0
    for position in range(len(run.plan) + 1):
        if position < len(run.plan) and (
            run.plan[position].is_timer or _is_time_input(run.plan[position])
        ):
            continue
        row = run.plan[start:position]
        if len(row) >= TIMERS_MIN or (len(row) > 1 and any(map(_is_time_input, row))):
            found.append((start, position))
        start = position + 1
    return found


def _is_time_input(want: RequestedEvent) -> bool:
    return passes_time(want.external)


def _replace_timer_rows(
    names: Sequence[str], plan: Candidate, rows: Sequence[tuple[int, int]], clocks: Clocks
) -> Candidate:
    """Return the plan with each of these sequences of timers replaced by one `time passes` input."""
    for start, end in reversed(rows):
        choice = plan[start].choice
        node = choice.nodes[0] if isinstance(choice, External) else names[choice[1]]
        until = clocks.after_each[end - 1]
        if end < len(plan) and clocks.next_due[end] > until:
            # a message less, and the row begins a moment sooner: the same timers have to fire
            until = (until + clocks.next_due[end]) / 2
        seconds = round(until - clocks.before_each[start], PLACES)
        before = plan[:start]
        after = plan[end:]
        used = {
            want.external.nth
            for want in (*before, *after)
            if want.external and _is_time_input(want)
        }
        nth = next(number for number in range(1, len(used) + 2) if number not in used)
        plan = (*before, _make_time_input(node, nth, seconds), *after)
    return match_by_cause(plan)


def _make_time_input(node: str, nth: int, seconds: float) -> RequestedEvent:
    external = kinds.TIME_PASSES.at(node, args={"seconds": seconds}, nth=nth)
    return RequestedEvent(external.id, external, external.label)


def remove_with_more_time(problem: Problem, run: ShorterRun) -> Asking:
    """Try removing each input while doubling the time that passes.

    The input's messages may only have used up time that a timeout needs.
    """
    while any(map(_is_time_input, run.plan)) and len(run.plan) <= SHORT_RUN_EVENTS:
        longer = run.plan
        for position in (index for index, want in enumerate(run.plan) if _is_time_input(want)):
            longer = _with_duration(longer, position, 2 * _seconds(run, position))
        inputs = [
            index for index, want in enumerate(longer) if want.external and not want.external.group
        ]
        plans = (
            (removed, (*longer[:removed], *longer[removed + 1 :])) for removed in reversed(inputs)
        )
        if not (first := (yield Plans(plans, fits=smaller_than(run)))):
            break
        run = first.run
    return run


def shorten_time(problem: Problem, run: ShorterRun) -> Asking:
    """Shorten each `time passes` input as far as the run still fails, starting with the last."""
    position = len(run.plan)
    while position > 0:
        position -= 1
        if not _is_time_input(run.plan[position]):
            continue
        low = 0.0
        high = _seconds(run, position)
        trying = _seconds_until_last_timer(problem, run, position)
        while high - low > high / PRECISION and low < trying < high:
            first = yield Plans([(None, _with_duration(run.plan, position, trying))])
            if first is None:
                low = trying
            else:
                run = first.run
                high = trying
            if position >= len(run.plan) or not _is_time_input(run.plan[position]):
                break
            trying = round((low + high) / 2, PLACES)
    if run.size == problem.best.size:
        problem.best = run
    return run


def _seconds_until_last_timer(problem: Problem, run: ShorterRun, position: int) -> float:
    """Return the seconds from the start of a `time passes` input to the last timer that it fires."""
    clocks = Clocks(problem.subject.world)
    choices = [want.choice for want in run.plan]
    execute(problem.subject, Scripted(choices), problem.seed, observer=clocks)
    return round(clocks.after_each[position] - clocks.before_each[position], PLACES)


def _seconds(run: ShorterRun, position: int) -> float:
    external = run.plan[position].external
    assert external is not None  # it is time that passes
    return float(external.args["seconds"])


def _with_duration(plan: Candidate, position: int, seconds: float) -> Candidate:
    external = plan[position].external
    assert external is not None  # it is time that passes
    shorter = _make_time_input(external.nodes[0], external.nth, seconds)
    return match_by_cause((*plan[:position], shorter, *plan[position + 1 :]))
