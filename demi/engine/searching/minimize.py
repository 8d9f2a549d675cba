"""Minimize a trace within a budget, and keep the best result in a file while doing so.

Each smaller trace is written as soon as it is known, so a killed process leaves the best one. A file
from an earlier minimization is replaced only by a smaller trace; until then, results go to
`NAME.partial.jsonl`. The oracle levels are assembled here because one of them calls the explorer,
which the minimizer may not import.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.atomic_write import remove
from demi.core.branching import keep_few_checkpoints, recall_runs
from demi.core.errors import DemiError, TraceError, UsageError, nearest
from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX
from demi.core.same_failure import is_same_violation
from demi.engine.drivers import is_cluster
from demi.engine.events import (
    FirstStory,
    Listener,
    MinimizeProgress,
    Notice,
    StoryConfirmed,
    ignore_event,
)
from demi.engine.loading.loader import LoadedTarget
from demi.engine.time_limit import limiting_time
from demi.fuzzer.clusters.wrong_reads import is_stale_read, with_name_of
from demi.trace.codec import load, save, sibling_path, stem

if TYPE_CHECKING:
    from demi.core.clusters.run_code import RunCode
    from demi.engine.clusters.calibration import Calibrator
    from demi.minimizer.driver import Report
    from demi.minimizer.model import Budget, OracleLevel, ShorterRun
    from demi.minimizer.oracles import Around, Rate
    from demi.minimizer.problem import Problem
    from demi.scheduler.execute import Subject
    from demi.scheduler.record import Taken
    from demi.trace.model import Trace

SETTINGS_SHARE = 0.25
"""The share of the time limit after which no further run with default settings begins."""

ORACLE_LEVELS = ("lenient", "unexpected", "search")


class ResultFile:
    """The file that receives the traces of one minimization."""

    def __init__(self, path: Path) -> None:
        """Prepare to write results to `path`, and load any trace that is already there as `previous`."""
        self.path = path
        self._partial = sibling_path(path, "partial")
        self._was_absent = not path.exists()
        self.previous = _load_previous(path)
        self._unannounced: tuple[Trace, Path] | None = None

    def save_improvement(self, trace: Trace) -> None:
        """Write the smallest trace so far."""
        beats_previous = self._has_same_origin(trace) and not self._previous_is_as_small(trace)
        self._unannounced = (
            trace,
            self.path if self._was_absent or beats_previous else self._partial,
        )
        save(*self._unannounced)

    def announce(self, listener: Listener, original: Trace) -> None:
        """Tell the user, once, where the smallest trace so far can be viewed, unless that is the original."""
        if self._unannounced is None:
            return
        (trace, path), self._unannounced = self._unannounced, None
        if trace.externals and (trace.externals, len(trace)) != (original.externals, len(original)):
            text = (
                f"the smaller run is saved as {path}; now examining the events between its faults,"
                " which Ctrl-C skips"
            )
            listener(Notice(text, "reduced", data={"saved": str(path), "inputs": trace.externals}))

    def finish(self, trace: Trace, is_complete: bool) -> Path:
        """Write the result and return its path. An incomplete one never replaces a smaller one."""
        keeps_previous = (
            not is_complete and self._has_same_origin(trace) and self._previous_is_as_small(trace)
        )
        path = self._partial if keeps_previous else self.path
        save(trace, path)
        if not keeps_previous:
            remove(self._partial)
        return path

    def _has_same_origin(self, trace: Trace) -> bool:
        """Return whether the file holds a trace of the same original and the same violation."""
        previous = self.previous
        if previous is None or previous.violation is None or trace.violation is None:
            return False
        same = is_same_violation(previous.violation, trace.violation)
        return same and previous.header.parent == trace.header.parent

    def _previous_is_as_small(self, trace: Trace) -> bool:
        """Return whether the trace already in the file is no larger than this one."""
        previous = self.previous
        if previous is None:
            return False
        return (previous.externals, len(previous)) <= (trace.externals, len(trace))


def _load_previous(path: Path) -> Trace | None:
    """Load the trace at `path`, or return None if it is missing or unreadable."""
    if path.is_dir():
        raise TraceError(
            "the output cannot be written, because this path is a directory",
            where=str(path),
            remedy="name a file with -o",
        )
    try:
        return load(path) if path.exists() else None
    except TraceError:  # some other file, which stays until there is a final result
        return None


def oracle_levels(name: str) -> Sequence[OracleLevel[Problem]]:
    """Return the more expensive tests that the minimizer tries when a candidate passes lenient replay, up
    to the one that `--oracle` names. Raise UsageError for an unknown name.
    """
    from demi.minimizer.oracles import SearchedAround, Unexpected

    if name not in ORACLE_LEVELS:
        remedy = nearest(name, list(ORACLE_LEVELS))
        raise UsageError(f"there is no oracle {name!r}", where="--oracle", remedy=remedy)
    levels: tuple[OracleLevel[Problem], ...] = (Unexpected(), SearchedAround(search_around))
    return levels[: ORACLE_LEVELS.index(name)]


def search_around(around: Around) -> tuple[Sequence[Taken] | None, int]:
    """Run source-DPOR after a prefix. Return the first violating run and the number of runs made."""
    from demi.dpor.bounds import Bounds
    from demi.dpor.explore import explore
    from demi.minimizer.model import is_rejection

    try:
        result = explore(
            around.subject,
            around.program,
            algorithm="source",
            prefix=around.prefix,
            bounds=Bounds(steps=around.steps),
            max_executions=around.executions,
            seed=around.seed,
            verify=False,
        )
    except Exception as error:  # a candidate that cannot be searched counts as passing
        if not isinstance(error, DemiError) and not is_rejection(error):
            raise
        return None, 0
    runs = [run for _, run in result.violations]
    spent = result.executions + result.blocked + result.cut + len(runs)
    return (runs[0] if runs else None), spent


@dataclass(frozen=True, slots=True)
class Minimization:
    """The result of `minimize_trace`."""

    report: Report
    path: Path
    """Where the result was written, or `Path()` if no file was requested."""
    rate: Rate | None
    """How often the result fails, if each candidate was run several times."""


@contextmanager
def _running_candidates(subject: Subject, trace: Trace, may_recall: bool) -> Iterator[None]:
    """Prepare the world for many runs that resemble a trace."""
    from demi.fuzzer.record import expect_replays

    expect_replays(subject.world, trace)
    keep_few_checkpoints(subject.world)
    try:
        recall_runs(subject.world, may_recall)
        yield
    finally:
        recall_runs(subject.world, False)


def minimize_trace(
    subject: Subject,
    trace: Trace,
    path: Path | None,
    budget: Budget,
    listener: Listener = ignore_event,
    *,
    repeats: int = 0,
    pipeline: str = "default",
    prove: int = 0,
    levels: Sequence[OracleLevel[Problem]] = (),
    workers: int = 1,
    records_others: bool = True,
    tests_all_steps: bool = True,
    other_bugs: Sequence[RunCode] = (),
) -> Minimization:
    """Minimize a trace within a budget, and write the result to `path` unless that is None.

    If the target is not deterministic, or `repeats` is given, each candidate is run several times
    and the majority decides. The other keyword arguments are those of `minimizer.driver.minimize`.
    """
    from demi.minimizer.driver import (
        TESTING_STEPS,
        VERIFYING,
        has_costly_replays,
        link_to_original,
        minimize,
    )
    from demi.minimizer.oracles import REPEATS, minimize_repeated
    from demi.render.cause import with_deciding_step

    file = ResultFile(path) if path else None
    rate = None
    original = trace
    began = time.monotonic()
    end = began + budget.seconds if budget.seconds else inf
    is_varied = bool(file and subject.target.vary) and subject.world.capabilities.exact
    # Under other settings, the same symptom might be that of one of the other bugs.
    if is_varied and not (repeats or other_bugs) and is_cluster(subject):
        with limiting_time(budget.seconds):
            trace = _with_default_settings(subject, original, budget, listener)
        budget = budget.without(time.monotonic() - began)
        if trace is not original:
            subject = subject.switch_to(trace.header.config)

    is_same_failure = _open_failure_check(subject, original)

    def link(result: Trace) -> Trace:
        """Name the given trace as the original, since the run with default settings is not saved."""
        result = with_name_of(original, result)
        return result if trace is original else link_to_original(result, original)

    def keep(result: Trace) -> None:
        if file is not None:
            file.save_improvement(link(result))

    def tell_first_story(story: Trace) -> None:
        assert file is not None
        listener(FirstStory(link(story), file.path))

    def tell_story(story: Report) -> None:
        listener(StoryConfirmed(link(story.trace)))
        if calibrator is not None and workers > 1:
            calibrator.begin_in_worker(story)

    with ExitStack() as resources:
        calibrator = _open_calibrator(subject, end, resources) if file else None
        candidates = resources.enter_context(ExitStack())
        candidates.enter_context(_running_candidates(subject, trace, may_recall=not repeats))
        # A library call, which has no file, must not send signals to its caller's process.
        limit = resources.enter_context(limiting_time(budget.seconds if file else 0.0))
        is_repeated = bool(repeats or (file and not subject.world.capabilities.exact))
        keeps_limit = has_costly_replays(subject.world) and not is_repeated

        def progress(stage: str, size: int, replays: int) -> None:
            """Report the minimizer's progress, and lift the limit for a quick verification."""
            if stage == TESTING_STEPS and file is not None:
                file.announce(listener, trace)
            if stage == VERIFYING and not keeps_limit:
                limit.cancel()
            if stage == VERIFYING:
                recall_runs(subject.world, False)
            listener(MinimizeProgress(stage, len(trace), size, replays))

        if is_repeated:
            report, rate = minimize_repeated(
                subject,
                trace,
                repeats or REPEATS,
                budget=budget,
                progress=progress,
                keep=keep,
                is_same_failure=is_same_failure,
            )
        else:
            report = minimize(
                subject,
                trace,
                budget=budget,
                progress=progress,
                pipeline=pipeline,
                prove=prove,
                keep=keep,
                levels=levels,
                workers=workers,
                records_others=records_others,
                tests_all_steps=tests_all_steps,
                other_bugs=other_bugs,
                is_same_failure=is_same_failure,
                on_story=tell_story if calibrator else None,
                on_first_story=tell_first_story if file else None,
            )
        candidates.close()
        if report.worker_error:
            text = f"the minimizer went on without its workers, after {report.worker_error}"
            listener(Notice(text, is_warning=True))
        if file is None:
            return Minimization(replace(report, trace=link(report.trace)), Path(), rate)
        if subject.world.capabilities.exact and not (report.interrupted or limit.has_interrupted):
            report = replace(report, trace=link(report.trace))
            report = _complete(subject, trace, report, calibrator, listener)
    if limit.has_interrupted and report.interrupted:  # by the timer, not by the user
        report = replace(report, interrupted=False, exhausted=True)
    report = replace(report, trace=link(with_deciding_step(report.trace)))
    return Minimization(report, _write_result(file, report, listener), rate)


