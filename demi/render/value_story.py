"""Follow the value that a violation names through a run: who wrote it, and which messages carried it."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

from demi.core.events import Kind
from demi.trace.model import Entry, Trace

CITED_CHARACTERS_MIN = 6
"""A shorter word with a digit is the name of a node or a count, and would match by chance."""
LINES_PER_NODE = 2
"""For the writer of a value, those are the request and its acknowledgement."""
NUMBERS = re.compile(r"\w*\d\w*")


def cited_values(trace: Trace) -> set[str]:
    """Return the distinctive values in the text of the violation, such as a written value or a hash."""
    words = NUMBERS.findall(trace.violation.detail.text) if trace.violation else []
    return {word for word in words if len(word) >= CITED_CHARACTERS_MIN}


def has_value_story(trace: Trace) -> bool:
    """Return whether the violation lists what became of a value that the nodes have logged."""
    return bool(trace.violation and trace.violation.detail.rows and find_writer(trace))


def find_writer(trace: Trace) -> str:
    """Return the node that has logged a cited value first, or "" if none has."""
    cited = cited_values(trace)
    logged = ((entry.name.node, line) for entry in trace for line in entry.log)
    return next((node for node, line in logged if any(value in line for value in cited)), "")


def follow_values(trace: Trace) -> Iterator[tuple[int, str]]:
    """Yield the steps that tell the story of the cited values, each with a description.

    Those are each node's first log lines with a value, its first delivery on each link, and the last
    delivery to a node before a fault hits it while the value is in the system.
    """
    cited = sorted(cited_values(trace))
    lines, links = Counter[str](), set[tuple[str, str, str]]()
    last_deliveries: dict[str, int] = {}
    for step, entry in enumerate(trace, 1):
        name = entry.name
        if name.kind == Kind.DELIVER and not entry.fell and entry.msg is not None:
            last_deliveries[name.node] = step
            for value in (value for value in cited if value in str(entry.msg)):
                if (name.peer, name.node, value) not in links:
                    links.add((name.peer, name.node, value))
                    yield step, f"{name.peer} to {name.node}: {name.label} carries {value}"
        elif _is_fault(entry) and (links or lines) and name.node in last_deliveries:
            before = last_deliveries.pop(name.node)
            last = trace.entries[before - 1].name
            yield before, f"{last.node} last hears {last.label} from {last.peer}"
        for line in entry.log:
            if lines[name.node] < LINES_PER_NODE and any(value in line for value in cited):
                lines[name.node] += 1
                yield step, f"{name.node}: {line}"


def _is_fault(entry: Entry) -> bool:
    is_repair = entry.name.kind in (Kind.RESTART, Kind.HEAL) or entry.name.label == "resume"
    return entry.is_external and not is_repair
