"""Planted defects by where the data lies and by workload. Every cell has a corrected twin."""

from itertools import product

import pytest

import demi
from demi.core.exercise import NOTICED, UNNOTICED, Gap
from demi.fuzzer.clusters import run_kinds
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

FOLDERS = "data", "/var/lib/demi-test-store", "$TMPDIR/store"
WORKLOADS = {
    "set": {"add": "add", "read": "read"},
    "log": {"append": "add", "read": "read"},
    "register": {"write": "put", "read": "get"},
    "queue": {"enqueue": "add", "dequeue": "take"},
    "transactions": {"transact": "transact"},
}
DEFECTS = "no replication", "no sync", "early acknowledgement", "stale read"
POWER_FAILS_DURING_A_SYNC = [
    demi.Wait(seconds=2),
    demi.slow_disk("n1"),
    demi.Wait(seconds=2),
    demi.power_loss("n1"),
    demi.restart("n1"),
]
# Separate queues lose nothing as long as each server keeps its own.
SECOND_DISK_IS_REPLACED = [demi.Wait(seconds=2), demi.empty_disk("n2"), demi.restart("n2")]


@pytest.fixture(autouse=True)
def short_runs(monkeypatch):
    monkeypatch.setattr(run_kinds, "FAULTLESS_SECONDS", 4.0)


def store(functions, folder="data", defect="", **options):
    server = ["python3", "-S", "journal.py", "{n1}", folder, defect]
    return demi.replicated(
        "journal",
        {"n1": server, "n2": server},
        **{name: f"journal.py:{function}" for name, function in functions.items()},
        **{"faults": [], "fresh_reads": True, "exactly_once": True, **options},
        level="strict-serializable",
        recovery=10,
    )


@pytest.mark.parametrize(("defect", "workload", "folder"), [*product(DEFECTS, WORKLOADS, FOLDERS)])
def test_a_defect_is_seen(defect, workload, folder):
    loses_power = defect in ("no sync", "early acknowledgement")
    loses_disk = (defect, workload) == ("no replication", "queue")
    faults = POWER_FAILS_DURING_A_SYNC * loses_power + SECOND_DISK_IS_REPLACED * loses_disk
    target = store(WORKLOADS[workload], folder, defect, prefix=faults).target
    with Subject(target, dict(target.defaults)) as subject:
        plan = make_plan(target, subject.config, (), "", 3, 3000, seed=1)
        violation = one_run(subject, plan, 0).violation
        assert violation is not None and violation.invariant not in ("available", "crash")
        assert bool(subject.world.kernel.hosts[0].unsynced) == loses_power


@pytest.mark.parametrize(("workload", "folder"), [*product(WORKLOADS, FOLDERS)])
def test_the_corrected_twin_passes_and_its_control_is_noticed(workload, folder):
    faults = POWER_FAILS_DURING_A_SYNC + SECOND_DISK_IS_REPLACED * (workload == "queue")
    target = store(WORKLOADS[workload], folder, prefix=faults)
    hunt = demi.fuzz(target, seed=1, runs=1, minimize=False)
    record = hunt.activity
    assert not [found.violation for found in hunt.violations]
    assert record.injected["power_loss"] == record.runs == 1
    assert (record.control, record.inconclusive) == (NOTICED, None)


def test_a_read_through_a_cache_leaves_the_search_inconclusive():
    target = store({"add": "add_to_cache", "read": "read_through_cache"})
    hunt = demi.fuzz(target, seed=1, runs=1, minimize=False)
    assert not hunt.violations and hunt.activity.control == UNNOTICED
    assert hunt.activity.inconclusive.gap is Gap.NO_CHECK


def test_a_search_lets_the_power_fail_during_a_sync():
    target = store(WORKLOADS["set"], defect="early acknowledgement", faults={"power_loss": ["n1"]})
    (found,) = demi.fuzz(target, seed=1, runs=8, minimize=False).violations
    assert found.violation.severity is demi.Severity.FAILURE
    assert any("slow_disk" in entry.id for entry in found.run.trace)