def _open_failure_check(subject: Subject, original: Trace) -> Callable[[ShorterRun], bool] | None:
    """Return what a smaller run has to show beyond its violation, to keep the name of the original."""
    if not is_stale_read(original):
        return None
    from demi.engine.clusters.wrong_reads import is_only_stale

    seed = original.header.seed
    return lambda run: is_only_stale(subject, seed, [want.choice for want in run.plan])


def _open_calibrator(subject: Subject, end: float, resources: ExitStack) -> Calibrator | None:
    if not (is_cluster(subject) and subject.world.capabilities.exact):
        return None
    from demi.engine.clusters.calibration import Calibrator

    return resources.enter_context(Calibrator(subject, end))


def _write_result(file: ResultFile, report: Report, listener: Listener) -> Path:
    written = file.finish(report.trace, not (report.interrupted or report.exhausted))
    if written != file.path and file.previous is not None:
        text = (
            f"{file.path} already holds a trace of this run with"
            f" {plural(len(file.previous), 'event')}, and was not changed"
        )
        listener(Notice(text, "kept", data={"kept": str(file.path)}))
    return written


def _complete(
    subject: Subject,
    original: Trace,
    report: Report,
    calibrator: Calibrator | None,
    listener: Listener,
) -> Report:
    """Add a cluster's variations, and the lines of the steps. Ctrl-C gives up only what is still missing."""
    from demi.debugger.changes import with_changing_lines, with_step_lines

    progress = MinimizeProgress("variations", len(original), len(report.trace), report.replays)
    try:
        if calibrator is not None:
            if not report.is_reduced:  # A run that needs an order of messages has no lead to await.
                report = replace(report, is_reduced=True)
                listener(StoryConfirmed(report.trace))
            report = replace(report, trace=calibrator.finish(report, lambda: listener(progress)))
            report = _with_identity(subject, original, report)
        if report.interrupted:
            return report
        located = with_step_lines(subject, with_changing_lines(subject, report.trace))
    except KeyboardInterrupt:
        return replace(report, interrupted=True)
    return replace(report, trace=located)


