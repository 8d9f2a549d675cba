"""Let the run of a workload go on after a violation, so that one bug does not hide the others.

The check that has failed is switched off for the rest of the run. A later violation is recorded with a
setting that does the same from the start, and so replays and shrinks like any other.

A search with `--each` goes past every violation after which the servers can still be tested. Any other goes
past only a register's wrong read, until it is known whether the read was stale or the write is lost.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from math import inf

from demi.core.clusters.checks import WorkloadCheck, list_workload_checks
from demi.core.clusters.client_lines import list_compactors
from demi.core.clusters.evidence import MAY_BE_LOST
from demi.core.clusters.going_past import label_of, list_passed, switch_off
from demi.core.clusters.guarantees import CLIENT_SURVIVES, LOST_WRITES
from demi.core.events import FIRST_EXTERNAL, External
from demi.core.invariant import (
    AVAILABLE,
    FAILOVER,
    STALE_READ,
    Invariant,
    Violation,
    check_all,
)
from demi.core.target import ASSUMED_RECOVERY, ASSUMES_FAILOVER, GOES_PAST, Config, SteadyClients
from demi.core.world import Step
from demi.fuzzer.clusters.wrong_reads import name_wrong_read
from demi.fuzzer.hangs import is_hang_check
from demi.interpose.network.exchanges import FLOOD_CONDITION
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.session import Session

Report = Callable[[Outcome, bool], None]
"""Gets a failure as soon as it is seen, and whether it stands whatever the rest of the run shows."""


class ContinuingSession(Session):
    """A run that goes past some violations.

    Args:
        plain: The run as it would otherwise be. It has not begun.
        config: The settings of the search, which `plain` may exceed by assuming a failover.
        goes_past_all: Whether the search wants a finding for each guarantee.
        limit: How many violations it may go past. A recording ends at the one that it is to show.

    Attributes:
        passed: The violations that it has gone past.
        on_wrong_read: Is called at the first read that may have missed a lost write.
        fails_without_fault: Whether a violation has come before any fault.
        injected: The inputs and faults, each after its step.
        compacted_at: The first step in which a server was seen to compact its files.
    """

    def __init__(
        self,
        plain: Session,
        clients: SteadyClients,
        config: Config,
        *,
        goes_past_all: bool,
        limit: float = inf,
        report: Report | None = None,
    ) -> None:
        super().__init__(plain.world, [*plain.invariants], plain.seed)
        self._clients = clients
        self._goes_past_all = goes_past_all
        self._limit = limit
        self._report = report
        self._labels = list_passed(config)
        self._workload = next(iter(list_workload_checks(self.invariants)), None)
        self._overdue: dict[str, Outcome] = {}
        self.passed: list[Outcome] = []
        self.on_wrong_read: Callable[[], None] = lambda: None
        self.fails_without_fault = False
        self.injected: list[tuple[int, External]] = []
        self.compacted_at: int | None = None

    @property
    def has_gone_past_violation(self) -> bool:
        return bool(self.passed)

    def judge(self, step: Step | None = None) -> Violation | None:
        if step is not None and step.event[0] >= FIRST_EXTERNAL:
            self.injected.append((self.steps - 1, self.world.external(step.event)))
            if self.compacted_at is None and list_compactors(step.remarks):
                self.compacted_at = self.steps - 1
        violation = super().judge(step)
        if violation is not None and self.log.entry.last_fault_step <= 0:
            self.fails_without_fault = True
        while violation is not None and (position := self._find_passable(violation)) is not None:
            violation = self._go_past(violation, position)
        is_following = bool(self.passed) and not self._goes_past_all
        if violation is None and is_following and self.is_wrong_read_explained():
            violation = self.violation = self.passed[0].violation
        return violation

    def _find_passable(self, violation: Violation) -> int | None:
        """Return the position of the check that has failed, if the run is to go on without it."""
        is_hang = violation.detail.is_hang
        for position, check in enumerate(self.invariants):
            is_twin = (
                isinstance(check, WorkloadCheck) and is_hang
            )  # Registers have two of one name.
            if check.name == violation.invariant and not is_twin:
                if is_hang_check(check) and not is_hang:
                    continue
                has_room = len(self.passed) < self._limit
                return position if has_room and self._may_go_past(check, violation) else None
        return None

    def _may_go_past(self, check: Invariant, violation: Violation) -> bool:
        if isinstance(check, WorkloadCheck):
            if self._goes_past_all:
                return check.can_go_on(self.view)
            return check.follow_wrong_read(self.view) == MAY_BE_LOST
        # Without service, no later read could show anything.
        if not self._goes_past_all or check.name in (AVAILABLE, CLIENT_SURVIVES):
            return False
        if violation.detail.condition == FLOOD_CONDITION:
            return False
        # A worker may still hold what is missing.
        is_lenient = bool(getattr(check, "lenient_seconds", 0.0))
        return not (is_lenient and self._clients.workers)

    def _go_past(self, violation: Violation, position: int) -> Violation | None:
        """Switch a check off, and return the violation of one that has not seen this step yet."""
        # A debt that has lasted for minutes is reported with a trace that ends at the usual limit.
        self.passed.append(self._overdue.pop(violation.fingerprint, self.as_outcome(violation)))
        if self._report is not None:
            self._report(self._name(self.passed[-1]), True)
        checks = [*self.invariants]
        self._labels.append(label_of(checks[position]))
        if not isinstance(checks[position], WorkloadCheck):
            self.memory[position] = None  # Any other memory would count as an open obligation.
        checks[position] = switch_off(checks[position])
        self.invariants = checks
        later = self.memory[position + 1 :]
        self.violation = check_all(checks[position + 1 :], self.view, later, violation.step)
        self.memory[position + 1 :] = later
        self._qualify()
        if isinstance(checks[position], WorkloadCheck) and not self.is_wrong_read_explained():
            self.on_wrong_read()
        return self.violation

    def _follow_wrong_read(self) -> str:
        return self._workload.follow_wrong_read(self.view) if self._workload else ""

    def is_wrong_read_explained(self) -> bool:
        """Return whether the value that the first wrong read has missed is back, replaced or lost."""
        return self._follow_wrong_read() != MAY_BE_LOST or LOST_WRITES in self._labels

    def report_unconfirmed(self, outage: Outcome) -> None:
        """Say what fails, long before the deadline has passed."""
        assert outage.violation is not None
        is_final = outage.violation.detail.kind in self._clients.final_keys
        if ASSUMED_RECOVERY in outage.checks and not is_final:
            self._overdue[outage.violation.fingerprint] = self.with_checks(outage)
        if self._report is not None:
            self._report(self.with_checks(outage), False)

    def with_checks(self, outcome: Outcome) -> Outcome:
        """Add to the settings of a violation those of the present checks."""
        if outcome.violation is None:
            return outcome
        return replace(
            outcome, checks={**self.as_outcome(outcome.violation).checks, **outcome.checks}
        )

    def as_outcome(self, violation: Violation) -> Outcome:
        """Return a violation of the present checks as the end of a run."""
        checks = {GOES_PAST: ",".join(self._labels)} if self.passed else {}
        if violation.invariant == FAILOVER and self._clients.failover_seconds is None:
            checks[ASSUMES_FAILOVER] = "true"
        return Outcome(ExitReason.VIOLATION, violation.step + 1, violation, checks=checks)

    def list_failures(self, last: Outcome) -> list[Outcome]:
        """Return the failures of a run that has ended, in their order."""
        failures = [*self.passed]
        if last.violation and all(last.violation is not failure.violation for failure in failures):
            failures.append(self.with_checks(last))
        return [
            self._name(failure)
            for failure in failures
            if not self._is_due_to_loss(failure, failures)
        ]

    def _is_wrong_read(self, failure: Outcome) -> bool:
        assert failure.violation is not None
        if self._workload is None or failure.violation.invariant != self._workload.name:
            return False
        return not failure.violation.detail.is_hang and bool(self._follow_wrong_read())

    def _name(self, failure: Outcome) -> Outcome:
        if failure.violation is None or not self._is_wrong_read(failure):
            return failure
        named = name_wrong_read(failure.violation, self._follow_wrong_read())
        return replace(failure, violation=named)

    def _is_due_to_loss(self, failure: Outcome, failures: Sequence[Outcome]) -> bool:
        """Return whether a failure is a wrong read for which a lost write is the better report."""
        read = failure.violation
        if read is None or not self._is_wrong_read(failure):
            return False
        is_old_value = read.detail.evidence is not None and bool(read.detail.evidence.expected)
        if not is_old_value or self._follow_wrong_read() == STALE_READ:
            return False
        later = (other.violation for other in failures if other is not failure and other.violation)
        return any(
            loss.invariant == read.invariant and loss.severity is read.severity for loss in later
        )
