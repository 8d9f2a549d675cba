"""Decide what to race in each scene, within its budget."""

from __future__ import annotations

import re
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import msgspec

from demi.core.errors import DemiError
from demi.core.invariant import Severity
from demi.databases.model import SceneError
from demi.history.report_rows import REQUEST
from demi.history.serial import OTHERS
from demi.racing.checker import INVARIANT
from demi.racing.confirm import confirm
from demi.racing.excuses import is_session_table
from demi.racing.search import RaceSearch, Suspect
from demi.trace.codec import encode
from demi.trace.model import Trace
from demi.webapp.accepted import load_accepted
from demi.webapp.scenes.backend import SceneBackend
from demi.webapp.scenes.execution import Execution, RunRecord
from demi.webapp.scenes.messages import (
    FIRST_REFUSAL_STATUS,
    FUNCTION,
    Race,
    RaceOptions,
    SceneReport,
    Skip,
    StaleWorkerError,
)
from demi.webapp.scenes.pair import Pair, PairConfig, build_start_state
from demi.webapp.scenes.partners import (
    Donor,
    Partner,
    find_partners_in_other_tests,
    find_partners_in_test,
    make_donor,
)
from demi.webapp.scenes.racing_request import Access, check_repetition
from demi.webapp.scenes.scene import Scene
from demi.webapp.scenes.spool import spool_race

MAX_WARM_UPS = 3
MAX_CACHES = 3
"""How often a scene begins again because its workers turn out to cache further tables."""
MAX_REPEATS = 12
"""The highest limit that is looked for."""
PARTNERS_IN_TEST = 2
DONORS_TRIED = 2
PAIRS_IN_BUDGET = 4
"""One pair may use this share of a scene's runs."""
_COUNTS = re.compile(
    r"\b(count|sum)\(|= ?\(?(\w+\.)?\w+ ?[+-] ?\?|^(H?INCR|DECR|[SZ]CARD|LLEN)", re.I
)


