"""Translate a stored fingerprint into the names that its failure can have today.

Each of these names has been split into more exact ones. So a file keeps its fingerprint, and its reader
notes beside it which of today's keys it stands for. All of them are names of a workload's findings.
"""

from __future__ import annotations

import re
from typing import NamedTuple

Release = tuple[int, int]
"""The first two numbers of a version of demi."""
FIRST_RELEASE = (0, 1)
TODAY = (1 << 30, 0)
"""As the last release of a name, it says that a run which shows nothing more exact still gets that name."""


class Renaming(NamedTuple):
    """One row of the table. The first three fields are regular expressions."""

    invariant: str
    stored_key: str
    later_key: str
    last_release: Release


RENAMINGS = (
    # A lost append was reported as the cycle or the disorder that it causes.
    Renaming("Transactions", ".+", "lost-append", (0, 7)),
    # All sentences of a workload's own `check` had one name, and so had those of its `eventually`.
    Renaming(".+", "", "[^/]+", (0, 8)),
    Renaming("nothing_lost", "hang", "[^/]+/hang", (0, 8)),
    # Only the reads that follow tell a register's stale read from a lost write.
    Renaming("Linearizability", "register", "register/.+|[^/]+/hang", TODAY),
    # Only a fresh client tells a defect of the client from one of its server.
    Renaming("available|failover", "(hang)?", "client stuck(/hang)?", TODAY),
    Renaming("nothing_lost", "([^/]+/)?hang", "client stale/hang", TODAY),
)


def translate(fingerprint: str, release: Release = TODAY) -> tuple[str, ...]:
    """Return regular expressions for the further names of a fingerprint that this release has written."""
    invariant, _, key = fingerprint.partition("/")
    return tuple(
        f"{re.escape(invariant)}/({row.later_key})"
        for row in RENAMINGS
        if release <= row.last_release
        and re.fullmatch(row.invariant, invariant)
        and re.fullmatch(row.stored_key, key)
    )


def parse_release(version: str) -> Release:
    """Return the release of a version such as `0.7.0`. A trace that states none has today's names."""
    numbers = re.match(r"(\d{1,4})\.(\d{1,4})", version)
    return (int(numbers[1]), int(numbers[2])) if numbers else TODAY
