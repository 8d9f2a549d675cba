"""What the candidates of a cluster may cost, and that no saving hides a failure."""

import pytest

from demi.engine.loading.project import Project
from demi.engine.searching.minimize import minimize_trace
from demi.minimizer.clusters import candidate_runs
from demi.minimizer.clusters.candidate_runs import CandidateRuns
from demi.minimizer.clusters.reducer import Reducer
from demi.minimizer.model import Budget
from demi.render.headline import describe_needs
from demi.scheduler.execute import Subject
from tests.minimizer.reproducers.journal_cluster import RESTART, WORK, load_result, search

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    folder = tmp_path_factory.mktemp("found")
    steps = [RESTART, "run.seconds(1)"] * 7
    return search(folder, "lost from the fifth restart on", WORK, *steps, options="--no-minimize")


@pytest.fixture
def minimize(found, monkeypatch):
    monkeypatch.chdir(found.folder)
    target = Project().load("target.py").target

    def run():
        with Subject(target, dict(target.defaults)) as subject:
            arguments = subject, load_result(found), None, Budget()
            return minimize_trace(*arguments, tests_all_steps=False).report.trace

    return run


def test_a_candidate_passes_once_all_data_are_read_and_the_loss_is_still_found(
    minimize, monkeypatch
):
    passing_steps = []
    run = CandidateRuns._run

    def count_steps(trials, steps, strategy):
        run(trials, steps, strategy)
        if strategy.has_recovered:
            passing_steps.append(len(strategy.log))

    monkeypatch.setattr(CandidateRuns, "_run", count_steps)
    needs = describe_needs(minimize())
    early = passing_steps.copy()
    passing_steps.clear()
    monkeypatch.setattr(candidate_runs.CandidateRun, "_is_intact", lambda run: False)
    assert describe_needs(minimize()) == needs and needs.startswith("five crashes")
    assert len(early) == len(passing_steps) and sum(early) < sum(passing_steps)


def test_a_list_is_shrunk_also_if_finding_it_has_taken_all_steps(minimize, monkeypatch):
    find_first = Reducer._find_first

    def find_at_great_cost(reducer, shrinker):
        find_first(reducer, shrinker)
        reducer._candidates.steps += 10**9

    monkeypatch.setattr(Reducer, "_find_first", find_at_great_cost)
    assert describe_needs(minimize()).startswith("five crashes")


def test_a_share_of_the_steps_ends_its_block_and_leaves_the_rest_to_the_enclosing_one(
    minimize, monkeypatch
):
    find_first = Reducer._find_first
    tried = []

    def spend_a_share_first(reducer, shrinker):
        trials = reducer._candidates
        with trials.limiting_steps(0.25):
            trials.steps += 0.3 * candidate_runs.LIMIT_OF_STEPS * trials._settings.steps
            find_first(reducer, shrinker)
            pytest.fail("the block has gone on beyond its share")
        tried.append(len(trials._tested))
        find_first(reducer, shrinker)

    monkeypatch.setattr(Reducer, "_find_first", spend_a_share_first)
    assert describe_needs(minimize()).startswith("five crashes")
    assert tried == [0]
