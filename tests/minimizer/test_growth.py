"""Fewer inputs and faults beat fewer events."""

from dataclasses import replace
from pathlib import Path

import pytest

import demi
from demi.minimizer.driver import minimize
from demi.minimizer.pipelines.chosen import INPUTS
from demi.scheduler.execute import Subject


class Tank(demi.Node):
    """Overflows at once after two pours, and after one only when fifty drops have followed."""

    def __init__(self):
        self.level = 0

    def on_message(self, ctx, sender, msg):
        self.level += 50 if msg == "pour" else 1
        ctx.send("tank", "drop")


tank = demi.actors("tank", {"tank": Tank}, items=(2, 2), spacing=(0, 0))


@tank.input("tank")
def pour():
    return "pour"


@tank.invariant
def holds(view):
    return "it overflows" if view["tank"].level >= 100 else None


def test_an_input_goes_although_the_run_then_fails_only_later():
    (found,) = demi.fuzz(tank, seed=1, minimize=False).violations
    result = demi.minimize(found.run, tank, pipeline="inputs").best.trace
    assert result.externals == 1 and len(result) > 50 > len(found.run.trace)


def test_a_pass_of_a_plug_in_can_forbid_a_longer_run():
    def forbid_growth(problem, run):
        problem.forbid_growth()
        return run

    (found,) = demi.fuzz(tank, seed=1, minimize=False).violations
    pipeline = replace(INPUTS, once={"limit": forbid_growth, **INPUTS.once})
    with Subject(tank.target, {}) as subject:
        result = minimize(subject, found.run.trace, pipeline=pipeline).trace
    assert result.externals == 2 and len(result) <= len(found.run.trace)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_cluster_loses_the_faults_without_which_it_fails_only_later():
    target = f"{Path(__file__).parent}/clusters/targets.py:wear"
    (found,) = demi.fuzz(target, seed=1, runs=20).violations
    result = found.best.trace
    assert result.externals == 2 < found.run.trace.externals
    assert demi.replay(found.best, target).violation == found.best.violation
