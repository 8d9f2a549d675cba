"""Vary the faults of a minimized run, in another process while the minimizer looks for its lead."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Self

from demi.engine.clusters.cluster_recheck import calibrate
from demi.faults.clusters.points import find_point
from demi.minimizer.driver import Report
from demi.scheduler.execute import Subject, with_config
from demi.scheduler.workers import Killed, Workers
from demi.trace.model import VARIATIONS, Trace, with_footer_key

TICK_SECONDS = 0.2


class Calibrator:
    """Finds out whether the variations of one result can fail, until the `time.monotonic()` `end`."""

    def __init__(self, subject: Subject, end: float) -> None:
        self._subject = subject
        self._end = end
        self._resources = ExitStack()
        self._pool: Workers[None, Any] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._resources.close()

    def begin_in_worker(self, story: Report) -> None:
        """Begin with a result whose events are final."""

        def begin_worker() -> Callable[[None], Any]:
            subject = Subject(self._subject.target, self._subject.config)
            return lambda _: _read_counts(self._calibrate(subject, story, lambda: None))

        self._pool = self._resources.enter_context(Workers(1, begin_worker))
        self._pool.submit(None)

    def finish(self, report: Report, show_progress: Callable[[], None]) -> Trace:
        """Return the trace of a report with the counts, and with the lines that a recheck must reach."""
        from demi.engine.clusters.idle_code import with_ran_code  # It needs Linux.

        trace = self._count(report, show_progress)
        if find_point(trace.entries):
            return trace
        with with_config(self._subject, trace.header.config) as own:
            return with_ran_code(own, trace)

    def _count(self, report: Report, show_progress: Callable[[], None]) -> Trace:
        while self._pool is not None and self._pool.tasks:
            show_progress()
            for _, counts in self._pool.answers(TICK_SECONDS):
                if counts is not None and not isinstance(counts, Killed):
                    return with_footer_key(report.trace, VARIATIONS, counts)
        return self._calibrate(self._subject, report, show_progress)

    def _calibrate(
        self, subject: Subject, report: Report, show_progress: Callable[[], None]
    ) -> Trace:
        def keep_going() -> bool:
            show_progress()
            return time.monotonic() < self._end

        waits_in_full = report.has_slow_recovery or report.exhausted
        return calibrate(subject, report.trace, keep_going, waits_in_full=waits_in_full)


def _read_counts(trace: Trace) -> Any:
    return trace.footer.extra.get(VARIATIONS) if trace.footer else None
