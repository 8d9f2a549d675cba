"""Grade a concurrent run of a pair with the common checker, and say under which conditions that holds."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from demi.core.invariant import Detail, Violation
from demi.databases.model import SQLITE, statement_name
from demi.history.anomaly import RACE, Anomaly, Grade
from demi.history.grading import GradedChecker
from demi.history.racing import name_sources
from demi.history.serial import OTHERS, TABLE, HttpResult, Scenario, ServiceRun, Statement
from demi.webapp.accepted import AcceptedList
from demi.webapp.results import outgoing_results
from demi.webapp.scenes.execution import RunRecord
from demi.webapp.scenes.messages import IDEMPOTENCY_KEY, Request, Response
from demi.webapp.scenes.racing_request import Access
from demi.webapp.scenes.scene import Scene, StartState
from demi.webapp.scenes.world import REQUEST_NODES
from demi.webapp.verdict import to_detail

RAISED, DATABASE, CAVEAT = "raised", "database", "caveat"
"""The labels of the rows that scenes add to a report."""
DATABASE_LOCKED = "database is locked"
MAX_RACE_ROWS = 6
_HISTORY_TABLE = re.compile(
    rf"{TABLE}(.*[_.])?(historical\w+|(audit|history|version|revision|(audit)?log(entry)?)s?)"
)
Sequential = Callable[[tuple[int, ...], int], RunRecord]


class PairChecker:
    """Compares the concurrent runs of one pair with the runs that `sequential` makes."""

    def __init__(
        self,
        scene: Scene,
        start: StartState,
        requests: Sequence[Request],
        sequential: Sequential,
        accepted: AcceptedList,
    ) -> None:
        self._accepted = accepted
        self._scene, self._start, self._requests, self._sequential = (
            scene,
            start,
            requests,
            sequential,
        )
        self._scenario = Scenario(
            (),
            tuple(
                {"operation": request.operation, "method": request.method} for request in requests
            ),
        )
        # One repetition usually shows which values are generated. A second is made before a report.
        self._quick, self._thorough = self._make_checker(OTHERS[0]), self._make_checker(OTHERS[-1])
        self._tables: dict[str, list[str]] = {}

    def _make_checker(self, last_variant: int) -> GradedChecker:
        """Return a checker that repeats sequential runs with random variants up to `last_variant`."""
        return GradedChecker(
            lambda _, order, variant: self._run_sequentially(order, min(variant, last_variant)),
            accepts=self._accepted.accepts,
            back_to_back=False,
        )

    def check(self, record: RunRecord) -> Detail | None:
        """Return how a run differs from every sequential order, or None if one order explains it."""
        seen = self._service_run(record)
        anomaly = self._quick.check(self._scenario, seen)
        if anomaly is not None and anomaly.grade > Grade.ERROR:
            anomaly = self._thorough.check(self._scenario, seen)
        return None if anomaly is None else self._describe(_demote_history(anomaly), record)

    def tables_of(self, violation: Violation) -> list[str]:
        """Return the tables on which the requests of a finding race."""
        return self._tables.get(violation.detail.key, [])

    def inconclusive_reason(self) -> str:
        """Return why the runs of this pair could not be checked, or ""."""
        if any(checker.is_unsteady(self._scenario) for checker in (self._quick, self._thorough)):
            return "equal sequential runs are answered differently, so there is nothing to compare with"
        return ""

    def _run_sequentially(self, order: tuple[int, ...], variant: int) -> ServiceRun:
        """Run the requests sequentially in this order, or mirror the other order's run if
        they are equal.
        """
        if not order:
            return self._service_run(RunRecord({}, [], {}))
        if self._requests[0] == self._requests[1] and order[0] == 1:
            mirrored = self._run_sequentially(tuple(1 - index for index in order), variant)
            return replace(mirrored, at_once=mirrored.at_once[::-1], statements=())
        return self._service_run(self._sequential(order, variant))

    def _service_run(self, record: RunRecord) -> ServiceRun:
        """Convert a run to the form that the common checker compares."""
        results: list[HttpResult | None] = [None] * len(self._requests)
        finished = [
            *dict.fromkeys(
                [*(access.request for access in reversed(record.accesses)), *record.responses]
            )
        ]
        for index, response in record.responses.items():
            operation = self._requests[index].operation
            asked, answered = f"{REQUEST_NODES[index]}: {operation}", 3 - finished.index(index)
            results[index] = HttpResult(
                operation, response.status, response.body, 1, answered, asked
            )
        state, references = [], {}
        for name, copy in self._scene.databases.items():
            prefix = "" if name == "db" else f"{name}."
            tables = self._start.rows[name] | record.tables.get(name, {})
            state += [
                HttpResult(f"{TABLE}{prefix}{table}", 200, rows) for table, rows in tables.items()
            ]
            for table, columns in copy.references.items():
                references[prefix + table] = {
                    column: prefix + target for column, target in columns.items()
                }
        sent = defaultdict[str, list[dict[str, object]]](list)
        for response in record.responses.values():
            for destination, messages in response.effects.items():
                keys = {message.get(IDEMPOTENCY_KEY) for message in sent[destination]} - {None}
                sent[destination] += [
                    new for new in messages if new.get(IDEMPOTENCY_KEY) not in keys
                ]
        state += outgoing_results(sent)
        statements = tuple(
            Statement(access.request, access.statement.text, _source(access.call.frames))
            for access in record.accesses
        )
        return ServiceRun(
            (), tuple(results), tuple(state), statements=statements, references=references
        )

    def _describe(self, anomaly: Anomaly, record: RunRecord) -> Detail:
        """Turn an anomaly into a finding that names its cause, its statements and its database."""
        failed = {index: response for index, response in record.responses.items() if response.error}
        racing = _racing_accesses(anomaly, record, [*failed])
        key = anomaly.key
        if anomaly.grade is Grade.ERROR and failed:
            key = _error_key(next(iter(failed.values())))
        elif anomaly.grade > Grade.ERROR and (stale := _stale_write(racing, record)):
            place = name_sources([_source(stale.call.frames)])
            key = f"{key.partition(':')[0]}: {TABLE}{stale.statement.table} in {place}"
        detail = to_detail(anomaly, self._accepted, REQUEST_NODES)
        if key.endswith(DATABASE_LOCKED) and not anomaly.is_accepted:
            detail = self._describe_lock_error(anomaly)
        self._tables[key] = sorted({access.statement.table for access in racing})
        rows = [row for row in anomaly.rows if row[0] != RACE]
        rows += [
            (RAISED, f"{REQUEST_NODES[index]}: {response.error}", "")
            for index, response in failed.items()
        ]
        rows += [
            (
                RACE,
                f"{REQUEST_NODES[access.request]}: {' < '.join(access.call.frames[:2])}",
                access.statement.text,
            )
            for access in racing
        ]
        copies = self._scene.databases.values()
        rows += [
            (DATABASE, ", ".join(filter(None, (copy.product, copy.isolation))), "")
            for copy in copies
        ]
        rows += [(CAVEAT, caveat, "") for caveat in _caveats(racing, record)]
        return replace(detail, key=key, rows=tuple(rows))

    def _describe_lock_error(self, anomaly: Anomaly) -> Detail:
        """Return the finding for SQLite's "database is locked" error.

        It has the same cause under all operations, so one entry can accept it.
        """
        differences = (replace(anomaly.differences[0], part=DATABASE_LOCKED),)
        is_accepted = self._accepted.accepts(differences[0], anomaly.operations)
        general = replace(
            anomaly, differences=differences, accepted=differences if is_accepted else ()
        )
        detail = to_detail(general, self._accepted, REQUEST_NODES)
        return replace(detail, advice=re.sub(r"(?m)^operations = .*\n", "", detail.advice))


def _demote_history(anomaly: Anomaly) -> Anomaly:
    """Downgrade an anomaly to a note if only an audit table differs, which rightly records both requests."""
    parts = {difference.part for difference in anomaly.differences if difference.grade > Grade.NOTE}
    if any(part.endswith("_version") for part in parts):
        parts.discard(f"{TABLE}transaction")  # SQLAlchemy-Continuum numbers its versions there.
    if not parts or not all(map(_HISTORY_TABLE.fullmatch, parts)):
        return anomaly
    text = f"Only the history in {min(parts)} differs from that of a sequential order."
    notes = tuple(replace(entry, grade=Grade.NOTE, text=text) for entry in anomaly.differences)
    return anomaly if anomaly.is_accepted else replace(anomaly, differences=notes)


def _source(frames: Sequence[str]) -> str:
    """Return the `file:line` of the innermost frame, or ""."""
    return frames[0].rpartition(" ")[0] if frames else ""


def _error_key(response: Response) -> str:
    """Name an error by its cause, so that it is one finding under all operations."""
    if DATABASE_LOCKED in response.error:
        return f"error: {DATABASE_LOCKED}"
    place = name_sources([_source(response.error_frames)]) if response.error_frames else "a library"
    return f"error: {response.error.partition(':')[0]} in {place}"


def _racing_accesses(anomaly: Anomaly, record: RunRecord, failed: Sequence[int]) -> list[Access]:
    """Return what shows the race: each request's first write to a table, and its read before that."""
    written = record.writes_of(0) | record.writes_of(1)
    users = [
        {table for access in record.accesses_of(index) for table in access.statement.tables}
        for index in (0, 1)
    ]
    read = {
        table
        for access in record.accesses
        if not access.statement.writes
        for table in access.statement.reads
    }
    shared = written & users[0] & users[1]
    parts = [difference.part.removeprefix(TABLE) for difference in anomaly.differences]
    wrong = {statement_name(part) for part in parts} | {
        re.sub(r"^redis\d*\.", "", part) for part in parts
    }
    last = {
        access.statement.table for index in failed for access in _table_accesses(record, index)[-1:]
    }
    tables = (
        (shared & wrong & read) or (shared & last) or (shared & read) or (shared & wrong) or shared
    )
    chosen: list[Access] = []
    for index in (0, 1):
        for table in sorted(tables):
            own = [
                access
                for access in _table_accesses(record, index)
                if table in access.statement.tables
            ]
            first_write = next(
                (n for n, access in enumerate(own) if table in access.statement.writes), len(own)
            )
            chosen += own[max(0, first_write - 1) : first_write + 1]
    ordered = [access for access in record.accesses if access in chosen]
    return (
        ordered
        if len(ordered) <= MAX_RACE_ROWS
        else ordered[: MAX_RACE_ROWS // 2] + ordered[-MAX_RACE_ROWS // 2 :]
    )


def _stale_write(racing: Sequence[Access], record: RunRecord) -> Access | None:
    """Return the first write of the preempted request that rests on a read which has become outdated.

    It names the defect, whichever request happens to be the other one.
    """

    def is_stale(write: Access) -> bool:
        """Return whether a write follows a read of its table by the same request and a write by the other."""
        table, earlier = write.statement.table, record.accesses[: record.accesses.index(write)]
        own = [access.statement for access in earlier if access.request == write.request]
        other = [access.statement for access in earlier if access.request != write.request]
        has_read = any(table in statement.reads for statement in own)
        return has_read and any(table in statement.writes for statement in other)

    stale = [
        write
        for write in racing
        if write.statement.writes and write.call.frames and is_stale(write)
    ]
    return next((write for write in stale if write.request == stale[-1].request), None)


def _table_accesses(record: RunRecord, request: int) -> list[Access]:
    """Return the statements of one request that name a table."""
    return [access for access in record.accesses_of(request) if access.statement.table]


def _caveats(racing: Sequence[Access], record: RunRecord) -> Iterator[str]:
    """Yield the ways in which production may differ from the tests that matter for this finding."""
    on_sqlite = [
        access for access in record.accesses if access.link.database.address.engine == SQLITE
    ]
    writes = [access for access in racing if access.statement.writes]
    if any(
        lock.call.asks_row_lock
        and all(lock.ordinal < write.ordinal for write in writes if write.request == lock.request)
        for lock in on_sqlite
    ):
        yield (
            "The code asks for FOR UPDATE, which SQLite ignores. On PostgreSQL or MySQL that lock may prevent"
            " this race; run the tests on the engine of production."
        )
    if any(DATABASE_LOCKED in response.error for response in record.responses.values()):
        yield (
            "SQLite fails a transaction that has read and then writes while another one writes; BEGIN"
            " IMMEDIATE avoids that. Other engines let both go on, and may show races that this error hides."
        )
    if lock := next(
        (access.call.process_lock for access in racing if access.call.process_lock), ""
    ):
        yield f"An in-process lock is held ({lock}). It protects a single worker process, but not two."
