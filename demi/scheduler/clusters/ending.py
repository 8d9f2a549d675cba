"""End a run of a workload, whoever has made it: repair everything, and let the servers show what they owe.

Searches, scenarios, fault points, rechecks and the minimizer's candidates all end with `end_run`, so that a
failure which only the ending shows is seen by each of them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from math import inf

from demi.core.clusters.client_lines import QUIET_BEGINNING, QUIET_END, RESTS, WORKS
from demi.core.events import External
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults.clusters.load import quiet_clients
from demi.faults.in_force import kind_in_force
from demi.faults.recognize import kind_of
from demi.scheduler.clusters.executor import ClusterExecutor
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed, Renew
from demi.scheduler.clusters.leases import await_recovery, await_redelivery, resume_client
from demi.scheduler.clusters.waits import wait
from demi.scheduler.session import Session


def end_run(executor: ClusterExecutor, lease_seconds: float = 0.0) -> Instructions[bool]:
    """Repair all faults, wait for the recovery, renew the clients and let them read again.

    Return whether the servers then owe nothing. `lease_seconds` is a lease that was measured.
    """
    clients = executor.clients
    session = executor.session
    if clients is None:
        return executor.has_recovered()
    yield from _repair(executor)
    for server, (_, resumption) in zip(clients.endpoints, clients.rests, strict=False):
        if _is_resting(session, server):
            yield from resume_client(executor, server, resumption, executor.patience)
    if ends := [fault.until for fault in session.log.faults() if fault.until < inf]:
        yield from wait(
            executor, Proceed(max(ends) - executor.seconds, lambda: not session.log.faults())
        )
    if not (yield from await_recovery(executor)):
        return False
    if clients.awaits_redelivery:
        yield from await_redelivery(executor, lease_seconds)
        if not (yield from await_recovery(executor)):
            return False
    # What a client's library remembers can hide a server's loss.
    are_clients_new = executor.renewed_step > session.log.entry.last_fault_step
    if are_clients_new or not clients.can_renew:
        return True
    yield Renew()
    return (yield from await_recovery(executor))


def read_again(executor: ClusterExecutor, is_explained: Callable[[], bool]) -> Instructions[None]:
    """Repair all faults after a wrong read, and let the clients work until that read is explained."""
    executor.triggers.forget()
    yield from _repair(executor)
    if not is_explained():
        yield Proceed(executor.patience, is_explained)


def _repair(executor: ClusterExecutor) -> Instructions[None]:
    """End the faults that await a repair, and a break of the steady clients."""
    for repair in [*_list_repairs(executor)]:
        yield Inject(repair)
    lines = list_client_lines(executor.session)
    breaks = [line for line in lines if line in (QUIET_BEGINNING, QUIET_END)]
    if breaks[-1:] == [QUIET_BEGINNING]:
        yield Inject(quiet_clients(0))


def _list_repairs(executor: ClusterExecutor) -> Iterator[External]:
    for fault in executor.session.log.faults():
        if fault.until == inf and not fault.is_final and (repair := kind_in_force(fault).repair):
            # The minimizer removes a fault together with the repair in its group.
            groups = [
                event.group
                for event in (one.external for one in executor.recorder.injections)
                if event.nodes == fault.nodes and (kind := kind_of(event)) and kind.repair is repair
            ]
            yield repair.at(*fault.nodes, group=groups[-1] if groups else "")


def list_client_lines(session: Session) -> Sequence[str]:
    names = session.world.names
    return session.log.printed(names.index(WORKLOAD_CLIENT)) if WORKLOAD_CLIENT in names else ()


def _is_resting(session: Session, server: str) -> bool:
    rests = f"{server} {RESTS}"
    works = f"{server} {WORKS}"
    return [line for line in list_client_lines(session) if line in (rests, works)][-1:] == [rests]
