"""Print the events of a search as they arrive. `hunt_summary.py` has the last message."""

from __future__ import annotations

import time
from contextlib import ExitStack
from dataclasses import replace
from math import inf
from textwrap import shorten
from typing import TYPE_CHECKING

from demi.console.activity import first_run_lines, gap_line
from demi.console.hunt_summary import describe_strategy
from demi.console.messages import (
    advisory_without_trace,
    command,
    notice,
    refused_runs_message,
    search_started_message,
)
from demi.console.progress import COSTLY_RUN_SECONDS, FIRST_SECONDS, ProgressLine, describe_search
from demi.console.session import CommandSession
from demi.console.violation import (
    MinimizeReporter,
    finding_message,
    next_commands,
    raise_minimizer_error,
    write_advisory,
    write_caution,
    write_finding,
)
from demi.console.writer import Line, Message
from demi.core.errors import ContractError, DivergenceError, TargetError
from demi.core.formatting import clock, count, plural
from demi.core.invariant import describe_briefly
from demi.core.phase import current_costs, take_urgent_notices
from demi.engine.drivers import driver_for
from demi.engine.events import (
    AdvisoryReported,
    ConfirmProgress,
    FindingNotSaved,
    FindingReported,
    HuntEvent,
    HuntStarted,
    KnownFindingSkipped,
    OldFailuresRetried,
    SearchStarted,
    SearchStopped,
    ViolationSeen,
)
from demi.engine.loading.settings import UNLIMITED
from demi.engine.prepare import PreparedHunt, worker_count
from demi.engine.status import CONFIRMING, ProgressStats
from demi.fuzzer.results import FoundRun, HuntProgress

if TYPE_CHECKING:
    from demi.engine.prepare import HuntJob
    from demi.fuzzer.plan import FuzzPlan

TABLE_RUNS = 20
"""About so many runs settle the table of a workload, since the longest fill comes after run 15. It is a
guess, and is used only to estimate when a search ends."""
MAX_DETAIL_WIDTH = 240
MAX_ERROR_KINDS_SHOWN = 3
"""Of the kinds of errors in which runs ended; the first few are enough to start fixing."""


