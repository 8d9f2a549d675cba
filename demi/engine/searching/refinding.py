"""Find the failure of a trace again, on a host or in a program where that trace no longer replays.

The recorded events are tried first. Then processes get variations of their fault plan or the trials around
their fault point, and any target but a cluster gets other orders of its inputs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from demi.core.branching import share_start, starting_cold
from demi.core.errors import DemiError
from demi.engine.clusters.carried_lead import LeadFinder
from demi.engine.drivers import driver_for, is_cluster
from demi.engine.rechecking.recheck_request import TEST_VARIATIONS, RecheckRequest
from demi.faults.clusters.points import find_point
from demi.fuzzer.driver import DefaultDriver, is_same_violation
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.outcome import Observers
from demi.scheduler.replay import Divergence, StrictReplay, follow, nondeterminism_error, replay
from demi.trace.clusters.explored import explored_order_of
from demi.trace.codec import digest
from demi.trace.model import Trace

FOUND_FROM = "found_from"
"""The key of a header that has the digest of the trace whose failure this run shows again."""
MAX_VARIATIONS = 48
MAX_ORDERS = 200
"""So many variations find a failure that shows in one of 16 in 95 % of the attempts."""
MAX_ERRORS = 3
"""After so many variations that could not be run, the target is taken to be broken."""

Progress = Callable[[int, int], bool]
"""Is given the number of runs that were made and that are planned, and says whether time remains."""


def can_find_again(subject: Subject) -> bool:
    """Return whether a target's runs repeat exactly, and are made of events that demi can choose anew."""
    return (
        subject.world.capabilities.exact and not driver_for(subject.target).recheck_replaces_replay
    )


def find_divergence(subject: Subject, trace: Trace, until: int | None = None) -> Divergence | None:
    return replay(subject, trace, until=until).divergence


def find_again(subject: Subject, trace: Trace, progress: Progress) -> Trace | None:
    """Return a run with the violation of a trace, or None. It may need a newer machine than `subject`."""
    for run in _make_attempts(subject, trace, progress):
        if run and run.violation and is_same_violation(trace.violation, run.violation):
            return run
    return None


def _make_attempts(subject: Subject, trace: Trace, progress: Progress) -> Iterator[Trace | None]:
    from demi.engine.clusters.cluster_recheck import is_repeatable
    from demi.engine.clusters.fault_recheck import recheck_faults

    driver = driver_for(subject.target)
    has_programs = subject.world.capabilities.how == "processes" and type(driver) is DefaultDriver
    if is_cluster(subject) or has_programs:
        if is_repeatable(subject, trace):
            yield follow(subject, trace)[0]
        if find_point(trace.entries) or explored_order_of(trace):
            result = recheck_faults(
                subject,
                trace,
                RecheckRequest(),
                lambda so_far: progress(so_far.passes, so_far.planned),
            )
            yield result.run if result.is_still else None
        else:
            limit = MAX_VARIATIONS if is_cluster(subject) else TEST_VARIATIONS
            yield _vary_plan(subject, trace, limit, progress)
    if not is_cluster(subject):
        yield follow(subject, trace)[0]
        yield driver.recheck(
            subject, trace, MAX_ORDERS, lambda runs: progress(runs, MAX_ORDERS)
        ).run


def _vary_plan(subject: Subject, trace: Trace, limit: int, progress: Progress) -> Trace | None:
    from demi.engine.clusters.cluster_recheck import Calibration, is_same_failure
    from demi.fuzzer.clusters.trials import (
        Variation,
        find_undeclared,
        read_failing_run,
        record_trial,
    )
    from demi.trace.model import VARIATIONS, stored_in_footer

    source = read_failing_run(subject, trace, subject.config)
    if find_undeclared(subject, source.plan):
        return None
    calibration = stored_in_footer(trace.footer, VARIATIONS, Calibration) or Calibration()
    numbers = dict.fromkeys((0, *calibration.failed, *range(limit)))
    errors = 0
    for runs, number in enumerate(numbers):
        if not progress(runs, len(numbers)):
            break
        try:
            run = record_trial(subject, Variation(source, number))
        except DemiError:
            errors += 1
            if errors == MAX_ERRORS:
                raise
            continue
        if run.violation is not None and is_same_failure(trace.violation, run.violation):
            return run
    return None


def complete_run(subject: Subject, run: Trace, original: Trace) -> Trace:
    """Verify a new run from a cold start, and return it with source locations and the lead of `original`.

    Raises DivergenceError if it does not repeat.
    """
    is_same = original.violation is not None and is_same_violation(
        original.violation, run.violation
    )
    finder = LeadFinder(subject.world, original if is_same else run)
    follower = StrictReplay(run, subject.world, len(run))
    recording = Recording(subject)
    share_start(subject.world, run.header.shared_start)
    with starting_cold(subject.world):
        observers = Observers(follower, finder, recording)
        outcome = execute(subject, follower, run.header.seed, observer=observers)
        if follower.divergence is None:
            run = recording.trace(outcome, run.header.seed, original.header.strategy)
        elif found := find_divergence(subject, run):  # Else only watching the lines has changed it.
            raise nondeterminism_error(subject, run, found)
        else:
            finder = LeadFinder(subject.world, original if is_same else run)
    run = finder.add_lead(run)
    return replace(
        run, header=replace(run.header, extra={**run.header.extra, FOUND_FROM: digest(original)})
    )
