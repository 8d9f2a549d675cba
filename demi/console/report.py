"""Lay out the report of a target's violation, so that it describes one run and fits one screen."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace

from demi.console.writer import WIDTH, Line, layout
from demi.core.formatting import plural
from demi.render.cause import find_sites_and_step
from demi.render.cells import ansi
from demi.render.chart.drawing import ChartDrawing
from demi.render.chart.jobs import JOB_ROWS, follow_job
from demi.render.chart.model import Chart
from demi.render.chart.story import format_story, format_with_chart
from demi.render.headline import describe_lead
from demi.render.network import describe_inputs, topology_of
from demi.render.network_picture import describe_way, to_plain
from demi.render.summary import list_repeated_messages
from demi.trace.model import Trace

SCREEN_ROWS = 23
"""The last row of a small terminal has the prompt."""
MIN_EXPLAINING_ROWS = 4
REPRODUCER_ROWS = 2
"""The start, and a wait or the confirmation."""


def count_rows(lines: Iterable[Line]) -> int:
    """Return the rows that some lines take without `-v`."""
    return sum(len(layout(line)) for line in lines if not line.is_detail)


def as_details(lines: Iterable[Line]) -> list[Line]:
    """Return lines that only `-v` shows."""
    return [replace(line, is_detail=True) for line in lines]


def _is_ascii_only() -> bool:
    return "utf" not in (getattr(sys.stdout, "encoding", None) or "utf-8").lower()


def chart_lines(chart: Chart, rows: int) -> list[Line]:
    """Return the chart of a cluster, its story, and its lead if it has one, in about so many rows."""
    deciding, plain = find_sites_and_step(chart.trace).deciding, _is_ascii_only()
    lead = []
    if deciding is not None and (text := describe_lead(chart, deciding)):
        lead.append(Line(deciding.label, text))
        if deciding.line is not None and deciding.line.text:
            lead.append(Line("", f"  {deciding.line.code[: WIDTH - 12]}", wrap=False))
    drawn = ChartDrawing(chart, WIDTH - 1, plain).list_rows()
    job_rows = JOB_ROWS + (REPRODUCER_ROWS if chart.reproducer else 0)
    least = job_rows if any(follow_job(chart)) else MIN_EXPLAINING_ROWS
    room = max(least, rows - len(drawn) - count_rows(lead))
    drawn = format_with_chart(chart, drawn, format_story(chart, WIDTH, room, plain))
    return [*(Line("", row.text, room=0, wrap=False, painted=ansi(row)) for row in drawn), *lead]


def context_lines(trace: Trace) -> list[Line]:
    """Return the messages that a node has taken twice, or a network's inputs and the way of its packets."""
    if (topology := topology_of(trace)) is None:
        return [Line("", text) for text in list_repeated_messages(trace)]
    way = (
        [Line("way", to_plain(describe_way(topology.way), _is_ascii_only()))]
        if topology.way
        else []
    )
    inputs = describe_inputs(trace) if trace.header.parent else []
    return [
        *way,
        *(Line("" if index else "inputs", text, hang=2) for index, text in enumerate(inputs)),
    ]


def fit_lines(lines: Sequence[Line], rows: int) -> list[Line]:
    """Leave to `-v` those lines in the middle for which there is no room."""
    rows = max(rows, MIN_EXPLAINING_ROWS)
    lines = [
        replace(line, wrap=True, hang=6)
        if not line.wrap and line.room + len(line.text) > WIDTH
        else line
        for line in lines
    ]
    if count_rows(lines) <= rows:
        return [*lines]
    first = end = len(lines) // 2
    while count_rows([*lines[:first], *lines[end:]]) >= rows:
        if first > len(lines) - end:
            first -= 1
        else:
            end += 1
    hint = Line("", f"... (-v shows {plural(end - first, 'more line')})")
    return [*lines[:first], hint, *as_details(lines[first:end]), *lines[end:]]
