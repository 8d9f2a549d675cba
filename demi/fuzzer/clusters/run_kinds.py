"""List the kinds of run that a search of a cluster makes, and deal one to each seed.

A kind is a generator of orders and a row of `KINDS`. One deck deals all rows whose condition holds, so each
is spread evenly, and one that enumerates its scripts skips none. The user's scenarios take their turns first
(`scenario_turns.py`). Bursts and background operations combine with the kinds, and have decks of their own.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from demi.core.clusters.guarantees import DURABILITY, RequiredTest
from demi.core.events import Program
from demi.core.target import Profile
from demi.faults.declared import list_events
from demi.faults.kinds import ADMIN, COMMAND_CHANGES, CRASH
from demi.faults.recognize import kind_of
from demi.fuzzer.clusters import plain_scripts as scripts
from demi.fuzzer.clusters.bursts import run_bursts
from demi.fuzzer.clusters.chain_faults import DeclaredFaults
from demi.fuzzer.clusters.chains import Chain
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.episodes import run_episodes
from demi.fuzzer.clusters.failover import NO_LEADER, FailoverProbe, ProbeResult, find_failover
from demi.fuzzer.clusters.long_absence import outlast_failover
from demi.fuzzer.clusters.long_partition import hold_partition
from demi.fuzzer.clusters.opening import (
    await_work,
    needs_inputs,
    start_background,
    waits_until_ready,
)
from demi.fuzzer.clusters.relays.failed_writes import FailedWrites
from demi.fuzzer.clusters.relays.legs import Course
from demi.fuzzer.clusters.relays.opening import ENDS_IN_FAILURE, FillPlan
from demi.fuzzer.clusters.relays.pilot import Length, Pilot
from demi.fuzzer.clusters.relays.power_loss import lose_power
from demi.fuzzer.clusters.relays.relay import OWN_COPIES, Relay
from demi.fuzzer.clusters.scenario_attempt import ScenarioAttempt
from demi.fuzzer.clusters.scenario_turns import find_turn
from demi.fuzzer.clusters.script_run import ScriptRun
from demi.fuzzer.deck import deal
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.recipe import ClusterRecipe, RunRecipe
from demi.scheduler.clusters.instructions import Instructions
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer
from demi.scheduler.strategies.long_faults import find_long_faults

EPISODES, CHAIN, LONG_PARTITION, RELAY = "episodes", "chain", "long_partition", "relay"
POWER_LOSS, FAILED_WRITES, LONG_FILL = "last_power_loss", "failed_writes", "long_fill"
"""These are parts of runs. A minus leaves one out, and without a minus a search has it from the start."""
TRIAL, SCENARIO = "trial", "scenario"
"""These two runs are not dealt."""
FAULTLESS_SECONDS = 20.0
"""How long steady clients work in a target without inputs and faults."""
INPUTS_FACTOR = 15
"""Episodes get so many times their weight if all work comes from inputs. The bugs of `hashicorp_raft` need
dense ones, so this was chosen with `benchmarks/clusters/failing_runs.py`."""
POWER_LOSS_INTERVAL = 3
"""One run in so many ends with a power loss, and so does a relay, whose snapshots are then still new. The
run after it tests the target's `failover`."""
FIRST_RUNS = {Length.SHORT: 0, Length.MEDIUM: 3, Length.LONG: 15}
"""From which run of a search on its relays may have a fill of each length. The quick kinds of run come
before the first one that costs several of them, and a search of ten runs reaches a threshold of 1,000."""
ELECTIONS = RequiredTest(DURABILITY, "aimed its faults at an election")
REQUIRED_KINDS = {CHAIN: ELECTIONS, RELAY: OWN_COPIES}
"""Most lost writes need one of these kinds of run, so no search says without them that writes survive."""
UNSEEN_COMPACTION_INTERVAL = 4
"""If even the long fill has shown no compaction, one relay in so many still has it, in case there was one."""


class Means(NamedTuple):
    """What a target and its cluster allow.

    Attributes:
        faults: Those that a plain script may hold on each node.
        course: What a relay can do, if the servers store data.
    """

    profile: Profile
    faults: scripts.Faults
    has_actions: bool
    has_upgrades: bool
    probe: ProbeResult
    course: Course | None = None


