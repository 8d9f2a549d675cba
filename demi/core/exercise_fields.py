"""What a field of `Exercise` declares: how two of its values merge, and which keys it has in `--json`.

A way to merge takes the record's own value and that of another record, and returns the result. It may
change the first in place, and never changes or keeps the second's containers.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import Field
from typing import Any, NamedTuple

from demi.core.log_lines import LogLineCounter

Merge = Callable[[Any, Any], Any]

_ROW = "row"
_KEPT_DIGESTS = 2  # Two suffice to tell whether all runs were identical.


class Key(NamedTuple):
    """A key of the JSON output. Its name is public, and stays when the field is renamed."""

    name: str
    compute: Callable[[Any], object] | None = None
    """Returns its value for the whole record. Without it, the value is the field's own, sorted."""
    is_optional: bool = False
    """The key is left out while its value is empty or zero."""


class Row(NamedTuple):
    """The declaration of one field."""

    merge: Merge
    keys: tuple[Key, ...]


def declare(merge: Merge, *keys: Key) -> dict[str, Row]:
    """Return the `metadata` of a field. One without keys does not appear in the JSON output."""
    return {_ROW: Row(merge, keys)}


def get_row(field: Field[Any]) -> Row:
    """Return what `declare` has stored in a field."""
    row: Row = field.metadata[_ROW]
    return row


def to_sorted_data(value: object) -> object:
    """Return a field's value as JSON data. A key that is a tuple is joined into one string."""
    if isinstance(value, dict):
        return {
            " ".join(key) if isinstance(key, tuple) else key: to_sorted_data(value[key])
            for key in sorted(value)
        }
    if isinstance(value, set):
        return [to_sorted_data(member) for member in sorted(value)]
    if isinstance(value, tuple):
        return value._asdict() if hasattr(value, "_asdict") else list(value)
    return value


def add_counts(mine: dict[Any, int], theirs: dict[Any, int]) -> dict[Any, int]:
    """Add the counts of `theirs` to `mine`."""
    for key, count in theirs.items():
        mine[key] = mine.get(key, 0) + count
    return mine


def keep_smallest(mine: dict[Any, Any], theirs: dict[Any, Any]) -> dict[Any, Any]:
    """Keep the smaller value of each key, so that the order of merging does not matter."""
    for key, value in theirs.items():
        mine[key] = min(value, mine.get(key, value))
    return mine


def add_digests(mine: dict[int, int], theirs: dict[int, int]) -> dict[int, int]:
    """Add the counts of runs by their digests, of which only the first few are kept."""
    for digest, count in theirs.items():
        if digest in mine or len(mine) < _KEPT_DIGESTS:
            mine[digest] = mine.get(digest, 0) + count
    return mine


def add_log_lines(mine: dict[str, int], theirs: dict[str, int]) -> dict[str, int]:
    """Add the counts of log lines. Lines that differ only in numbers count as one."""
    if theirs:  # A counter reads all of `mine` first, which is wasted on most runs.
        counter = LogLineCounter(mine)
        for line, count in theirs.items():
            counter.add(line, count)
    return mine
