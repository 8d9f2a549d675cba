"""Process one violating run: save it, minimize it, store it, and collect what explains it."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from demi.core.branching import estimate_cold_seconds
from demi.core.clusters.run_code import FindingCode, RunCode
from demi.core.errors import DemiError, DivergenceError, TraceError
from demi.core.identity import identify
from demi.core.invariant import CRASH
from demi.core.locations import RAISED
from demi.core.target import EPISODES
from demi.engine.clusters.triage import Triage, find_explanation, separate_from_known
from demi.engine.drivers import driver_for, is_cluster
from demi.engine.events import (
    CopiesFollowed,
    FindingMatch,
    Listener,
    MinimizedViolation,
    Notice,
    StoryConfirmed,
    ignore_event,
)
from demi.engine.hunt_store import HuntStore
from demi.engine.loading.loader import LoadedTarget
from demi.engine.loading.project import Project
from demi.engine.loading.settings import Settings
from demi.engine.prepare import PreparedHunt, worker_count
from demi.engine.time_limit import OutOfTime, is_overdue, seconds_left
from demi.faults.clusters.points import find_point
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import ends_process
from demi.fuzzer.unconfirmed import is_unconfirmed
from demi.scheduler.execute import Subject, record, with_config
from demi.scheduler.run_code import watch_trace
from demi.trace.clusters.copies import copies_of
from demi.trace.clusters.failure_name import handlers_of, with_handlers
from demi.trace.clusters.sequence import sequence_of
from demi.trace.codec import digest, load, save, sibling_path
from demi.trace.locations import locations_in

if TYPE_CHECKING:
    from demi.trace.model import Trace

FREE_TIMERS = "free"
"""The timer policy under which any timer may fire before any message arrives."""


def trace_path(settings: Settings, name: str) -> Path:
    """Return the path of a trace in the output directory. Unsafe characters become `_`."""
    # Under an ASCII locale, a file name cannot have accents.
    encoding = sys.getfilesystemencoding()
    name = name.encode(encoding, "replace").decode(encoding)
    return Path(settings.out) / (re.sub(r"[^\w.-]", "_", name) + ".jsonl")


def violation_path(settings: Settings, trace: Trace) -> Path:
    """Return the path of a violating trace, which has the names of its target and its invariant."""
    assert trace.violation is not None
    name = f"{trace.header.target}-{trace.violation.invariant}-{digest(trace)[:8]}"
    if is_unconfirmed(trace):
        name += "-unconfirmed"
    return trace_path(settings, name)


def save_violation(settings: Settings, trace: Trace) -> Path:
    """Write a violating trace into the output directory, and return its path."""
    from demi.render.cause import with_deciding_step

    path = violation_path(settings, trace)
    save(with_deciding_step(trace), path)
    return path


def save_and_enter(prepared: PreparedHunt, store: HuntStore, trace: Trace) -> Path:
    """Write a violating trace, and enter it as a finding before anything else is done with it."""
    path = save_violation(prepared.settings, trace)
    if not driver_for(prepared.loaded.target).minimizes_findings:
        store.enter(trace)
    return path


class EnteredViolation(NamedTuple):
    """A violation that is saved and is a provisional finding, and so outlasts its command."""

    prepared: PreparedHunt
    store: HuntStore
    path: Path
    trace: Trace

    def process(self, settings: Settings, listener: Listener) -> MinimizedViolation:
        """Minimize it if the settings ask for that, within their budget, and store the result."""
        prepared = replace(self.prepared, settings=settings)
        minimize = settings.minimize and not driver_for(prepared.loaded.target).minimizes_findings
        finding = process_violation(prepared, self.store, listener, self.path, self.trace, minimize)
        try:
            note_ran_code(prepared, self.store, finding)
        except KeyboardInterrupt:
            return replace(finding, interrupted=True)
        return finding


def enter_violation(
    project: Project,
    loaded: LoadedTarget,
    subject: Subject,
    settings: Settings,
    trace: Trace,
    command: str,
    listener: Listener = ignore_event,
) -> EnteredViolation:
    """Save a violation that was not found by `run_hunt`.

    Args:
        project: The project whose store receives the finding.
        loaded: The target, with the name under which later commands will load it.
        subject: The target's world, in which the minimizer replays.
        settings: Says where to save.
        trace: The violating run.
        command: The name of the command that found it, such as "explore".
        listener: Receives the notices of the store.
    """
    plan = FuzzPlan(loaded.target.profile(subject.config), trace.header.strategy)
    prepared = PreparedHunt(project, loaded, settings, subject, plan)
    store = HuntStore(prepared, command, listener)
    return EnteredViolation(prepared, store, save_and_enter(prepared, store, trace), trace)


def process_violation(
    prepared: PreparedHunt,
    store: HuntStore,
    listener: Listener,
    path: Path,
    trace: Trace,
    minimize: bool,
    triage: Triage | None = None,
) -> MinimizedViolation:
    """Minimize a saved trace if asked to, match it with the stored findings, and explain it.

    An error of the minimizer is returned in the result, so that the original is still reported.
    """
    finding = MinimizedViolation(path, trace, path, trace)
    already_minimal = driver_for(prepared.loaded.target).minimizes_findings
    is_deadly = ends_process(trace.violation)  # replaying it would end this process, too
    in_memory = prepared.mode.in_memory
    violation = finding.violation
    seed = trace.header.seed
    seconds = prepared.settings.max_time
    if minimize and seconds_left() < inf:
        seconds = min(seconds or inf, seconds_left())
        # The minimizer begins with a replay.
        if not (minimize := seconds > estimate_cold_seconds(prepared.subject.world)):
            listener(Notice(f"--max-time is used up, so {path} is left to demi minimize"))
    other_bugs: Sequence[RunCode] = ()
    may_be_known = False
    if triage is not None and not is_deadly:
        # All trials of fault points have one seed.
        if not find_point(trace.entries) and (recorded := store.find_recorded(seed)):
            return _as_recorded(finding, recorded)
        may_be_known = bool(triage.list_known(violation))
    if triage is not None and may_be_known and minimize:
        began = time.monotonic()
        finding, other_bugs = _compare_with_known(prepared, store, triage, finding)
        if finding.match is not None:
            return finding
        left = triage.minimizing_seconds - (time.monotonic() - began)
        seconds = min(seconds, left)
        minimize = left > 0 and not finding.interrupted
    if minimize and not is_deadly and (prepared.subject.world.capabilities.exact or not in_memory):
        is_new = not (may_be_known or store.ledger.is_known(identify(violation)))
        own_listener = listener if is_new else _without_story(listener)
        finding = _minimize(prepared, own_listener, finding, seconds, other_bugs)
        kept = _keep_own_handlers(prepared.subject, finding) if may_be_known else None
        finding = kept or finding
        may_be_known = may_be_known and kept is None
        report = finding.report
        is_final = report is not None and (report.is_reduced or not finding.interrupted)
    else:
        is_final = minimize or already_minimal
    # A seed is stored in order to be retried first, which is pointless if its run cannot fail.
    retry = not already_minimal and finding.violation.severity.fails()
    is_minimal = is_final and not finding.interrupted and _has_minimal_faults(finding)
    code = original_code = None
    if is_minimal and trace.header.strategy == EPISODES and not in_memory and seconds_left() > 0:
        finding, code, original_code = _compare_lines(prepared.subject, store, finding)
    if may_be_known and not is_minimal and finding.violation.severity.fails():
        return replace(finding, match=store.leave_provisional(seed), is_unsorted=True)
    match = store.record(finding.trace, seed if retry else None, is_final, code)
    identity = identify(finding.violation)
    store.ledger.enter(identity)
    finding = replace(finding, match=match, is_known=store.ledger.is_known(identity))
    _keep_original(store, finding)
    finding = _store_original_apart(store, finding, original_code)
    if in_memory or is_deadly or finding.error is not None or finding.interrupted or is_overdue():
        return finding
    try:
        return replace(
            finding,
            timer_assumption=_timer_assumption(prepared.subject, finding.trace),
            stack=_crash_stack(prepared.subject, finding.trace),
            confirmation=_confirm_with_real_services(prepared.subject, finding),
        )
    except KeyboardInterrupt:
        return replace(finding, interrupted=True)


def _compare_with_known(
    prepared: PreparedHunt, store: HuntStore, triage: Triage, finding: MinimizedViolation
) -> tuple[MinimizedViolation, Sequence[RunCode]]:
    """Count a run for the known finding that explains its lines, which becomes its `match`.

    Otherwise return the run to minimize, with the known bugs that it lacks and must not turn into.
    """
    trace = finding.original
    violation = finding.violation
    known = triage.list_known_code(violation)
    codes = [one.code for one in known]
    try:
        with with_config(prepared.subject, trace.header.config) as subject:
            if triage.may_be_in_another_handler(subject, trace):
                return finding, ()
            lines = watch_trace(subject, trace) if known else None
            if lines is None:
                return finding, ()
            if explanation := find_explanation(known, lines):
                match = store.add_sighting(explanation, trace.header.seed, violation)
                finding = replace(finding, match=match)
                _keep_original(store, finding)
                return finding, ()
            seconds = triage.minimizing_seconds / 2
            separate = separate_from_known(subject, trace, lines, codes, seconds)
    except KeyboardInterrupt:
        return replace(finding, interrupted=True), ()
    if separate is None:
        return finding, ()
    if separate is not trace:
        path = save_violation(prepared.settings, separate)
        finding = MinimizedViolation(path, separate, path, separate)
    return finding, [own for code in codes for own in code.minimized]


def _keep_own_handlers(subject: Subject, finding: MinimizedViolation) -> MinimizedViolation | None:
    """Return the run as it was found, if minimizing has moved its fault into another handler of a worker.

    The minimized run would pass for the known finding of that handler, and the new bug would be lost.
    """
    original = finding.original
    path = finding.original_path
    if not (reduced := handlers_of(finding.trace)) or find_point(original.entries):
        return None
    from demi.fuzzer.clusters.points.handlers import find_handlers  # It needs Linux.

    try:
        with with_config(subject, original.header.config) as own:
            handlers = find_handlers(own, original)
    except KeyboardInterrupt:
        return None
    if not handlers or not handlers.isdisjoint(reduced):
        return None
    named = with_handlers(original, handlers)
    return MinimizedViolation(path, named, path, named)


def _without_story(listener: Listener) -> Listener:
    """Return the listener for a violation that may turn out to be known, and then gets no such report."""
    early = StoryConfirmed, CopiesFollowed
    return lambda event: None if isinstance(event, early) else listener(event)


def _has_minimal_faults(finding: MinimizedViolation) -> bool:
    if finding.report is None:
        return False
    sequence = sequence_of(finding.trace)
    is_tested = sequence is not None and all(row.evidence != "untested" for row in sequence.rows)
    return is_tested or not finding.report.exhausted


def watch_both(
    subject: Subject, original: Trace, minimized: Trace
) -> tuple[RunCode, RunCode] | None:
    """Return the lines of a cluster's run and of its minimized form, or None if they cannot be seen."""
    with with_config(subject, original.header.config) as own:
        after = watch_trace(own, minimized)
        before = after and watch_trace(own, original)
    return None if before is None or after is None else (before, after)


