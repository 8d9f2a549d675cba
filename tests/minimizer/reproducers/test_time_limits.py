"""Ctrl-C and the time limit keep the best confirmed run of a cluster, and no run follows them."""

import signal
import time

import pytest

from demi.cli.main import perform
from demi.engine import time_limit
from demi.engine.clusters.point_exploration import PointExploration
from demi.engine.events import MinimizeProgress
from demi.engine.loading.project import Project
from demi.engine.searching.collector import FindingCollector
from demi.engine.searching.minimize import minimize_trace
from demi.history.clusters.operations_result import operations_result_of
from demi.interpose.processes.checkpoints.branching import BranchingWorld
from demi.minimizer import driver
from demi.minimizer.clusters.candidate_runs import CandidateRuns
from demi.minimizer.model import Budget, Spending
from demi.scheduler.execute import Subject
from demi.trace.codec import load
from tests.minimizer.reproducers.journal_cluster import RESTART, WORK, load_result, search

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]
HOUR = 3600


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    folder = tmp_path_factory.mktemp("found")
    return search(folder, "forgets", WORK, RESTART, WORK, RESTART, options="--no-minimize")


@pytest.fixture
def minimize(found, monkeypatch, tmp_path):
    monkeypatch.chdir(found.folder)
    target = Project().load("target.py").target

    def run(seconds=0, listener=lambda _: None):
        with Subject(target, dict(target.defaults)) as subject:
            arguments = load_result(found), tmp_path / "small.jsonl", Budget(seconds=seconds)
            return minimize_trace(subject, *arguments, listener, tests_all_steps=False)

    return run


@pytest.fixture
def forbid_runs(monkeypatch):
    return lambda: monkeypatch.setattr(BranchingWorld, "reset", lambda *_: pytest.fail("a run"))


@pytest.fixture
def end_overtime(forbid_runs, request):
    """Return a function that lets the timer of the running limit fire."""
    # conftest.py swallows SIGINT if the tests were started with `&`.
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, handler))

    def fire(*_, **__):
        forbid_runs()
        (timer,) = (limit.timer for limit in time_limit._limits if limit.timer)
        timer.function()
        time.sleep(HOUR)  # The signal ends this.

    return fire


def after_first_failing_list(monkeypatch, act):
    def try_in_turn(runs, *arguments, usual=CandidateRuns.try_in_turn, **options):
        index = usual(runs, *arguments, **options)
        if runs.accepted:
            act()
        return index

    monkeypatch.setattr(CandidateRuns, "try_in_turn", try_in_turn)


def test_ctrl_c_neither_checks_nor_adopts_a_list(minimize, found, monkeypatch, forbid_runs):
    def interrupt():
        forbid_runs()
        raise KeyboardInterrupt

    after_first_failing_list(monkeypatch, interrupt)
    done = minimize()
    assert done.report.interrupted and len(load(done.path)) == len(load_result(found))


def test_a_short_limit_is_spent_on_reducing_however_long_the_original_takes(
    minimize, found, monkeypatch
):
    monkeypatch.setattr(BranchingWorld, "estimate_cold_seconds", lambda _: 0.8 * HOUR)
    after_first_failing_list(
        monkeypatch, lambda: monkeypatch.setattr(Spending, "elapsed", lambda _: HOUR)
    )
    report = minimize(HOUR).report
    assert report.exhausted and report.verified
    assert not operations_result_of(report.trace).obstacle
    assert report.trace.violation.fingerprint == load_result(found).violation.fingerprint


def test_the_end_of_the_overtime_keeps_the_story(minimize, found, monkeypatch, end_overtime):
    monkeypatch.setattr(driver.StepTester, "test", end_overtime)
    events = []
    done = minimize(HOUR, events.append)
    assert (done.report.exhausted, done.report.interrupted) == (True, False)
    assert len(load(done.path)) < len(load_result(found))
    assert "variations" not in {one.stage for one in events if isinstance(one, MinimizeProgress)}


def test_a_failure_that_the_time_limit_keeps_from_being_recorded_is_no_pass(
    found, monkeypatch, end_overtime, capsys
):
    monkeypatch.chdir(found.folder)
    monkeypatch.setattr(FindingCollector, "_record_schedule", end_overtime)
    words = "fuzz target.py --scenario incident --seed 1 -j 1 --max-time 1h"
    assert perform(words.split()) == 5
    text = " ".join(capsys.readouterr().out.split())
    assert "the time ran out before it was recorded" in text and "--seed 1 -n 1" in text


def test_an_exploration_without_the_time_to_record_its_failure_is_no_pass(
    found, monkeypatch, end_overtime, capsys
):
    monkeypatch.chdir(found.folder)
    monkeypatch.setattr(PointExploration, "record", end_overtime)
    assert perform(["explore", "target.py", "-j", "1", "--max-time", "1h"]) == 5
    assert "stopped before it was recorded" in " ".join(capsys.readouterr().out.split())
