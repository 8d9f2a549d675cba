"""Write a trace as a log with vector clocks, which ShiViz opens."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from demi.export.steps import Source, outside_lane_name, steps, violation_line
from demi.trace.causality import Causality
from demi.trace.model import Trace

PARSER = r"(?<event>.*)\n(?<host>\S*) (?<clock>{.*})"

DELIMITER = "^=== (?<trace>.*) ===$"


def write_shiviz(source: Source) -> str:
    """Return a ShiViz log of a run, together with its original if that is known."""
    if source.original is None:
        return "\n".join([PARSER, "", *_events(source.drawn)]) + "\n"
    lines = [PARSER, DELIMITER]
    for label, trace in (("original", source.original), ("minimized", source.drawn)):
        lines += [f"=== {label} ===", *_events(trace)]
    return "\n".join(lines) + "\n"


def _events(trace: Trace) -> Iterator[str]:
    """Yield two log lines per step: its description, then its node and vector clock."""
    order = Causality(trace)
    nowhere = outside_lane_name(trace)
    for index, step in enumerate(steps(trace, order)):
        bad = f"  {violation_line(trace)}" if step.violates else ""
        clock = {node or nowhere: count for node, count in order.vector_clock(index).items()}
        yield f"{step.id}  {step.text}{bad}"
        yield f"{step.node} {msgspec.json.encode(clock).decode()}"
