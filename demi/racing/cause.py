"""Find the statements that race in a concurrent run, and name each cause by its source line.

The typical cause is a *stale write*: a request reads a table, the other one writes it, and the first then
writes it too. That line names the defect, whichever request happens to be the other one.

A helper that neither makes the read nor names the table or a column, such as a common `execute`, does not
name a race; its caller does. The tables of one function are one finding, and other functions get their own,
so that a lost page counter in a middleware cannot stand in for a lost payment in the same run.
"""

from __future__ import annotations

import linecache
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, groupby
from zlib import crc32

from demi.core.invariant import Detail
from demi.databases.clauses import read_clauses
from demi.databases.statements import ANY_TABLE, written_tables
from demi.history.report_rows import RACE
from demi.history.serial import MEMORY, TABLE, Raised, Statement
from demi.racing.anomaly import Anomaly, Difference, Grade

DATABASE_LOCKED = "database is locked"
STATEMENTS_MAX = 12
ALL_STATEMENTS_MAX = 8
"""If no more different statements use the racing tables, the report shows all of them."""
_DEFINITION = re.compile(r"(\s*)(?:async\s+)?def\s+(\w+)")


@dataclass(frozen=True, slots=True)
class Cause:
    """One defect, with the part of an anomaly that it explains."""

    headline: str
    """The grade and the place, as in `wrong state: table stock in buy:5f21`. It holds no values."""
    anomaly: Anomaly
    tables: Sequence[str]
    """The tables on which the requests race."""
    statements: Sequence[Statement]
    """What shows the race, in the order of execution. Shared wrappers are gone from the stacks."""
    write: str = ""
    """If the headline names something else than the table of the stale write: the same for that table."""


@dataclass(frozen=True, slots=True)
class _StaleWrite:
    """A write that rests on an outdated read, and the frames of its stack from the responsible one on."""

    statement: Statement
    frames: Sequence[str]

    @property
    def table(self) -> str:
        """The table that it writes."""
        return self.statement.access.table

    @property
    def wrappers(self) -> set[str]:
        """The functions that only pass the statement on."""
        return {*map(_function_of, self.statement.frames[: -len(self.frames)])}


def find_causes(anomaly: Anomaly) -> list[Cause]:
    """Return the causes of an anomaly, the worst first. There is always at least one."""
    statements = anomaly.seen.statements
    has_sources = any(entry.frames for entry in statements) or any(
        error.frames for error in anomaly.seen.errors.values()
    )
    if anomaly.grade is Grade.ERROR and anomaly.seen.errors and has_sources:
        return [_name_error(anomaly)]
    if anomaly.grade <= Grade.ERROR or anomaly.differences[0].part.startswith(MEMORY):
        return [_cause(f"{anomaly.title}: {anomaly.differences[0].part}", anomaly)]
    if not anomaly.is_accepted and len(parts := _split(anomaly)) > 1:
        causes = [_name_write(replace(anomaly, differences=own), write) for write, own in parts]
        return sorted(causes, key=lambda cause: -cause.anomaly.grade)
    tables = _racing_tables(statements, anomaly.differences)
    if write := next(_stale_writes(statements, tables), None):
        return [_name_write(anomaly, write)]
    return [_cause(_name_by_all_writes(anomaly), anomaly)]


def _split(anomaly: Anomaly) -> list[tuple[_StaleWrite, tuple[Difference, ...]]]:
    """Divide the differences among the functions whose stale writes explain them.

    A function explains all tables that it writes, so one defect stays one finding. A counter elsewhere, as
    in a middleware, explains only its own table, and so cannot stand in for a worse defect.
    """
    statements = anomaly.seen.statements
    parts = list[tuple[_StaleWrite, tuple[Difference, ...]]]()
    stale = [*_stale_writes(statements, _shared_tables(statements))]
    left = list(anomaly.differences)
    while stale and (serious := [entry for entry in left if entry.grade > Grade.ERROR]):
        wrong = {difference.table for difference in serious}
        write = next((write for write in stale if write.table in wrong), stale[0])
        function = _function_of(write.frames[0])
        inside = {other.table for other in stale if _function_of(other.frames[0]) == function}
        stale = [other for other in stale if other.table not in inside]
        inside |= {
            table
            for statement in statements
            if function in map(_function_of, statement.frames)
            for table in statement.access.writes
        } - {other.table for other in stale}
        own = [entry for entry in left if entry.table in inside or write.table not in wrong]
        parts.append((write, tuple(own)))
        left = [entry for entry in left if entry not in own]
    if parts and left:
        write, first = parts[0]
        parts[0] = write, tuple(entry for entry in anomaly.differences if entry in (*first, *left))
    return parts


