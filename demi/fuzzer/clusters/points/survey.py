"""Take a replicated system through its life in one run, and note its calls to disks and its requests."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from math import inf
from typing import NamedTuple

from demi.core.branching import count_system_calls, share_start, starting_cold
from demi.core.errors import TargetError
from demi.core.events import BACKGROUND, FIRST_EXTERNAL, Event, External, Kind, number
from demi.core.exercise import Exercise
from demi.core.invariant import Violation
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.phase import set_phase
from demi.core.target import Profile
from demi.core.world import Step
from demi.faults import kinds
from demi.faults.arguments import is_assumed
from demi.faults.clusters.points import FIRST_START
from demi.faults.declared import list_actions
from demi.faults.kinds import FaultKind
from demi.faults.recognize import kind_of
from demi.fuzzer.clusters.conclusion import MAX_STEPS, conclude_run
from demi.fuzzer.clusters.episode_draws import EpisodeDraws
from demi.fuzzer.clusters.points.request_log import RequestLog, RequestVisit
from demi.fuzzer.clusters.recheck_runs import find_failed_call
from demi.fuzzer.clusters.run_verdict import judge_run
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.faults.callers import CallerReader
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import node_of
from demi.interpose.processes.syscalls.disk_calls import read_disk_call
from demi.interpose.processes.world import processes
from demi.linux.disk_calls import (
    CREATE,
    MAP,
    RENAME,
    UNLINK,
    DiskCall,
)
from demi.scheduler.clusters.executor import InstructedStrategy
from demi.scheduler.clusters.instructions import FollowItems, Inject, Instructions, Proceed
from demi.scheduler.clusters.leases import await_recovery
from demi.scheduler.clusters.roles import Cluster, list_fixed
from demi.scheduler.execute import Subject, execute
from demi.scheduler.strategies.base import Draws

BOOT = -1
"""The step of the calls that precede the first event."""
STEADY_WORK = "steady work"
UPGRADE = "an upgrade"
QUIET_SECONDS = 60.0
QUIET_STEPS = 2_500
"""Steady work ends when no new place has appeared for either of these. Both are guesses."""
WORKERS_QUIET_SECONDS = 10.0
"""The same for workers, which have no files to compact. It is a guess."""
WORK_SECONDS = 300.0
WORK_STEPS = 10_000
WORK_VISITS = 8_000
"""It ends after any of these at the latest. A store that writes single pages has many calls per step."""
SETTLING_SECONDS = 2.0
ABSENT_SECONDS = 10.0
BRIEF_PAUSE_SHARE = 2 / 3
"""A producer's pause ends within this share of the timeout, since only an acknowledged job is owed."""
MAX_PATTERNS = 6
"""A stack with more patterns of file names than this generates its names."""

Injections = tuple[tuple[int, External], ...]
"""The external events of a run in the default schedule, each with the number of steps before it."""


class Visit(NamedTuple):
    """One call that a server has made in the survey.

    Attributes:
        step: The number of steps before the call, or `BOOT`.
        stack: Its callers, innermost first.
        nth: Its position among the server's calls with this pattern in the step, from 1. During the boot, all
            calls of its kind count.
        is_leader: Whether the server led at that moment.
    """

    phase: str
    step: int
    node: str
    call: DiskCall
    stack: tuple[str, ...]
    nth: int
    is_leader: bool


class FailedPhase(NamedTuple):
    """A run of the survey that has ended in a violation, without any fault point."""

    phase: str
    injections: Injections
    violation: Violation


