"""Find counters that a request reads and writes back, although none of its partners reaches them.

demi adds 1 to the counter itself, just before the request writes it. It cannot see whether a lock on
another row keeps real requests from doing that, so what it finds is only possible.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import NamedTuple

from demi.core.invariant import Detail, Severity
from demi.databases.model import REDIS, Row, statement_name
from demi.history.serial import TABLE
from demi.racing.anomaly import Difference, Grade
from demi.racing.comparison import ID_FIELD
from demi.racing.faults import (
    Effect,
    EffectKind,
    Fault,
    FaultFinding,
    FaultKind,
    at,
    lines_of,
    within,
)
from demi.racing.generated import as_unix_time
from demi.webapp.scenes.execution import Breakpoint, RunRecord
from demi.webapp.scenes.fault_runs import FaultRuns, FaultyRun
from demi.webapp.scenes.row_edits import add_one, key_column

TABLES_MAX = 3


class _Counters(NamedTuple):
    """The numbers that a request changes in one row, with the values that it leaves."""

    database: str
    table: str
    row: Row
    values: dict[str, float]

    def left_by(self, record: RunRecord, added: int) -> list[str]:
        """Return the columns that a run has left at their usual value plus `added`."""
        row = _same_row(record.tables[self.database].get(self.table, []), self.row)
        numbers = {name: value for name, value in row.items() if _is_number(value)}
        return [
            name
            for name, value in self.values.items()
            if math.isclose(numbers.get(name, math.nan), value + added)
        ]


def _is_number(value: object) -> bool:
    """Return whether a cell holds a number that is no time."""
    return (
        isinstance(value, int | float) and type(value) is not bool and as_unix_time(value) is None
    )


def _same_row(rows: Sequence[Row], row: Row) -> Row:
    """Return the only row with the key of another one, or an empty row."""
    key = key_column(row)
    found = [other for other in rows if other.get(key) == row[key]]
    return found[0] if len(found) == 1 else {}


class IncrementTrial:
    """Probes the tables that a request updates, apart from those that a second request has `reached`."""

    def __init__(self, runs: FaultRuns, reached: Collection[str] = ()) -> None:
        self._runs = runs
        self._reached = reached

    def plan(self) -> Sequence[Fault]:
        own = self._runs.pair.sequential((0, 1)).accesses_of(0)
        read = {
            table
            for access in own
            if not access.statement.locks
            for table in access.statement.reads
        }
        updated = {access.statement.table for access in own if access.statement.verb == "UPDATE"}
        tables = filter(self._find_counters, sorted((updated & read).difference(self._reached)))
        return [Fault(FaultKind.INCREMENT, table) for table in tables][:TABLES_MAX]

    def _find_counters(self, name: str) -> _Counters | None:
        """Return the first row of a table in which the request changes numbers."""
        runs = self._runs
        for database, tables in runs.pair.start.rows.items():
            is_sql = runs.scene.databases[database].address.engine != REDIS
            for table in (table for table in tables if is_sql and statement_name(table) == name):
                after = runs.sequential((0,)).tables[database].get(table, [])
                for row in (row for row in tables[table] if row not in after):
                    values = {
                        column: value
                        for column, value in _same_row(after, row).items()
                        if _is_number(value)
                        and value != row[column]
                        and not ID_FIELD.search(column)
                    }
                    if values:
                        return _Counters(database, table, row, values)
        return None

    def run(self, fault: Fault, breakpoint: Breakpoint | None = None) -> FaultyRun:
        return self._run(fault.place, True, breakpoint)

    def _run(self, name: str, is_late: bool, breakpoint: Breakpoint | None = None) -> FaultyRun:
        """Run the request, and add 1 to its counters before it begins, or just before it writes them."""
        counters = self._find_counters(name)
        requests = [self._runs.request]
        with self._runs.execution(requests, breakpoint) as execution:
            execution.start(0)
            while (access := execution.workers[0].pending) is not None:
                if counters is not None and (not is_late or name in access.statement.writes):
                    copy = self._runs.scene.databases[counters.database]
                    if add_one(copy, counters.table, counters.row, [*counters.values]):
                        execution.mark(1, f"adds 1 in {name}")
                    counters = None
                execution.proceed(0)
            return FaultyRun(execution.record(), requests, frozenset([name]))

    def check(self, fault: Fault, run: FaultyRun) -> Detail | None:
        runs = self._runs
        name = fault.place
        record = run.record
        counters = self._find_counters(name)
        has_added = any(mark.request == 1 for mark in record.marks)
        if (
            counters is None
            or not has_added
            or record.responses[0].status != runs.scene.observed.status
        ):
            return None
        lost = counters.left_by(record, 0)
        # A value that does not derive from the old one is meant to overwrite it.
        derived = counters.left_by(self._run(name, False).record, 1) if lost else []
        own = [access for access in record.accesses if name in access.statement.tables]
        index = next(n for n, access in enumerate(own) if name in access.statement.writes)
        if not (columns := [column for column in lost if column in derived]) or not index:
            return None
        read, write = own[index - 1 : index + 1]
        lines = lines_of(*map(record.frames_of, (read, write)))
        value = counters.values[columns[0]]
        finding = FaultFinding(
            f"lost update: {TABLE}{name}{within(lines[1])}",
            f"{runs.request.operation} reads {name}.{columns[0]}{at(lines[0])} and writes it back"
            f"{at(lines[1])}. An increment that demi made in between was lost.",
            Severity.POSSIBLE,
            [
                Difference(
                    Grade.STATE, TABLE + name, "", column, None, (f"{value}", f"{value + 1}")
                )
                for column in columns[::-1]
            ],
            "Compute the value in the UPDATE itself, or read it FOR UPDATE.",
            "another request changes that row without taking a lock that this one holds",
            [
                Effect(EffectKind.COMMIT, entry.statement.text, record.frames_of(entry))
                for entry in (read, write)
            ],
        )
        return runs.checker.describe(
            finding, runs.attempts(record), runs.attempts(runs.sequential((0,)))
        )
