"""End a run with a power loss of all servers, right after they have acknowledged a write.

It comes last, since whatever follows an assumed power loss is only a possible failure. Where the faults
allow it, one server first loses power during a write. Further losses hit only servers with unsynced data.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi.core.clusters.guarantees import POWER_LOSS, RequiredTest
from demi.core.events import External
from demi.core.locations import SupportsLostWrites
from demi.core.world import supports
from demi.faults import kinds
from demi.faults.arguments import arguments_of, is_assumed
from demi.faults.clusters.load import WRITE
from demi.fuzzer.clusters.chain_faults import ChainFaults, DeclaredFaults
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.relays.caller import FEW_WRITES
from demi.fuzzer.clusters.relays.legs import Course, Legs
from demi.machine.synced import SYNC_WAITS
from demi.scheduler.clusters.ending import end_run
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed

TORN_WRITE = RequiredTest(POWER_LOSS, "torn a write and tested that server's copy")
LAST_POWER_LOSS = RequiredTest(POWER_LOSS, "cut the power right after an acknowledged write")
SYNC_SECONDS = 0.5
"""A server gets so long to begin the sync of a write. One that needs longer does not wait for its syncs."""


def lose_power(run: ClusterRun, course: Course) -> Instructions[None]:
    """Test the run's data once more, after a torn write and then after a power loss of all servers."""
    legs = Legs(run, course)
    losses = _list_losses(course.declared, legs.present)
    if not losses:
        return
    run.tests_required.add(LAST_POWER_LOSS)
    if legs.has_failed():
        return
    # The earlier faults get their verdict first, so that their failures are not blamed on the power loss.
    has_recovered = yield from end_run(run.executor)
    if not has_recovered:
        return
    tears = _list_tears(run, course, losses)
    is_served = yield from legs.begin(sends_away=bool(tears))
    if is_served and tears:
        is_served = yield from _tear_write(legs, tears)
    if is_served:
        is_served = yield from _hand_on_unsynced(legs, losses)
    if is_served:
        yield from _cut_power(legs, _sharpen(run, losses))
        if legs.can_remove:
            yield from _cut_power_after_removal(legs, losses)
        run.tests_made.add(LAST_POWER_LOSS)
    yield from legs.finish()
    yield from run.recover()


def _list_losses(declared: DeclaredFaults, servers: Sequence[str]) -> list[External]:
    """Return the power losses that the target allows at once, of all servers or else of as many as it can."""
    losses = [
        declared.find(kinds.POWER_LOSS, server) or kinds.POWER_LOSS.at(server) for server in servers
    ]
    if declared.allows(losses):
        return losses
    return [loss for loss in losses if declared.allows([loss])]


def _sharpen(run: ClusterRun, losses: Sequence[External]) -> Sequence[External]:
    """Let half of the power losses undo the renames and removals that only a later sync has saved.

    A failure is then only possible, so the other half are left to show the certain ones.
    """
    world = run.world
    if run.profile.avoids_assumptions or not supports(world, SupportsLostWrites):
        return losses
    has_renames = any(world.has_unsynced_renames(loss.nodes[0]) for loss in losses)
    if not has_renames or run.draws.below(2):
        return losses
    return [replace(loss, args={**arguments_of(loss), kinds.LOSES_NAMES: True}) for loss in losses]


def _list_effective(run: ClusterRun, losses: Sequence[External]) -> list[External]:
    """Return the power losses that would now take something from a disk."""
    world = run.world
    if not supports(world, SupportsLostWrites):
        return []
    return [loss for loss in losses if world.has_unsynced_writes(loss.nodes[0])]


def _hand_on_unsynced(legs: Legs, losses: Sequence[External]) -> Instructions[bool]:
    """If only a minority has unsynced data after a write, let one of those lose power and carry the next one.

    A leader that does not sync its own log loses nothing while both followers have the write, so the power
    loss of all servers misses it. Return whether all servers are then back, and take writes.
    """
    unsynced = _list_effective(legs.run, losses)
    is_minority = 0 < 2 * len(unsynced) < len(legs.present)
    if legs.away or not (legs.can_hand_on and is_minority):
        return True
    legs.choose_carrier(unsynced[0].nodes[0])
    if not (yield from legs.begin()):
        return False
    if legs.away:
        legs.loses_power = True
        yield from legs.hand_on(restarts=True, prefers_cuts=False)
        legs.loses_power = False
        yield from legs.check()
    if legs.has_failed() or legs.sees_loss():
        return False
    yield from legs.gather()
    return (yield from legs.serve(WRITE))


