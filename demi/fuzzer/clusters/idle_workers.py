"""Tell workers that have never done a job, which is a mistake in the target, from a loss of jobs."""

from __future__ import annotations

from demi.core.clusters.checks import list_workload_checks
from demi.core.exercise import UnjudgedRun
from demi.core.invariant import AVAILABLE, NEVER_READ, Violation
from demi.core.target import SteadyClients
from demi.interpose.notices import add_notice
from demi.scheduler.clusters.overdue import LASTING_SECONDS
from demi.scheduler.session import Session


def count_values(session: Session, *, since_fault: bool = False) -> tuple[int, int]:
    """Return how many values were acknowledged, and how many of those were read."""
    checks = list_workload_checks(session.invariants)
    return checks[0].count_values(session.view, since_fault=since_fault) if checks else (0, 0)


def has_idle_workers(session: Session, clients: SteadyClients) -> bool:
    """Return whether marked workers have never done a job."""
    return bool(clients.marked_workers) and _has_read_nothing(session)


def is_due_to_idle_workers(session: Session, clients: SteadyClients, violation: Violation) -> bool:
    """Return whether a violation is no loss. If the workers are only a guess, it stands with a hint."""
    if violation.detail.kind != NEVER_READ or not _has_read_nothing(session):
        return False
    if clients.workers and not clients.marked_workers:
        add_notice(
            session.world,
            f"no read has returned any value; if {' or '.join(clients.workers)} is meant to handle them as"
            " jobs, check that it takes them, and mark it with demi.Server(..., worker=True)",
        )
    return bool(clients.marked_workers)


def blame_workers(session: Session, clients: SteadyClients) -> UnjudgedRun:
    why = f"no read has returned any value, so no job was handled by {' or '.join(clients.marked_workers)}"
    remedy = (
        "make sure that the workers take jobs from the queue to which the client adds them, and that"
        " read returns what their handlers write; demi run shows their output"
    )
    return UnjudgedRun(session.seed, why, remedy)


def _has_read_nothing(session: Session) -> bool:
    written, read = count_values(session)
    return bool(written and not read and _is_available(session))


def _is_available(session: Session) -> bool:
    """Return False while a server keeps failing. It may still be loading a missing value."""
    checks = zip(session.invariants, session.memory, strict=True)
    outages = (memory for check, memory in checks if check.name == AVAILABLE and memory)
    return all(outage.stall.seconds < LASTING_SECONDS for outage in outages)
