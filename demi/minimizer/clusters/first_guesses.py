"""Guess which operations of a run its failure needs, before any list of them is known to fail."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from demi.core.clusters.client_lines import OK, is_for_requests, is_read_only, parse_ranges
from demi.core.clusters.evidence import MISSING
from demi.core.invariant import Violation
from demi.faults.clusters.load import ListedOperation
from demi.faults.clusters.roles import Message
from demi.history.clusters.late_messages import find_late_messages
from demi.history.clusters.steps import OperationStep, Step, StepList, WaitStep
from demi.minimizer.clusters.shrink import Edit, Edits
from demi.trace.clusters.calls import find_cited, find_evidence, read_history
from demi.trace.model import Trace

OVERTAKINGS = 12
"""The cited operations of a burst are tried with so many orders of their messages."""
WHOLE_ORDERS = 3
"""All operations are tried with so many."""
MAX_SINGLE_KINDS = 6
MAX_KINDS_TOGETHER = 4
"""So many kinds of late messages are tried alone, and up to so many together. All four are guesses."""
REREAD_SHARES = 0.3, 0.6, 1.0
"""A lost value is read at these shares of a chain's longest wait, which has had room for an election."""


def list_cited(trace: Trace, violation: Violation, source: StepList) -> list[OperationStep]:
    """Return the operations that prove a violation, and the first that has read each value at issue."""
    calls = read_history(trace)
    evidence = find_evidence(violation, calls)
    if evidence is None:
        return []
    cited = find_cited([evidence.wrong, *evidence.causes], calls)
    for value in evidence.values:
        reads = (
            call
            for call in calls
            if call.status == OK and any(value in run for run in parse_ranges(call.response))
        )
        cited += filter(None, [next(reads, None)])
    places = {call.began for call in cited}
    return [step for step in source.operations if step.call.began in places]


def repeat_wrong_read(trace: Trace, chain: StepList, servers: Sequence[str]) -> StepList | None:
    """Return a list that only asks each server for what a chain has lost, if a read can show that."""
    evidence = trace.violation.detail.evidence if trace.violation else None
    if not (chain.has_confirmation and evidence and evidence.symptom == MISSING):
        return None
    reads = find_cited([evidence.wrong], read_history(trace))
    if not (reads and is_read_only(reads[0].name)):
        return None
    read = ListedOperation.of(reads[0])
    longest = chain.longest_trigger_seconds
    steps = tuple(
        OperationStep(share * longest, 0, "", "", read._replace(client=server), reads[0])
        for share in REREAD_SHARES
        for server in servers
    )
    return StepList(Step(0.0, 0, "", ""), steps, steps[-1], has_confirmation=False)


def list_guesses(
    trace: Trace, source: StepList, cited: Sequence[OperationStep], *, is_order_varied: bool
) -> Edits:
    """Yield lists with all faults in place, and ever more of the operations."""
    operations = source.operations
    # A refused attempt, as for a lock, would tie its round to that of another client.
    refused = [step for step in operations if step.call.result is False and step not in cited]

    def keep(kept: Iterable[OperationStep]) -> StepList:
        groups = {step.group for step in (*cited, *kept)}
        gone = {id(step) for step in operations if step.group not in groups or step in refused}
        return replace(source, steps=tuple(step for step in source.steps if id(step) not in gone))

    is_write = trace.header.effects.is_write
    related = _list_related(source, cited)
    writes = [step for step in operations if is_write(step.operation.name)]
    yield Edit("cited", keep(()))
    # Those of a chain or a relay were aimed.
    requested = [step for step in operations if is_for_requests(step.operation.client)]
    yield Edit("requested writes", keep(step for step in requested if step in writes))
    yield Edit("requested", keep(requested))
    yield Edit("related", keep(related))
    yield Edit("writes", keep([*related, *writes]))
    yield Edit("all", source)
    if is_order_varied:
        first = min((step.position for step in cited), default=source.start.position)
        last = max((step.call.step or len(trace) for step in cited), default=len(trace))
        late = [*guess_late_kinds(trace, first, last)]
        for name, steps, most in ("cited", keep(()), OVERTAKINGS), ("all", source, WHOLE_ORDERS):
            yield from (Edit((name, kinds), replace(steps, late=kinds)) for kinds in late[:most])
            for number in range(most if steps.operations else 0):
                yield Edit((name, number), replace(steps, overtaking=number))


def _list_related(source: StepList, cited: Sequence[OperationStep]) -> list[OperationStep]:
    """Return the rounds of some operations, and the first failure of each kind after each injection.

    Such an operation may take effect late, or only make its client connect again.
    """
    rounds = {step.round for step in cited}
    related = []
    failed = set[tuple[str, str]]()
    for step in source.steps:
        if isinstance(step, OperationStep):
            kind = step.operation.client, step.operation.name
            if step.round in rounds or (step.call.status != OK and kind not in failed):
                related.append(step)
            if step.call.status != OK:
                failed.add(kind)
        elif not isinstance(step, WaitStep):
            failed.clear()
    return related


def guess_late_kinds(trace: Trace, start: int, end: int) -> Iterator[tuple[Message, ...]]:
    """Yield sets of the kinds that were late between two steps, each in the order of their arrival."""
    arrivals: dict[Message, int] = {}
    for message in find_late_messages(trace, start, end):
        arrivals.setdefault(message.kind, message.arrival_step or len(trace) + 1)
    kinds = [*arrivals]
    yield from ((kind,) for kind in kinds[:MAX_SINGLE_KINDS])
    for count in range(2, min(len(kinds), MAX_KINDS_TOGETHER) + 1):
        yield tuple(sorted(kinds[:count], key=arrivals.__getitem__))
