"""Save the races that a test session has found, and enter them in the findings store."""

from __future__ import annotations

import os
import shlex
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from demi.confinement.scratch import ScratchFolder
from demi.core.errors import DemiError, ExitCode
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.core.invariant import Severity, Violation, worst_first
from demi.core.secrets import Masker
from demi.engine.events import FindingMatch
from demi.engine.findings import save_violation
from demi.engine.hunt_store import current_commit, timestamp
from demi.engine.project import Project
from demi.engine.settings import Settings
from demi.racing.cause import defect_names
from demi.store import findings
from demi.store.database import Purpose, begin, open_store
from demi.trace.codec import digest, loads
from demi.trace.masking import mask_violation
from demi.trace.model import Trace
from demi.webapp.accepted import load_accepted
from demi.webapp.scenes.messages import Race, SceneReport

COMMAND = "pytest"
_HANDOVER_VARIABLE = "DEMI_RACES_HANDOVER"
CLIENTS = "Django's test client, Flask's, Falcon's, Starlette's TestClient, httpx's ASGITransport or WebTest"


@dataclass(frozen=True, slots=True)
class KeptRace:
    """A race, with its trace file and its finding if it was saved and stored."""

    race: Race
    trace: Trace
    violation: Violation
    path: Path | None = None
    match: FindingMatch | None = None


@dataclass(frozen=True, slots=True)
class RaceResult:
    """What a test session has found, and the exit code that follows from it."""

    races: list[KeptRace]
    """The worst first."""
    warnings: list[str]
    exercise: Exercise
    exit_code: ExitCode


class StoredRace(msgspec.Struct):
    """A race with its trace file and the number of its finding, which are empty and 0 if it has none."""

    race: Race
    path: str
    finding: int
    is_new: bool


class Handover(msgspec.Struct):
    """What a test runner tells the `demi races` command that has started it."""

    races: list[StoredRace]
    report: SceneReport


def keep_races(project: Project, settings: Settings, report: SceneReport) -> RaceResult:
    """Save and store every race that the user has not accepted. A failure to do so is only a warning."""
    kept, warnings = [], []
    shown: dict[object, frozenset[str]] = {}
    for race in report.races:
        trace = loads(race.trace)
        assert trace.violation is not None
        names = {(race.severity, name) for name in defect_names(trace.violation.detail)}
        if any(race.tables <= shown[name] for name in names & shown.keys()):
            continue
        shown |= dict.fromkeys(names, race.tables)
        entry = KeptRace(race, trace, mask_violation(Masker(), trace.violation))
        if trace.violation.severity is not Severity.ACCEPTED:
            # The search has minimized it, which the store recognizes by a parent.
            trace = replace(trace, header=replace(trace.header, parent=digest(trace)))
            try:
                entry = replace(entry, path=save_violation(settings, trace))
                if (folder := project.configuration.store_folder(settings)) is not None:
                    entry = replace(entry, match=_record(folder, trace))
            except DemiError as error:
                warnings.append(f"a finding was not stored: {error}")
        kept.append(entry)
    kept.sort(key=lambda entry: (worst_first(entry.violation), entry.race.fingerprint))
    accepted = load_accepted(Path.cwd())
    warnings += accepted.describe_unused(entry.violation.detail for entry in kept)
    if report.skip_pattern and not report.skip_matches:
        warnings.append(
            f"--skip {shlex.quote(report.skip_pattern)} matched none of"
            f" {plural(report.requests, 'request')}, so it left nothing out; it is compared with the"
            " method and the path, as in POST /orders/17/pay"
        )
    exercise = exercise_of(report)
    exit_code = ExitCode.NOTHING if exercise.inconclusive else ExitCode.OK
    if any(entry.violation.severity.fails(settings.strict) for entry in kept):
        exit_code = ExitCode.VIOLATION
    if path := os.environ.get(_HANDOVER_VARIABLE):
        stored = [
            StoredRace(
                entry.race,
                str(entry.path or ""),
                entry.match.finding.id if entry.match else 0,
                bool(entry.match and entry.match.is_new),
            )
            for entry in kept
        ]
        # The report of a command has further fields, and a tag of its own.
        counts = SceneReport(
            **{name: getattr(report, name) for name in SceneReport.__struct_fields__}
        )
        with suppress(OSError):  # The tests may run in a container, which lacks that folder.
            Path(path).write_bytes(msgspec.msgpack.encode(Handover(stored, counts)))
    return RaceResult(kept, list(dict.fromkeys(warnings)), exercise, exit_code)


@contextmanager
def receiving_races() -> Iterator[Callable[[], Handover | None]]:
    """Yield a function that returns what `keep_races` has last kept, here or in a child process."""
    with ScratchFolder("demi-kept-") as folder:
        path = folder / "races"
        os.environ[_HANDOVER_VARIABLE] = str(path)
        try:
            yield (
                lambda: (
                    msgspec.msgpack.decode(path.read_bytes(), type=Handover)
                    if path.exists()
                    else None
                )
            )
        finally:
            del os.environ[_HANDOVER_VARIABLE]


def exercise_of(report: SceneReport) -> Exercise:
    """Return the record of what a test session has raced, and what it has left out."""
    skips = [
        skip
        for skip in sorted(report.skips)
        if skip.is_partial or skip.operation not in report.raced
    ]
    confirmed = {race.fingerprint for race in report.races}
    return Exercise(
        races_requests=True,
        writers=report.writing | report.raced,
        wrote=report.writing | report.raced,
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
    return f"{operation} was skipped because {reason}", "remove that cause, or select other tests"


def _record(folder: Path, trace: Trace) -> FindingMatch:
    """Store a race's trace as a finding, merging it with an earlier one of the same fingerprint."""
    header = trace.header
    purpose = Purpose(
        COMMAND, header.target, header.config, {}, header.target, place=current_commit()
    )
    with open_store(folder) as store:
        session = begin(store, purpose, header.seed, timestamp())
        finding, before = findings.record(store, trace, session, None, timestamp())
        # A fingerprint names the racing lines, so it is one finding whichever test has shown it.
        for earlier in findings.findings(store, header.target) if before is None else ():
            is_same = earlier.fingerprint == finding.fingerprint and earlier.id != finding.id
            if is_same and earlier.state != "gone":
                return FindingMatch(findings.merge(store, earlier.id, [finding.id]), earlier)
        return FindingMatch(finding, before)
