"""`demi explore --scenario` on small servers, and what can be done with its findings."""

import json
import shutil
from types import SimpleNamespace

import pytest

import demi
from demi.console.explore import ExplorationProgress
from demi.console.outcomes import outcomes_message
from demi.core.errors import UsageError
from demi.dpor.bounds import Bounds
from demi.dpor.tally import SearchEnd, SearchProgress
from demi.engine.clusters.outcome_exploration import OutcomeExploration, choose_method
from demi.engine.explore import Procedure, describe_example_scenario
from demi.engine.loading.project import Project
from demi.engine.saved_searches import is_outdated
from demi.operation_orders.search import Method
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.scheduler.execute import Subject
from demi.trace.codec import load
from tests.operation_orders.copies import make_cluster

STALE = "Linearizability/register"


def runs_servers(test):
    return pytest.mark.slow(pytest.mark.needs("ptrace")(test))


def list_outcomes(cluster):
    outcomes = cluster.last("outcomes")["outcomes"]
    return [(one["results"][1]["text"], one["fingerprint"], one["delays"]) for one in outcomes]


@pytest.fixture
def open_target(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def open_with(defect, name="target.py:target"):
        make_cluster(tmp_path, defect)
        target = Project().load(name).target
        return Subject(target, dict(target.defaults))

    return open_with


def explore(subject, pattern, *method, on_tick=None, **options):
    procedure = Procedure(keep=0, **options)
    with OutcomeExploration(subject, pattern, 0, procedure, Method(*method)) as exploration:
        if on_tick:
            exploration.on_tick = lambda: on_tick(exploration)
        assert [*exploration.explore()]
    return exploration


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    cluster = make_cluster(tmp_path_factory.mktemp("found"))
    assert cluster.demi("explore target.toml --scenario pair --each -j 1") == 1
    return cluster, cluster.last("outcomes"), cluster.last("summary"), list_outcomes(cluster)


@runs_servers
def test_all_outcomes_are_listed_with_a_trace_of_each(found):
    cluster, listed, summary, outcomes = found
    assert outcomes == [("600001", None, 0), ("", None, 1), ("", STALE, 1)]
    assert not any(one["cites_steady_clients"] for one in listed["outcomes"])
    assert listed["complete"] and summary["complete"] and summary["notes"] and not summary["rest"]
    traces = [load(cluster.folder / one["saved"]) for one in listed["outcomes"]]
    assert [trace.violation is not None for trace in traces] == [False, False, True]
    rows = [one.text for one in tell_story(chart_of(traces[2]))]
    assert sum("late from primary to a: copy x" in row for row in rows) == 1
    assert cluster.demi(f"view {listed['outcomes'][1]['saved']}") == 0


@runs_servers
def test_a_failing_outcome_replays_and_is_gone_only_with_its_defect(found, tmp_path):
    shutil.copytree(found[0].folder, tmp_path, dirs_exist_ok=True)
    cluster = make_cluster(tmp_path)
    assert cluster.demi("replay 1") == 1
    # This edit changes the recorded events, and fixes nothing.
    make_cluster(tmp_path, "reads locally, batches")
    assert cluster.demi("again 1 -j 1") == 1
    assert "an order of the scenario pair" in cluster.text
    make_cluster(tmp_path, "none")
    assert cluster.demi("again 1 -j 1") == 0
    assert "of the scenario pair, which cover all" in cluster.text


@runs_servers
def test_dpor_on_three_servers_has_the_histories_of_all_orders_with_any_workers(open_target):
    with open_target("reads locally", "target.py:three") as subject:
        reduced = explore(subject, "triple", "source", workers=2).current
        whole = explore(subject, "triple", "naive").current
    assert reduced.is_complete and whole.is_complete
    assert reduced.search.histories == whole.search.histories
    assert reduced.search.outcomes.keys() == whole.search.outcomes.keys()
    assert reduced.search.orders < whole.search.orders


@runs_servers
def test_a_write_that_one_order_loses_is_found_without_a_final_read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    make_cluster(tmp_path, "reads locally, drops late copies")
    result = demi.explore("target.py:values", scenario="adds", max_violations=0)
    passing, failing = result.outcomes
    assert passing.statuses == failing.statuses == ("ok", "ok")
    assert passing.run.violation is None and failing.run.violation.invariant == "nothing_lost"
    assert (result.complete, result.exit_code, len(result.violations)) == (True, 1, 1)


@runs_servers
@pytest.mark.parametrize(
    ("defect", "first_reads"), [("reads locally", {"", "600001"}), ("none", {"600001"})]
)
def test_the_backlog_of_a_resumed_server_is_explored(open_target, defect, first_reads):
    with open_target(defect) as subject:
        explored = explore(subject, "paused").current
    endings = [one.ending for one in explored.search.list_outcomes()]
    assert explored.is_complete and not explored.find_gap()
    assert {one.results[0].text for one in endings} == first_reads
    assert all(one.results[1].text == "600001" for one in endings)
    assert any(one.fingerprint for one in endings) == (defect != "none")


@runs_servers
def test_a_blocked_operation_is_an_outcome_a_broken_one_no_pass_and_a_lone_one_an_error(
    open_target,
):
    with (
        open_target("none") as subject,
        OutcomeExploration(subject, "odd_*", 0, Procedure(), Method()) as exploration,
    ):
        scenarios = exploration.explore()
        blocked, broken = next(scenarios), next(scenarios)
        with pytest.raises(UsageError, match="no concurrent operations") as raised:
            next(scenarios)
    assert blocked.is_complete and not blocked.find_gap()
    assert "A: ok | B: no response" in [line.text for line in outcomes_message(blocked, {}).lines]
    assert "read(broken) succeeded in no order" in broken.find_gap()
    assert raised.value.remedy.count("wait=False") == 2


@runs_servers
def test_ctrl_c_keeps_the_outcomes_and_the_exploration_can_be_resumed(open_target, tmp_path):
    def interrupt(exploration):
        if exploration.count_orders() == 2:
            raise KeyboardInterrupt

    with open_target("reads locally") as subject:
        first = explore(subject, "pair", on_tick=interrupt)
        first.save(tmp_path / "rest.json")
        saved = json.loads((tmp_path / "rest.json").read_text())
        second = explore(subject, "pair", checkpoint=saved)
        assert not is_outdated(saved, subject)
        for older in {"version": 1}, {"rules": {"machine": 9}}, {"rules": {"workload_version": 6}}:
            assert is_outdated(saved | older, subject)
        with pytest.raises(UsageError, match="version 9 of format"):
            is_outdated(saved | {"version": 9}, subject)
        for damaged in {"seed": 1}, {"groups": 3}:
            with pytest.raises(UsageError):
                explore(subject, "pair", checkpoint=saved | damaged)
    assert (first.end, first.is_complete) == (SearchEnd.INTERRUPTED, False)
    assert len(outcomes_message(first.current, {}).data["outcomes"]) == 2
    assert (second.is_complete, second.count_orders(), second.runs) == (True, 3, 1)


@runs_servers
def test_fuzzing_a_scenario_reorders_its_concurrent_operations(tmp_path):
    cluster = make_cluster(tmp_path)
    options = "--scenario pair --no-minimize --no-coverage"
    assert cluster.fuzz(f"{options} -n 1", "target.py:target") == 0
    assert cluster.fuzz(f"{options} -n 16", "target.py:target") == 1


@pytest.mark.needs("ptrace")
def test_the_example_is_a_scenario_in_the_operations_of_the_target(open_target):
    with open_target("none") as subject:
        source = describe_example_scenario(subject).partition("\n")[2]
        with pytest.raises(UsageError, match="no scenario"):
            OutcomeExploration(subject, "pear", 0, Procedure(), Method())
    compile(source, "example", "exec")
    assert 'run.operation("write", "x", run.new_value(), wait=False)' in source
    assert 'run.operation("read", "x", on=run.followers()[0], wait=False)' in source


@pytest.mark.parametrize(
    ("algorithm", "bounds"),
    [("optimal", {}), ("delays", {}), ("source", {"delays": 1}), ("auto", {"steps": 9})],
)
def test_an_algorithm_or_bound_that_does_not_apply_is_refused(algorithm, bounds):
    with pytest.raises(UsageError):
        choose_method(algorithm, Bounds(**bounds))


@pytest.mark.needs("ptrace")
def test_an_exploration_from_the_boot_shows_the_scenario_once_a_few_runs_were_cut(open_target):
    remarks = []
    line = SimpleNamespace(remark=remarks.append, elapsed=1.0, publish=id, update=id)
    with open_target("none") as subject:
        progress = ExplorationProgress(subject, Bounds(), 0.0, line)
        counts = []
        for cut in range(1, 5):
            progress(SearchProgress(0, 0, 2000 * cut, 1.0, 0.0, 0, cut=cut))
            counts.append(sum("wait=False" in one.text for one in remarks))
    assert counts == [0, 0, 2, 2]
