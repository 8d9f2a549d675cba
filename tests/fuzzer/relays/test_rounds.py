"""The rehearsal finds the pairs of changes that matter, and consecutive relays kill a server at each."""

import pytest

from demi.faults.clusters.points import IN_ONE_STEP, IN_TWO_STEPS
from demi.fuzzer.clusters.relays.caller import Stretch
from demi.fuzzer.clusters.relays.opening import FillPlan, RiskyPairs
from demi.fuzzer.clusters.relays.rehearsal import list_catching_up_pairs, list_compacting_pairs
from demi.fuzzer.clusters.relays.rounds import list_rounds, plan_legs
from demi.scheduler.strategies.base import Draws

PAIRS = RiskyPairs("n2", ("save, cut", "cut, reopen"), ("cut, save", "save, mark", "mark, reopen"))


def test_a_compaction_has_neither_the_pairs_of_ordinary_writes_nor_that_after_its_end():
    writes = [f"{IN_TWO_STEPS}rename state, create state"] * 3
    compaction = [
        f"{IN_TWO_STEPS}save, cut",
        f"{IN_ONE_STEP}cut, fill",
        f"{IN_TWO_STEPS}fill, write",
    ]
    assert list_compacting_pairs([*writes, *compaction, *writes]) == ("save, cut", "cut, fill")


def test_a_catch_up_has_the_pairs_of_a_start_but_not_those_of_an_election():
    lines = [
        f"{IN_ONE_STEP}truncate log, write log",
        f"{IN_TWO_STEPS}rename vote, create snapshot",
        f"{IN_TWO_STEPS}save, cut",
        f"{IN_ONE_STEP}write log, write log",
    ]
    pairs = list_catching_up_pairs(lines, ["save, cut"], {"write log, write log"})
    assert pairs == ("truncate log, write log", "save, cut")


@pytest.mark.parametrize(
    ("writes", "can_hand_on", "relays"),
    [(100, True, 3), (1000, True, 3), (8192, True, 7), (100, False, 6)],
)
def test_some_relays_in_a_row_make_every_required_test(writes, can_hand_on, relays):
    plan = FillPlan(rest=(Stretch(50),), writes=writes, compactor="n1", pairs=PAIRS)
    firsts = [first for first, *_ in list_rounds(PAIRS)]
    required = {test for leg in firsts for test in leg.list_tests(has_returning=True)}
    assert len(required) == 2 * len(PAIRS.compacting) + len(PAIRS.catching_up) + 1
    for first in range(20):
        made = {
            test
            for turn in range(first, first + relays)
            for index, leg in enumerate(plan_legs(plan, turn, Draws(turn), can_hand_on=can_hand_on))
            for test in leg.list_tests(has_returning=can_hand_on or not index)
        }
        assert made == required
