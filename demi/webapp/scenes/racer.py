"""Decide what to race in each scene, within its budget.

A request runs against itself, also near the limit of a quota, with other fields and as a second client;
against a reader and later requests of its test; and against requests of earlier tests that change the same
tables, whose keys and tokens are replaced by what the same cells hold now. Once a row that is created on
first use has shown its race, later runs start with that row, so that it does not hide other races.

A scene's two processes serve many runs. So a finding counts only if it repeats in new ones, and a scene
whose processes turn out to remember earlier requests gets new ones for every run.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import msgspec

from demi.core.errors import DemiError
from demi.databases.model import SceneError
from demi.history.serial import OTHERS
from demi.racing.excuses import is_session_table
from demi.webapp.accepted import load_accepted
from demi.webapp.scenes.execution import Execution, RunRecord
from demi.webapp.scenes.fault_checks import FaultChecks
from demi.webapp.scenes.messages import (
    CLIENTS,
    FIRST_REFUSAL_STATUS,
    FUNCTION,
    Observation,
    RaceOptions,
    SceneReport,
    Skip,
    StaleWorkerError,
)
from demi.webapp.scenes.pair import Pair, PairConfig
from demi.webapp.scenes.pair_search import PairSearch
from demi.webapp.scenes.partners import (
    Donor,
    Partner,
    find_partners_in_other_tests,
    find_partners_in_test,
    find_readers,
    make_donor,
)
from demi.webapp.scenes.race_log import RaceLog
from demi.webapp.scenes.racing_request import Access, check_repetition
from demi.webapp.scenes.racing_time import RacingTime
from demi.webapp.scenes.scene import Scene
from demi.webapp.scenes.scene_work import SceneWork
from demi.webapp.scenes.second_client import build_second_client, kinds_of_client

MAX_WARM_UPS = 3
MAX_CACHES = 3
"""How often a scene begins again because its workers turn out to cache further tables."""
MAX_REPEATS = 12
"""The highest limit that is looked for."""
PARTNERS_IN_TEST = 2
DONORS_TRIED = 2
READERS_TRIED = 1
_COUNTS = re.compile(r"\b(count|sum)\(|^(H?INCR|DECR|[SZ]CARD|LLEN)", re.I)
_INCREMENTS = re.compile(r"= ?\(?(\w+\.)?\w+ ?[+-] ?\?")


class Racer:
    """Races each request captured from the tests against itself and others, and skips pairs and findings
    that it has already seen.
    """

    def __init__(self, options: RaceOptions) -> None:
        self._options = options
        self._accepted = load_accepted(Path(options.root))
        self._donors: list[Donor] = []
        self._paired: set[frozenset[str]] = set()
        self._log = RaceLog(options)
        self.time = RacingTime(options)
        self._faults = FaultChecks()
        self._racy_inserts: set[tuple[str, str]] = set()
        """The table and the source line of each lazily created row whose race fails the command."""

    def has_time_for(self, observed: Observation, report: SceneReport) -> bool:
        """Return whether there is time to make the scene of a request. If not, report that."""
        operation = observed.request.operation
        if self._options.shard.has(operation):
            return not self.time.cuts_off(operation, report, has_begun=False)
        left = self.time.seconds_left()
        report.elsewhere.add(operation)
        return left is None or left > 0

    def race(self, scene: Scene, report: SceneReport) -> None:
        """Race a scene. `report` is filled as the work goes, so that it survives a `SceneError`."""
        self._scene = scene
        self._report = report
        self._work = SceneWork(scene, report, self._options, self._accepted, self._log, self.time)
        if not self._is_selected():
            return None
        before = report.pairs, report.faults
        workers = scene.workers
        for _ in range(MAX_CACHES + 1):
            try:
                with workers.reusing(True):
                    return self._race_scene()
            except DemiError as error:
                if not workers.has_reused:
                    raise
                report.pairs, report.faults = before
                cached = error.cached_tables if isinstance(error, StaleWorkerError) else frozenset()
            if not cached:
                break
            workers.cached_tables |= cached
        # The application may keep state in its process, so each run needs new workers.
        workers.cached_tables = frozenset()
        return self._race_scene()

    def _is_selected(self) -> bool:
        """Return whether the scene belongs to this shard. If not, report that."""
        options = self._options
        observed = self._scene.observed
        operation = observed.request.operation
        if not options.shard.has(operation):
            self._report.elsewhere.add(operation)
            # This shard races its own operations against it.
            if observed.writes and not observed.is_refused_write:
                self._donors.append(make_donor(self._scene))
            return False
        return True

    def _race_scene(self) -> None:
        """Check that the request works on the copy, and race it against itself and against other requests."""
        scene = self._scene
        report = self._report
        self._pairs = PairSearch(self._work)
        own = self._work.pair(Partner(Donor(scene.observed)), self._make_config())
        if scene.is_other_body:
            if scene.observed.is_refused_write:
                return
            self._race_partners(own)
            self._pairs.use_remaining_runs()
            self._donors.append(make_donor(scene))
            return
        twice = own.sequential((0, 1))
        self._check_copy(twice)
        if scene.observed.is_refused_write:
            self._pairs.search(own)
            self._race_at_limit(own)
            self._pairs.use_remaining_runs()
            return
        if not scene.observed.writes:
            self._faults.inject(self._work, own, self._pairs.reached)
            return
        if scene.workers.may_reuse:
            again = own.sequential((0, 1), OTHERS[0])
            if _statuses(again) != _statuses(twice):
                raise StaleWorkerError
            check_repetition(twice.accesses, again.accesses)
        if warmed := self._race_itself(own, twice):
            self._race_at_limit(warmed)
            self._race_partners(warmed)
            if self._work.checks(CLIENTS):
                self._race_second_clients(warmed)
            self._pairs.use_remaining_runs()
            self._faults.inject(self._work, warmed, self._pairs.reached)
            self._donors.append(make_donor(scene))
            return
        self._pairs.use_remaining_runs()
        if not (report.raced or report.is_out_of_time):
            reason = "it only creates a row whose race is reported for another operation"
            report.skips.add(Skip(reason, scene.observed.request.operation))

    def _check_copy(self, record: RunRecord) -> None:
        """Raise SceneError unless the request does on the copy what it did in its test."""
        response = record.responses[0]
        expected = self._scene.observed.status
        if response.status != expected:
            cause = f" ({response.error})" if response.error else ""
            raise SceneError(
                f"on the database copy, its status is {response.status} instead of {expected}{cause}"
            )
        if self._scene.observed.writes and not record.writes_of(0):
            raise SceneError("on the copy it writes nothing")

    def _race_itself(self, pair: Pair, twice: RunRecord) -> Pair | None:
        """Race the request against itself, given its sequential repetition `twice`. Return the pair whose
        start state later races use, or None if nothing is left to race.

        A row that is created on first use races in every request, and would hide all other races. Once that
        has been found, the row is there from the start. That holds for later operations too, but only if
        the race fails the command, since theirs may be another one.
        """
        lazy = _lazy_inserts(twice)
        warm: list[str] = []
        racy = {*self._racy_inserts}
        for _ in range(MAX_WARM_UPS):
            known = sorted({table for table, source in lazy if (table, source) in racy})
            if known != warm:
                if twice.writes_of(0) <= set(known) and not twice.writes_of(1):
                    return pair if warm or self._pairs.runs_left < self._options.runs else None
                warm = known
                config = self._make_config(warm)
                warmed = self._work.pair(Partner(Donor(self._scene.observed)), config)
                again = warmed.sequential((0, 1))
                # A form that refuses a row which exists may still redirect, and write its session.
                if not _succeeds(again, 0) or _updated(twice) - {*warm} - again.writes_of(0):
                    break
                pair = warmed
            tables = self._pairs.search(pair)
            masking = [insert for insert in lazy if insert[0] in tables and insert[0] not in warm]
            if not masking:
                break
            racy.add(masking[0])
            if masking[0][0] in self._pairs.failing_tables:
                self._racy_inserts.add(masking[0])
        return pair

    def _race_at_limit(self, pair: Pair) -> None:
        """If the request counts rows and is refused after some repetitions, as by a quota, race two
        copies of it for the last allowed use.
        """
        twice = pair.sequential((0, 1))
        is_repeatable = _succeeds(twice, 1)
        if (
            self._scene.observed.is_refused_write
        ):  # Such as a wrong guess, of which a few are allowed.
            is_repeatable = len({*_statuses(twice)}) == 1 and bool(twice.writes_of(1))
        if not _may_have_limit(twice) or not is_repeatable or self._work.is_out_of_time():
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
            config = self._make_config(pair.config.warm_tables, index - 1)
            self._pairs.search(self._work.pair(Partner(Donor(self._scene.observed)), config))

    def _make_config(self, warm_tables: list[str] | None = None, repeats: int = 0) -> PairConfig:
        """Return the settings of a pair with this start state, which say how its test is run again."""
        return PairConfig(
            warm_tables=warm_tables or [],
            repeats=repeats,
            manage_py=self._options.manage_py,
            django_settings=self._options.django_settings,
        )

    def _race_partners(self, own: Pair) -> None:
        """Race the request against requests of its own test, and then against those of earlier tests."""
        in_test = [[partner] for partner in find_partners_in_test(self._scene)]
        operation = self._scene.observed.request.operation
        alike = [donor for donor in self._donors if donor.observed.request.operation == operation]
        donors = (alike if self._work.checks(CLIENTS) else []) if alike else self._donors
        from_others = list(find_partners_in_other_tests(self._scene, donors))
        readers = [[partner] for partner in find_readers(self._scene) if self._work.checks(CLIENTS)]
        groups = (in_test, PARTNERS_IN_TEST), (from_others, DONORS_TRIED), (readers, READERS_TRIED)
        for candidates, attempts in groups[1:2] if self._scene.is_other_body else groups:
            fresh = (ways for ways in candidates if self._pair_key(ways[0]) not in self._paired)
            for _, ways in zip(range(attempts), fresh, strict=False):
                for partner in ways:
                    if self._race_partner(own, partner):
                        self._paired.add(self._pair_key(ways[0]))
                        break
            if next(fresh, None) is not None:
                self._work.skip("it was raced only against the likeliest of its related requests")

    def _race_second_clients(self, own: Pair) -> None:
        """Race the request against itself as other clients send it, if its own copy cannot stand for them."""
        twice = own.sequential((0, 1))
        own_writes = twice.writes_of(0)
        # A lock on one's own row, or a guard on it, holds up a copy but not another client.
        locks = any(access.statement.locks - access.statement.writes for access in twice.accesses)
        if _succeeds(twice, 1) and twice.writes_of(1) >= own_writes and not locks:
            return
        for kinds in kinds_of_client(self._scene, own.start):
            if self._work.is_out_of_time():
                return
            with self._work.skipping("it was not raced against a second client"):
                if pair := self._second_client(own, kinds):
                    self._pairs.grant_share()
                    self._pairs.search(pair)

    def _second_client(self, own: Pair, kinds: Sequence[str]) -> Pair | None:
        """Return the pair with the first of these clients that succeeds, or None if it is a mere copy.

        Raises the SceneError of the last one.
        """
        try:
            with self._scene.workers.reusing(False):
                start, partner = build_second_client(self._scene, own.start, kinds[0])
            config = msgspec.structs.replace(own.config, second_client=kinds[0])
            pair = Pair(self._scene, start, partner, config, self._accepted)
            for index in () if pair.is_symmetric else (1, 0):
                record = pair.sequential((index, 1 - index))
                if not _succeeds(record, index):
                    status = record.responses[index].status
                    raise SceneError(f"client {index + 1} then got status {status} and no write")
                # A form that sends its client back to an earlier step redirects too.
                if missing := _updated(own.sequential((0, 1))) - record.writes_of(index):
                    raise SceneError(f"client {index + 1} then did not write {min(missing)}")
        except SceneError as error:
            if isinstance(error, StaleWorkerError) or not kinds[1:]:
                raise
            return self._second_client(own, kinds[1:])
        return None if pair.is_symmetric else pair

    def _pair_key(self, partner: Partner) -> frozenset[str]:
        """Return what identifies a pair across scenes, so that it is raced only once."""
        own = self._scene.observed
        other = partner.donor.observed
        scope = (
            own.test
            if own.request.method == FUNCTION
            else f"as another user: {bool(partner.credentials)}"
        )
        if self._scene.is_other_body:
            scope = f"{own.test} and {other.test}"
        return frozenset((own.request.operation, other.request.operation, scope))

    def _race_partner(self, own: Pair, partner: Partner) -> bool:
        """Race the captured request against `partner`, and return True. Return False if the partner fails
        in this state or the budget is spent.
        """
        pair = self._work.pair(partner, own.config, like=own)
        if pair.is_symmetric:
            return True
        if self._work.is_out_of_time():
            return False
        is_reader = not partner.donor.observed.writes
        if is_reader:
            self._pairs.grant_share()
        if self._pairs.runs_left <= 0:
            option = f"{self._options.prefix}runs"
            self._work.skip(f"the budget ended before all partners were tried; raise {option}")
            return False
        try:
            record = pair.sequential((1, 0))
        except StaleWorkerError:
            raise
        except SceneError as error:  # It may need something that this scene does not have.
            self._work.skip(
                f"it was not raced against {pair.requests[1].operation}, because {error}"
            )
            return False
        if record.responses[1].status != partner.donor.observed.status:
            return False
        if is_reader:
            if not _may_see_half(own.sequential((0, 1)).accesses_of(0), record.accesses_of(1)):
                return True
        elif not _succeeds(record, 1):
            return False
        self._pairs.search(pair)
        return True


def _may_see_half(writer: Sequence[Access], reader: Sequence[Access]) -> bool:
    """Return whether a reader can see a state that is neither before nor after all of a writer's work."""
    written = {table for access in writer for table in access.statement.writes}
    queries = [access.statement.reads & written for access in reader]
    read = {table for tables in queries for table in tables}
    changes = sum(bool(access.statement.writes & read) for access in writer)
    return sum(map(bool, queries)) > 1 or changes > 1


def _statuses(record: RunRecord) -> list[int]:
    """Return the statuses of a run's responses."""
    return [response.status for response in record.responses.values()]


def _succeeds(record: RunRecord, request: int) -> bool:
    """Return whether a request got a success status and wrote something."""
    return 0 < record.responses[request].status < FIRST_REFUSAL_STATUS and bool(
        record.writes_of(request)
    )


def _updated(record: RunRecord) -> set[str]:
    """Return the tables other than sessions in which the first request has changed or deleted rows."""
    changes = (
        entry.statement for entry in record.accesses_of(0) if entry.statement.verb != "INSERT"
    )
    return {table for change in changes for table in change.writes if not is_session_table(table)}


def _may_have_limit(twice: RunRecord) -> bool:
    """Return whether a request looks at a number that it changes. It cannot be refused by way of a race
    for a counter that it only raises, such as one of page views.
    """
    statements = [access.statement for access in twice.accesses_of(0)]
    written = twice.writes_of(0)
    queried = {table for one in statements if not one.writes for table in one.reads}
    return any(
        _COUNTS.search(one.text)
        or (
            _INCREMENTS.search(one.text)
            and (one.tables & queried or "RETURNING" in one.text.upper())
        )
        for one in statements
        if one.tables & written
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
