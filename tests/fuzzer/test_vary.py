"""Settings that each run of a hunt draws, since some bugs need an odd one."""

from __future__ import annotations

from collections import Counter

import pytest

import demi
from demi.authoring.builder import TargetBuilder
from demi.core.errors import TargetError
from demi.core.events import Program
from demi.core.target import configure
from demi.core.world import World
from demi.engine.explore import ExplorationJob
from demi.engine.loading.loader import LoadedTarget
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.scheduler.execute import Subject


class Writer(demi.Node):
    """Loses what is larger than a batch."""

    def __init__(self, batch: int) -> None:
        self.batch = batch
        self.lost = 0

    def on_message(self, ctx: demi.Context, sender: str, size: int) -> None:
        self.lost += size > self.batch


SIZES = [100, 50, 7]
writer = demi.actors(
    "writer", {"w": Writer}, settings={"batch": 100}, vary={"batch": SIZES}, items=(1, 4)
)


@writer.input("w", size=range(1, 9))
def write(size: int) -> int:
    return size


@writer.invariant
def kept(view: demi.View) -> str | None:
    """Every value is stored."""
    return "a value was lost" if view["w"].lost else None


@pytest.mark.parametrize("workers", [1, 2])
def test_a_bug_that_needs_an_odd_setting_is_found_recorded_and_minimized(workers: int) -> None:
    hunt = demi.fuzz(writer, runs=100, seed=1, workers=workers)
    found = hunt.violations[0]
    assert found.seed == demi.fuzz(writer, runs=100, seed=1).violations[0].seed
    assert found.run.trace.header.config == {"batch": 7}
    assert found.best.events == ["ext:write(w)#1"]
    assert demi.replay(found.best.trace, target=writer).violation == found.best.violation


def test_a_setting_that_somebody_chose_stays() -> None:
    assert not demi.fuzz(writer, runs=100, seed=1, settings={"batch": 100})
    assert not demi.fuzz(writer, runs=100, seed=1, settings={"batch": 50})


def test_an_exploration_says_which_other_values_a_hunt_tries() -> None:
    loaded = LoadedTarget(writer.target, "writer.py", "writer.py")
    subject = Subject(writer.target, configure(writer.target))
    job = ExplorationJob(loaded, subject, Program(()), (), 0)
    assert job.limitations({}) == ["batch is 100; demi fuzz also tries 50, 7"]
    assert job.limitations({"batch": 100}) == []


def test_all_values_are_drawn() -> None:
    target = writer.target
    plan = FuzzPlan(target.profile({}), "random", steps=50, vary=target.vary)
    subject = Subject(target, configure(target))
    seen: list[int] = []  # in the world that ran, which is another one where a value was drawn

    def look(world: World) -> None:
        seen.append(world.observe().state(0)["batch"])

    runs = [record_run(subject, plan, number, look) for number in range(60)]
    sizes = [run.header.config["batch"] for run in runs]
    assert seen == sizes
    assert all(10 < count < 32 for count in Counter(sizes).values())
    assert sorted(set(sizes)) == sorted(SIZES)


class Counting(demi.Node):
    def __init__(self) -> None:
        self.count = 0

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        self.count += 1


def counters() -> TargetBuilder:
    """Two nodes that count what they are given."""
    made = demi.actors("counters", {"a": Counting, "b": Counting}, items=(20, 30))

    @made.input
    def add() -> str:
        return "add"

    return made


@pytest.mark.slow
def test_states_of_one_kind_are_counted_once() -> None:
    """Two counters that only grow: one is ahead, the other, or none; and either may still be at 0."""
    hunt = demi.fuzz(counters(), runs=200, seed=1)
    assert len(hunt.activity.states) == 6
    assert hunt.activity.newest < 8
    assert demi.fuzz(counters(), runs=200, seed=1, workers=2).activity == hunt.activity
    by_count = counters()
    by_count.abstract(lambda view: view["a"].count)
    many = demi.fuzz(by_count, runs=200, seed=1).activity
    assert len(many.states) > 10
    assert hunt.activity.recent_new_states(200) == (16, 0), "more runs show nothing new"
    assert many.recent_new_states(200) == (16, 2)


def test_a_number_that_only_one_node_has_is_compared_with_zero() -> None:
    """Else nothing that a single node does would show another kind of state."""
    alone = demi.actors("alone", {"a": Counting}, items=(3, 3))

    @alone.input
    def add() -> str:
        return "add"

    assert len(demi.fuzz(alone, runs=4, seed=1).activity.states) == 2


@pytest.mark.parametrize(
    ("name", "value", "remedy"),
    [
        ("batch", 0, "give a number from 1 to 9"),
        ("batch", 10, "give a number from 1 to 9"),
        ("mode", "fats", "did you mean 'fast'? known: fast, safe"),
    ],
)
def test_a_value_that_is_not_allowed_is_refused(name: str, value: object, remedy: str) -> None:
    made = demi.actors(
        "writer",
        {"w": demi.Node},
        settings={"batch": 5, "mode": "safe", "rest": 1},
        allowed={"batch": range(1, 10), "mode": ["fast", "safe"]},
    )
    assert configure(made.target, "", {"batch": 9, "mode": "fast", "rest": -1})["batch"] == 9
    with pytest.raises(TargetError) as raised:
        configure(made.target, "", {name: value})
    assert raised.value.remedy == remedy


@pytest.mark.parametrize(
    "vary", [{"bach": [1]}, {"batch": []}, {"batch": 5}, {"batch": ["7"]}, ["batch"]]
)
def test_what_cannot_be_varied_is_refused(vary: object) -> None:
    with pytest.raises(TargetError):
        demi.actors("writer", {"w": Writer}, settings={"batch": 1}, vary=vary)  # type: ignore[arg-type]
