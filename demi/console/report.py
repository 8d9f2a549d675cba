"""Lay out the description of a violation as lines of the terminal, so that it fits one screen."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from demi.console.writer import HEAD, WIDTH, Line, layout
from demi.core.formatting import count, plural
from demi.render.cells import Row, ansi
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.jobs import JOB_ROWS, follow_job
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.chart.story import Rank, format_story, format_with_chart, tell_story
from demi.render.explanation import Explanation
from demi.render.fact_rows import align_table, choose_facts
from demi.render.facts import Fact, Form, Priority
from demi.render.network_picture import draw_in_ascii
from demi.trace.model import Trace

SCREEN_ROWS = 23
"""The last row of a small terminal has the prompt."""
MIN_EXPLAINING_ROWS = 4
TEXT_MAX = 400
"""The characters of a sentence on the screen, which are five rows."""
CLUE_CHARACTERS = 130
REPRODUCER_ROWS = 2
"""The start, and a wait or the confirmation."""
LATE_ROWS = 8
"""A story that is printed early leaves these to the lead, `needs`, `id`, the finding and `next`."""
PLACE_ROWS = 5
ROWS_PER_SERVER = 2
"""If the violation names a value, its sentence, its place and its rows take these, too."""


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


def shorten(text: str) -> str:
    """Keep the start and the end of a long text. Traces and JSON output hold all of it."""
    if len(text) <= TEXT_MAX:
        return text
    half = TEXT_MAX // 2
    return f"{text[:half]} … {text[-half:]}; {count(len(text))} characters in the trace"


def as_lines(facts: Iterable[Fact]) -> list[Line]:
    """Return a line for each fact. A line of code stays whole, so that it can be searched for or pasted."""
    lines = []
    for fact in align_table([*facts], WIDTH):
        is_whole = fact.form is Form.CODE or fact.priority > Priority.SUPPORTING
        text = fact.text if is_whole else shorten(fact.text)
        label = fact.label.rstrip()
        line = Line(
            label,
            draw_in_ascii(text) if _is_ascii_only() else text,
            "warn" if fact.style == "warn" else "head",
            room=max(HEAD, len(fact.label)),
            wrap=fact.form is Form.PROSE,
            hang=0 if label else 2,
        )
        lines.append(line)
    return lines


def list_lines(
    explanation: Explanation, rows: int | None, printed: PrintedStory | None = None
) -> list[Line]:
    """Return the story and the facts in about so many rows, and leave the other facts to `-v`.

    Of a story that has been `printed`, only the clues that experiments have added since are returned.
    """
    facts = explanation.list_summary()
    details = [fact for fact in explanation.facts if fact.priority is Priority.DETAIL]
    chart = explanation.chart
    lines = _fit_facts(facts, None if chart else rows)
    story = []
    if chart is not None and printed is not None:
        story = _list_late_clues(chart, printed)
    elif chart is not None:
        story = story_lines(chart, (rows or SCREEN_ROWS) - count_rows(lines))
    return [*story, *lines, *as_details(as_lines(details))]


def _fit_facts(facts: Sequence[Fact], rows: int | None) -> list[Line]:
    """Leave to `-v` the background, and the least important facts for which there is no room."""
    lines = as_lines(facts)
    wanted = {index for index, fact in enumerate(facts) if fact.priority <= Priority.SUPPORTING}
    shown = wanted
    if rows is not None:
        lines = [*map(_wrap_if_long, lines)]
        heights = [count_rows([line]) for line in lines]
        rows = max(rows, MIN_EXPLAINING_ROWS)
        if sum(heights[index] for index in wanted) > rows:
            shown = wanted & choose_facts(facts, heights, rows - 1)  # The hint takes a row.
    lines = [replace(line, is_detail=index not in shown) for index, line in enumerate(lines)]
    if left_out := len(wanted - shown):
        lines.append(Line("", f"... (-v shows {plural(left_out, 'more line')})"))
    return lines


def _wrap_if_long(line: Line) -> Line:
    """The terminal would wrap a long line of code too, but in rows that nobody has counted."""
    if line.wrap or line.room + len(line.text) <= WIDTH:
        return line
    return replace(line, text=line.text[:TEXT_MAX], wrap=True, hang=2 if line.head else 6)


def _list_late_clues(chart: Chart, printed: PrintedStory) -> list[Line]:
    known = {(event.step, event.rank) for event in tell_story(printed.chart)}
    return [
        Line("clue", f"at {chart.times[event.step]:.1f} s, {event.text.strip()}"[:CLUE_CHARACTERS])
        for event in tell_story(chart)
        if event.rank in (Rank.MESSAGE, Rank.CLUE) and (event.step, event.rank) not in known
    ]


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
        return [*_paint(story), *as_details(_paint(drawn))]
    return _paint(format_with_chart(chart, drawn, story))


def _paint(rows: Iterable[Row]) -> list[Line]:
    return [Line("", row.text, room=0, wrap=False, painted=ansi(row)) for row in rows]
