"""List the faults, the elections and the silent servers around a lost value or an outage."""

from __future__ import annotations

import re
from collections.abc import Iterator

from demi.core.events import Kind
from demi.core.invariant import AVAILABLE, list_cited_values
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import without_prefix
from demi.faults.clusters.roles import is_leading_role
from demi.faults.kinds import Role
from demi.faults.recognize import kind_of_entry
from demi.machine.tcp import ACCEPTED, CONNECT, RESET
from demi.render.client_story import describe_fault
from demi.trace.clusters.sequence import sequence_of
from demi.trace.model import UNSYNCED, Entry, Trace

FAULTS_MAX = 8
ELECTIONS_MAX = 4
POWER_LOSSES_MAX = 3
_LEADER = r"\b(?:leader|primary|master)\b"
_ELECTION = re.compile(rf"(?i)\b(?:new|became|becoming|elected|entering)\b.{{0,40}}{_LEADER}")


def cited_values(trace: Trace) -> set[str]:
    """Return the distinctive values that the violation cites, such as a written value or a hash."""
    return list_cited_values(trace.violation.detail) if trace.violation else set()


def has_value_story(trace: Trace) -> bool:
    """Return whether the violation lists what became of a value that the nodes have logged."""
    return bool(trace.violation and trace.violation.detail.rows and find_writer(trace))


def find_writer(trace: Trace) -> str:
    """Return the node that has logged a cited value first, or "" if none has."""
    cited = cited_values(trace)
    logged = ((entry.name.node, line) for entry in trace for line in entry.log)
    return next((node for node, line in logged if any(value in line for value in cited)), "")


def summarize_story(trace: Trace, unit: str = "step") -> list[tuple[int, str]]:
    """Return the steps that explain a lost write, a stale read or an outage, each with one sentence.

    Those are the faults, the changes of leader, and the servers that the affected one no longer hears from.
    The list is empty for any other violation. `unit` is the word for a position in the run.
    """
    violation = trace.violation
    entries = trace.entries
    is_outage = violation is not None and violation.invariant == AVAILABLE and violation.detail.rows
    if not (is_outage or has_value_story(trace)):
        return []
    steps = (step for step, entry in enumerate(entries, 1) if _is_fault(entry))
    faults = [(step, text) for step in steps if (text := describe_fault(entries, step, unit))]
    if (earlier := len(faults) - FAULTS_MAX) > 1:
        faults[:earlier] = [(faults[0][0], f"{earlier} faults that are not listed here begin")]
    # A causal sequence shows the elections that matter, so there is no need to guess.
    guesses = faults and sequence_of(trace) is None
    elections = _find_elections(trace, faults[0][0])[-ELECTIONS_MAX:] if guesses else []
    story = [
        *faults,
        *find_unsynced(trace),
        *elections,
        *_find_silences(trace),
    ]
    if violation is not None and is_outage:  # The table of rows cuts a long error off.
        story.append(
            (len(trace), f"the client last logs: {' '.join(violation.detail.rows[-1][1:])}")
        )
    return sorted(story, key=lambda one: one[0])


def find_unsynced(trace: Trace) -> list[tuple[int, str]]:
    """Return what the last power losses have taken from the disks."""
    return [
        (step, f"{entry.name.node} had not synced {', '.join(map(str, lost))}")
        for step, entry in enumerate(trace, 1)
        if isinstance(lost := entry.extra.get(UNSYNCED), list)
    ][-POWER_LOSSES_MAX:]


def _find_silences(trace: Trace) -> Iterator[tuple[int, str]]:
    """Yield the servers from which the node of the violation has got no data since the cited values were
    written, or else since the last fault.
    """
    cited = cited_values(trace)
    entries = [*enumerate(trace.entries, 1)]
    begun = {value: step for step, e in entries[::-1] for value in cited if value in "".join(e.log)}
    faults = (step for step, entry in entries if _is_fault(entry))
    since = max(begun.values()) if begun else max(faults, default=0)
    for node in trace.violation.detail.nodes[:1] if trace.violation else ():
        heard = {
            entry.name.peer: step
            for step, entry in entries
            if entry.name.kind == Kind.DELIVER and entry.name.node == node and not entry.fell
            if entry.name.label not in (CONNECT, ACCEPTED, RESET)
            and entry.name.peer != WORKLOAD_CLIENT
        }
        for peer, step in sorted(heard.items()):
            if step < since:
                yield len(trace), f"{node} has got no data from {peer} since step {step}"
                if _has_half_open_connection(trace, node, peer):
                    why = "whose power loss closed none"
                    yield len(trace), f"{node} has opened no new connection to {peer}, {why}"


def _has_half_open_connection(trace: Trace, node: str, peer: str) -> bool:
    """Return whether a node has connected to a peer, but not since the peer last lost power."""
    has_connected = is_half_open = False
    for entry in trace:
        name = entry.name
        if (name.peer, name.node, name.label) == (node, peer, CONNECT):
            has_connected = True
            is_half_open = False
        elif name.node == peer and (kind := kind_of_entry(entry)) and kind.loses_power:
            is_half_open = has_connected
    return is_half_open


def _find_elections(trace: Trace, first_step: int) -> list[tuple[int, str]]:
    """Return the changes of leader from a step on, by the nodes' observed state or else by their logs."""
    observed = []
    logged = []
    previous = ""
    for step, entry in enumerate(trace.entries[first_step:], first_step + 1):
        node = entry.name.node
        if is_leading_role(role := str(entry.delta.get("role", ""))):
            observed.append((step, f"{node} becomes {role.lower()}"))
        for line in filter(_ELECTION.search, entry.log):
            if (text := without_prefix(line)) != previous:  # Each follower may repeat it.
                logged.append((step, f"{node} logs: {text}"))
            previous = text
    return observed or logged


def _is_fault(entry: Entry) -> bool:
    kind = kind_of_entry(entry)
    return kind is not None and kind.role is not Role.REPAIR
