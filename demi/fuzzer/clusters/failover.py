"""Find out in a probe whether the servers of a cluster take over from each other, and how quickly.

The probe has fixed seeds, so its result depends only on the target and its settings. Each worker makes it
before its first run. It decides which kinds of run are possible (`run_kinds.py`):

- A cluster with a failover gets chains.
- A cluster that needs no leader gets some long partitions.
- If the probe itself has met a failure, a search repeats it as its first run.
"""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple
from weakref import WeakKeyDictionary

from demi.core.branching import count_system_calls
from demi.core.clusters.triggers import StepKind
from demi.core.errors import DemiError
from demi.core.events import Program
from demi.core.invariant import FAILOVER
from demi.core.phase import in_phase
from demi.core.target import ASSUMES_FAILOVER, Profile
from demi.core.world import World
from demi.faults import kinds
from demi.faults.clusters.load import WRITE
from demi.fuzzer.clusters.chain_faults import ChainFaults, DeclaredFaults
from demi.fuzzer.clusters.chains import (
    Failover,
    list_members,
    list_served_writes,
    request,
)
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.going_on import ContinuingSession
from demi.fuzzer.clusters.opening import waits_until_ready
from demi.fuzzer.clusters.strategy import ClusterStrategy, follow_prefix
from demi.fuzzer.hangs import session_with_hang_limit
from demi.fuzzer.warm_up import execute_from_start, keeping_start_rule, start_of
from demi.scheduler.clusters.instructions import ONE_STEP, Instructions
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer

LEAST_SERVERS = 3
"""Two cannot tell a cut from a crash. A coordinator counts as a server."""
LEAST_SECONDS = 0.05
MAX_SECONDS = 60.0
"""A cluster that serves sooner has not needed its leader. A later failover leaves no time for a chain."""
LEADER_SECONDS = 5.0
"""For so long, the probe waits for a sign of who leads."""
PROBE_SEEDS = 0, 32
"""The second is for a probe that may have met a bug, and lets the leader crash. Servers that wait for ever
for a silent peer may still take over from one that refuses their calls. The two have different starts."""
NO_TAKEOVER = f"no server took over within {MAX_SECONDS:g} s while the leader was away"
NO_LEADER = "the servers take writes without a leader"


class ProbeResult(NamedTuple):
    """What the probes have shown.

    Attributes:
        obstacle: Why a cluster that could have had chains gets none.
        failing_seed: That of a probe which has shown a violation.
    """

    failover: Failover | None = None
    obstacle: str = ""
    failing_seed: int | None = None


_results = WeakKeyDictionary[World, ProbeResult]()


def find_failover(subject: Subject, profile: Profile, observer: Observer | None) -> ProbeResult:
    """Return what the probes show. The first call makes them, and its `observer` sees them."""
    if subject.world not in _results:
        _results[subject.world] = _make_probes(subject, profile, observer)
    return _results[subject.world]


def _make_probes(subject: Subject, profile: Profile, observer: Observer | None) -> ProbeResult:
    clients = profile.steady_clients
    servers = clients.servers if clients else subject.world.names
    has_processes = subject.world.capabilities.how == "processes"
    if not (has_processes and waits_until_ready(profile) and len(servers) >= LEAST_SERVERS):
        return ProbeResult()
    failing_seed = assumed_seed = None
    for seed in PROBE_SEEDS:
        try:
            probe, failures, has_ended_early = _make_probe(subject, profile, seed, observer)
        except DemiError:  # The search will meet the same error, and report it with its seed.
            return ProbeResult()
        is_assumed = clients is not None and clients.failover_seconds is None
        if is_assumed and failures == [FAILOVER]:
            assumed_seed = seed
        elif failures and failing_seed is None:
            failing_seed = seed
        if probe.failover is not None:
            # A standstill counts without a promise only if a leader has been seen to be replaced.
            assumed_seed = assumed_seed if probe.failover.has_leader else None
            seed_to_repeat = assumed_seed if failing_seed is None else failing_seed
            return ProbeResult(probe.failover, failing_seed=seed_to_repeat)
        if probe.obstacle != NO_TAKEOVER and not has_ended_early:
            break
    return ProbeResult(None, probe.obstacle, failing_seed)


