"""What operators do to a cluster. Each planted defect needs one feature, and has a twin that passes."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from marks import short_and_long
from needs import require

import demi
from demi.core.exercise import ACTION, FAULT
from demi.fuzzer.clusters.episodes import MAX_COMMANDS
from demi.fuzzer.clusters.plain_scripts import (
    FullRestart,
    RollingRestart,
    ScriptedFault,
    StaleMajority,
)
from demi.fuzzer.clusters.script_run import ScriptRun
from demi.fuzzer.clusters.strategy import ClusterStrategy, follow_prefix
from demi.render.timeline import story_of
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.long_faults import find_long_faults

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

COMPACT = {"compact": "gossip.py:compact"}
CHANGES = {
    "admit": demi.Action("gossip.py:admit", adds="spare"),
    "expel": demi.Action("gossip.py:expel", removes="n2"),
}


def crash_while_compacting(run):
    """The window is short, so a search without this leaves it to the fault points, which come late."""
    yield run.seconds(3)
    yield run.action("compact", "n1")
    yield run.seconds(0.5, 1)
    yield [demi.crash("n1"), demi.restart("n1")]


DEFECTS = {
    # the defect: its servers, the options that find it, those that do not, and the violation
    "compacts in place": (
        "n1",
        {"admin": COMPACT, "scenario": crash_while_compacting},
        {"faults": ["crash"]},
        "nothing_lost/",
    ),
    "sends no history": (
        "n1 spare",
        {"admin": {"admit": CHANGES["admit"]}, "spares": ["spare"]},
        {"faults": ["crash"]},
        "nothing_lost/missing on a server",
    ),
    "saves only news": ("n1", {"faults": ["terminate"]}, {"faults": ["crash"]}, "nothing_lost/"),
    "needs all": ("n1 n2", {"failover": 4}, {"faults": ["pause"]}, "failover"),
    "forgets removals": (
        "n1",
        {"remove": "gossip.py:remove"},
        {"faults": ["crash"]},
        "nothing_lost/removed, then read",
    ),
}


def store(servers, defect="", scenario=None, **options):
    names = servers.split()
    commands = {
        name: ["python3", "-S", "gossip.py", defect, *(f"{{{n}}}" for n in names if n != name)]
        for name in names
    }
    target = demi.replicated(
        "gossip", commands, add="gossip.py:add", read="gossip.py:read", recovery=10, **options
    )
    if scenario:
        target.scenario(scenario)
    return target


def run_script(builder, *parts):
    """Return the trace of a run that follows a plain script."""
    target = builder.target

    def follow(run):
        yield from run.recover()
        faults = find_long_faults(run.profile.choices, run.world.names, 1)
        yield from ScriptRun(run, parts, faults).follow() if parts else run.work(20)
        yield from run.recover()

    with Subject(target, dict(target.defaults)) as subject:
        session, recording = subject.session(1), Recording(subject)
        profile = target.profile(subject.config)
        opening = follow_prefix(target, profile, 0)
        strategy = ClusterStrategy(session, target, profile, opening, follow)
        outcome = execute(subject, strategy, 1, steps=9000, session=session, observer=recording)
        return recording.trace(outcome, 1, "episodes")


def lines_of(trace):
    return [line for entry in trace for line in entry.log]


def faults_of(trace):
    events = (entry.external() for entry in trace if entry.is_external)
    words = (event.label.removeprefix("fault.") or event.kind.name.lower() for event in events)
    return [word for word in words if word != "demi_rest"]


@pytest.mark.parametrize("defect", DEFECTS)
def test_a_defect_is_found(defect):
    servers, feature, usual, fingerprint = DEFECTS[defect]
    target = store(servers, defect, **usual | feature)
    (found,) = demi.fuzz(target, seed=1, runs=24, minimize=False).violations
    assert found.violation.fingerprint.startswith(fingerprint)
    assert found.violation.severity is demi.Severity.FAILURE


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.parametrize("runs", short_and_long(2, 4))
def test_it_is_not_found_without_its_feature(runs, defect):
    servers, _, usual, _ = DEFECTS[defect]
    target = store(servers.replace("spare", "n2"), defect, **usual)
    assert not demi.fuzz(target, seed=2, runs=runs, minimize=False).violations


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.parametrize("runs", short_and_long(3, 8))
def test_its_corrected_twin_passes(runs, defect):
    servers, feature, usual, _ = DEFECTS[defect]
    runs += 2 if "admin" in feature else 0  # Its first attempts may all meet a fault,
    runs += 2 if "scenario" in feature else 0  # and those of the scenario always do.
    hunt = demi.fuzz(store(servers, **usual | feature), seed=1, runs=runs, minimize=False)
    assert not [found.violation for found in hunt.violations]
    assert hunt.activity.inconclusive is None
    faults = hunt.activity.count_effects(FAULT).keys() - {"disk_point"}  # This is a relay's crash.
    assert sorted(faults) == (usual | feature)["faults"]
    assert hunt.activity.count_effects(ACTION).keys() >= feature.get("admin", {}).keys()


@pytest.mark.parametrize(
    ("defect", "needed"),
    [
        ("compacts in place", ["admin", "crash", "restart"]),
        ("saves only news", ["terminate", "restart"] * 2),
        ("needs all", ["pause"]),
    ],
)
def test_a_finding_is_minimized_to_what_it_needs(defect, needed):
    servers, feature, usual, _ = DEFECTS[defect]
    (found,) = demi.fuzz(store(servers, defect, **usual | feature), seed=1, runs=24).violations
    assert faults_of(found.best.trace) == needed
    assert demi.replay(found.best).divergence == ""


@pytest.mark.parametrize("defect", ["copies only at first", ""])
def test_a_server_must_refill_an_empty_disk_and_only_one_gets_one(defect):
    # While n1 is cut off from the client it acknowledges nothing, so n2 has all that it had.
    prefix = [demi.Wait(seconds=6), demi.cut("n1", "client"), demi.Wait(seconds=3)]
    for name in "n1", "n2":
        prefix += [
            demi.empty_disk(name),
            demi.Wait(steps=1),
            demi.restart(name),
            demi.Wait(steps=1),
        ]
    prefix.append(demi.heal("n1", "client"))
    trace = run_script(store("n1 n2", defect, faults=[], prefix=prefix))
    assert lines_of(trace).count("its disk is replaced by an empty one") == 1
    assert (trace.violation and trace.violation.fingerprint) == (
        "nothing_lost/missing on a server/hang" if defect else None
    )


def test_a_removed_server_may_exit_and_a_spare_may_until_it_has_served():
    prefix = [demi.cut("n1", "client"), demi.Wait(steps=1), demi.admin("n1", "admit")]
    prefix += [demi.Wait(seconds=5), demi.cut("n2", "client"), demi.heal("n1", "client")]
    prefix += [demi.Wait(seconds=2), demi.heal("n2", "client"), demi.admin("n2", "expel")]
    target = store("n1 n2 spare", faults=[], admin=CHANGES, spares=["spare"], prefix=prefix)
    trace = run_script(target)
    lines = lines_of(trace)
    assert trace.violation is None
    assert {"the program of spare ended: exit 1", "the program of n2 ended: exit 1"} <= {*lines}
    assert {'n2! admit("again") ok', "n1! expel() ok", "spare is a member"} <= {*lines}
    assert "n2 read() begins" not in lines[lines.index("n2 is a spare") :]


@pytest.mark.parametrize(
    ("defect", "complaint"),
    [
        ("", None),
        ("never leaves", "n3 is being removed without success"),
        ("has no successor", "does not serve"),
    ],
)
def test_a_leader_is_asked_to_remove_itself_once_the_others_have_declined(defect, complaint):
    target = demi.replicated(
        "handover",
        dict.fromkeys(("n1", "n2", "n3"), ("python3", "-S", "handover.py", defect, "{n1}")),
        add="handover.py:add",
        read="handover.py:read",
        admin={"leave": demi.Action("handover.py:leave", removes="n3")},
        faults=[],
        recovery=10,
        prefix=[demi.Wait(seconds=10), demi.admin("n1", "leave")],
    )
    trace = run_script(target)
    attempts = [line[:2] for line in lines_of(trace) if "! leave(" in line and "begins" in line]
    assert attempts[:3] == ["n1", "n2", "n3"]
    if complaint:
        assert complaint in trace.violation.detail.text
    else:
        assert trace.violation is None and "n3 is a spare" in lines_of(trace)


def test_an_action_that_hangs_ends_with_its_timeout_and_leaves_the_search_inconclusive(monkeypatch):
    monkeypatch.setenv("DEMI_TACTICS", "actions")
    admin = {"hang": demi.Action("gossip.py:hang", timeout=15), "sleep": "sleep 1000", **COMPACT}
    hunt = demi.fuzz(store("n1", faults=[], admin=admin), seed=0, runs=1, minimize=False)
    assert not hunt.violations and hunt.activity.count_effects(ACTION) == {"compact": 1}
    assert hunt.activity.inconclusive.why.endswith("1 attempt: no response within 15 s")


def test_an_action_that_waits_for_its_turn_still_has_its_own_timeout():
    admin = {"hang": demi.Action("gossip.py:hang", timeout=15)}
    twice = [demi.Wait(seconds=5), *[demi.admin("n1", "hang")] * 2, demi.Wait(seconds=40)]
    trace = run_script(store("n1", faults=[], admin=admin, prefix=twice))
    assert trace.violation is None
    assert sum("hang() unknown: no response within 15 s" in line for line in lines_of(trace)) == 2


def test_a_rolling_restart_waits_for_each_shutdown():
    target = store("n1 n2 n3", faults=["terminate"])
    trace = run_script(target, RollingRestart("terminate"))
    assert trace.violation is None and faults_of(trace) == ["terminate", "restart"] * 3
    assert sum(line.endswith("ended: exit 3") for line in lines_of(trace)) == 3
    story = story_of(trace)
    restarts = [at for at, entry in enumerate(trace) if entry.id.startswith("ext:restart")]
    assert sorted(name for at in restarts for name in story.state_after(at).down) == [
        *("n1", "n2", "n3")
    ]


@pytest.mark.parametrize("kind", ["terminate", "crash_all"])
def test_after_a_full_restart_a_majority_works_before_the_last_returns(kind):
    trace = run_script(store("n1 n2 n3", faults=[kind]), FullRestart(kind))
    assert faults_of(trace) == [kind.removesuffix("_all")] * 3 + ["restart"] * 3
    *_, second, last = [at for at, entry in enumerate(trace) if entry.is_external]
    served = {
        line[:2] for line in lines_of(trace.entries[second + 20 : last]) if line.endswith(") ok")
    }
    assert len(served) == 2 and trace.violation is None


@pytest.mark.parametrize(
    ("defect", "script", "is_found"),
    [
        ("never syncs", [StaleMajority("crash", "power_loss")], True),
        (
            "never syncs",
            [
                ScriptedFault(0, True),
                ScriptedFault(1, False),
                ScriptedFault(1, True),
                ScriptedFault(0, False),
            ],
            False,
        ),
        ("", [StaleMajority("crash", "power_loss")], False),
    ],
)
def test_only_a_stale_majority_shows_that_a_quorum_never_syncs(defect, script, is_found):
    servers = dict.fromkeys(("n1", "n2", "n3"), ("python3", "-S", "gossip.py", defect))
    operations = {"add": "gossip.py:add_to_majority", "read": "gossip.py:read_from_majority"}
    options = {"faults": ["crash", "power_loss"], "endpoints": ["n1"], "fresh_reads": True}
    target = demi.replicated("quorum", servers, **operations, **options, period=2)
    trace = run_script(target, *script)
    assert "power_loss" in faults_of(trace)
    assert (trace.violation and trace.violation.fingerprint) == (
        "consistent/stale read" if is_found else None
    )


@pytest.mark.parametrize(
    ("script", "last", "is_crash"),
    [
        ("exec sleep 99", "ended: SIGTERM", False),
        ("trap '' TERM; exec sleep 99", "ended: SIGKILL", False),
        ("sleep 99; exit 7", "ended: exit 7", False),
        ("trap 'kill -SEGV $$' TERM; read line", "ended: SIGSEGV", True),
    ],
)
def test_how_a_program_ends_after_sigterm(script, last, is_crash):
    prefix = [demi.terminate("n1", grace=2), demi.Wait(seconds=3)]
    trace = run_script(demi.processes("one", {"n1": ["sh", "-c", script]}, prefix=prefix))
    assert lines_of(trace)[-1].endswith(last) and bool(trace.violation) == is_crash


def test_an_input_beside_steady_clients_leaves_room_for_faults(monkeypatch):
    monkeypatch.setenv("DEMI_TACTICS", "episodes")
    target = store("n1", faults=["crash"])

    @target.input("n1", weight=20)
    def poke():
        return "poke"

    record = demi.fuzz(target, seed=1, runs=3, minimize=False).activity
    most = 3 * target.target.profile({}).max_episodes * MAX_COMMANDS
    assert 0 < record.requests() <= most and record.injected["crash"]


@pytest.mark.parametrize(("silence", "is_wrong"), [("20", True), ("1e9", False)])
def test_two_servers_get_outages_that_outlast_their_timers(silence, is_wrong):
    relay = "python3 -S relay.py"
    nodes = {"relay": f"{relay} relay {{sink}} {silence}", "sink": f"{relay} sink"}
    target = demi.processes("relay", nodes, faults=["cut"])

    @target.ready
    def is_flowing(view):
        return None if view.printed("sink") else "nothing has arrived"

    @target.invariant
    def once(view):
        lines = view.printed("sink")
        return f"{lines[-1]} twice" if lines and lines[-1] in lines[:-1] else None

    assert bool(demi.fuzz(target, seed=1, runs=12, minimize=False).violations) == is_wrong


IN_TOML = """
faults = ["terminate"]
[servers.n1]
command = "python3 -S gossip.py 'sends no history' {spare}"
[servers.spare]
command = "python3 -S gossip.py '' {n1}"
[workload]
add = "gossip.py:add"
read = "gossip.py:read"
recovery = 5
spares = ["spare"]
[workload.admin]
compact = "gossip.py:compact"
admit = { run = "gossip.py:admit", adds = "spare" }
"""


@pytest.fixture
def run(tmp_path):
    require("namespaces")
    shutil.copy(Path(__file__).with_name("gossip.py"), tmp_path)

    def run(*words):
        command = [sys.executable, *words]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    return run


def test_an_action_in_toml_is_shown_and_repeated_natively(run, tmp_path):
    (tmp_path / "store.toml").write_text(IN_TOML)
    assert run("-m", "demi", "fuzz", "store.toml", "--seed", "1", "-j", "1").returncode == 1
    assert "the operator runs admit on" in run("-m", "demi", "view").stdout
    assert run("-m", "demi", "export", "--to", "native", "-o", "native").returncode == 0
    path = tmp_path / "native" / "plan.json"
    plan = json.loads(path.read_text())
    (admit,) = (step for step in plan["faults"] if step["do"] == "admin")
    first = {**admit, "nodes": ["n1"], "action": "", "grace": 10}
    plan["faults"] = [{**first, "do": "terminate"}, {**first, "do": "restart"}, admit]
    path.write_text(json.dumps(plan))
    assert "reproduced in 1 of 1" in run("native/run.py", "-n", "1").stdout


INTERRUPTED = """import demi
faults = demi.slow_disk("n1", after=2), demi.admin("n1", "rewrite"), demi.Wait(seconds=0.5), demi.crash("n1")
target = demi.replicated(
    "gossip", {"n1": "python3 -S gossip.py 'removes before it renames'"},
    add="gossip.py:add", read="gossip.py:read", admin={"rewrite": "gossip.py:rewrite"},
    faults=[], prefix=[demi.Wait(seconds=2.5), *faults, demi.restart("n1")], recovery=5, period=2,
)
"""


def test_a_crash_between_two_syncs_is_shown_and_repeated_natively(run, tmp_path):
    (tmp_path / "store.py").write_text(INTERRUPTED)
    assert run("-m", "demi", "fuzz", "store.py", "--seed", "1", "-j", "1").returncode == 1
    assert "more, the syncs of n1 hang" in run("-m", "demi", "view").stdout
    assert run("-m", "demi", "export", "--to", "native", "-o", "native").returncode == 0
    # In real time, a client's write can come between the fault and the action.
    assert run("native/run.py", "-n", "3").returncode == 1


@pytest.mark.parametrize("after", [-1, 1.5, True, "2"])
def test_a_slow_disk_counts_whole_syncs(after):
    with pytest.raises(demi.UsageError, match="a number of syncs"):
        demi.slow_disk("n1", after=after)
