"""Define how the rows of a simulated database server are saved, read and restored.

A server has many tables and few rows after its start, so restoring the rows between two runs is about a
hundred times cheaper than another start. The `rows` module of each engine talks to the server through its
ordinary command-line client, in the simulation, where no driver can connect.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from typing import Protocol

Ask = Callable[[str], Sequence[str]]
"""Sends one query to the client program and returns its output lines, without the final `DONE`.

Raises TargetError if the server reports an error.
"""
DONE = "demi: done"
"""The last line of every response. Stored traces contain it, so it must not change."""
KEPT = "demi_kept"
"""The default name, and the prefix of all names, of the schemas that hold saved rows."""


class StoredRows(Protocol):
    """The contents of one server, and one saved copy of them.

    Args:
        ask: Sends queries to the server.
        place: Names the saved copy, so that one server can have several.
    """

    question: str
    """The query that prints everything stored as one line of JSON, from table names to lists of rows."""
    limits: list[str]
    """Sentences about data that is not restored or not compared. A restore can add to them."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None: ...

    def keep(self) -> None:
        """Save what is stored now."""

    def restore(self) -> None:
        """Replace what is stored by what `keep` saved."""


def shown(rows: StoredRows, ask: Ask) -> dict[str, object]:
    """Return the rows that are stored now, by table."""
    text = "".join(ask(rows.question))
    return {name: found or [] for name, found in json.loads(text or "{}").items()}


def is_error_line(line: str) -> bool:
    """Return whether a client's output line reports an error. Data is always printed as JSON."""
    return "ERR" in line and not line.startswith(("{", "["))