class Turn(NamedTuple):
    """`number` counts the lower seeds with the same kind of run, and `of_all` those without a scenario."""

    means: Means
    number: int
    of_all: int
    fill: FillPlan = FillPlan()
    required: frozenset[RequiredTest] = frozenset()


class Ending(NamedTuple):
    """The parts with which a run ends. `failing_turn` counts the lower seeds with failed writes."""

    outlasts_failover: bool
    failing_turn: int | None
    loses_power: bool


class RunKind(NamedTuple):
    """A kind of run. It gets its weight's share of the runs among the kinds that are possible.

    With `opens_itself`, it also brings the cluster to the moment of its first fault.
    """

    weight: int
    is_possible: Callable[[Means], bool]
    disturb: Callable[[ClusterRun, Turn], Instructions[None]]
    opens_itself: bool = False


def _draw_episodes(run: ClusterRun, turn: Turn) -> Instructions[None]:
    yield from run_bursts(run, turn.of_all)
    yield from run_episodes(run, turn.number)
    # A script without parts may still isolate the server that clients use.
    yield from ScriptRun(run, [], turn.means.faults).follow()


def _follow_chain(run: ClusterRun, turn: Turn) -> Instructions[None]:
    assert turn.means.probe.failover is not None
    yield from run.overrun(Chain(run, turn.means.probe.failover, turn.number).follow())
    run.tests_made.add(ELECTIONS)


def _follow_relay(run: ClusterRun, turn: Turn) -> Instructions[None]:
    assert turn.means.course is not None
    yield from run.overrun(Relay(run, turn.means.course, turn.fill, turn.number).follow())


def _hold_partition(run: ClusterRun, turn: Turn) -> Instructions[None]:
    yield from run.overrun(hold_partition(run))


def _work_without_faults(run: ClusterRun, turn: Turn) -> Instructions[None]:
    has_had_burst = yield from run_bursts(run, turn.of_all)
    if run.profile.steady_clients and not has_had_burst:
        yield from run.work(FAULTLESS_SECONDS)
    yield from run.recover()


def _as_script(write: scripts.Writer) -> Callable[[ClusterRun, Turn], Instructions[None]]:
    def follow(run: ClusterRun, turn: Turn) -> Instructions[None]:
        faults = turn.means.faults
        material = scripts.Material(faults, [*run.episodes.actions], run.episodes.command_changes)
        yield from run_bursts(run, turn.of_all)
        yield from ScriptRun(run, write(material, turn.number), faults).follow()

    return follow


def _has_choices(means: Means) -> bool:
    return bool(means.profile.choices)


def _has_failover(means: Means) -> bool:
    return means.probe.failover is not None


def _needs_no_leader(means: Means) -> bool:
    return means.probe.obstacle == NO_LEADER


def _has_long_faults(means: Means) -> bool:
    return any(means.faults.values())


def _can_restart(means: Means) -> bool:
    return bool(scripts.list_restarts(means.faults))


def _can_lose_power(means: Means) -> bool:
    return bool(scripts.list_stale_majorities(means.faults))


KINDS = {
    EPISODES: RunKind(8, _has_choices, _draw_episodes),
    CHAIN: RunKind(20, _has_failover, _follow_chain),
    RELAY: RunKind(10, lambda means: means.course is not None, _follow_relay, opens_itself=True),
    LONG_PARTITION: RunKind(4, _needs_no_leader, _hold_partition),
    "smallest_faults": RunKind(3, _has_long_faults, _as_script(scripts.order_smallest)),
    "leader_pairs": RunKind(1, _has_long_faults, _as_script(scripts.pair_on_leader)),
    "any_pairs": RunKind(1, _has_long_faults, _as_script(scripts.pair_anywhere)),
    "restarts": RunKind(1, _can_restart, _as_script(scripts.restart_cluster)),
    "stale_majority": RunKind(2, _can_lose_power, _as_script(scripts.leave_to_stale_majority)),
    "actions": RunKind(13, lambda means: means.has_actions, _as_script(scripts.surround_actions)),
    "upgrades": RunKind(7, lambda means: means.has_upgrades, _as_script(scripts.roll_upgrades)),
    "no_faults": RunKind(1, lambda means: not _has_choices(means), _work_without_faults),
}
"""Chains get over two runs in five, which `benchmarks/clusters/mistakes.py` has chosen. Any ten runs in a
row must have one, and a relay after their first three. Actions get a fifth, since a search has to perform
each of them and only their scripts are sure to. The other weights are guesses."""


