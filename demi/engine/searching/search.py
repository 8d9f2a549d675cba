"""The loop of a search: make runs, save and minimize what they find, and continue if appropriate.

A violation is saved before anything else is done with it, so neither Ctrl-C nor a defect in a later
stage can lose it, and a violation that does not repeat costs no other one. Ctrl-C ends the search
wherever it arrives, and the result is still returned. Closing the stream ends the worker processes.

`engine/searching/hunt.py` connects this loop to files, the findings store and a listener.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from demi.core.clusters.guarantees import GuaranteeRow
from demi.core.errors import DemiError
from demi.core.exercise import ANY_PASS, CONTROL_RUN, STOPPED_BEFORE_CONTROL
from demi.core.invariant import worst_first
from demi.engine.drivers import driver_for
from demi.engine.events import (
    FindingMatch,
    HuntEvent,
    Listener,
    MinimizedViolation,
    Notice,
    OldFailuresRetried,
    SearchStarted,
    ignore_event,
)
from demi.engine.prepare import HuntJob
from demi.engine.searching.assumptions import AssumptionWatch
from demi.engine.searching.collector import FindingCollector, Minimize
from demi.engine.searching.settling import SETTLING_NOTICE, let_settle, watch_for_faultless_failure
from demi.engine.time_limit import MIN_SECONDS, count_closing_seconds, is_overdue
from demi.fuzzer.completion import complete_record
from demi.fuzzer.open_end import OpenEnd
from demi.fuzzer.plan import counts
from demi.fuzzer.results import (
    NOTHING,
    Block,
    FoundRun,
    HuntProgress,
    HuntResult,
)
from demi.fuzzer.run import RunSpan, ends_process, search
from demi.fuzzer.share import FIRST_TURN, Share
from demi.fuzzer.warm_up import offering_other_seeds
from demi.scheduler.execute import Subject, with_config

if TYPE_CHECKING:
    from demi.engine.clusters.triage import Triage
    from demi.scheduler.workers import TaskEngine
    from demi.trace.model import Trace

MAX_KNOWN_FINDINGS = 20
"""Without a time limit, a search skips at most this many known findings: each must be minimized."""


class HuntMemory(Protocol):
    """What is known from earlier searches, and kept for later ones."""

    def failing_seeds(self) -> Sequence[tuple[int, Mapping[str, Any]]]:
        """Return the seeds that failed, each with the fields of the plan that selected its run."""

    def failing_traces(self) -> Sequence[Trace]:
        """Return the minimized traces that failed."""

    def provisional_seeds(self) -> set[int]:
        """Return the seeds of the violations that a resumed search had saved, but not processed."""

    def save_checkpoint(self, state: HuntResult) -> None:
        """Remember a result from which the search could be resumed."""


@dataclass(frozen=True, slots=True)
class HuntFinished:
    """The result of a whole search."""

    job: HuntJob
    result: HuntResult
    """The statistics of all runs. Its `found` holds only the violations that count."""
    seconds: float
    findings: tuple[MinimizedViolation, ...] = ()
    """The violations that fail the search, the most severe first."""
    advisories: tuple[MinimizedViolation, ...] = ()
    """The recorded possible violations and notes. `result.advisories` counts all of them."""
    known: tuple[FindingMatch, ...] = ()
    """The known findings that were skipped, once for each run that showed one."""
    errors: tuple[DemiError, ...] = ()
    """Why violations could not be recorded or saved, and what ended the search early."""
    too_many_known: bool = False
    """Whether the search stopped after `MAX_KNOWN_FINDINGS` known findings."""
    is_resumable: bool = False
    uncompared: tuple[FoundRun, ...] = ()
    """The runs with a known symptom that were only counted."""
    unsorted: tuple[FindingMatch, ...] = ()
    """The provisional findings with a known symptom, which may or may not be new."""
    known_seconds: float = 0.0
    """The time spent on rechecks and on runs that showed known findings."""
    new_seconds: float = 0.0
    """The time spent on recording and minimizing the other violations."""
    returned: tuple[int, ...] = ()
    """The findings that seemed fixed, and have failed their recheck before a nightly search."""
    guarantees: tuple[GuaranteeRow, ...] = ()
    """The table of a workload's guarantees."""
    open_rows: tuple[GuaranteeRow, ...] = ()
    """Those rows of it that further runs may settle."""
    has_complete_evidence: bool = False
    """Whether the record of the runs was completed, which for a workload includes its control."""

    def raise_error(self) -> None:
        """Raise the first error, if there was one. Everything else has been saved by now."""
        if self.errors:
            raise self.errors[0]