class Racer:
    """Races each request captured from the tests against itself and others, and skips pairs and findings
    that it has already seen.
    """

    def __init__(self, options: RaceOptions) -> None:
        self._options = options
        self._accepted = load_accepted(Path(options.root))
        self._donors: list[Donor] = []
        self._paired: set[frozenset[str]] = set()
        self._reported: list[Race] = []
        self._racy_inserts: set[tuple[str, str]] = set()
        """The table and the source line of each lazily created row whose race has been found."""

    def race(self, scene: Scene, report: SceneReport) -> None:
        """Race a scene. `report` is filled as the work goes, so that it survives a `SceneError`."""
        self._scene, self._report = scene, report
        pairs_before = report.pairs
        workers = scene.workers
        for _ in range(MAX_CACHES + 1):
            try:
                with workers.reusing(True):
                    return self._race_scene()
            except DemiError as error:
                if not workers.has_reused:
                    raise
                report.pairs = pairs_before
                cached = error.cached_tables if isinstance(error, StaleWorkerError) else frozenset()
            if not cached:
                break
            workers.cached_tables |= cached
        # The application may keep state in its process, so each run needs new workers.
        workers.cached_tables = frozenset()
        return self._race_scene()

    def _race_scene(self) -> None:
        """Check that the request works on the copy, and race it against itself and against other requests."""
        scene, report, self._runs_left = self._scene, self._report, self._options.runs
        own = self._pair(
            Partner(Donor(scene.observed)), PairConfig(manage_py=self._options.manage_py)
        )
        twice = own.sequential((0, 1))
        self._check_copy(twice)
        if self._donors and _only_renews_session(twice):
            reason = "it writes only a session, and is answered the same when it is repeated"
            report.skips.add(Skip(reason, scene.observed.request.operation))
            return
        if scene.workers.may_reuse:
            again = own.sequential((0, 1), OTHERS[0])
            if _statuses(again) != _statuses(twice):
                raise StaleWorkerError
            check_repetition(twice.accesses, again.accesses)
        if warmed := self._race_itself(own, twice):
            self._race_at_limit(warmed)
            self._race_partners(warmed)
            self._donors.append(make_donor(scene))
        elif not report.raced:
            reason = "it only creates a row whose race is reported for another operation"
            report.skips.add(Skip(reason, scene.observed.request.operation))

    def _pair(self, partner: Partner, config: PairConfig, like: Pair | None = None) -> Pair:
        """Return the pair of the scene's request and a partner, with the start state of `like` if given."""
        # New workers build the start state, as in a replay, so that it also serves to prove a finding.
        with self._scene.workers.reusing(False):
            start = (
                like.start
                if like
                else build_start_state(self._scene, config.warm_tables, config.repeats)
            )
        return Pair(self._scene, start, partner, config, self._accepted)

    def _skip(self, reason: str) -> None:
        """Record in the report that the scene was raced only in part, and why."""
        self._report.skips.add(
            Skip(reason, self._scene.observed.request.operation, is_partial=True)
        )

    def _check_copy(self, record: RunRecord) -> None:
        """Raise SceneError unless the request does on the copy what it did in its test."""
        response, expected = record.responses[0], self._scene.observed.status
        if response.status != expected:
            cause = f" ({response.error})" if response.error else ""
            raise SceneError(
                f"on the database copy, its status is {response.status} instead of {expected}{cause}"
            )
        if not record.writes_of(0):
            raise SceneError("on the copy it writes nothing")

    def _race_itself(self, pair: Pair, twice: RunRecord) -> Pair | None:
        """Race the request against itself, given its sequential repetition `twice`. Return the pair whose
        start state later races use, or None if nothing is left to race.

        A row that is created on first use races in every request, and would hide all other races. Once that
        has been found, the row is there from the start.
        """
        lazy = _lazy_inserts(twice)
        warm: list[str] = []
        for _ in range(MAX_WARM_UPS):
            known = sorted(
                {table for table, source in lazy if (table, source) in self._racy_inserts}
            )
            if known != warm:
                if twice.writes_of(0) <= set(known) and not twice.writes_of(1):
                    return pair if warm or self._runs_left < self._options.runs else None
                warm = known
                config = PairConfig(warm_tables=warm, manage_py=self._options.manage_py)
                warmed = self._pair(Partner(Donor(self._scene.observed)), config)
                if not _succeeds(warmed.sequential((0, 1)), 0):
                    break
                pair = warmed
            tables = self._search(pair)
            masking = [insert for insert in lazy if insert[0] in tables and insert[0] not in warm]
            if not masking:
                break
            self._racy_inserts.add(masking[0])
        return pair

    def _race_at_limit(self, pair: Pair) -> None:
        """If the request counts rows and is refused after some repetitions, as by a quota, race two
        copies of it for the last allowed use.
        """
        twice = pair.sequential((0, 1))
        written = twice.writes_of(0)
        counts = any(
            _COUNTS.search(access.statement.text) and access.statement.tables & written
            for access in twice.accesses_of(0)
        )
        if not counts or not _succeeds(twice, 1):
            return
        requests = [pair.requests[0]] * (MAX_REPEATS + 1)
        with closing(Execution(self._scene, pair.start, requests, (), "repeat")) as execution:
            for index in range(len(requests)):
                status = execution.run_alone(index).status
                wrote = any(
                    access.statement.writes
                    for access in execution.accesses
                    if access.request == index
                )
                if status != twice.responses[min(index, 1)].status or not wrote:
                    break
            else:
                return
        if index > 1:
            config = PairConfig(
                warm_tables=pair.config.warm_tables,
                repeats=index - 1,
                manage_py=self._options.manage_py,
            )
            self._search(self._pair(Partner(Donor(self._scene.observed)), config))

    def _race_partners(self, own: Pair) -> None:
        """Race the request against requests of its own test, and then against those of earlier tests."""
        in_test = [[partner] for partner in find_partners_in_test(self._scene)]
        operation = self._scene.observed.request.operation
        is_first_scene = all(
            donor.observed.request.operation != operation for donor in self._donors
        )
        from_others = list(
            find_partners_in_other_tests(self._scene, self._donors if is_first_scene else ())
        )
        for candidates, attempts in ((in_test, PARTNERS_IN_TEST), (from_others, DONORS_TRIED)):
            fresh = (ways for ways in candidates if self._pair_key(ways[0]) not in self._paired)
            for _, ways in zip(range(attempts), fresh, strict=False):
                for partner in ways:
                    if self._race_partner(own, partner):
                        self._paired.add(self._pair_key(ways[0]))
                        break

    def _pair_key(self, partner: Partner) -> frozenset[str]:
        """Return what identifies a pair across scenes, so that it is raced only once."""
        own, other = self._scene.observed, partner.donor.observed
        scope = (
            own.test
            if own.request.method == FUNCTION
            else f"as another user: {bool(partner.credentials)}"
        )
        return frozenset((own.request.operation, other.request.operation, scope))

    def _race_partner(self, own: Pair, partner: Partner) -> bool:
        """Race the captured request against `partner`, and return True. Return False if the partner fails
        in this state or the budget is spent.
        """
        pair = self._pair(partner, own.config, like=own)
        if pair.is_symmetric:
            return True
        if self._runs_left <= 0:
            self._skip("the budget ended before all partners were tried; raise --demi-races-runs")
            return False
        try:
            record = pair.sequential((1, 0))
        except StaleWorkerError:
            raise
        except SceneError as error:  # It may need something that this scene does not have.
            self._skip(f"it was not raced against {pair.requests[1].operation}, because {error}")
            return False
        if not _succeeds(record, 1) or record.responses[1].status != partner.donor.observed.status:
            return False
        self._search(pair)
        return True

    def _search(self, pair: Pair) -> set[str]:
        """Search a pair, report what is new, and return the tables that were involved in races."""
        backend = SceneBackend(pair, self._renew)
        search = RaceSearch(backend, pair.scenario)
        schedules = [*search.schedules()]
        budget = max(0, min(self._runs_left, -(-self._options.runs // PAIRS_IN_BUDGET)))
        is_complete, schedules = len(schedules) <= budget, schedules[:budget]
        self._runs_left -= len(schedules)
        if self._options.exhaustive:
            failing, is_complete = backend.explore(self._options.runs)
            schedules += failing
        for schedule in schedules:
            search.run(schedule)
        if not is_complete:
            self._skip("the budget ended before all schedules were tried; raise --demi-races-runs")
        if pair.checker.is_unsteady(pair.scenario):
            self._skip(
                "equal sequential runs are answered differently, so there is nothing to compare with"
            )
        elif schedules or self._options.exhaustive:
            self._report.pairs += 1
            self._report.pair_names.add((pair.requests[0].operation, pair.requests[1].operation))
            self._report.raced.add(self._scene.observed.request.operation)
        suspects = search.suspects
        serious = [
            entry for entry in suspects if entry.finding.detail.severity is not Severity.NOTE
        ]
        for suspect in serious or suspects:
            self._report_race(backend, pair, suspect)
        return {table for suspect in suspects for table in suspect.finding.tables}

    def _renew(self, pair: Pair) -> Pair:
        """Return an equal pair that makes its sequential runs anew."""
        fresh = self._pair(pair.partner, pair.config, like=pair)
        fresh.adopt_repetitions(pair)
        return fresh

    def _report_race(self, backend: SceneBackend, pair: Pair, suspect: Suspect) -> None:
        """Unless a suspect has been reported, record it on new workers and add its trace to the report."""
        detail = suspect.finding.detail
        fingerprint = f"{INVARIANT}/{detail.key}"
        race = Race(
            fingerprint, detail.severity, pair.config.test, b"", suspect.finding.wrong_tables
        )
        if any(known.covers(race) for known in self._reported):
            return
        trace = confirm(backend, suspect)
        if trace is None and not backend.is_fresh:
            raise StaleWorkerError
        if trace is None:
            self._skip(f"{fingerprint} appeared once and did not repeat")
            if detail.severity.fails():
                self._report.unconfirmed.add(fingerprint)
            return
        self._reported.append(race)
        commands = [command for label, command, _ in detail.rows if label == REQUEST]
        race = msgspec.structs.replace(
            race, trace=encode(_without_requests(trace)), commands=commands
        )
        self._report.add(SceneReport(races=[race]))
        spool_race(self._options.spool, race)


def _without_requests(trace: Trace) -> Trace:
    """Return a trace without the commands in its report, since a test's requests may hold anything."""
    violation = trace.violation
    assert trace.footer is not None and violation is not None
    rows = tuple(row for row in violation.detail.rows if row[0] != REQUEST)
    violation = replace(violation, detail=replace(violation.detail, rows=rows))
    return replace(trace, footer=replace(trace.footer, violation=violation))


def _statuses(record: RunRecord) -> list[int]:
    """Return the statuses of a run's responses."""
    return [response.status for response in record.responses.values()]


def _only_renews_session(twice: RunRecord) -> bool:
    """Return whether a race of a request could show no more than a note.

    A request that is refused when it is repeated, like one that uses up a code, may get in twice.
    """
    written = twice.writes_of(0) | twice.writes_of(1)
    has_effects = any(response.effects for response in twice.responses.values())
    return all(map(is_session_table, written)) and len({*_statuses(twice)}) == 1 and not has_effects


def _succeeds(record: RunRecord, request: int) -> bool:
    """Return whether a request got a success status and wrote something."""
    return 0 < record.responses[request].status < FIRST_REFUSAL_STATUS and bool(
        record.writes_of(request)
    )


def _lazy_inserts(twice: RunRecord) -> list[tuple[str, str]]:
    """Return the inserts of a request that its successful repetition does not make."""

    def inserts(accesses: list[Access]) -> list[tuple[str, str]]:
        """Return the table and the source line of each INSERT."""
        return [
            (access.statement.table, "".join(access.call.frames[:1]))
            for access in accesses
            if access.statement.verb == "INSERT"
        ]

    if twice.responses[1].status >= FIRST_REFUSAL_STATUS:
        return []
    repeated = {table for table, _ in inserts(twice.accesses_of(1))}
    return [insert for insert in inserts(twice.accesses_of(0)) if insert[0] not in repeated]
