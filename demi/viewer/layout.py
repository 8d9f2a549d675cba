"""Divide a terminal among the viewer's panes.

From the top there are the cause, the steps, and a row of the other panes, then the status line and the key
bar. The steps get the whole width, since lanes need it. Panes that find no room in the last row wait as
tabs. The top border of a pane is the bottom border of the one above it, which saves rows in a small terminal.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

CAUSE, STEPS, SOURCE, NETWORK, DETAILS = PANES = "cause", "steps", "source", "network", "details"
COLUMN_CELLS_MIN = 52
LOWER_ROWS_MIN = 6
STEP_ROWS_MIN = 6
SOURCE_ROWS_MIN = 9
"""What a chart leaves to the steps, and to the panes below them."""
CHART_AND_SOURCE_ROWS_MIN = 32
THREE_ROWS_MIN = 20
TWO_ROWS_MIN = 11
"""The heights from which the lower panes, and the cause, are shown beside the steps."""
OTHER_ROWS_MIN = 20
"""The pane of the cause leaves at least this many rows of the terminal to the other panes."""
_SHARES = {SOURCE: 8, NETWORK: 6, DETAILS: 5}


class Box(NamedTuple):
    """The cells of a pane, with its top and side borders. `tabs` are the hidden panes that share it."""

    pane: str
    x: int
    y: int
    width: int
    height: int
    tabs: tuple[str, ...] = ()

    @property
    def inner(self) -> tuple[int, int]:
        """The width and the height of the content."""
        return max(1, self.width - 2), max(0, self.height - 1)


class Needs(NamedTuple):
    """The rows that the contents of the panes need."""

    step_rows: int
    essential_rows: int = 0
    """The part of the cause that takes rows from all other panes."""
    fact_rows: int = 0
    """The whole cause, without its details."""
    chart_rows: int = 0
    """If the cause is a chart, its rows. It gets exactly those, as far as they fit."""


def plan_panes(size: tuple[int, int], panes: Sequence[str], front: str, needs: Needs) -> list[Box]:
    """Return the boxes of the panes that are visible.

    Args:
        size: The width and the height of the terminal.
        panes: The panes to show if there is room. A single one gets all of it.
        front: The pane that has had the focus last, apart from the steps.
        needs: The rows of their contents.
    """
    width, height = size
    step_rows, essential_rows, fact_rows, chart_rows = needs
    room = max(1, height - 2)
    if len(panes) == 1:
        return [Box(panes[0], 0, 0, width, room)]
    lower = [pane for pane in panes if pane in _SHARES] if height >= THREE_ROWS_MIN else []
    top = 0
    if CAUSE in panes and height >= TWO_ROWS_MIN:
        spare = room - min(step_rows + 2, room // 2) - (room // 3 if lower else 0)
        top = min(fact_rows + 1, max(8 if lower else room // 2, room * 3 // 10, spare))
        if not lower and height >= THREE_ROWS_MIN:  # They have given way to the steps.
            top = min(top, max(8, room * 3 // 10, room - step_rows - 2))
        top = max(top, min(fact_rows + 1, room - OTHER_ROWS_MIN))
        others_min = STEP_ROWS_MIN + (LOWER_ROWS_MIN if lower else 0)
        top = max(top, min(essential_rows + 1, room - others_min))
        if chart_rows:
            top = min(chart_rows + 1, room - STEP_ROWS_MIN - (SOURCE_ROWS_MIN if lower else 0))
    bottom = 0
    if lower:
        least = max(LOWER_ROWS_MIN, (room - top) * 2 // 5)
        bottom = max(least, room - top - max(step_rows + 2, 4))
    boxes = [Box(CAUSE, 0, 0, width, top)] if top else []
    boxes.append(Box(STEPS, 0, top, width, room - top - bottom))
    count = max(1, min(len(lower), width // COLUMN_CELLS_MIN))
    shown = lower[:count] if front not in lower[count:] else [*lower[: count - 1], front]
    x = 0
    for index, pane in enumerate(shown):
        is_last = index == len(shown) - 1
        cells = (
            width - x if is_last else width * _SHARES[pane] // sum(map(_SHARES.__getitem__, shown))
        )
        tabs = tuple(other for other in lower if other not in shown) if is_last else ()
        boxes.append(Box(pane, x, room - bottom, cells, bottom, tabs))
        x += cells
    return boxes