def _cut_power(legs: Legs, losses: Sequence[External]) -> Instructions[None]:
    """Let the servers lose power just after a write, restart them, and read all data."""
    # The server that has taken the write returns last, since it may be the only one that has synced it.
    writer = (legs.caller.server,) if legs.can_hand_on else ()
    yield from legs.keep_away([loss for loss in losses if loss.nodes == writer])
    others = ChainFaults(legs.run, legs.course.declared, loses_power=True)
    first_losses = [loss for loss in losses if loss.nodes != writer]
    yield from others.begin(first_losses)
    yield from others.repair()
    # A start may rewrite synced data without a sync, which the next write would make up for.
    yield from others.begin(_list_effective(legs.run, first_losses))
    yield from others.repair()
    yield from legs.run.work(legs.course.failover_seconds)
    yield from legs.check()


def _cut_power_after_removal(legs: Legs, losses: Sequence[External]) -> Instructions[None]:
    """A removal needs a power loss of its own, since the sync of a write would save it too."""
    if legs.has_failed() or legs.sees_loss():
        return
    yield from legs.gather()
    if (yield from legs.serve(WRITE)):
        yield from legs.remove_values()
        yield from _cut_power(legs, losses)


def _list_tears(run: ClusterRun, course: Course, losses: list[External]) -> dict[str, External]:
    """Return the torn write of each server that may get one. Assuming a power loss includes that."""
    # A failure names only its first assumption, which would then be too weak to repeat it.
    has_assumed = run.has_assumed_fault()
    tears = {}
    for loss in losses:
        (server,) = loss.nodes
        declared = course.declared.find(kinds.TORN_WRITE, server)
        if declared:
            tears[server] = declared
        elif is_assumed(loss) and not has_assumed:
            tears[server] = kinds.TORN_WRITE.at(server, args=loss.args)
        if declared or is_assumed(loss):
            run.tests_required.add(TORN_WRITE)
    return tears


def _tear_write(legs: Legs, tears: dict[str, External]) -> Instructions[bool]:
    """Tear a write of one server, and test its copy. Return whether all are then back, and take writes.

    A server that skips a torn record but leaves it in its log loses what follows it at its next start.
    """
    run = legs.run
    run.tests_made.add(TORN_WRITE)
    servers = [server for server in legs.present if server in tears]
    if not servers:
        yield from legs.gather()
        return (yield from legs.serve(WRITE))
    # The leader gets twice the chance, since only it may append to its log in place.
    if legs.caller.server in servers:
        servers.append(legs.caller.server)
    victim = run.draws.choice(servers)
    legs.choose_carrier(victim)
    group = run.name_group()
    yield Inject(kinds.SLOW_DISK.at(victim, group=group))
    yield from legs.caller.request(legs.caller.server, WRITE)
    yield Proceed(SYNC_SECONDS, lambda: SYNC_WAITS in run.executor.last_step.log, is_limit=True)
    # Left to chance, half of the short records would survive whole.
    arguments = {**arguments_of(tears[victim]), kinds.KEEPS_ONLY_SIZES: True}
    yield Inject(replace(tears[victim], args=arguments, group=group))
    yield Inject(kinds.RESTART.at(victim, group=group))
    yield from legs.caller.await_round()
    yield from run.work(legs.course.failover_seconds)
    if not (yield from legs.takes_write()):
        return False
    yield from legs.caller.fill(FEW_WRITES)
    if legs.can_hand_on and legs.away:
        yield from legs.hand_on(restarts=True, prefers_cuts=False)
    else:
        yield from legs.restart([victim])
    yield from legs.check()
    if legs.has_failed() or legs.sees_loss():
        return False
    yield from legs.gather()
    return (yield from legs.serve(WRITE))
