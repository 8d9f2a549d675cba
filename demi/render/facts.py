"""Define the labelled lines of a finding's description, and list those that a violation itself carries.

No text is escaped yet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import Enum, IntEnum, auto
from typing import NamedTuple

from demi.core.invariant import Violation
from demi.history.report_rows import ANOMALY, RACE, REMARKS, REQUEST, Row


class Priority(IntEnum):
    """Says which views show a fact. One that is short of room keeps the lowest."""

    ESSENTIAL = auto()
    """Every view shows it on its first screen."""
    SUPPORTING = auto()
    """Every view shows it as far as there is room."""
    BACKGROUND = auto()
    """Like `SUPPORTING`, but the terminal's report leaves it to `--verbose`."""
    DETAIL = auto()
    """Views show it last, or on demand."""


class Form(Enum):
    """How the text of a fact may be laid out."""

    PROSE = auto()
    """It is wrapped, and never cut."""
    CODE = auto()
    """It is a line of source or a stack, whose end a small screen may cut off."""
    TABLE = auto()
    """It is a request, which is aligned with the others, and its `value` is the response."""


class Fact(NamedTuple):
    """A labelled line of a description. Without a label, it continues the line before it."""

    label: str
    text: str
    style: str = ""
    priority: Priority = Priority.ESSENTIAL
    form: Form = Form.PROSE
    value: str = ""

    @property
    def whole_text(self) -> str:
        """The text with its value, for a view that aligns nothing."""
        return f"{self.text}  {self.value}".strip()


def with_priority(facts: Iterable[Fact], priority: Priority) -> list[Fact]:
    """Return facts of which none is more important than `priority`."""
    return [fact._replace(priority=max(fact.priority, priority)) for fact in facts]


def list_condition(condition: str) -> list[Fact]:
    """Return the assumption that a possible violation needs, if there is one."""
    return [Fact("only if", condition, "warn")] if condition else []


def list_anomaly(rows: Iterable[Row]) -> list[Fact]:
    """Return the transactions of an anomaly, and the reasons why they cannot all be right."""
    return [Fact(label, ": ".join(filter(None, texts))) for label, *texts in rows]


def list_table(violation: Violation, *, with_races: bool = True) -> list[Fact]:
    """Return the requests and responses of a violation.

    `with_races` is false if the sites of its cause name the racing statements.
    """
    rows = violation.detail.rows
    if rows and rows[0][0] == ANOMALY:  # The first row is the headline.
        return list_anomaly(rows[1:])
    elsewhere = {*REMARKS, REQUEST} if with_races else {*REMARKS, REQUEST, RACE}
    return [
        Fact(label, request, "", Priority.SUPPORTING, Form.TABLE, response)
        for label, request, response in rows
        if label not in elsewhere
    ]


def list_remarks(violation: Violation) -> list[Fact]:
    """Return the sentences that follow the table of a violation."""
    return [
        Fact(label, text, priority=Priority.SUPPORTING)
        for label, text, _ in violation.detail.rows
        if label in REMARKS
    ]


def list_fault_point(violation: Violation) -> list[Fact]:
    """Return what a violation says about the call that a fault has hit."""
    point = violation.detail.point
    return [Fact(*fact) for fact in point.describe()] if point else []


def list_advice(violation: Violation) -> list[Fact]:
    """Return a violation's advice, and the commands that send its requests. Both are meant to be pasted."""
    advice = violation.detail.advice.splitlines()
    commands = [text for label, text, _ in violation.detail.rows if label == REQUEST]
    return [*_list_lines("advice", advice), *_list_lines(REQUEST, commands)]


def _list_lines(label: str, lines: Iterable[str]) -> Iterator[Fact]:
    for index, line in enumerate(lines):
        yield Fact("" if index else label, line, "", Priority.DETAIL, Form.CODE)
