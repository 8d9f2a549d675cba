"""Decide how much a search spends on a cluster's failure whose symptom it already knows.

A known bug fails many runs, and minimizing one takes minutes. Yet another bug may have the same symptom.
So the lines of such a run are compared with those of the findings, and it is minimized only if none of them
explains it. Once the known failures have had their share of the time, further ones are only counted.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from demi.core.invariant import Violation
from demi.core.run_code import RunCode
from demi.engine.events import FindingMatch
from demi.engine.hunt_store import HuntStore
from demi.engine.prepare import PreparedHunt

if TYPE_CHECKING:
    from demi.fuzzer.results import FoundRun
    from demi.store.findings import Finding

KNOWN_SHARE = 0.2
"""Of a search's time limit, for rechecking findings and for runs that turn out to show them."""


class Triage:
    """The known findings of one search, and the time that is left for them."""

    def __init__(self, prepared: PreparedHunt, store: HuntStore) -> None:
        self._prepared = prepared
        self._store = store
        self._reported: set[int] = set()
        self.seconds = prepared.mode.recheck_seconds
        """The time that known failures have cost."""
        limit = prepared.settings.max_time
        self._allowance = KNOWN_SHARE * (limit + self.seconds) if limit else math.inf
        self._comparison_seconds = 0.0

    @property
    def minimizing_seconds(self) -> float:
        """The time for minimizing a run that may be known, which is infinite without a time limit."""
        # Recording the run before, and verifying the result after, each cost about one comparison.
        return self._allowance - self.seconds - 2 * self._comparison_seconds

    def note_reported(self, match: FindingMatch) -> None:
        """Treat a finding as known for the rest of the search."""
        self._reported.add(match.finding.id)

    def is_known(self, match: FindingMatch) -> bool:
        """Return whether a sighting is no news."""
        return match.finding.id in self._reported or (
            self._prepared.mode.new_only and not match.is_new
        )

    def charge(self, seconds: float, *, was_minimized: bool) -> None:
        """Count the time for a run that has shown nothing new."""
        self.seconds += seconds
        if not was_minimized:
            self._comparison_seconds = max(self._comparison_seconds, seconds)

    def list_known(self, violation: Violation) -> list[Finding]:
        """Return the known findings that have a violation's symptom."""
        return [
            finding
            for finding in self._store.list_findings(violation)
            if self._prepared.mode.new_only or finding.id in self._reported
        ]

    def passes_over(self, found: FoundRun) -> bool:
        """Only count a run if its symptom is known and it cannot be compared. Return whether it was so."""
        can_compare = self._prepared.settings.minimize and self.minimizing_seconds > 0
        if can_compare and self._prepared.plan.fails(found.violation):
            return False
        if self._store.find_recorded(found.seed):
            return False
        known = self.list_known(found.violation)
        if len(known) == 1:
            self._store.add_sighting(known[0], found.seed, found.violation)
        return bool(known)

    def find_explanation(self, violation: Violation, code: RunCode) -> Finding | None:
        """Return the known finding that accounts for the lines of a failing run, if there is one."""
        from demi.store.finding_code import load_code

        stored = [
            (finding, own)
            for finding in self.list_known(violation)
            for number in (finding.id, *finding.members)
            if (own := load_code(finding.trace.parent, number)) is not None
        ]
        explaining = [(finding, own) for finding, own in stored if own.explains(code)]
        best = min(explaining, key=lambda pair: pair[1].distance_to(code), default=None)
        return best[0] if best else None
