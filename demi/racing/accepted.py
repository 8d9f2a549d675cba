"""The anomalies that a project has accepted as intended, in `[[tool.demi.accept]]`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from demi.core.errors import UsageError, nearest
from demi.core.invariant import Detail
from demi.racing.anomaly import Anomaly, Difference, Grade

KEY = "tool.demi.accept"
PLACEHOLDER_REASON = "say here why this is intended"
_ACCEPTED_AT = "Accepted at "
_GRADES = {grade.word: grade for grade in sorted(Grade, reverse=True)}


@dataclass(frozen=True, slots=True)
class AcceptedEntry:
    """One accepted anomaly."""

    operations: tuple[str, ...]
    """The operations that must be among the concurrent requests. Without any, all requests match."""
    grade: Grade
    """The worst grade that the entry covers."""
    places: tuple[str, ...]
    """What may differ. A place without a column or field covers all of them."""
    reason: str
    location: str = ""
    """The file and line of the entry."""

    def covers(self, difference: Difference, operations: Sequence[str]) -> bool:
        """Return whether this entry accepts a difference between concurrent requests of some operations."""
        # An entry for a URL covers all its procedures, which are named as in `POST /graphql#pay`.
        whole = replace(difference, part=_without_procedure(difference.part))
        places = {difference.place, difference.part, whole.place, whole.part}
        names = {*operations, *map(_without_procedure, operations)}
        return (
            difference.grade <= self.grade
            and not places.isdisjoint(self.places)
            and names.issuperset(self.operations)
        )


@dataclass(frozen=True, slots=True)
class AcceptedList:
    """All accepted anomalies of a project."""

    entries: tuple[AcceptedEntry, ...] = ()

    def accepts(self, difference: Difference, operations: Sequence[str]) -> bool:
        """Return whether any entry covers a difference. This is what `GradedChecker` takes as `accepts`."""
        return any(entry.covers(difference, operations) for entry in self.entries)

    def used_by(self, anomaly: Anomaly) -> list[AcceptedEntry]:
        """Return the entries that cover some difference of an anomaly."""
        operations = [request["operation"] for request in anomaly.scenario.at_once]
        return [
            entry
            for entry in self.entries
            if any(entry.covers(difference, operations) for difference in anomaly.accepted)
        ]

    def advice_on(self, anomaly: Anomaly) -> str:
        """Name the entries that an anomaly uses, and give the one that would accept the rest of it."""
        lines = [
            f"{_ACCEPTED_AT}{entry.location}: {entry.reason}" for entry in self.used_by(anomaly)
        ]
        if not anomaly.is_accepted:
            lines += [
                "If this is intended, add this entry to pyproject.toml:",
                format_entry(anomaly),
            ]
        return "\n".join(lines)

    def describe_unused(self, details: Iterable[Detail]) -> list[str]:
        """Return a sentence for each entry that none of a search's violations has used.

        The violations come from other processes, so their advice is the record of the entries they used.
        """
        advice = "\n".join(detail.advice for detail in details)
        used_locations = re.findall(rf"^{_ACCEPTED_AT}(.*?:\d+): ", advice, re.M)
        return [
            f"The accepted entry at {entry.location} matched nothing in this search"
            f" ({', '.join(entry.places)}). Remove it if the anomaly is gone."
            for entry in self.entries
            if entry.location not in used_locations
        ]


def _without_procedure(name: str) -> str:
    """Return an operation, or a place that ends with one, without what it calls at its URL."""
    return name.partition("#")[0]


def format_entry(anomaly: Anomaly) -> str:
    """Return the TOML entry that accepts exactly this anomaly."""
    values = {
        "operations": anomaly.operations,
        "grade": anomaly.grade.word,
        "places": anomaly.places,
        "reason": PLACEHOLDER_REASON,
    }
    lines = (f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in values.items())
    return "\n".join([f"[[{KEY}]]", *lines])


def places_in(detail: Detail) -> set[str]:
    """Return the places that differ in a finding, as the entry in its advice lists them."""
    listed = re.search(r"^places = (\[.*\])$", detail.advice, re.M)
    try:
        return {*map(str, json.loads(listed[1]))} if listed else set()
    except ValueError:  # The advice comes from a trace, which is data.
        return set()


def read_entry(table: Mapping[str, object], location: str) -> AcceptedEntry:
    """Validate one `[[tool.demi.accept]]` table; raise UsageError with its location if it is malformed."""

    def refuse(what: str, remedy: str) -> UsageError:
        """Return the error for a problem with this entry."""
        return UsageError(
            f"this entry in the list of accepted anomalies {what}", where=location, remedy=remedy
        )

    def strings(key: str, example: str) -> tuple[str, ...]:
        """Return the entry's value for `key` as a tuple of strings; a single string is allowed."""
        values = table.get(key, [])
        values = [values] if isinstance(values, str) else values
        if not isinstance(values, list) or not all(
            isinstance(text, str) and text for text in values
        ):
            raise refuse(f"needs a list of strings as {key}", f'for example {key} = ["{example}"]')
        return tuple(values)

    grade = table.get("grade")
    reason = table.get("reason")
    if not isinstance(grade, str) or grade not in _GRADES:
        what = "has no grade" if grade is None else f"has the unknown grade {grade!r}"
        raise refuse(what, nearest(str(grade or ""), _GRADES))
    places = strings("places", "table audit")
    if not places:
        raise refuse("names no place", "copy the entry that demi prints below the finding")
    if not isinstance(reason, str) or not reason.strip():
        raise refuse(
            "gives no reason", 'add reason = "..." so that reviewers know why it is intended'
        )
    return AcceptedEntry(
        strings("operations", "POST /orders"), _GRADES[grade], places, reason, location
    )
