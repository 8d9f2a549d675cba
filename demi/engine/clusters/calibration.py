"""Find out which variations of a minimized run fail while its bug is there.

That happens in another process, while the minimizer looks for the run's lead.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from itertools import count, islice
from typing import Any, Self

from demi.core.clusters.guarantees import REPLICAS_AGREE
from demi.core.invariant import AVAILABLE, Violation
from demi.core.same_failure import is_same_failure
from demi.faults.clusters.points import find_point
from demi.fuzzer.clusters.failing_run import FailingRun, read_forms
from demi.fuzzer.clusters.recheck_runs import VARIATIONS_PER_START, Variation, make_run
from demi.fuzzer.hangs import KNOWN_LOSS_SECONDS
from demi.history.clusters.calibration import Calibration, TriedVariation, with_calibration
from demi.minimizer.driver import Report
from demi.scheduler.clusters.variations import LONG_HOLD_INTERVAL
from demi.scheduler.execute import Subject, with_config
from demi.scheduler.run_code import REACTION_SECONDS
from demi.scheduler.workers import Killed, Workers
from demi.trace.clusters.explored import explored_order_of
from demi.trace.model import VARIATIONS, Trace, with_footer_key

TICK_SECONDS = 0.2
MAX_RUNS = 20
"""Ten of each form show a bug twice in seven cases of eight, if a third of that form's variations fail."""


def calibrate(
    subject: Subject, trace: Trace, keep_going: Callable[[], bool], *, waits_in_full: bool = False
) -> Trace:
    """Vary the steps of a new finding until some runs fail, and return its trace with the results."""
    known = trace.violation
    assert known is not None
    if find_point(trace.entries) or explored_order_of(trace):  # See `recheck_faults`.
        return trace
    waits = {} if waits_in_full else _choose_short_waits(subject, known)
    result = Calibration()
    for variation in islice(
        _list_variations(read_forms(subject, trace, subject.config).runs), MAX_RUNS
    ):
        if result.can_fail or not keep_going():
            break
        seen = make_run(subject, variation._replace(short_waits=waits)).violation
        has_failed = seen is not None and is_same_failure(known, seen)
        has_steady_clients = variation.source.steps.has_steady_clients
        tried = TriedVariation(variation.number, has_steady_clients, has_failed)
        result = Calibration((*result.tried, tried))
    return with_calibration(trace, result)


def _list_variations(forms: Sequence[FailingRun]) -> Iterator[Variation]:
    """Try each form once in each start, since two failures in one start could be due to that start alone."""
    for first in count(1, VARIATIONS_PER_START + 1):
        # A long hold takes long, and seldom fails where the other variations pass.
        numbers = (number for number in count(first) if number % LONG_HOLD_INTERVAL)
        yield from map(Variation, forms, numbers, strict=False)


def _choose_short_waits(subject: Subject, known: Violation) -> dict[str, float]:
    """Return for how long a variation awaits damaged data. An outage may just be a slow failover."""
    clients = subject.target.profile(subject.config).steady_clients
    if clients is not None and known.detail.kind in clients.final_keys:
        return {known.invariant: KNOWN_LOSS_SECONDS}
    data_checks = REPLICAS_AGREE, *(clients.data_checks if clients else ())
    is_of_data = known.invariant in data_checks and known.invariant != AVAILABLE
    return {known.invariant: REACTION_SECONDS} if is_of_data else {}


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
