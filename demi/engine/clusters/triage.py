"""Decide how much a search spends on a cluster's failure whose symptom it already knows.

A known bug fails many runs, and minimizing one takes minutes. Yet another bug may have the same symptom.
So the lines of such a run are compared with those of the findings, and it is minimized only if none of them
explains it. Once the known failures have had their share of the time, further ones are only counted.
"""

from __future__ import annotations

import gc
import math
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count, islice
from typing import TYPE_CHECKING, NamedTuple

from demi.core.clusters.run_code import FindingCode, RunCode, has_new_lines
from demi.core.errors import DemiError
from demi.core.invariant import Severity, Violation
from demi.core.same_failure import is_same_violation
from demi.engine.events import FindingMatch
from demi.engine.hunt_store import HuntStore
from demi.engine.prepare import PreparedHunt
from demi.trace.clusters.failure_name import handlers_of
from demi.trace.codec import load

if TYPE_CHECKING:
    from demi.fuzzer.clusters.recheck_runs import Variation
    from demi.fuzzer.results import FoundRun
    from demi.scheduler.execute import Subject
    from demi.store.findings import Finding
    from demi.trace.model import Trace

KNOWN_SHARE = 0.2
"""Of a search's time limit, for rechecking findings and for runs that turn out to show them."""
RUNS_PER_COMPARISON = 20
"""A search without a time limit examines a run with a reported symptom once in so many runs, and the others
at its end. Minimizing one costs about as much as five runs, in which another guarantee could break."""
SEPARATING_VARIATIONS = 12
"""So many variations try to fail without a known bug that the run also has. The number is a guess."""


class KnownCode(NamedTuple):
    """The lines of a finding, or of one that was merged into it."""

    finding: Finding
    code: FindingCode


class Triage:
    """The known findings of one search, and the time that is left for them."""

    def __init__(self, prepared: PreparedHunt, store: HuntStore) -> None:
        self._prepared = prepared
        self._store = store
        self._reported: dict[int, bool] = {}
        """Whether each finding that this search has reported was certain."""
        self.seconds = prepared.mode.recheck_seconds
        """The time that known failures have cost."""
        limit = prepared.settings.max_time
        self._allowance = KNOWN_SHARE * (limit + self.seconds) if limit else math.inf
        self._comparison_seconds = 0.0
        self._last_examined = 0

    @property
    def minimizing_seconds(self) -> float:
        """The time for minimizing a run that may be known, which is infinite without a time limit."""
        # Recording the run before, and verifying the result after, each cost about one comparison.
        return self._allowance - self.seconds - 2 * self._comparison_seconds

    def note_reported(self, match: FindingMatch, violation: Violation) -> None:
        """Treat a finding as known for the rest of the search."""
        self._reported[match.finding.id] = violation.severity is Severity.FAILURE
        self._free_memory()

    def is_known(self, match: FindingMatch, violation: Violation) -> bool:
        """Return whether this search has reported the finding, or wants only new ones and it is old."""
        is_old = self._prepared.mode.new_only and not match.is_new
        return is_old or self._has_reported(match.finding, violation)

    def _has_reported(self, finding: Finding, violation: Violation) -> bool:
        """The report of a possible failure does not stand for a certain one with the same symptom."""
        if finding.id not in self._reported:
            return False
        return self._reported[finding.id] or violation.severity is not Severity.FAILURE

    def charge(self, seconds: float, *, was_minimized: bool) -> None:
        """Count the time for a run that has shown nothing new."""
        self.seconds += seconds
        if not was_minimized:
            self._comparison_seconds = max(self._comparison_seconds, seconds)
        self._free_memory()

    def _free_memory(self) -> None:
        """End the servers and checkpoints of the run that was examined. The next failure starts its own."""
        world = self._prepared.subject.world
        if world.capabilities.how == "processes":
            world.close()
            gc.collect()

    def list_known(self, violation: Violation) -> list[Finding]:
        """Return the known findings that have a violation's symptom."""
        return [
            finding
            for finding in self._store.list_findings(violation)
            if self._prepared.mode.new_only or self._has_reported(finding, violation)
        ]

    def can_wait(self, found: FoundRun) -> bool:
        """Return whether a run has a reported symptom, and is to be examined after further runs."""
        prepared = self._prepared
        has_workload = prepared.plan.profile.steady_clients is not None
        if prepared.settings.max_time or prepared.mode.new_only or not has_workload:
            return False
        is_early = found.number < self._last_examined + RUNS_PER_COMPARISON
        if is_early and self.list_known(found.violation):
            return True
        self._last_examined = found.number
        return False

    def skip_if_known(self, found: FoundRun, *, may_compare: bool = True) -> bool:
        """Return True, and only count the run, if its symptom is known and it cannot be compared."""
        can_compare = self._prepared.settings.minimize and self.minimizing_seconds > 0
        if may_compare and can_compare and self._prepared.plan.fails(found.violation):
            return False
        if self._store.find_recorded(found.seed):
            return False
        known = self.list_known(found.violation)
        if len(known) == 1:
            self._store.add_sighting(known[0], found.seed, found.violation)
        return bool(known)

    def may_be_in_another_handler(self, subject: Subject, trace: Trace) -> bool:
        """Return whether a run interrupts a worker where no known finding of its symptom does.

        Its lines cannot show that, since a worker runs the same ones wherever it has died.
        """
        assert trace.violation is not None
        known = set[str]()
        for finding in self.list_known(trace.violation):
            with suppress(DemiError):
                known.update(handlers_of(load(finding.trace)))
        if not known:
            return False
        from demi.fuzzer.clusters.points.handlers import find_handlers  # It needs Linux.

        return not {*(handlers_of(trace) or find_handlers(subject, trace))} <= known

    def list_known_code(self, violation: Violation) -> list[KnownCode]:
        """Return the lines of the known findings that have a violation's symptom."""
        from demi.store.finding_code import load_code

        return [
            KnownCode(finding, own)
            for finding in self.list_known(violation)
            for number in (finding.id, *finding.members)
            if (own := load_code(finding.trace.parent, number)) is not None
        ]


