"""A finding can be checked only while its target has the faults that it needs."""

import pytest

import demi
from demi.core.target import configure
from demi.faults import kinds
from demi.fuzzer.clusters.failing_run import find_undeclared
from demi.history.clusters.steps import InjectionStep, Step, StepList
from demi.scheduler.execute import Subject


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("options", "missing"),
    [
        ({}, ""),
        ({"faults": ["power_loss", "torn_write"]}, ""),
        ({"faults": ["power_loss"]}, "the fault torn_write"),
        ({"faults": ["crash"]}, "the fault torn_write"),
    ],
)
def test_the_default_faults_include_a_torn_write(options, missing):
    target = demi.replicated("store", {"n1": "sleep 1"}, add="true", read="true", **options).target
    tear = InjectionStep(1.0, 1, "", "", kinds.TORN_WRITE.at("n1"))
    steps = StepList(Step(0.0, 0, "", ""), (tear,), Step(2.0, 2, "", ""), has_confirmation=False)
    with Subject(target, configure(target)) as subject:
        assert find_undeclared(subject, steps) == missing
