"""The cells for workers: each handler's defect shows under its own fault, and under no other."""

import shutil
import subprocess
import warnings
from pathlib import Path

import pytest

import demi
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.trace.codec import load
from tests.verdicts.matrix import Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SOURCES = Path(__file__).with_name("workers")
TWICE, NEVER = "consistent/duplicate", "nothing_lost/never read/hang"


class Workers(Project):
    def __init__(self, folder, cell):
        self.folder = shutil.copytree(SOURCES, folder, dirs_exist_ok=True)
        self.switch_to(cell)
        if "tls" in cell:
            line = (
                "openssl req -x509 -newkey ed25519 -nodes -subj /CN=b -keyout key.pem -out key.pem"
            )
            subprocess.run(line.split(), cwd=folder, check=True, capture_output=True)

    def switch_to(self, cell):
        source = (SOURCES / "target.py").read_text()
        (self.folder / "target.py").write_text(source.replace("{{switches}}", cell))

    def explore(self, trials=0):
        return self.demi(f"explore target.py --no-minimize --max-time 0 --max-executions {trials}")


@pytest.mark.parametrize(
    ("cell", "trials", "fingerprint", "effect", "call"),
    [
        ("crash finishes_early", 2, NEVER, "kill after", "finish"),
        ("pause checks_first", 1, TWICE, "pause", "charge"),
        ("isolate retries", 1, TWICE, "lost response", "charge_once"),
        ("crash repeats long_lease", 2, TWICE, "kill after", "charge"),
        ("crash finishes_late long_lease", 1, TWICE, "kill", "charge"),
        ("crash repeats tls", 2, TWICE, "kill after", "charge"),
        ("crash repeats opaque", 2, TWICE, "kill after", "a request in Link.ask < handle"),
    ],
)
def test_a_defect_shows_at_its_request(tmp_path, cell, trials, fingerprint, effect, call):
    answer = Workers(tmp_path, cell).explore(trials)
    assert answer.code == 1, answer
    assert answer.lines["violation"]["fingerprint"] == fingerprint
    point = answer.lines["point"]["point"]
    assert (point["effect"], point["call"]) == (effect, call)


@pytest.mark.parametrize("cell", ["crash pause isolate", "crash checks_first"])
def test_a_handler_passes_the_faults_that_it_survives(tmp_path, cell):
    answer = Workers(tmp_path, cell).explore()
    assert answer.code == 0, answer
    assert answer.lines["summary"]["complete"] and answer.lines["summary"]["lease_seconds"] == 8


def test_more_jobs_give_no_more_points(tmp_path):
    for cell in "crash", "crash busy":
        assert Workers(tmp_path / cell, cell).explore(1).lines["summary"]["points"] == 3


@pytest.mark.parametrize(
    ("cell", "why"),
    [("crash sleeps", "no job was handled"), ("crash sleeps reads_queue", "paused")],
)
def test_idle_workers_leave_a_search_inconclusive(tmp_path, cell, why):
    answer = Workers(tmp_path, cell).explore()
    assert answer.code == 5 and why in answer.lines["summary"]["inconclusive"]["why"], answer


@pytest.mark.parametrize(("cell", "code"), [("crash repeats", 1), ("crash", 0)])
def test_a_run_of_a_search_outlasts_the_lease(tmp_path, cell, code):
    project = Workers(tmp_path, cell)
    broker, target = tmp_path / "broker.py", tmp_path / "target.py"
    broker.write_text(broker.read_text().replace("else 4", "else 25"))
    target.write_text(target.read_text().replace('"recovery": 8', '"recovery": 30'))
    line = "fuzz target.py --scenario after_charge -n 1 --seed 1 -j 1 --no-minimize --no-coverage"
    answer = project.demi(line)
    assert answer.code == code, answer


def test_a_job_is_followed_and_only_its_whole_fix_is_gone(tmp_path):
    project = Workers(tmp_path, "crash pause repeats")
    trace = load(saved := tmp_path / project.explore(2).lines["violation"]["saved"])
    story = " ".join(f"{one.text} {one.more}" for one in tell_story(chart_of(trace)))
    parts = "acknowledges", "receives", "killed after `charge`", "in handle", "again", "twice"
    assert sorted(parts, key=story.index) == [*parts]
    assert project.demi("replay 1").code == 1
    assert project.demi("export 1 --to native -o native").code == 2
    project.switch_to("crash pause checks_first")
    assert project.demi("again 1 -j 1").code == 1
    project.switch_to("crash pause repeats")
    worker, branch = tmp_path / "worker.py", '"repeats" in switches:\n        link.ask(f"charge'
    worker.write_text(worker.read_text().replace(branch, f"{branch}_once"))
    assert project.demi("again 1 -j 1").code == 0
    with warnings.catch_warnings(action="error"):  # A regression test does the same.
        assert demi.recheck(saved, "target.py", folder=tmp_path, variations=12).passes


def test_a_worker_that_exits_is_pointed_to_a_restart_policy(tmp_path):
    project, target = Workers(tmp_path, "isolate"), tmp_path / "target.py"
    target.write_text(target.read_text().replace(', restart="always"', ""))
    assert 'restart="always"' in project.explore(1).lines["violation"]["advice"]


def test_a_class_path_is_copied(tmp_path):
    project = Workers(tmp_path, "")
    (tmp_path / "classes").mkdir()
    (tmp_path / "classes/App.class").touch()
    command = "python3 -Sc \"open('classes/' + 'App.class')\" -cp classes"
    project.add_to_target(
        f"target = demi.processes('a', {{'a': demi.Server({command!r}, ends=True)}})"
    )
    assert project.demi("run target.py --invariant crash").code == 0
