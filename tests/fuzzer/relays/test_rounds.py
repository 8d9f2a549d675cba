"""The rehearsal finds the pairs of changes that matter, and consecutive relays kill a server at each."""

import pytest

from demi.fuzzer.clusters.relays.caller import Stretch
from demi.fuzzer.clusters.relays.opening import FillPlan, Pair, RiskyPairs
from demi.fuzzer.clusters.relays.rehearsal import list_catching_up_pairs, list_compacting_pairs
from demi.fuzzer.clusters.relays.rounds import list_required_tests, plan_legs
from demi.scheduler.strategies.base import Draws

SAVE_CUT, CUT_SAVE = Pair("save, cut", False), Pair("cut, save", True)
CUT_FILL, SAVE_MARK = Pair("cut, fill", True), Pair("save, mark", True)
WRITES = [Pair("write, mark", True), Pair("mark, write", False)] * 3
PAIRS = RiskyPairs("n2", (SAVE_CUT, CUT_FILL), (CUT_SAVE, SAVE_MARK, CUT_FILL))


def test_a_compaction_has_neither_the_pairs_of_ordinary_writes_nor_that_after_its_end():
    seen = [*WRITES, SAVE_CUT, CUT_FILL, Pair("fill, write", False), *WRITES]
    assert list_compacting_pairs(seen) == (SAVE_CUT, CUT_FILL)


def test_a_log_that_is_replaced_twice_in_one_step_is_not_taken_for_two_writes():
    two_writes, compaction = Pair("rename, create", False), Pair("rename, create", True)
    assert list_compacting_pairs([*[two_writes] * 5, compaction, two_writes]) == (compaction,)


def test_a_catch_up_has_the_pairs_of_a_start_but_not_those_of_an_election():
    start, election = Pair("truncate, write", True), Pair("vote, save", False)
    seen = [start, election, SAVE_CUT, *WRITES]
    assert list_catching_up_pairs(seen, [*WRITES, SAVE_CUT, CUT_FILL]) == (start, SAVE_CUT)


@pytest.mark.parametrize(
    ("writes", "can_hand_on", "relays"),
    [(100, True, 3), (500, True, 3), (1000, True, 3), (8192, True, 7), (100, False, 6)],
)
def test_some_relays_in_a_row_make_every_required_test(writes, can_hand_on, relays):
    plan = FillPlan(rest=(Stretch(50),), writes=writes, compactor="n1", pairs=PAIRS)
    required = list_required_tests(plan, has_returning=True)
    assert len(required) == 2 * len(PAIRS.compacting) + len(PAIRS.catching_up) + 2
    for first in range(20):
        made = {
            test
            for turn in range(first, first + relays)
            for index, leg in enumerate(plan_legs(plan, turn, Draws(turn), can_hand_on=can_hand_on))
            for test in leg.list_tests(has_returning=can_hand_on or not index)
        }
        assert made == required
