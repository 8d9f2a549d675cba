"""Keep the minimizer from turning one bug into an easier one with the same symptom.

Removing faults in place seldom does that, but moving and replacing them often does. So the two results are
compared by the lines that their servers execute. Where the easier bug is a known finding, each candidate is.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.clusters.run_code import RunCode
from demi.minimizer.clusters.groups import count_faults
from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.run_code import watch_schedule

MAX_READABLE_FAULTS = 4
"""A run with more is so hard to read that a simpler one wins, with a caution. The number is a guess."""


def should_return_to(problem: Problem, in_place: ShorterRun) -> bool:
    """Return whether a run with the original's own faults is better than the smaller best one."""
    best = problem.best
    if best is in_place or not 0 < count_faults(in_place) <= MAX_READABLE_FAULTS:
        return False
    if not count_faults(best):  # A failure that needs no fault hides all others anyway.
        return False
    return is_another_cause(problem, in_place, best)


def is_another_cause(problem: Problem, larger: ShorterRun, smaller: ShorterRun) -> bool:
    """Return whether the servers are seen to execute other lines in the smaller of two failing runs."""
    before = _watch(problem, larger)
    after = before and _watch(problem, smaller)
    if before is None or after is None:
        return False
    return not (before.covers(after) and before.is_same_bug(after))


def shows_any(problem: Problem, bugs: Sequence[RunCode], run: ShorterRun) -> bool:
    """Return whether a failing run executes the lines of one of some minimized runs."""
    code = _watch(problem, run) if bugs else None
    return code is not None and any(map(code.may_show, bugs))


def _watch(problem: Problem, run: ShorterRun) -> RunCode | None:
    choices = [event.choice for event in run.plan]
    return watch_schedule(problem.subject, choices, problem.seed, run.violation)
