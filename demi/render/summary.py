"""Lay out the text above and below the lanes: what ran, and the description of its violation.

A target may also have drawn its system at the violation. That drawing is stored in the trace and is
escaped like any other text from it.
"""

from __future__ import annotations

from collections.abc import Iterable

from demi.core.formatting import plural
from demi.render.cells import (
    ASCII,
    UNICODE,
    Glyphs,
    Row,
    clip,
    clip_row,
    safe,
    styled_row,
    width,
)
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.story import format_story, format_with_chart
from demi.render.explanation import STORY_ROWS_MAX, Explanation
from demi.render.fact_rows import format_fact, format_facts
from demi.render.facts import Fact
from demi.render.network import DRAWING
from demi.render.network_picture import to_plain
from demi.render.origin import (
    describe_run,
    list_settings,
)
from demi.trace.model import Trace

LINES_MAX = 40


def drawing(trace: Trace) -> list[str]:
    """Return the lines of the target's drawing, if the trace has one."""
    found = trace.footer.extra.get(DRAWING) if trace.footer is not None else None
    lines = found[:LINES_MAX] if isinstance(found, list) else []
    return [safe(line) if isinstance(line, str) else "" for line in lines]


def drawing_rows(trace: Trace, cells: int, glyphs: Glyphs, plain: bool, indent: str) -> list[Row]:
    """Return the drawing as rows, after an empty one."""
    rows = [Row("")]
    for line in drawing(trace):
        shown = to_plain(line, plain)
        whole = clip(indent + shown, cells, glyphs.more).rstrip()
        rows.append(styled_row(whole, "dim"))
    return rows if len(rows) > 1 else []


INDENT = "  "


def heading(
    explanation: Explanation,
    trace: Trace,
    cells: int,
    glyphs: Glyphs,
    plain: bool,
    shown: tuple[int, int],
    outlined: str = "",
) -> list[Row]:
    """Return the rows that say what ran, with which settings, and the description of the violation.

    `shown` is the first and the last step that the view shows, and `outlined` says what it hides between
    them.
    """
    header = trace.header
    steps = len(trace)
    dot = f" {glyphs.dot} "
    externals = trace.externals
    size = [
        plural(steps, "event"),
        f"{externals} {'input or fault' if externals == 1 else 'inputs or faults'}",
        *([f"minimized from {header.parent}"] if header.parent else []),
        *([outlined, "--from 1 shows all"] if outlined else []),
        *([] if shown == (1, steps) or not steps else [f"showing {shown[0]} to {shown[1]}"]),
    ]
    run = describe_run(header)
    # A single phrase is a sentence, which may be longer than a row.
    parts, between = (run[0].split(" "), " ") if len(run) == 1 else (run, dot)
    lines = _wrap_parts([safe(part, plain) for part in parts], between, cells, glyphs, "head")
    if settings := [to_plain(setting, plain) for setting in list_settings(header)]:
        lines += _wrap_parts([f"with {settings[0]}", *settings[1:]], "  ", cells, glyphs, "dim")
    lines += _wrap_parts([safe(part, plain) for part in size], dot, cells, glyphs, "dim")
    if explanation.violation is not None:
        lines += describe_in_rows(explanation, cells, plain)
    return [*lines, Row("")]


def describe_in_rows(explanation: Explanation, cells: int, plain: bool = False) -> list[Row]:
    """Return the verdict, the story and the facts of a violation, without its details."""
    rows = format_fact(Fact("", explanation.verdict, "bad"), cells, plain, label_cells=0)
    if (chart := explanation.chart) is not None:
        drawn = ChartDrawing(chart, cells, plain).list_rows()
        story = format_story(chart, cells, STORY_ROWS_MAX, plain)
        more = (ASCII if plain else UNICODE).more
        rows += [clip_row(row, cells, more) for row in format_with_chart(chart, drawn, story)]
    return rows + format_facts(explanation.list_summary(), cells, plain)


def ending(
    explanation: Explanation, trace: Trace, cells: int, glyphs: Glyphs, plain: bool
) -> list[Row]:
    """Return the closing rows of a rendered trace: its verdict, and the details of a violation."""
    if explanation.violation is None:
        outcome = Fact("", explanation.headline, "head" if trace.footer else "bad")
        return [Row(""), *format_fact(outcome, cells, plain, label_cells=0)]
    return [
        Row(""),
        *format_fact(Fact("", explanation.label, "bad"), cells, plain, label_cells=0),
        *format_fact(Fact("", INDENT + explanation.headline), cells, plain, label_cells=0),
        *format_facts(explanation.list_details(), cells, plain),
        *drawing_rows(trace, cells, glyphs, plain, INDENT),
    ]


def _wrap_parts(
    parts: Iterable[str], between: str, cells: int, glyphs: Glyphs, style: str, indent: str = ""
) -> list[Row]:
    """Join parts with `between` and wrap them into rows. A single part that is too long is clipped."""
    lines: list[str] = []
    for part in parts:
        longer = f"{lines[-1]}{between}{part}" if lines else ""
        if lines and width(longer) <= cells:
            lines[-1] = longer
        else:
            lines.append(clip(indent + part, cells, glyphs.more))
    return [styled_row(line.rstrip(), style) for line in lines]
