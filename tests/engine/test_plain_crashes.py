"""A failure that follows an assumed power loss is certain if plain crashes cause it too."""

import pytest
from small_cluster import SmallCluster
from systems import hunt

from demi.core.invariant import STALE_READ, Severity
from demi.core.target import configure
from demi.engine.clusters.plain_crashes import retry_with_crashes
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.faults.arguments import is_assumed
from demi.fuzzer.clusters.wrong_reads import name_wrong_read, with_violation
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import record_found
from demi.fuzzer.results import FoundRun
from demi.scheduler.execute import Subject
from tests.verdicts.guarantees.projects import Registers


def record_possible_failure(subject):
    plan = make_plan(subject.target, subject.config, (), "", 3, 0, seed=0)
    for number, outcome in hunt(subject, plan, iter(range(40))):
        if (seen := outcome.violation) and seen.severity is Severity.POSSIBLE:
            return record_found(subject, plan, FoundRun(number, number, seen, outcome.steps))
    raise AssertionError("no run has failed after an assumed power loss")


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("defect", "is_certain"), [("volatile", True), ("", False)])
def test_a_store_that_does_not_read_its_journal_needs_no_power_loss(tmp_path, defect, is_certain):
    """Neither store syncs its journal."""
    SmallCluster(tmp_path).write_target(defect)
    path = tmp_path / "target.py"
    path.write_text(path.read_text().replace("faults=['crash'], ", ""))
    target = load_target(str(path), read_configuration(tmp_path)).target
    with Subject(target, configure(target)) as subject:
        retried = retry_with_crashes(subject, record_possible_failure(subject))
    assert (retried is not None) == is_certain
    if retried is not None:
        assert retried.violation.severity is Severity.FAILURE
        assert not any(is_assumed(one.external()) for one in retried if one.is_external)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_the_run_with_crashes_is_named_as_a_stale_read_too(tmp_path):
    Registers(tmp_path, "stale", options="recovery=10")
    # The scenario gets a power loss that demi has assumed, so the test depends on no lucky seed.
    path = tmp_path / "target.py"
    assumed = 'replace(demi.power_loss("n1"), args={"assumed": True})'
    text = path.read_text().replace('demi.crash("n1")', assumed)
    path.write_text(f"from dataclasses import replace\n{text}")
    target = load_target(str(path), read_configuration(tmp_path)).target
    with Subject(target, configure(target)) as subject:
        possible = record_possible_failure(subject)
        named = with_violation(possible, name_wrong_read(possible.violation, STALE_READ))
        retried = retry_with_crashes(subject, named)
    assert retried.violation.severity is Severity.FAILURE
    assert retried.violation.fingerprint == "Linearizability/register/stale read"
