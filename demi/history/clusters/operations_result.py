"""Store what the minimizer has found out about the operations of a cluster's run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from demi.core.clusters.client_lines import FIRST_GIVEN_VALUE, is_read_only
from demi.core.clusters.effects import ACQUIRES
from demi.core.clusters.operations import Call, list_scalars
from demi.history.clusters.steps import OperationStep
from demi.trace.model import Trace, stored_in_footer

OPERATIONS = "operations"
"""The footer key of an `OperationsResult`."""


@dataclass(frozen=True, slots=True)
class OperationsResult:
    """What the minimizer has found out about the operations of a run.

    Attributes:
        before: How many there were between the start and the failure, once the faults were reduced.
        is_minimal: Whether the run was seen to pass without each one that is left.
        obstacle: Why the run still has its steady clients, if so.
        keeps_rounds: Whether an operation may depend on the results of earlier ones.
        is_from_burst: Whether the steady clients have needed a burst.
        is_independent: With `keeps_rounds`, whether those that are left make sense whatever the results.
    """

    before: int
    is_minimal: bool = False
    obstacle: str = ""
    keeps_rounds: bool = False
    is_from_burst: bool = False
    is_independent: bool = False


def operations_result_of(trace: Trace) -> OperationsResult | None:
    return stored_in_footer(trace.footer, OPERATIONS, OperationsResult)


def may_depend_on_results(operations: Sequence[OperationStep]) -> bool:
    """Return whether a generator might not have chosen some write, had an earlier result been another.

    A write that follows reads must carry nothing but new values and keys. A decision, such as that on a lock,
    may oblige its client to an operation that the run did not live to see.
    """
    rounds: dict[object, list[Call]] = {}
    for step in operations:
        call = step.call
        earlier = rounds.setdefault(step.round, [])
        if isinstance(call.result, bool) or call.effect == ACQUIRES:
            return True
        if earlier and not is_read_only(call.name):
            seen = " ".join(one.response for one in earlier)
            is_new = all(
                (isinstance(one, str) or (type(one) is int and one >= FIRST_GIVEN_VALUE))
                and str(one) not in seen
                for one in list_scalars(call.arguments)
            )
            if not (is_new and all(is_read_only(one.name) for one in earlier)):
                return True
        earlier.append(call)
    return False
