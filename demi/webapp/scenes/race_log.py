"""Remember the races of a test session, so that each defect is confirmed and recorded only once."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import msgspec

from demi.core.invariant import Detail, Severity
from demi.history.report_rows import REQUEST
from demi.racing.checker import INVARIANT
from demi.store.baseline import Baseline
from demi.trace.codec import encode
from demi.trace.model import Trace
from demi.webapp.scenes.messages import Race, RaceOptions, SceneReport
from demi.webapp.scenes.spool import spool_race


class RaceLog:
    """The races that a session has reported."""

    def __init__(self, options: RaceOptions) -> None:
        self._spool = options.spool
        self._writes_baseline = options.writes_baseline
        self._baseline = Baseline.load(Path(options.root))
        self._races: list[Race] = []

    def add(
        self,
        report: SceneReport,
        detail: Detail,
        test: str,
        record: Callable[[], Trace | None],
        commands: Sequence[str],
    ) -> bool:
        """Add a suspected race to a report, unless it is there. Return False if it does not repeat.

        Args:
            report: The report of the current scene.
            detail: What the suspect has shown.
            test: The test of its scene.
            record: Repeats it on new workers, and returns its trace if it shows again.
            commands: The shell commands that send its requests.
        """
        race = Race(f"{INVARIANT}/{detail.key}", detail.severity, test, b"", detail.behaviour)
        if any(known.covers(race) for known in self._races):
            return True
        if not any(self._explains(known, race) for known in self._races):
            trace = record()
            if trace is None:
                if detail.severity in (Severity.FAILURE, Severity.POSSIBLE):
                    report.unconfirmed.add(race.fingerprint)
                return False
            assert trace.violation is not None
            race = msgspec.structs.replace(
                race,
                trace=encode(_without_requests(trace)),
                commands=[*commands],
                behaviour=trace.violation.detail.behaviour,
            )
        self._races.append(race)
        report.add(SceneReport(races=[race]))
        spool_race(self._spool, race)
        return True

    def fails(self, detail: Detail) -> bool:
        """Return whether a race fails the command, whatever its options."""
        race = Race(f"{INVARIANT}/{detail.key}", detail.severity, "", b"", detail.behaviour)
        is_known = self._writes_baseline or self._baseline.covers(race.identity)
        return detail.severity.fails() and not is_known

    def _explains(self, recorded: Race, race: Race) -> bool:
        """Return whether a race needs no trace of its own, because the report of another one will list it."""
        # A new race must not be listed below a known one, whose report is not shown.
        is_known = self._baseline.covers
        return (
            bool(recorded.trace)
            and recorded.fingerprint == race.fingerprint
            and recorded.has_damage_of(race)
            and is_known(recorded.identity) == is_known(race.identity)
        )


def _without_requests(trace: Trace) -> Trace:
    """Return a trace without the commands in its report, since a test's requests may hold anything."""
    violation = trace.violation
    assert trace.footer is not None and violation is not None
    rows = tuple(row for row in violation.detail.rows if row[0] != REQUEST)
    violation = replace(violation, detail=replace(violation.detail, rows=rows))
    return replace(trace, footer=replace(trace.footer, violation=violation))
