"""Give a list of steps its two forms: with the listed operations, and beside the steady clients."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from demi.core.clusters.client_lines import FIRST_GIVEN_VALUE
from demi.core.clusters.operations import list_scalars
from demi.faults.clusters.load import BURST_ROUNDS, make_burst
from demi.history.clusters.operations_result import operations_result_of
from demi.history.clusters.steps import InjectionStep, OperationStep, Step, StepList
from demi.trace.clusters.calls import read_history
from demi.trace.model import Trace


def list_forms(trace: Trace, steps: StepList, has_dependent_operations: bool) -> list[StepList]:
    """Return the forms of a trace's list that mean the same in a run with another start, its own first.

    If the operations of a workload depend on earlier results, as the release of a lock does, a fix may make a
    listed one wrong. Such a list keeps its operations only if the minimizer has found them independent.
    """
    if steps.has_steady_clients:
        return [steps]
    result = operations_result_of(trace)
    steady = with_steady_clients(steps, needs_burst=bool(result and result.is_from_burst))
    if has_dependent_operations and not (result and result.is_independent):
        return [steady]
    earlier = (call for call in read_history(trace) if call.first_step <= steps.start.position)
    of_start = [value for call in earlier for value in list_scalars(call.arguments)]
    return [_with_new_values(steps, of_start), steady]


def with_steady_clients(steps: StepList, *, needs_burst: bool) -> StepList:
    """Let the steady clients make the operations. If they need a burst, it comes where those began."""
    kept: list[Step] = []
    for step in steps.steps:
        if not isinstance(step, OperationStep):
            kept.append(step)
        elif needs_burst and step is steps.operations[0]:
            burst = make_burst(BURST_ROUNDS)
            kept.append(InjectionStep(step.seconds, step.position, burst.id, step.leader, burst))
    return StepList(
        steps.start, tuple(kept), steps.end, steps.has_confirmation, has_steady_clients=True
    )


def _with_new_values(steps: StepList, of_start: Sequence[object]) -> StepList:
    """Move the written values to a range that no steady client uses, so that the list fits another start.

    `of_start` has the values that the steady clients have written before the list.
    """
    values: dict[int, int] = {}

    def renumber(argument: Any) -> Any:
        if isinstance(argument, list | tuple):
            return type(argument)(map(renumber, argument))
        if isinstance(argument, int) and argument >= FIRST_GIVEN_VALUE and argument not in of_start:
            return values.setdefault(argument, FIRST_GIVEN_VALUE + len(values))
        return argument

    def change(step: OperationStep) -> OperationStep:
        arguments = renumber(step.operation.arguments)
        return replace(step, operation=step.operation._replace(arguments=arguments))

    return steps.changing(OperationStep, change)