def _name_write(anomaly: Anomaly, write: _StaleWrite) -> Cause:
    """Return the cause that a stale write is."""
    place = name_frames(write.frames[:1])
    name = f"{anomaly.title}: {TABLE}{write.table} in {place}"
    # The headline and the sentence below it must speak of the same thing.
    ordered = sorted(
        anomaly.differences, key=lambda entry: (-entry.grade, entry.table != write.table)
    )
    if not anomaly.is_accepted:
        anomaly = replace(anomaly, differences=tuple(ordered))
    cause = _cause(name, anomaly, [write.table], write.wrappers)
    if ordered[0].grade is Grade.STATE and ordered[0].table != write.table:
        return replace(
            cause, headline=f"{anomaly.title}: {ordered[0].subject} in {place}", write=name
        )
    return cause


def _name_by_all_writes(anomaly: Anomaly) -> str:
    """Return the headline of a race without a stale write: its writing lines, or else its operations."""
    statements = anomaly.seen.statements
    worst = anomaly.differences[0]
    shared = _shared_tables(statements)
    read = _read_tables(statements)
    wrong = shared & {difference.table for difference in anomaly.differences}
    tables = (wrong & read) or (wrong | (shared & read)) or shared
    wrappers = _shared_lines(statements)
    sources = {
        (_responsible_frames(entry, entry) if entry.frames[0] in wrappers else entry.frames)[0]
        for entry in statements
        if entry.frames and written_tables(entry.sql) and entry.access.tables & tables
    }
    where = name_frames(sources) if sources else " + ".join(anomaly.operations)
    return f"{anomaly.title}: {worst.subject + ' in ' if worst.request is None else ''}{where}"


def _name_error(anomaly: Anomaly) -> Cause:
    """Name an error by its exception and line, so that it is one finding under all operations."""
    statements = anomaly.seen.statements
    errors = anomaly.seen.errors
    position, error = next(iter(errors.items()))
    last = {entry.request: entry for entry in statements if entry.access.table}
    tables = _shared_tables(statements) & {
        last[index].access.table for index in errors if index in last
    }
    if DATABASE_LOCKED in error.text:
        return _cause(f"{anomaly.title}: {DATABASE_LOCKED}", anomaly, sorted(tables))
    frames = _error_frames(error, last.get(position), statements)
    place = name_frames(frames[:1]) if frames else "a library"
    wrappers = {*map(_function_of, error.frames[: -len(frames)])}
    headline = f"{anomaly.title}: {error.text.partition(':')[0]} in {place}"
    return _cause(headline, anomaly, sorted(tables), wrappers)


def _error_frames(
    error: Raised, last: Statement | None, statements: Sequence[Statement]
) -> Sequence[str]:
    """Return the stack of an exception, without the wrappers through which a statement has raised it."""
    if last is None or last.frames[:1] != error.frames[:1]:
        return error.frames
    earlier = statements[: statements.index(last)]
    read = next((entry for entry in reversed(earlier) if entry.request == last.request), last)
    return _responsible_frames(last._replace(frames=error.frames), read)


# ---- which statements race


def _shared_tables(statements: Sequence[Statement]) -> set[str]:
    """Return the tables that one request writes and another one uses."""
    users: dict[str, set[int]] = {}
    for statement in statements:
        for table in statement.access.tables:
            users.setdefault(table, set()).add(statement.request)
    written = {table for statement in statements for table in statement.access.writes}
    return {table for table in written - {ANY_TABLE} if len(users[table]) > 1}


def _shared_lines(statements: Sequence[Statement]) -> set[str]:
    """Return the lines that send different statements for different callers, as a common `execute` does."""
    return {
        first.frames[0]
        for first, second in combinations(
            {(entry.sql, entry.frames): entry for entry in statements}.values(), 2
        )
        if first.frames
        and first.frames[:1] == second.frames[:1]
        and first.frames != second.frames
        and first.sql != second.sql
    }


def _read_tables(statements: Sequence[Statement]) -> set[str]:
    """Return the tables of the queries."""
    return {
        table for entry in statements if not entry.access.writes for table in entry.access.reads
    }


def _racing_tables(statements: Sequence[Statement], differences: Sequence[Difference]) -> set[str]:
    """Return the likeliest tables of a race. Two blind writes rarely are one if there is a stale read."""
    shared = _shared_tables(statements)
    read = shared & _read_tables(statements)
    wrong = shared & {difference.table for difference in differences}
    return (wrong & read) or read or wrong or shared


