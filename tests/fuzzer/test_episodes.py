"""Clusters are searched in episodes around their busiest node, and the long runs are minimized by role."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from needs import require

import demi
from demi.core.errors import UsageError
from demi.core.exercise import EXCHANGE
from demi.fuzzer.clusters.episode_draws import EpisodeDraws
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import record_run
from demi.scheduler.clusters.roles import find_replicas, rename_nodes
from demi.scheduler.execute import Subject
from demi.scheduler.strategies.base import Draws
from demi.trace.codec import digest

NODES = ("n1", "n2", "n3")


@pytest.fixture(scope="module")
def program(tmp_path_factory) -> Path:
    require("ptrace", "cc")
    path = tmp_path_factory.mktemp("cluster") / "primary"
    subprocess.run(["cc", "-w", Path(__file__).with_name("primary.c"), "-o", path], check=True)
    return path


def cluster(program: Path, fatal: str = "FAILED", **options) -> demi.Target:
    nodes = {
        name: demi.Server(f"{program} {index} {{n1}} {{n2}} {{n3}}", fatal=fatal)
        for index, name in enumerate(NODES)
    }
    target = demi.processes("primary", {**nodes, "client": None}, **options)
    target.fault("pause", *NODES)

    @target.input(*NODES)
    def move():
        return "move"

    @target.input(*NODES, weight=0.3)
    def poke():
        return "poke"

    return target.target


def test_episodes_are_the_default_unless_the_target_limits_its_runs(program):
    assert cluster(program).profile({}).strategy == "episodes"
    assert cluster(program, items=(1, 2)).profile({}).strategy == "deviate"


@pytest.mark.slow
def test_a_run_repeats_and_repairs_every_fault(program):
    target = cluster(program, fatal="", steps=300)
    plan = make_plan(target, {}, (), "", 3, 0, seed=1)
    with Subject(target, {}) as subject:
        traces = [record_run(subject, plan, number) for number in (0, 1, 0)]
    assert digest(traces[0]) == digest(traces[2]) != digest(traces[1])
    labels = [entry.name.label for trace in traces for entry in trace.entries if entry.is_external]
    assert labels.count("pause") == labels.count("resume") > 0


@pytest.mark.slow
def test_a_long_run_is_reduced_to_the_inputs_that_matter(program):
    (found,) = demi.fuzz(cluster(program, steps=900), runs=7, seed=0).violations
    before, after = (
        [entry.name for entry in run.trace.entries if entry.is_external]
        for run in (found.run, found.best)
    )
    assert len(before) > 8
    assert [name.label for name in after] == ["move", "poke", "poke"]
    assert after[0].node != after[1].node == after[2].node


def test_only_nodes_with_the_same_inputs_and_faults_are_exchanged(program):
    assert find_replicas(cluster(program).profile({}), (*NODES, "client")) == (NODES,)


def test_renaming_reaches_arguments_and_keeps_links_in_order():
    names = {"n1": "n3", "n3": "n1"}
    renamed = rename_nodes(demi.input("n1", "transfer", {"to": "n3", "count": 3}), names)
    assert (renamed.nodes, renamed.args) == (("n3",), {"to": "n1", "count": 3})
    assert rename_nodes(demi.cut("n1", "n2"), names).nodes == ("n2", "n3")
    assert rename_nodes(demi.cut("n1", "n2", one_way=True), names).nodes == ("n3", "n2")


def test_a_world_without_a_shared_clock_is_refused():
    with pytest.raises(UsageError, match="native processes"):
        demi.fuzz("w0", strategy="episodes", runs=1)


class Echo(demi.Node):
    def on_message(self, ctx, sender, message):
        ctx.send("b" if message == "ping" else sender, "echo")


def test_a_search_says_when_one_exchange_fills_its_runs():
    target = demi.actors("echo", dict.fromkeys("abc", Echo), items=(1, 1), steps=600)

    @target.input("a")
    def ping():
        return "ping"

    hunt = demi.fuzz(target, runs=2)
    assert hunt.activity.happened[EXCHANGE, "a and b"] == 2


def test_a_framed_episode_holds_one_fault_while_it_repeats_inputs_among_the_servers(program):
    target = cluster(program)
    with Subject(target, {}) as subject:
        draws = EpisodeDraws(subject.world, target.profile({}).choices, Draws(0))
        episodes = [draws.draw_episode("client", False) for _ in range(40)]
    framed = [episode for episode in episodes if episode.frame]
    assert 20 < len(framed) < 40
    assert {node for episode in episodes for node in (episode.focus, episode.partner)} == {*NODES}
    for episode in framed:
        ((pause, resume),) = episode.frame
        assert (pause.label, resume.label) == ("pause", "resume")
        assert episode.repeated_actions[0][0].label in ("move", "poke")
        assert draws.draw_duration(episode, 2.0) < 2.0
