"""Race one pair of requests in a scene, as a `RaceBackend`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

import msgspec

from demi.core.events import Program
from demi.databases.model import SQLITE
from demi.databases.statements import ANY_TABLE, Statement
from demi.history.report_rows import ALSO
from demi.history.serial import Scenario, ServiceRun
from demi.racing.checker import Finding
from demi.racing.schedules import Schedule, Step
from demi.racing.search import Suspect
from demi.scheduler.execute import Recording, Subject, execute
from demi.trace.model import Trace
from demi.webapp.scenes.pair import Pair
from demi.webapp.scenes.preemptions import Preemptions, find_schedule
from demi.webapp.scenes.racing_request import Access, check_repetition
from demi.webapp.scenes.world import SceneWorld


class SceneBackend:
    """Runs schedules of one pair. `renew` returns an equal pair that makes its sequential runs anew."""

    switches_when_idle = False

    def __init__(self, pair: Pair, renew: Callable[[Pair], Pair] = lambda pair: pair) -> None:
        self._pair = pair
        self._renew = renew
        self.checker = pair.checker
        orders = [(0, 1)] if pair.is_symmetric else [(0, 1), (1, 0)]
        self._sequential = {order[0]: pair.sequential(order) for order in orders}
        locked = {
            table
            for record in self._sequential.values()
            for access in record.accesses
            for table in access.statement.locks
        }
        self._contested = [] if ANY_TABLE in locked else sorted(locked)

    @property
    def is_fresh(self) -> bool:
        """Whether each run gets new workers."""
        return not self._pair.scene.workers.may_reuse

    def steps(self, scenario: Scenario, first: int) -> tuple[Sequence[Step], Collection[Statement]]:
        """Return the statements of the request that starts, and those of the other one in either order."""
        others = {
            access.statement
            for record in self._sequential.values()
            for access in record.accesses
            if self._pair.is_symmetric or access.request != first
        }
        return [*map(_as_step, self._sequential[first].accesses_of(first))], others

    def run_concurrently(self, scenario: Scenario, schedule: Schedule) -> ServiceRun:
        """Run the pair under a schedule."""
        with _subject(self._pair, self._contested, checks=False) as subject:
            execute(subject, Preemptions(schedule), 0)
            assert isinstance(subject.world, SceneWorld)
            record = subject.world.execution.record()
        self._check_start(schedule, record.accesses)
        return self._pair.outcomes.service_run(record)

    def _check_start(self, schedule: Schedule, accesses: Sequence[Access]) -> None:
        """Raise StaleWorkerError if, up to the first preemption, a reused worker's statements differ from
        those of the sequential run.
        """
        first, preemptions = schedule
        if self._pair.scene.workers.may_reuse and preemptions and first in self._sequential:
            before_stop = preemptions[0][1] if preemptions[0][0] == first else 0
            expected = self._sequential[first].accesses_of(first)
            own = [access for access in accesses if access.request == first]
            check_repetition(expected, own, before_stop)

    def check(self, scenario: Scenario, run: ServiceRun) -> list[Finding]:
        """Return the findings of a concurrent run."""
        return self.checker.findings(scenario, run)

    def explore(self, max_runs: int, seconds: float = 0.0) -> tuple[list[Schedule], bool]:
        """Try every order of conflicting statements. Return a schedule for each violation, and whether the
        budget sufficed. With `seconds`, that includes a limit in time.
        """
        from demi.dpor.explore import explore

        schedules: dict[str, Schedule] = {}
        with _subject(self._pair, self._contested) as subject:
            result = explore(
                subject,
                Program(),
                algorithm="source",
                max_executions=max_runs,
                seconds=seconds,
                keep=0,
                verify=False,
            )
            assert isinstance(subject.world, SceneWorld)
            for violation, choices in result.violations:
                if violation.fingerprint not in schedules:
                    events = [choice for choice in choices if isinstance(choice, tuple)]
                    schedules[violation.fingerprint] = find_schedule(subject.world, events)
        return [*schedules.values()], result.complete

    def record(self, suspect: Suspect) -> Trace | None:
        """Record a finding on new workers, with as few tables as possible. None if it does not repeat."""
        finding = suspect.finding
        was_fresh = self.is_fresh
        has_company = any(label == ALSO for label, _, _ in finding.detail.rows)
        involved = [*finding.tables]
        focuses = [involved] if involved and involved != self._contested else []
        with self._pair.scene.workers.reusing(False):
            pair = self._pair if was_fresh else self._renew(self._pair)
            for tables in (*focuses, self._contested):
                with _subject(pair, tables, finding.headline if has_company else "") as subject:
                    recording = Recording(subject)
                    outcome = execute(subject, Preemptions(suspect.schedule), 0, observer=recording)
                    seen = outcome.violation
                    if seen and (seen.detail.key, seen.severity) == (
                        finding.detail.key,
                        finding.detail.severity,
                    ):
                        return recording.trace(outcome, 0, Preemptions.name)
        return None


def _subject(
    pair: Pair, tables: Collection[str], headline: str = "", checks: bool = True
) -> Subject:
    """Return a pair's target, configured so that statements on these tables are the events."""
    config = msgspec.structs.replace(pair.config, tables=sorted(tables), finding=headline)
    target = pair.target if checks else replace(pair.target, invariants=lambda config: [])
    return Subject(target, config.as_settings())


def _as_step(access: Access) -> Step:
    """Describe a statement for the choice of stops."""
    is_exclusive = access.link.database.address.engine == SQLITE and bool(access.held_locks)
    site = "".join(access.call.frames[:1])
    return Step(access.ordinal, access.statement, access.held_locks, is_exclusive, site)
