"""One hunt, as a stream of events: searching, saving, minimizing, and how it ended.

The command line, `demi.fuzz` and pytest consume this stream, and add only how they show it; `demi serve`
starts the command line.  What is found is saved before anything else is done with it, so neither Ctrl-C nor
a defect in a later stage can lose it, and a finding that does not repeat costs no other one.

Ctrl-C ends a hunt wherever it arrives: what was found is kept, and `Ended` is returned.  Whoever has seen
enough closes the stream, which ends the processes of the search.  Not here: making runs
(`demi/fuzzer`), minimizing (`demi/minimizer`), what a user reads (`demi/cli`).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from demi.core.errors import DemiError
from demi.core.target import RUNS
from demi.engine.drivers import driver_for
from demi.scheduler.execute import Subject, with_config

if TYPE_CHECKING:
    from demi.fuzzer.plan import FuzzPlan
    from demi.fuzzer.results import Block, FoundRun, HuntProgress, HuntResult
    from demi.fuzzer.run import RunSpan
    from demi.minimizer.driver import Report
    from demi.minimizer.oracles import Rate
    from demi.scheduler.workers import TaskEngine
    from demi.store.findings import Finding
    from demi.trace.model import Trace

EACH_MAX = 100  # different violations that one hunt collects
KNOWN_MAX = 20  # runs with known findings that are passed over: each has to be minimized


@dataclass(frozen=True, slots=True)
class HuntJob:
    """What to hunt, and when to stop.

    subject: records what is found; the processes of the search build their own.  seconds: of the search, 0
    for no limit.  keep: violations to collect.  inline: one worker is this process, which a run can then end.
    new_only: violations that earlier hunts have found do not count.  engine: makes the runs elsewhere.
    cover: count classes and states for the progress.  resumable: leaves to the memory how far it came.
    look: end early where runs cannot show anything.
    """

    subject: Subject
    plan: FuzzPlan
    runs: int
    seconds: float = 0.0
    keep: int = 1
    workers: int = 1
    inline: bool = False
    minimize: bool = True
    new_only: bool = False
    cover: bool = False
    resumable: bool = False
    look: bool = False
    engine: Callable[[FuzzPlan], TaskEngine[RunSpan, Block]] | None = None


@dataclass(frozen=True, slots=True)
class FindingMatch:
    """Where a violation belongs.  before: the finding as it was before this sighting, None for a new one."""

    finding: Finding
    before: Finding | None

    @property
    def back(self) -> bool:
        """Was it gone when it was last looked for?"""
        from demi.store.findings import GONE

        return self.before is not None and self.before.verdict == GONE

    @property
    def is_new(self) -> bool:
        return self.before is None or self.back


class HuntMemory(Protocol):
    """What is known of earlier hunts, and kept for later ones."""

    def failing_seeds(self) -> Sequence[tuple[int, Mapping[str, Any]]]:
        """Seeds that failed, each with what else chose the run."""

    def failing_runs(self) -> Sequence[Trace]:
        """Minimized runs that failed."""

    def settled(self, state: HuntResult) -> None:
        """The hunt has come so far, and could go on from here."""


@dataclass(frozen=True, slots=True)
class Searching:
    """Runs are made from now on; `HuntProgress` says how many."""

    job: HuntJob


@dataclass(frozen=True, slots=True)
class Retried:
    """What failed in earlier hunts was tried: so many seeds and minimized runs.

    seed: of the first that failed again, None where none did.  minimized: was it a minimized run?
    """

    seeds: int
    runs: int
    seed: int | None = None
    minimized: bool = False


@dataclass(frozen=True, slots=True)
class Searched:
    """No more runs for now."""

    job: HuntJob
    result: HuntResult


@dataclass(frozen=True, slots=True)
class Unsaved:
    """A violation that did not show again when it was recorded, or could not be written."""

    job: HuntJob
    found: FoundRun
    error: DemiError


@dataclass(frozen=True, slots=True)
class MinimizedViolation:
    """A violation with the smallest run there is of it.

    original: its first trace and where that is saved, `Path()` for nowhere.  path, trace: the smallest.
    report, rate: of the minimization, None without one.  failure: what ended it.  place: among the findings.
    """

    original: tuple[Path, Trace]
    path: Path
    trace: Trace
    interrupted: bool = False
    report: Report | None = None
    rate: Rate | None = None
    failure: DemiError | None = None
    place: FindingMatch | None = None


@dataclass(frozen=True, slots=True)
class KeptFinding:
    """A violation that is saved and, if asked for, minimized.  counts: not known, or that does not matter.

    last: the last one of this search.
    """

    job: HuntJob
    found: FoundRun
    small: MinimizedViolation
    counts: bool
    last: bool


@dataclass(frozen=True, slots=True)
class HuntFinished:
    """The hunt is over.  result: of all its runs, with the violations that count.  known: those that do not.

    failure: the first error of a violation that was found and could not be kept, or what ended the search.
    enough: it stopped because it met so many known ones.
    """

    job: HuntJob
    result: HuntResult
    known: tuple[FindingMatch, ...]
    seconds: float
    failure: DemiError | None = None
    enough: bool = False

    def checked(self) -> HuntFinished:
        """Itself.  Raises `failure`, as all else is safe by now."""
        if self.failure is not None:
            raise self.failure
        return self


HuntEvent = Searching | Retried | Searched | Unsaved | KeptFinding
Stream = Generator["HuntEvent | HuntProgress", None, HuntFinished]
"""A hunt; `fuzzer.run.told` goes through it."""


def hunt(
    job: HuntJob,
    shrink: Callable[[Path, Trace, bool], MinimizedViolation],
    *,
    save: Callable[[Trace], Path] = lambda trace: Path(),
    memory: HuntMemory | None = None,
    retry: bool = False,
    before: HuntResult | None = None,
) -> Stream:
    """Hunt, and tell what happens.

    shrink: minimizes a saved run, or does not where its last argument is false.  save: writes a run.
    retry: what failed in earlier hunts comes first.  before: what the first runs gave, not to be made again.
    Raises the DemiError that ends a search which has found nothing.
    """
    began = time.monotonic()
    first = None
    if retry and memory is not None:
        first = yield from _failed_before(job, memory)
    job, result = first or (job, (yield from _search(job, memory, before)))
    counted: tuple[FoundRun, ...] = ()
    known: list[FindingMatch] = []
    failure = result.error
    interrupted = result.interrupted
    while True:
        interrupted |= yield from _told(Searched(job, result))
        kept = []
        for one in result.found[len(counted) :]:
            try:
                trace, stopped = _recorded(job, one)
                kept.append((one, save(trace), trace))
                interrupted |= stopped
            except DemiError as error:
                failure = failure or error
                interrupted |= yield from _told(Unsaved(job, one, error))
        for number, (one, path, trace) in enumerate(kept, 1):
            wanted = job.minimize and not interrupted
            if driver_for(job.subject.target).minimizes_findings:
                wanted = False
            small = shrink(path, trace, wanted)
            interrupted |= small.interrupted
            counts = not job.new_only or small.place is None or small.place.is_new
            if counts:
                counted += (one,)
            elif small.place is not None:
                known.append(small.place)
            event = KeptFinding(job, one, small, counts, last=number == len(kept))
            interrupted |= yield from _told(event)
        result = replace(result, found=counted, interrupted=interrupted)
        enough = not job.seconds and len(known) >= KNOWN_MAX
        over = failure or interrupted or result.timed_out or not job.new_only or enough
        if over or result.runs >= job.runs or len(counted) >= job.keep:
            break
        left = job.seconds - (time.monotonic() - began)
        if job.seconds and left <= 0:  # while known findings were minimized
            result = replace(result, timed_out=True)
            if memory is not None and job.resumable:
                memory.settled(result)
            break
        rest = replace(job, seconds=left if job.seconds else 0.0)
        result = yield from _search(rest, memory, result)
        failure = result.error
    seconds = time.monotonic() - began
    return HuntFinished(job, result, tuple(known), seconds, failure, enough and not counted)


def _told(event: HuntEvent) -> Generator[HuntEvent, None, bool]:
    """Tell something; returns whether Ctrl-C came meanwhile."""
    try:
        yield event
    except KeyboardInterrupt:
        return True
    return False


def _recorded(job: HuntJob, found: FoundRun) -> tuple[Trace, bool]:
    """The trace of what was found, and whether Ctrl-C came meanwhile; only a second one gives it up."""
    from demi.fuzzer.record import record_found

    try:
        return record_found(job.subject, job.plan, found), False
    except KeyboardInterrupt:
        return record_found(job.subject, job.plan, found), True


def _search(
    job: HuntJob, memory: HuntMemory | None, before: HuntResult | None
) -> Generator[Searching | HuntProgress, None, HuntResult]:
    from demi.fuzzer.results import NOTHING
    from demi.fuzzer.run import search

    yield Searching(job)
    subject = job.subject
    engine = None if job.engine is None else job.engine(job.plan)
    if engine is None:
        engine = driver_for(subject.target).make_workers(
            subject,
            job.plan,
            job.workers,
            keep=job.keep,
            single_pass=not job.seconds and job.runs == RUNS,
        )
    result: HuntResult = (
        yield from search(
            lambda: Subject(subject.target, dict(subject.config)),
            job.plan,
            runs=job.runs, seconds=job.seconds, keep=job.keep, workers=job.workers, inline=job.inline,
            cover=job.cover, look=job.look,
            engine=engine,
            before=before or NOTHING,
            settled=memory.settled if memory is not None and job.resumable else None,
        )
    )  # fmt: skip
    return result


def _failed_before(
    job: HuntJob, memory: HuntMemory
) -> Generator[HuntEvent | HuntProgress, None, tuple[HuntJob, HuntResult] | None]:
    """The first run that fails again, of those that failed in earlier hunts; None if none does.

    The runs of their seeds come first, then their minimized runs, as far as these can happen today: where the
    code has changed, the seed may lead elsewhere.
    """
    from demi.fuzzer.results import HuntResult

    if job.keep > 1 or job.plan.each or not job.runs:
        return None  # such a hunt does not end at the first violation
    if not driver_for(job.subject.target).replays_old_seeds:
        return None
    seeds = memory.failing_seeds()
    for seed, plan in seeds:
        once = replace(
            job, runs=1, engine=None, workers=1, plan=replace(job.plan, seed=seed, **plan)
        )
        try:
            result = yield from _search(once, None, None)
        except DemiError:  # the run is another today, and says nothing
            continue
        if result.found:
            yield Retried(len(seeds), 0, seed)
        if result.found or result.interrupted:
            return once, result
    runs = memory.failing_runs()
    for trace in runs:
        found = _still(job, trace)
        if found is not None:
            yield Retried(len(seeds), len(runs), trace.header.seed, minimized=True)
            return job, HuntResult(1, found.steps, (found,), {})
    if seeds or runs:
        yield Retried(len(seeds), len(runs))
    return None


def _still(job: HuntJob, trace: Trace) -> FoundRun | None:
    """What a run of an earlier hunt still breaks, of what this hunt looks for."""
    from demi.fuzzer.plan import counts
    from demi.fuzzer.results import FoundRun
    from demi.fuzzer.run import ends_process
    from demi.scheduler.replay import follow

    if ends_process(trace.violation):
        return None
    try:
        with with_config(job.subject, trace.header.config) as own:
            now, _ = follow(own, trace)
    except DemiError:  # it says nothing of the code of today
        return None
    seen, plan = now.violation, job.plan
    if seen is None or not counts(plan, seen) or len(now) < plan.events_min:
        return None
    return FoundRun(0, trace.header.seed, seen, len(now), now)
