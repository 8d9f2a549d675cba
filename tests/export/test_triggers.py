"""An exported scenario waits for what the failing run has waited for, and so fails again."""

import runpy
import shutil
from pathlib import Path

import pytest
from small_cluster import SmallCluster

from demi.core.target import Scenario, configure
from demi.engine.loading.project import Project, make_subject
from demi.fuzzer.clusters.recheck_runs import run_scenario

CASES = Path(__file__).with_name("triggers")

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


@pytest.mark.parametrize(
    ("case", "options", "wait"),
    [
        ("frequent_trigger", "-n 1 --scenario crash_loop", 'run.line("recovery begins"'),
        ("export_drops_message", "-n 1 --scenario incident", 'run.message("GET.*rotate'),
        ("export_of_drop", "-n 8", "demi.drop("),
    ],
)
def test_the_export_keeps_the_trigger(tmp_path, case, options, wait):
    cluster = SmallCluster(tmp_path)
    shutil.copytree(CASES / case, tmp_path, dirs_exist_ok=True)
    shutil.copy(CASES / "calls.py", tmp_path)
    assert cluster.demi(f"fuzz target.py --seed 1 -j 1 --no-coverage {options}") == 1
    assert cluster.demi("export 1 --to scenario") == 0
    exported = cluster.last("export")["text"]
    assert wait in exported
    (tmp_path / "exported.py").write_text(exported)
    target = Project().load(str(tmp_path / "target.py")).target
    scenario = Scenario("exported", runpy.run_path(str(tmp_path / "exported.py"))["scenario"])
    with make_subject(target, configure(target)) as subject:
        assert all(run_scenario(subject, scenario, seed).violation for seed in range(4))
