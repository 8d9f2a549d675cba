"""A case over a real child process on loopback: found, shrunk by majorities, its rate stated."""

from __future__ import annotations

import psutil
import pytest
from marks import short_and_long

from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.minimizer.model import Budget
from demi.minimizer.oracles import minimize_repeated
from demi.scheduler.execute import Subject
from demi.targets.sdn import TARGET

pytest.importorskip("os_ken", reason="os-ken is an extra")


def subject(count: int) -> tuple[Subject, FuzzPlan]:
    settings = {"controller": "black-box", "count": count, "after": count, "topology": "line:4"}
    config = configure(TARGET, "R1", settings)
    held = Subject(TARGET, config)
    return held, FuzzPlan(TARGET.profile(config), "random", seed=1, steps=6000, wanted="BlackHole")


@pytest.mark.slow
def test_a_world_around_a_child_says_so_and_leaves_nothing() -> None:
    held, plan = subject(2)
    can = held.world.capabilities
    assert (can.how, can.exact, can.tier) == ("black box", False, "T2")
    before = {process.pid for process in psutil.Process().children(recursive=True)}
    one_run(held, plan, 0)
    running = {process.pid for process in psutil.Process().children(recursive=True)}
    assert len(running - before) == 2  # the controller and its keeper
    held.world.close()
    assert {process.pid for process in psutil.Process().children(recursive=True)} == before


@pytest.mark.slow
@pytest.mark.parametrize("inputs", short_and_long(20, 60))
def test_r1_shrinks_to_three_inputs_over_loopback(inputs: int) -> None:
    held, plan = subject(inputs)
    number = next(n for n in range(50) if one_run(held, plan, n).violation is not None)
    trace = record_run(held, plan, number)
    report, rate = minimize_repeated(held, trace, 3, budget=Budget(200))
    assert not report.exhausted
    assert (trace.externals, report.trace.externals) == (inputs, 3)
    # Two packets and a migration concern at most three of the four hosts.
    assert report.trace.header.config["topology"] != "line:4"
    assert rate.tries == 20
    assert rate.interval[0] > 0.5
    held.world.close()
