"""Enter the races of a test session in the ledger, and give the session its verdict."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from math import ceil
from pathlib import Path
from typing import Any

from demi.core.errors import UsageError
from demi.core.exercise import Exercise, Inconclusive
from demi.core.exhaustion import name_exhausted
from demi.core.formatting import clock, plural
from demi.core.identity import identify
from demi.core.invariant import Severity, Violation
from demi.core.secrets import Masker
from demi.engine.ledger import Kept, Ledger
from demi.engine.loading.budget import Limit, describe_unused
from demi.engine.loading.project import Project
from demi.engine.loading.settings import Settings
from demi.engine.searching.findings import violation_path
from demi.engine.verdict import Decision, decide
from demi.racing.cause import defect_names
from demi.racing.cost import costliest_first
from demi.trace.codec import digest, loads
from demi.trace.masking import mask_violation
from demi.trace.model import Trace
from demi.webapp.accepted import load_accepted
from demi.webapp.scenes.messages import Race, RaceOptions, SceneReport, Skip
from demi.webapp.scenes.racing_time import OUT_OF_TIME

COMMAND = "pytest"
CLIENTS = "Django's test client, Flask's, Falcon's, Starlette's TestClient, httpx's ASGITransport or WebTest"


@dataclass(frozen=True, slots=True)
class KeptRace:
    """A race with its trace, and the others that its report lists because they have its source line."""

    race: Race
    trace: Trace
    violation: Violation
    kept: Kept
    is_known: bool
    others: list[Race] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class RaceResult:
    """What a test session has found, and what follows from it."""

    report: SceneReport
    races: list[KeptRace]
    """The costliest first."""
    ledger: Ledger
    warnings: list[str]
    exercise: Exercise
    decision: Decision
    added: int | None = None
    """How many entries were added to the baseline, if it was written."""

    @property
    def limit(self) -> Limit:
        """What has ended the search."""
        return Limit.TIME if self.report.is_out_of_time else Limit.COMPLETE


def read_race_options(root: str, arguments: Mapping[str, Any]) -> RaceOptions:
    """Return the options of a session from its `--demi-*` arguments and settings. Raises UsageError."""
    options = RaceOptions.from_arguments(root, arguments)
    project = Project(arguments.get("demi_profile") or "")
    given = {"max_time": arguments.get("demi_races_max_time")}
    options.max_time = project.settings("", given).max_time
    return options


def conclude_races(
    project: Project,
    settings: Settings,
    report: SceneReport,
    *,
    writes_baseline: bool = False,
    is_interrupted: bool = False,
    has_errors: bool = False,
    tests_fail: bool = False,
) -> RaceResult:
    """Save and store the races of a session, and judge it. `decide` explains the last arguments.

    Raises UsageError for a malformed file of the project.
    """
    _name_limits(report)
    has_errors |= bool(report.errors)
    ledger = Ledger(project, settings)
    races = _keep_races(ledger, settings, report.races)
    warnings = load_accepted(Path.cwd()).describe_unused(entry.violation.detail for entry in races)
    if report.skip_pattern and not report.skip_matches:
        warnings.append(
            f"--skip {shlex.quote(report.skip_pattern)} matched none of"
            f" {plural(report.requests, 'request')}, so it left nothing out; it is compared with the"
            " method and the path, as in POST /orders/17/pay"
        )
    if unused := describe_unused(settings, "races"):
        warnings.append(unused)
    added = None
    if writes_baseline:
        try:
            added = ledger.write_baseline()
        except UsageError as error:
            warnings.append(str(error))
            has_errors = True
    else:
        warnings += ledger.baseline_advice()
    exercise = exercise_of(report)
    exercise.unexcused = ledger.find_unexcused()
    is_left_out = bool(report.unchanged or report.elsewhere)
    decision = decide(
        ledger.failures,
        exercise,
        is_interrupted=is_interrupted,
        has_errors=has_errors,
        tests_fail=tests_fail,
        is_nothing_selected=is_left_out and not exercise.writers,
    )
    if decision.gap and OUT_OF_TIME in decision.gap.why:
        decision = decision._replace(gap=_explain_lack_of_time(decision.gap, report))
    warnings = [*ledger.warnings, *warnings]
    return RaceResult(report, races, ledger, warnings, exercise, decision, added)


def _name_limits(report: SceneReport) -> None:
    """Add to each failure the limit that has caused it. What it has left out makes a session inconclusive."""
    for skip in [*report.skips]:
        if limit := name_exhausted(skip.reason):
            report.skips.remove(skip)
            report.skips.add(Skip(f"{skip.reason}; {limit}", skip.operation, True, is_failure=True))
    report.errors = {
        "; ".join(filter(None, (text, name_exhausted(text)))) for text in report.errors
    }


def _late_operations(report: SceneReport) -> set[str]:
    """Return the operations of which `--max-time` has left something out."""
    return {skip.operation for skip in report.skips if skip.reason.startswith(OUT_OF_TIME)}


def _explain_lack_of_time(gap: Inconclusive, report: SceneReport) -> Inconclusive:
    """Return a gap that says how much `--max-time` has left out, and how much time all would take."""
    late = _late_operations(report)
    unraced = late - report.raced - report.faulted
    parts = {"not raced": len(unraced), "checked in part": len(late - unraced)}
    left_out = " and ".join(f"{plural(n, 'operation')} {how}" for how, n in parts.items() if n)
    remedy = "raise --max-time, or divide the work with --shard or --since"
    if done := len(report.raced - late):
        needed = report.seconds * (done + len(late)) / (done + len(late - unraced) / 2)
        remedy += f"; at this pace, all would take about {ceil(needed / 60)}m"
    why = f"{OUT_OF_TIME} after {clock(report.seconds)}, which leaves {left_out}"
    return gap._replace(why=why, remedy=remedy)


def _keep_races(ledger: Ledger, settings: Settings, races: list[Race]) -> list[KeptRace]:
    """Enter all races in the ledger, and return one for each report. Only those are saved."""
    groups: list[tuple[KeptRace, set[object]]] = []
    for race in sorted(races, key=lambda race: not race.trace):
        trace = loads(race.trace) if race.trace else None
        violation = trace.violation if trace else None
        names = {race.fingerprint, *(defect_names(violation.detail) if violation else ())}
        identity = identify(violation) if violation else race.identity
        is_known = ledger.is_known(identity)
        alike = [
            first
            for first, lines in groups
            if names & lines and first.is_known == is_known and first.race.has_damage_of(race)
        ]
        if alike:
            alike[0].others.append(race)
        if alike or trace is None or violation is None:
            ledger.enter(identity, race.test)
            continue
        kept = Kept()
        if violation.severity is not Severity.ACCEPTED:
            # The search has minimized it, which other commands recognize by a parent.
            saved = replace(trace, header=replace(trace.header, parent=digest(trace)))
            path = violation_path(settings, saved)
            kept = ledger.keep(saved, path, COMMAND, trace.header.seed, race.test)
        shown = mask_violation(Masker(), violation)
        groups.append((KeptRace(race, trace, shown, kept, is_known), names))
    return sorted(
        (first for first, _ in groups),
        key=lambda first: (costliest_first(first.violation), first.race.fingerprint),
    )


def exercise_of(report: SceneReport) -> Exercise:
    """Return the record of what a test session has raced, and what it has left out."""
    skips = [
        skip
        for skip in sorted(report.skips)
        if skip.is_partial or skip.operation not in report.raced
    ]
    confirmed = {race.fingerprint for race in report.races}
    writers = (report.writing | report.raced | _late_operations(report)) - report.elsewhere
    return Exercise(
        races_requests=True,
        writers=writers,
        wrote=writers,
        pairs=report.pair_names,
        no_pair=_why_nothing_was_raced(report),
        left_out={skip.operation: skip.reason for skip in skips},
        unchecked={skip.operation: skip.reason for skip in skips if skip.is_failure},
        unconfirmed=dict.fromkeys(report.unconfirmed - confirmed, "it did not repeat"),
    )


def _why_nothing_was_raced(report: SceneReport) -> tuple[str, str]:
    """Explain why a test session would have raced no request, and what to do about it."""
    requests = plural(report.requests, "request")
    known: tuple[str, str] = getattr(report, "no_pair", ("", ""))  # as for a command behind proxies
    if known[0]:
        return known
    if not (report.requests or report.tests):
        return "no test has run", "correct the names or patterns that select the tests"
    if not report.requests:
        return (
            f"no test sent a request with {CLIENTS}, and none used the fixture demi_race",
            "select tests that send requests, or race functions with the fixture demi_race",
        )
    if not report.database_requests:
        return (
            f"none of {requests} used SQLite, redis-py, or PostgreSQL or MySQL through Django or SQLAlchemy",
            "run the tests on one of these databases, or race the application with demi fuzz",
        )
    if not report.skips:
        return (
            f"none of {requests} both succeeded and wrote to a database",
            "select tests that write",
        )
    reason, _ = Counter(skip.reason for skip in sorted(report.skips)).most_common(1)[0]
    operation = min(skip.operation for skip in report.skips if skip.reason == reason)
    remedy = "remove that cause, or select other tests"
    if "permission denied to create database" in reason:
        remedy = "let the tests' role make copies: ALTER ROLE its_name CREATEDB CREATEROLE;"
    return f"{operation} was skipped because {reason}", remedy
