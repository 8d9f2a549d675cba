"""Count the time that racing adds to a test session, which is what `--max-time` limits."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from demi.webapp.scenes.messages import RaceOptions, SceneReport, Skip

OUT_OF_TIME = "the time for racing ran out"


class RacingTime:
    """The time for racing. It stands still while the tests run, so a long suite takes nothing from it."""

    def __init__(self, options: RaceOptions) -> None:
        self._limit = options.max_time
        self._spent = options.seconds_spent
        self._began: float | None = None

    @contextmanager
    def running(self, report: SceneReport) -> Iterator[None]:
        """Count the time in this context, and add it to a report."""
        self._began = began = monotonic()
        try:
            yield
        finally:
            seconds = monotonic() - began
            self._began = None
            self._spent += seconds
            report.seconds += seconds

    def seconds_left(self) -> float | None:
        """Return what is left, which is negative after the limit, or None if there is no limit."""
        if not self._limit:
            return None
        return self._limit - self._spent - (0 if self._began is None else monotonic() - self._began)

    def cuts_off(self, operation: str, report: SceneReport, has_begun: bool) -> bool:
        """Return whether the time is up. If so, report that the next work on an operation is left out."""
        left = self.seconds_left()
        if left is None or left > 0:
            return False
        reason = f"{OUT_OF_TIME} {'during' if has_begun else 'before'} it"
        report.skips.add(Skip(reason, operation, is_partial=True, is_failure=True))
        report.is_out_of_time = True
        return True
