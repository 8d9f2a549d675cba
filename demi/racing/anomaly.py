"""An anomaly: how a concurrent run differs from the nearest sequential one, and how bad that is."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Any

from demi.core.invariant import Behaviour
from demi.databases.statements import redis_table
from demi.history.serial import OUTGOING, TABLE, HttpResult, Order, Scenario, ServiceRun, Statement


class Grade(IntEnum):
    """How bad a difference is. Everything above a note fails a search, and so may a note that
    `Difference.is_unexplained`.
    """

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


_REDIS_KEYS = "redis keys"
"""The one table of a Redis server that runs as a process. The patterns of its keys are its columns."""
_PATH_PARAMETER = re.compile(r"\(\?P<\w+>[^)]*\)|\{[^{}]*\}|<[^<>]*>")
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
    known_as: str = ""
    """For Redis keys and SQLite tables of processes, whose `part` is another name: that of statements."""
    is_unexplained: bool = False
    """For a note, whether it is a response that its request gets in no sequential order at all. That may
    be another user's data, so it is a possible violation."""

    @property
    def weight(self) -> tuple[Grade, bool]:
        """A key by which a worse difference is greater."""
        return self.grade, self.is_unexplained

    @property
    def subject(self) -> str:
        """What a headline calls it."""
        return TABLE + self.known_as if self.known_as else self.part

    @property
    def place(self) -> str:
        """The differing table, variable or response with its field, as in `table posts.likes`. Entries of
        `[[tool.demi.accept]]` use these names.
        """
        return f"{self.part}.{self.field}" if self.field else self.part

    @property
    def common_place(self) -> str:
        """The place under the name that it has for every way of running the application."""
        if not self.table:
            return _without_parameter_names(self.place)
        if self.field and self.part != TABLE + _REDIS_KEYS:
            return f"{TABLE}{self.table}.{self.field}"
        return TABLE + self.table

    @property
    def table(self) -> str:
        """The name by which statements know the table or kind of Redis key that differs, or ""."""
        if not self.part.startswith(TABLE):
            return ""
        name = self.part.removeprefix(TABLE)
        if name == _REDIS_KEYS:
            return self.known_as or self.field
        return re.sub(r"^redis\d*\.|^.*\.", "", name).lower()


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
    def title(self) -> str:
        """The grade in words, with which a headline begins."""
        return _TITLES[self.grade]

    @property
    def operations_key(self) -> str:
        """A fingerprint made of the kind of difference and the concurrent operations, as in `wrong state:
        buy + refund`.

        This is the fingerprint of a failure, so stored findings and the `--expect` options of users
        contain it.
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

    def behaviour(self, grade: str, client: str = "", tables: Iterable[str] = ()) -> Behaviour:
        """Return what identifies the anomaly. Differences of a lower grade only follow from the others."""
        operations = {request["operation"] for request in self.scenario.at_once}
        places = {entry.common_place for entry in self.differences if entry.grade == self.grade}
        return Behaviour(
            grade,
            tuple(sorted({*map(_without_parameter_names, operations)})),
            tuple(sorted(places)),
            client,
            tuple(sorted(tables)),
        )

    def with_statements(self, statements: tuple[Statement, ...]) -> Anomaly:
        """Return the anomaly with the statements of its run, which have played no part in its grade."""
        written = sorted({table for entry in statements for table in entry.access.writes})

        in_files = {table for entry in statements if entry.in_file for table in entry.access.writes}

        def matched(difference: Difference) -> Difference:
            """Give a difference the name that the statements on its table or keys have."""
            if difference.table in in_files:
                return replace(difference, known_as=difference.table)
            if difference.part != TABLE + _REDIS_KEYS:
                return difference
            pattern = ".*".join(map(re.escape, difference.field.lower().split("*")))
            names = [name for name in written if re.fullmatch(pattern, name)]
            # The field of a list, a set or a stream is no pattern, but the rows that are shown have keys.
            shown = re.findall(r'"key": "([^"]*)"', " ".join(difference.values or ()))
            names += [name for name in map(redis_table, shown) if name in written]
            return replace(difference, known_as=next(iter(names), ""))

        return replace(
            self,
            seen=replace(self.seen, statements=statements),
            differences=tuple(map(matched, self.differences)),
            accepted=tuple(map(matched, self.accepted)),
        )


def _without_parameter_names(text: str) -> str:
    """Replace the parameters of a route by `{}`, since each framework and document spells them its way."""
    return _PATH_PARAMETER.sub("{}", text)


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