class HuntReporter:
    """A listener for `run_hunt` that prints each event. Use it as a context manager."""

    def __init__(
        self, session: CommandSession, prepared: PreparedHunt, full_screen: bool = False
    ) -> None:
        """Report the search `prepared` through `session`. With `full_screen`, request a full-screen
        progress display instead of one line.
        """
        take_urgent_notices()  # An earlier command of this process may have left one.
        self._session = session
        self._prepared = prepared
        self._full_screen = full_screen
        self._uses_seed = driver_for(prepared.loaded.target).seeds_select_runs
        self._minimizing = MinimizeReporter(session)
        self._display = ExitStack()
        self._progress = ProgressLine(quiet=True)
        self._search_line: ProgressLine | None = None
        self._job: HuntJob | None = None
        self._printed: dict[str, Line] = {}
        self._earlier_runs = 0
        self._shown_errors: set[tuple[str, str]] = set()
        self._began = time.monotonic()
        self._announced: set[str] = set()
        self._has_shown_first_run = False
        self._has_shown_cost = False
        self._shown_gaps: set[str] = set()
        self._confirming: ProgressLine | None = None
        self._is_showing_search = False
        self._search_began = self._began
        self._last_end = (0, self._began)  # the number of runs, and since when it is that

    def __enter__(self) -> HuntReporter:
        return self

    def __exit__(self, *error: object) -> None:
        """Close the minimization report and the progress display."""
        self._close_confirmation()
        self._minimizing.close()
        self._display.close()

    def __call__(self, event: HuntEvent) -> None:
        """Print one event of the search, or update the progress display for it."""
        self._close_other_displays(event)
        self._minimizing(event)  # which also prints notices
        session = self._session
        loaded = self._prepared.loaded
        subject = self._prepared.subject
        printed = self._minimizing.printed
        match event:
            case HuntStarted():
                self._show_start(event.prepared)
            case SearchStarted():
                self._earlier_runs = event.earlier_runs
                self._search_began = time.monotonic()
                self._open_progress(event.job)
            case HuntProgress():
                self._show_progress(event)
            case OldFailuresRetried():
                session.writer.note(retried_message(event))
            case SearchStopped():
                self._show_stop(event)
            case ViolationSeen():
                session.report_phase(CONFIRMING, event.found.number + 1)
                self._announce(event.found)
            case ConfirmProgress():
                self._show_confirmation(event)
            case FindingNotSaved():
                self._show_unsaved(event)
            case FindingReported():
                commands = next_commands(loaded, subject, event.finding)
                write_finding(session.writer, subject, event.finding, commands, printed=printed)
                raise_minimizer_error(session, loaded, event.finding)
            case AdvisoryReported():
                write_advisory(
                    session.writer, loaded, subject, event.advisory, event.finding, printed
                )
            case KnownFindingSkipped():
                self._show_known(event)

    def _close_other_displays(self, event: HuntEvent) -> None:
        if not isinstance(event, ConfirmProgress):
            self._close_confirmation()
        if self._is_showing_search and not isinstance(event, HuntProgress):
            self._close_progress()  # A violation is dealt with while the search goes on.

    def _show_known(self, event: KnownFindingSkipped) -> None:
        self._session.writer.detail(finding_message(event.match))
        write_caution(self._session.writer, event.finding)

    def _show_start(self, prepared: PreparedHunt) -> None:
        """Announce the search with its target, strategy and seed."""
        target = prepared.loaded.target
        settings = prepared.settings
        self._session.writer.note(
            search_started_message(
                target.name,
                target.version(prepared.config),
                describe_strategy(prepared.plan),
                prepared.plan.seed,
                settings.runs,
                worker_count(settings),
                prepared.bug,
                settings.on,
                self._uses_seed,
                prepared.ends_by_itself,
            )
        )

    def _open_progress(self, job: HuntJob) -> None:
        """Open the progress display for a search."""
        self._display.close()
        cluster = self._prepared.settings.on if job.cluster else ""
        title = search_title(
            self._prepared.loaded.target.name, job.plan, job.workers, cluster, self._uses_seed
        )
        display = self._session.search_progress(title, self._full_screen)
        self._progress = self._display.enter_context(display)
        self._job = job
        # Each violation closes the display, so frequent ones would put off its first text for ever.
        if self._search_line is not None:
            self._progress.take_over(self._search_line)
        self._search_line = self._progress
        self._is_showing_search = True

    def _close_progress(self) -> None:
        self._display.close()
        self._progress = self._session.progress()  # for remarks, now that the live line has gone
        self._is_showing_search = False

    def _show_progress(self, progress: HuntProgress) -> None:
        """Update the progress line and the dashboard with the search's latest counts."""
        job = self._job
        assert job is not None  # `SearchStarted` comes first
        if not self._is_showing_search:
            self._open_progress(job)
        line = self._progress
        self._session.show_notices([*progress.start_notices, *take_urgent_notices()])
        stats = progress_stats(
            progress, job, time.monotonic() - self._search_began, self._earlier_runs
        )
        line.publish(stats)
        seed = job.plan.seed if self._uses_seed else None
        name = self._prepared.loaded.target.name
        if progress.first_run is not None and not self._has_shown_first_run and self._is_slow():
            self._has_shown_first_run = True
            for row in first_run_lines(progress.first_run) if not progress.found else ():
                self._remark(row)
                self._shown_gaps.add(row.text)
        self._show_cost(job, progress)
        self._show_setup_gaps(progress)
        for found in progress.found:
            if found.trace is None:
                self._announce(found)
        for run in progress.seen:
            self._announce_early(run.found)
        costs = self._describe_costly_run(stats.counts["runs"])
        line.update(describe_search(name, seed, stats, progress.phase, costs))

    def _show_cost(self, job: HuntJob, progress: HuntProgress) -> None:
        """Say once what a run of real servers costs, if the search goes on after it."""
        has_ended = bool(progress.found) or progress.runs >= job.runs
        if self._has_shown_cost or has_ended or not progress.first_run_seconds:
            return
        self._has_shown_cost = True
        if self._prepared.has_real_servers:
            elapsed = time.monotonic() - self._search_began
            self._remark(cost_line(job, progress, elapsed))

    def _show_setup_gaps(self, progress: HuntProgress) -> None:
        """Print each mistake in the setup when it first occurs."""
        lines = [gap_line(gap) for gap in progress.setup_gaps[:MAX_ERROR_KINDS_SHOWN]]
        if progress.unready:
            lines.append(Line("so far", f"in a first attempt, {progress.unready}", "warn"))
        for line in lines:
            if line.text not in self._shown_gaps and self._is_slow():
                self._shown_gaps.add(line.text)
                self._remark(line)

    def _describe_costly_run(self, runs: int) -> str:
        """Return what the current run has cost, if none has ended for a while, and otherwise ""."""
        now = time.monotonic()
        if runs != self._last_end[0]:
            self._last_end = (runs, now)
        return current_costs() if now - self._last_end[1] > COSTLY_RUN_SECONDS else ""

    def _is_slow(self) -> bool:
        """Return whether the user may have to wait for the result, so that early news is worth a line."""
        is_expensive = self._prepared.subject.world.capabilities.how != "in process"
        return is_expensive or time.monotonic() - self._began >= FIRST_SECONDS

    def _remark(self, line: Line) -> None:
        """Print a line beside the progress, on standard error."""
        self._progress.remark(replace(line, text=self._session.writer.masker.text(line.text)))

    def _announce(self, found: FoundRun) -> None:
        """Name a violation as soon as a run has shown it, since confirming it may take minutes."""
        fingerprint = found.violation.fingerprint
        self._announce_early(found)
        if fingerprint in self._announced:
            return
        self._announced.add(fingerprint)
        # The objects of `--json` must not depend on the speed of the machine.
        self._session.writer.detail(replace(unconfirmed_message(found), lines=()))

    def _announce_early(self, found: FoundRun) -> None:
        """Print the line for people, which may come while the run is still being followed."""
        fingerprint = found.violation.fingerprint
        # One that came in the first moments gets its line once the search has turned out to be slow.
        if fingerprint in self._printed or not self._is_slow():
            return
        line = unconfirmed_message(found).lines[0]
        # Following a wrong read gives it a finer fingerprint, but may add nothing to its description.
        if line not in self._printed.values():
            self._remark(line)
        self._printed[fingerprint] = line

    def _show_confirmation(self, event: ConfirmProgress) -> None:
        """Show how far the replay from a cold start has come."""
        if self._confirming is None:
            self._confirming = self._session.progress().__enter__()
        line = self._confirming
        position = f"event {count(event.step)} of {count(event.steps)}"
        line.update(f"confirm   repeating the failing run  {position}  {line.elapsed:.0f} s")

    def _close_confirmation(self) -> None:
        """Remove the progress line of a confirmation, if there is one."""
        if self._confirming is not None:
            self._confirming.__exit__()
            self._confirming = None

    def _show_stop(self, event: SearchStopped) -> None:
        """Close the progress display, and print the search's notices and new kinds of errors."""
        session = self._session
        result = event.result
        session.show_notices(result.notices)
        for group in result.refused[:MAX_ERROR_KINDS_SHOWN]:
            key = group.error.kind, group.error.where
            if key not in self._shown_errors:  # a search can stop and continue several times
                self._shown_errors.add(key)
                session.writer.fail(
                    refused_runs_message(group, result.runs, event.job.plan.seed + group.number)
                )
        hidden = len(result.refused) - MAX_ERROR_KINDS_SHOWN
        if hidden > 0:
            session.show_notices([f"runs ended in {plural(hidden, 'more kind')} of errors"])

    def _show_unsaved(self, event: FindingNotSaved) -> None:
        """Report a violation that could not be saved or did not recur, and set the follow-up commands
        that the final error message suggests.
        """
        session = self._session
        found = event.found
        spec = self._prepared.loaded.spec
        is_reproducible = not isinstance(event.error, DivergenceError)
        if is_reproducible:
            text = f"{found.violation.fingerprint} with seed {found.seed}, but cannot save it"
            session.writer.note(notice("found", text, "bad", seed=found.seed))
            report = advisory_without_trace(found.violation, found.seed, session.writer.masker)
            session.writer.emit(replace(report, type="unsaved"))
        if session.next_on_error:
            return
        same_run = ["fuzz", spec, *self._prepared.options, "--strategy", event.job.plan.strategy]
        same_run += ["--seed", str(found.seed), "-n", "1"]
        # Another folder does not help if the target has failed when its run was repeated.
        if is_reproducible and not isinstance(event.error, TargetError | ContractError):
            session.next_on_error = (command(*same_run, "--out", "ANOTHER/DIRECTORY"),)
        else:
            check = command("check", spec, *session.setting_options, "--seed", found.seed)
            session.next_on_error = (check, command(*same_run, "-j", 1))


