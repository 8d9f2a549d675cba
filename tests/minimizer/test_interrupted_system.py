"""Ctrl-C just after a run of a smaller system was adopted leaves a result that replays."""

import pytest

import demi
from demi.engine.loading.project import Project
from demi.minimizer.driver import minimize
from demi.minimizer.problem import Problem
from demi.scheduler.execute import Subject


@pytest.mark.slow
def test_the_run_stays_with_its_smaller_system(monkeypatch):
    pytest.importorskip("os_ken")
    settings = {"app": "learning", "variant": "forgetful", "topology": "line:4"}
    adopt = Problem.moved

    def adopt_and_interrupt(problem, run):
        adopt(problem, run)
        raise KeyboardInterrupt

    (found,) = demi.fuzz("sdn", settings=settings, seed=1, minimize=False).violations
    monkeypatch.setattr(Problem, "moved", adopt_and_interrupt)
    target = Project().load("sdn").target
    with Subject(target, dict(found.run.trace.header.config)) as subject:
        report = minimize(subject, found.run.trace)
    assert report.interrupted and report.verified
    assert len(report.trace.header.nodes) < len(found.run.trace.header.nodes)
