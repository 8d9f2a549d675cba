"""Lay out the report of a target's violation, so that it describes one run and fits one screen."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from demi.console.writer import WIDTH, Line, layout
from demi.core.formatting import plural
from demi.render.cause import find_sites_and_step
from demi.render.cells import Row, ansi
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.jobs import JOB_ROWS, follow_job
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.chart.story import Rank, format_story, format_with_chart, tell_story
from demi.render.headline import describe_lead
from demi.render.network import describe_inputs, topology_of
from demi.render.network_picture import describe_way, to_plain
from demi.render.summary import list_repeated_messages
from demi.trace.model import Trace

SCREEN_ROWS = 23
"""The last row of a small terminal has the prompt."""
MIN_EXPLAINING_ROWS = 4
CLUE_CHARACTERS = 130
REPRODUCER_ROWS = 2
"""The start, and a wait or the confirmation."""
LATE_ROWS = 8
"""A story that is printed early leaves these to the lead, `needs`, `id`, the finding and `next`."""


class PrintedStory(NamedTuple):
    """The beginning of a report, which has been printed before the rest was known."""

    heading: Line
    chart: Chart

    def begins(self, heading: Line, trace: Trace) -> bool:
        """Return whether the report of a trace would begin with it."""
        printed = self.chart.trace
        if heading != self.heading or trace.violation != printed.violation:
            return False
        return [entry.id for entry in trace] == [entry.id for entry in printed]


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
    lead = _lead_lines(chart)
    return [*story_lines(chart, rows - count_rows(lead)), *lead]


def late_lines(chart: Chart, printed: PrintedStory) -> list[Line]:
    """Return the clues and the lead that the experiments have added since a story was printed."""
    known = {(event.step, event.rank) for event in tell_story(printed.chart)}
    clues = [
        Line("clue", f"at {chart.times[event.step]:.1f} s, {event.text.strip()}"[:CLUE_CHARACTERS])
        for event in tell_story(chart)
        if event.rank in (Rank.MESSAGE, Rank.CLUE) and (event.step, event.rank) not in known
    ]
    return [*clues, *_lead_lines(chart)]


def _lead_lines(chart: Chart) -> list[Line]:
    deciding = find_sites_and_step(chart.trace).deciding
    lead = []
    if deciding is not None and (text := describe_lead(chart, deciding)):
        lead.append(Line(deciding.label, text))
        if deciding.line is not None and deciding.line.text:
            lead.append(Line("", f"  {deciding.line.code[: WIDTH - 12]}", wrap=False))
    return lead


def story_lines(chart: Chart, rows: int) -> list[Line]:
    """Return the chart of a cluster and its story, in about so many rows.

    A numbered story is always whole. If it leaves no room for the chart, only `-v` shows that.
    """
    plain = _is_ascii_only()
    drawn = ChartDrawing(chart, WIDTH - 1, plain).list_rows()
    job_rows = JOB_ROWS + (REPRODUCER_ROWS if chart.reproducer else 0)
    least = job_rows if any(follow_job(chart)) else MIN_EXPLAINING_ROWS
    room = max(least, rows - len(drawn))
    story = format_story(chart, WIDTH, room, plain)
    if chart.reproducer and len(story) + len(drawn) > rows:
        story = format_story(chart, WIDTH, max(least, rows), plain)
        return [*_as_lines(story), *as_details(_as_lines(drawn))]
    return _as_lines(format_with_chart(chart, drawn, story))


def _as_lines(rows: Iterable[Row]) -> list[Line]:
    return [Line("", row.text, room=0, wrap=False, painted=ansi(row)) for row in rows]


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
