"""Read how a service wants to be stopped, as a Compose file or an image states it."""

from __future__ import annotations

from demi.core.errors import TargetError
from demi.core.signal_names import parse_signal
from demi.interpose.processes.programs.health_checks import parse_duration


def read_stop_signal(given: str) -> int:
    """Return the number of a signal such as `SIGINT`, `int` or `2`; SIGTERM for "". Raises TargetError."""
    if not (number := parse_signal(given or "TERM")):
        raise TargetError(f"stop_signal is {given!r}"[:200], remedy="name a signal, as in SIGINT")
    return number


def read_grace_seconds(given: str) -> float | None:
    """Return the seconds of a `stop_grace_period`, or None for "". Raises TargetError."""
    if given == "":
        return None
    if (nanoseconds := parse_duration(given)) is None:
        raise TargetError(f"stop_grace_period is {given!r}"[:200], remedy='write it as in "1m30s"')
    return nanoseconds / 1e9
