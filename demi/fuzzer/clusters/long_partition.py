"""Keep one server from the others until they have given up on it.

Servers that gossip stop calling a peer that has been silent for some time, which no election takes.
"""

from __future__ import annotations

from demi.fuzzer.clusters.chain_faults import ChainFaults, DeclaredFaults
from demi.fuzzer.clusters.chains import list_members
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.scheduler.clusters.instructions import Instructions
from demi.scheduler.clusters.leases import WORK_SECONDS, rest_clients

PARTITION_SECONDS = 100.0
"""HashiCorp's memberlist forgets a peer after about 40 s, and Erlang drops a connection after 75 s."""


def hold_partition(run: ClusterRun) -> Instructions[None]:
    """Yield the orders of one long partition, up to the recovery."""
    declared = DeclaredFaults(run.profile, run.world.names)
    members = list_members(run)
    victim = run.draws.choice(members)
    ways = declared.list_isolations([victim], [server for server in members if server != victim])
    faults = ChainFaults(run, declared, loses_power=False)
    yield from faults.begin(next(iter(ways.values()), []))
    yield from run.work(WORK_SECONDS)
    if run.profile.steady_clients is not None:
        # Idle time costs far fewer steps.
        yield from rest_clients(run.executor, PARTITION_SECONDS)
    else:
        yield from run.work(PARTITION_SECONDS)
    yield from faults.repair()
    yield from run.recover()