def _compare_lines(
    subject: Subject, store: HuntStore, finding: MinimizedViolation
) -> tuple[MinimizedViolation, FindingCode | None, FindingCode | None]:
    """Note whether minimizing may have changed the cause, and return the lines to store with the finding.

    If it may have, the last result has those of the original, which becomes a finding of its own.
    """
    from demi.engine.clusters.brief_faults import compare_brief_runs

    try:
        if (both := watch_both(subject, finding.original, finding.trace)) is None:
            return finding, None, None
        original, minimized = both
        code = FindingCode((minimized,), original.reaction)
        apart = None
        if not original.covers(minimized):  # Then its lines say nothing about this bug.
            finding = replace(finding, may_be_another_bug=True)
            code, apart = FindingCode((minimized,)), FindingCode((original,))
        known = store.list_findings(finding.violation)
        return finding, compare_brief_runs(subject, finding.trace, code, known), apart
    except KeyboardInterrupt:
        return replace(finding, interrupted=True), None, None


def _store_original_apart(
    store: HuntStore, finding: MinimizedViolation, code: FindingCode | None
) -> MinimizedViolation:
    """Make an original with its own lines a finding. That of a fault point is defined by its point."""
    if code is None or find_point(finding.original.entries):
        return finding
    match = store.record(finding.original, None, is_reduced=False, code=code)
    is_apart = match and finding.match and match.finding.id != finding.match.finding.id
    return replace(finding, original_match=match) if is_apart else finding


