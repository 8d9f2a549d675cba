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
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import msgspec

from demi.core.errors import DemiError
from demi.core.invariant import Detail, Severity
from demi.databases.model import SceneError
from demi.history.report_rows import REQUEST
from demi.history.serial import OTHERS
from demi.racing.anomaly import Grade
from demi.racing.checker import INVARIANT
from demi.racing.confirm import confirm
from demi.racing.excuses import is_session_table
from demi.racing.faults import Fault, FaultKind
from demi.racing.schedules import Schedule
from demi.racing.search import RaceSearch, Suspect
from demi.trace.model import Trace
from demi.webapp.accepted import load_accepted
from demi.webapp.scenes.backend import SceneBackend
from demi.webapp.scenes.execution import Execution, RunRecord
from demi.webapp.scenes.fault_runs import FaultRuns, FaultTrial
from demi.webapp.scenes.fault_world import record_fault
from demi.webapp.scenes.increments import IncrementTrial
from demi.webapp.scenes.jobs import EarlyJobTrial, SecondDeliveryTrial
from demi.webapp.scenes.messages import (
    CLIENTS,
    FAULTS,
    FIRST_REFUSAL_STATUS,
    FUNCTION,
    TASKS,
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
    find_readers,
    make_donor,
)
from demi.webapp.scenes.race_log import RaceLog
from demi.webapp.scenes.racing_request import Access, check_repetition
from demi.webapp.scenes.retries import RetryTrial
from demi.webapp.scenes.scene import Scene
from demi.webapp.scenes.second_client import build_second_client, kinds_of_client

MAX_WARM_UPS = 3
MAX_CACHES = 3
"""How often a scene begins again because its workers turn out to cache further tables."""
MAX_REPEATS = 12
"""The highest limit that is looked for."""
PARTNERS_IN_TEST = 2
DONORS_TRIED = 2
READERS_TRIED = 1
PAIRS_IN_BUDGET = 4
"""One pair may use this share of a scene's runs, and more only if the others leave some."""
_COUNTS = re.compile(r"\b(count|sum)\(|^(H?INCR|DECR|[SZ]CARD|LLEN)", re.I)
_INCREMENTS = re.compile(r"= ?\(?(\w+\.)?\w+ ?[+-] ?\?")


class _Unfinished(NamedTuple):
    """The search of a pair, and the schedules for which its share of the runs was too small."""

    pair: Pair
    backend: SceneBackend
    search: RaceSearch
    schedules: list[Schedule]


