"""Let a run outlast the lease of a job whose worker has had a fault.

The clients rest meanwhile, since idle time costs far fewer steps.
"""

from __future__ import annotations

from demi.core.clusters.client_lines import WORKS
from demi.core.events import External
from demi.core.target import SteadyClients
from demi.fuzzer.clusters.waits import FINAL_SECONDS, LONGEST_SIMULATED_SECONDS, wait_for_lease
from demi.scheduler.clusters.executor import PlanExecutor
from demi.scheduler.clusters.orders import Inject, Orders, Proceed, Recover

WORK_SECONDS = 3.0
"""The clients work for so long after a rest, since a queue may look for expired leases only when used."""


def rest_clients(executor: PlanExecutor, clients: SteadyClients, seconds: float) -> Orders[None]:
    """Let so many seconds pass without operations, and then a few with them."""
    for rest, _ in clients.rests:
        yield Inject(rest)
    yield from wait_for_lease(executor, clients, seconds)
    for server, (_, resumption) in zip(clients.endpoints, clients.rests, strict=True):
        yield from resume_client(executor, server, resumption, clients.recovery_seconds)
    yield Proceed(WORK_SECONDS)


def resume_client(
    executor: PlanExecutor, server: str, resumption: External, patience: float
) -> Orders[None]:
    def has_resumed() -> bool:
        return f"{server} {WORKS}" in executor.last_step.log

    if (yield Inject(resumption)) and not has_resumed():
        yield Proceed(patience, has_resumed)


def await_recovery(
    executor: PlanExecutor, clients: SteadyClients | None, order: Recover
) -> Orders[bool]:
    """Carry out an order to recover. Under a limit of hours, a missing job may be waiting for its lease."""
    if clients is None or clients.recovery_seconds <= LONGEST_SIMULATED_SECONDS:
        return (yield order)
    if (yield Recover(order.seconds, FINAL_SECONDS)) or executor.awaits_repair():
        return executor.has_recovered()
    # A standstill could make a busy worker miss a lease of its own, so the clients rest at first.
    yield from rest_clients(executor, clients, clients.recovery_seconds)
    if not (yield Recover(0.0, FINAL_SECONDS)):  # The rest has restarted the deadlines.
        yield from wait_for_lease(executor, clients, clients.recovery_seconds, executor.is_healthy)
    return (yield Recover(0.0, order.patience))


def await_redelivery(
    executor: PlanExecutor, clients: SteadyClients, lease_seconds: float = 0.0
) -> Orders[None]:
    """Go on until a lease that began at the last fault has ended, if the target forbids duplicates."""
    if not (clients.awaits_redelivery and executor.session.log.entry.last_fault_step > 0):
        return
    end = executor.last_disturbed + max(lease_seconds, clients.recovery_seconds)
    yield from rest_clients(executor, clients, max(0.0, end - executor.seconds))
