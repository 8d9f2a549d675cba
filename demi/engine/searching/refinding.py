"""Find the failure of a trace again, on a host or in a program where that trace no longer replays.

The recorded events are tried first. Then processes get variations of their steps or the runs around
their fault point, and any target but a cluster gets other orders of its inputs.

That also serves every trace which diverges under today's rules of demi; see `follow_older_trace`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import islice

from demi.core.branching import share_start, starting_cold
from demi.core.errors import DemiError
from demi.core.same_failure import is_same_violation
from demi.engine.drivers import driver_for, is_cluster
from demi.engine.rechecking.recheck_request import TEST_VARIATIONS, RecheckRequest
from demi.faults.clusters.points import find_point
from demi.fuzzer.driver import DefaultDriver
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.older_rules import has_older_rules, make_unfollowed_error
from demi.scheduler.outcome import Observers
from demi.scheduler.replay import Divergence, StrictReplay, follow, nondeterminism_error, replay
from demi.trace.clusters.explored import explored_order_of
from demi.trace.codec import digest
from demi.trace.model import Trace

FOUND_FROM = "found_from"
"""The key of a header that has the digest of the trace whose failure this run shows again."""
MAX_VARIATIONS = 48
"""So many variations find a failure that shows in one of 16 in 95 % of the attempts."""
MAX_ORDERS = 200
MAX_SEARCH_RUNS = 12
"""An older trace of a cluster also gets the runs of so many seeds, from its own on. Today's clients have
another timing, so its faults may not be all that the failure needs. The number is a guess."""
MAX_ERRORS = 3
"""After so many variations that could not be run, the target is taken to be broken."""

Progress = Callable[[int, int], bool]
"""Is given the number of runs that were made and that are planned, and says whether time remains."""


def _always(runs: int, planned: int) -> bool:
    return True


def can_find_again(subject: Subject) -> bool:
    """Return whether a target's runs repeat exactly, and are made of events that demi can choose anew."""
    return (
        subject.world.capabilities.exact and not driver_for(subject.target).recheck_replaces_replay
    )


def find_divergence(subject: Subject, trace: Trace, until: int | None = None) -> Divergence | None:
    return replay(subject, trace, until=until).divergence


def is_older(subject: Subject, trace: Trace) -> bool:
    return has_older_rules(trace.header, subject.target, subject.world)


def find_older_divergence(
    subject: Subject, trace: Trace, until: int | None = None
) -> Divergence | None:
    """Return where a trace diverges if it states older rules. Any other is not even replayed."""
    return find_divergence(subject, trace, until) if is_older(subject, trace) else None


def follow_older_trace(subject: Subject, trace: Trace, progress: Progress = _always) -> Trace:
    """Return a run under today's rules that stands for an older trace which has diverged.

    It has that trace's violation or, if there is none, all its events. Raises InconclusiveError without
    such a run, since the rules may be the reason.
    """
    if trace.violation is None:
        run, absent = follow(subject, trace)
        if not absent:
            return run
        what = f"{len(absent)} of its {len(trace)} events can no longer happen"
        raise make_unfollowed_error(trace.header, what, "record it anew with demi run")
    if found := find_again(subject, trace, progress):
        return found
    what = "following its steps has not shown its failure"
    raise make_unfollowed_error(trace.header, what, "demi again tells whether the bug is fixed")


def find_in_older_trace(
    subject: Subject, trace: Trace, absent: Sequence[str], progress: Progress = _always
) -> Trace | None:
    """Look for the violation of an older trace that has diverged, after its lenient replay has passed.

    Returns None if its inputs no longer cause that. Raises InconclusiveError if they cannot be repeated.
    """
    if trace.violation and (found := find_again(subject, trace, progress)):
        return found
    for name in absent:
        if name.startswith("ext:"):
            what = f"its input {name} is not possible here"
            raise make_unfollowed_error(trace.header, what, "search again with demi fuzz")
    driver = driver_for(subject.target)
    if trace.violation and driver.recheck_replaces_replay:
        result = driver.recheck(subject, trace, MAX_ORDERS)
        if result.violation or result.rejected:
            shown = result.rejected or "its requests still fail"
            what = f"its events show nothing; in a new search, {shown}"
            raise make_unfollowed_error(trace.header, what, "search for the race again")
    return None


def find_again(subject: Subject, trace: Trace, progress: Progress = _always) -> Trace | None:
    """Return a run with the violation of a trace, or None."""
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
            yield _vary_steps(subject, trace, limit, progress)
    if not is_cluster(subject):
        yield follow(subject, trace)[0]
        if not driver.recheck_replaces_replay:  # Such a recheck records no run.
            yield driver.recheck(
                subject, trace, MAX_ORDERS, lambda runs: progress(runs, MAX_ORDERS)
            ).run


def _vary_steps(subject: Subject, trace: Trace, limit: int, progress: Progress) -> Trace | None:
    from demi.core.same_failure import is_same_failure
    from demi.fuzzer.clusters.failing_run import find_undeclared, read_forms
    from demi.fuzzer.clusters.recheck_runs import (
        RecheckRun,
        SearchRun,
        Variation,
        list_variations,
        record_run_again,
    )

    forms = read_forms(subject, trace, subject.config)
    source = forms.counting[0]
    if find_undeclared(subject, source.steps):
        return None
    first = [Variation(run, 0) for run in forms.runs]
    planned_runs: list[RecheckRun] = [
        *first,
        *islice(list_variations(forms.counting), limit - len(first)),
    ]
    if is_cluster(subject) and is_older(subject, trace):
        seeds = range(source.seed, source.seed + MAX_SEARCH_RUNS)
        own, *others = (SearchRun(seed, source.config) for seed in seeds)
        planned_runs.insert(1, own)  # It is often nearly the recorded run.
        planned_runs += others
    errors = 0
    for runs, planned in enumerate(planned_runs):
        if not progress(runs, len(planned_runs)):
            break
        try:
            run = record_run_again(subject, planned)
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
    from demi.engine.clusters.carried_lead import LeadFinder  # Slow to import.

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
