"""Make the run in which a healthy cluster restarts a server and reconnects. Its code is no lead."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.locations import WORKLOAD_CLIENT
from demi.faults import kinds
from demi.faults.clusters.run_recorder import Injection
from demi.faults.recognize import kind_of
from demi.scheduler.clusters.instructions import Inject, Instruction, Proceed, Recover
from demi.scheduler.clusters.roles import Cluster

SETTLING_SECONDS = 3.0
PATIENCE_SECONDS = 15.0


def plan_harmless_faults(
    injections: Sequence[Injection], cluster: Cluster, *, clients_rest: bool = False
) -> list[Instruction]:
    """Return the restarts and cuts of a failing run, but without any duration, and sparing the leader.

    With `clients_rest`, a server has had time to save and copy all writes before it is restarted.
    """
    roles = injections[0].roles
    least_busy_first = roles.rank()[::-1] if roles else []
    restarted: dict[str, None] = {}
    links: dict[tuple[str, ...], None] = {}
    for external in (injection.external for injection in injections):
        kind = kind_of(external)
        nodes = external.nodes
        if kind is kinds.RESTART:
            replicas = (one for one in least_busy_first if cluster.can_swap(one, nodes[0]))
            restarted[next(replicas, nodes[0])] = None
        elif kind is not None and kind.family is kinds.CUT and WORKLOAD_CLIENT not in nodes:
            links[nodes] = None
    recover = Recover(SETTLING_SECONDS, PATIENCE_SECONDS)
    orders: list[Instruction] = []
    for link in [*links][:1]:
        orders += Inject(kinds.CUT.at(*link)), Inject(kinds.HEAL.at(*link)), recover
    for node in restarted:
        if clients_rest:
            orders += Inject(kinds.PAUSE.at(WORKLOAD_CLIENT)), Proceed(SETTLING_SECONDS)
            orders.append(Inject(kinds.RESUME.at(WORKLOAD_CLIENT)))
        orders += Inject(kinds.CRASH.at(node)), Inject(kinds.RESTART.at(node)), recover
    return orders