def _stale_writes(
    statements: Sequence[Statement], tables: Collection[str]
) -> Iterator[_StaleWrite]:
    """Yield each request's first write of a table if it is stale, those of the preempted request first."""
    found = []
    written = set[tuple[int, str]]()
    for index, write in enumerate(statements):
        table = write.access.table
        earlier = statements[:index]
        if (
            table not in tables
            or table not in write.access.writes
            or (write.request, table) in written
        ):
            continue
        written.add((write.request, table))
        reads = [
            entry
            for entry in earlier
            if entry.request == write.request and table in entry.access.reads
        ]
        is_overtaken = any(request != write.request and name == table for request, name in written)
        if reads and is_overtaken and write.frames:
            frames = _responsible_frames(write, reads[-1])
            found.append(_StaleWrite(write, frames))
    last = found[-1].statement.request if found else None
    yield from sorted(found, key=lambda write: write.statement.request != last)


def _responsible_frames(write: Statement, read: Statement) -> Sequence[str]:
    """Return the stack of a write, from the first function on that is about its data.

    That function has also made the read, or it names the table or a column. One that does neither, such as a
    common `execute` or `commit`, would give all races the same name.
    """
    table_words = re.split(r"[\W_]+", write.access.table)
    names = [
        *(word.removesuffix("s") for word in table_words),
        *sorted(read_clauses(write.sql).assignments()[0]),
    ]
    words = [name.lower() for name in names if len(name) > 2]
    for depth, frame in enumerate(write.frames):
        callers = write.frames[depth + 1 : depth + 2]
        has_read = any(
            other != frame
            and _function_of(other) == _function_of(frame)
            and read.frames[index + 1 : index + 2] == callers
            for index, other in enumerate(read.frames)
        )
        text = _function_text(source_of(frame)).lower()
        if has_read or any(word in text for word in words):
            return write.frames[depth:]
    own = (depth for depth, frame in enumerate(write.frames) if frame not in read.frames)
    return write.frames[next(own, 0) :]


def _cause(
    headline: str, anomaly: Anomaly, tables: Sequence[str] = (), wrappers: Collection[str] = ()
) -> Cause:
    """Return a cause with the statements on its tables, and always with those on the tables that differ."""
    statements = anomaly.seen.statements
    if not tables or anomaly.grade > Grade.ERROR:
        likeliest = _racing_tables(statements, anomaly.differences)
        tables = (
            [*dict.fromkeys([*tables, *sorted(likeliest)])] if likeliest >= {*tables} else tables
        )
    wrong = [entry.table for entry in anomaly.differences if entry.table]
    listed = [*dict.fromkeys([*tables[:1], *wrong, *tables])]
    shown = _select_statements(statements, listed)
    if not _interleave(shown):
        # The race is on another table, as when a stale read decides whether a history row is written.
        used = ((table, _on_tables(statements, [table])) for table in _shared_tables(statements))
        if racing := sorted(table for table, entries in used if _interleave(entries)):
            shown = _select_statements(statements, [*dict.fromkeys([*racing[:1], *listed])])
    if shown and anomaly.grade is Grade.ERROR:
        shown = _with_last_statements(anomaly, shown, tables)
    return Cause(headline, anomaly, sorted(tables), [_without(entry, wrappers) for entry in shown])


def _interleave(statements: Sequence[Statement]) -> bool:
    """Return whether a request goes on after another one has come between."""
    turns = [request for request, _ in groupby(entry.request for entry in statements)]
    return len(turns) > len({*turns})


def _on_tables(statements: Sequence[Statement], tables: Sequence[str]) -> list[Statement]:
    return [entry for entry in statements if entry.access.tables & {*tables}]


def _with_last_statements(
    anomaly: Anomaly, shown: Sequence[Statement], tables: Sequence[str]
) -> list[Statement]:
    """Add the last statement on some tables of each request that ended in an error. It may have failed."""
    used = _on_tables(anomaly.seen.statements, tables)
    last = {entry.request: entry for entry in used}
    results = anomaly.seen.at_once
    failed = [one for at, one in last.items() if (result := results[at]) and result.is_error]
    return [entry for entry in dict.fromkeys(used) if entry in shown or entry in failed]


