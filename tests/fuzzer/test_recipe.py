"""Runs get their tactics from decks, so that a short search has its share of each and all combine."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

import demi
from demi.core.errors import UsageError
from demi.core.events import Kind
from demi.fuzzer.deck import deal
from demi.fuzzer.plan import TACTICS_VARIABLE, covering_seed, generate, make_plan
from demi.fuzzer.recipe import OWN_CODE_FACTOR, choose_disturbance
from demi.fuzzer.survey import prepare_run
from demi.fuzzer.tactics import Terrain
from demi.scheduler.execute import Subject
from demi.scheduler.strategies.mixed import ROTATION, strategy_of_seed
from demi.scheduler.strategies.shape import PlaceStats, RunShape
from tests.fuzzer.test_tactics import AUGMENTED, BEHIND_A_LOOP, program

WEIGHTS = {"a": 7, "b": 4, "c": 2, "d": 1}


def test_every_stretch_of_a_deck_has_about_its_share() -> None:
    cards = [deal("deck", WEIGHTS, index) for index in range(50 * 14)]
    assert sorted(cards) == [(name, turn) for name in WEIGHTS for turn in range(50 * WEIGHTS[name])]
    for start in range(len(cards) - 14):
        seen = Counter(name for name, _ in cards[start : start + 14])
        assert all(abs(seen[name] - weight) <= 2 for name, weight in WEIGHTS.items())


def test_decks_of_one_length_do_not_stay_in_step() -> None:
    pairs = {
        (deal("one", WEIGHTS, index)[0], deal("two", WEIGHTS, index)[0]) for index in range(2000)
    }
    assert pairs == {*product(WEIGHTS, WEIGHTS)}


@pytest.mark.slow
def test_every_tactic_of_threads_meets_every_strategy_and_both_kinds_of_seed(
    tmp_path: Path,
) -> None:
    target = program(tmp_path, BEHIND_A_LOOP, switches=("racing",)).target
    with Subject(target, {}) as subject:
        plan = make_plan(target, {}, (), "", 3, 0)
        seen = {
            (
                prepare_run(subject, plan, seed)[0].disturbance.tactic.name,
                strategy_of_seed(plan.profile, subject.world, plan.strategy, seed),
                seed % 2,
            )
            for seed in range(2000)
        }
    names = {name for name, _, _ in seen}
    assert {"none", "conflict", "race", "window"} <= names
    assert len(seen) == len(names) * len({*ROTATION}) * 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 1001])
def test_a_short_search_preempts_between_statements_and_counts_that(
    tmp_path: Path, seed: int
) -> None:
    source = AUGMENTED.replace("assert counter.hits == 2", "")
    tactics = demi.fuzz(
        program(tmp_path, source), seed=seed, runs=5, expect="crash"
    ).activity.tactics
    assert 1 <= tactics["statements"] <= 3


@pytest.mark.slow
def test_tactics_can_be_selected_and_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = program(tmp_path, BEHIND_A_LOOP, switches=("racing",))

    def search(words: str) -> demi.Hunt:
        monkeypatch.setenv(TACTICS_VARIABLE, words)
        return demi.fuzz(target, runs=20, minimize=False)

    found = search("window")
    assert found and {*found.activity.tactics} == {"window"}
    assert not search("none")
    assert "window" not in search("-window").activity.tactics
    with pytest.raises(UsageError):
        search("-widow")


@pytest.mark.slow
def test_places_of_the_users_program_get_most_runs(tmp_path: Path) -> None:
    (tmp_path / "idle.py").write_text("def main(): pass")
    target = demi.programs("two", dict.fromkeys(("db", "app"), f"{tmp_path}/idle.py:main")).target
    places = [PlaceStats(0, f"write {n}", matters=True) for n in range(50)]
    places.append(PlaceStats(1, "write log", matters=True))
    for place in places:
        place.kinds[Kind.TIMER, place.node, -1, "clock"] = None
    shape = RunShape(runs=1, places={(place.node, place.name): place for place in places})
    plan = make_plan(target, {}, (), "", 3, 0, tactics=("place",))
    profile = replace(plan.profile, installed_servers=("db",), has_own_programs=True)
    with Subject(target, {}) as subject:
        terrain = Terrain(subject.world, replace(plan, profile=profile), shape)
        nodes = Counter(choose_disturbance(terrain, seed).targets[0].node for seed in range(80))
    assert nodes[1] == OWN_CODE_FACTOR * nodes[0] > 0


def test_a_search_from_a_random_seed_begins_with_a_run_that_has_a_fault() -> None:
    builder = demi.services("rare", {"a": None, "b": None}, faults={"crash": 0.2}, items=(1, 2))

    @builder.input("a")
    def ping() -> None: ...

    profile = builder.target.profile({})
    for seed in range(0, 200, 10):
        program = generate(profile, "ab", covering_seed(profile, "ab", seed))
        assert {Kind.CRASH, Kind.INJECT} <= {event.kind for event in program.externals()}
