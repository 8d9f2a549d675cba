"""The anomalies that a project has accepted as intended, in `[[tool.demi.accept]]`."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from demi.core.errors import UsageError, nearest
from demi.history.anomaly import Anomaly, Difference, Grade
from demi.webapp.project_file import find_pyproject

KEY = "tool.demi.accept"
PLACEHOLDER_REASON = "say here why this is intended"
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
        return (
            difference.grade <= self.grade
            and (difference.place in self.places or difference.part in self.places)
            and all(operation in operations for operation in self.operations)
        )


@dataclass(frozen=True, slots=True)
class AcceptedList:
    """All accepted anomalies of a project."""

    entries: tuple[AcceptedEntry, ...] = ()

    @classmethod
    def load(cls, folder: Path) -> AcceptedList:
        """Read the nearest pyproject.toml. Raises UsageError with the line of a malformed entry."""
        project = find_pyproject(folder)
        tables = (
            project.entries(KEY, ("operations", "grade", "places", "reason")) if project else ()
        )
        return cls(tuple(_read_entry(table, location) for table, location in tables))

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

    def describe_unused(self, used_locations: Collection[str]) -> list[str]:
        """Return a sentence for each entry that matched nothing in a search."""
        return [
            f"The accepted entry at {entry.location} matched nothing in this search"
            f" ({', '.join(entry.places)}). Remove it if the anomaly is gone."
            for entry in self.entries
            if entry.location not in used_locations
        ]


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


def _read_entry(table: Mapping[str, object], location: str) -> AcceptedEntry:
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

    grade, reason = table.get("grade"), table.get("reason")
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
