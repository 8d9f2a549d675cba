"""Reordering: fewer context switches, the same events, the same bug."""

from __future__ import annotations

import itertools
from pathlib import Path

import pytest

from demi.minimizer.driver import first_run
from demi.minimizer.engine import Engine
from demi.minimizer.model import Budget, homes_of
from demi.minimizer.passes.reorder import reorder
from demi.minimizer.problem import Problem
from demi.scheduler.execute import Subject
from demi.targets.raft import TARGET as RAFT
from demi.trace.codec import load

TRACES = Path(__file__).parent.parent.parent / "traces" / "raft"


@pytest.mark.parametrize("bug", sorted(RAFT.bugs))
def test_the_same_events_with_fewer_context_switches(bug: str) -> None:
    trace = load(TRACES / f"{bug}.min.jsonl")
    subject = Subject(RAFT, dict(trace.header.config))
    problem = Problem(subject, trace, first_run(subject, trace), Budget())
    before = problem.best
    after = Engine(problem).run(reorder, before)
    assert problem.best is after
    assert after.violation.fingerprint == before.violation.fingerprint
    assert sorted(w.label for w in after.plan) == sorted(w.label for w in before.plan)
    outside = [[w.external.id for w in run.plan if w.external] for run in (before, after)]
    assert outside[0] == outside[1], "the outside acts in its own order"
    switches = [
        sum(1 for a, b in itertools.pairwise(homes_of(subject.world.names, run.plan)) if a != b)
        for run in (before, after)
    ]
    assert switches[1] <= switches[0]
    again = problem.replays
    assert Engine(problem).run(reorder, after) is after
    assert problem.replays == again, "a second time finds nothing and tries nothing new"
