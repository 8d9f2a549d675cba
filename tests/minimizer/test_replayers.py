"""Candidates that other processes replay ahead: the answers, and their number, are those of one process."""

from __future__ import annotations

import pickle
from pathlib import Path
from typing import Any

import psutil
import pytest

from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.minimizer import replayers
from demi.minimizer.clusters.candidate import CandidateRun
from demi.minimizer.driver import minimize
from demi.minimizer.model import ReplayAnswer
from demi.minimizer.replayers import Replayers, ReplayQuestion
from demi.scheduler.execute import Subject
from demi.scheduler.lenient import Lenient
from demi.targets.raft import TARGET as RAFT
from demi.targets.seats import target as seats
from demi.trace.codec import digest, load

TRACES = Path(__file__).parent.parent.parent / "traces" / "raft"


@pytest.fixture
def elsewhere(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Every replay is worth the hand-over; for each question: did another process answer it?"""
    asked: list[bool] = []
    answer = Replayers.answer

    def noted(self: Replayers, strategy: Lenient) -> ReplayAnswer | None:
        found = answer(self, strategy)
        asked.append(found is not None)
        return found

    monkeypatch.setattr(replayers, "SLOW_SECONDS", 0.0)
    monkeypatch.setattr(Replayers, "answer", noted)
    return asked


def outcome(pipeline: str, workers: int) -> tuple[Any, ...]:
    trace = load(TRACES / "raft-56.min.jsonl")
    subject = Subject(RAFT, dict(trace.header.config))
    report = minimize(subject, trace, pipeline=pipeline, workers=workers)
    stages = [(one.name, one.before, one.after, one.replays) for one in report.stages]
    return (
        digest(report.trace),
        report.replays,
        report.reached,
        stages,
        report.accepted,
        report.worker_error,
    )


@pytest.mark.slow
@pytest.mark.parametrize("pipeline", ["default", "deviations"])
def test_the_number_of_processes_changes_nothing(pipeline: str, elsewhere: list[bool]) -> None:
    alone = outcome(pipeline, 1)
    assert not elsewhere
    for workers in (2, 3):
        assert outcome(pipeline, workers) == alone
    assert sum(elsewhere) * 2 > len(elsewhere)


@pytest.mark.slow
def test_what_cannot_be_sent_is_replayed_here(
    elsewhere: list[bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    alone = outcome("default", 1)
    question = ReplayQuestion(Lenient, {"_plan": lambda: None}, masked=False)
    monkeypatch.setattr(replayers, "_question", lambda strategy: question)
    *results, error = outcome("default", 2)
    assert (*results, "") == alone and "lambda" in error
    assert elsewhere and not any(elsewhere)


@pytest.mark.slow
@pytest.mark.needs("cc")
def test_programs_are_minimized_alike_and_none_is_left_running(elsewhere: list[bool]) -> None:
    """Each process of the minimizer runs the programs of the target for itself."""
    before = set(psutil.Process().children(recursive=True))  # such as the starter of commands
    target = seats.target
    config = configure(target, "c")
    subject, profile = Subject(target, config), target.profile(config)
    try:
        trace = record_run(subject, FuzzPlan(profile, profile.strategy, seed=2, steps=200), 0)
        alone, two = (minimize(subject, trace, workers=workers) for workers in (1, 2))
    finally:
        subject.world.close()
    assert digest(alone.trace) == digest(two.trace)
    assert (alone.replays, alone.accepted) == (two.replays, two.accepted)
    assert any(elsewhere)
    assert set(psutil.Process().children(recursive=True)) <= before


def test_a_candidate_that_has_run_here_is_not_handed_out() -> None:
    candidate = CandidateRun([], None)
    assert pickle.dumps(replayers._question(candidate))
    candidate.session = lambda: "cannot be sent"
    assert replayers._question(candidate) is None
