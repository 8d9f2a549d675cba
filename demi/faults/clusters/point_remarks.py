"""Name the lines that the machine logs about a fault point.

The checkers of a native export read them too, so this module needs only the standard library.
"""

from __future__ import annotations

from collections.abc import Iterable

REMARK = "fault point "
SET = f"{REMARK}set"
REACHED = f"{REMARK}reached: "
OVER = f"{REMARK}over: "
"""The beginnings of the lines that the machine logs."""
CUT = " bytes"
"""The end of the line with `REACHED`, if a part of the write has succeeded."""
ENDLESS_LOOP = "an endless loop"
"""The failure of a server that, after a point, computes or retries without ever waiting again."""
NEVER_READY = "never ready"
"""The key of a violation in which the servers do not get through their first start after a point."""
DAMAGED_VALUE = "damaged value"
"""The key of a violation in which a server returns, after a point, what is no value at all."""


def has_remark(lines: Iterable[str], beginning: str = REMARK) -> bool:
    return any(line.startswith(beginning) for line in lines)
