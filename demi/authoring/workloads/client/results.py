"""Turn what an operation has returned into the JSON of the history."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from demi.core.clusters.client_lines import (
    VERSIONS,
    format_ranges,
)


class CommandOutput(str):
    """What a command has printed, if that is not JSON."""

    __slots__ = ()


def to_value(result: Any) -> int | None:
    """Return the one value that an operation has read. Raise ValueError or TypeError for anything else."""
    if result is None or result in ("", b""):
        return None
    if isinstance(result, bool | float):
        raise TypeError
    return int(result)


def to_versions(result: Any) -> int | list[int] | None:
    """Return the value of a key, or its concurrent versions if there are several."""
    if not isinstance(result, list | tuple | set | frozenset):
        return to_value(result)
    versions = sorted({value for value in map(to_value, result) if value is not None})
    return versions if len(versions) > 1 else next(iter(versions), None)


def to_values(result: Any) -> list[int]:
    """Return the values that an operation has read, in their order."""
    if isinstance(result, CommandOutput):
        result = result.replace(",", " ").split()
    elif type(result) is int:  # A command has printed one value.
        result = [result]
    if isinstance(result, str | bytes):
        raise TypeError
    values = [int(value) for value in result]
    if isinstance(result, set | frozenset):
        values.sort()
    return values


def to_decision(result: Any) -> bool:
    """Return whether a lock was granted. None is no decision: it is what a forgotten `return` gives."""
    if result is None:
        raise TypeError
    text = result.decode(errors="replace") if isinstance(result, bytes) else result
    return bool(result) and not (isinstance(text, str) and text.strip().lower() in ("0", "false"))


def to_steps(steps: list[list[Any]], reads: Any) -> list[list[Any]]:
    """Return the steps of a transaction with the lists that its reads have returned."""
    lists = [to_values(() if read is None else read) for read in reads]
    if len(lists) != sum(step[0] == "r" for step in steps):
        raise ValueError
    return [[f, key, lists.pop(0) if f == "r" else value] for f, key, value in steps]


def to_json(result: Any) -> Any:
    def convert(part: Any) -> object:
        if isinstance(part, bytes):
            return part.decode()
        if isinstance(part, set | frozenset):
            return sorted(part)
        return int(part) if int(part) == part else float(part)  # SQL drivers return decimals.

    return json.loads(json.dumps(result, default=convert))


SHAPES: dict[str, tuple[Callable[[Any, Any], Any], str]] = {
    "nothing": (lambda result, arguments: None, ""),
    "value": (lambda result, arguments: to_value(result), "the value, or None"),
    VERSIONS: (
        lambda result, arguments: to_versions(result),
        "the value, None, or a list of concurrent values",
    ),
    "values": (
        lambda result, arguments: format_ranges(to_values(result)),
        "the values, as a list or a set",
    ),
    "decision": (lambda result, arguments: to_decision(result), "True or False"),
    "steps": (
        lambda result, arguments: to_steps(arguments[0], result),
        "a list with one list of values for each read",
    ),
    "json": (lambda result, arguments: to_json(result), "numbers, texts, lists or dictionaries"),
}
"""The conversion for each shape, which raises TypeError or ValueError for any other, and its description."""
