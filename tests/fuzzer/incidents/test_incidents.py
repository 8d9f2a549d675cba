"""Scenarios that users write, in Python and in TOML, and those that demi exports."""

from collections import Counter
from pathlib import Path

import pytest
from small_cluster import SERVERS, SmallCluster

import demi
from demi.core.events import BURST, FILL, LOAD_INPUTS, QUIET, REQUEST, REST
from demi.core.target import Profile, Scenario
from demi.fuzzer.clusters.scenario_turns import find_turn, first_scenario_seed
from demi.servers.toml_scenarios import read_scenario
from demi.trace.codec import load

on_processes = pytest.mark.needs("ptrace")
INCIDENT = """
@target.scenario
def incident(run):
    first, second = run.followers()
    yield demi.pause(run.leader())
    yield run.seconds(1)
    yield run.repairs()
    yield run.recovery()
    yield demi.crash(first)
    yield run.line("evicted", run.leader())
    yield run.message("copied", second)
    yield demi.crash(second)
    yield run.seconds(5, 8)
"""


@pytest.fixture
def cluster(tmp_path):
    return SmallCluster(tmp_path)


def test_scenarios_get_the_first_runs_and_half_of_all():
    scenarios = Scenario("a", print), Scenario("b", print)
    profile = Profile(choices=(demi.Choice("x", 1, print),), scenarios=scenarios)
    first = first_scenario_seed(profile, 12345)
    turns = [find_turn(profile, seed) for seed in range(first, first + 64)]
    assert [turn.scenario for turn in turns[:2]] == [*scenarios] and not turns[1].is_mutated
    assert Counter(turn.scenario for turn in turns) == {
        None: 32,
        scenarios[0]: 16,
        scenarios[1]: 16,
    }
    others = [turn.number for turn in turns if turn.scenario is None]
    assert others == [*range(others[0], others[0] + 32)], "the other runs skip no script"


@pytest.mark.slow
@on_processes
def test_an_incident_is_found_minimized_exported_and_kept_as_a_test(cluster):
    cluster.write_target("lonely", INCIDENT)
    assert cluster.fuzz() == 1 and "no backup is left" in cluster.text
    assert cluster.demi("minimize 1 -j 1 -o small.jsonl --emit-test check_it.py") == 0
    externals = [one.name for one in load(cluster.folder / "small.jsonl") if one.is_external]
    assert [one.kind for one in externals if one.label != REST] == [demi.Kind.CRASH] * 2
    assert cluster.demi("export 1 --to scenario") == 0
    exported = cluster.last("export")["text"]
    assert 'run.line("a backup is evicted"' in exported and "demi.crash(source1)" in exported
    cluster.write_target("lonely last_leads chatty")
    assert cluster.pytest("check_it.py") == 1 and "still there: " in cluster.text
    cluster.plant("")
    assert cluster.pytest("check_it.py") == 0


@pytest.mark.slow
@on_processes
def test_a_correct_cluster_passes_its_scenario_and_the_mutations_of_it(cluster):
    cluster.write_target("", INCIDENT, faults=["crash", "cut", "slow_disk"])
    assert cluster.fuzz("-n 8 --scenario incident") == 0
    assert (
        cluster.fuzz("--scenario incidnet") == 2 and "incident" in cluster.last("error")["remedy"]
    )


@pytest.mark.slow
@on_processes
def test_a_mutation_finds_what_the_reporter_has_left_out(cluster):
    # The primary sends everything again after its own crash. Any fault of a backup loses values.
    body = """
    @target.scenario
    def mistaken(run):
        for _ in range(3):
            yield demi.crash(run.leader())
            yield run.seconds(12)
            yield run.repairs()
            yield run.recovery()
    """
    cluster.write_target("gives_up", body, read="ops.dump", faults=["crash", "cut"])
    assert cluster.fuzz("-n 40 --no-minimize --scenario mistaken") == 1
    assert cluster.last("violation")["seed"] % 4 == 3


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(
    ("step", "code", "text"),
    [
        ("demi.restart('n1')", 5, "restart(n1) is impossible"),
        ("run.line('never', within=3)", 5, "no line matched 'never' within 3 s"),
        ("demi.crash('n9')", 2, "n9"),
        ("5", 2, "yielded 5"),
        ("run.seconds(9, 1)", 2, "from 9 to 1"),
        ("run.line('(')", 2, "no regular expression"),
        ("1 / 0", 2, "ZeroDivisionError"),
    ],
)
def test_a_wrong_step_is_named_with_its_line(cluster, step, code, text):
    cluster.write_target("", f"@target.scenario\ndef wrong(run):\n    yield {step}\n")
    assert cluster.fuzz() == code
    assert text in cluster.text and "target.py:6" in cluster.text


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(("defects", "code"), [("lonely", 1), ("", 0)])
def test_toml_has_the_same_steps_and_options(cluster, defects, code):
    servers = "".join(f'servers.{name}.command = "{line}"\n' for name, line in SERVERS.items())
    (cluster.folder / "target.toml").write_text(
        f"""{servers}faults = []
        [workload]
        add = "operations.py:add"
        read = "operations.py:read"
        state = "operations.py:dump"
        background.lease = "operations.py:lease"
        admin.compact = "operations.py:compact"
        period = 2
        [scenarios]
        incident = [
            {{action = "compact"}}, {{cut = ["leader", "follower"], one_way = true}},
            {{line = "evicted", node = "leader"}}, {{crash = "follower"}}, {{seconds = [5, 8]}},
            {{restart = "follower"}}, {{heal = "leader"}}, {{recovery = true}},
        ]"""
    )
    cluster.plant(defects)
    assert cluster.fuzz(target="target.toml") == code
    assert ("no backup is left" in cluster.text) == bool(defects)


