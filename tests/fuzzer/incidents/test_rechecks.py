"""A cluster's finding is gone only with evidence."""

import shutil

import pytest
from small_cluster import SmallCluster

from demi.trace.codec import load

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
OUTAGE = "@target.scenario\ndef outage(run):\n  yield demi.crash('n3')\n  yield run.seconds(10)"


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    """A project whose finding is that the primary gives up on a backup which is down."""
    cluster = SmallCluster(tmp_path_factory.mktemp("found"))
    cluster.write_target("gives_up", OUTAGE, read="ops.dump")
    assert cluster.fuzz("-n 1") == 1
    return cluster.folder


@pytest.fixture
def cluster(found, tmp_path):
    shutil.copytree(found, tmp_path, dirs_exist_ok=True)
    return SmallCluster(tmp_path)


def again(cluster, defects, options="-j 1", **target):
    cluster.write_target(defects, read="ops.dump", steps=600, **target)
    code = cluster.demi(f"again {options}")
    return code, cluster.last("again")["verdict"]


@pytest.mark.parametrize("defects", ["gives_up chatty", "gives_up last_leads", "gives_up_late"])
def test_an_edit_that_fixes_nothing_is_still_there_with_its_run(cluster, defects):
    assert again(cluster, defects) == (1, "still")
    saved = cluster.last("again")["saved"]
    assert cluster.last("summary")["next"][0] == f"demi view {saved} --target target.py"
    assert cluster.demi(f"replay {saved} --target target.py") == 1


def test_servers_may_change_their_order_but_not_their_names(cluster):
    cluster.write_target("gives_up", read="ops.dump", steps=600, order=("n3", "n1", "n2"))
    assert cluster.demi("again -j 1") == 1
    assert cluster.demi("replay 1") == 2 and "--lenient" in cluster.last("error")["remedy"]
    target = cluster.folder / "target.py"
    target.write_text(target.read_text().replace("n3", "n4"))
    assert cluster.demi("again -j 1") == 5
    assert "has the nodes n1, n2, n3" in cluster.last("again")["reason"]


def test_a_fix_for_one_kind_of_fault_is_still_there(cluster):
    assert again(cluster, "gives_up asks_at_start", faults=["crash", "isolate"]) == (1, "still")
    faults = [
        one.id for one in load(cluster.folder / cluster.last("again")["saved"]) if one.is_external
    ]
    assert any(name.startswith("ext:cut") for name in faults)


def test_a_fix_is_gone_only_after_all_runs(cluster):
    assert again(cluster, "", "-j 1 --max-time 0.001") == (5, "unclear")
    assert cluster.last("summary")["next"][0] == "demi again 1"
    assert again(cluster, "", "-j 2") == (0, "gone")
    counts = cluster.last("again")["counts"]
    assert (counts["variations"], counts["failed_before"]) == (30, 2) and counts["other_runs"] > 10


def test_a_fault_that_the_target_no_longer_has_is_named(cluster):
    assert again(cluster, "", faults=["pause"]) == (5, "unclear")
    assert "no longer has the fault crash" in cluster.last("again")["reason"]


def test_a_lenient_replay_and_a_kept_trace_vary_the_faults(cluster):
    (cluster.folder / "kept").mkdir()
    shutil.copy(*(cluster.folder / "traces").glob("*.min.jsonl"), cluster.folder / "kept")
    (cluster.folder / "check.py").write_text(
        "import pytest\n@pytest.mark.demi_traces('kept', target='target.py')\ndef test_kept(): ...\n"
    )
    cluster.plant("gives_up last_leads chatty")
    assert cluster.demi("replay 1 --lenient") == 1 and cluster.last("replay")["only_faults"]
    assert cluster.pytest("check.py") == 1
    cluster.plant("")
    assert cluster.pytest("check.py") == 0 and "proves little" not in cluster.text


def test_an_action_that_merely_fails_is_no_fix(tmp_path):
    cluster = SmallCluster(tmp_path)
    cluster.write_target(
        "bad_compaction", read="ops.dump", faults=[], admin="{'compact': ops.compact}"
    )
    assert cluster.fuzz() == 1
    cluster.plant("no_compaction")
    assert cluster.demi("again -j 1") == 5
    assert "compact never succeeded" in cluster.last("again")["reason"]


def test_a_divergence_names_the_program_that_has_changed(cluster):
    store = cluster.folder / "store.py"
    store.write_text(store.read_text().replace("else 1.0", "else 0.5"))
    assert cluster.demi("replay 1") == 4
    assert (
        "recorded with store.py build" in cluster.text and "operations.py build" not in cluster.text
    )


@pytest.mark.parametrize(
    ("awaited", "reason"),
    [("evicted", "no run completed the scenario outage"), ("dropped", "which no longer comes")],
)
def test_a_renamed_line_is_missed_by_the_scenario_or_by_the_faults(tmp_path, awaited, reason):
    cluster = SmallCluster(tmp_path)
    scenario = OUTAGE.replace("seconds(10)", "line('evicted', within=25)")
    cluster.write_target("gives_up", scenario, read="ops.dump", steps=600)
    assert cluster.fuzz("-n 1 --no-minimize --scenario outage") == 1
    cluster.plant("")
    store = cluster.folder / "store.py"
    store.write_text(store.read_text().replace("is evicted", "is dropped"))
    cluster.write_target("", scenario.replace("evicted", awaited), read="ops.dump", steps=600)
    assert cluster.demi("again -j 1") == 5
    assert reason in cluster.last("again")["reason"]