def unconfirmed_message(found: FoundRun) -> Message:
    """Announce a violation that one run has shown, and that has not been repeated yet."""
    violation = found.violation
    detail = shorten(describe_briefly(violation), MAX_DETAIL_WIDTH, placeholder=" …")
    text = f"with seed {found.seed}, unconfirmed: {detail}"
    return notice("seen", text, "warn", seed=found.seed, unconfirmed=violation.fingerprint)


def retried_message(event: OldFailuresRetried) -> Message:
    """Say whether one of the failures of earlier searches has occurred again."""
    seeds = event.seed_count
    traces = event.trace_count
    seed = event.failing_seed
    if seed is None:
        text = f"retried {plural(seeds + traces, 'run')} that failed before: no violation now"
        return notice("first", text, seeds=seeds, runs=traces)
    if event.was_trace:
        return notice("first", "a minimized run of an earlier search fails again", seed=seed)
    return notice("first", f"seed {seed}, which failed before, fails again", seed=seed)


def search_title(
    target: str, plan: FuzzPlan, workers: int, cluster: str, uses_seed: bool = True
) -> str:
    """Return the heading of a running search, for the full screen and the dashboard."""
    where = f"cluster {cluster}" if cluster else plural(workers, "worker")
    seed = f"  seed {plan.seed}" if uses_seed else ""
    return f"fuzz {target}{seed}  {where}"


