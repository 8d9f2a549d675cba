"""A recheck answers early, loses no run, and trusts only runs of the same program."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from demi.engine.clusters import cluster_recheck, recheck_runner
from demi.engine.clusters.fault_recheck import recheck_faults
from demi.engine.loading.project import Project
from demi.engine.rechecking import recheck_progress
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.scheduler.execute import Subject
from demi.store.findings import GONE
from demi.trace.codec import load
from tests.cli.test_mcp import talk
from tests.verdicts.small_project import SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SHORT_CHECK = """
    from demi.engine.clusters import cluster_recheck
    cluster_recheck.PASSES, cluster_recheck.FRESH_RUNS = 6, 4
"""


@pytest.fixture(scope="module")
def fixed(tmp_path_factory):
    """Return a project with a minimized finding, whose server has been fixed since."""
    servers = '{"n1": "python3 -S durable.py forgets"}'
    options = "faults=['crash'], recovery=6, steps=100"
    project = SmallProject(tmp_path_factory.mktemp("fixed"), servers, options)
    assert project.demi("fuzz target.py -j 1 --no-coverage --seed 0").code == 1
    # A start that rewrote the whole log would still lose it in a kill.
    project.edit("durable.py", 'load("log")[:-1], "w"', "[]")
    return project.folder


@pytest.fixture
def project(fixed, tmp_path, monkeypatch):
    project = SmallProject(tmp_path)
    shutil.copytree(fixed, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(cluster_recheck, "PASSES", 6)
    monkeypatch.setattr(cluster_recheck, "FRESH_RUNS", 4)
    # Each test loads the target in this process, and its operations must be those of this folder.
    monkeypatch.delitem(sys.modules, "wire", raising=False)
    monkeypatch.syspath_prepend(tmp_path)
    yield project
    sys.modules.pop("wire", None)


def recheck(file, progress):
    (path,) = Path(".demi/traces").glob("*.jsonl")
    target = Project().load("target.py").target
    with Subject(target, dict(target.defaults)) as subject:
        return recheck_faults(subject, load(path), RecheckRequest(progress=file), progress)


def test_five_interruptions_change_neither_the_runs_nor_the_verdict(project, monkeypatch):
    made = []
    answers = {}
    make_run = recheck_runner.make_run

    def note_trial(subject, trial, observer):
        result = make_run(subject, trial, observer)
        made.append((recheck_runner.name_run(trial), result.steps))
        return result

    def note_answer(so_far):
        answers.setdefault(so_far.early_answer, len(made))
        return True

    monkeypatch.setattr(recheck_runner, "make_run", note_trial)
    whole = recheck("", note_answer)
    expected = made.copy()
    assert whole.verdict == GONE
    assert answers == {
        "": 0,
        "2 of 2 runs that failed before now pass": 3,
        "2 of 2 runs that failed before now pass, and so do the original seed and 3 new runs": 7,
    }

    made.clear()
    for ticks in 2, 3, 4, 3, 2:  # Some come between two runs, and others within one.
        remaining = iter(range(ticks, -1, -1))

        def interrupt(so_far, remaining=remaining):
            if not next(remaining):
                raise KeyboardInterrupt
            return True

        with pytest.raises(KeyboardInterrupt):
            recheck("progress", interrupt)
    assert 0 < len(made) < len(expected)
    resumed = recheck("progress", lambda so_far: True)
    assert made == expected
    assert (resumed.verdict, resumed.describe()) == (GONE, whole.describe())


def test_only_the_sound_progress_of_the_same_program_counts(project, monkeypatch):
    def make_one_more_run():
        # The first check keeps its limit, so only the second adds a run.
        first, second = (recheck("progress", lambda so_far: False) for _ in range(2))
        assert first.has_timed_out and second.has_timed_out
        return second.runs, first.discarded.rpartition("since ")[2]

    def flip_a_bit():
        data = bytearray(Path("progress").read_bytes())
        data[len(data) // 2] ^= 1
        Path("progress").write_bytes(data)

    changed = "the target or its programs have changed"
    assert make_one_more_run() == (1, "")
    for change, reason in [
        (lambda: project.edit("base.py", "65000", "64000"), f"{changed} (base.py)"),
        (lambda: project.edit("wire.py", "2.5", "2.4"), f"{changed} (wire.py)"),
        (lambda: project.edit("target.py", "recovery=6", "recovery=7"), changed),
        (flip_a_bit, "their file is damaged"),
        (lambda: Path("progress").write_bytes(b""), "their file is damaged"),
        (
            lambda: monkeypatch.setattr(recheck_progress, "__version__", "0.0.1"),
            "another release of demi has made them",
        ),
    ]:
        assert make_one_more_run() == (2, "")
        change()
        assert make_one_more_run() == (1, reason)
    newer = Path("progress").read_bytes()
    monkeypatch.setattr(recheck_progress, "_FORMAT", 1)
    assert "a newer release" in recheck("progress", lambda so_far: False).discarded
    assert Path("progress").read_bytes() == newer


def test_ctrl_c_prints_the_state_and_the_same_command_continues(project):
    command = [sys.executable, "-m", "demi", "--json", "again", "-j", "2"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, start_new_session=True, **pipes) as process:
        assert any(line.startswith("so far") for line in process.stderr)
        os.killpg(process.pid, signal.SIGINT)  # A terminal signals the whole group.
        stopped, summary = map(json.loads, process.communicate()[0].splitlines())
    assert (process.returncode, summary["verdict"]) == (130, "interrupted")
    assert stopped["passed"] >= 3 and "failed before now pass" in stopped["early_answer"]
    first, second = (project.demi("again -j 1 --max-time 0.01").lines["again"] for _ in range(2))
    assert second["can_continue"] and not second["remarks"]
    # The first keeps its limit. The second has to add a run, or repeating it would never end.
    counts = [one["counts"]["variations"] + one["counts"]["other_runs"] for one in (first, second)]
    assert stopped["passed"] <= counts[0] < counts[1]


def test_an_edit_of_only_the_options_of_a_target_discards_the_progress(project):
    def check_briefly():
        return project.demi("again -j 1 --max-time 0.01").lines["again"]["remarks"]

    assert not check_briefly()
    project.edit("target.py", "faults=['crash']", "faults=['crash', 'pause']")
    (remark,) = check_briefly()
    assert "the target or its programs have changed" in remark


def test_repeated_calls_of_an_agent_reach_the_verdict(project):
    project.add_to_target(SHORT_CHECK.replace("    ", ""))
    answers = []

    async def ask(client):
        for seconds in 1, 600:
            given = await client.call_tool("again", {"seconds": seconds})
            answers.append(given.structured_content["result"])

    talk(project.folder, ask)
    (first, note, _), (last, _) = answers
    assert first["verdict"] == "unclear" and "call `again` once more" in note["text"]
    assert last["verdict"] == "gone" and not last["remarks"]