class Racer:
    """Races each request captured from the tests against itself and others, and skips pairs and findings
    that it has already seen.
    """

    def __init__(self, options: RaceOptions) -> None:
        self._options = options
        self._share = -(-options.runs // PAIRS_IN_BUDGET)
        self._accepted = load_accepted(Path(options.root))
        self._donors: list[Donor] = []
        self._paired: set[frozenset[str]] = set()
        self._log = RaceLog(options)
        self._began = time.monotonic()
        self._budget_ended = f"only its likeliest schedules were tried; raise {options.prefix}runs"
        self._damages: set[tuple[str, str, Severity]] = set()
        self._racy_inserts: set[tuple[str, str]] = set()
        """The table and the source line of each lazily created row whose race has been found."""

    def race(self, scene: Scene, report: SceneReport) -> None:
        """Race a scene. `report` is filled as the work goes, so that it survives a `SceneError`."""
        self._scene, self._report = scene, report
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
        """Return whether the scene belongs to this shard and to the time limit. If not, report that."""
        options = self._options
        observed = self._scene.observed
        operation = observed.request.operation
        if not options.shard.has(operation):
            self._report.elsewhere.add(operation)
            # This shard races its own operations against it.
            if observed.writes and not observed.is_refused_write:
                self._donors.append(make_donor(self._scene))
            return False
        if 0 < options.max_time < time.monotonic() - self._began:
            reason = f"the time ran out before it; raise {options.prefix}max-time"
            self._report.skips.add(Skip(reason, operation, is_partial=True, is_failure=True))
            self._report.is_out_of_time = True
            return False
        return True

    def _race_scene(self) -> None:
        """Check that the request works on the copy, and race it against itself and against other requests."""
        scene, report, self._runs_left = self._scene, self._report, self._options.runs
        own = self._pair(Partner(Donor(scene.observed)), self._make_config())
        self._reached: set[str] = set()
        """The tables that a second request of the same operation has written too."""
        self._unfinished: list[_Unfinished] = []
        if scene.is_other_body:
            if scene.observed.is_refused_write:
                return
            self._race_partners(own)
            self._use_remaining_runs()
            self._donors.append(make_donor(scene))
            return
        twice = own.sequential((0, 1))
        self._check_copy(twice)
        if scene.observed.is_refused_write:
            self._search(own)
            self._use_remaining_runs()
            return
        if not scene.observed.writes:
            self._inject_faults(own)
            return
        if scene.workers.may_reuse:
            again = own.sequential((0, 1), OTHERS[0])
            if _statuses(again) != _statuses(twice):
                raise StaleWorkerError
            check_repetition(twice.accesses, again.accesses)
        if warmed := self._race_itself(own, twice):
            self._race_at_limit(warmed)
            self._race_partners(warmed)
            if self._checks(CLIENTS):
                self._race_second_clients(warmed)
            self._use_remaining_runs()
            self._inject_faults(warmed)
            self._donors.append(make_donor(scene))
            return
        self._use_remaining_runs()
        if not report.raced:
            reason = "it only creates a row whose race is reported for another operation"
            report.skips.add(Skip(reason, scene.observed.request.operation))

    def _checks(self, name: str) -> bool:
        """Return whether to make one of the optional checks, all of which need forks of the test."""
        return name not in self._options.without and self._scene.start_request is None

    @contextmanager
    def _skipping(self, what: str) -> Iterator[None]:
        """Return a context for a part of the scene's work, whose failure is listed and ends only that."""
        try:
            yield
        except StaleWorkerError:
            raise
        except SceneError as error:
            self._skip(f"{what}, because {error}")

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
        if self._scene.observed.writes and not record.writes_of(0):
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
                config = self._make_config(warm)
                warmed = self._pair(Partner(Donor(self._scene.observed)), config)
                again = warmed.sequential((0, 1))
                # A form that refuses a row which exists may still redirect, and write its session.
                if not _succeeds(again, 0) or _updated(twice) - {*warm} - again.writes_of(0):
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
        if not _may_have_limit(twice) or not _succeeds(twice, 1):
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
            self._search(self._pair(Partner(Donor(self._scene.observed)), config))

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
        donors = (alike if self._checks(CLIENTS) else []) if alike else self._donors
        from_others = list(find_partners_in_other_tests(self._scene, donors))
        readers = [[partner] for partner in find_readers(self._scene) if self._checks(CLIENTS)]
        groups = (in_test, PARTNERS_IN_TEST), (from_others, DONORS_TRIED), (readers, READERS_TRIED)
        for candidates, attempts in groups[1:2] if self._scene.is_other_body else groups:
            fresh = (ways for ways in candidates if self._pair_key(ways[0]) not in self._paired)
            for _, ways in zip(range(attempts), fresh, strict=False):
                for partner in ways:
                    if self._race_partner(own, partner):
                        self._paired.add(self._pair_key(ways[0]))
                        break
            if next(fresh, None) is not None:
                self._skip("it was raced only against the likeliest of its related requests")

    def _race_second_clients(self, own: Pair) -> None:
        """Race the request against itself as other clients send it, if its own copy cannot stand for them."""
        twice = own.sequential((0, 1))
        own_writes = twice.writes_of(0)
        # A lock on one's own row, or a guard on it, holds up a copy but not another client.
        locks = any(access.statement.locks - access.statement.writes for access in twice.accesses)
        if _succeeds(twice, 1) and twice.writes_of(1) >= own_writes and not locks:
            return
        for kinds in kinds_of_client(self._scene, own.start):
            with self._skipping("it was not raced against a second client"):
                if pair := self._second_client(own, kinds):
                    self._runs_left = max(self._runs_left, self._share)
                    self._search(pair)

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

    def _inject_faults(self, own: Pair) -> None:
        """Make the checks that need only the request itself."""
        runs, request = FaultRuns(own), own.requests[0]
        trials: list[FaultTrial] = []
        with self._skipping("it got no faults"):
            if self._checks(CLIENTS) and request.is_http:
                trials.append(IncrementTrial(runs, self._reached))
            if (self._checks(TASKS) or self._checks(FAULTS)) and own.sequential((0, 1)).responses[
                0
            ].effect_count:
                response = runs.sequential((0,)).responses[0]
                if response.status != self._scene.observed.status:
                    raise SceneError(
                        f"its status is {response.status} unless its jobs run inside it"
                    )
            if self._checks(TASKS):
                trials += [EarlyJobTrial(runs), SecondDeliveryTrial(runs)]
            if self._checks(FAULTS):
                trials.append(retries := RetryTrial(runs))
                if not retries.is_complete:
                    self._skip("only the likeliest of its points of failure were tried")
            for trial in trials:
                for fault in trial.plan():
                    with self._skipping(f"one fault ({fault.kind}) was not checked"):
                        self._try_fault(runs, trial, fault)

    def _try_fault(self, runs: FaultRuns, trial: FaultTrial, fault: Fault) -> None:
        """Inject a fault. If it shows something new, record it on new workers and report it."""
        detail, pair = trial.check(fault, trial.run(fault)), runs.pair
        self._report.faults += 1
        self._report.faulted.add(pair.requests[0].operation)
        if detail is None:
            return
        # Crashes at several points of one request that leave the same table wrong are one defect.
        damage = pair.requests[0].operation, detail.key.partition(" in ")[0], detail.severity
        if damage in self._damages:
            return
        self._damages.update([damage] if fault.kind is FaultKind.CRASH else ())

        def record() -> Trace | None:
            is_proved = detail.severity in (Severity.FAILURE, Severity.POSSIBLE)
            with self._scene.workers.reusing(False):
                trace = record_fault(FaultRuns(self._renew(pair)) if is_proved else runs, fault)
            seen = trace.violation
            if seen and (seen.detail.key, seen.severity) == (detail.key, detail.severity):
                return trace
            return None

        self._keep(detail, pair, record, pair.outcomes.commands()[:1])

    def _pair_key(self, partner: Partner) -> frozenset[str]:
        """Return what identifies a pair across scenes, so that it is raced only once."""
        own, other = self._scene.observed, partner.donor.observed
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
        pair = self._pair(partner, own.config, like=own)
        if pair.is_symmetric:
            return True
        is_reader = not partner.donor.observed.writes
        if is_reader:
            self._runs_left = max(self._runs_left, self._share)
        if self._runs_left <= 0:
            option = f"{self._options.prefix}runs"
            self._skip(f"the budget ended before all partners were tried; raise {option}")
            return False
        try:
            record = pair.sequential((1, 0))
        except StaleWorkerError:
            raise
        except SceneError as error:  # It may need something that this scene does not have.
            self._skip(f"it was not raced against {pair.requests[1].operation}, because {error}")
            return False
        if record.responses[1].status != partner.donor.observed.status:
            return False
        if is_reader:
            if not _may_see_half(own.sequential((0, 1)).accesses_of(0), record.accesses_of(1)):
                return True
        elif not _succeeds(record, 1):
            return False
        self._search(pair)
        return True

    def _search(self, pair: Pair) -> set[str]:
        """Search a pair, report what is new, and return the tables that were involved in races."""
        backend = SceneBackend(pair, self._renew)
        search = RaceSearch(backend, pair.scenario)
        schedules = [*search.schedules()]
        budget = max(0, min(self._runs_left, self._share))
        schedules, rest = schedules[:budget], schedules[budget:]
        self._runs_left -= len(schedules)
        if self._options.exhaustive:
            failing, is_complete = backend.explore(self._options.runs)
            schedules += failing
            if not is_complete:
                self._skip(self._budget_ended)
        elif rest:
            self._unfinished.append(_Unfinished(pair, backend, search, rest))
        for schedule in schedules:
            search.run(schedule)
        if pair.checker.is_unsteady(pair.scenario):
            self._skip(
                "equal sequential runs are answered differently, so there is nothing to compare with"
            )
        elif schedules or self._options.exhaustive:
            self._report.pairs += 1
            self._report.pair_names.add((pair.requests[0].operation, pair.requests[1].operation))
            self._report.raced.add(self._scene.observed.request.operation)
        if pair.requests[0].operation == pair.requests[1].operation:
            self._reached |= pair.sequential((0, 1)).writes_of(1)
        self._report_suspects(backend, pair, search.suspects)
        return {table for suspect in search.suspects for table in suspect.finding.tables}

    def _use_remaining_runs(self) -> None:
        """Give the runs that are left to the pairs with untried schedules, those with the fewest first."""
        waiting = sorted(self._unfinished, key=lambda entry: len(entry.schedules))
        for index, (pair, backend, search, schedules) in enumerate(waiting):
            if pair.checker.is_unsteady(pair.scenario):
                continue
            budget, known = max(0, -(-self._runs_left // (len(waiting) - index))), search.suspects
            for schedule in schedules[:budget]:
                self._runs_left -= 1
                search.run(schedule)
            if schedules[budget:]:
                self._skip(self._budget_ended)
            self._report_suspects(backend, pair, search.suspects, known)

    def _report_suspects(
        self,
        backend: SceneBackend,
        pair: Pair,
        suspects: Sequence[Suspect],
        known: Sequence[Suspect] = (),
    ) -> None:
        """Report the serious suspects of a pair or else its notes, apart from those that are `known`."""
        serious = [
            entry for entry in suspects if entry.finding.detail.severity is not Severity.NOTE
        ]
        first_of_kind: dict[object, Suspect] = {}
        # A message in the session only repeats what has gone wrong in another table.
        for other in [entry for entry in serious if not _is_about_session(entry)][:1]:
            if other.finding.detail.rank > Grade.ERROR:
                first_of_kind = dict.fromkeys(
                    map(_kind_of, filter(_is_about_session, serious)), other
                )
        # A page that shows half of another request's work is too common even for a note.
        for suspect in (serious or suspects) if pair.partner.donor.observed.writes else serious:
            first = first_of_kind.setdefault(_kind_of(suspect), suspect)
            if first is not suspect:
                self._skip(f"{suspect.finding.headline} has the cause of {first.finding.headline}")
            elif not any(suspect is other for other in known):
                self._report_race(backend, pair, suspect)

    def _renew(self, pair: Pair) -> Pair:
        """Return an equal pair that makes its sequential runs anew."""
        fresh = self._pair(pair.partner, pair.config, like=pair)
        fresh.adopt_repetitions(pair)
        return fresh

    def _report_race(self, backend: SceneBackend, pair: Pair, suspect: Suspect) -> None:
        """Unless a suspect has been reported, record it on new workers and add its trace to the report."""
        detail = suspect.finding.detail

        def record() -> Trace | None:
            trace = confirm(backend, suspect)
            if trace is None and not backend.is_fresh:
                raise StaleWorkerError
            return trace

        commands = [command for label, command, _ in detail.rows if label == REQUEST]
        self._keep(detail, pair, record, commands)

    def _keep(
        self, detail: Detail, pair: Pair, record: Callable[[], Trace | None], commands: list[str]
    ) -> None:
        """Add a finding to the report, or list it as unconfirmed. `RaceLog.add` explains the arguments."""
        if not self._log.add(self._report, detail, pair.config.test, record, commands):
            self._skip(f"{INVARIANT}/{detail.key} appeared once and did not repeat")


def _may_see_half(writer: Sequence[Access], reader: Sequence[Access]) -> bool:
    """Return whether a reader can see a state that is neither before nor after all of a writer's work."""
    written = {table for access in writer for table in access.statement.writes}
    queries = [access.statement.reads & written for access in reader]
    read = {table for tables in queries for table in tables}
    changes = sum(bool(access.statement.writes & read) for access in writer)
    return sum(map(bool, queries)) > 1 or changes > 1


def _is_about_session(suspect: Suspect) -> bool:
    """Return whether a suspect is named after a write of a session."""
    table = re.search(r": table (\S+) in ", suspect.finding.detail.key)
    return table is not None and is_session_table(table[1])


def _kind_of(suspect: Suspect) -> object:
    """Return what the suspects of one pair share if they are one defect.

    A row that vanishes makes each later query of it raise the same exception, on a line of its own.
    """
    finding = suspect.finding
    is_error = finding.detail.rank == Grade.ERROR and finding.tables
    place = (*finding.tables,) if is_error else (finding.headline, finding.columns)
    return finding.headline.partition(" in ")[0], place, finding.detail.severity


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
    statements, written = [access.statement for access in twice.accesses_of(0)], twice.writes_of(0)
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