def hunt(
    job: HuntJob,
    minimize: Minimize,
    *,
    save: Callable[[Trace], Path] = lambda trace: Path(),
    save_unconfirmed: Callable[[Trace], Path] | None = None,
    triage: Triage | None = None,
    memory: HuntMemory | None = None,
    retry: bool = False,
    before: HuntResult | None = None,
    listener: Listener = ignore_event,
) -> Generator[HuntEvent, None, HuntFinished]:
    """Run a search, yield its events, and return its result.

    Raise the DemiError that ends a search before it has found anything.

    Args:
        job: What to search.
        minimize: See `Minimize`.
        save: Writes a trace and returns its path.
        save_unconfirmed: The same for a run that may yet recover, or whose failure does not repeat.
        triage: Decides about failures whose symptom is known.
        memory: The results of earlier searches.
        retry: Try what failed in earlier searches first.
        before: The result of the runs that an interrupted search has already made.
        listener: Gets the events of recording and confirming, which cannot be yielded from there.
    """
    started = time.monotonic() if job.began is None else job.began
    old_failure = (yield from _retry_old_failures(job, memory)) if retry and memory else None
    job = old_failure[0] if old_failure else watch_for_faultless_failure(job)
    collector = FindingCollector(job, minimize, save, listener, triage, save_unconfirmed)
    share = _make_share(job)
    assumptions = AssumptionWatch(listener)
    if old_failure:
        result = old_failure[1]
    else:
        pause = assumptions.choose_first_pause(job, before.runs if before else 0)
        result = yield from _begin_runs(job, memory, before, collector, share, pause)
    while True:
        skipped_before = collector.skipped
        result = yield from collector.collect(result)
        collector.keep_followed(result.followed)
        is_streamed = job.plan.streams_failures
        is_endless = not (job.seconds or is_streamed)
        too_many_known = is_endless and len(collector.known) >= MAX_KNOWN_FINDINGS
        # The runs pause at each violation. If that one did not count, they have to go on.
        was_paused = collector.skipped > skipped_before and len(result.found) < job.keep
        was_paused &= not is_streamed
        must_end = collector.errors or result.interrupted or result.timed_out or too_many_known
        must_end = must_end or result.is_settled
        if not must_end and result.runs < job.runs and (settled := let_settle(job, result)):
            listener(Notice(SETTLING_NOTICE))
            job = settled
            was_paused = True
        job = collector.job = job if must_end else assumptions.revise(job, result)
        if must_end or not (was_paused or assumptions.has_paused) or result.runs >= job.runs:
            break
        seconds_left = job.seconds - (time.monotonic() - started)
        if job.seconds and seconds_left <= 0:  # the time ran out during minimization
            result = replace(result, timed_out=True)
            if memory is not None and job.saves_checkpoints:
                memory.save_checkpoint(result)
            break
        plan = replace(job.plan, reported=frozenset(collector.reported))
        rest = replace(job, plan=plan, seconds=seconds_left if job.seconds else 0.0, began=None)
        # The collector already has the failures that were streamed to it.
        earlier = replace(result, found=()) if is_streamed else result
        try:
            result = yield from _make_runs(
                assumptions.limit(rest, result), memory, earlier, collector, share
            )
        except DemiError:
            yield from collector.process_due(inf)
            yield from collector.process_postponed(result, minimize=False)
            raise
    result = yield from collector.process_waiting(result)
    result = yield from collector.process_postponed(result, minimize=not collector.findings)
    yield from collector.report_advisories(result)
    result, is_complete = _complete_evidence(job, result, collector)
    result = collector.note_unexcused(result)
    return HuntFinished(
        job,
        replace(
            result,
            interrupted=collector.interrupted,
            excuses_refusals=job.new_only and job.plan.streams_failures,
        ),
        time.monotonic() - started,
        tuple(sorted(collector.findings, key=lambda finding: worst_first(finding.violation))),
        tuple(collector.advisories),
        tuple(collector.known),
        tuple(collector.errors),
        too_many_known and not result.found,
        uncompared=tuple(collector.uncompared),
        unsorted=tuple(collector.unsorted),
        known_seconds=triage.seconds if triage else 0.0,
        new_seconds=collector.new_seconds,
        has_complete_evidence=is_complete,
    )


