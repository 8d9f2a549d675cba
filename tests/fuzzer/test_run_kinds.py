"""One deck deals the kinds of run that a cluster can have, each by its weight."""

from collections import Counter
from itertools import pairwise
from types import SimpleNamespace

import pytest

import demi
from demi.core.errors import UsageError
from demi.fuzzer.clusters import run_kinds
from demi.fuzzer.clusters.chains import Failover
from demi.fuzzer.clusters.failover import NO_LEADER, TrialResult
from demi.fuzzer.clusters.run_kinds import KINDS, choose_cluster_run
from demi.fuzzer.plan import make_plan
from demi.fuzzer.tactic_names import check_tactics

SERVERS = dict.fromkeys(("n1", "n2", "n3"), "sleep 1")
WITH_FAILOVER = TrialResult(Failover(1.0, 10.0, None))


@pytest.fixture
def deal(monkeypatch):
    def deal(trial, runs, tactics=(), first=0, **options):
        monkeypatch.setattr(run_kinds, "find_failover", lambda *_: trial)
        target = demi.replicated("store", SERVERS, add="true", read="true", **options).target
        subject = SimpleNamespace(world=SimpleNamespace(names=[*SERVERS, "client"]))
        plan = make_plan(target, target.defaults, (), "", 3, 0, seed=first, tactics=tactics)
        seeds = range(first, first + runs)
        return [choose_cluster_run(subject, plan, seed, None).cluster.kind for seed in seeds]

    return deal


def test_each_possible_kind_gets_its_weight_and_is_spread_evenly(deal):
    options = {"faults": ["crash", "power_loss"], "admin": {"compact": "true"}}
    possible = {*KINDS} - {"long_partition", "upgrades", "no_faults"}
    total = sum(KINDS[name].weight for name in possible)
    kinds = deal(WITH_FAILOVER, 3 * total, **options)
    assert Counter(kinds) == {name: 3 * KINDS[name].weight for name in possible}
    for name in possible:
        seeds = [seed for seed, kind in enumerate(kinds) if kind == name]
        gaps = [later - seed for seed, later in pairwise(seeds)]
        assert max(gaps) <= 2 * total / KINDS[name].weight + len(possible) / 2


@pytest.mark.parametrize(
    ("trial", "present", "absent"),
    [
        (WITH_FAILOVER, "chain", "long_partition"),
        (TrialResult(obstacle=NO_LEADER), "long_partition", "chain"),
    ],
)
def test_the_trial_decides_between_chains_and_long_partitions(deal, trial, present, absent):
    kinds = deal(trial, 12, faults=["crash"])
    assert present in kinds and absent not in kinds


def test_a_user_can_select_a_kind_or_leave_it_out(deal):
    assert {*deal(WITH_FAILOVER, 4, ("restarts",), faults=["crash"])} == {"restarts"}
    assert "chain" not in deal(WITH_FAILOVER, 8, ("-chain",), faults=["crash"])
    check_tactics(["restarts", "-chain", "stall"])
    with pytest.raises(UsageError, match="restarts"):
        check_tactics(["restart"])


def test_a_trial_that_has_failed_is_only_the_first_run(deal):
    kinds = deal(WITH_FAILOVER._replace(failing_seed=0), 4, first=70, faults=["crash"])
    assert kinds[0] == "trial" and "trial" not in kinds[1:]
