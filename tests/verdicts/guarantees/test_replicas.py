"""The guarantees of clusters: a Raft store with three mistakes, gossip, and a primary with its backups."""

import shutil
import subprocess

import pytest
from prepared import build_once
from small_cluster import ENVIRONMENT
from starter import run_demi

from demi.core.target import configure_recorded
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.fuzzer.clusters.failing_run import read_failing_run
from demi.fuzzer.clusters.recheck_runs import Variation, make_run
from demi.scheduler.execute import Subject
from demi.trace.codec import load
from tests.verdicts.guarantees.projects import CASES, Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
ONE_RUN = "-n 1 --no-minimize --no-coverage"


def build(folder):
    shutil.copytree(CASES / "raft", folder, dirs_exist_ok=True)
    subprocess.run(["go", "build", "-o", "store", "store.go"], cwd=folder, check=True)


@pytest.fixture
def raft(tmp_path_factory, tmp_path):
    shutil.copytree(build_once(tmp_path_factory, "three", build), tmp_path, dirs_exist_ok=True)
    return Project(tmp_path)


@pytest.mark.needs("go")
@pytest.mark.parametrize(
    ("mistake", "rows"),
    [
        ("none", []),
        ("local_reads", ["fresh_reads"]),
        ("by_index", ["durability"]),
        ("longest_log", ["majority"]),
        ("local_reads,by_index,longest_log", ["fresh_reads", "durability", "majority"]),
    ],
)
def test_each_mistake_breaks_its_own_row(raft, monkeypatch, mistake, rows):
    """Not every chain shows all three mistakes at once, so that case has another seed."""
    seed = 5201
    if len(rows) > 1:
        monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "chain")
        seed = 5202
    options = f"--seed {seed} -j 1 {ONE_RUN} --each --set mistake={mistake}"
    assert raft.demi(f"fuzz target.py {options}") == bool(rows)
    assert raft.list_rows("broken") == rows
    assert {"replicas_agree", "recovery"} <= {*raft.list_rows("held")}


@pytest.mark.needs("go")
def test_a_standstill_is_only_possible_without_a_promise(raft, monkeypatch):
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "chain")
    target = raft.folder / "target.py"
    target.write_text(target.read_text().replace("failover=20,", ""))
    assert raft.fuzz(f"{ONE_RUN} --set mistake=longest_log") == 5
    assert "failover=False" in raft.text
    assert raft.list_rows("possibly broken") == ["majority"]
    assert raft.demi("replay 1") != 2 and "failover=SECONDS" in raft.text


@pytest.mark.needs("go")
@pytest.mark.parametrize(("seconds", "state"), [(5, "not tested"), (25, "held")])
def test_a_promised_failover_holds_only_after_a_fault_that_outlasts_it(raft, seconds, state):
    """The target promises 20 seconds, and the others serve within the first five."""
    with (raft.folder / "target.py").open("a") as target:
        target.write(
            "@target.scenario\ndef away(run):\n    yield demi.pause('n1')\n"
            f"    yield run.seconds({seconds})\n    yield run.repairs()\n"
        )
    assert raft.fuzz(f"{ONE_RUN} --scenario away --set mistake=none") == 0
    assert raft.table()["majority"]["state"] == state


def test_a_primary_that_nobody_replaces_is_not_blamed(tmp_path):
    project = Project(tmp_path)
    project.write_target(faults=["isolate"])
    assert project.fuzz("-n 2 --each --no-coverage") == 0
    assert project.table()["majority"]["reason"] == "no takeover seen; give failover="
    assert "no server took over" in project.text


def write_views(tmp_path, monkeypatch, failover):
    """A store that stops for as long as its leader is isolated."""
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "chain")
    project = Project(tmp_path)
    shutil.copy(CASES / "views.py", tmp_path)
    servers = {
        name: f"python3 -S views.py {{{name}}} {{n1}} {{n2}} {{n3}}" for name in ("n1", "n2", "n3")
    }
    (tmp_path / "target.py").write_text(
        "import demi\nfrom views import add, read\n"
        f"target = demi.replicated('views', {servers}, add=add, read=read, faults=['isolate'],"
        f" recovery=10, steps=3000, failover={failover})"
    )
    return project


@pytest.mark.parametrize(("failover", "rows"), [(None, []), (5, ["majority"])])
def test_a_quorum_that_shrinks_may_stop_unless_a_failover_is_promised(
    tmp_path, monkeypatch, failover, rows
):
    project = write_views(tmp_path, monkeypatch, failover)
    assert project.fuzz(ONE_RUN) == bool(rows)
    assert project.list_rows("broken") + project.list_rows("possibly broken") == rows
    assert "no takeover seen" not in project.text


def test_the_listed_steps_of_a_standstill_show_it_again_before_the_repair(tmp_path, monkeypatch):
    write_views(tmp_path, monkeypatch, 5)
    search = "fuzz target.py --seed 0 -j 1 -n 1 --no-coverage"
    assert run_demi(search.split(), tmp_path, ENVIRONMENT).returncode == 1
    monkeypatch.chdir(tmp_path)
    target = load_target("target.py", read_configuration(tmp_path)).target
    trace = load(next(tmp_path.glob("traces/*.min.jsonl")))
    with Subject(target, configure_recorded(target, trace.header.config)) as subject:
        source = read_failing_run(subject, trace, subject.config)
        assert not source.steps.has_steady_clients
        assert make_run(subject, Variation(source, 0)).violation.invariant == "failover"


@pytest.mark.parametrize(("mode", "code"), [("gives_up", 1), ("keeps_calling", 0)])
def test_a_partition_lasts_until_gossip_has_given_up(tmp_path, mode, code):
    project = Project(tmp_path)
    shutil.copy(CASES / "gossip.py", tmp_path)
    command = f"python3 -S gossip.py {mode} {{%s}} {{n1}} {{n2}} {{n3}}"
    servers = {name: command % name for name in ("n1", "n2", "n3")}
    (tmp_path / "target.py").write_text(
        "import demi\nfrom operations import add, read\n"
        f"target = demi.replicated('gossip', {servers}, add=add, read=read, faults=['isolate'], period=2)"
    )
    assert project.demi(f"fuzz target.py --seed 3 -j 1 {ONE_RUN}") == code
