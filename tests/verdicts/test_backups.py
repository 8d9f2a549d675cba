"""A backup that diverges breaks its own row, and its run still counts for the others."""

import json
import shutil
from pathlib import Path

import pytest

from demi.history.workloads.replicas import ReplicaStates
from tests.verdicts.small_project import SmallProject


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("mistake", "code", "state"), [("none", 0, "held"), ("diverge", 1, "broken")]
)
def test_a_divergence_under_an_assumed_recovery_hides_no_other_row(tmp_path, mistake, code, state):
    project = SmallProject(tmp_path)
    shutil.copytree(Path(__file__).with_name("backups"), tmp_path, dirs_exist_ok=True)
    answer = project.fuzz(f"-n 1 --seed 6200 --each --scenario restart --set mistake={mistake}")
    rows = {row["name"]: row["state"] for row in answer.lines["summary"]["guarantees"]}
    assert (answer.code, rows["replicas_agree"]) == (code, state)
    assert {rows["fresh_reads"], rows["restart"], rows["recovery"]} == {"held"}
    assert "recovering took" not in str(answer.lines)


@pytest.mark.parametrize(("changes", "progress"), [(1, 0), (9, 1)], ids=["usual lag", "backlog"])
def test_only_a_backlog_restarts_the_deadline_of_a_difference(changes, progress):
    replicas = ReplicaStates()

    def compare(primary, backup, position):
        states = {"n1": ["ok", str(primary)], "n2": ["ok", str(backup)]}
        replicas.add_line(f"comparison ends: {json.dumps(states)}", position)

    compare(0, 0, position=1)
    compare(50, 0, position=2)
    for second in range(1, 11):
        compare(50, min(second, changes), position=2)
    replicas.add_line("comparison rested", 2)
    assert replicas.progress == progress
