"""The table of guarantees, and runs that go on after a violation, on one server with known defects."""

import os
import signal
import subprocess
import sys
from xml.etree import ElementTree

import pytest
from small_cluster import ENVIRONMENT

from demi.core.invariant import same_bug
from demi.trace.codec import load
from tests.verdicts.guarantees.projects import Registers

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
STALE = "Linearizability/register/stale read"
LOST = "Linearizability/read, then lost/hang"
FORMER = "Linearizability/register"


def test_a_correct_store_holds_each_guarantee_that_its_faults_can_break(tmp_path):
    project = Registers(tmp_path, "")
    assert project.restart() == 0
    assert project.list_rows("held") == ["fresh_reads", "durability", "restart", "recovery"]
    assert project.table()["power_loss"]["reason"] == "add power_loss to faults="


def test_a_stale_read_keeps_its_name_when_it_is_minimized(tmp_path):
    project = Registers(tmp_path, "stale")
    assert project.restart() == 1
    assert project.list_rows("broken") == ["fresh_reads"]
    assert project.list_rows("held") == []
    (path,) = tmp_path.glob("traces/*.min.jsonl")
    violation = load(path).violation
    assert violation.fingerprint == STALE and "stale_reads=True" in violation.detail.advice
    assert same_bug(FORMER, STALE)
    assert project.demi(f"replay {path}") == 1


def test_a_lost_write_is_not_called_a_stale_read(tmp_path):
    project = Registers(tmp_path, "loses")
    assert project.restart("--no-minimize") == 1
    assert project.list_fingerprints() == [LOST]
    assert project.list_rows("broken") == ["durability"]


@pytest.mark.parametrize("defect", ["stale", "loses"])
def test_the_former_name_is_still_expected(tmp_path, defect):
    project = Registers(tmp_path, defect)
    project.restart(f"--no-minimize --expect {FORMER}")
    assert project.list_fingerprints() == [STALE if defect == "stale" else LOST]


def test_one_run_shows_a_stale_read_and_a_lost_write(tmp_path):
    project = Registers(tmp_path, "stale loses")
    assert project.restart("--no-minimize --each") == 1
    assert project.list_rows("broken") == ["fresh_reads", "durability"]
    assert project.list_rows("held") == ["restart", "recovery"]
    for finding in 1, 2:
        assert project.demi(f"replay {finding}") == 1

    assert project.demi("export .demi --to junit --out report.xml") == 0
    suites = ElementTree.parse(tmp_path / "report.xml").getroot()
    (suite,) = (suite for suite in suites if suite.get("name").endswith("guarantees"))
    outcomes = [case[0].tag for case in suite]
    assert outcomes == ["failure", "failure", "skipped", "system-out", "system-out"]
    assert project.demi("export 1 --to html --out page.html") == 0
    assert "<dt>reads are fresh</dt><dd>broken: finding" in (tmp_path / "page.html").read_text()


def test_a_server_that_crashes_after_a_wrong_read_is_reported_for_both(tmp_path):
    project = Registers(tmp_path, "garbles")
    assert project.restart("--no-minimize --each") == 1
    assert project.list_rows("broken") == ["restart", "right_results"]
    assert project.list_rows("held") == []


@pytest.mark.parametrize(("switches", "code"), [("siblings", 0), ("siblings stale", 1)])
def test_a_read_may_return_siblings_if_the_newest_is_among_them(tmp_path, switches, code):
    assert Registers(tmp_path, switches).restart("--no-minimize") == code


@pytest.mark.parametrize(("switches", "code"), [("expires", 0), ("expires loses_three", 1)])
def test_keys_may_expire_but_not_be_lost(tmp_path, switches, code):
    assert Registers(tmp_path, switches, seconds=40).restart("--no-minimize") == code


def test_later_runs_let_the_servers_settle_after_a_failure_without_a_fault(tmp_path):
    project = Registers(tmp_path, "stale_at_first")
    assert project.fuzz("-n 3 --each --no-minimize --no-coverage") == 1
    assert "the clients of later runs wait" in project.text
    assert project.table()["fresh_reads"]["runs"] == 1
    assert project.table()["recovery"]["runs"] == 3


def test_ctrl_c_saves_an_outage_that_is_still_being_followed(tmp_path):
    Registers(tmp_path, "stuck", "faults=['crash'], recovery=3000, timeout=1")
    source = (tmp_path / "target.py").read_text()
    # Without a stated limit, demi speaks up after ten seconds. The run must then take long enough.
    (tmp_path / "target.py").write_text(source.replace("recovery=3000", "period=0.02"))
    words = "fuzz target.py --scenario restart -n 1 -j 1 --seed 0 --no-minimize --no-coverage"
    with subprocess.Popen(
        [sys.executable, "-m", "demi", *words.split()],
        cwd=tmp_path,
        env=ENVIRONMENT | {"COLUMNS": "400"},
        text=True,
        start_new_session=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as process:
        seen = next(line for line in process.stdout if line.startswith("seen"))
        os.killpg(process.pid, signal.SIGINT)  # A terminal signals the whole group.
        rest = process.communicate()[0]
    print(seen, rest)
    assert "unconfirmed" in seen and "n1 does not serve" in seen
    assert "the table was not reopened" in seen + rest
    (path,) = tmp_path.glob("traces/*.jsonl")
    assert load(path).violation.invariant == "available"


def test_the_runs_go_on_before_a_reported_symptom_is_examined_again(tmp_path):
    project = Registers(tmp_path, "stale")
    assert project.restart("--each -n 3") == 1
    assert project.table()["fresh_reads"]["findings"] == [1]
    assert project.table()["fresh_reads"]["runs"] == 3
    assert project.last("summary")["uncompared"] == []
