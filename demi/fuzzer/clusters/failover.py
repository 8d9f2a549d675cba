"""Find out in one trial run whether the servers of a cluster take over from each other, and how quickly.

The trial has a fixed seed and checks nothing, so its result depends only on the target and its settings. Each
worker makes it before its first chain. A cluster without a failover gets no chains.
"""

from __future__ import annotations

from dataclasses import replace
from weakref import WeakKeyDictionary

from demi.core.clusters.cues import StepKind
from demi.core.errors import DemiError
from demi.core.events import Program, Wait
from demi.core.phase import in_phase
from demi.core.target import Profile, Target
from demi.core.world import World
from demi.faults.clusters.load import WRITE
from demi.fuzzer.clusters.chain_faults import ChainFaults, DeclaredFaults
from demi.fuzzer.clusters.chains import (
    ChainTurn,
    Failover,
    count_earlier_chains,
    list_members,
    list_served_writes,
    request,
)
from demi.fuzzer.clusters.episodes import Episodes
from demi.fuzzer.clusters.plain_scripts import waits_until_ready
from demi.fuzzer.clusters.scenario_turns import find_turn
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.recipe import is_allowed
from demi.fuzzer.share import count_system_calls
from demi.fuzzer.tactics import CHAIN
from demi.fuzzer.warm_up import execute_from_start, keeping_start_rule, start_of
from demi.history.workloads.legacy import NEWEST_VERSION, VERSION, legacy_of
from demi.scheduler.clusters.orders import ONE_STEP, Orders
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer
from demi.scheduler.session import Session

LEAST_SERVERS = 3
"""Two cannot tell a cut from a crash. A coordinator counts as a server."""
LEAST_SECONDS = 0.05
MAX_SECONDS = 60.0
"""A cluster that serves sooner has not needed its leader. A later failover leaves no time for a chain."""
LEADER_SECONDS = 5.0
"""For so long, the trial waits for a sign of who leads."""
TRIAL_SEED = 0

_failovers = WeakKeyDictionary[World, Failover | None]()


def find_chain_turn(
    subject: Subject, plan: FuzzPlan, seed: int, observer: Observer | None
) -> ChainTurn | None:
    """Return what the run of a seed needs if it is a chain. `observer` sees the trial, if there is one."""
    scenario, turn = find_turn(plan.profile, seed)
    number = turn if CHAIN.name in plan.tactics else count_earlier_chains(turn)
    legacy = legacy_of(subject.config.get(VERSION, NEWEST_VERSION))
    if scenario or number is None or legacy.overwrites_evidence or not is_allowed(plan, CHAIN):
        return None
    if subject.world not in _failovers:
        _failovers[subject.world] = _measure(subject, plan.profile, observer)
    failover = _failovers[subject.world]
    return failover and ChainTurn(failover, number)


def _measure(subject: Subject, profile: Profile, observer: Observer | None) -> Failover | None:
    world = subject.world
    clients = profile.steady_clients
    servers = clients.servers if clients else world.names
    has_processes = world.capabilities.how == "processes"
    if not (has_processes and waits_until_ready(profile) and len(servers) >= LEAST_SERVERS):
        return None
    awaited = {item.condition for item in profile.prefix if isinstance(item, Wait)}
    checks = [check for check in subject.invariants if check.name in awaited]
    session = Session(world, checks, TRIAL_SEED)
    start = start_of(subject, observer)
    trial = _Trial(session, subject.target, profile, start.prefix_items)
    try:
        with keeping_start_rule(world), in_phase("measuring the failover"):
            execute_from_start(
                subject,
                start,
                trial,
                session,
                program=Program(),
                steps=profile.steps,
                observer=observer,
            )
    except DemiError:  # The search will meet the same error, and report it with its seed.
        return None
    return trial.failover


class _Trial(Episodes):
    """Cuts the leader off, and waits until another server has taken over."""

    def __init__(
        self, session: Session, target: Target, profile: Profile, warm_up_items: int
    ) -> None:
        plain = replace(profile, postfix=(), scenarios=(), only_scenario="")
        super().__init__(session, target, plain, warm_up_items)
        self.failover: Failover | None = None

    def _disturb(self) -> Orders[None]:
        run = self._run
        tracker = self.executor.recorder.tracker
        servers = list_members(run)
        declared = DeclaredFaults(run.profile, run.world.names)
        steps = run.session.steps
        calls = count_system_calls(run.world)
        if len(servers) < LEAST_SERVERS or not declared.list_isolations(servers[:1], servers[1:]):
            return
        if not tracker.leader_name:
            yield from run.work(LEADER_SECONDS, lambda: bool(tracker.leader_name))
        leader = (run.rank(servers) or servers)[0]
        ways = declared.list_isolations([leader], [one for one in servers if one != leader])
        if not ways:
            return
        yield from ChainFaults(run, declared, loses_power=False).begin(next(iter(ways.values())))
        if seconds := (yield from self._await_takeover(leader, servers)):
            calls_per_step = (count_system_calls(run.world) - calls) / (run.session.steps - steps)
            self.failover = Failover(seconds, max(1.0, calls_per_step), declared)

    def _await_takeover(self, leader: str, servers: list[str]) -> Orders[float]:
        """Return the seconds until another server leads, or 0 if none does or none has to.

        Routine work can look like a takeover. So one counts only once its server says that it leads, or the
        others serve a write. If no step looks like one, the time of that write counts.
        """
        run = self._run
        tracker = self.executor.recorder.tracker
        began = self.executor.seconds
        has_leader = bool(tracker.leader_name)
        took_over = 0.0
        served = 0.0
        patience = MAX_SECONDS
        yield from request(run, next(one for one in servers if one != leader), WRITE)
        while self.executor.seconds < began + patience and (yield ONE_STEP):
            seconds = self.executor.seconds - began
            step = self.executor.triggers.server_step
            has_taken_over = step and step.kind is StepKind.TAKES_OVER and step.actor != leader
            if has_taken_over:
                took_over = seconds
            if has_leader and tracker.leader_name not in ("", leader):
                return max(LEAST_SECONDS, took_over or seconds)
            if {*list_served_writes(run)} - {leader}:
                if took_over >= LEAST_SECONDS:
                    return took_over
                if not has_leader:
                    return 0.0 if seconds < LEAST_SECONDS else seconds
                if seconds >= LEAST_SECONDS and not served:
                    served = seconds
                    patience = min(patience, 2 * seconds)
            if step and has_taken_over:
                yield from request(run, step.actor, WRITE)
        return served
