"""Say what sort of run the best one of a cluster is, and what its candidates have in common."""

from __future__ import annotations

from dataclasses import replace

from demi.core.events import External, Kind, parse_id
from demi.core.invariant import FAILOVER, MISSING_ON_A_SERVER
from demi.core.target import EPISODES, Profile
from demi.faults.clusters.load import follows_list
from demi.faults.recognize import is_disturbance, is_interrupt
from demi.minimizer.clusters.candidate import CandidateSettings, injections_of
from demi.minimizer.clusters.edits import MAX_PARTS
from demi.minimizer.clusters.groups import count_faults
from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.roles import describe_cluster
from demi.scheduler.run_code import REACTION_SECONDS

EXTRA_STEPS = 3000
"""A candidate may take so many steps more than twice the original."""
DAMAGE_SECONDS = 2.0
"""A candidate ends once a loss that waiting does not cure has lasted so long."""
LAG_SECONDS = 4.0
"""It ends after so long if only some servers lack a value, since those may still be catching up. If the full
wait then shows that they do, the reduction is repeated without this shortcut."""
MAX_VAIN_STEPS = 100_000
"""So many take about a minute. Removing faults one by one costs the square of a run's length, so a pass
that would take more without any gain is given up."""


def is_too_long_to_test(run: ShorterRun) -> bool:
    """Return whether a run for each of a cluster's inputs and faults would exceed `MAX_VAIN_STEPS`."""
    return count_faults(run) > max(MAX_PARTS, MAX_VAIN_STEPS / max(1, len(run.plan)))


def choose_hang_seconds(problem: Problem) -> float:
    """Return after how many virtual seconds the hang of the best run ends a candidate."""
    clients = profile_of(problem).steady_clients
    kind = problem.best.violation.detail.kind
    if clients is None or problem.has_slow_recovery:
        return REACTION_SECONDS
    if kind in clients.final_keys:
        return DAMAGE_SECONDS
    compares_causes = bool(problem.other_bugs) or problem.is_same_failure is not None
    if kind == MISSING_ON_A_SERVER and not compares_causes:
        return LAG_SECONDS
    return REACTION_SECONDS  # That leaves enough of the hang for the comparison of causes.


def make_candidate_settings(problem: Problem) -> CandidateSettings:
    """Return what the scripts of a minimization have in common."""
    profile = profile_of(problem)
    cluster = describe_cluster(profile, problem.subject.world.names)
    clients = profile.steady_clients
    least_seconds = clients.least_fault_seconds if clients else 0.0
    settings = CandidateSettings(cluster, 2 * len(problem.first.plan) + EXTRA_STEPS, least_seconds)
    violation = problem.first.violation
    evidence = violation.detail.evidence
    if clients and violation.invariant == FAILOVER and evidence:
        # The clients may first have to end a break, which lasts about as long as the limit.
        limit = evidence.seconds or (clients.failover_seconds or 0.0) + clients.recovery_seconds
        return replace(settings, standstill_seconds=2 * limit)
    return settings


def profile_of(problem: Problem) -> Profile:
    return problem.subject.target.profile(problem.subject.config)


def is_scripted(problem: Problem) -> bool:
    """Return whether the best run is one in episodes that needs only inputs and faults, and no other
    order of messages or threads.
    """
    best = problem.best
    if best.chosen is None or profile_of(problem).strategy != EPISODES:
        return False
    return all(
        injection.external and not _is_preemption(injection.external) for injection in best.moments
    )


def is_reordered(problem: Problem) -> bool:
    """Return whether the best run would be scripted, if some of its messages did not come out of turn."""
    best = problem.best
    if best.chosen is None or profile_of(problem).strategy != EPISODES:
        return False
    kinds = {parse_id(one.name).kind for one in best.moments if one.external is None}
    is_preempted = any(_is_preemption(one.external) for one in injections_of(best.moments))
    return kinds == {Kind.DELIVER} and not is_preempted


def is_listed(run: ShorterRun) -> bool:
    """Return whether the clients of a run perform a list of operations."""
    return follows_list(one.external for one in injections_of(run.moments))


def _is_preemption(external: External) -> bool:
    return is_interrupt(external) and not is_disturbance(external)