@dataclass(slots=True)
class Survey:
    """What a survey has seen.

    Attributes:
        declared: The names of the faults that the target has for each server.
        left_out: The reason for each phase that is not covered.
        mapped_files: Those that a server can change without a system call.
        is_saturated: Whether steady work has ended because nothing new appeared.
        seconds: The real time that its run has taken.
        calls: The system calls of all its runs, a measure of its cost that repeats.
        record: What its runs have tested.
        requests: Those of steady work.
        ready_made: The servers behind the workers that demi has configured.
        client_requests: Those of the clients in steady work, if there may be workers.
        brief_pauses: For how many seconds each producer is paused, so that its operation still succeeds.
        unwatched: The servers whose requests are no points, or not all of them.
        not_upgraded: The servers whose `upgrade` command has not run.
    """

    declared: Mapping[str, set[str]]
    visits: list[Visit] = field(default_factory=list)
    injections: Injections = ()
    phases: list[str] = field(default_factory=list)
    left_out: dict[str, str] = field(default_factory=dict)
    failures: list[FailedPhase] = field(default_factory=list)
    mapped_files: set[str] = field(default_factory=set)
    is_saturated: bool = True
    seconds: float = 0.0
    calls: int = 0
    record: Exercise = field(default_factory=Exercise)
    requests: list[RequestVisit] = field(default_factory=list)
    ready_made: Sequence[str] = ()
    client_requests: list[RequestVisit] = field(default_factory=list)
    brief_pauses: dict[str, float] = field(default_factory=dict)
    unwatched: Sequence[str] = ()
    not_upgraded: Sequence[str] = ()

    def may_kill(self, server: str) -> bool:
        stops = kinds.CRASH, kinds.POWER_LOSS, kinds.TORN_WRITE
        return any(kind.name in self.declared[server] for kind in stops)

    def list_growing_files(self) -> list[str]:
        """Return the patterns of which a server has created several files at work, and removed none."""
        created = Counter[tuple[str, str]]()
        removed = set[str]()
        for visit in self.visits:
            if visit.call.kind in (CREATE, RENAME, UNLINK) and visit.node not in self.ready_made:
                file = visit.call.pattern.partition(" ")[2].partition(" to ")[0]
                if visit.call.kind != CREATE:
                    removed.add(file)
                elif visit.phase == STEADY_WORK:
                    created[visit.node, file] += 1
        return sorted({file for (_, file), count in created.items() if count > 1} - removed)


def make_survey(subject: Subject, seed: int, max_calls: int = 0) -> Survey | None:
    """Make the survey. If a phase fails by itself, it begins again without that one. Raises DemiError.

    Return None as soon as it has taken more than a positive `max_calls` system calls.
    """
    left_out = dict[str, str]()
    failures = list[FailedPhase]()
    calls = 0
    record = Exercise()
    while True:
        run = _SurveyRun(subject, seed, left_out, max_calls - calls if max_calls else inf)
        try:
            flaw, violation = run.make()
        except _OutOfCalls:
            return None
        calls += count_system_calls(subject.world)
        survey = run.survey
        phase = run.phase
        record.add(survey.record)
        if violation is not None:
            failures.append(FailedPhase(phase, survey.injections, violation))
        if flaw:
            left_out[phase] = flaw
        # The clients work in every phase, so none can pass if these do not.
        if not flaw or phase in (FIRST_START, STEADY_WORK):
            visits = [] if flaw else survey.visits
            left_out = survey.left_out | left_out
            return replace(
                survey,
                visits=visits,
                requests=[] if flaw else survey.requests,
                client_requests=[] if flaw else survey.client_requests,
                left_out=left_out,
                failures=failures,
                calls=calls,
                record=record,
            )


def list_declared(profile: Profile, names: Sequence[str]) -> dict[str, set[str]]:
    """Return the names of the faults that a target has for each node, without those that demi assumes."""
    declared = {name: set[str]() for name in names}
    for choice in profile.choices:
        for events in list_actions(choice, names):
            has_restart = kinds.RESTART in map(kind_of, events)
            for event in events:
                kind = kind_of(event)
                if kind and not is_assumed(event) and (has_restart or not kind.stops_node):
                    for node in event.nodes:
                        declared[node].add(kind.declared_name)
    return declared


class _OutOfCalls(Exception):
    """The survey costs more than it may."""