def choose_cluster_run(
    subject: Subject, plan: FuzzPlan, seed: int, observer: Observer | None
) -> RunRecipe:
    """Return the recipe of a cluster's run. `observer` sees the probe of the failover, if there is one."""
    profile = plan.profile
    turn = find_turn(profile, seed)
    selected = _select_kinds(plan.tactics)
    declared = DeclaredFaults(profile, subject.world.names)
    can_relay = _can_relay(subject, profile, declared)
    # A relay states all further requirements, so the runs that are not dealt need to know only this one.
    needs_relay = can_relay and RELAY in selected
    if turn.scenario is not None:
        attempt = ScenarioAttempt(turn)
        follow = partial(_follow_undealt, attempt.follow, needs_relay)
        return _make_recipe(seed, ClusterRecipe(SCENARIO, follow, attempt=attempt))
    probe = ProbeResult()
    if not {CHAIN, LONG_PARTITION, RELAY}.isdisjoint(selected):
        probe = find_failover(subject, profile, observer)
    if probe.failing_seed is not None and _may_repeat_probe(plan, seed):
        follow = partial(_follow_undealt, FailoverProbe().follow, needs_relay)
        return _make_recipe(probe.failing_seed, ClusterRecipe(TRIAL, follow, assumes_failover=True))
    means = find_means(profile, subject.world.names, seed, probe)
    if can_relay:
        means = means._replace(course=Course.from_probe(declared, probe))
    weights = weigh_kinds(means, subject.world.names)
    # A selected kind that this target cannot have leaves the search as it is.
    weights = {name: weight for name, weight in weights.items() if name in selected} or weights
    name, number = deal("kind of run", weights, turn.number, opens=True, regular=(CHAIN, RELAY))
    required = frozenset(test for kind, test in REQUIRED_KINDS.items() if kind in weights)
    dealt = Turn(means, number, turn.number, required=required)
    # Only these runs know that the cluster replaces a leader.
    assumes_failover = name in (CHAIN, RELAY) and bool(probe.failover and probe.failover.has_leader)
    if name == RELAY:
        assert means.course is not None
        pilot = Pilot(subject, profile, means.course, observer)
        dealt = dealt._replace(fill=_plan_fill(pilot, plan, seed, number))
    ending = _choose_ending(name, dealt, plan.tactics)
    disturb = partial(_disturb, KINDS[name], dealt, ending)
    # A relay adds one input to those of the pilot.
    shared_inputs = dealt.fill.inputs + 1 if name == RELAY else 0
    recipe = ClusterRecipe(name, disturb, assumes_failover, probe.obstacle, None, shared_inputs)
    return _make_recipe(seed, recipe)


def _choose_ending(name: str, turn: Turn, tactics: Sequence[str]) -> Ending:
    means = turn.means
    phase = turn.of_all % POWER_LOSS_INTERVAL
    clients = means.profile.steady_clients
    has_promise = clients is not None and clients.failover_seconds is not None
    loses_power = phase == 1 or name == RELAY or POWER_LOSS in tactics
    loses_power &= f"-{POWER_LOSS}" not in tactics
    failing_turn = None
    if name == RELAY and _may_fail_writes(means, tactics):
        assert means.course is not None
        # A failure names only the first fault that the search has assumed, so the relays take turns.
        if not means.course.declared.assumes_faults or FAILED_WRITES in tactics:
            failing_turn = turn.number
        elif turn.number % 2 and POWER_LOSS not in tactics:
            failing_turn = turn.number // 2
    return Ending(has_promise and phase == 2, failing_turn, loses_power)


def _may_fail_writes(means: Means, tactics: Sequence[str]) -> bool:
    is_allowed = means.course is not None and means.course.declared.may_fail_writes
    return is_allowed and f"-{FAILED_WRITES}" not in tactics


