"""A standstill that ends with its fault shows only to clients that work while that fault is in force."""

import pytest

from demi.core.clusters.client_lines import OK
from demi.core.clusters.cues import After
from demi.core.clusters.operations import Call
from demi.export.scenario import write_steps
from demi.faults import kinds
from demi.faults.clusters.load import ListedOperation
from demi.faults.clusters.plan import Injection
from demi.history.clusters.reproducer import InjectionStep, OperationStep, Reproducer, Step


@pytest.mark.parametrize("is_standstill", [True, False])
def test_the_clients_of_a_scenario_rest_unless_they_have_to_show_a_standstill(is_standstill):
    call = Call("n1", "add", [1], began=2, status=OK)
    steps = (
        OperationStep(1.0, 2, "add", "", ListedOperation("n1", "add", (1,)), call),
        InjectionStep(2.0, 3, "pause", "", kinds.PAUSE.at("n1", group="pause")),
    )
    listed = Reproducer(Step(0.0, 1, "", ""), steps, Step(3.0, 4, "", ""), is_standstill)
    repair = Injection(kinds.RESUME.at("n1", group="pause"), After(9.0))
    source = write_steps(listed.with_repairs([repair]), 3.0)
    assert ("run.rest_clients()" in source) != is_standstill
    assert source.index("pause(") < source.index("resume(") and "demi_rest" not in source
