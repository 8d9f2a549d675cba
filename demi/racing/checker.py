"""Turn a concurrent run of any backend into findings."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from demi.core.invariant import Behaviour, Detail, Severity
from demi.history.report_rows import ALSO, Row
from demi.history.serial import OTHERS, TABLE, Order, Scenario, SerialRun, ServiceRun
from demi.racing.accepted import AcceptedList, places_in
from demi.racing.anomaly import Anomaly, Grade
from demi.racing.cause import DATABASE_LOCKED, Cause, find_causes
from demi.racing.excuses import EXCUSES, EXCUSES_IN_TESTS
from demi.racing.grading import GradedChecker
from demi.racing.report import describe_cause, describe_generated_requests

INVARIANT = "Serial"
RESPONSE_CONDITION = "clients rely on that response"


@dataclass(frozen=True, slots=True)
class Finding:
    """One defect that a concurrent run of a scenario shows."""

    scenario: Scenario
    detail: Detail
    tables: Sequence[str] = ()
    """The tables on which the requests race, if the backend sees their statements."""
    wrong_tables: frozenset[str] = frozenset()
    """Those of them whose rows differ. Without statements, all tables whose rows differ."""

    @property
    def headline(self) -> str:
        """The grade and the place."""
        return self.detail.group or self.detail.key

    @property
    def columns(self) -> frozenset[str]:
        """The tables and columns that differ."""
        return columns_of(self.detail.behaviour)


def columns_of(behaviour: Behaviour | None) -> frozenset[str]:
    """Return the places of a race that are stored data. Unlike responses, all operations share them."""
    places = behaviour.places if behaviour else ()
    return frozenset(place for place in places if place.startswith(TABLE))


@dataclass(frozen=True, slots=True)
class CapturedRequests:
    """How the findings in a project's tests differ from those for generated requests.

    Their fingerprint names the racing line, since a test's race is the same under all operations.
    They are also graded with `counts_refusals` and `EXCUSES_IN_TESTS`.
    """

    names: tuple[str, ...]
    """The nodes of the requests."""
    remarks: Callable[[Cause], Iterable[Row]]
    """Returns the last rows of a report."""
    client: str = ""
    """The kind of client that sends the second request, if it is not the first one's."""
    asks_row_locks: Callable[[], bool] = bool
    """Returns whether, in the latest run, each request asked for a row lock before it wrote."""


