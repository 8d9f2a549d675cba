"""End a run with a power loss of all servers, right after they have acknowledged a write.

It comes last, since whatever follows an assumed power loss is only a possible failure.
"""

from __future__ import annotations

from demi.faults import kinds
from demi.fuzzer.clusters.chain_faults import ChainFaults
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.relays.legs import Course, Legs
from demi.scheduler.clusters.ending import end_run
from demi.scheduler.clusters.orders import Orders


def lose_power(run: ClusterRun, course: Course) -> Orders[None]:
    declared = course.declared
    legs = Legs(run, course)
    losses = [
        declared.find(kinds.POWER_LOSS, one) or kinds.POWER_LOSS.at(one) for one in legs.present
    ]
    if not declared.allows(losses):
        losses = [loss for loss in losses if declared.allows([loss])]
    if not losses or legs.has_failed() or not (yield from end_run(run.executor)):
        return
    if (yield from legs.begin(sends_away=False)):
        # The server that has taken the write returns last, since it may be the only one that has synced it.
        writer = (legs.caller.server,) if legs.can_hand_on else ()
        yield from legs.keep_away([loss for loss in losses if loss.nodes == writer])
        others = ChainFaults(run, declared, loses_power=True)
        yield from others.begin([loss for loss in losses if loss.nodes != writer])
        yield from others.repair()
        yield from run.work(course.failover_seconds)
        yield from legs.check()
    yield from legs.finish()
    yield from run.recover()
