"""Rank the functions that run unusual lines, by how likely they are to lead a reader to the defect.

A defect of a replicated system is mostly in how a node deals with a fault that has hit it, and above all
with what it finds afterwards. The weights were chosen on three bugs of HashiCorp's Raft and one of NATS.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import groupby
from math import log2
from typing import NamedTuple

from demi.core.events import REST, Kind
from demi.core.function_names import may_be_lead
from demi.core.locations import WRITES, CodePoint, Suspension
from demi.faults.recognize import is_repair
from demi.machine.tcp import ACCEPTED, CONNECT, RESET
from demi.minimizer.clusters.code_facts import CodeFacts
from demi.trace.model import Entry, Trace

UNHARMED = 0.35
FAULTED = 0.6
RESTARTED = 0.7
REPAIRED = 1.0
"""The weight of a step, by what has last happened to its node. Most of a restart is ordinary start-up."""
LATER_STEP = 0.93
"""The factor for each step with unusual lines that the node has made since then."""
SHARED_LINE = 0.1
CALLED_LINE = 0.25
"""What a line counts if other nodes run it too, and what it counts for the callers of its function."""
MAX_LINES = 10
"""More lines make a function longer, but no more suspect."""
SAME_STEP = 0.75
"""The factor for each likelier function of the same step, which a reader of that step sees anyway."""
NEW_FUNCTION = 0.7
"""A rare branch of a routine function is a decision, and a new function often only its consequence."""
CONNECTING = 0.3
WRITING = 1.5
TESTED = 1.5
CRASHING = 4.0
_CONNECTION_LABELS = CONNECT, ACCEPTED, RESET, "refused", "fin"


class Lead(NamedTuple):
    """The first unusual line that a function runs in a step."""

    weight: float
    position: int
    found: Suspension
    phase: float
    """One of the weights from `UNHARMED` to `REPAIRED`."""
    is_restart: bool


def is_connection_event(entry: Entry) -> bool:
    """Return whether a step only opens or closes a connection."""
    return entry.name.kind == Kind.DELIVER and entry.name.label in _CONNECTION_LABELS


def rank_leads(trace: Trace, code: CodeFacts, tested: Collection[int]) -> list[Lead]:
    """Return the leads of a run, the likeliest first. `tested` are the positions of deciding steps."""
    nodes: defaultdict[CodePoint, set[int]] = defaultdict(set)
    new_lines: defaultdict[int, list[Suspension]] = defaultdict(list)
    for position in code.found:
        for found in code.list_unusual(position):
            line = found.stack[0]
            if found.node not in nodes[line] and may_be_lead(found.stack):
                nodes[line].add(found.node)
                new_lines[position].append(found)
    counts = {line: 1.0 if len(where) == 1 else SHARED_LINE for line, where in nodes.items()}
    routine = {line.function for line in code.routine}
    leads = []
    earlier = Counter[tuple[str, int]]()
    for position, (entry, (since, phase)) in enumerate(
        zip(trace, _find_phases(trace), strict=True)
    ):
        if position not in new_lines:
            continue
        weight = phase * LATER_STEP ** earlier[entry.name.node, since]
        weight *= CONNECTING if is_connection_event(entry) else TESTED if position in tested else 1
        weight *= CRASHING if entry.fail else 1
        if not is_connection_event(entry):
            earlier[entry.name.node, since] += 1
        writes = (one for one in code.found[position] if one.kind == WRITES)
        writing = {line.function for one in writes for line in one.stack if line in code.unusual}
        weighted = []
        is_restart = entry.name.kind == Kind.RESTART
        for found, lines in _count_by_function(new_lines[position], counts):
            function = found.stack[0].function
            factor = (1 if function in routine else NEW_FUNCTION) * log2(1 + lines)
            factor *= WRITING if function in writing else 1
            weighted.append(Lead(weight * factor, position, found, phase, is_restart))
        for rank, lead in enumerate(sorted(weighted, key=lambda lead: -lead.weight)):
            leads.append(lead._replace(weight=lead.weight * SAME_STEP**rank))
    return sorted(leads, key=lambda lead: -lead.weight)


def _count_by_function(
    found: Sequence[Suspension], counts: dict[CodePoint, float]
) -> list[tuple[Suspension, float]]:
    """Return the first of each function's rarest lines, and how many lines it and its callees run."""
    first: dict[str, Suspension] = {}
    sums: defaultdict[str, float] = defaultdict(float)
    called: defaultdict[str, float] = defaultdict(float)
    for one in sorted(found, key=lambda one: -counts[one.stack[0]]):
        line, *callers = one.stack
        first.setdefault(line.function, one)
        sums[line.function] += counts[line]
        for caller in callers:
            called[caller.function] += CALLED_LINE * counts[line]
    # Its callees at most double a function's lines, since one that only dispatches has few of its own.
    return [
        (one, min(sums[name] + called[name], 2 * sums[name], MAX_LINES))
        for name, one in first.items()
    ]


def _find_phases(trace: Trace) -> Iterator[tuple[int, float]]:
    """Yield for each step which burst of inputs and faults has last hit its node, and with what weight."""
    phases: dict[str, tuple[int, float]] = {}
    bursts = groupby(trace, lambda entry: entry.is_external and entry.name.label != REST)
    for number, (is_external, group) in enumerate(bursts):
        entries = [*group]
        # Of the ends of the links that are cut together, the isolated node is the one in all of them.
        hits = Counter(node for entry in entries if is_external for node in entry.name.nodes)
        for entry in entries:
            for node in entry.name.nodes if is_external else ():
                if hits[node] == max(hits.values()):
                    repaired = RESTARTED if entry.name.kind == Kind.RESTART else REPAIRED
                    phases[node] = number, repaired if is_repair(entry.external()) else FAULTED
            yield phases.get(entry.name.node, (0, UNHARMED))
