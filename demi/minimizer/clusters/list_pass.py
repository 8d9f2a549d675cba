"""Decide as which lists of steps the run of a cluster is reduced.

A list with operations gives the shortest story, since the steady clients then stop. If none of those fails,
or the target has no workload, the same loop reduces a list of only the inputs and faults.
"""

from __future__ import annotations

from demi.core.target import EPISODES
from demi.history.clusters.operations_result import OperationsResult
from demi.minimizer.clusters.best_run import (
    is_listed,
    is_reordered,
    is_scripted,
    is_too_long_to_test,
    make_candidate_settings,
    profile_of,
)
from demi.minimizer.clusters.candidate import WATCH_SECONDS, CandidateRun, injections_of
from demi.minimizer.clusters.reducer import Reducer
from demi.minimizer.clusters.source import RARE_RACE, read_only_faults, read_with_operations
from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.instructions import Recover, exactly

OUT_OF_ORDER = "it needs a particular order of messages, timers or threads"
STOPPED = "the minimizer was stopped"


def minimize_steps(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Make the shortest failing list the best run, and leave `problem.known.operations`. Raises BudgetSpent.

    Another pass may have reduced the run since its lists were last tried. Otherwise, or if it is still very
    long, nothing is tried twice.
    """
    known = problem.known
    is_done = known.listed is run or (known.operations and not known.operations.obstacle)
    is_hopeless = known.listed is not None and is_too_long_to_test(run)
    if is_done or is_hopeless or profile_of(problem).strategy != EPISODES:
        return run
    settings = make_candidate_settings(problem)
    if not is_scripted(problem):  # Its departures from the default order may all be needless.
        ending = Recover(known.seconds_to_fail + WATCH_SECONDS)
        problem.attempt(CandidateRun([*exactly(injections_of(run.moments)), ending], settings))
    has_workload = settings.cluster.clients is not None
    if has_workload:
        _reduce_with_operations(problem)
    needs_fallback = is_scripted(problem) and not is_listed(problem.best)
    if needs_fallback and (source := read_only_faults(problem, settings)):
        size = problem.best.size
        Reducer(problem, settings, source).reduce()
        if has_workload and problem.best.size < size and not is_too_long_to_test(problem.best):
            _reduce_with_operations(problem)
    known.listed = problem.best
    return problem.best


def retry_operations(problem: Problem) -> None:
    """List the operations of a run that has lost faults since no list of them has failed."""
    if problem.known.operations and problem.known.operations.obstacle == RARE_RACE:
        _reduce_with_operations(problem)


def _reduce_with_operations(problem: Problem) -> None:
    """Replace the steady clients of the best run by the shortest list of operations that fails.

    If that is impossible, the reason is left in `problem.known.operations`, and the story tells it. The
    reason `STOPPED` is entered first, so that it stands if the budget ends meanwhile.
    """
    problem.known.operations = OperationsResult(0, obstacle=STOPPED)
    obstacle = RARE_RACE
    if is_scripted(problem) or is_reordered(problem):
        settings = make_candidate_settings(problem)
        source = read_with_operations(problem, settings)
        obstacle = (
            source if isinstance(source, str) else Reducer(problem, settings, source).reduce()
        )
    if obstacle == RARE_RACE and not is_scripted(problem):
        obstacle = OUT_OF_ORDER
    if obstacle:
        problem.known.operations = OperationsResult(0, obstacle=obstacle)
