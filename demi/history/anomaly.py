"""An anomaly: how a concurrent run differs from the nearest sequential one, and how bad that is."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from demi.history.racing import find_racing, name_sources, written_tables
from demi.history.serial import (
    MEMORY,
    OUTGOING,
    TABLE,
    HttpResult,
    Order,
    Scenario,
    ServiceRun,
    Statement,
)

TEXT_MAX = 500
"""The most characters of a request, response or table that a report contains."""
STATEMENTS_MAX = 8
PARTS_MAX = 4
SETUP, CONCURRENT, SEQUENTIAL, RESULT, RACE = (
    "setup",
    "concurrent",
    "sequential",
    "  result",
    "race",
)
"""The labels of the rows of a report."""

Row = tuple[str, str, str]


class Grade(IntEnum):
    """How bad a difference is. Everything above a note fails a search."""

    NOTE = 1
    """The state is sequential; only a response body, the order of a list or a refusal differs."""
    ERROR = 2
    """A request fails with a 5xx status, or gets no response, only when it runs concurrently."""
    SUCCESSES = 3
    """More requests succeed than any order allows, or two of them receive the same new id."""
    STATE = 4
    """No order leaves the same stored state and has the same effects."""

    @property
    def word(self) -> str:
        """The spelling in configuration files."""
        return self.name.lower()


_TITLES = {
    Grade.NOTE: "note",
    Grade.ERROR: "error",
    Grade.SUCCESSES: "extra success",
    Grade.STATE: "wrong state",
}


@dataclass(frozen=True, slots=True)
class Difference:
    """One way in which a concurrent run differs from a sequential one."""

    grade: Grade
    part: str
    """What differs, as in `table posts`, `status of POST /posts` or `response of GET /posts`."""
    text: str
    """A sentence that describes the difference."""
    field: str = ""
    """The column or field that differs, or "" if the part differs as a whole."""
    request: int | None = None
    """The position of the concurrent request concerned, or None for state."""
    values: tuple[str, str] | None = None
    """For state, what the concurrent and what the sequential run left."""
    shows_in_responses: bool = False
    """For state, whether responses differ as well, which is not listed as a difference of its own."""

    @property
    def place(self) -> str:
        """The differing table, variable or response with its field, as in `table posts.likes`. Entries of
        `[[tool.demi.accept]]` use these names.
        """
        return f"{self.part}.{self.field}" if self.field else self.part


@dataclass(frozen=True, slots=True)
class Anomaly:
    """A concurrent run that no sequential order explains completely."""

    scenario: Scenario
    seen: ServiceRun
    order: Order
    """The sequential order that comes closest."""
    expected: ServiceRun
    """The run in that order."""
    differences: tuple[Difference, ...]
    """The differences from it, worst first. Accepted ones are left out unless all are accepted."""
    accepted: tuple[Difference, ...] = ()
    """The differences that the user has accepted."""

    @property
    def is_accepted(self) -> bool:
        """Whether the user has accepted every difference."""
        return self.differences == self.accepted

    @property
    def grade(self) -> Grade:
        """The grade of the worst difference."""
        return self.differences[0].grade

    @property
    def places(self) -> list[str]:
        """All places that differ, the worst first."""
        return [*dict.fromkeys(difference.place for difference in self.differences)]

    @property
    def operations(self) -> list[str]:
        """The operations involved: those whose responses differ, or all of them if the state does."""
        positions = [difference.request for difference in self.differences]
        return sorted(
            {
                request["operation"]
                for position, request in enumerate(self.scenario.at_once)
                if position in positions or None in positions
            }
        )

    @property
    def racing(self) -> list[Statement]:
        """The statements that conflict, in the order of execution."""
        parts = (difference.part for difference in self.differences)
        tables = [part.removeprefix(TABLE) for part in parts if part.startswith(TABLE)]
        return find_racing(self.seen.statements, tables)

    @property
    def key(self) -> str:
        """The anomaly's fingerprint: its grade and where it occurs, without any request values.

        It names the racing source lines where possible, so that other operations that hit the same race
        get the same key.
        """
        worst = self.differences[0]
        title = _TITLES[worst.grade]
        if worst.grade in (Grade.NOTE, Grade.ERROR):
            return f"{title}: {worst.part}"
        if worst.part.startswith(MEMORY):
            return f"{title}: {worst.part}"
        sources = {
            entry.source for entry in self.racing if entry.source and written_tables(entry.sql)
        }
        where = name_sources(sources) if sources else " + ".join(self.operations)
        return f"{title}: {worst.part} in {where}" if worst.request is None else f"{title}: {where}"

    @property
    def operations_key(self) -> str:
        """A fingerprint made of the kind of difference and the concurrent operations, as in `wrong state:
        buy + refund`.

        Released versions use this as the fingerprint of a failure, so stored findings and the `--expect`
        options of users contain it.
        """
        grades = {entry.grade for entry in self.differences if entry.request is not None}
        has_responses = bool(grades) or any(entry.shows_in_responses for entry in self.differences)
        kind = "error" if Grade.ERROR in grades else "answers" if has_responses else "wrong state"
        names = sorted({request["operation"] for request in self.scenario.at_once})
        return f"{kind}: {' + '.join(names)}"

    @property
    def text(self) -> str:
        """A sentence that describes the worst difference."""
        return self.differences[0].text

    @property
    def rows(self) -> list[Row]:
        """The report: the concurrent requests and their result, then the same for a sequential run."""
        values = {entry.part: entry.values for entry in self.differences if entry.values}
        shown = [*values.items()][:PARTS_MAX]
        rows = [*_describe_responses(SETUP, self.seen.first)]
        rows += _describe_responses(CONCURRENT, self.seen.at_once)
        rows += [(RESULT, part, seen) for part, (seen, _) in shown]
        rows += _describe_responses(
            SEQUENTIAL, [self.expected.at_once[index] for index in self.order]
        )
        if len(self.order) < len(self.scenario.at_once):
            rows.append((SEQUENTIAL, "(without the requests that did not succeed)", ""))
        rows += [(RESULT, part, expected) for part, (_, expected) in shown]
        rows += [
            (
                RACE,
                f"request {entry.request + 1}  {entry.source}".rstrip(),
                " ".join(entry.sql.split()),
            )
            for entry in _shorten(self.racing)
        ]
        return [(label, left[:TEXT_MAX], right[:TEXT_MAX]) for label, left, right in rows]


def _shorten(statements: Sequence[Statement]) -> list[Statement]:
    """Drop repetitions, and if that is not enough, the earliest reads."""
    kept = [*dict.fromkeys(statements)]
    reads = [entry for entry in kept if not written_tables(entry.sql)]
    dropped = reads[: max(0, len(kept) - STATEMENTS_MAX)]
    return [entry for entry in kept if entry not in dropped][:STATEMENTS_MAX]


def _describe_responses(label: str, results: Sequence[HttpResult | None]) -> Iterator[Row]:
    """Yield a report row with the request and the response of each result."""
    for result in results:
        if result is not None:
            yield label, result.asked or result.operation, describe_response(result)


def describe_response(result: HttpResult) -> str:
    """Return the status and body of a response in one line."""
    if result.is_job:
        return ""
    return (
        f"{result.status} {describe_value(result.body)}".rstrip()
        if result.status
        else "no response"
    )


def describe_value(value: object) -> str:
    """Return JSON data or text in one line."""
    if value is None:
        return ""
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=str)
    return " ".join(text.split())


def describe_rows(part: str, rows: Sequence[Any], columns: Sequence[str]) -> str:
    """Describe the changed rows of a table or the outgoing messages, narrowed to some columns."""
    if columns:
        wanted = ("id", "pk", "key", "path", *columns)
        narrowed = ({name: row[name] for name in row if name in wanted} for row in rows)
        return ", ".join(map(describe_value, narrowed))
    noun = "message" if part.startswith(OUTGOING) else "row" if part.startswith(TABLE) else "file"
    if not rows:
        return f"no such {noun}"
    counts = Counter(map(describe_value, rows))
    listed = ", ".join(
        text if count == 1 else f"{count} x {text}" for text, count in counts.items()
    )
    return f"{len(rows)} {noun}{'s' * (len(rows) > 1)}: {listed}"