def _with_default_settings(
    subject: Subject, trace: Trace, budget: Budget, listener: Listener
) -> Trace:
    """Return a failing run of a cluster that keeps only the varied settings that it needs."""
    from demi.engine.clusters.varied_settings import reset_varied_settings

    end = time.monotonic() + SETTINGS_SHARE * budget.seconds if budget.seconds else inf

    def keep_going() -> bool:
        listener(MinimizeProgress("settings", len(trace), len(trace), 0))
        return time.monotonic() < end

    return reset_varied_settings(subject, trace, keep_going)


def _with_identity(subject: Subject, original: Trace, report: Report) -> Report:
    """Add what tells a cluster's finding from others with its symptom, and an edit from a fix."""
    from demi.engine.clusters.idle_code import with_caller_lines
    from demi.faults.clusters.points import find_point
    from demi.fuzzer.clusters.points.handlers import find_handlers
    from demi.scheduler.execute import with_config
    from demi.trace.clusters.failure_name import handlers_of, with_handlers

    trace = report.trace
    try:
        with with_config(subject, trace.header.config) as own:
            if find_point(trace.entries):
                trace = with_caller_lines(own, with_handlers(trace, handlers_of(original)))
            else:
                trace = with_handlers(trace, find_handlers(own, trace))
    except KeyboardInterrupt:
        return replace(report, interrupted=True)
    return replace(report, trace=trace)