class _SurveyRun(InstructedStrategy):
    def __init__(
        self, subject: Subject, seed: int, skipped: Mapping[str, str], max_calls: float
    ) -> None:
        profile = subject.target.profile(subject.config)
        world = subject.world
        super().__init__(
            subject.session(seed), Cluster(list_fixed(profile), clients=profile.steady_clients)
        )
        assert profile.steady_clients is not None
        self._subject = subject
        self._profile = profile
        self._clients = profile.steady_clients
        self._skipped = skipped
        self._max_calls = max_calls
        self.survey = Survey(list_declared(profile, world.names))
        self.phase = FIRST_START
        self._draws = EpisodeDraws(world, profile.choices, Draws(seed), has_clients=True)
        self._step = BOOT
        self._counts = Counter[tuple[str, str]]()
        self._callers = CallerReader()
        self._patterns = defaultdict[tuple[str, ...], set[str]](set)
        self._has_new_pattern = self._is_complete = False
        real = processes(world)
        assert real is not None
        self._world, self._requests = real, RequestLog(real, self._clients)
        self.survey.requests, self.survey.ready_made = (
            self._requests.visits,
            self._clients.ready_made,
        )
        self._client_requests = RequestLog(real, self._clients)
        self.survey.client_requests = self._client_requests.visits
        self._senders = self._list_senders()
        if WORKLOAD_CLIENT in self._senders:
            producers = WORKLOAD_CLIENT, *self._clients.endpoints
            seconds = round(BRIEF_PAUSE_SHARE * self._clients.timeout_seconds, 3)
            self.survey.brief_pauses = dict.fromkeys(producers, seconds)
        self._upgraded: list[str] = []

    def _list_senders(self) -> list[str]:
        """Return the nodes whose requests are noted."""
        clients = self._clients
        own = [name for name in clients.servers if name not in clients.ready_made]
        if not clients.possible_workers:
            return []
        return [*(own if clients.workers else clients.possible_workers), WORKLOAD_CLIENT]

    def make(self) -> tuple[str, Violation | None]:
        """Make the run. Return why its last phase has not passed, if so, and the violation."""
        subject = self._subject
        session = self._session
        began = time.monotonic()
        world = self._world
        hosts = world.kernel.hosts
        share_start(world, None)
        try:
            for host in hosts:
                self._watch(host)
            with starting_cold(world):
                outcome = execute(subject, self, session.seed, steps=MAX_STEPS, session=session)
        except TargetError as error:
            if self.phase in (FIRST_START, STEADY_WORK):
                raise
            return error.what, None
        finally:
            set_phase("")
            for host in hosts:
                host.on_call = host.lasting_on_call = host.lasting_on_send = None
            self._note_omissions()
        self.survey.seconds = time.monotonic() - began
        outcome = conclude_run(subject, self, outcome)
        violation = outcome.violation
        record = self.survey.record = judge_run(session, self._profile, outcome)
        where = f"the survey got to {self.phase}"
        record.unjudged = {run._replace(point=where) for run in record.unjudged}
        if violation is not None:
            return f"it shows {violation.fingerprint} without any fault point", violation
        return "" if self._is_complete else "the servers did not recover in time", None

    def _watch(self, host: ProcessNode) -> None:
        name = host.name
        clients = self._clients
        if name == WORKLOAD_CLIENT and name in self._senders:
            host.lasting_on_call = lambda thread: None
            host.lasting_on_send = self._note_operation
        elif name in clients.servers:
            has_requests = name in self._senders and self.survey.declared[name]
            if not clients.workers or has_requests or self.survey.may_kill(name):
                host.lasting_on_call = self._note_call
                host.lasting_on_send = self._note_send if name in self._senders else None

    def _note_omissions(self) -> None:
        clients = self._clients
        watched = {*self._senders} - self._requests.replicas
        own = [name for name in clients.servers if name not in clients.ready_made]
        if len(clients.servers) > 1:
            self.survey.unwatched = [name for name in own if name not in watched]
        if UPGRADE not in self._skipped:  # Otherwise its failure is reported.
            upgradable = (name for name in clients.servers if self._world.servers[name].upgrade)
            self.survey.not_upgraded = [name for name in upgradable if name not in self._upgraded]

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if count_system_calls(self._session.world) > self._max_calls:
            raise _OutOfCalls
        event = super().choose(enabled, last)
        self._step = self._session.steps
        self._counts.clear()
        if self._senders and event is not None:
            if last is not None and self._world.names[last.event[1]] == WORKLOAD_CLIENT:
                self._requests.note_client_lines(last.log)
            self._requests.begin_step(self._step, event)
            self._client_requests.begin_step(self._step, event)
        if event is not None and event[0] >= FIRST_EXTERNAL:
            self.survey.injections += ((self._step, self._session.world.external(event)),)
        return event

    def _note_call(self, thread: Thread) -> None:
        if (call := read_disk_call(thread)) is None:
            return
        if call.kind == MAP:
            self.survey.mapped_files.add(call.pattern.partition(" ")[2])
            return
        node = node_of(thread).name
        stack = self._callers.read(thread)
        is_boot = self._step == BOOT
        counted = node, call.kind if is_boot else call.pattern
        self._counts[counted] += 1
        is_leader = not is_boot and self.executor.recorder.tracker.leader_name == node
        self.survey.visits.append(
            Visit(self.phase, self._step, node, call, stack, self._counts[counted], is_leader)
        )
        if node not in self._clients.ready_made:
            self._note_place((call.kind, *stack), call.pattern)

    def _note_send(self, thread: Thread, socket: NodeSocket) -> None:
        visit = self._requests.note_send(thread, socket) if self.phase == STEADY_WORK else None
        # Periodic maintenance would keep the survey going, and have its turn last anyway.
        if visit and (visit.sends_value or visit.callers.own):
            self._note_place(visit.callers.stack, visit.names[0])

    def _note_operation(self, thread: Thread, socket: NodeSocket) -> None:
        if self.phase == STEADY_WORK:
            # An operation logs its value in the same step in which it sends its first request.
            lines = self._world.outputs[node_of(thread).index].lines
            self._client_requests.note_client_lines([*islice(reversed(lines), 2)])
            self._client_requests.note_send(thread, socket)

    def _note_place(self, place: tuple[str, ...], pattern: str) -> None:
        known = self._patterns[place]
        if pattern not in known and len(known) < MAX_PATTERNS:
            known.add(pattern)
            self._has_new_pattern = True

    def _list_storing(self) -> set[str]:
        """Return the servers that have changed a file since their start."""
        return {visit.node for visit in self.survey.visits if visit.phase != FIRST_START}

    def _choose_quiet_seconds(self) -> float:
        is_of_workers = any(one.sends_value or one.gets_value for one in self.survey.requests)
        if is_of_workers and self._list_storing() <= {*self._clients.ready_made}:
            return min(QUIET_SECONDS, WORKERS_QUIET_SECONDS)
        return QUIET_SECONDS

    # ---- the phases

    def instructions(self) -> Instructions[None]:
        for phase, orders in self._list_phases():
            if phase in self._skipped:
                continue
            self.phase = phase
            set_phase(phase)
            yield from orders
            if phase != FIRST_START and not (yield from self._recover()):
                return
            self.survey.phases.append(phase)
        self._is_complete = True

    def _list_phases(self) -> Iterator[tuple[str, Instructions[None]]]:
        """Yield each phase when its turn has come, since its victims depend on who leads then."""
        yield FIRST_START, self._start()
        yield STEADY_WORK, self._work_steadily()
        for action in self._clients.actions or ():
            yield f"the action {action}", self._administer(action)
        if not self.survey.visits:  # There is no point, and any restart would only lose everything.
            return
        if len(self._rank()) > 1:
            yield (
                "an absence and catching up",
                self._crash_for_a_while(self._rank()[-1], has_actions=True),
            )
            yield "a change of leader", self._crash_for_a_while(self._rank()[0], has_actions=False)
        if servers := self._rank():
            yield "the recovery after a crash", self._restart(kinds.CRASH, servers)
        if servers := self._list_having(kinds.TERMINATE):
            yield "an orderly stop and restart", self._restart(kinds.TERMINATE, servers[:1])
        if servers := self._list_having(kinds.EMPTY_DISK):
            yield "a start on an empty disk", self._restart(kinds.EMPTY_DISK, servers[-1:])
        has_upgrades = any(kinds.UPGRADE.name in own for own in self.survey.declared.values())
        if has_upgrades:
            yield UPGRADE, self._upgrade()

    def _upgrade(self) -> Instructions[None]:
        """Upgrade one server after the other, in the order that the search keeps too."""
        declared = self.survey.declared
        waiting = [one for one in self._clients.servers if kinds.UPGRADE.name in declared[one]]
        while waiting:
            due = [one for one in waiting if self.executor.upgrades.allows(kinds.UPGRADE.at(one))]
            waiting.remove(server := (due or waiting)[0])
            group = f"fault#{len(self.survey.injections) + 1}"
            upgrade = self.executor.upgrades.exempt(kinds.UPGRADE.at(server, group=group))
            if (yield Inject(upgrade)):
                self._upgraded.append(server)
                yield Inject(kinds.RESTART.at(server, group=group))
            if waiting:
                yield from self._recover()

    def _recover(self) -> Instructions[bool]:
        return await_recovery(self.executor, SETTLING_SECONDS)

    def _rank(self) -> list[str]:
        """Return the servers that may crash, with the leader first, without idle spares and mere workers."""
        clients = self._clients
        active = self.executor.recorder.tracker.roles().rank()
        members = [name for name in clients.servers if name not in clients.spares]
        stateless = {one.node for one in self.survey.requests} - self._list_storing()
        ranked = filter(self.survey.may_kill, dict.fromkeys([*active, *members]))
        return [name for name in ranked if name not in stateless]

    def _list_having(self, kind: FaultKind) -> list[str]:
        return [name for name in self._rank() if kind.name in self.survey.declared[name]]

    def _start(self) -> Instructions[None]:
        yield FollowItems(number(self._profile.prefix), self._subject.target)

    def _work_steadily(self) -> Instructions[None]:
        for name in self._clients.background:
            yield Inject(External(Kind.INJECT, (WORKLOAD_CLIENT,), BACKGROUND, {"name": name}))
        executor = self.executor
        session = self._session
        draws = self._draws
        news_seconds = executor.seconds
        news_step = session.steps
        end_seconds = news_seconds + WORK_SECONDS
        end_step = news_step + WORK_STEPS
        visits = self.survey.visits
        end_visits = len(self.survey.visits) + WORK_VISITS
        while (
            executor.seconds < end_seconds and session.steps < end_step and len(visits) < end_visits
        ):
            request = draws.draw_input(self._clients.servers[0]) if draws.inputs else ()
            for event in draws.with_unused_number(request):
                yield Inject(event)
            yield Proceed(SETTLING_SECONDS)
            if self._has_new_pattern:
                self._has_new_pattern = False
                news_seconds = executor.seconds
                news_step = session.steps
            self.survey.is_saturated = (
                executor.seconds > news_seconds + self._choose_quiet_seconds()
                or session.steps > news_step + QUIET_STEPS
            )
            if self.survey.is_saturated and not self.survey.list_growing_files():
                return

    def _begin_action(self, action: str, server: str) -> Instructions[None]:
        for event in self._draws.aim_action(action, server):
            yield Inject(event)

    def _administer(self, action: str) -> Instructions[None]:
        """Perform an action on the leader and on a follower. A single server gets it twice."""
        servers = self._rank() or self._clients.servers
        for server in servers[0], servers[-1]:
            yield from self._begin_action(action, server)
            yield from self._recover()
        if flaw := find_failed_call(self._session, [action]):
            self.survey.left_out[self.phase] = flaw

    def _crash_for_a_while(self, server: str, *, has_actions: bool) -> Instructions[None]:
        group = f"fault#{len(self.survey.injections) + 1}"
        yield Inject(kinds.CRASH.at(server, group=group))
        yield Proceed(ABSENT_SECONDS)
        # After a compaction, the server needs a snapshot to catch up.
        for action in (self._clients.actions or ()) if has_actions else ():
            if f"the action {action}" not in self._skipped:
                yield from self._begin_action(action, self._rank()[0])
                yield Proceed(SETTLING_SECONDS)
        yield Inject(kinds.RESTART.at(server, group=group))

    def _restart(self, stop: FaultKind, servers: Sequence[str]) -> Instructions[None]:
        first = len(self.survey.injections) + 1
        for kind in stop, kinds.RESTART:
            for serial, server in enumerate(servers, first):
                yield Inject(kind.at(server, group=f"fault#{serial}"))