@pytest.mark.slow
@on_processes
def test_a_toml_scenario_waits_for_a_step_and_aims_at_its_roles(cluster):
    servers = "".join(f'servers.{name}.command = "{line}"\n' for name, line in SERVERS.items())
    (cluster.folder / "target.toml").write_text(
        f"""{servers}faults = []
        [workload]
        add = "operations.py:add"
        read = "operations.py:read"
        period = 2
        [scenarios]
        incident = [
            {{step = "acknowledges", nth = 2, within = 20}}, {{crash = ["actor", "source"]}},
            {{restart = "actor"}}, {{restart = "source"}},
        ]"""
    )
    cluster.plant("volatile")
    assert cluster.fuzz(target="target.toml") == 1
    trace = load(cluster.folder / cluster.last("violation")["saved"])
    crashes = [one.external() for one in trace if one.name.kind == demi.Kind.CRASH]
    cue = crashes[0].cue
    assert (cue.after.kind, cue.after.nth, cue.source) == ("acknowledges", 2, "n1")
    assert [one.nodes for one in crashes] == [(cue.actor,), (cue.source,)]
    assert cluster.demi("export 1 --to native -o native") == 0
    (sentence,) = cluster.last("export")["missed_moments"]
    assert "cannot wait for the step in which a server acknowledges" in sentence


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(("defects", "code"), [("lonely", 1), ("", 0)])
def test_a_scenario_that_an_earlier_release_has_exported_runs_unchanged(cluster, defects, code):
    exported = Path(__file__).with_name("exported_by_0.8.0.txt").read_text()
    cluster.write_target(defects, f"{exported}\ntarget.scenario(scenario)\n")
    assert cluster.fuzz("--scenario scenario -n 1 --no-minimize --no-coverage") == code


@pytest.mark.parametrize(
    "step", [{"step": "votes", "on": "n1"}, {"crush": "n1"}, {"crash": "n1", "seconds": 3}, {}]
)
def test_a_toml_step_of_the_wrong_shape_is_named(step):
    with pytest.raises(demi.TargetError) as raised:
        read_scenario([{"seconds": 1}, step], "a.toml:7")
    assert raised.value.where == "a.toml:7, step 2"


def test_a_scenario_must_be_a_generator():
    with pytest.raises(demi.TargetError, match="has no yield"):
        demi.processes("one", {"a": "true"}).scenario(lambda run: [], name="incident")


LOADS = """
@target.scenario
def loads(run):
    yield run.pause_clients(1)
    yield run.write_many(5, on="n1")
    yield run.seconds(2)
    yield run.request("write", on="n2")
    yield run.burst()
    yield run.seconds(2)
    yield demi.crash("n2")
    yield run.line("evicted", "n1")
    yield demi.crash("n3")
    yield run.seconds(8)
"""


@pytest.mark.slow
@on_processes
def test_a_scenario_gives_the_clients_each_kind_of_load(cluster):
    cluster.write_target("lonely", LOADS)
    assert cluster.fuzz("--scenario loads -n 1 --no-minimize") == 1
    trace = load(cluster.folder / cluster.last("violation")["saved"])
    labels = [entry.name.label for entry in trace if entry.is_external]
    assert [label for label in labels if label in (FILL, *LOAD_INPUTS)] == [
        QUIET,
        FILL,
        REQUEST,
        BURST,
    ]
