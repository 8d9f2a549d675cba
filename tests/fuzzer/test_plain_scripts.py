"""Plain scripts come from the declared faults, and aim at the server with which the others talk."""

import pytest

import demi
from demi.fuzzer.clusters import plain_scripts
from demi.fuzzer.clusters.plain_scripts import (
    FullRestart,
    LoneAction,
    Material,
    RollingRestart,
    ScriptedFault,
    StaleMajority,
    Timing,
)
from demi.scheduler.strategies.long_faults import find_long_faults

SERVERS = "n1", "n2", "n3"


def list_scripts(faults, write, turns, actions=()):
    """Return the kinds and roles in the scripts of one sort."""
    servers = dict.fromkeys(SERVERS, "sleep 1")
    target = demi.replicated("store", servers, add="true", read="true", faults=faults).target
    long_faults = find_long_faults(target.profile({}).choices, (*SERVERS, "client"))
    kinds = [fault.kind for fault in long_faults["n1"]]

    def describe(part):
        is_fault = isinstance(part, ScriptedFault) and not part.action
        return (kinds[part.fault], part.hits_leader) if is_fault else part

    return [[*map(describe, write(Material(long_faults, actions), turn))] for turn in range(turns)]


def list_parts(faults, list_all):
    servers = dict.fromkeys(SERVERS, "sleep 1")
    target = demi.replicated("store", servers, add="true", read="true", faults=faults).target
    scripts = list_all(find_long_faults(target.profile({}).choices, (*SERVERS, "client")))
    return [part for script in scripts for part in script]


def test_a_power_loss_is_a_long_fault_only_if_the_target_names_it():
    def kinds(**options):
        servers = dict.fromkeys(SERVERS, "sleep 1")
        target = demi.replicated("store", servers, add="true", read="true", **options).target
        faults = find_long_faults(target.profile({}).choices, (*SERVERS, "client"))
        return {fault.kind for fault in faults["n1"]}

    assert "crash" in kinds() and "power_loss" not in kinds()
    assert kinds(faults=["power_loss"]) == {"power_loss"}


def test_the_scripts_of_different_runs_vary_what_a_kind_of_fault_leaves_open():
    servers, faults = dict.fromkeys(SERVERS, "sleep 1"), ["cut", "damage_file"]
    target = demi.replicated("store", servers, add="true", read="true", faults=faults).target
    runs = [
        find_long_faults(target.profile({}).choices, (*SERVERS, "client"), seed)
        for seed in range(24)
    ]
    damages, cuts = zip(*([fault.begin[0] for fault in run["n1"]] for run in runs), strict=True)
    assert {one.args["how"] for one in damages} == {"truncate", "flip", "remove"}
    assert len({one.args["choice"] for one in damages}) == len(runs)
    assert {(one.nodes[1], bool(one.args)) for one in cuts} == {
        (other, is_silent) for other in ("n2", "n3") for is_silent in (False, True)
    }


def test_a_short_search_follows_each_small_fault_with_a_failover():
    scripts = list_scripts(["pause", "crash", "isolate"], plain_scripts.order_smallest, 2)
    for first, second in ("pause", "crash"), ("crash", "pause"):
        assert [(first, True), (second, True), ("crash", True)] in scripts


@pytest.mark.parametrize("faults", [["pause"], ["cut", "isolate"], ["power_loss", "pause"]])
def test_every_pair_of_the_declared_faults_and_roles_has_its_turn(faults):
    blows = [(kind, is_busiest) for kind in faults for is_busiest in (True, False)]
    scripts = list_scripts(faults, plain_scripts.pair_anywhere, len(blows) ** 2)
    pairs = {tuple(script[:2]) for script in scripts}
    assert pairs >= {(first, second) for first in blows for second in blows}
    assert {kind for pair in pairs for kind, _ in pair} == {*faults}


def test_the_lighter_default_faults_leave_the_orders_of_the_smallest_alone():
    scripts = list_scripts(
        {"pause": 1, "crash": 1, "terminate": 0.5}, plain_scripts.order_smallest, 2
    )
    assert [("pause", True), ("crash", True), ("crash", True)] in scripts


@pytest.mark.parametrize(
    ("faults", "rolling", "full"),
    [
        (["crash", "terminate", "crash_all"], {"terminate"}, {"terminate", "crash_all"}),
        (["crash"], {"crash"}, set()),
        (["pause", "empty_disk"], set(), set()),
    ],
)
def test_restarts_use_only_the_declared_faults(faults, rolling, full):
    parts = list_parts(faults, plain_scripts.list_restarts)
    assert {part.kind for part in parts if isinstance(part, RollingRestart)} == rolling
    assert {part.kind for part in parts if isinstance(part, FullRestart)} == full


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        (["crash", "power_loss"], {("crash", "power_loss")}),
        (["terminate", "torn_write", "empty_disk"], {("terminate", "torn_write")}),
        ({"crash": ["n1", "n2"], "power_loss": 1}, set()),
        (["crash", "pause"], set()),
    ],
)
def test_a_stale_majority_needs_a_stop_and_a_power_loss_for_every_server(faults, expected):
    parts = list_parts(faults, plain_scripts.list_stale_majorities)
    assert {part for part in parts if isinstance(part, StaleMajority)} == expected


def test_each_action_comes_alone_and_at_each_moment_of_a_fault():
    actions = "compact", "transfer"
    scripts = list_scripts(["crash"], plain_scripts.surround_actions, 3, actions)
    parts = [part for script in scripts for part in script]
    timed = {(part.action, part.timing) for part in parts if isinstance(part, ScriptedFault)}
    assert timed == {(action, timing) for action in actions for timing in Timing}
    assert {part.action for part in parts if isinstance(part, LoneAction)} == {*actions}
