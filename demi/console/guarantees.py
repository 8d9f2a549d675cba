"""Show the table of a workload's guarantees."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import PurePath
from textwrap import wrap

from demi.console.writer import WIDTH, Line
from demi.core.clusters.guarantees import SHARED_CAUSES, GuaranteeRow, RequiredTest, RowState
from demi.engine.searching.guarantee_table import STOPPED_AT_FINDING
from demi.engine.searching.not_tried import NotTried

MAX_ROW_LINES = 2
_OTHERS = "the other guarantees"
_STYLES = {
    RowState.BROKEN: "bad",
    RowState.POSSIBLY_BROKEN: "warn",
    RowState.HELD: "good",
    RowState.NOT_TESTED: "head",
}


def guarantee_lines(
    rows: Sequence[GuaranteeRow],
    not_tried: Sequence[NotTried] = (),
    tests_left: Collection[RequiredTest] = (),
) -> list[Line]:
    """Return the table, and what it leaves out. `--verbose` adds long reasons and the remaining tests."""
    room = 2 + max((len(row.title) for row in rows), default=0)
    has_stopped = any(row.reason == STOPPED_AT_FINDING for row in rows)
    lines = []
    for earlier, row in zip([None, *rows], rows, strict=False):
        is_repeated = (
            earlier is not None and row.reason == earlier.reason and len(row.reason) > room
        )
        text = f"{row.state}: for the same reason" if is_repeated else row.describe()
        is_untested = row.state is RowState.NOT_TESTED
        # The report of a finding needs the screen.
        line = Line(
            row.title, text, _STYLES[row.state], room, is_detail=has_stopped and is_untested
        )
        lines += _shorten(line)
        if is_untested and not has_stopped:
            left = sorted(test.text for test in tests_left if test.guarantee == row.name)
            lines += [Line("", f"no run has {one}", room=room, is_detail=True) for one in left]
    if has_stopped:
        lines.append(Line(_OTHERS, f"{RowState.NOT_TESTED}: {STOPPED_AT_FINDING}", room=room))
    if sum(row.state in (RowState.BROKEN, RowState.POSSIBLY_BROKEN) for row in rows) > 1:
        lines.append(Line("", SHARED_CAUSES, room=0))
    if rows and not_tried and not has_stopped:
        lines.append(_describe_not_tried(not_tried))
    return lines


def _shorten(line: Line) -> list[Line]:
    """Return a row that fits `MAX_ROW_LINES`, and its whole text as a detail if it did not."""
    # The title of a user's invariant may be of any length, which the writer has to deal with.
    width = max(WIDTH - line.room, WIDTH // 2)
    if len(wrap(line.text, width)) <= MAX_ROW_LINES:
        return [line]
    rows = wrap(line.text, width, max_lines=MAX_ROW_LINES, placeholder=" ... (see --verbose)")
    return [replace(line, text=" ".join(rows)), replace(line, head="", is_detail=True)]


def _describe_not_tried(not_tried: Sequence[NotTried]) -> Line:
    groups = groupby(not_tried, key=lambda one: PurePath(one.page).name)
    texts = (f"{', '.join(one.what for one in group)} ({page})" for page, group in groups)
    return Line("not tried", "; ".join(texts), "warn")


def guarantee_data(rows: Sequence[GuaranteeRow]) -> list[dict[str, object]]:
    return [
        {**row._asdict(), "state": row.state.value, "findings": [*row.findings]} for row in rows
    ]
