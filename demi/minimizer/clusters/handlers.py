"""Find the code behind the steps that matter to a failure, even if a healthy cluster runs it too.

A wrong line need not be unusual, but then its step is still singled out: by an experiment, by the value
that the violation cites, or as the sender of a message that meets the damage.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from demi.core.clusters.client_lines import BEGINS
from demi.core.clusters.operations import parse_events
from demi.core.events import Kind
from demi.core.invariant import list_cited_values
from demi.core.locations import SENDS, SENT, SERVER_TASK, WORKLOAD_CLIENT
from demi.trace.locations import Location, locations_in
from demi.trace.model import Entry, Trace


def _is_message(entry: Entry) -> bool:
    return entry.name.kind == Kind.DELIVER and not entry.fell


def _cite_values(trace: Trace) -> list[str]:
    return sorted(list_cited_values(trace.violation.detail)) if trace.violation else []


def find_first_carriers(trace: Trace) -> list[int]:
    """Return the steps in which a value that the violation cites first reaches each server."""
    cited = _cite_values(trace)
    first: dict[tuple[str, str], int] = {}
    for position, entry in enumerate(trace if cited else ()):
        if _is_message(entry) and entry.name.node != WORKLOAD_CLIENT:
            text = str(entry.msg)
            for value in (value for value in cited if value in text):
                first.setdefault((entry.name.node, value), position)
    return sorted({*first.values()})


def find_acknowledgements(trace: Trace) -> list[int]:
    """Return the steps in which the client gets the response to its write of each cited value."""
    responses = [
        (position, event.arguments)
        for position, entry in enumerate(trace)
        if entry.name.node == WORKLOAD_CLIENT and _is_message(entry)
        for event in parse_events(entry.log)
        if event.status != BEGINS
    ]
    first = (
        next((position for position, call in responses if value in call), None)
        for value in _cite_values(trace)
    )
    return sorted({position for position in first if position is not None})


def find_sending_steps(trace: Trace, deliveries: Sequence[int]) -> dict[int, int]:
    """Return for some deliveries the steps that have sent their messages."""
    positions = {entry.id: position for position, entry in enumerate(trace)}
    causes = {position: trace.entries[position].cause for position in deliveries}
    return {position: positions[cause] for position, cause in causes.items() if cause in positions}


def find_senders(trace: Trace, deliveries: Sequence[int]) -> Iterator[tuple[int, Location]]:
    """Yield the step and the stack with which a watched server has sent each of some messages."""
    for delivery, position in find_sending_steps(trace, deliveries).items():
        for location in locations_in(trace.entries[delivery].extra):
            if (location.kind, location.task) == (SENT, SERVER_TASK):
                yield position, Location(SENDS, location.node, "", location.frames)
