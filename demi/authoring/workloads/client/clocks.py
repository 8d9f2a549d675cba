"""Keep the clocks that the user's operations read from standing still."""

from __future__ import annotations

import time
from collections.abc import Callable


class AdvancingClock:
    """Shows a later time at each read. Under demi, the clock stands still while this process computes,
    but an operation may wait for it in a loop, or make unique names from it.
    """

    STEP_NS = 100
    MAX_LEAD_NS = 1_000_000
    """A loop that has got so far ahead of the real clock sleeps, so that other threads and nodes run."""

    def __init__(self, read_ns: Callable[[], int]) -> None:
        self._read_ns, self._last = read_ns, 0

    def nanoseconds(self) -> int:
        now = self._read_ns()
        self._last = max(now, self._last + self.STEP_NS)
        if self._last - now > self.MAX_LEAD_NS:
            time.sleep(10 * self.MAX_LEAD_NS / 1e9)
        return self._last

    def seconds(self) -> float:
        return self.nanoseconds() / 1e9


def advance_clocks() -> None:
    for name in "time", "monotonic", "perf_counter":
        clock = AdvancingClock(getattr(time, f"{name}_ns"))
        vars(time).update({name: clock.seconds, f"{name}_ns": clock.nanoseconds})
