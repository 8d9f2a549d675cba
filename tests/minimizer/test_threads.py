"""Threads have other numbers when one of them is left out; candidates find them all the same."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from systems import inject, program, subject_of

from demi.core.events import Wait
from demi.core.invariant import Detail, StateInvariant, View
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld
from demi.minimizer.driver import first_run, minimize
from demi.minimizer.engine import match_by_cause
from demi.minimizer.model import Budget
from demi.minimizer.problem import Problem
from demi.scheduler.execute import Subject
from demi.trace.model import Trace

from .test_minimize import recorded

WORKERS = Path(__file__).with_name("workers.py")


def make() -> ThreadsWorld:
    def put(modules: Any, args: int) -> None:
        modules["workers"].JOBS.put(args)

    def observe(threads: Any, modules: Any) -> tuple[int, int]:
        total = modules["workers"].TOTAL
        return total["sum"], total["done"]

    return ThreadsWorld(
        {"bank": Program(f"{WORKERS}:main")}, observe=observe, inputs={"put": put}, timers="free"
    )


def lost(view: View) -> Detail | None:
    kept, done = view.state(0) or (0, 0)
    return Detail(("bank",), f"{done} added, {kept} kept") if kept != done else None


def a_run() -> tuple[Subject, Trace]:
    """Seven jobs, of which the one with 3 and the one with 6 lose money."""
    subject = subject_of(make, StateInvariant("Kept", "additions are kept", lost))
    others = [inject("bank", "put", n) for n in (1, 2, 4, 5, 7)]
    apart = [item for job in others for item in (job, Wait(steps=4))]
    items = program(*apart, inject("bank", "put", 3), inject("bank", "put", 6))
    traces = (recorded(subject, seed, items) for seed in range(50))
    return subject, next(one for one in traces if one.violation is not None and len(one) > 15)


@pytest.mark.slow
def test_a_job_leaves_though_the_threads_behind_it_are_renumbered() -> None:
    subject, original = a_run()
    problem = Problem(subject, original, first_run(subject, original), Budget())
    whole = problem.best.plan
    jobs = [at for at, want in enumerate(whole) if want.external is not None]
    alone = {at: (*whole[:at], *whole[at + 1 :]) for at in jobs}
    by_name = [at for at in jobs if problem.test(alone[at]) is not None]
    caused = [at for at in jobs if problem.test(match_by_cause(alone[at])) is not None]
    assert by_name == [], "the threads behind it have other names"
    assert caused == jobs[:5]
    subject.world.close()


@pytest.mark.slow
def test_only_the_two_threads_that_matter_are_left() -> None:
    subject, original = a_run()
    small = minimize(subject, original).trace
    assert [e.id for e in small] == [
        "ext:put(bank)#6",
        "ext:put(bank)#7",
        "ext:time_passes(bank)#1",
    ]
    subject.world.close()
