"""`demi explore` on a replicated target: try a fault at each disk operation and request."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path

from demi.console.messages import notice
from demi.console.points import (
    PointSummary,
    brief_message,
    cause_message,
    describe_cause,
    describe_progress,
    is_accepted,
)
from demi.console.session import CommandSession
from demi.console.violation import (
    MinimizeReporter,
    next_commands,
    raise_minimizer_error,
    write_finding,
)
from demi.console.writer import DetailWriter, Line
from demi.core.atomic_write import remove
from demi.core.errors import DivergenceError, EngineGone
from demi.core.exercise import CONTROL_RUN, STOPPED_BEFORE_CONTROL, Exercise
from demi.core.invariant import Violation, worst_first
from demi.core.phase import CONTROL
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.point_exploration import PointExploration, PointFinding
from demi.engine.clusters.points import Pool, record_unconfirmed_cause, start_workers
from demi.engine.events import MinimizedViolation
from demi.engine.explore import Procedure
from demi.engine.loading.loader import LoadedTarget
from demi.engine.loading.project import load_entry_point
from demi.engine.loading.settings import Settings
from demi.engine.searching.findings import EnteredViolation, enter_violation, save_violation
from demi.engine.status import ProgressStats
from demi.engine.time_limit import MIN_SECONDS, is_overdue, limiting_time, seconds_left
from demi.engine.verdict import find_unexcused
from demi.fuzzer.clusters.points.causes import Cause
from demi.scheduler.execute import Subject

SAVE_SECONDS = 1.0
"""The progress is saved at most so often, and with each finding."""
UNRECORDED = "the search was stopped before it was recorded, which --resume does"
_ONE_SERVER_FIRST = (
    "try one server alone first: its trials are faster, and no peer hides what it loses"
)


def explore_points(
    session: CommandSession,
    loaded: LoadedTarget,
    subject: Subject,
    settings: Settings,
    procedure: Procedure,
    options: Sequence[str],
    *,
    chosen: Collection[str],
    resume: Path | None,
    require_complete: bool,
    full_screen: bool,
) -> int | None:
    """Search, report the findings and the summary, and return the exit code.

    Return None if the target works, but has no fault points.
    """
    name = loaded.target.name
    began = time.monotonic()
    exploration = PointExploration(subject, chosen, settings.seed, procedure)
    if len(exploration.clients.servers) > 1 and not exploration.clients.workers:
        session.writer.note(notice("hint", _ONE_SERVER_FIRST))
    rest = resume or Path(settings.out) / f"{name}.rest.json"
    keeper = _Keeper(session, loaded, subject, settings, exploration, rest)
    with limiting_time(settings.max_time):
        keeper.search(procedure, full_screen)
        seconds = time.monotonic() - began
        is_interrupted = exploration.end is SearchEnd.INTERRUPTED
        if exploration.lacks_points and not (is_interrupted or exploration.has_idle_workers()):
            why = exploration.explain_nothing()
            session.writer.emit(notice("points", f"none, so orders are explored instead: {why}"))
            return None
        # Without the user's limit, all minimizations together get as long as the search had.
        total = max(seconds_left(), MIN_SECONDS) if settings.max_time else procedure.seconds
        share = total / max(1, len(exploration.findings))
        failures = keeper.report(
            replace(settings, max_time=share, minimize=settings.minimize and not is_interrupted)
        )
        record = Exercise()
        has_results = exploration.count_results() or exploration.is_finished
        if has_results and not (failures or is_interrupted):
            record = weigh_in_time(session, exploration.weigh_evidence)
            record = replace(record, unexcused=find_unexcused(keeper.unaccepted))
    is_unfinished = is_interrupted or keeper.has_unrecorded or not exploration.is_finished
    has_rest = exploration.count_trials() and is_unfinished
    if exploration.count_trials() and not has_rest:
        remove(rest)
    record.add(Exercise(unconfirmed=keeper.unconfirmed))
    report = PointSummary(
        exploration,
        name,
        (loaded.spec, *options),
        failures,
        rest if has_rest else None,
        seconds,
        require_complete,
        record,
    )
    session.writer.emit(report.message())
    return int(report.decision.exit_code)


def weigh_in_time(session: CommandSession, weigh: Callable[[], Exercise]) -> Exercise:
    """Return the evidence of an exploration with its control, or the lack of it if the time runs out."""
    try:
        if not is_overdue():
            with session.progress() as line:
                line.update(CONTROL)
                return weigh()
    except KeyboardInterrupt:
        if not is_overdue():
            raise
    return Exercise(runs=1, unchecked={CONTROL_RUN: STOPPED_BEFORE_CONTROL})


@dataclass
class _Keeper:
    """Saves each finding and the progress as they come, so that a killed command loses neither."""

    session: CommandSession
    loaded: LoadedTarget
    subject: Subject
    settings: Settings
    exploration: PointExploration
    rest: Path
    unaccepted: list[Violation] = field(default_factory=list)
    """The reported violations that are neither in the baseline nor marked as known."""
    unconfirmed: dict[str, str] = field(default_factory=dict)
    """For each failure that has not occurred again, the trial that has shown it."""
    _entered: list[tuple[Cause, EnteredViolation]] = field(default_factory=list)
    _errors: list[Exception] = field(default_factory=list)
    _recorded: int = 0

    def search(self, procedure: Procedure, full_screen: bool) -> None:
        def start_pool(subject: Subject) -> Pool:
            if not procedure.cluster:
                return start_workers(subject, procedure.workers)
            pool: Pool = load_entry_point("demi.engines", "explore")(
                procedure.cluster, self.loaded, subject, None
            )
            return pool

        try:
            with closing(self.exploration.run(start_pool)) as ticks:
                self._follow(ticks, full_screen)
        except KeyboardInterrupt:
            if is_overdue():
                self.exploration.end = SearchEnd.SECONDS
        except EngineGone as error:
            self._errors.append(error)
        self._save()
        try:
            with self.session.progress() as line:
                while self.has_unrecorded and not is_overdue():
                    finding = self.exploration.findings[self._recorded]
                    line.update(f"recording {finding.cause.violation.fingerprint}")
                    self._enter(finding)
        except KeyboardInterrupt:
            if not is_overdue():
                raise
        results = (one.cause.violation for one in self.exploration.findings[self._recorded :])
        for violation in *results, *self.exploration.list_unexamined():
            self.unconfirmed.setdefault(violation.fingerprint, UNRECORDED)

    @property
    def has_unrecorded(self) -> bool:
        return self._recorded < len(self.exploration.findings)

    def _follow(self, ticks: Iterator[None], full_screen: bool) -> None:
        exploration = self.exploration
        title = f"explore {self.loaded.target.name}"
        saved_results = 0
        saved_at = 0.0
        with self.session.search_progress(title, full_screen) as line:
            for _ in ticks:
                new = exploration.findings[self._recorded :]
                results = exploration.count_results()
                if new or (results > saved_results and line.elapsed > saved_at + SAVE_SECONDS):
                    self._save()
                    saved_results = results
                    saved_at = line.elapsed
                for finding in new:
                    line.update(f"recording {finding.cause.violation.fingerprint}")
                    self._enter(finding)
                    line.remark(Line("seen", describe_cause(finding.cause), "warn"))
                counts = {"trials": results}
                goals = {"trials": exploration.count_trials()}
                line.publish(ProgressStats(line.elapsed, counts, goals, ("trials",)))
                line.update(f"{title}  {describe_progress(exploration)}  {line.elapsed:.0f} s")

    def _save(self) -> None:
        if self.exploration.count_trials():
            self.exploration.save(self.rest)

    def _enter(self, finding: PointFinding) -> None:
        session = self.session
        settings = self.settings
        try:
            trace = self.exploration.record(finding, locate=not settings.minimize)
        except DivergenceError as error:  # The other findings are still reported.
            with self.exploration.open(finding.variant) as subject:
                trace = record_unconfirmed_cause(subject, finding.cause)
            path = str(save_violation(settings, trace))
            session.writer.emit(notice("saved", path, "warn", saved=path))
            text = f"it did not occur again ({error.where})"
            self.unconfirmed.setdefault(finding.cause.violation.fingerprint, text)
        else:
            listener = MinimizeReporter(session)
            entered = enter_violation(
                session.project, self.loaded, self.subject, settings, trace, "explore", listener
            )
            self._entered.append((finding.cause, entered))
        self._recorded += 1

    def report(self, settings: Settings) -> list[Cause]:
        """Print the worst finding in full, and a line for each other. Return those that fail the command."""
        session = self.session
        found = list[tuple[Cause, MinimizedViolation]]()
        # Which of several findings comes first is known only once all are matched with the stored ones.
        reporter = MinimizeReporter(session, prints_story=len(self._entered) == 1)
        for cause, entered in sorted(self._entered, key=lambda one: worst_first(one[0].violation)):
            is_stopped = is_overdue() or any(finding.interrupted for _, finding in found)
            with reporter:
                own = replace(settings, minimize=False) if is_stopped else settings
                found.append((cause, entered.process(own, reporter)))
        failures = []
        found.sort(key=lambda one: is_accepted(*one))
        for position, (cause, finding) in enumerate(found):
            is_failure = finding.violation.severity.fails(settings.strict)
            fails = is_failure and not is_accepted(cause, finding)
            if not is_accepted(cause, finding):
                self.unaccepted.append(finding.violation)
            commands = next_commands(self.loaded, self.subject, finding)
            writer = DetailWriter(session.writer) if position else session.writer
            if position:
                session.writer.emit(brief_message(cause, finding))
            write_finding(
                writer, self.subject, finding, commands, fails=fails, printed=reporter.printed
            )
            writer.emit(cause_message(cause, commands))
            failures += [cause] if fails else []
        for _, finding in found:
            raise_minimizer_error(session, self.loaded, finding)
        if self._errors:
            raise self._errors[0]
        return failures
