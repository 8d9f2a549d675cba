"""Let the runs of a search with `--each` go on before a long failure is minimized.

Minimizing one can cost as much as dozens of runs, any of which could break another guarantee. The failure is
confirmed and saved at once all the same.
"""

from __future__ import annotations

import time
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from demi.core.invariant import Violation, list_names_of_loss, list_names_of_read
from demi.core.same_failure import is_renamed
from demi.engine.clusters.triage import RUNS_PER_COMPARISON

if TYPE_CHECKING:
    from demi.engine.prepare import HuntJob
    from demi.fuzzer.results import FoundRun
    from demi.trace.model import Trace

SHARE_FOR_RUNS = 0.5
"""After this share of a time limit, failures are minimized at once, or they might never be."""


class SavedRun(NamedTuple):
    found: FoundRun
    path: Path
    trace: Trace


def has_same_symptom(violation: Violation, other: Violation) -> bool:
    name = violation.fingerprint
    names = name, *list_names_of_read(name), *list_names_of_loss(name)
    return other.fingerprint in names or is_renamed(other, violation)


class DeferredFailures:
    """The saved failures of one search that have not been minimized yet, in the order of their runs."""

    def __init__(self, job: HuntJob) -> None:
        has_table = job.plan.streams_failures and job.plan.profile.steady_clients is not None
        self._is_open = has_table and job.minimize and not job.new_only
        self._runs = job.runs
        self._end = time.monotonic() + SHARE_FOR_RUNS * job.seconds if job.seconds else inf
        self.saved: list[SavedRun] = []

    def add(self, saved: SavedRun) -> int:
        """Defer a failure, and return the number of the run after which it is due, or 0 if it is due now."""
        if not self._is_open or time.monotonic() >= self._end:
            return 0
        self.saved.append(saved)
        return min(saved.found.number + 1 + RUNS_PER_COMPARISON, self._runs)

    def take_due(self, runs_made: float) -> SavedRun | None:
        """Remove and return the first failure, if enough runs have followed it."""
        if not self.saved:
            return None
        has_waited = runs_made > self.saved[0].found.number + RUNS_PER_COMPARISON
        return self.saved.pop(0) if has_waited or time.monotonic() >= self._end else None

    def has_symptom(self, violation: Violation) -> bool:
        return any(has_same_symptom(violation, saved.found.violation) for saved in self.saved)

    def close(self) -> None:
        """Defer no further failure, since the runs have ended."""
        self._is_open = False
