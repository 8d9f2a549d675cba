"""Chains on the Raft store of the benchmark, and on a cluster that has no failover."""

import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from small_cluster import ENVIRONMENT, SmallCluster

from demi.core.clusters.triggers import AtStep, StepKind, Trigger
from demi.core.invariant import Severity
from demi.core.target import configure, configure_recorded
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.faults import kinds
from demi.faults.recognize import is_fault
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import one_run
from demi.history.clusters.steps import InjectionStep, Step, StepList, WaitStep
from demi.minimizer.clusters import reducer
from demi.minimizer.clusters.candidate import CandidateRun, CandidateSettings, injections_of
from demi.minimizer.clusters.candidate_runs import CandidateRuns
from demi.minimizer.driver import minimize
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.scheduler.clusters.instructions import FollowSteps, Proceed, exactly
from demi.scheduler.clusters.roles import describe_cluster
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.replay import replay
from demi.scheduler.strategies.deviate import Deviations
from demi.trace.codec import load

STORES = Path(__file__).parents[2] / "benchmarks/clusters/stores"


def build(folder):
    subprocess.run(["go", "build", "-o", "server"], cwd=folder, check=True)


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    folder = shutil.copytree(STORES / "raft", tmp_path_factory.mktemp("store") / "raft")
    shutil.copytree(STORES / "common", folder, dirs_exist_ok=True)
    build(folder)
    return folder


