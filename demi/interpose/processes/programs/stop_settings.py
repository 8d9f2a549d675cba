"""Read how a service wants to be stopped, as a Compose file or an image states it."""

from __future__ import annotations

import re
import signal

from demi.core.errors import TargetError
from demi.interpose.processes.programs.health_checks import parse_duration

_FIRST_REAL_TIME, _LAST_SIGNAL = 34, 64


def read_stop_signal(given: str) -> int:
    """Return the number of a signal such as `SIGINT`, `int` or `2`; SIGTERM for "". Raises TargetError."""
    name = str(given or "TERM").upper().removeprefix("SIG")
    if found := re.fullmatch(r"RTMIN(\+\d+)?", name):
        number = _FIRST_REAL_TIME + int(found[1] or 0)
    else:
        number = int(name) if name.isdecimal() else signal.Signals.__members__.get(f"SIG{name}", 0)
    if not 0 < number <= _LAST_SIGNAL:
        raise TargetError(f"stop_signal is {given!r}"[:200], remedy="name a signal, as in SIGINT")
    return number


def read_grace_seconds(given: str) -> float | None:
    """Return the seconds of a `stop_grace_period`, or None for "". Raises TargetError."""
    if given == "":
        return None
    if (nanoseconds := parse_duration(given)) is None:
        raise TargetError(f"stop_grace_period is {given!r}"[:200], remedy='write it as in "1m30s"')
    return nanoseconds / 1e9
