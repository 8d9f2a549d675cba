"""A finding can be checked only while its target has the faults that it needs."""

import pytest

import demi
from demi.core.clusters.cues import After
from demi.core.target import configure
from demi.faults import kinds
from demi.faults.clusters.plan import Episode, FaultPlan, Injection
from demi.fuzzer.clusters.trials import find_undeclared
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
    tear = Injection(kinds.TORN_WRITE.at("n1"), After(1.0))
    plan = FaultPlan((Episode((tear,), 1.0, 1.0, None),), 2.0)
    with Subject(target, configure(target)) as subject:
        assert find_undeclared(subject, plan) == missing
