"""The story is printed before the search for its lead, and what ends that search costs it nothing."""

import json

import pytest
from small_cluster import ENVIRONMENT
from starter import run_demi

from demi.cli.main import perform
from demi.console.messages import describe_reduction, first_story_message
from demi.engine.events import FirstStory, MinimizeProgress, StoryConfirmed
from demi.engine.loading.project import Project
from demi.engine.searching.minimize import minimize_trace
from demi.interpose.processes.checkpoints.branching import BranchingWorld
from demi.minimizer.model import Budget
from demi.render.headline import describe_needs
from demi.scheduler.execute import Subject
from demi.trace.codec import load
from demi.trace.model import VARIATIONS
from tests.minimizer.reproducers.journal_cluster import PAUSE, RESTART, WORK, load_result, search

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    folder = tmp_path_factory.mktemp("found")
    return search(folder, "forgets", WORK, RESTART, WORK, RESTART, options="--no-minimize")


@pytest.fixture
def minimize(found, monkeypatch, tmp_path):
    monkeypatch.chdir(found.folder)
    target = Project().load("target.py").target

    def run(listener, replays=0, workers=1):
        with Subject(target, dict(target.defaults)) as subject:
            arguments = load_result(found), tmp_path / "small.jsonl", Budget(replays), listener
            return minimize_trace(subject, *arguments, workers=workers, tests_all_steps=False)

    return run


def list_ids(trace):
    return [entry.id for entry in trace]


def test_the_story_precedes_the_lead_and_the_variations_on_any_number_of_cores(minimize):
    events = []
    result = minimize(events.append).report
    (story,) = (one for one in events if isinstance(one, StoryConfirmed))
    later = events[events.index(story) + 1 :]
    assert {one.stage for one in later} == {"steps", "verify", "variations"}
    assert list_ids(story.trace) == list_ids(result.trace)
    parallel = minimize(lambda _: None, workers=2).report
    assert parallel.trace.footer.extra[VARIATIONS] == result.trace.footer.extra[VARIATIONS]


@pytest.mark.parametrize("stages", [("steps",), ("verify",), ("variations",)], ids="+".join)
def test_an_interruption_keeps_the_story(minimize, stages):
    stories, left = [], [*stages]

    def interrupt(event):
        if isinstance(event, StoryConfirmed):
            stories.append(event.trace)
        elif stories and isinstance(event, MinimizeProgress) and left[:1] == [event.stage]:
            del left[0]
            raise KeyboardInterrupt

    done = minimize(interrupt)
    assert done.report.interrupted and done.report.is_reduced and not left
    assert list_ids(load(done.path)) == list_ids(stories[0])
    assert describe_needs(done.report.trace).startswith("one crash; no operation besides ")
    assert bool(done.report.verified) == ("steps" not in stages)


def test_a_spent_budget_gives_the_best_result_and_does_not_call_it_minimal(minimize, found):
    report = minimize(lambda _: None, replays=1).report
    assert report.exhausted and report.trace.violation
    assert describe_needs(report.trace).startswith("at most")
    assert "the smallest so far" in describe_reduction(len(load_result(found)), report)


def test_the_report_has_each_row_once(found):
    words = ["fuzz", "target.py", "--scenario", "incident", "-n", "1", "--seed", "1", "-j", "1"]
    rows = run_demi(words, found.folder, ENVIRONMENT).stdout.splitlines()
    report = rows[[row.startswith("VIOLATED") for row in rows].index(True) :]
    for text in "VIOLATED", "n1 crashes", "needs ", "demi view":
        assert sum(text in row for row in report) == 1
    assert len(report) < 24


def test_a_regression_test_takes_the_stored_finding_without_any_run(found, monkeypatch, capsys):
    monkeypatch.chdir(found.folder)
    assert run_demi(["minimize", "1", "-j", "1"], found.folder, ENVIRONMENT).returncode == 0
    monkeypatch.setattr(BranchingWorld, "reset", lambda *_: pytest.fail("a run has begun"))
    assert perform(["--json", "minimize", "1", "--emit-test", "check_it.py"]) == 0
    *_, summary = map(json.loads, capsys.readouterr().out.splitlines())
    assert summary["replays"] == 0 and summary["before"] == summary["after"]
    source = (found.folder / "check_it.py").read_text()
    assert '"step_list"' in source and "minimal" not in source.partition("TRACE = [")[0]


def test_the_first_short_list_is_told_and_ctrl_c_keeps_it(tmp_path, monkeypatch):
    steps = [*PAUSE[::2]] * 4 + [RESTART, "run.seconds(1)"] * 5
    cluster = search(tmp_path, "lost from the fifth restart on", *steps, options="--no-minimize")
    monkeypatch.chdir(tmp_path)
    target = Project().load("target.py").target
    first = []

    def interrupt(event):
        assert not isinstance(event, StoryConfirmed)
        if isinstance(event, FirstStory):
            first.append(load(event.path))
            assert first_story_message(event.trace, event.path).lines[0].head == "so far"
            raise KeyboardInterrupt

    with Subject(target, dict(target.defaults)) as subject:
        done = minimize_trace(
            subject, load_result(cluster), tmp_path / "small.jsonl", Budget(), interrupt
        )
    assert list_ids(load(done.path)) == list_ids(first[0])
    assert describe_needs(first[0]).startswith(("at most five crashes", "at most six crashes"))
    assert cluster.demi("replay small.jsonl --target target.py") == 1
