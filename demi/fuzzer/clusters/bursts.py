"""Give some runs bursts of further clients, during which messages overtake each other."""

from __future__ import annotations

from math import inf

from demi.core.clusters.client_lines import BURST_CLIENTS, BURST_END
from demi.faults.clusters.load import BURST_ROUNDS, make_burst
from demi.fuzzer.clusters.cluster_run import LAST_EPISODE_AT, ClusterRun
from demi.fuzzer.deck import deal
from demi.scheduler.clusters.instructions import Inject, Instructions

WEIGHTS_WITH_FAULTS = {0: 4, 1: 1}
WEIGHTS_WITHOUT_FAULTS = {4: 7, 0: 1}
"""The shares of the runs with so many bursts. They are guesses."""
STEPS_PER_ROUND = 40
"""A burst has fewer rounds if the step limit leaves less than this for each, so that the run can end."""
PATIENCE_SECONDS = 60.0


def run_bursts(run: ClusterRun, turn: int) -> Instructions[bool]:
    """Return whether the run of a turn has had a burst. Half of those before faults go on into them."""
    has_begun = False
    for _ in range(_count_bursts(run, turn)):
        waits = not run.profile.choices or bool(run.draws.below(2))
        has_begun |= yield from run.overrun(_run_burst(run, waits=waits))
    return has_begun


def _count_bursts(run: ClusterRun, turn: int) -> int:
    clients = run.profile.steady_clients
    if clients is None or not clients.has_bursts:
        return 0
    weights = WEIGHTS_WITH_FAULTS if run.profile.choices else WEIGHTS_WITHOUT_FAULTS
    return deal("bursts", weights, turn, opens=True)[0]


def _run_burst(run: ClusterRun, *, waits: bool) -> Instructions[bool]:
    """Begin a burst, and go on to its end or only into it. Return whether the run had room for it."""
    room = int(LAST_EPISODE_AT * run.profile.steps) - run.session.steps
    rounds = (
        BURST_ROUNDS
        if run.profile.has_default_steps
        else min(BURST_ROUNDS, room // STEPS_PER_ROUND)
    )
    if rounds < BURST_CLIENTS or not (yield Inject(make_burst(rounds))):
        return False

    tracker = run.executor.recorder.tracker
    enough = inf if waits else tracker.success_count + rounds // 2 + run.draws.below(rounds // 2)

    def is_far_enough() -> bool:
        return BURST_END in run.executor.last_step.log or tracker.success_count >= enough

    if not is_far_enough():
        yield from run.work(PATIENCE_SECONDS, is_far_enough)
    return True
