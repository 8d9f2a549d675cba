"""The declared faults are listed completely, however many servers there are."""

from itertools import permutations

import pytest

import demi
from demi.core.target import Choice
from demi.faults import kinds
from demi.faults.declared import MAX_ACTIONS, list_actions
from demi.fuzzer.clusters.chain_faults import DeclaredFaults


def declare(count, faults):
    names = [f"n{number}" for number in range(1, count + 1)]
    servers = dict.fromkeys(names, "sleep 1")
    target = demi.replicated("store", servers, add="true", read="true", faults=faults).target
    return names, DeclaredFaults(target.profile({}), [*names, "client"])


@pytest.mark.parametrize("count", [3, 7, 9])
def test_each_one_way_link_can_be_cut(count):
    names, declared = declare(count, ["cut_one_way"])
    assert all(declared.list_cuts([link]) for link in permutations(names, 2))
    assert not any(declared.find(kinds.CRASH, name) for name in names)


def test_each_of_nine_servers_can_crash():
    names, declared = declare(9, ["crash"])
    assert all(declared.find(kinds.CRASH, name) for name in names)


def test_the_limit_of_a_choice_with_many_draws_costs_no_node():
    def make(below, names, number):
        flags = [below(2) for _ in range(20)]
        return [demi.input(names[below(len(names))], "set", flags)]

    actions = list_actions(Choice("set", 1.0, make), ["a", "b", "c"])
    assert len(actions) == MAX_ACTIONS
    assert {action[0].nodes for action in actions} == {("a",), ("b",), ("c",)}