def _complete_evidence(
    job: HuntJob, result: HuntResult, collector: FindingCollector
) -> tuple[HuntResult, bool]:
    """Add the control and what else a pass needs, and return whether that was done.

    After Ctrl-C or the time limit no control is begun, so only an early one counts.
    """
    # A search that goes on after its failures also says which guarantees have held, and that needs evidence.
    claims_held = bool(result.activity.guarantees_held) and (job.plan.each or not result.found)
    has_ctrl_c = collector.interrupted and not is_overdue()
    if collector.errors or ((result.found or has_ctrl_c) and not claims_held):
        return result, False
    record = result.activity
    if result.found:
        record = replace(record, reached={*record.reached, ANY_PASS})
    control = result.control
    if job.plan.profile.steady_clients is not None:
        from demi.fuzzer.clusters.control import is_control_outdated, needs_control

        if control is not None and is_control_outdated(control, record):
            control = None
        lacks_control = control is None and needs_control(job.subject, job.plan.profile, record)
        if lacks_control and (collector.interrupted or result.timed_out):
            return _without_control(result), False
    try:
        record = complete_record(job.subject, job.plan, record, control)
    except KeyboardInterrupt:
        collector.interrupted = True
        return _without_control(result), False
    return replace(result, activity=record), True


def _without_control(result: HuntResult) -> HuntResult:
    """Return the result of runs that have been stopped before their evidence was complete."""
    record = result.activity
    unchecked = {**record.unchecked, CONTROL_RUN: STOPPED_BEFORE_CONTROL}
    return replace(result, activity=replace(record, unchecked=unchecked))


def _make_share(job: HuntJob) -> Share | None:
    if job.runs <= FIRST_TURN or job.plan.profile.steady_clients is None:
        return None
    if job.subject.world.capabilities.how != "processes":
        return None
    from demi.engine.clusters.point_share import make_share  # Only Linux has it.

    return make_share(job)


def _begin_runs(
    job: HuntJob,
    memory: HuntMemory | None,
    before: HuntResult | None,
    collector: FindingCollector,
    share: Share | None,
    pause: int,
) -> Generator[HuntEvent, None, HuntResult]:
    """Make the runs up to the first pause, which comes after `pause` of them if none has passed."""
    if before is not None and memory is not None:
        seeds = memory.provisional_seeds()
        yield from collector.restore_postponed(
            [advisory.first for advisory in before.advisories if advisory.first.seed in seeds]
        )
    if job.plan.streams_failures and before is not None:
        yield from collector.receive(before.found)
        before = replace(before, found=())
    elif job.plan.streams_failures and memory is not None and job.saves_checkpoints:
        memory.save_checkpoint(NOTHING)  # It may be killed in its first minimization.
    with offering_other_seeds(job.may_change_seeds):
        return (yield from _make_runs(job, memory, before, collector, share, pause))


