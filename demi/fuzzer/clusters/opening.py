"""Bring a cluster that has started to the moment of its first fault."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import BACKGROUND, External, Kind, Wait
from demi.core.exercise import ANY_INPUT
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.target import Profile
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.deck import deal
from demi.fuzzer.goals import goals_of
from demi.fuzzer.hangs import has_open_obligation
from demi.fuzzer.warm_up import UNEVENTFUL_SECONDS
from demi.fuzzer.work import WorkWatch
from demi.scheduler.clusters.instructions import ONE_STEP, Inject, Instructions

BACKGROUND_SECONDS = 4.0
"""For so long, background operations work before the first fault."""
CALM_START_INTERVAL = 4
"""Of the runs of a target without inputs, one in so many still waits for calm before its first episode."""
MAX_STEPS_INTO_WORK = 32
"""The others begin it up to so many events after the work has begun, and mostly after few."""


def waits_until_ready(profile: Profile) -> bool:
    """Return whether a target waits for its cluster, which then does not end by itself."""
    has_condition = any(isinstance(item, Wait) and item.condition for item in profile.prefix)
    ends_with_wait = any(isinstance(item, Wait) for item in profile.prefix[-1:])
    return (has_condition or ends_with_wait) and not profile.scripts


def needs_inputs(profile: Profile, names: Sequence[str]) -> bool:
    """Return whether all work of a cluster comes from the inputs that a search draws."""
    return profile.steady_clients is None and ANY_INPUT in goals_of(profile, names)


def works_by_itself(profile: Profile, names: Sequence[str]) -> bool:
    """Return whether the programs do their work unasked, and so may be done once all is calm."""
    is_driven = profile.steady_clients is not None or needs_inputs(profile, names)
    return not (is_driven or waits_until_ready(profile))


def await_work(run: ClusterRun) -> Instructions[None]:
    """Go on until the cluster has shown its roles or, if it could be done by then, is at its work."""
    if works_by_itself(run.profile, run.world.names) and run.draws.below(CALM_START_INTERVAL):
        yield from _enter_work(run)
    else:
        yield from run.recover()


def _enter_work(run: ClusterRun) -> Instructions[None]:
    """Go on until the work has begun, and then a random number of steps."""
    work = WorkWatch(run.session)
    began = run.now()
    work.began(run.executor.last_step)
    # An obligation that is open already may be work that is under way.
    while not (work.has_begun() or has_open_obligation(run.session)):
        if run.now() - began > UNEVENTFUL_SECONDS or not (yield ONE_STEP):
            return
        work.after(run.executor.last_step)
    more = int(MAX_STEPS_INTO_WORK ** run.draws.unit()) - 1
    for _ in range(more):
        yield ONE_STEP


def start_background(run: ClusterRun) -> Instructions[None]:
    """In half of the runs, start some background operations. One feature can hide another's bug."""
    clients = run.profile.steady_clients
    draws = run.draws
    if clients is None or not clients.background:
        return
    has_background, _ = deal("background", {True: 1, False: 1}, run.session.seed)
    if has_background:
        names = [name for name in clients.background if draws.below(2)]
        for name in names or [draws.choice(clients.background)]:
            yield Inject(External(Kind.INJECT, (WORKLOAD_CLIENT,), BACKGROUND, {"name": name}))
        yield from run.work(BACKGROUND_SECONDS)