def _as_recorded(finding: MinimizedViolation, match: FindingMatch) -> MinimizedViolation:
    """Return a run as a resumed search had left it, without minimizing it once more."""
    if match.holds_trace:
        with suppress(TraceError):
            path, trace = match.finding.trace, load(match.finding.trace)
            return MinimizedViolation(path, trace, path, trace, match=match)
    return replace(finding, match=match)


def _keep_original(store: HuntStore, finding: MinimizedViolation) -> None:
    """Keep a cluster's run with its finding, unless it is that finding's own trace."""
    from demi.engine.searching.originals import is_worth_keeping
    from demi.store.originals import add_original

    match = finding.match
    original = finding.original
    if match is None or (match.holds_trace and finding.trace is original):
        return
    if is_worth_keeping(original, finding.trace):
        store.ledger.use_store(lambda _: add_original(match.finding, original))


def note_ran_code(prepared: PreparedHunt, store: HuntStore, finding: MinimizedViolation) -> None:
    """Give a cluster's run that is stored unminimized the lines which a recheck has to reach."""
    subject = prepared.subject
    trace = finding.original
    match = finding.match if finding.report is None else finding.original_match
    if match is None or not match.holds_trace or finding.interrupted or prepared.mode.in_memory:
        return
    if not (is_cluster(subject) and subject.world.capabilities.exact):
        return
    if find_point(trace.entries) or ends_process(trace.violation) or is_overdue():
        return
    from demi.engine.clusters.idle_code import with_ran_code  # It needs Linux.
    from demi.engine.searching.originals import store_trace

    with suppress(DemiError), with_config(subject, trace.header.config) as own:
        noted = with_ran_code(own, trace, is_minimal=False)
        if noted is not trace:
            store.ledger.use_store(lambda opened: store_trace(opened, match.finding, noted))