def estimate_seconds_left(job: HuntJob, runs: int, rate: float, elapsed: float) -> float:
    """Return for how long a search goes on that makes `rate` runs in a second, or inf if that is unknown."""
    limits = [max(0.0, job.seconds - elapsed)] if job.seconds else []
    if rate and job.runs < UNLIMITED:
        limits.append((job.runs - runs) / rate)
    if rate and job.earliest_end < inf:
        has_table = job.plan.profile.steady_clients is not None
        for_table = (TABLE_RUNS - runs) / rate if has_table else 0.0
        limits.append(max(0.0, job.earliest_end - time.monotonic(), for_table))
    return min(limits, default=inf)


def cost_line(job: HuntJob, progress: HuntProgress, elapsed: float) -> Line:
    """Say what the first run has cost, and about when the search ends at that cost."""
    seconds = progress.first_run_seconds
    text = (
        f"a run takes about {seconds:.1f} s"
        if seconds < 60
        else f"a run takes about {clock(seconds)}"
    )
    # How many workers other machines have may change, so one is assumed.
    workers = 1 if job.cluster else job.workers
    left = estimate_seconds_left(job, progress.runs, workers / seconds, elapsed)
    if left < inf:
        text += f", so the search ends in about {clock(left)}"
        text += "" if job.plan.each else " unless a run fails"
    return Line("cost", text)


def progress_stats(
    progress: HuntProgress, job: HuntJob, elapsed: float, earlier_runs: int = 0
) -> ProgressStats:
    """Return the figures of a running search, with an estimate of the time that is left."""
    rate = (progress.runs - earlier_runs) / elapsed if elapsed > 0 else 0.0
    left = estimate_seconds_left(job, progress.runs, rate, elapsed)
    return ProgressStats(
        elapsed,
        {
            "runs": progress.runs,
            "steps": progress.steps,
            "classes": progress.classes,
            "states": progress.states,
        },
        {"runs": job.runs} if job.runs < UNLIMITED else {},
        ("states", "classes") if progress.classes < progress.runs else ("states",),
        (
            (
                '"classes" counts runs that are not equivalent to each other, and "states" the different'
                " states of single nodes"
            ),
        ),
        tuple(
            f"{found.violation.fingerprint}  run {found.number}, seed {found.seed}, step "
            f"{found.violation.step + 1}: {found.violation.detail.text}"
            for found in progress.found
        ),
        left if left < inf else -1.0,
        earlier_runs,
        progress.phase,
    )
