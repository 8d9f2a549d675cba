"""Replace the library objects of a workload's clients, since what those remember can hide a server's loss."""

from __future__ import annotations

from demi.core.clusters.client_lines import RENEW, RENEWAL_END
from demi.core.target import SteadyClients
from demi.faults.clusters.load import make_client_order
from demi.fuzzer.clusters.cluster_run import recovery_patience
from demi.fuzzer.clusters.redelivery import await_recovery
from demi.scheduler.clusters.executor import PlanExecutor
from demi.scheduler.clusters.orders import Inject, Orders, Proceed, Recover


def renew_clients(executor: PlanExecutor, clients: SteadyClients) -> Orders[None]:
    """Go on until each client has finished its round and dropped its connection."""

    def is_renewed() -> bool:
        return RENEWAL_END in executor.last_step.log

    if clients.can_renew and (yield Inject(make_client_order(RENEW))) and not is_renewed():
        yield Proceed(recovery_patience(executor.session), is_renewed)
    if is_renewed():
        executor.renewed_step = executor.session.steps


def confirm_with_new_clients(executor: PlanExecutor, clients: SteadyClients) -> Orders[bool]:
    """Let a cluster that has recovered show its data once more. Return whether it has."""
    are_new = executor.renewed_step > executor.session.log.entry.last_fault_step
    if are_new or not clients.can_renew:
        return True
    yield from renew_clients(executor, clients)
    order = Recover(0.0, recovery_patience(executor.session))
    return (yield from await_recovery(executor, clients, order))
