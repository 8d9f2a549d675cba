"""Tell a program that keeps exiting from one that waits, by restarting, until its dependency is up."""

from __future__ import annotations

from demi.core.phase import post_urgent_notice
from demi.core.restart_policy import AT_ONCE_NS

HOPELESS_NS = 240 * 10**9
"""A series of exits that lasts so long is a failure. It is far more than a dependency needs to start, and
less than the five minutes after which a silent system counts as quiescent."""
WORKING_NS = 60 * 10**9
"""A life of this length ends a series. The usual timeouts for a connection are shorter."""
SUSPICIOUS_EXITS = 3
"""A run that ends within a series of so many exits has not shown that the program works. It is a guess."""

_announced: set[str] = set()
"""The nodes whose exits this process has announced. The output may differ in each run, as by a timestamp."""


def note_exit_series(name: str, how: str, output: str) -> None:
    """Say at once why a program keeps exiting, since that becomes a failure only after minutes."""
    if name not in _announced:
        _announced.add(name)
        series = f"{name} has exited {SUSPICIOUS_EXITS} times in a row before any fault"
        post_urgent_notice(f"{series}, and is started again ({how}): {output}")


class ExitSeries:
    """The consecutive exits of one program for which no fault is an excuse. Times are in nanoseconds."""

    def __init__(self) -> None:
        self._count = 0
        self._first_exit = 0
        self._longest_life = 0
        self._disturbances = 0
        self.has_been_suspicious = False

    def note_exit(
        self, code: int, now: int, life: int, *, has_got_message: bool, disturbances: int
    ) -> None:
        """Count an exit while no fault is in force, after so many faults and repairs in the run."""
        has_done_job = code == 0 and (has_got_message or life >= AT_ONCE_NS)
        if has_done_job or life >= WORKING_NS:
            self.reset()
            return
        if self._count == 0 or disturbances != self._disturbances:
            self.reset()
            self._first_exit = now
            self._disturbances = disturbances
        self._count += 1
        self._longest_life = max(self._longest_life, life)
        self.has_been_suspicious |= self._count >= SUSPICIOUS_EXITS

    def reset(self) -> None:
        self._count = 0
        self._longest_life = 0

    @property
    def has_become_suspicious(self) -> bool:
        """Whether the last exit is the one that has made the series long."""
        return self._count == SUSPICIOUS_EXITS

    def is_hopeless(self, now: int) -> bool:
        return self._count > 0 and now - self._first_exit >= HOPELESS_NS

    def is_suspicious(self, present_life: int) -> bool:
        """Return whether the series is long, and the present start has not outlived the earlier ones."""
        return self._count >= SUSPICIOUS_EXITS and present_life <= self._longest_life
