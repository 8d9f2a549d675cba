"""Edits that make a finding's runs pass, although they fix nothing."""

import os
import shutil
from pathlib import Path

import pytest

import demi
from demi.engine.clusters import cluster_recheck
from demi.engine.clusters.fault_recheck import recheck_faults
from demi.engine.clusters.scenarios import export_scenario
from demi.engine.loading.project import Project
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.scheduler.execute import Subject
from demi.store.findings import GONE, STILL, UNCLEAR
from demi.trace.codec import load
from tests.starter import run_demi

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
FIX = 'os.unlink("journal")', "pass"


def find(factory, line):
    folder = factory.mktemp("found")
    shutil.copytree(Path(__file__).with_name("compaction"), folder, dirs_exist_ok=True)
    done = run_demi([*line.split(), "-j", "1", "--no-minimize"], folder, os.environ)
    assert done.returncode == 1, done.stdout + done.stderr
    return [load(path) for path in sorted(folder.glob("traces/*.jsonl"))]


@pytest.fixture(scope="module")
def crash(tmp_path_factory):
    return find(tmp_path_factory, "fuzz target.toml --scenario second_crash -n 1")[0]


@pytest.fixture(scope="module")
def point(tmp_path_factory):
    traces = find(tmp_path_factory, "explore at_once.toml")
    return next(
        one for one in traces if one.violation.detail.point.callers[0].startswith("compact")
    )


@pytest.fixture
def recheck(tmp_path, monkeypatch):
    for name in "PASSES", "EARLY_PASSES", "FRESH_RUNS", "DISCOVERY_FACTOR":
        monkeypatch.setattr(cluster_recheck, name, 1)
    shutil.copytree(Path(__file__).with_name("compaction"), tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)

    def check(trace, *edits, variations=0):
        for old, new in edits:
            source = Path("server.py").read_text()
            assert old in source
            Path("server.py").write_text(source.replace(old, new))
        target = Project().load(f"{trace.header.target}.toml").target
        with Subject(target, dict(target.defaults)) as subject:
            return recheck_faults(
                subject, trace, RecheckRequest(discovery=1, variations=variations)
            )

    return check


@pytest.mark.parametrize(("delay", "verdict"), [(50, STILL), (5000, UNCLEAR)])
def test_a_later_compaction_is_no_fix(recheck, crash, delay, verdict):
    result = recheck(crash, ("DELAY = 8", f"DELAY = {delay}"))
    assert result.verdict == verdict
    assert verdict == STILL or "compacting the journal" in result.obstacle


def test_a_later_compaction_fails_both_forms_of_a_regression_test(recheck, crash):
    result = recheck(crash, ("DELAY = 8", "DELAY = 50"), variations=1)
    assert (result.passes, result.verdict) == (1, STILL)
    target, names = Project().load("target.toml").target, {"demi": demi}
    with Subject(target, dict(target.defaults)) as subject:
        exec(export_scenario(subject, crash).source, names)

    def patient(run):
        yield run.line("compacting the journal")
        yield demi.crash("n1")

    test = demi.check_scenario(names["scenario"], target, variations=1, patient=patient)
    assert test.verdict == STILL and test.reason.startswith("variation 2")


def test_a_fault_point_whose_code_has_not_run_is_not_gone(recheck, point):
    result = recheck(point, ("DELAY = 8", "DELAY = 5000"))
    assert result.verdict == UNCLEAR and result.obstacle.startswith("compact, ")


def test_a_new_kind_of_failure_is_kept(recheck, crash):
    on_stop = "values = ", "signal.signal(signal.SIGTERM, lambda *_: os.abort())\nvalues = "
    result = recheck(crash, FIX, on_stop, ("import os", "import os, signal"))
    assert result.verdict == UNCLEAR and result.run.violation.invariant == "crash"


@pytest.mark.parametrize("finding", ["crash", "point"])
def test_the_fix_is_gone(recheck, request, finding):
    result = recheck(request.getfixturevalue(finding), FIX)
    assert result.verdict == GONE, result.describe()


def test_a_finding_is_not_gone_if_its_trigger_never_comes(recheck, tmp_path_factory, monkeypatch):
    (trace,) = find(tmp_path_factory, "fuzz cued.toml --scenario in_compaction -n 1")
    monkeypatch.setattr(cluster_recheck, "PASSES", 2)  # The first variation goes by time.
    assert recheck(trace, FIX).verdict == GONE
    result = recheck(trace, ("compacting the journal", "writing a draft"))
    assert result.verdict == UNCLEAR and "'compacting the journal', which no" in result.obstacle
