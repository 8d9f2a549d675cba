"""Show the table of a workload's guarantees."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi.console.writer import Line
from demi.core.clusters.guarantees import SHARED_CAUSES, GuaranteeRow, RowState
from demi.engine.searching.guarantee_table import STOPPED_AT_FINDING

_OTHERS = "the other guarantees"
_STYLES = {
    RowState.BROKEN: "bad",
    RowState.POSSIBLY_BROKEN: "warn",
    RowState.HELD: "good",
    RowState.NOT_TESTED: "head",
}


def guarantee_lines(rows: Sequence[GuaranteeRow]) -> list[Line]:
    room = 2 + max((len(row.title) for row in rows), default=0)
    lines = []
    for earlier, row in zip([None, *rows], rows, strict=False):
        is_repeated = (
            earlier is not None and row.reason == earlier.reason and len(row.reason) > room
        )
        text = f"{row.state}: for the same reason" if is_repeated else row.describe()
        lines.append(Line(row.title, text, _STYLES[row.state], room))
    if any(row.reason == STOPPED_AT_FINDING for row in rows):
        # The report of that finding needs the screen.
        lines = [
            replace(line, is_detail=row.state is RowState.NOT_TESTED)
            for line, row in zip(lines, rows, strict=True)
        ]
        lines.append(Line(_OTHERS, f"{RowState.NOT_TESTED}: {STOPPED_AT_FINDING}", room=room))
    if sum(row.state in (RowState.BROKEN, RowState.POSSIBLY_BROKEN) for row in rows) > 1:
        lines.append(Line("", SHARED_CAUSES, room=0))
    return lines


def guarantee_data(rows: Sequence[GuaranteeRow]) -> list[dict[str, object]]:
    return [
        {**row._asdict(), "state": row.state.value, "findings": [*row.findings]} for row in rows
    ]
