"""A server may stop on a lasting disk fault, if it works again after the repair and a restart."""

import pytest

import demi
from demi.faults import kinds
from demi.fuzzer.clusters import run_kinds

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


@pytest.fixture(autouse=True)
def short_runs(monkeypatch):
    monkeypatch.setattr(run_kinds, "FAULTLESS_SECONDS", 1.0)


def search(defects, *faults):
    prefix = [item for fault in faults for item in (demi.Wait(seconds=3), fault.at("n1"))]
    target = demi.replicated(
        "store",
        {"n1": demi.Server("python3 -S points/store.py", files={"defects": defects})},
        add="points/operations.py:add",
        read="points/operations.py:read",
        faults=[],
        prefix=prefix,
        recovery=5,
    )
    hunt = demi.fuzz(target, seed=1, runs=1, minimize=False)
    assert hunt.violations or hunt.activity.inconclusive is None
    return [found.violation.invariant for found in hunt.violations]


@pytest.mark.parametrize(
    "faults",
    [
        [kinds.DISK_ERROR, kinds.DISK_WORKS],
        [kinds.DISK_FULL, kinds.CRASH, kinds.RESTART, kinds.DISK_WORKS],
        [kinds.DISK_FULL, kinds.CRASH, kinds.DISK_WORKS, kinds.RESTART],
    ],
    ids=["stays down", "starts on the faulty disk", "is down at the repair"],
)
def test_a_server_that_stops_and_then_works_passes(faults):
    assert not search("", *faults)


@pytest.mark.parametrize(
    ("defect", "invariant"), [("poisoned", "crash"), ("recovery", "nothing_lost")]
)
def test_a_server_that_fails_after_the_repair_does_not(defect, invariant):
    faults = kinds.DISK_ERROR, kinds.CRASH, kinds.RESTART, kinds.DISK_WORKS
    assert search(defect, *faults) == [invariant]


def test_an_exit_is_a_crash_unless_the_fault_has_failed_a_call():
    server = "sh -c 'sleep 1; exit 1'"
    target = demi.processes("exit", {"a": server}, prefix=[kinds.DISK_FULL.at("a")], items=(0, 0))
    (found,) = demi.fuzz(target, seed=1, runs=1, minimize=False).violations
    assert found.violation.invariant == "crash"