def _make_probe(
    subject: Subject, profile: Profile, seed: int, observer: Observer | None
) -> tuple[FailoverProbe, list[str], bool]:
    """Return a probe, the invariants that it has violated, and whether one of those has ended it."""
    with subject.with_checks({**subject.config, ASSUMES_FAILOVER: "true"}) as checked:
        session = session_with_hang_limit(checked, seed)
    if clients := profile.steady_clients:
        session = ContinuingSession(session, clients, subject.config, goes_past_all=True)
    start = start_of(subject, observer)
    probe = FailoverProbe()
    profile = replace(profile, postfix=())
    opening = follow_prefix(subject.target, profile, start.prefix_items)
    strategy = ClusterStrategy(session, subject.target, profile, opening, probe.follow)
    with keeping_start_rule(subject.world), in_phase("measuring the failover"):
        last = execute_from_start(
            subject,
            start,
            strategy,
            session,
            program=Program(),
            steps=profile.steps,
            observer=observer,
        ).violation
    passed = session.passed if isinstance(session, ContinuingSession) else []
    violations = *(failure.violation for failure in passed), last
    return probe, [violation.invariant for violation in violations if violation], last is not None


class FailoverProbe:
    """Takes the leader away, and waits until another server has taken over."""

    def __init__(self) -> None:
        self.failover: Failover | None = None
        self.obstacle = ""

    def follow(self, run: ClusterRun) -> Instructions[None]:
        yield from run.recover()
        tracker = run.executor.recorder.tracker
        servers = list_members(run)
        declared = DeclaredFaults(run.profile, run.world.names)
        steps = run.session.steps
        calls = count_system_calls(run.world)
        if len(servers) < LEAST_SERVERS or not declared.list_isolations(servers[:1], servers[1:]):
            return
        if not tracker.leader_name:
            yield from run.work(LEADER_SECONDS, lambda: bool(tracker.leader_name))
        has_leader = bool(tracker.leader_name)
        leader = (run.rank(servers) or servers)[0]
        ways = declared.list_isolations(
            [leader], [server for server in servers if server != leader]
        )
        if not ways:
            return
        self.obstacle = NO_TAKEOVER
        crash = [kinds.CRASH.at(leader)]
        may_crash = run.session.seed != PROBE_SEEDS[0] and declared.allows(crash)
        faults = crash if may_crash else next(iter(ways.values()))
        yield from ChainFaults(run, declared, loses_power=False).begin(faults)
        if (seconds := (yield from self._await_takeover(run, leader, servers))) is not None:
            calls_per_step = (count_system_calls(run.world) - calls) / (run.session.steps - steps)
            self.failover = Failover(seconds, max(1.0, calls_per_step), declared, has_leader)

    def _await_takeover(
        self, run: ClusterRun, leader: str, servers: list[str]
    ) -> Instructions[float | None]:
        """Return the seconds until another server leads, or None if none does or none has to.

        Routine work can look like a takeover. So one counts only once its server says that it leads, or the
        others serve a write. If no step looks like one, the time of that write counts.
        """
        tracker = run.executor.recorder.tracker
        began = run.executor.seconds
        shows_its_leader = bool(tracker.leader_name)
        seconds_to_takeover = 0.0
        seconds_to_first_write: float | None = None
        patience_seconds = MAX_SECONDS
        yield from request(run, next(server for server in servers if server != leader), WRITE)
        while run.executor.seconds < began + patience_seconds and (yield ONE_STEP):
            seconds = run.executor.seconds - began
            step = run.executor.triggers.server_step
            kind = step.kind if step and step.actor != leader else None
            if kind is StepKind.TAKES_OVER:
                seconds_to_takeover = seconds
            if shows_its_leader and tracker.leader_name not in ("", leader):
                return max(LEAST_SECONDS, seconds_to_takeover or seconds)
            if {*list_served_writes(run)} - {leader}:
                if seconds_to_takeover >= LEAST_SECONDS:
                    return seconds_to_takeover
                if seconds < LEAST_SECONDS and not shows_its_leader:
                    self.obstacle = NO_LEADER
                    return None
                if not shows_its_leader:
                    return seconds
                if seconds >= LEAST_SECONDS and seconds_to_first_write is None:
                    seconds_to_first_write = seconds
                    patience_seconds = min(patience_seconds, 2 * seconds)
            if step and kind is StepKind.TAKES_OVER:
                yield from request(run, step.actor, WRITE)
        return seconds_to_first_write