def _minimize(
    prepared: PreparedHunt,
    listener: Listener,
    finding: MinimizedViolation,
    seconds: float,
    other_bugs: Sequence[RunCode],
) -> MinimizedViolation:
    """Minimize a saved violation within the budget, and return it with the result or the error."""
    from demi.engine.searching.minimize import minimize_trace
    from demi.minimizer.model import Budget

    settings = prepared.settings
    in_memory = prepared.mode.in_memory
    budget = Budget(settings.max_replays, 0.0 if in_memory else seconds)
    destination = None if in_memory else sibling_path(finding.original_path, "min")
    # Each worker must start the system anew, which pays only for the long runs of a cluster.
    is_cluster = prepared.plan.strategy == EPISODES and not in_memory
    workers = worker_count(settings) if is_cluster else 1
    if any(copies.rule for copies in copies_of(finding.original)):
        listener(CopiesFollowed(finding.original))
    try:
        with with_config(prepared.subject, finding.original.header.config) as subject:
            done = minimize_trace(
                subject,
                finding.original,
                destination,
                budget,
                listener,
                workers=workers,
                records_others=not is_cluster,
                tests_all_steps=False,
                other_bugs=other_bugs,
            )
    except OutOfTime:
        return finding
    except DemiError as error:
        # A black box never promises to repeat a run, so the violation that it has shown stands.
        if (
            isinstance(error, DivergenceError)
            and prepared.subject.world.capabilities.how == "black box"
        ):
            listener(Notice(f"{error.what}, so it is not minimized", is_warning=True))
            return finding
        return replace(finding, error=error)
    except KeyboardInterrupt:
        return replace(finding, interrupted=True)
    return replace(
        finding,
        path=done.path,
        trace=done.report.trace,
        interrupted=done.report.interrupted,
        report=done.report,
        rate=done.rate,
    )


def _timer_assumption(subject: Subject, trace: Trace) -> str:
    """Describe the timer that fires earlier in a trace than the target's default policy allows."""
    target = subject.target
    config = dict(trace.header.config)
    default = target.defaults.get("timers", "")
    if trace.header.timers != FREE_TIMERS or config.get("timers", default) == default:
        return ""
    from demi.scheduler.early_timers import describe_timer_assumption

    if default:
        config["timers"] = default
    else:
        del config["timers"]
    with Subject(target, config) as usual, with_config(subject, trace.header.config) as recorded:
        if usual.world.capabilities.timers == FREE_TIMERS:
            return ""
        return describe_timer_assumption(recorded, trace, usual)


def _crash_stack(subject: Subject, trace: Trace) -> tuple[str, ...]:
    """Return the native stack of a process that has crashed, with the innermost function first."""
    violation = trace.violation
    if violation is None or violation.invariant != CRASH:
        return ()
    if not violation.detail.nodes or not len(trace):
        return ()
    last = locations_in(trace.entries[-1].extra)
    if sequence_of(trace) and any(location.kind == RAISED for location in last):
        return ()  # The cause shows it, without the frames of the runtime.
    from demi.interpose.processes.world import processes  # slow to import

    if processes(subject.world) is None:
        return ()
    from demi.debugger.native import last_stack

    try:
        with with_config(subject, trace.header.config) as recorded:
            return last_stack(recorded, trace, violation.detail.nodes[0])
    except DemiError:  # the finding holds without a stack
        return ()


def _confirm_with_real_services(subject: Subject, finding: MinimizedViolation) -> Notice | None:
    """If models replace some services, check whether the violation occurs with the real ones."""
    header = finding.trace.header
    config = subject.target.real(header.config)
    if config is None:
        return None
    from demi.scheduler.confirm import UNDECIDED, confirm

    with Subject(subject.target, dict(config)) as real:
        try:
            with with_config(subject, header.config) as modeled:
                result = confirm(modeled, finding.trace, real)
            if not result.choices:
                return Notice(result.text, result.verdict, data={"verdict": result.verdict})
            path = sibling_path(finding.original_path, "real")
            save(record(real, result.choices, header.seed, strategy="confirmed"), path)
        except DemiError as error:
            return Notice(f"the run with the real services failed: {error.what}", UNDECIDED)
    data = {"verdict": result.verdict, "saved": str(path)}
    return Notice(f"{result.text}: {path}", result.verdict, data=data)
