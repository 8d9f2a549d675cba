"""A standstill that ends with its fault shows only to clients that work while that fault is in force."""

import re

import pytest

from demi.core.clusters.client_lines import OK
from demi.core.clusters.operations import Call
from demi.export.scenario import write_scenario
from demi.faults import kinds
from demi.faults.clusters.load import ListedOperation
from demi.history.clusters.steps import InjectionStep, OperationStep, Step, StepList


@pytest.mark.parametrize("is_standstill", [True, False])
def test_the_clients_of_a_scenario_return_before_the_repair_of_a_standstill(is_standstill):
    call = Call("n1", "add", [1], began=2, status=OK)
    steps = (
        OperationStep(1.0, 2, "add", "", ListedOperation("n1", "add", (1,)), call),
        InjectionStep(2.0, 3, "pause", "", kinds.PAUSE.at("n1", group="pause")),
    )
    listed = StepList(Step(0.0, 1, "", ""), steps, Step(3.0, 4, "", ""), is_standstill)
    source = write_scenario(listed.with_repairs(9.0), 3.0)
    names = "rest_clients", "pause", *["resume_clients"] * is_standstill, "resume"
    assert re.findall(r"(rest_clients|pause|resume\w*)\(", source) == [*names]
