"""What saves time changes no verdict: short waits, shared starts and the time limit."""

from dataclasses import replace
from math import inf

import pytest

from demi.core.branching import AFTER_BOOT, SharedStart
from demi.core.exercise import NOTICED
from demi.engine.clusters.calibration import calibrate
from demi.engine.clusters.cluster_recheck import recheck_cluster
from demi.engine.loading.project import Project
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.faults import kinds
from demi.fuzzer import warm_up
from demi.fuzzer.clusters import recheck_runs
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.minimizer.clusters.candidate import CandidateRun, CandidateSettings
from demi.scheduler.clusters.instructions import Inject, Proceed, Recover
from demi.scheduler.clusters.roles import describe_cluster
from demi.scheduler.execute import Subject, execute
from demi.trace.model import VARIATIONS, with_footer_key
from tests.minimizer.reproducers.journal_cluster import RESTART, WORK, load_result, search

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    steps = WORK, RESTART, WORK, RESTART
    folder = tmp_path_factory.mktemp("found")
    return search(folder, "journals only at first", *steps, recovery=None, options="--no-minimize")


@pytest.fixture
def subject(found, monkeypatch):
    monkeypatch.chdir(found.folder)
    target = Project().load("target.py").target
    with Subject(target, dict(target.defaults)) as subject:
        yield subject


def work(run):
    yield run.seconds(4)


@pytest.mark.parametrize(("defect", "code"), [("expires in a long pause", 1), ("loads slowly", 0)])
def test_the_plain_search_has_long_faults_and_full_waits(tmp_path, defect, code):
    cluster = search(tmp_path, "none", WORK, RESTART, recovery=None, code=0)
    target = tmp_path / "target.py"
    target.write_text(target.read_text().partition("@target.scenario")[0])
    (tmp_path / "defect").write_text(defect)
    assert cluster.fuzz(f"-n {64 if code else 8} --no-coverage") == code


@pytest.mark.parametrize("waits_in_full", [False, True])
def test_a_variation_ends_with_the_known_loss(subject, found, waits_in_full):
    trace = calibrate(subject, load_result(found), lambda: True, waits_in_full=waits_in_full)
    assert [*trace.footer.extra[VARIATIONS]["failed"]] == [1, 8], "one in each of two starts"
    assert (subject.world.now > 50) == waits_in_full


@pytest.mark.parametrize("seconds", [3.0, inf])
def test_a_candidate_gives_up_an_unknown_hang_only_if_it_may(subject, seconds):
    restart = Proceed(4), Inject(kinds.CRASH.at("n1")), Inject(kinds.RESTART.at("n1"))
    cluster = describe_cluster(subject.target.profile(subject.config), subject.world.names)
    settings = CandidateSettings(cluster, 5000, hang_seconds=1.0, any_hang_seconds=seconds)
    run = CandidateRun([*restart, *restart, Recover(3)], settings)
    run.session = subject.session(1)
    violation = execute(subject, run, 1, session=run.session).violation
    assert (violation is None) == (run.hang is not None) == (seconds < inf)
    assert (subject.world.now < 20) == (seconds < inf)


def test_variations_that_failed_under_older_rules_do_not_shorten_the_search(subject, found):
    trace = with_footer_key(load_result(found), VARIATIONS, {"runs": 2, "failed": [1, 2]})
    assert recheck_cluster(subject, trace, RecheckRequest()).planned < 60
    config = {**trace.header.config, "workload_version": 6}
    older = replace(trace, header=replace(trace.header, config=config))
    result = recheck_cluster(subject, older, RecheckRequest())
    assert result.is_still and result.planned > 180


def test_the_control_ends_with_its_loss(subject):
    scenario = recheck_runs.Scenario("work", work)
    record = recheck_runs.run_scenario(subject, scenario, 1).record
    assert weigh_chosen_runs(subject, 1, [record]).control == NOTICED
    assert subject.world.now < 20


@pytest.mark.parametrize("inputs", [AFTER_BOOT, 0])
def test_the_runs_of_a_scenario_share_a_slow_start_and_still_differ(subject, monkeypatch, inputs):
    monkeypatch.setattr(recheck_runs, "start_of", lambda _: warm_up.Start(SharedStart(0, inputs)))
    scenario = recheck_runs.Scenario("work", work)
    records = [recheck_runs.run_scenario(subject, scenario, seed).record for seed in range(4, 12)]
    assert subject.world.cold_starts == 2
    assert len({digest for record in records for digest in record.passed}) > 4
