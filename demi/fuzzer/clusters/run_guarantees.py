"""Record which guarantees a run of a workload has broken, and which it could have broken but has not."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from demi.core.clusters import guarantees as rows
from demi.core.clusters.checks import WorkloadCheck, list_workload_checks
from demi.core.clusters.guarantees import BrokenRun
from demi.core.events import External
from demi.core.exercise import COMPARISON_OF, Exercise
from demi.core.invariant import AVAILABLE, FAILOVER, Severity, Violation
from demi.faults import kinds
from demi.faults.clusters.points import find_disk_error
from demi.faults.recognize import is_disturbance, kind_of
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.going_on import ContinuingSession
from demi.fuzzer.hangs import has_open_obligation, is_hang_check
from demi.scheduler.session import Session


def has_power_loss(events: Iterable[External]) -> bool:
    return any(kind is not None and kind.loses_power for kind in map(kind_of, events))


def find_disk_fault(events: Iterable[External]) -> str:
    """Return the row that the latest power loss or failing write among some events tests, or ""."""
    for event in reversed([*events]):
        if has_power_loss([event]):
            return rows.POWER_LOSS
        if kind_of(event) in (kinds.DISK_ERROR, kinds.DISK_FULL) or find_disk_error(event):
            return rows.FAILED_WRITE
    return ""


def note_guarantees(
    record: Exercise,
    session: ContinuingSession,
    failures: Sequence[Violation],
    run: ClusterRun | None,
    *,
    is_complete: bool,
) -> None:
    """Add the guarantees of a run to its record. With `is_complete`, no violation or error has ended it."""
    injected = session.injected
    compacted_at = session.compacted_at
    record.compactions = int(compacted_at is not None)
    if run is not None:
        record.tests_required |= run.tests_required
        record.left_out |= run.left_out
        if run.fill is not None:
            record.fills.add(run.fill)
    for check in list_workload_checks(session.invariants):
        broken = set()
        for violation in failures:
            earlier = (event for step, event in injected if step <= violation.step)
            name = check.guarantees.find_broken(violation, disk_fault=find_disk_fault(earlier))
            is_certain = violation.severity is Severity.FAILURE
            is_later = compacted_at is not None and compacted_at <= violation.step
            record.guarantees_broken.add(
                BrokenRun(name, session.seed, violation.fingerprint, is_certain, is_later)
            )
            broken.add(name)
        if is_complete and _has_recovered(session, check):
            events = [event for _, event in injected]
            tested = {*_list_tested(session, check, events, record, broken)}
            if run is not None and rows.DURABILITY in tested and not broken:
                tested |= run.tested_guarantees
            held = tested - broken
            record.guarantees_held.update(dict.fromkeys(sorted(held), 1))
            if run is not None:
                record.tests_passed |= {test for test in run.tests_made if test.guarantee in held}


def _has_recovered(session: Session, check: WorkloadCheck) -> bool:
    has_fault = any(not fault.is_final for fault in session.view.faults)
    is_unchecked = check.is_starting(session.view) or bool(session.stopped_checks())
    return not (has_fault or is_unchecked or has_open_obligation(session))


def _list_tested(
    session: Session,
    check: WorkloadCheck,
    events: Sequence[External],
    record: Exercise,
    broken: set[str],
) -> Iterator[str]:
    """Yield the guarantees whose checks have had a chance to fail in a run that has recovered."""
    obligations = {other.name for other in session.invariants if is_hang_check(other)}
    if not check.is_silent:
        yield from (rows.FRESH_READS, rows.RIGHT_RESULTS)
    if rows.REPLICAS_AGREE in obligations and any(
        kind == COMPARISON_OF for kind, _ in record.reached
    ):
        yield rows.REPLICAS_AGREE
    # A run begins its faults only after every operation has succeeded, so there was a write to lose.
    if not any(map(is_disturbance, events)):
        return
    has_loss = not broken.isdisjoint(
        (rows.DURABILITY, *rows.AFTER_DISK_FAULT, rows.REMOVALS, rows.REPLICAS_AGREE)
    )
    if check.guarantees.loss_check in obligations and not has_loss:
        yield rows.DURABILITY
        if has_power_loss(events):
            yield rows.POWER_LOSS
    if AVAILABLE in obligations:
        yield rows.RECOVERY
        if any(kind_of(event) is kinds.RESTART for event in events):
            yield rows.RESTART
    for other, memory in zip(session.invariants, session.memory, strict=True):
        if other.name == FAILOVER and memory:
            yield rows.MAJORITY