def save_other_violations(report: Report, path: Path) -> dict[str, Path]:
    """Write the other violations that the minimizer met beside `path`, and return their files."""
    written = {}
    for number, (fingerprint, trace) in enumerate(report.others.items(), 1):
        written[fingerprint] = sibling_path(path, f"other{number}")
        save(trace, written[fingerprint])
    return written


def write_regression_test(loaded: LoadedTarget, trace: Trace, folder: Path) -> str:
    """Return a pytest module in `folder` for a minimized trace."""
    from demi.export.regression import Import, regression_test

    # The trace of a test command needs its name spelled out, since a trace alone may start no command.
    is_implied = loaded.spec == trace.header.target and not loaded.spec.startswith(TESTS_PREFIX)
    project = os.path.relpath(Path.cwd(), folder.resolve())
    return regression_test(trace, Import("" if is_implied else loaded.spec, folder=project))


def minimized_path(path: Path) -> Path:
    """Return the output path for minimizing the trace at `path`: `a.jsonl` gives `a.min.jsonl`, which in
    turn gives `a.min2.jsonl`.
    """
    match = re.fullmatch(r"(.*)\.min(\d*)", stem(path))
    if match is None:
        return sibling_path(path, "min")
    return path.with_name(f"{match[1]}.min{int(match[2] or 1) + 1}.jsonl")
