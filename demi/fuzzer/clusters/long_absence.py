"""End a run by keeping one server away for longer than the target's `failover`.

A shorter fault cannot break that promise, and those of other runs last so long only by chance.
"""

from __future__ import annotations

from demi.core.invariant import FAILOVER
from demi.faults import kinds
from demi.fuzzer.clusters.chain_faults import ChainFaults, DeclaredFaults
from demi.fuzzer.clusters.chains import list_members
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.scheduler.clusters.instructions import Instructions


def outlast_failover(run: ClusterRun) -> Instructions[None]:
    """Keep the leader away until the promise is tested, unless this run has already done that."""
    session = run.session
    clients = run.profile.steady_clients
    indices = [index for index, check in enumerate(session.invariants) if check.name == FAILOVER]
    if clients is None or not indices:
        return

    def is_over() -> bool:
        return bool(session.memory[indices[0]]) or session.has_gone_past_violation

    members = list_members(run)
    if is_over() or session.view.faults or not members:
        return
    declared = DeclaredFaults(run.profile, run.world.names)
    for victim in dict.fromkeys([*run.rank(members), *members]):
        others = [server for server in members if server != victim]
        ways = [*declared.list_isolations([victim], others).values()]
        crash = [kinds.CRASH.at(victim)]
        if declared.allows(crash) and crash not in ways:
            ways.append(crash)
        if ways:
            faults = ChainFaults(run, declared, loses_power=False)
            yield from faults.begin(run.draws.choice(ways))
            yield from run.work(clients.least_fault_seconds, is_over)
            yield from faults.repair()
            yield from run.recover()
            return