def find_explanation(known: Sequence[KnownCode], run: RunCode) -> Finding | None:
    """Return the known finding that accounts for the lines of a failing run, if there is one."""
    explaining = [one for one in known if one.code.explains(run)]
    best = min(explaining, key=lambda one: one.code.distance_to(run), default=None)
    return best.finding if best else None


def separate_from_known(
    subject: Subject, trace: Trace, lines: RunCode, known: Sequence[FindingCode], seconds: float
) -> Trace | None:
    """Return a run that fails like `trace` without the lines of any known finding, if one is found in time.

    That is `trace` itself if it lacks them. If it has new lines as well, it may fail through two bugs, and
    minimizing would keep the one that needs fewer faults. So it is repeated with other faults and delays.
    """
    from demi.engine.clusters.wrong_reads import name_like
    from demi.fuzzer.clusters.recheck_runs import make_run, record_run_again
    from demi.scheduler.run_code import watch_trace

    def is_separate(run: RunCode) -> bool:
        return not any(run.may_show(own) for finding in known for own in finding.minimized)

    if is_separate(lines):
        return trace
    if not has_new_lines(lines, known):
        return None
    assert trace.violation is not None
    end = time.monotonic() + seconds
    wanted = trace.violation
    for variation in _list_variations(subject, trace):
        if time.monotonic() > end:
            break
        seen = make_run(subject, variation).violation
        if not (seen and is_same_violation(wanted, seen)) or seen.severity is not wanted.severity:
            continue
        with suppress(DemiError):
            varied = record_run_again(subject, variation)
            own = watch_trace(subject, varied) if varied.violation else None
            if own and lines.covers(own) and is_separate(own) and has_new_lines(own, known):
                return name_like(subject, trace, varied)
    return None


def _list_variations(subject: Subject, trace: Trace) -> Iterator[Variation]:
    from demi.fuzzer.clusters.failing_run import read_failing_run
    from demi.fuzzer.clusters.recheck_runs import Variation
    from demi.scheduler.clusters.variations import TIMED_INTERVAL, with_other_faults
    from demi.scheduler.strategies.long_faults import find_long_faults

    source = read_failing_run(subject, trace, subject.config)
    declared = find_long_faults(subject.target.profile(subject.config).choices, subject.world.names)
    for _, steps in with_other_faults(source.steps, declared):
        yield Variation(replace(source, steps=steps), 0)
    # Only these ignore the triggers, which would hit the moment of the known bug again.
    for number in islice(count(TIMED_INTERVAL, TIMED_INTERVAL), SEPARATING_VARIATIONS):
        # The store knows the run by its seed, so the variation keeps that.
        yield Variation(replace(source, seed=source.seed - number), number)
