"""Search the later parts of a long test in compiled code.

A survey follows only the first visits of each line, since a breakpoint is slow. In a *window*, visits are
counted from a later virtual time on, so that a survey and its holds reach the thirtieth round of a protocol
as cheaply as the first.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice, repeat

from demi.fuzzer.hold_plans import HoldPlan, HoldPlanner
from demi.interpose.processes.holds.model import Visit
from demi.interpose.processes.holds.node import Survey
from demi.interpose.random_stream import Stream

_PLANS_PER_WINDOW = 10
_MAX_WINDOWS = 1000
_LEAD_SECONDS = 0.001
"""A window opens this long before a visit, so that it includes the timer that leads there."""


def window_starts(survey: Survey, seconds: float, seed: int) -> Iterator[tuple[float, bool]]:
    """Yield times at which to open windows, or none if the survey has seen all of a run of this length.

    Every other one is a time at which the run does something for the first time, and the rest are drawn.
    Each comes with whether it is such a time.
    """
    first = survey.full_since
    if first is None or seconds - first < 2 * _LEAD_SECONDS:
        return
    random = Stream(seed)
    times = (round(visit.seconds - _LEAD_SECONDS, 3) for visit in survey.visits if visit.nth == 1)
    novel = sorted({time for time in times if time > first})
    random.shuffle(novel)
    seen: set[float] = set()
    for number in range(_MAX_WINDOWS):
        is_drawn = number % 2 or not novel
        start = round(first + random.random() * (seconds - first), 3) if is_drawn else novel.pop()
        if start not in seen:
            seen.add(start)
            yield start, not is_drawn


def window_plans(
    starts: Iterator[tuple[float, bool]], survey_from: Callable[[float], Sequence[Visit]], seed: int
) -> Iterator[tuple[float, HoldPlan]]:
    """Yield some plans for each window, with its start. `survey_from` makes the run that surveys one.

    The windows in which something new happens take turns to get further plans.
    """
    novel: deque[Iterator[tuple[float, HoldPlan]]] = deque()
    for number, (start, is_novel) in enumerate(starts):
        visits = [visit for visit in survey_from(start) if visit.since]
        # A seed would change what happens before the window, too.
        planner = HoldPlanner(visits, seed + number, is_compiled=True, has_choices=False)
        plans = zip(repeat(start), planner.by_order())
        yield from islice(plans, _PLANS_PER_WINDOW)
        if is_novel:
            novel.append(plans)
        if novel:
            yield from islice(novel[0], _PLANS_PER_WINDOW)
            novel.rotate(-1)
