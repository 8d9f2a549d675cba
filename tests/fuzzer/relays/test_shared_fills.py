"""The variations of one start share most of a long fill, and each meets the compaction by itself."""

import sys
from collections import Counter
from dataclasses import replace

import pytest

import demi
from demi.core.branching import starting_cold
from demi.core.clusters.client_lines import count_filled
from demi.engine.loading.loader import load_code
from demi.faults.clusters.load import make_fill
from demi.faults.clusters.roles import Roles
from demi.fuzzer.clusters.failing_run import FailingRun
from demi.fuzzer.clusters.recheck_runs import Variation, make_run, record_run_again
from demi.history.clusters.steps import InjectionStep, Step, StepList
from demi.interpose.processes.world import ProcessWorld
from demi.scheduler.clusters import variations
from demi.scheduler.clusters.variations import vary
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from tests.fuzzer.relays.test_relays import Store

NO_ROLES = Roles("", Counter())
SERVERS = "n1", "n2", "n3"


@pytest.fixture(autouse=True)
def own_operations(monkeypatch):
    """These tests load their target in this process, and other projects have a module of the same name."""
    monkeypatch.delitem(sys.modules, "operations", raising=False)
    yield
    sys.modules.pop("operations", None)


def restart_after_fill(writes, requested, *, is_stopped=True, leader="n1"):
    fill = make_fill("n1", requested)
    steps = [InjectionStep(4.0, 2, "fill", "", fill, writes=writes, is_stopped=is_stopped)]
    events = [*map(demi.crash, SERVERS), *map(demi.restart, SERVERS)]
    for position, event in enumerate(events, 3):
        steps.append(InjectionStep(5.0, position, "all", "", replace(event, group="all")))
    return StepList(Step(3.0, 1, "", leader), tuple(steps), Step(6.0, 9, "", ""), True)


def list_writes(steps):
    return [step.external.args["writes"] for step in steps.injections if step.group == "fill"]


def test_variations_are_alike_only_up_to_late_in_a_long_fill():
    steps = restart_after_fill(1000, 1500)
    first, second, other = (
        vary(steps, n, NO_ROLES, start) for n, start in [(1, 1), (2, 1), (7, 2)]
    )
    assert (first.shared_steps, list_writes(first)) == (1, [900, 1500])
    assert (first.start, first.steps[0]) == (second.start, second.steps[0])
    assert len({one.steps[1].seconds for one in (first, second, other)}) == 3
    assert other.steps[0].seconds != first.steps[0].seconds
    assert first.steps[2].seconds - first.steps[1].seconds == pytest.approx(1.0)


def test_a_fill_that_nothing_has_stopped_keeps_its_number_of_writes():
    varied = vary(restart_after_fill(1000, 1000, is_stopped=False), 1, NO_ROLES, 1)
    assert list_writes(varied) == [900, 100]


def test_a_short_fill_is_not_shared():
    varied = vary(restart_after_fill(100, 150), 1, NO_ROLES, 1)
    assert (varied.shared_steps, list_writes(varied)) == (0, [150])


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("mistake", ["not_restored", ""], ids=["faulty", "correct"])
def test_a_variation_goes_on_from_the_fill_of_another(tmp_path, monkeypatch, mistake):
    Store(tmp_path, monkeypatch, f"{mistake} every=100")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(variations, "LEAST_SHARED_WRITES", 50)
    fills = []
    take = ProcessWorld.take

    def count_fills(world, event):
        step = take(world, event)
        fills.append(count_filled(step.log))
        return step

    monkeypatch.setattr(ProcessWorld, "take", count_fills)
    with Subject(load_code("target.py", tmp_path, "store", "store").target, {}) as subject:
        steps = restart_after_fill(80, 150)
        source = FailingRun(steps, NO_ROLES, 5.0, frozenset(), 0, None, subject.config)
        results = [make_run(subject, Variation(source, number)) for number in (1, 3)]
        assert [(bool(one.violation), one.flaw) for one in results] == [(bool(mistake), "")] * 2
        assert fills.count(72) == 1
        if mistake:
            trace = record_run_again(subject, Variation(source, 3))
            assert trace.violation == results[1].violation != results[0].violation
            with starting_cold(subject.world):
                assert replay(subject, trace, exact=True).divergence is None


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_refused_fill_is_no_pass_if_it_has_led_to_a_compaction(tmp_path, monkeypatch):
    Store(tmp_path, monkeypatch)
    monkeypatch.chdir(tmp_path)
    with Subject(load_code("target.py", tmp_path, "store", "store").target, {}) as subject:
        flaws = []
        for is_stopped in True, False:
            # With the leader's part on n2, a follower gets the writes.
            steps = restart_after_fill(80, 150, is_stopped=is_stopped, leader="n2")
            source = FailingRun(steps, NO_ROLES, 5.0, frozenset(), 0, None, subject.config)
            flaws.append(make_run(subject, Variation(source, 0)).flaw)
    assert flaws == ["none of the writes before its compaction succeeded", ""]
