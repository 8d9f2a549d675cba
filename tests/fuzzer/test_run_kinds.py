"""One deck deals the kinds of run that a cluster can have, each by its weight."""

from collections import Counter
from itertools import pairwise
from types import SimpleNamespace

import pytest

import demi
from demi.core.errors import UsageError
from demi.fuzzer.clusters import run_kinds
from demi.fuzzer.clusters.chains import Failover
from demi.fuzzer.clusters.failover import NO_LEADER, ProbeResult
from demi.fuzzer.clusters.relays.opening import FillPlan
from demi.fuzzer.clusters.relays.pilot import Length
from demi.fuzzer.clusters.run_kinds import KINDS, choose_cluster_run
from demi.fuzzer.plan import make_plan
from demi.fuzzer.tactic_names import check_tactics

SERVERS = dict.fromkeys(("n1", "n2", "n3"), "sleep 1")
WITH_FAILOVER = ProbeResult(Failover(1.0, 10.0, None))


@pytest.fixture
def deal(monkeypatch):
    def plan_fill(pilot, length):
        deal.lengths.append(length)
        return FillPlan(compactor="n1")

    def deal(trial, runs, tactics=(), first=0, **options):
        monkeypatch.setattr(run_kinds, "find_failover", lambda *_: trial)
        target = demi.replicated("store", SERVERS, add="true", read="true", **options).target
        monkeypatch.setattr(run_kinds.Pilot, "plan_fill", plan_fill)
        capabilities = SimpleNamespace(how="processes")
        subject = SimpleNamespace(
            world=SimpleNamespace(names=[*SERVERS, "client"], capabilities=capabilities)
        )
        plan = make_plan(target, target.defaults, (), "", 3, 0, seed=first, tactics=tactics)
        seeds = range(first, first + runs)
        return [choose_cluster_run(subject, plan, seed, None).cluster.kind for seed in seeds]

    deal.lengths = []
    return deal


def test_each_possible_kind_gets_its_weight_and_is_spread_evenly(deal):
    options = {"faults": ["crash", "power_loss"], "admin": {"compact": "true"}}
    possible = {*KINDS} - {"long_partition", "upgrades", "no_faults"}
    total = sum(KINDS[name].weight for name in possible)
    kinds = deal(WITH_FAILOVER, 3 * total, **options)
    assert Counter(kinds) == {name: 3 * KINDS[name].weight for name in possible}
    # The other kinds are spread over the places that chains and relays leave free.
    stretch = total / (total - KINDS["chain"].weight - KINDS["relay"].weight)
    for name in possible:
        seeds = [seed for seed, kind in enumerate(kinds) if kind == name]
        gaps = [later - seed for seed, later in pairwise(seeds)]
        assert max(gaps) <= 2 * total / KINDS[name].weight + stretch * len(possible) / 2


@pytest.mark.parametrize(
    ("trial", "present", "absent"),
    [
        (WITH_FAILOVER, "chain", "long_partition"),
        (ProbeResult(obstacle=NO_LEADER), "long_partition", "chain"),
    ],
)
def test_the_trial_decides_between_chains_and_long_partitions(deal, trial, present, absent):
    kinds = deal(trial, 12, faults=["crash"])
    assert present in kinds and absent not in kinds


@pytest.mark.parametrize(
    "options", [{}, {"faults": ["crash", "power_loss"], "admin": {"a": "true"}}]
)
def test_any_ten_runs_have_a_chain_and_a_relay_that_reaches_a_thousand_writes(deal, options):
    for first in range(0, 130, 7):
        deal.lengths.clear()
        assert {"chain", "relay"} <= {*deal(WITH_FAILOVER, 10, first=first, **options)}
        assert deal.lengths[-1] is Length.MEDIUM
    deal(WITH_FAILOVER, 22)
    assert deal.lengths[-1] is Length.LONG


def test_a_user_can_select_a_kind_or_leave_it_out(deal):
    assert {*deal(WITH_FAILOVER, 4, ("restarts",), faults=["crash"])} == {"restarts"}
    assert "chain" not in deal(WITH_FAILOVER, 8, ("-chain",), faults=["crash"])
    check_tactics(["restarts", "-chain", "stall"])
    with pytest.raises(UsageError, match="restarts"):
        check_tactics(["restart"])


def test_a_trial_that_has_failed_is_only_the_first_run(deal):
    kinds = deal(WITH_FAILOVER._replace(failing_seed=0), 4, first=70, faults=["crash"])
    assert kinds[0] == "trial" and "trial" not in kinds[1:]