def _make_runs(
    job: HuntJob,
    memory: HuntMemory | None,
    before: HuntResult | None,
    collector: FindingCollector | None = None,
    share: Share | None = None,
    pause: int | None = None,
) -> Generator[HuntEvent, None, HuntResult]:
    """Make runs until enough violations are found or the budget is spent."""
    from demi.fuzzer.record import draft_in_worker, records_in_workers

    yield SearchStarted(job, before.runs if before else 0)
    subject = job.subject
    seconds = job.seconds
    if seconds and job.began is not None:
        seconds = max(seconds - (time.monotonic() - job.began), MIN_SECONDS)
    if job.cluster is not None:
        workers: TaskEngine[RunSpan, Block] | None = job.cluster(job.plan)
    else:
        workers = driver_for(subject.target).make_workers(
            subject, job.plan, job.workers, keep=job.keep, single_pass=job.is_budget_open
        )

    def save_checkpoint(state: HuntResult) -> None:
        assert memory is not None
        if collector is not None and job.plan.streams_failures:
            state = replace(state, found=collector.failures)
        if collector is not None:
            state = collector.add_to_record(state)
        memory.save_checkpoint(state)

    # Without a stream, the findings of a search that goes on are minimized only after its runs.
    minimizes_later = job.minimize and not (
        job.inline or driver_for(subject.target).minimizes_findings
    )
    runs = search(
        lambda: Subject(subject.target, dict(subject.config)),
        job.plan,
        runs=job.runs,
        pause=pause,
        seconds=seconds,
        closing_seconds=count_closing_seconds(seconds) if minimizes_later else 0.0,
        keep=job.keep,
        workers=job.workers,
        inline=job.inline,
        cover=job.counts_coverage,
        look=job.stop_if_inconclusive,
        draft=partial(draft_in_worker, is_minimized=job.minimize)
        if records_in_workers(subject)
        else None,
        engine=workers,
        share=share,
        makes_control=collector is not None,  # The retry of an old failure claims no pass.
        open_end=OpenEnd(job.earliest_end, partial(job.is_settled, job))
        if job.is_settled
        else None,
        before=before or NOTHING,
        settled=save_checkpoint if memory is not None and job.saves_checkpoints else None,
    )
    if collector is None or job.inline:
        return (yield from runs)
    with closing(runs):
        return (yield from _hand_over(runs, collector))


def _hand_over(
    runs: Generator[HuntProgress, None, HuntResult], collector: FindingCollector
) -> Generator[HuntEvent, None, HuntResult]:
    """Pass the progress of runs on, and give their violations to the collector while the workers live."""
    try:
        progress = next(runs)
        while True:
            try:
                yield progress
            except KeyboardInterrupt:
                collector.interrupted = True
            try:
                yield from collector.receive(progress.settled)
                yield from collector.process_due(progress.settled_runs)
            except KeyboardInterrupt:  # It has come between the collector's guarded stages.
                collector.interrupted = True
            progress = runs.throw(KeyboardInterrupt) if collector.interrupted else next(runs)
    except StopIteration as ended:
        result: HuntResult = ended.value
        return result


def _retry_old_failures(
    job: HuntJob, memory: HuntMemory
) -> Generator[HuntEvent, None, tuple[HuntJob, HuntResult] | None]:
    """Return the first old failure that still occurs, as a search of one run, or None.

    The seeds come first, and then the minimized traces: once the code has changed, a seed may
    lead to a different run.
    """
    if job.keep > 1 or job.plan.each or not job.runs:
        return None  # such a search does not end at its first violation
    if not driver_for(job.subject.target).replays_old_seeds:
        return None
    seeds = memory.failing_seeds()
    for seed, fields in seeds:
        plan = replace(job.plan, seed=seed, **fields)
        single_run = replace(job, runs=1, cluster=None, workers=1, plan=plan, is_settled=None)
        try:
            result = yield from _make_runs(single_run, None, None)
        except DemiError:  # today's run is a different one, and says nothing about the old failure
            continue
        fails = any(job.plan.fails(found.violation) for found in result.found)
        if fails:
            yield OldFailuresRetried(len(seeds), 0, seed)
        if fails or result.interrupted:
            return single_run, result
    traces = [
        trace
        for trace in memory.failing_traces()
        if trace.violation is not None and job.plan.fails(trace.violation)
    ]
    for trace in traces:
        found = _replay_old_failure(job, trace)
        if found is not None:
            yield OldFailuresRetried(len(seeds), len(traces), trace.header.seed, was_trace=True)
            return job, HuntResult(1, found.steps, (found,), {})
    if seeds or traces:
        yield OldFailuresRetried(len(seeds), len(traces))
    return None


def _replay_old_failure(job: HuntJob, trace: Trace) -> FoundRun | None:
    """Replay a trace leniently, and return the run if it shows a failure that the job looks for."""
    from demi.scheduler.replay import follow

    if ends_process(trace.violation):
        return None
    try:
        with with_config(job.subject, trace.header.config) as subject:
            replayed, _ = follow(subject, trace)
    except DemiError:  # the trace no longer fits the code, so it proves nothing
        return None
    seen = replayed.violation
    plan = job.plan
    if seen is None or not counts(plan, seen) or not plan.fails(seen):
        return None
    if len(replayed) < plan.events_min:
        return None
    return FoundRun(0, trace.header.seed, seen, len(replayed), replayed)
