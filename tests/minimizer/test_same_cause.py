"""Minimizing does not turn one bug into another with its symptom, and a known bug masks no other."""

from pathlib import Path

import pytest

from demi.core.clusters.run_code import FindingCode
from demi.core.target import configure
from demi.engine.clusters.triage import separate_from_known
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import record_run
from demi.minimizer.clusters.same_cause import is_another_cause
from demi.minimizer.driver import first_run, minimize
from demi.scheduler.execute import Subject, with_config
from demi.scheduler.run_code import watch_trace

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

FOLDER = Path(__file__).with_name("two_defects")


@pytest.fixture
def subject():
    target = load_target(str(FOLDER / "target.py"), read_configuration(FOLDER)).target
    with Subject(target, configure(target)) as opened:
        yield opened


def record(subject, scenario):
    with with_config(subject, configure(subject.target, settings={"scenario": scenario})) as own:
        plan = make_plan(own.target, own.config, (), "", 3, 0, seed=0)
        return record_run(own, plan, 0, confirms=False, locate=False)


@pytest.mark.parametrize(("smaller", "is_other"), [("full_block", True), ("after_pause", False)])
def test_a_result_that_runs_other_code_has_another_cause(subject, smaller, is_other):
    original = record(subject, "after_pause")
    runs = first_run(subject, original), first_run(subject, record(subject, smaller))
    assert is_another_cause(subject, original.header.seed, *runs) is is_other


def test_a_run_with_two_bugs_is_reduced_to_the_one_that_is_not_known(subject):
    easy, both = record(subject, "full_block"), record(subject, "both")
    assert easy.violation.fingerprint == both.violation.fingerprint
    known = watch_trace(subject, easy)
    findings = [FindingCode((known,))]
    assert separate_from_known(subject, easy, known, findings, 600) is None
    separate = separate_from_known(subject, both, watch_trace(subject, both), findings, 600)
    result = minimize(subject, separate, other_bugs=[known], tests_all_steps=False).trace
    assert (result.externals, result.header.seed) == (4, both.header.seed)
    assert not watch_trace(subject, result).may_show(known)
