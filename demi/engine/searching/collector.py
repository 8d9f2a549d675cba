"""Record, save and minimize the violations of a search, and sort out those that count."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.errors import ContractError, DemiError, DivergenceError, TargetError
from demi.core.exercise import UnjudgedRun
from demi.core.invariant import Severity, describe_briefly, worst_first
from demi.core.target import EPISODES, OUTAGE_LIMIT
from demi.engine.drivers import driver_for
from demi.engine.events import (
    AdvisoryReported,
    ConfirmProgress,
    FindingMatch,
    FindingNotSaved,
    FindingReported,
    HuntEvent,
    KnownFindingSkipped,
    Listener,
    MinimizedViolation,
    Notice,
    SearchStopped,
    ViolationSeen,
)
from demi.engine.prepare import HuntJob
from demi.engine.searching.deferred import DeferredFailures, SavedRun
from demi.engine.time_limit import OutOfTime, is_overdue
from demi.engine.verdict import find_unexcused
from demi.fuzzer.results import Advisory, FoundRun, HuntResult, merge_advisories
from demi.fuzzer.run import ends_process
from demi.fuzzer.unconfirmed import is_unconfirmed, mark_unconfirmed, record_unconfirmed
from demi.scheduler.execute import usual_causes

if TYPE_CHECKING:
    from demi.engine.clusters.triage import Triage
    from demi.trace.model import Trace

MAX_SAVED_ADVISORIES = 10
MAX_MINIMIZED_ADVISORIES = 3
"""Limits for the advisories at the end of a search. The others are listed without a trace."""

POSTPONED_EVENTS = 2000
"""A possible violation in so long a run of a cluster is minimized only after the search. That can take
minutes, in which the runs could have found a certain one. With `--each`, a certain one waits too, for some
runs. The number is a guess."""

MAX_WAITING_RUNS = 100
"""So many runs with a reported symptom are kept for the end of a search. Further ones are only counted."""

STILL_RECORDING = "the violation is still being recorded; press Ctrl-C again to give it up"
NOT_CONFIRMED = (
    "the following violation is saved, but was stopped before a cold start had confirmed it;"
    " demi replay does that"
)


Minimize = Callable[[Path, "Trace", bool], MinimizedViolation]
"""Processes a saved trace. The last argument says whether to run the minimizer on it."""


def _as_recorded(found: FoundRun, trace: Trace) -> FoundRun:
    """Return a run with the violation of its trace, if a retry has made that one certain."""
    seen = trace.violation
    if seen is None or seen.severity is found.violation.severity:
        return found
    return replace(found, violation=seen, steps=len(trace))


class FindingCollector:
    """Records, saves and minimizes the violations of one search, and sorts out those that count."""

    def __init__(
        self,
        job: HuntJob,
        minimize: Minimize,
        save: Callable[[Trace], Path],
        listener: Listener,
        triage: Triage | None = None,
        save_unconfirmed: Callable[[Trace], Path] | None = None,
    ) -> None:
        """Collect the violations of `job`, using the callbacks `save` to write a trace and `minimize` to
        reduce it. `save_unconfirmed` writes a trace that is to become no finding.
        """
        self.job = job
        self._minimize = minimize
        self._save = save
        self._save_unconfirmed = save_unconfirmed
        self._listener = listener
        self._already_minimal = driver_for(job.subject.target).minimizes_findings
        self.counted: list[FoundRun] = []
        self._postponed: list[SavedRun] = []
        self.findings: list[MinimizedViolation] = []
        self.advisories: list[MinimizedViolation] = []
        self.known: list[FindingMatch] = []
        self.errors: list[DemiError] = []
        self.reported: set[str] = set()  # fingerprints of the possible violations shown so far
        self.skipped = 0  # violations that paused the runs, but do not count
        self.interrupted = False
        self.uncompared: list[FoundRun] = []
        self.unsorted: list[FindingMatch] = []
        self.new_seconds = 0.0
        self._triage = triage
        self._saved_early: dict[tuple[int, int], tuple[Path, Trace]] = {}
        self._diverged_drafts: dict[tuple[int, int], Trace] = {}
        self._unconfirmed: dict[str, str] = {}
        self._unrecorded: set[UnjudgedRun] = set()
        self._excused: set[str] = set()
        self._waiting: list[FoundRun] = []
        self._deferred = DeferredFailures(job)

    @property
    def failures(self) -> tuple[FoundRun, ...]:
        """The runs that fail the search, including those that wait for the minimizer."""
        return *self.counted, *(saved.found for saved in self._deferred.saved)

    def receive(self, runs: Sequence[FoundRun]) -> Generator[HuntEvent]:
        """Deal with violating runs while the search goes on."""
        for found in runs:
            if self.job.plan.streams_failures:
                yield from self.process_due(found.number)
                yield from self._handle([] if self._lets_wait(found) else [found], [])
            elif self.job.plan.fails(found.violation) and not self._already_minimal:
                with suppress(DemiError):  # `collect` meets it again, and reports it.
                    self._saved_early[found.id] = self._record(found)

    def restore_postponed(self, runs: Sequence[FoundRun]) -> Generator[HuntEvent]:
        """Handle the possible violations that a killed search had saved, but not yet processed.

        The result from which the search resumes has already counted these runs.
        """
        yield from self._handle(runs, [])

    def keep_followed(self, runs: Sequence[FoundRun]) -> None:
        """Name and save the runs of which it is not known whether they recover."""
        if (save := self._save_unconfirmed) is None:
            return
        for found in runs:
            text = (
                f"seed {found.seed} showed {found.violation.fingerprint}, and the search ended before"
                f" it was known whether that run recovers later: {describe_briefly(found.violation)}"
            )
            self._listener(Notice(text, "unconfirmed", is_warning=True, data={"seed": found.seed}))
        with suppress(KeyboardInterrupt, DemiError):
            for found in runs:
                # Recording takes as long as the run, which a time limit does not grant a mere suspicion.
                if is_overdue() or (OUTAGE_LIMIT in found.checks and not self.interrupted):
                    continue
                path = str(save(self._draft_quickly(found)))
                self._listener(Notice(path, "saved", is_warning=True, data={"saved": path}))

    def _draft_quickly(self, found: FoundRun) -> Trace:
        """Record a cluster's run without its source locations, which can take most of the time."""
        from demi.fuzzer.record import draft_found

        job = self.job
        return self._record_schedule(found, is_minimized=True) or draft_found(
            job.subject, job.plan, found, is_minimized=True
        )

    def _record_schedule(self, found: FoundRun, *, is_minimized: bool) -> Trace | None:
        from demi.fuzzer.record import record_schedule

        def report(step: int) -> None:
            self._listener(ConfirmProgress(step, found.steps))

        job = self.job
        return record_schedule(job.subject, job.plan, found, report, is_minimized=is_minimized)

    def collect(self, result: HuntResult) -> Generator[HuntEvent, None, HuntResult]:
        """Process the new violations of a result, and return it with only those that count."""
        self.interrupted |= result.interrupted
        self.errors += [result.error] if result.error else []
        yield from self._emit(SearchStopped(self.job, result))
        if self.job.plan.streams_failures:
            yield from self.receive(result.unsettled)
            return self._update(result, result.advisories)
        new = result.found[len(self.counted) :]
        if any(self.job.plan.fails(found.violation) for found in new):
            # The failure comes last, on the screen and as the finding that `demi view` opens.
            result = yield from self.process_postponed(result, minimize=False)
        advisories = list(result.advisories)
        yield from self._handle(new, advisories)
        return self._update(result, advisories)

    def process_waiting(self, result: HuntResult) -> Generator[HuntEvent, None, HuntResult]:
        """Minimize the deferred failures, and examine the runs that have waited because their symptom was
        reported. After Ctrl-C, the first are reported as they are, and the second only counted.
        """
        self._deferred.close()
        if not (self._waiting or self._deferred.saved):
            return result
        yield from self.process_due(inf)
        while self._waiting:
            yield from self._handle([self._waiting.pop(0)], [])
        return self._update(result, result.advisories)

    def process_due(self, runs_made: float) -> Generator[HuntEvent]:
        """Minimize and report the deferred failures whose turn has come after so many runs."""
        while (saved := self._deferred.take_due(runs_made)) is not None:
            yield from self._report(saved, [], time.monotonic())

    def _handle(self, new: Sequence[FoundRun], advisories: list[Advisory]) -> Generator[HuntEvent]:
        """Save some violating runs, and then process them. Those that do not fail go to `advisories`."""
        saved = []
        began = time.monotonic()
        for found in sorted(new, key=lambda found: worst_first(found.violation)):
            is_passed_over = self._is_passed_over(found, may_compare=not self.interrupted)
            if not self.job.plan.fails(found.violation):
                is_repeat = found.violation.fingerprint in self.reported
                self.reported.add(found.violation.fingerprint)
                if is_repeat or is_passed_over:
                    advisories.append(Advisory(found))
                    self.skipped += 1
                    continue
            if is_passed_over:
                self.uncompared.append(replace(found, schedule=None, draft=None))
                self.skipped += 1
                continue
            try:
                is_saved = found.id in self._saved_early
                path, trace = self._saved_early.pop(found.id) if is_saved else self._record(found)
                saved.append(SavedRun(_as_recorded(found, trace), path, trace))
            except DemiError as error:
                yield from self._note_unrecorded(found, error, advisories)
        for run in saved:
            if self._postpone(run):
                advisories.append(Advisory(run.found))
            elif not self._defer(run):
                yield from self._report(run, advisories, began)
                began = time.monotonic()

    def _note_unrecorded(
        self, found: FoundRun, error: DemiError, advisories: list[Advisory]
    ) -> Generator[HuntEvent]:
        """Account for a violating run that an error has kept from becoming a finding."""
        if isinstance(error, DivergenceError):
            self._keep_unconfirmed(found)
        if not self.job.plan.fails(found.violation):
            # What is merely possible must not turn a passing search into an error.
            advisories.append(Advisory(found))
            self.skipped += 1
            yield from self._emit(AdvisoryReported(self.job, Advisory(found), None))
        elif isinstance(error, OutOfTime):
            self._unrecorded.add(UnjudgedRun(found.seed, error.what, error.remedy))
            self.skipped += 1
        elif self._goes_on_after(error):
            why = f"the run with seed {found.seed} could not be repeated"
            self._unconfirmed.setdefault(found.violation.fingerprint, why)
            self.skipped += 1
            text = f"seed {found.seed}: {error.what}"
            self._listener(Notice(text, "odd", is_warning=True, data={"seed": found.seed}))
        else:
            self.errors.append(error)
            yield from self._emit(FindingNotSaved(self.job, found, error))

    def _keep_unconfirmed(self, found: FoundRun) -> None:
        """Save a run that has not failed in the same way again."""
        # A further run of one that has killed its process could kill this one.
        if self._save_unconfirmed is None or ends_process(found.violation):
            return
        draft = self._diverged_drafts.pop(found.id, None)
        try:
            if found.trace is not None:
                trace = found.trace
            elif draft is not None:
                trace = mark_unconfirmed(draft, found.violation)
            else:
                trace = record_unconfirmed(self.job.subject, self.job.plan, found)
            path = str(self._save_unconfirmed(trace))
        except DemiError as error:
            self._listener(Notice(f"seed {found.seed} is not saved: {error.what}", is_warning=True))
        except KeyboardInterrupt:
            self.interrupted = True
        else:
            self._listener(Notice(path, "saved", is_warning=True, data={"saved": path}))

    def _report(
        self, saved: SavedRun, advisories: list[Advisory], began: float
    ) -> Generator[HuntEvent]:
        """Minimize and report a saved run, and account for the time since `began`."""
        finding = self._process(saved.path, saved.trace, minimize=True)
        event = self._classify(saved.found, finding)
        seconds = time.monotonic() - began
        if self._triage and (isinstance(event, KnownFindingSkipped) or finding.is_unsorted):
            self._triage.charge(seconds, was_minimized=finding.report is not None)
        else:
            self.new_seconds += seconds
        advisories += [event.advisory] if isinstance(event, AdvisoryReported) else []
        yield from self._emit(event)

    def _defer(self, saved: SavedRun) -> bool:
        """Let further runs precede the minimizer if a failure is long, and return whether they will."""
        is_costly = len(saved.trace) >= POSTPONED_EVENTS and not self.interrupted
        is_last = saved.found.number + 1 >= self.job.runs
        if is_last or not (is_costly and self.job.plan.fails(saved.found.violation)):
            return False
        if not (due := self._deferred.add(saved)):
            return False
        text = (
            f"{saved.found.violation.fingerprint} repeats, and is saved as {saved.path};"
            f" it is minimized and reported after run {due}"
        )
        self._listener(Notice(text, "confirmed", data={"saved": str(saved.path)}))
        return True

    def _lets_wait(self, found: FoundRun) -> bool:
        """Put a run with a reported symptom aside, and return whether this is one."""
        is_costly = self.job.minimize and self.job.plan.fails(found.violation)
        if self._deferred.has_symptom(found.violation):
            if len(self._waiting) >= MAX_WAITING_RUNS:
                self.uncompared.append(replace(found, schedule=None, draft=None))
                return True
        elif not (is_costly and self._triage is not None and self._triage.can_wait(found)):
            return False
        if len(self._waiting) < MAX_WAITING_RUNS:
            self._waiting.append(found)
        elif self._is_passed_over(found, may_compare=False):
            self.uncompared.append(replace(found, schedule=None, draft=None))
        else:
            return False
        self.skipped += 1
        return True

    def _is_passed_over(self, found: FoundRun, *, may_compare: bool) -> bool:
        if self._triage is None or found.id in self._saved_early:
            return False
        is_known = self._triage.skip_if_known(found, may_compare=may_compare)
        if is_known and self.job.new_only:
            self._excused.add(found.violation.fingerprint)
        return is_known

    def _goes_on_after(self, error: DemiError) -> bool:
        """Return whether a search for new findings goes on after a failure that it cannot repeat."""
        is_of_run = isinstance(error, DivergenceError | TargetError | ContractError)
        return is_of_run and self._triage is not None and self.job.new_only

    def _postpone(self, saved: SavedRun) -> bool:
        """Postpone a possible violation that is costly to minimize, and return whether this is one."""
        found, path, trace = saved
        job = self.job
        violation = found.violation
        is_costly = (
            job.minimize and job.plan.strategy == EPISODES and len(trace) >= POSTPONED_EVENTS
        )
        if (
            not is_costly
            or violation.severity is not Severity.POSSIBLE
            or job.plan.fails(violation)
        ):
            return False
        self._postponed.append(saved)
        self.skipped += 1
        text = (
            f"{path}; it is only possible, so the search goes on, and minimizes it if no run fails"
        )
        self._listener(Notice(text, "postponed", data={"saved": str(path)}))
        return True

    def process_postponed(
        self, result: HuntResult, *, minimize: bool
    ) -> Generator[HuntEvent, None, HuntResult]:
        """Report the postponed violations. One becomes a failure if it does not need its assumption."""
        advisories = list(result.advisories)
        while self._postponed:
            found, path, trace = self._postponed.pop(0)
            event = self._classify(found, self._process(path, trace, minimize=minimize))
            if not isinstance(event, AdvisoryReported):
                advisories = [one for one in advisories if one.first.kind != found.kind]
            yield from self._emit(event)
        return self._update(result, advisories)

    def add_to_record(self, result: HuntResult) -> HuntResult:
        """Return a result whose record says which of its failures are unconfirmed, and which excused."""
        record = result.activity
        record = replace(
            record,
            unconfirmed=self._unconfirmed | record.unconfirmed,
            unjudged=self._unrecorded | record.unjudged,
            excused_failures=self._excused | record.excused_failures,
        )
        return replace(result, activity=record)

    def _update(self, result: HuntResult, advisories: Sequence[Advisory]) -> HuntResult:
        return replace(
            self.add_to_record(result),
            found=tuple(sorted(self.counted, key=lambda found: found.number)),
            advisories=merge_advisories(advisories),
            interrupted=self.interrupted,
        )

    def _classify(self, found: FoundRun, finding: MinimizedViolation) -> HuntEvent:
        """File a processed violation as known, as an advisory or as a failure."""
        match = finding.match
        triage = self._triage
        is_known_to_store = match is not None and (finding.is_unsorted or not match.is_new)
        if self.job.plan.excuses(finding.violation) or (self.job.new_only and is_known_to_store):
            self._excused.add(found.violation.fingerprint)  # Minimizing may have changed its name.
        if match is not None and finding.is_unsorted:
            self.unsorted.append(match)
            self.skipped += 1
            text = (
                f"seed {found.seed} has a known symptom, and is kept as finding {match.finding.id}"
            )
            return Notice(text, "unsorted", is_warning=True, data={"id": match.finding.id})
        if match is not None:
            is_old = self.job.new_only and not match.is_new
            if triage.is_known(match, finding.violation) if triage else is_old:
                self.known.append(match)
                self.skipped += 1
                return KnownFindingSkipped(finding, match)
            if triage is not None:
                triage.note_reported(match, finding.violation)
        if not self.job.plan.fails(finding.violation):
            self.advisories.append(finding)
            self.skipped += 1
            return AdvisoryReported(self.job, Advisory(found), finding)
        self.counted.append(found)
        self.findings.append(finding)
        return FindingReported(self.job, finding)

    def report_advisories(self, result: HuntResult) -> Generator[HuntEvent]:
        """Report the advisories that were not shown during the search. Accepted ones never are."""
        pending = [
            advisory
            for advisory in result.advisories
            if advisory.first.violation.severity is Severity.NOTE
            or (
                advisory.first.violation.severity is not Severity.ACCEPTED
                and advisory.first.violation.fingerprint not in self.reported
            )
        ]
        for index, advisory in enumerate(pending):
            finding = None
            # Workers that minimize their findings are also the only ones that can record them.
            can_record = advisory.first.trace is not None or not self._already_minimal
            if can_record and index < MAX_SAVED_ADVISORIES and not self.interrupted:
                worth_it = index < MAX_MINIMIZED_ADVISORIES and not self.findings
                try:
                    path, trace = self._record(advisory.first, minimize=worth_it)
                except DemiError:
                    pass  # it is reported all the same, without a trace
                else:
                    finding = self._process(path, trace, minimize=worth_it)
                    self.advisories.append(finding)
            yield from self._emit(AdvisoryReported(self.job, advisory, finding))

    def note_unexcused(self, result: HuntResult) -> HuntResult:
        """Return a result whose record has the possible violation that keeps it from passing, if any."""
        seen = [advisory.first.violation for advisory in result.advisories]
        seen += (finding.violation for finding in self.advisories)  # Minimizing may lower a grade.
        if self.job.new_only:  # That option excuses what the store had before this search.
            matches = [*self.known, *(one.match for one in self.advisories if one.match)]
            old = {match.finding.fingerprint for match in matches if not match.is_new}
            old -= {match.finding.fingerprint for match in matches if match.is_new}
            seen = [violation for violation in seen if violation.fingerprint not in old]
            self._excused |= old
        result = self.add_to_record(result)
        unexcused = find_unexcused(() if result.found else seen, self.job.plan.known)
        return replace(result, activity=replace(result.activity, unexcused=unexcused))

    def _record(self, found: FoundRun, *, minimize: bool = True) -> tuple[Path, Trace]:
        """Record, confirm and save a violating run. Ctrl-C gives up only the confirmation."""
        from demi.fuzzer.record import draft_found, record_found, records_in_workers

        if found.trace is not None and is_unconfirmed(found.trace):
            raise DivergenceError(
                f"the run does not repeat: a fault point showed {found.violation.fingerprint} only once",
                remedy=usual_causes(self.job.subject.world),
            )
        subject = self.job.subject
        plan = self.job.plan
        trace = found.draft
        has_draft = records_in_workers(subject) and not (
            found.trace or ends_process(found.violation)
        )
        is_minimized = minimize and self.job.minimize and not self._already_minimal
        record = partial(draft_found, is_minimized=is_minimized) if has_draft else record_found
        self._require_time(found, trace or found.trace)
        try:
            if found.trace is None:
                self._listener(ViolationSeen(found))
            if has_draft and self.interrupted:
                trace = trace or self._draft_quickly(found)
            elif has_draft and trace is None:
                trace = self._record_schedule(found, is_minimized=is_minimized)
                has_draft = trace is None
            trace = trace or record(subject, plan, found)
        except KeyboardInterrupt:
            self._require_time(found, trace)
            if trace is None and self.interrupted:
                raise
            self.interrupted = True
            if trace is None:
                self._listener(Notice(STILL_RECORDING, is_warning=True))
                trace = self._draft_quickly(found) if has_draft else record(subject, plan, found)
        if certain := self._retry_with_crashes(trace):
            trace = certain
            has_draft = True
        if has_draft:
            try:
                trace = self._confirm(trace, is_minimized)
            except DivergenceError:
                self._diverged_drafts[found.id] = trace
                raise
        try:
            return self._save(trace), trace
        except KeyboardInterrupt:  # Saving twice does no harm.
            self.interrupted = True
            return self._save(trace), trace

    def _require_time(self, found: FoundRun, trace: Trace | None) -> None:
        """Raise OutOfTime if the time limit leaves none to record a run that has no trace yet."""
        if not is_overdue():
            return
        self.interrupted = True
        if trace is None:
            what = f"it showed {found.violation.fingerprint}, but the time ran out before it was recorded"
            raise OutOfTime(what, remedy="repeat that run, or raise --max-time")

    def _retry_with_crashes(self, trace: Trace) -> Trace | None:
        if self.job.plan.strategy != EPISODES or self.interrupted:
            return None
        from demi.engine.clusters.plain_crashes import retry_with_crashes

        try:
            return retry_with_crashes(self.job.subject, trace)
        except KeyboardInterrupt:
            self.interrupted = True
            return None

    def _confirm(self, draft: Trace, is_minimized: bool) -> Trace:
        """Replay a new trace from a cold start, unless the user interrupts. Raise DivergenceError."""
        from demi.fuzzer.record import confirm_draft

        def report(step: int) -> None:
            """Tell the listener how far the replay has come."""
            self._listener(ConfirmProgress(step, len(draft)))

        try:
            if not self.interrupted:
                report(0)
                return confirm_draft(self.job.subject, draft, report, is_minimized=is_minimized)
        except KeyboardInterrupt:
            self.interrupted = True
        self._listener(Notice(NOT_CONFIRMED, "unconfirmed", is_warning=True))
        return draft

    def _process(self, path: Path, trace: Trace, *, minimize: bool) -> MinimizedViolation:
        """Process a saved violation, minimizing it if that is wanted and still possible."""
        wanted = minimize and self.job.minimize and not (self.interrupted or self._already_minimal)
        finding = self._minimize(path, trace, wanted)
        self.interrupted |= finding.interrupted
        finding = replace(finding, interrupted=self.interrupted)  # That spares further replays.
        if finding.error is not None and self.job.plan.streams_failures:
            self._listener(Notice(f"{path} was not minimized: {finding.error}", is_warning=True))
            return replace(finding, error=None)
        return finding

    def _emit(self, event: HuntEvent) -> Generator[HuntEvent]:
        """Yield an event, and note if Ctrl-C arrives while it is being shown."""
        try:
            yield event
        except KeyboardInterrupt:
            self.interrupted = True
