"""The loop that shrinks a list of steps, with rules in the place of a cluster."""

from dataclasses import replace

import pytest

from demi.core.events import FILL, External, Kind
from demi.faults import kinds
from demi.history.clusters.reproducer import InjectionStep, Reproducer, Step
from demi.minimizer.clusters.edits import LOOKS, cut_after_damage, list_all
from demi.minimizer.clusters.shrink import Shrinker, count_writes, list_fills


def make_list(externals):
    steps = tuple(
        InjectionStep(number, number + 1, one.group, "n1", one)
        for number, one in enumerate(externals, 1)
    )
    end = Step(len(steps) + 1, len(steps) + 2, "end", "n1")
    return Reproducer(Step(0, 1, "start", "n1"), steps, end, has_confirmation=True)


def make_pauses(count):
    return [kinds.PAUSE.at("n1", group=f"pause {number}") for number in range(count)]


def shrink(run, fails):
    """Return the last list that has failed, and all that were tried."""
    failed, tried = [run], []

    def try_in_turn(candidates):
        for index, candidate in enumerate(candidates):
            tried.append(candidate)
            if fails(candidate):
                failed.append(candidate)
                return index
        return None

    Shrinker(try_in_turn).shrink(run, lambda steps: list_all(steps, ()))
    return failed[-1], tried


def list_groups(run):
    return [step.group for step in run.steps]


@pytest.mark.parametrize("needed", [[0], [39], [3, 30], [17, 18, 19]])
def test_only_the_needed_faults_remain(needed):
    groups = [f"pause {number}" for number in needed]
    best, _ = shrink(make_list(make_pauses(40)), lambda run: {*groups} <= {*list_groups(run)})
    assert list_groups(best) == groups


def test_an_edit_that_fails_only_at_some_moments_is_tried_at_others():
    whole = make_list(make_pauses(12))

    def fails(run):
        is_lucky = run.steps and run.steps[0].seconds % 1 > 0.5
        return is_lucky and "pause 11" in list_groups(run)

    best, _ = shrink(whole, fails)
    assert len(best.steps) < 4 and fails(best)


def test_a_list_of_which_no_edit_fails_stays_and_the_loop_ends():
    whole = make_list(make_pauses(12))
    best, tried = shrink(whole, lambda run: False)
    assert best is whole
    lists = [list_groups(run) for run in tried]
    assert all(list_groups(whole.without([group])) in lists for group in list_groups(whole))


def test_a_fill_shrinks_to_the_writes_that_the_failure_needs():
    fill = External(Kind.INJECT, ("client",), FILL, {"writes": 1000, "pause": 0.0}, group="fill")
    whole = make_list([fill, *make_pauses(3)])
    whole = replace(whole, steps=(replace(whole.steps[0], writes=1000), *whole.steps[1:]))
    best, _ = shrink(whole, lambda run: sum(map(count_writes, list_fills(run.steps))) >= 300)
    (left,) = best.steps
    assert 300 <= count_writes(left) <= 300 * 8 / 7


@pytest.mark.parametrize("damage", [2, 3, 17, 38, 59])
@pytest.mark.parametrize("servers", [1, 3])
def test_a_chain_is_cut_soon_after_its_damage_also_if_only_one_leader_shows_it(damage, servers):
    whole = make_list(make_pauses(60))
    looked = []

    def is_damaged_before(move):
        looked.append(move)
        number = whole.steps.index(move)
        return number > damage and number % servers == 0

    kept = list_groups(cut_after_damage(whole, ["pause 2"], is_damaged_before))
    assert kept == list_groups(whole)[: len(kept)]
    assert damage < len(kept) <= damage + 2 * LOOKS + servers - 2
    assert len(looked) <= len(whole.steps) / 3
