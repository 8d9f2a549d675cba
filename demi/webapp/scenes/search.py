"""Search one pair of requests for races, and record the smallest trace of each."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import combinations, islice, zip_longest

from msgspec.structs import replace

from demi.core.events import Event, Program
from demi.core.invariant import Violation
from demi.databases.statements import ANY_TABLE
from demi.scheduler.execute import Recording, Subject, execute
from demi.trace.model import Trace
from demi.webapp.scenes.messages import StaleWorkerError
from demi.webapp.scenes.pair import Pair
from demi.webapp.scenes.racing_request import Access, statement_texts
from demi.webapp.scenes.schedules import (
    Preemption,
    Preemptions,
    find_preemptions,
    rank_preemption_points,
)
from demi.webapp.scenes.world import SceneWorld

MAX_MINIMIZING_RUNS = 30
Schedule = tuple[int, tuple[Preemption, ...]]
"""The request that starts, and the preemptions in their order."""


class PairSearch:
    """Runs schedules of one pair. `found` holds the first schedule that showed each fingerprint."""

    def __init__(self, pair: Pair) -> None:
        self._pair = pair
        orders = [(0, 1)] if pair.is_symmetric else [(0, 1), (1, 0)]
        self._sequential = {order[0]: pair.sequential(order) for order in orders}
        locked = {
            table
            for record in self._sequential.values()
            for access in record.accesses
            for table in access.statement.locks
        }
        self._contested = [] if ANY_TABLE in locked else sorted(locked)
        self.found: dict[str, tuple[Violation, Schedule]] = {}

    def single_preemptions(self) -> list[Schedule]:
        """Return the schedules with one preemption, the most promising first."""
        by_request = []
        for first, record in self._sequential.items():
            others = [
                access
                for each in self._sequential.values()
                for access in each.accesses
                if self._pair.is_symmetric or access.request != first
            ]
            points = rank_preemption_points(record.accesses_of(first), others)
            by_request.append([(first, ((first, ordinal),)) for ordinal in points])
        return [schedule for group in zip_longest(*by_request) for schedule in group if schedule]

    def _subject(self, tables: Collection[str], pair: Pair | None = None) -> Subject:
        """Return the pair's target, configured so that statements on these tables are the events."""
        pair = pair or self._pair
        return Subject(pair.target, replace(pair.config, tables=sorted(tables)).as_settings())

    def run(self, schedule: Schedule) -> None:
        """Run a schedule, and record its violation in `found`."""
        with self._subject(self._contested) as subject:
            violation = execute(subject, Preemptions(*schedule), 0).violation
            assert isinstance(subject.world, SceneWorld)
            self._check_start(schedule, subject.world.execution.accesses)
        if violation is not None:
            self.found.setdefault(violation.fingerprint, (violation, schedule))

    def _check_start(self, schedule: Schedule, accesses: Sequence[Access]) -> None:
        """Raise StaleWorkerError if, up to the first preemption, a reused worker's statements differ from
        those of the sequential run.
        """
        first, preemptions = schedule
        if self._pair.scene.workers.may_reuse and preemptions:
            before_stop = preemptions[0][1]
            expected = self._sequential[first].accesses_of(first)
            own = [access for access in accesses if access.request == first]
            if statement_texts(own[:before_stop]) != statement_texts(expected[:before_stop]):
                raise StaleWorkerError

    def explore(self, max_runs: int) -> bool:
        """Try every order of conflicting statements. Return whether the budget sufficed."""
        from demi.dpor.explore import explore

        with self._subject(self._contested) as subject:
            result = explore(
                subject,
                Program(),
                algorithm="source",
                max_executions=max_runs,
                keep=0,
                verify=False,
            )
            assert isinstance(subject.world, SceneWorld)
            for violation, choices in result.violations:
                if violation.fingerprint not in self.found:
                    events: Sequence[Event] = [
                        choice for choice in choices if isinstance(choice, tuple)
                    ]
                    schedule = events[0][2], tuple(find_preemptions(subject.world, events))
                    self.found[violation.fingerprint] = violation, schedule
        return result.complete

    def minimal_trace(self, fingerprint: str, pair: Pair | None = None) -> Trace | None:
        """Record a finding with the fewest context switches and tables. None if it does not repeat.

        The runs are made with `pair` instead of the searched one, if it is given.
        """
        violation, (first, preemptions) = self.found[fingerprint]
        smaller = (
            (kept[0][0], kept)
            for size in range(1, len(preemptions))
            for kept in combinations(preemptions, size)
        )
        involved = self._pair.checker.tables_of(violation)
        focuses = [involved] if involved and involved != self._contested else []
        for schedule in (*islice(smaller, MAX_MINIMIZING_RUNS), (first, preemptions)):
            for tables in (*focuses, self._contested):
                with self._subject(tables, pair) as subject:
                    recording = Recording(subject)
                    outcome = execute(subject, Preemptions(*schedule), 0, observer=recording)
                    if (
                        outcome.violation is not None
                        and outcome.violation.fingerprint == fingerprint
                    ):
                        return recording.trace(outcome, 0, Preemptions.name)
        return None