class RaceChecker:
    """Checks that each concurrent run of an application ends as some sequential order does.

    Args:
        run: Makes sequential runs; None if `recorded` contains them.
        accepted: The project's accepted anomalies.
        recorded: What `evidence` returned for an earlier checker.
        seeded: Whether the backend gives each request the same random stream in every run.
        captured: Given if the requests come from tests.
    """

    def __init__(
        self,
        run: SerialRun | None,
        accepted: AcceptedList,
        recorded: Mapping[str, object] | None = None,
        *,
        seeded: bool = False,
        captured: CapturedRequests | None = None,
    ) -> None:
        self.run = run
        self._accepted = accepted
        self._captured = captured
        self.notify: Callable[[str], None] = lambda text: None
        """Receives a sentence for everything that could not be compared."""
        self.sought: Detail | None = None
        """A recorded finding. While it is set, `verdict` is that of `judge_recorded`."""

        def graded(run: SerialRun | None) -> GradedChecker:
            """Return a checker that gets its sequential runs from `run`."""
            return GradedChecker(
                run,
                recorded,
                accepts=accepted.accepts,
                seeded=seeded,
                back_to_back=captured is None,
                counts_refusals=captured is not None,
                excuses=EXCUSES if captured is None else EXCUSES_IN_TESTS,
            )

        self._checker = graded(run)
        self._screen: GradedChecker | None = None
        if captured is not None and run is not None:
            # A run of a test is costly, and one repetition usually shows which values are generated.
            self._screen = graded(
                lambda scenario, order, variant: run(scenario, order, min(variant, OTHERS[0]))
            )

    def findings(self, scenario: Scenario, seen: ServiceRun) -> list[Finding]:
        """Return a finding for each defect that a run shows. May raise SequentialRunNotRecorded."""
        inferred = seen.statements if seen.is_inferred else ()
        seen = replace(seen, statements=()) if inferred else seen
        anomaly = (self._screen or self._checker).check(scenario, seen)
        if self._screen is not None and anomaly is not None and anomaly.grade > Grade.ERROR:
            anomaly = self._checker.check(scenario, seen)
        if self.is_unsteady(scenario):
            self.notify(describe_unsteady(request["operation"] for request in scenario.at_once))
        for place in sorted(self._checker.ignored):
            self.notify(
                f"The numbers in {place} were not compared: they differ between equal sequential runs."
            )
        self._checker.ignored.clear()
        if anomaly is None:
            return []
        anomaly = anomaly.with_statements(inferred) if inferred else anomaly
        causes = find_causes(anomaly)
        return [self._describe(cause, anomaly, causes) for cause in causes]

    def verdict(self, scenario: Scenario, seen: ServiceRun, headline: str = "") -> Detail | None:
        """Return what is wrong with a run: the finding with this headline if it has one, else its worst."""
        findings = sorted(
            self.findings(scenario, seen), key=lambda found: found.headline != headline
        )
        details = [finding.detail for finding in findings]
        return judge_recorded(self.sought, details) if self.sought else next(iter(details), None)

    def _describe(self, cause: Cause, whole: Anomaly, causes: Sequence[Cause]) -> Finding:
        """Word the finding for one of the causes of an anomaly."""
        anomaly = cause.anomaly
        captured = self._captured
        names = (
            captured.names
            if captured
            else [f"request {n + 1}" for n in range(len(whole.seen.at_once))]
        )
        rows = describe_cause(cause, names)
        rows += [
            (ALSO, f"The same run shows {other.headline}.", "")
            for other in causes
            if other is not cause
        ]
        rows += captured.remarks(cause) if captured else describe_generated_requests(anomaly)
        advice = self._accepted.advice_on(anomaly)
        if cause.headline.endswith(DATABASE_LOCKED) and not anomaly.is_accepted:
            anomaly = self._for_all_operations(anomaly)
            advice = self._accepted.advice_on(anomaly)
            # In tests the entry keeps its operations, or it would hide every later race in a transaction.
            if captured is None:
                advice = re.sub(r"(?m)^operations = .*\n", "", advice)
        severity = Severity.NOTE if anomaly.grade is Grade.NOTE else Severity.FAILURE
        condition = ""
        if any(entry.is_unexplained for entry in anomaly.differences) and severity is Severity.NOTE:
            severity = Severity.POSSIBLE
            condition = RESPONSE_CONDITION
        by_operations = captured is None and anomaly.grade > Grade.NOTE
        key = whole.operations_key if by_operations else cause.write or cause.headline
        wrong = {entry.table for entry in anomaly.differences if entry.grade > Grade.NOTE}
        wrong_tables = frozenset(wrong & {*cause.tables} if cause.tables else wrong - {""})
        grade = anomaly.title
        if anomaly.grade is Grade.ERROR and anomaly.seen.errors:
            exception = next(iter(anomaly.seen.errors.values())).text.partition(":")[0]
            grade = f"{grade}: {exception.rpartition('.')[2]}"
        text = anomaly.text
        is_lock_ignored = bool(
            cause.headline.endswith(DATABASE_LOCKED) and captured and captured.asks_row_locks()
        )
        if is_lock_ignored:
            severity = Severity.NOTE
            text += (
                " This is only a note, because the code asks for a row lock, which SQLite ignores."
            )
        if (
            anomaly.grade is Grade.STATE
            and cause.tables
            and anomaly.differences[0].table not in cause.tables
        ):
            text += f" They race on {' and '.join(cause.tables)}."
        detail = Detail(
            captured.names if captured else (),
            text,
            key,
            rows=tuple(rows),
            severity=Severity.ACCEPTED if anomaly.is_accepted else severity,
            rank=int(Grade.NOTE if is_lock_ignored else anomaly.grade),
            condition=condition,
            advice=advice,
            group=cause.headline if cause.headline != key else "",
            behaviour=cause.anomaly.behaviour(
                grade, captured.client if captured else "", wrong_tables
            ),
        )
        return Finding(whole.scenario, detail, cause.tables, wrong_tables)

    def _for_all_operations(self, anomaly: Anomaly) -> Anomaly:
        """Return SQLite's "database is locked" as a place of its own, so that one entry can accept it."""
        differences = (replace(anomaly.differences[0], part=DATABASE_LOCKED),)
        is_accepted = self._accepted.accepts(differences[0], anomaly.operations)
        return replace(
            anomaly, differences=differences, accepted=differences if is_accepted else ()
        )

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Return a sequential run, which is made only once."""
        return self._checker.runs.get(scenario, order, variant)

    def is_unsteady(self, scenario: Scenario) -> bool:
        """Return whether a scenario was left unchecked because its statuses depend on chance or time."""
        return any(
            checker.is_unsteady(scenario) for checker in (self._checker, self._screen) if checker
        )

    def evidence(self, scenario: Scenario) -> dict[str, object]:
        """Return the sequential runs of a scenario as JSON data, so that a replay needs no backend."""
        return self._checker.runs.evidence(scenario)


def describe_unsteady(operations: Iterable[str]) -> str:
    """Return the notice that concurrent requests of these operations could not be checked."""
    names = " + ".join(sorted({*operations}))
    return f"{names} was not checked: equal sequential runs give different statuses."


def is_same_anomaly(recorded: Detail, seen: Detail) -> bool:
    """Return whether a finding is a recorded one, although an edit may have changed its line.

    The fingerprint cannot say: it may name only the operations, which two defects can share.
    """
    places = places_in(recorded)
    seen_places = places_in(seen)
    if not (places and seen_places):
        return (recorded.group or recorded.key) in (
            seen.group,
            seen.key,
        ) or recorded.key == seen.key
    is_same_line = (recorded.group or recorded.key) == (seen.group or seen.key)
    return bool(places & seen_places) and (is_same_line or recorded.rank == seen.rank)


def judge_recorded(recorded: Detail, details: Sequence[Detail]) -> Detail | None:
    """Return the recorded anomaly under its recorded fingerprint if it is among `details`.

    Otherwise return the first other failure, under a fingerprint that differs from the recorded one.
    """
    for detail in details:
        if is_same_anomaly(recorded, detail):
            return replace(detail, key=recorded.key)
    for detail in details:
        if detail.severity.fails():
            headline = detail.group or detail.key
            differing = f" ({', '.join(sorted(places_in(detail)))})" * (headline == recorded.key)
            return replace(detail, key=headline + differing)
    return None
