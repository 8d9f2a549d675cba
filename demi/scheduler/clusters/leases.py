"""Wait for a recovery, and let a run outlast the lease of a job whose worker has had a fault.

The clients rest meanwhile, since idle time costs far fewer steps.
"""

from __future__ import annotations

from math import ceil

from demi.core.clusters.client_lines import WORKS
from demi.core.events import External
from demi.core.target import SteadyClients
from demi.interpose.notices import add_notice
from demi.scheduler.clusters.executor import ClusterExecutor
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed, Recover
from demi.scheduler.clusters.waits import FINAL_SECONDS, LONGEST_SIMULATED_SECONDS, wait_for_lease

WORK_SECONDS = 3.0
"""The clients work for so long after a rest, since a queue may look for expired leases only when used."""
REST_SECONDS = 20.0
"""Beside workers, the clients rest for so long between their looks at a missing job."""
LONGEST_LEASE_SECONDS = 86_400.0
"""A job that is still missing gets so long while the nodes stand still. Some libraries lease for hours."""


def rest_clients(executor: ClusterExecutor, seconds: float) -> Instructions[None]:
    """Let so many seconds pass without operations, and then a few with them."""
    clients = executor.clients
    assert clients is not None
    for rest, _ in clients.rests:
        yield Inject(rest)
    yield from wait_for_lease(executor, seconds)
    for server, (_, resumption) in zip(clients.endpoints, clients.rests, strict=True):
        yield from resume_client(executor, server, resumption, clients.recovery_seconds)
    yield Proceed(WORK_SECONDS)


def resume_client(
    executor: ClusterExecutor, server: str, resumption: External, patience: float
) -> Instructions[None]:
    def has_resumed() -> bool:
        return f"{server} {WORKS}" in executor.last_step.log

    if (yield Inject(resumption)) and not has_resumed():
        yield Proceed(patience, has_resumed)


def await_recovery(executor: ClusterExecutor, least_seconds: float = 0.0) -> Instructions[bool]:
    """Go on until the cluster has recovered, and return whether it has."""
    clients = executor.clients
    if clients is not None and clients.recovery_seconds > LONGEST_SIMULATED_SECONDS:
        return (yield from _await_stated_lease(executor, clients, least_seconds))
    yield Recover(least_seconds, executor.patience)
    missed = executor.overdue.missed
    if clients is not None and executor.may_await_lease():
        yield from _await_job(executor, clients)
    if missed is not None and not executor.is_healthy():
        executor.give_up(missed)
    elif executor.overdue.was_slow and executor.has_recovered():
        executor.overdue.was_slow = False
        # A run that goes on after its violation counts that debt as settled, although it never was.
        if not executor.session.has_gone_past_violation:
            _note_slow_recovery(executor)
    return executor.has_recovered()


def _note_slow_recovery(executor: ClusterExecutor) -> None:
    add_notice(
        executor.session.world,
        f"recovering took about {round(executor.seconds - executor.last_disturbed, -1):g} virtual"
        " seconds in a run; with recovery=SECONDS, a slower run is a violation and is saved",
    )


def _await_job(executor: ClusterExecutor, clients: SteadyClients) -> Instructions[None]:
    """Look for a missing job for as long as the lenient limit allows, and then once more after a day."""
    seconds = executor.overdue.lenient_seconds - clients.recovery_seconds
    end = executor.seconds + seconds
    for _ in range(ceil(seconds / REST_SECONDS)):
        yield from rest_clients(executor, REST_SECONDS)
        if executor.is_healthy() or executor.seconds > end:
            break
    if not executor.is_healthy():
        yield from rest_clients(executor, LONGEST_LEASE_SECONDS)
    yield Recover(0.0, clients.recovery_seconds / 2)


def _await_stated_lease(
    executor: ClusterExecutor, clients: SteadyClients, least_seconds: float
) -> Instructions[bool]:
    """Under a limit of hours, a missing job may be waiting for its lease."""
    if (yield Recover(least_seconds, FINAL_SECONDS)) or executor.awaits_repair():
        return executor.has_recovered()
    # A standstill could make a busy worker miss a lease of its own, so the clients rest at first.
    yield from rest_clients(executor, clients.recovery_seconds)
    if not (yield Recover(0.0, FINAL_SECONDS)):  # The rest has restarted the deadlines.
        yield from wait_for_lease(executor, clients.recovery_seconds, executor.is_healthy)
    return (yield Recover(0.0, executor.patience))


def await_redelivery(executor: ClusterExecutor, lease_seconds: float = 0.0) -> Instructions[None]:
    """Go on until a lease that began at the last fault has ended, if the target forbids duplicates."""
    clients = executor.clients
    if not (
        clients and clients.awaits_redelivery and executor.session.log.entry.last_fault_step > 0
    ):
        return
    end = executor.last_disturbed + max(lease_seconds, clients.recovery_seconds)
    yield from rest_clients(executor, max(0.0, end - executor.seconds))
