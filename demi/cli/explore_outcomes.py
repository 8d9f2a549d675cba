"""`demi explore --scenario`: list the outcomes of a scenario's last concurrent operations."""

from __future__ import annotations

import time
from pathlib import Path

from demi.cli.explore_points import weigh_in_time
from demi.console.outcomes import OutcomeSummary, describe_progress, outcomes_message
from demi.console.session import CommandSession
from demi.console.violation import keep_and_show
from demi.core.atomic_write import remove
from demi.core.exercise import Exercise
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.outcome_exploration import OutcomeExploration, ScenarioOutcomes
from demi.engine.loading.loader import LoadedTarget
from demi.engine.loading.settings import Settings
from demi.engine.searching.findings import trace_path
from demi.engine.status import ProgressStats
from demi.engine.time_limit import is_overdue, limiting_time
from demi.engine.verdict import find_unexcused
from demi.operation_orders.tree import Node
from demi.scheduler.execute import Subject
from demi.trace.codec import digest, save
from demi.trace.model import Trace

SAVE_SECONDS = 10.0
"""The runs are saved so often, so that a killed command loses few."""


def explore_outcomes(
    session: CommandSession,
    loaded: LoadedTarget,
    subject: Subject,
    settings: Settings,
    exploration: OutcomeExploration,
    *,
    resume: Path | None,
    require_complete: bool,
    full_screen: bool,
) -> int:
    """Search, print the outcomes, the findings and the summary, and return the exit code."""
    name = loaded.target.name
    began = time.monotonic()
    rest = resume or trace_path(settings, f"{name}-{exploration.pattern}").with_suffix(".rest.json")
    exploration.fails = lambda outcome: outcome.ending.severity.fails(settings.strict)
    keeper = _Keeper(session, settings, exploration, rest)
    with limiting_time(settings.max_time):
        with exploration:
            keeper.search(f"explore {name}", full_screen)
        if (
            is_overdue()
        ):  # That also keeps the runs from passing, so no unrecorded failure is overlooked.
            exploration.end = SearchEnd.SECONDS
        has_rest = exploration.end is not SearchEnd.DONE and exploration.runs > 0
        if has_rest:
            exploration.save(rest)
        elif exploration.end is SearchEnd.DONE and (resume or keeper.has_saved):
            remove(rest)
        failures = [
            keep_and_show(session, loaded, subject, settings, trace, "explore")
            for trace in keeper.findings.values()
        ]
        record = Exercise(runs=exploration.count_orders(), is_systematic=True)
        if not (any(failures) or exploration.end is SearchEnd.INTERRUPTED):
            record = weigh_in_time(session, exploration.weigh_evidence)
            seen = filter(None, (trace.violation for trace in keeper.findings.values()))
            record.unexcused = find_unexcused(seen)
    report = OutcomeSummary(
        exploration,
        name,
        any(failures),
        rest if has_rest else None,
        time.monotonic() - began,
        require_complete,
        record,
    )
    session.writer.emit(report.message())
    return int(report.decision.exit_code)


class _Keeper:
    """Saves the traces and the runs. `findings` has the first trace of each violation."""

    def __init__(
        self,
        session: CommandSession,
        settings: Settings,
        exploration: OutcomeExploration,
        rest: Path,
    ) -> None:
        self._session = session
        self._settings = settings
        self._exploration = exploration
        self._rest = rest
        self.findings: dict[str, Trace] = {}
        self.has_saved = False
        self._saved_at = time.monotonic()

    def search(self, title: str, full_screen: bool) -> None:
        exploration = self._exploration
        messages = []
        try:
            with self._session.search_progress(title, full_screen) as line:

                def show_progress() -> None:
                    current = exploration.current
                    counts = {
                        "orders": current.search.orders,
                        "outcomes": len(current.search.outcomes),
                    }
                    line.publish(ProgressStats(line.elapsed, counts, {}, ("orders",)))
                    line.update(f"{title}  {describe_progress(current)}  {line.elapsed:.0f} s")
                    self._save_if_due()

                exploration.on_tick = show_progress
                for explored in exploration.explore():
                    paths = self._record(explored)
                    if explored.summary is not None:
                        messages.append(outcomes_message(explored, paths))
        finally:  # An error in one scenario must not lose the outcomes of the earlier ones.
            for message in messages:
                self._session.writer.emit(message)

    def _save_if_due(self) -> None:
        if self._exploration.runs and time.monotonic() > self._saved_at + SAVE_SECONDS:
            self._exploration.save(self._rest)
            self.has_saved, self._saved_at = True, time.monotonic()

    def _record(self, explored: ScenarioOutcomes) -> dict[Node, Path]:
        """Save a trace of each outcome, the violations first. Ctrl-C leaves the others without one."""
        paths: dict[Node, Path] = {}
        outcomes = [] if is_overdue() else explored.search.list_outcomes()
        try:
            for outcome in sorted(outcomes, key=lambda one: not one.ending.fingerprint):
                fingerprint = outcome.ending.fingerprint
                is_finding = bool(fingerprint) and fingerprint not in self.findings
                trace = self._exploration.record(explored, outcome, is_finding=is_finding)
                if is_finding:
                    self.findings[fingerprint] = trace
                name = f"{trace.header.target}-{explored.name}-{digest(trace)[:8]}"
                paths[outcome.simplest] = trace_path(self._settings, name)
                save(trace, paths[outcome.simplest])
        except KeyboardInterrupt:
            self._exploration.end = SearchEnd.INTERRUPTED
        return paths
