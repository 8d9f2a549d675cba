"""Searches of actors end repetitive runs, and draw faults and deviations from an ordinary run."""

from __future__ import annotations

from dataclasses import replace

import pytest
from systems import hunt

import demi
from demi.core.target import as_target, configure
from demi.fuzzer.patience import MIN_PATIENCE_STEPS, draw_patience
from demi.fuzzer.plan import FuzzPlan, make_plan
from demi.fuzzer.run import drain_events, search
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import ExitReason
from demi.targets.raft import TARGET as RAFT


class Ticker(demi.Node):
    def __init__(self):
        self.ticks = 0

    def on_start(self, ctx):
        ctx.set_timer("tick", 1.0)

    def on_timer(self, ctx, name):
        self.ticks += 1
        ctx.set_timer("tick", 1.0)


class Player(demi.Node):
    """Passes a ball `rallies` times. Node a then asks b to commit, and a crash of b loses that request."""

    def __init__(self, rallies):
        self.rallies, self.state = rallies, "playing"

    def on_start(self, ctx):
        if ctx.name == "a":
            ctx.send("b", ("ball", 0))

    def on_message(self, ctx, sender, message):
        word, number = message
        if word == "ball" and number < self.rallies:
            ctx.send(sender, ("ball", number + 1))
        elif word == "ball":
            ctx.durable["prepared"] = True
            ctx.send(ctx.name, ("commit", 0))
        else:
            ctx.durable["prepared"] = False

    def on_restart(self, ctx):
        self.state = "torn" if ctx.durable.get("prepared") else "playing"


def tickers():
    return demi.actors("ticks", {"a": Ticker}, steps=1000)


def players(**options):
    return demi.actors("rally", {"a": Player, "b": Player}, settings={"rallies": 100}, **options)


def outcomes(builder, runs, strategy="", steps=0, **more):
    target = as_target(builder)
    config = configure(target, "")
    plan = make_plan(target, config, (), strategy, 3, steps, **more)
    with Subject(target, config) as subject:
        return [outcome for _, outcome in hunt(subject, plan, iter(range(runs)))], plan


def test_a_run_that_only_repeats_itself_ends_after_its_patience():
    ended, _ = outcomes(tickers(), 13)
    assert {outcome.reason for outcome in ended} == {ExitReason.REPETITION}
    # The first tick is new, and one more than the patience is needed to exceed it.
    assert [outcome.steps for outcome in ended] == [draw_patience(seed) + 2 for seed in range(13)]


@pytest.mark.parametrize("asked", [{"steps": 1000}, {"events_min": 1}, {"strategy": "phases"}])
def test_runs_keep_their_full_length_if_the_user_asks_for_it(asked):
    ended, _ = outcomes(tickers(), 2, **asked)
    assert [(outcome.reason, outcome.steps) for outcome in ended] == [(ExitReason.STEPS, 1000)] * 2


def test_a_system_without_timers_comes_to_its_own_end():
    ended, _ = outcomes(players(), 13)
    assert {(outcome.reason, outcome.steps) for outcome in ended} == {(ExitReason.QUIESCENCE, 102)}


@pytest.mark.slow
def test_the_patience_has_the_tail_that_the_manual_states():
    drawn = [draw_patience(seed) for seed in range(20_000)]
    assert min(drawn) == MIN_PATIENCE_STEPS == 40
    assert sum(steps >= 160 for steps in drawn) == pytest.approx(20_000 / 8, rel=0.1)
    assert sum(steps >= 1000 for steps in drawn) == pytest.approx(20_000 / 125, rel=0.2)


@pytest.mark.slow
def test_a_bug_behind_a_long_uniform_history_is_still_found():
    target = tickers()

    @target.invariant
    def counter_fits(view):
        return "overflow" if view["a"].ticks > 255 else None

    (found,) = demi.fuzz(target, seed=1, runs=200, minimize=False).violations
    assert len(found.run) == 256


@pytest.mark.slow
def test_a_crash_reaches_a_kind_of_message_that_comes_long_after_the_crash_was_offered():
    target = players(items=(1, 1))
    target.fault("crash", "b")

    @target.invariant
    def commits_are_whole(view):
        return "torn" if view["b"] and view["b"].state == "torn" else None

    aimed, _ = outcomes(target, 100)
    blind, _ = outcomes(target, 100, "alternating")
    assert sum(outcome.violation is not None for outcome in aimed) >= 5
    assert sum(outcome.violation is not None for outcome in blind) <= 1


@pytest.mark.parametrize("strategy", ["pct", "deviate"])
def test_strategies_that_draw_steps_learn_the_length_of_an_ordinary_run(strategy):
    _, plan = outcomes(players(steps=100_000), 1, strategy)
    assert [shape.length for shape in plan.shapes.values()] == [102]


def test_any_number_of_workers_finds_the_same_run_of_raft_without_weights():
    config = configure(RAFT, "raft-42")
    profile = replace(RAFT.profile(config), weights={})
    found = []
    for workers in (1, 2):
        plan = FuzzPlan(profile, "mixed", seed=1, steps=profile.steps)
        result = drain_events(
            search(lambda: Subject(RAFT, config), plan, runs=100, seconds=0, workers=workers)
        )
        found.append([(run.seed, run.steps, run.violation.invariant) for run in result.found])
    assert found[0] == found[1]
    assert [invariant for _, _, invariant in found[0]] == ["LeaderCompleteness"]
