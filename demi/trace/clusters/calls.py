"""Derive the history of a workload's clients from a trace of any release, with the evidence against it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from operator import attrgetter

from demi.core.clusters.client_lines import BEGINS, MALFORMED, SETUP, is_for_fills
from demi.core.clusters.effects import ONLY_READS, WRITES_KEY
from demi.core.clusters.evidence import (
    DISAGREEMENT,
    MISSING,
    OUTAGE,
    REVIVED,
    WRONG_RESULT,
    CitedCall,
    Evidence,
    cite,
)
from demi.core.clusters.operations import Call, History, list_scalars, parse_events
from demi.core.invariant import AVAILABLE, CRASH, FAILOVER, Violation
from demi.core.locations import WORKLOAD_CLIENT
from demi.trace.model import Trace


def read_history(trace: Trace) -> list[Call]:
    """Return the calls of the workload, in the order in which they have begun.

    Of the thousands that a fill makes, only those count that the violation cites.
    """
    history = History()
    nodes = {*trace.header.nodes}
    if WORKLOAD_CLIENT not in nodes:
        return []
    for step, entry in enumerate(trace.entries, 1):
        if entry.log and entry.name.node == WORKLOAD_CLIENT:
            for event in parse_events(entry.log):
                if event.is_of_workload and event.server in nodes:
                    history.add_event(event, step)
    evidence = trace.violation.detail.evidence if trace.violation else None
    cited = {evidence.wrong, *evidence.causes} if evidence else set()
    calls = [
        call
        for call in history.calls
        if call.name != SETUP and (not is_for_fills(call.client) or CitedCall.of(call) in cited)
    ]
    effects = trace.header.effects
    for call in calls:
        call.effect = effects.find(call.name)
    return calls


def read_operations(trace: Trace) -> list[Call]:
    """Return the calls that have an outcome, in the order in which they have ended."""
    ended = (call for call in read_history(trace) if call.status not in (BEGINS, MALFORMED))
    return sorted(ended, key=attrgetter("ended"))


def find_cited(cited: Iterable[CitedCall | None], calls: Sequence[Call]) -> list[Call]:
    """Return those of some calls that are cited."""
    wanted = {*cited}
    return [call for call in calls if CitedCall.of(call) in wanted]


def find_evidence(violation: Violation, operations: Sequence[Call]) -> Evidence | None:
    """Return the evidence for a violation, or None if it is not about the clients' operations."""
    if violation.detail.evidence is not None or violation.invariant == CRASH:
        return violation.detail.evidence
    evidence = _infer_from_sentence(violation, operations)
    waited = re.search(r"; no progress for ([\d.]+) virtual seconds$", violation.detail.text)
    return evidence._replace(seconds=float(waited[1])) if waited else evidence


def _infer_from_sentence(violation: Violation, operations: Sequence[Call]) -> Evidence:
    """Traces up to release 0.7.0 have only a sentence, and so has an invariant that the user has written."""
    detail = violation.detail
    own = [call for call in operations if call.server in detail.nodes]
    if violation.invariant in (AVAILABLE, FAILOVER):
        named = re.search(r"served? (\w+)", detail.text)
        server = next(iter(detail.nodes), "")
        return Evidence(OUTAGE, CitedCall(server, 0, named[1] if named else "acquire"))
    if key := re.match(r"the servers disagree on (\w+)", detail.text):
        writes = [call for call in operations if (call.effect, call.key) == (WRITES_KEY, key[1])]
        reads = (call for call in reversed(own) if (call.effect, call.key) == (ONLY_READS, key[1]))
        return cite(DISAGREEMENT, next(reads, None), writes)
    values = [*map(int, re.findall(r"\b\d{6,18}\b", detail.text))]
    causes = [
        call for call in operations if any(one in values for one in list_scalars(call.arguments))
    ]
    if detail.is_hang:
        return cite(REVIVED if detail.key.startswith("removed") else MISSING, None, causes, values)
    holders = [call for label, call, _ in detail.rows if label == "holds"]
    grants = [call for call in operations if call.result is True]
    causes += [call for call in grants[:-1] if str(call) in holders][-1:]
    last = next((call for call in reversed(own) if call.step == violation.step + 1), None)
    expected = re.search(r"before it the value is (\w+)$", detail.text)
    return cite(WRONG_RESULT, last, causes, values, expected[1] if expected else "")
