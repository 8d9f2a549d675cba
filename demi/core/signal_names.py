"""Read the name of a signal as users write it."""

from __future__ import annotations

import re
import signal

_FIRST_REAL_TIME = 34
_LAST_SIGNAL = 64


def parse_signal(given: object) -> int:
    """Return the number of a signal such as `SIGINT`, `int` or `2`, or 0 if there is no such signal."""
    name = str(given).upper().removeprefix("SIG")
    if found := re.fullmatch(r"RTMIN(\+\d+)?", name):
        number = _FIRST_REAL_TIME + int(found[1] or 0)
    elif found := re.fullmatch(r"RTMAX(-\d+)?", name):
        number = _LAST_SIGNAL + int(found[1] or 0)
        number = number if number >= _FIRST_REAL_TIME else 0
    else:
        number = int(name) if name.isdecimal() else signal.Signals.__members__.get(f"SIG{name}", 0)
    return number if number <= _LAST_SIGNAL else 0
