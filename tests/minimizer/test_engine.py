"""Passes that yield plans, and passes that ask one question at a time: both are carried out alike."""

from __future__ import annotations

import pickle
from functools import cache

import pytest
from systems import inject, never, program, subject_of

from demi.core.invariant import View
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.interpose.framing.base import FramedMessage
from demi.minimizer.driver import first_run, minimize
from demi.minimizer.engine import Asking, Engine, Pass, Plans
from demi.minimizer.model import Budget, ShorterRun
from demi.minimizer.pipelines.default import Pipeline
from demi.minimizer.problem import Problem
from demi.scheduler.execute import Subject, record
from demi.trace.model import Trace


class Adder(Node):
    def on_start(self, ctx: Context) -> None:
        self.total = 0

    def on_message(self, ctx: Context, sender: str, msg: tuple[str, int]) -> None:
        self.total += msg[1]


@cache
def six_inputs() -> tuple[Subject, Trace]:
    """Six numbers that add up to 10, which is wrong: none can go."""

    def broken(view: View) -> bool:
        state = view.state(0)
        return state is not None and state["total"] >= 10

    subject = subject_of(lambda: ActorWorld({"a": Adder}), never(broken))
    inputs = program(*[inject("a", "add", number) for number in (1, 2, 3, 1, 2, 1)])
    return subject, record(subject, list(inputs.items), 0, strategy="by hand")


def left_by(trace: Trace) -> list[int]:
    return [entry.msg for entry in trace]


def one_by_one(problem: Problem, run: ShorterRun) -> ShorterRun:
    """As packages wrote passes for earlier releases."""
    at = len(run.plan)
    while at > 0:
        at -= 1
        found = problem.test((*run.plan[:at], *run.plan[at + 1 :]))
        if found is not None and found.size < run.size:
            run = found
    return run


def in_lists(problem: Problem, run: ShorterRun) -> Asking:
    """The same as lists of plans."""
    end = len(run.plan)
    while True:
        first = yield Plans((at, (*run.plan[:at], *run.plan[at + 1 :])) for at in range(end)[::-1])
        if first is None:
            return run
        end, run = first


@pytest.mark.parametrize("work", [one_by_one, in_lists])
def test_a_pass_of_either_style(work: Pass) -> None:
    subject, original = six_inputs()
    report = minimize(subject, original, pipeline=Pipeline("mine", rounds={"mine": work}))
    assert left_by(original) == [1, 2, 3, 1, 2, 1]
    assert left_by(report.trace) == [1, 2, 3, 1, 2, 1], "10 needs them all"
    assert (report.replays, len(report.stages)) == (6, 1)


def test_the_first_that_fails_and_fits_is_told_with_its_key() -> None:
    subject, original = six_inputs()
    problem = Problem(subject, original, first_run(subject, original), Budget())
    engine, plan = Engine(problem), problem.best.plan
    made = []

    def plans() -> object:
        for key, last in (("short", 2), ("whole", 6), ("again", 6), ("never", 6)):
            made.append(key)
            yield key, plan[:last]

    first = engine.first(Plans(plans(), fits=lambda asked, run: made[-1] == "again"))  # type: ignore[arg-type]
    assert first is not None
    assert (first.key, len(first.run.plan)) == ("again", 6)
    assert made == ["short", "whole", "again"], "what is not needed is not made"
    assert engine.first(Plans([("short", plan[:2])])) is None


def test_bytes_of_a_protocol_reach_other_processes() -> None:
    message = FramedMessage(b"GET /", lambda data: data.decode())
    assert pickle.loads(pickle.dumps(message)) == message == b"GET /"