@pytest.fixture
def store(built, tmp_path, monkeypatch):
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "chain")
    shutil.copytree(built, tmp_path, dirs_exist_ok=True)
    return SmallCluster(tmp_path)


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_the_correct_store_passes_a_chain_whose_elections_are_interrupted(store):
    assert store.fuzz("-n 1", "target.py:checked") == 0
    elections = store.last("summary")["activity"]["elections"]
    assert elections["seen"] >= elections["interrupted"] >= 5


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_chain_finds_a_voter_that_compares_only_lengths(store):
    assert store.fuzz("-n 8 --no-minimize --set mistake=longest_log", "target.py:checked") == 1
    (path,) = store.folder.glob(".demi/**/*.jsonl*")
    cues = [one.external().cue for one in load(path) if one.is_external]
    assert any(cue and isinstance(cue.after, AtStep) and cue.actor for cue in cues)
    assert store.demi("replay 1") == 1


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
@pytest.mark.parametrize(
    ("mistake", "severity"), [("no_noop", Severity.FAILURE), ("no_sync", Severity.POSSIBLE)]
)
def test_only_unsynced_data_brings_an_assumed_power_loss(store, monkeypatch, mistake, severity):
    """The fourth chain is the first with power losses."""
    monkeypatch.setenv("DEMI_TACTICS", "chain")
    path = f"{store.folder / 'target.py'}:checked"
    target = load_target(path, read_configuration(store.folder)).target
    with Subject(target, configure(target, "", {"mistake": mistake})) as subject:
        plan = make_plan(target, subject.config, (), "", 3, 0, seed=3)
        assert one_run(subject, plan, 0).violation.severity is severity


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_chain_finds_a_read_that_joins_the_round_of_an_earlier_one(store):
    source = store.folder / "store.go"
    joins = "if len(n.reads) == 0 { n.round++ }"
    source.write_text(source.read_text().replace("n.round++", joins))
    build(store.folder)
    assert store.fuzz("-n 1 --no-minimize", "target.py:checked") == 1
    assert store.last("violation")["fingerprint"].endswith("stale read")


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_servers_that_back_off_after_each_election_get_their_time(store):
    source, usual = store.folder / "raft.go", "3*n.heartbeat + n.host.Random(3*n.heartbeat)"
    longer = f"({usual}) << least(n.term/2, 4)"
    assert usual in source.read_text()
    source.write_text(source.read_text().replace(usual, longer))
    build(store.folder)
    target = store.folder / "target.py"
    target.write_text(
        target.read_text().replace("settings=settings", "settings=settings, recovery=5")
    )
    assert store.fuzz("-n 1", "target.py:checked") == 0
    activity = store.last("summary")["activity"]
    assert activity["elections"]["seen"] >= 5 and not activity["unjudged"]


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_chains_tell_a_silent_maelstrom_node_from_one_with_a_mistake(store):
    shutil.copy(Path(__file__).with_name("maelstrom_host.go"), store.folder / "main.go")
    build(store.folder)
    # One chain interrupts between two and nine elections.
    assert store.fuzz("-n 2 --command './server none'", "maelstrom") == 0
    assert store.last("summary")["activity"]["elections"]["interrupted"] >= 5
    assert store.fuzz("-n 8 --no-minimize --command './server longest_log'", "maelstrom") == 1


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_chain_is_minimized_to_a_few_moves_and_told_in_roles(store):
    """The operations of some chains cannot be listed. Those of this seed can."""
    options = "--seed 7801 -n 1 -j 1 --no-coverage --set mistake=no_prev_term"
    assert store.demi(f"fuzz target.py:checked {options}") == 1
    chart = chart_of(load(store.folder / store.last("violation")["minimized"]["saved"]))
    assert len(chart.faults) <= 6 and chart.reproducer.follows_steps
    # Without a list of operations, the steps for which the faults have waited are told as well.
    for told in chart, replace(chart, reproducer=None):
        rows = [event.text for event in tell_story(told)]
        cues = (one.external().cue for one in chart.trace if one.is_external)
        for cue in (one for one in cues if one and isinstance(one.after, AtStep)):
            assert any(
                re.search(rf"{cue.actor} (sends|answers|connects|logs)", row) for row in rows
            )
            assert not any(f"{cue.actor} {cue.after.kind}" in row for row in rows)


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_chain_of_which_no_window_fails_is_cut_behind_its_damage(store, monkeypatch):
    options = "--seed 12301 -n 1 -j 1 --no-coverage --no-minimize --set mistake=longest_log"
    assert store.demi(f"fuzz target.py:target {options}") == 1
    trace = load(store.folder / store.last("violation")["saved"])
    monkeypatch.chdir(store.folder)
    target = load_target("target.py:target", read_configuration(store.folder)).target
    monkeypatch.setattr(reducer, "VAIN_CHAIN_STEPS", -1)

    def give_up(trials, windows, is_lenient):
        raise KeyboardInterrupt

    monkeypatch.setattr(CandidateRuns, "try_in_turn", give_up)
    with Subject(target, configure_recorded(target, trace.header.config)) as subject:
        result = minimize(subject, trace, records_others=False).trace
    assert result.violation.fingerprint == trace.violation.fingerprint
    assert 0 < len(chart_of(result).faults) < 0.7 * len(chart_of(trace).faults)


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_move_whose_step_does_not_come_hits_the_present_leader(store, monkeypatch):
    monkeypatch.chdir(store.folder)
    target = load_target("target.py:target", read_configuration(store.folder)).target
    paused = set()
    with Subject(target, configure(target, {})) as subject:
        cluster = describe_cluster(target.profile(subject.config), subject.world.names)
        for recorded in "n1", "n2", "n3":
            # On a healthy cluster, nobody votes.
            wait = WaitStep.for_trigger(Trigger(AtStep(StepKind.VOTES), 1, recorded), 0.0, 1)
            pause = InjectionStep(0.0, 2, "pause", "", kinds.PAUSE.at(recorded, group="pause"))
            steps = StepList(Step(0.0, 0, "", ""), (wait, pause), Step(0.1, 3, "", ""), False)
            run = CandidateRun([Proceed(3.0), FollowSteps(steps)], CandidateSettings(cluster, 5000))
            run.session = subject.session(1)
            execute(subject, run, 1, session=run.session)
            run.finish()
            assert run.steps_taken.missed
            paused.update(one.external.nodes for one in run.taken if is_fault(one.external))
    leaders = [step.node for step in run.log if any("became leader" in line for line in step.log)]
    assert paused == {(subject.world.names[leaders[0]],)}


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_move_that_is_repeated_by_time_keeps_only_a_cue_that_comes_again(store):
    assert store.fuzz("-n 8 --no-minimize --set mistake=longest_log", "target.py:checked") == 1
    trace = load(*store.folder.glob(".demi/**/*.jsonl*"))
    path = f"{store.folder / 'target.py'}:checked"
    target = load_target(path, read_configuration(store.folder)).target

    def repeat(subject, kept):
        """Return the cues of a run, each with the node of the step that it names."""
        cluster = describe_cluster(target.profile(subject.config), subject.world.names)
        run = CandidateRun(exactly(kept), CandidateSettings(cluster, 2 * len(trace)))
        run.session = session = subject.session(trace.header.seed)
        execute(subject, run, trace.header.seed, session=session)
        cues = [one.external.cue for one in run.taken if one.external.cue]
        return [(cue, subject.world.names[run.log[cue.step - 1].node]) for cue in cues]

    with Subject(target, configure_recorded(target, trace.header.config)) as subject:
        finder, choices = Deviations(subject.world), replay(subject, trace).choices
        execute(subject, Scripted(choices), trace.header.seed, observer=finder)
        injections = injections_of(one for _, one in finder.found())
        early = {one.external.group for one in injections[: len(injections) // 2]} - {""}
        later = [one for one in injections if one.external.group not in early]
        whole = repeat(subject, injections)
        departed = repeat(subject, later)
    assert [cue for cue, _ in whole] == [one.external.cue for one in injections if one.external.cue]
    assert len(departed) < sum(one.external.cue is not None for one in later) / 2
    assert all(cue.actor == node for cue, node in [*whole, *departed])


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_cluster_without_a_failover_gets_no_chain(tmp_path):
    cluster = SmallCluster(tmp_path)
    cluster.write_target(faults=["crash", "cut"], endpoints=["n1"])
    assert cluster.fuzz("-n 3") == 0
    activity = cluster.last("summary")["activity"]
    assert "chain" not in cluster.text and "faults during elections" in str(activity["left_out"])
