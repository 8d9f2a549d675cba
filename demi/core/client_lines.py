"""The words in the lines that a workload's client logs. `operations.py` reads them as a history.

    n1 add(700001) begins
    n1 add(700001) begins: 12.345      with the time, if the target promises a `failover`
    n1 add(700001) ok                  it took effect
    n1 add(700001) fails: REASON       it certainly had no effect
    n1 add(700001) unknown: REASON     it may have taken effect, or may do so later
    n1 read() ok: "700001-700004 700006"
    n1 read() malformed: REASON        the user's operation returned something of the wrong shape
    n1+ add(700002) begins             a further client of n1; so are `n1+2`, `n1+3` and so on
    n1! compact() begins               an administrative action
    n1~ lease() ok                     a background operation, of which only the end is logged

The client has a copy of this file, so it imports only the standard library.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

BEGINS, OK, FAILS, UNKNOWN, MALFORMED = "begins", "ok", "fails", "unknown", "malformed"
SECOND, OPERATOR, IN_BACKGROUND = "+", "!", "~"
"""The marks that can follow a server's name in the name of a client."""
RESTS, WORKS = "rests", "works"
"""Between the lines `n1 rests` and `n1 works`, the clients of n1 leave out their operations."""
VERSION_LINE = "workload version"
"""Begins the first line, which tells the checker which rules apply."""
COMPARISON, ENDS = "comparison", "ends"
SETUP = "setup"
_NOT_WRITES = "read", "dequeue", "poll", SETUP


def is_write(operation: str) -> bool:
    """Return whether the success of an operation with this name shows that its server accepts writes."""
    return operation not in _NOT_WRITES


def server_of(client: str) -> str:
    """Return the server that a client such as `n1+2` calls."""
    return client.partition(SECOND)[0]


def format_ranges(values: Iterable[int]) -> str:
    """Return values in their order, with runs joined as in `1-4 6`. The read of a set is logged so."""
    runs: list[list[int]] = []
    for value in values:
        if runs and runs[-1][1] + 1 == value:
            runs[-1][1] = value
        else:
            runs.append([value, value])
    return " ".join(str(first) if first == last else f"{first}-{last}" for first, last in runs)


def parse_ranges(text: str) -> list[range]:
    runs = re.findall(r"(-?\d{1,40})(?:-(-?\d{1,40}))?", text)
    return [range(int(first), int(last or first) + 1) for first, last in runs]


def from_ranges(text: str) -> list[int]:
    """Return the values of a result of `format_ranges`."""
    return [value for run in parse_ranges(text) for value in run]