def _can_relay(subject: Subject, profile: Profile, declared: DeclaredFaults) -> bool:
    clients = profile.steady_clients
    # A fill would give a queue's workers more jobs than any run could wait for.
    if clients is None or not clients.can_fill or clients.workers:
        return False
    has_processes = subject.world.capabilities.how == "processes"
    # A lone server has nobody to hand its data to, so only a restart tests its copy.
    has_legs = len(clients.servers) > 1 or declared.find(CRASH, clients.servers[0]) is not None
    return has_processes and has_legs and bool(profile.choices)


def _plan_fill(pilot: Pilot, plan: FuzzPlan, seed: int, number: int) -> FillPlan:
    lengths = [length for length, first in FIRST_RUNS.items() if seed - plan.seed >= first]
    if LONG_FILL in plan.tactics:
        lengths = [*FIRST_RUNS]
    elif f"-{LONG_FILL}" in plan.tactics:
        lengths = lengths[: len(FIRST_RUNS) - 1]
    fill = pilot.plan_fill(lengths[-1])
    is_in_vain = not fill.compactor and fill.obstacle != ENDS_IN_FAILURE
    if lengths[-1] is Length.LONG and is_in_vain and number % UNSEEN_COMPACTION_INTERVAL:
        return pilot.plan_fill(Length.MEDIUM)._replace(writes=fill.writes, obstacle=fill.obstacle)
    return fill


def find_means(profile: Profile, names: Sequence[str], seed: int, probe: ProbeResult) -> Means:
    declared = {kind_of(event) for event in list_events(profile.choices, names)}
    # A script waits between its faults, and programs that nobody awaits may be done by then.
    is_awaited = waits_until_ready(profile)
    faults = find_long_faults(profile.choices, names, seed) if is_awaited else {}
    has_upgrades = is_awaited and not declared.isdisjoint(COMMAND_CHANGES)
    return Means(profile, faults, ADMIN in declared, has_upgrades, probe)


def weigh_kinds(means: Means, names: Sequence[str]) -> Mapping[str, int]:
    """Return the weight of each kind that is possible."""
    weights = {name: kind.weight for name, kind in KINDS.items() if kind.is_possible(means)}
    if EPISODES in weights and needs_inputs(means.profile, names):
        weights[EPISODES] *= INPUTS_FACTOR
    return weights


def _select_kinds(words: Sequence[str]) -> list[str]:
    """Return the kinds that the words of `TACTICS_VARIABLE` leave in a search."""
    named = [name for name in KINDS if name in words]
    return [name for name in named or KINDS if f"-{name}" not in words]


def _may_repeat_probe(plan: FuzzPlan, seed: int) -> bool:
    """A probe that has met a failure becomes a finding by being the search's first run."""
    is_first = all(find_turn(plan.profile, lower).scenario for lower in range(plan.seed, seed))
    return is_first and f"-{TRIAL}" not in plan.tactics


def _make_recipe(seed: int, cluster: ClusterRecipe) -> RunRecipe:
    return RunRecipe(seed, Program(), cluster=cluster)


def _follow_undealt(
    follow: Callable[[ClusterRun], Instructions[None]], needs_relay: bool, run: ClusterRun
) -> Instructions[None]:
    """Make a scenario's run or the probe, neither of which is enough to show that writes survive."""
    if needs_relay:
        run.tests_required.add(OWN_COPIES)
    yield from follow(run)


def _disturb(kind: RunKind, turn: Turn, ending: Ending, run: ClusterRun) -> Instructions[None]:
    run.tests_required |= turn.required
    if not kind.opens_itself:
        yield from await_work(run)
        yield from start_background(run)
    yield from kind.disturb(run, turn)
    if ending.outlasts_failover:
        yield from run.overrun(outlast_failover(run))
    if (course := turn.means.course) is None:
        return
    if ending.failing_turn is not None and not run.has_assumed_fault():
        yield from run.overrun(FailedWrites(run, course, turn.fill, ending.failing_turn).follow())
        if course.declared.assumes_faults:
            return
    if ending.loses_power:
        yield from run.overrun(lose_power(run, course))
