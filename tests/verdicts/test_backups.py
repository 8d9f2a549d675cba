"""A backup that diverges breaks its own row, and its run still counts for the others."""

import shutil
from pathlib import Path

import pytest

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