def _select_statements(statements: Sequence[Statement], tables: Sequence[str]) -> list[Statement]:
    """Return the statements on some tables, the most important of which come first in `tables`.

    If they are many, only each request's first write of a table is kept, with the statement before it.
    """
    used = [*dict.fromkeys(_on_tables(statements, tables))]
    if len(used) <= ALL_STATEMENTS_MAX:
        return used
    chosen: set[Statement] = set()
    for table in tables:
        more = set(chosen)
        for request in {entry.request for entry in used}:
            own = [
                entry for entry in used if entry.request == request and table in entry.access.tables
            ]
            first = next(
                (n for n, entry in enumerate(own) if table in entry.access.writes), len(own)
            )
            more.update(own[max(0, first - 1) : first + 1])
        if len(more) <= STATEMENTS_MAX:
            chosen = more
    return [entry for entry in used if entry in chosen]


def _without(statement: Statement, wrappers: Collection[str]) -> Statement:
    """Return a statement without the innermost frames that lie in these functions, or in other helpers."""
    frames = statement.frames
    while len(frames) > 1 and _function_of(frames[0]) in wrappers:
        frames = frames[1:]
    rest = statement._replace(frames=frames)
    return rest._replace(frames=tuple(_responsible_frames(rest, rest)))


# ---- source lines


def source_of(frame: str) -> str:
    """Return the `file:line` of a frame such as `shop/orders.py:31 buy`."""
    return frame.rpartition(" ")[0]


def _function_of(frame: str) -> str:
    """Return a frame without its line number."""
    return re.sub(r":\d+ (?=\S+$)", " ", frame)


def name_sources(sources: Collection[str]) -> str:
    """Name lines of Python that are given as `file:line`; see `name_frames`."""
    return name_frames([f"{source} <unknown>" for source in sources])


def name_frames(frames: Collection[str]) -> str:
    """Name source lines by their functions and a digest of their text, as in `buy:5f21`.

    Unlike line numbers, this name survives edits elsewhere in the file.
    """
    functions = set()
    texts = set()
    for frame in frames:
        source, _, function = frame.rpartition(" ")
        lines = _lines_up_to(source)
        start = _function_start(lines)
        definition = None if start is None else _DEFINITION.match(lines[start])
        file = source.rpartition(":")[0] or source
        # Only Python is parsed here. The runtime of another language has named the function itself.
        is_named = not file.endswith(".py") and not function.startswith("<")
        functions.add(definition[2] if definition else function if is_named else file)
        texts.add(lines[-1].strip() if lines else source)
    return f"{'+'.join(sorted(functions))}:{crc32(repr(sorted(texts)).encode()) & 0xFFFF:04x}"


def defect_names(detail: Detail) -> set[object]:
    """Return names of which two findings share one if they show the same defect.

    That is so if they have one grade and one line, or two lines of one function that write one table.
    """
    headline, _, digest = detail.key.rpartition(":")
    if not re.fullmatch("[0-9a-f]{4}", digest):
        return {detail.key}
    title, _, rest = headline.partition(": ")
    subject, _, name = rest.rpartition(" in ")
    is_about_table = subject.startswith(TABLE)
    functions = set()
    for label, left, _ in detail.rows:
        for frame in left.partition(": ")[2].split(" < ") if label == RACE else ():
            if frame.endswith(f" {name}"):
                file = source_of(frame).rpartition(":")[0]
                is_python = file.endswith(".py")
                start = _function_start(_lines_up_to(source_of(frame))) if is_python else 0
                functions.add((file, start))
    if len(functions) != 1 or not (is_about_table or not subject):
        return {detail.key}
    # Which request writes last decides whether a headline has the table, but it is the same line.
    return {
        detail.key,
        (title, name, digest, *functions),
        (headline, *functions) if subject else detail.key,
    }


def _lines_up_to(source: str) -> list[str]:
    """Return the lines of a file up to and including the one that `file:line` names."""
    path, _, number = source.rpartition(":")
    linecache.checkcache(path)
    return linecache.getlines(path)[: int(number)] if number.isdecimal() else []


def _function_start(lines: Sequence[str]) -> int | None:
    """Return the index of the `def` of the function that contains the last of the lines."""
    indent = len(lines[-1]) - len(lines[-1].lstrip()) if lines else 0
    for index in reversed(range(len(lines))):
        definition = _DEFINITION.match(lines[index])
        if definition and len(definition[1]) < indent:
            return index
    return None


def _function_text(source: str) -> str:
    """Return the text of a function from its `def` to the end of the statement at `file:line`."""
    lines = _lines_up_to(source)
    start = _function_start(lines)
    text = "".join(lines[-1 if start is None else start :])
    for line in linecache.getlines(source.rpartition(":")[0])[len(lines) :]:
        if text.count("(") <= text.count(")"):
            break
        text += line
    return text
