"""Keep the watchdogs from blaming a step for the time in which other processes had the processor."""

from __future__ import annotations

from resource import RUSAGE_SELF, getrusage

LEAST_SHARE = 0.25
"""A process that gets at least this share of a processor is charged all of the wall time."""


class OwnTime:
    """Tells how much of the time between two alarms a process has spent computing or in a blocking call."""

    def __init__(self) -> None:
        self._cpu_seconds = 0.0
        self._blocks = 0

    def count(self, seconds: float) -> float:
        """Given the wall-clock seconds since the last call, return how many of them count for a watchdog."""
        usage = getrusage(RUSAGE_SELF)
        used = usage.ru_utime + usage.ru_stime - self._cpu_seconds
        # A call blocks anew after each alarm. Some sandboxes count no switches, and a fork resets both.
        was_runnable = 0 < usage.ru_nvcsw == self._blocks and used >= 0
        self._cpu_seconds = usage.ru_utime + usage.ru_stime
        self._blocks = usage.ru_nvcsw
        return min(seconds, used / LEAST_SHARE) if was_runnable else seconds
