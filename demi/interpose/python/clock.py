"""Implement the functions of `time` over a node's virtual clock, for all Python runtimes."""

from __future__ import annotations

import time
from collections.abc import Callable

EPOCH_SECONDS = 1_700_000_000
"""What a wall clock shows when a run begins: 14 November 2023, 22:13:20 UTC."""

_gmtime = time.gmtime
_asctime = time.asctime
_strftime = time.strftime


def check_sleep(seconds: float) -> None:
    """Reject a duration that `time.sleep` rejects."""
    if not seconds >= 0:  # negative, or NaN
        raise ValueError("sleep length must be non-negative")


def time_functions(
    wall: Callable[[], float], monotonic: Callable[[], float], to_int: Callable[[float], int]
) -> dict[str, Callable[..., object]]:
    """Return the functions of `time` that read a clock, by name. Every node's time zone is UTC.

    Args:
        wall: Returns the node's seconds since 1970.
        monotonic: Returns the node's seconds since the run began. CPU time is the same.
        to_int: Rounds nanoseconds. Stored traces depend on each runtime's way of doing so.
    """

    def clock_gettime(clock: int) -> float:
        """Return the node's wall-clock time for CLOCK_REALTIME, and otherwise its monotonic time."""
        return wall() if clock == time.CLOCK_REALTIME else monotonic()

    def gmtime(seconds: float | None = None) -> time.struct_time:
        """Convert seconds, by default the node's current time, to a `struct_time` in UTC."""
        return _gmtime(wall() if seconds is None else seconds)

    def in_nanoseconds(clock: Callable[..., float]) -> Callable[..., int]:
        """Turn a clock function that returns seconds into one that returns whole nanoseconds."""
        return lambda *args: to_int(clock(*args) * 1e9)

    clocks: dict[str, Callable[..., float]] = {"time": wall, "clock_gettime": clock_gettime}
    clocks |= dict.fromkeys(("monotonic", "perf_counter", "process_time", "thread_time"), monotonic)
    return {
        **clocks,
        **{f"{name}_ns": in_nanoseconds(clock) for name, clock in clocks.items()},
        "gmtime": gmtime,
        "localtime": gmtime,
        "ctime": lambda seconds=None: _asctime(gmtime(seconds)),
        "asctime": lambda moment=None: _asctime(moment or gmtime()),
        "strftime": lambda pattern, moment=None: _strftime(pattern, moment or gmtime()),
    }
