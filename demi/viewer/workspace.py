"""Keep track of the panes' focus, zoom and scrolling, and draw them with their borders."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from demi.render.cells import Row, clip, clip_row, join_rows, safe, styled_row, width, wrap_text
from demi.render.facts import Priority
from demi.trace.deciding import CODE_LEADS
from demi.trace.locations import MISSING
from demi.viewer.lanes import title
from demi.viewer.layout import (
    CAUSE,
    CHART_AND_SOURCE_ROWS_MIN,
    DETAILS,
    NETWORK,
    PANES,
    SOURCE,
    STEPS,
    Box,
    Needs,
    plan_panes,
)
from demi.viewer.model import ViewerModel
from demi.viewer.panes import (
    Content,
    cause_content,
    count_chart_rows,
    count_fact_rows,
    details_content,
    flow_entries,
    frames_of_step,
    network_content,
    source_content,
)
from demi.viewer.wording import name_rows

CUT_ROWS_MAX = 4
"""More would leave a terminal of 24 rows too few for the steps."""
_BORDERS = {
    (False, False): "╭─╮│╰╯",
    (False, True): "┏━┓┃┗┛",
    (True, False): "+-+|++",
    (True, True): "#=####",
}
"""The corners and edges of a pane, by whether they are ASCII and whether it has the focus."""


class Workspace:
    """The panes around a model. `model` returns the one that is shown now.

    Attributes:
        focus: The pane in which the keys for moving act.
        is_zoomed: Whether that pane has the whole terminal.
        has_panes: False if only the steps are to be shown.
        cut_words: What the rows of the selected step have no room for. It is shown below the panes.
    """

    def __init__(self, model: Callable[[], ViewerModel]) -> None:
        self._model = model
        self.focus = STEPS
        self.is_zoomed = False
        self.has_panes = True
        self.cut_words: Sequence[str] = ()
        self._front = (
            SOURCE if frames_of_step(model()) else NETWORK if NETWORK in self.panes else DETAILS
        )
        self._has_chosen_front = False
        self._is_first_screen = True
        self._scrolled: dict[str, int] = {}
        self._scrolled_for: object = None

    @property
    def panes(self) -> list[str]:
        """The panes that this trace has something for."""
        model = self._model()
        explanation = model.explanation
        absent = {
            CAUSE: explanation.trace.violation is None,
            SOURCE: not model.has_source,
            NETWORK: explanation.topology is None,
            DETAILS: model.recorded is not None,  # The line of a thread has none.
        }
        return [pane for pane in PANES if not absent.get(pane)]

    def focus_on(self, pane: str) -> None:
        """Give a pane the focus, and bring it to the front."""
        if pane not in self.panes:
            self._model().note = f"this trace has no {pane} to show"
            return
        self.focus, self.has_panes = pane, self.has_panes or pane != STEPS
        if pane not in (STEPS, CAUSE):
            self._front = pane
            self._has_chosen_front = True

    def reveal(self, pane: str) -> None:
        """Bring a pane to the front if the trace has it, and return the focus to the steps."""
        if pane in self.panes:
            self._front = pane
            self.focus = STEPS
            self.is_zoomed = False
            self._has_chosen_front = True

    def turn(self, by: int) -> None:
        """Move the focus to the next or the previous pane."""
        panes = self.panes
        here = panes.index(self.focus) if self.focus in panes else 0
        self.focus_on(panes[(here + by) % len(panes)])

    def scroll(self, pane: str, rows: int) -> None:
        """Scroll a pane, or move the cursor of the flow tables."""
        model = self._model()
        if pane == NETWORK:
            last = len(flow_entries(model)) - 1
            model.entry_cursor = max(0, min(model.entry_cursor + rows, last))
        else:
            self._scrolled[pane] = self._scrolled.get(pane, 0) + rows

    def boxes(self, size: tuple[int, int]) -> list[Box]:
        """Return the visible panes. One with the focus that finds no room is zoomed."""
        model = self._model()
        # The status line is the first of these rows.
        further_rows = max(0, len(self._list_notes(size[0])) - 1)
        size = size[0], max(1, size[1] - further_rows)
        panes = self.panes
        self.focus = self.focus if self.focus in panes else STEPS
        wanted = [self.focus] if self.is_zoomed or not self.has_panes else panes
        cells = max(1, size[0] - 4)
        needs = Needs(len(model.lines))
        if CAUSE in panes:
            needs = needs._replace(
                essential_rows=count_fact_rows(model, cells, Priority.ESSENTIAL),
                fact_rows=count_fact_rows(model, cells, Priority.BACKGROUND),
                chart_rows=count_chart_rows(model, cells),
            )
        boxes = plan_panes(size, wanted, self._front, needs)
        is_crowded = (
            needs.chart_rows and size[1] < CHART_AND_SOURCE_ROWS_MIN and not self._has_chosen_front
        )
        if is_crowded or self._steps_need_room(boxes):
            upper = [pane for pane in wanted if pane in (CAUSE, STEPS)]
            boxes = plan_panes(size, upper, self._front, needs)
        if self._is_first_screen:
            self._is_first_screen = False
            step_rows = sum(box.inner[1] - 1 for box in boxes if box.pane == STEPS)
            model.fit_sequence(step_rows + further_rows)  # The next key gives those back.
        if all(box.pane != self.focus for box in boxes):
            return plan_panes(size, [self.focus], self._front, needs)
        return boxes

    def _steps_need_room(self, boxes: Sequence[Box]) -> bool:
        """Return whether the lower panes give way, until one of them is asked for.

        They do if a cluster's cause has no source, since its few described steps then are the explanation.
        """
        model = self._model()
        deciding = model.explanation.deciding
        has_line = bool(deciding and deciding.frames)
        if deciding is not None and deciding.basis in CODE_LEADS and deciding.line:
            listing = model.sources.listing(deciding.line)
            has_line = listing.status != MISSING or model.frame_offset != 0
        if self._has_chosen_front or not model.has_notes or has_line:
            return False
        return any(box.pane == STEPS and box.inner[1] <= len(model.lines) for box in boxes)

    def draw(self, boxes: Sequence[Box], cells: int, lane_titles: Row) -> list[Row]:
        """Return the rows of all panes and the status line. The steps themselves are left blank."""
        model = self._model()
        if (shown := (model, model.step, model.frame_offset)) != self._scrolled_for:
            self._scrolled_for = shown
            self._scrolled = {}
        rows = [Row("")] * max(box.y + box.height for box in boxes)
        for box in boxes:
            for y, row in enumerate(self._framed(box, lane_titles), box.y):
                rows[y] = join_rows(rows[y], row)
        return [*rows, *(self._list_notes(cells) or [self._draw_bottom(boxes)])]

    def _borders(self, box: Box) -> tuple[str, str]:
        has_focus = box.pane == self.focus
        return _BORDERS[self._model().plain, has_focus], "focus" if has_focus else "border"

    def _content(self, box: Box) -> tuple[Content, int]:
        """Return the part of a pane that is in sight, and the number of rows below it."""
        model = self._model()
        cells, height = box.inner
        cells = max(1, cells - 2)
        scrolled = self._scrolled.get(box.pane, 0)
        if box.pane == SOURCE:
            return source_content(model, cells, height, scrolled), 0
        if box.pane == NETWORK:
            return network_content(model, cells, height), 0
        if box.pane == DETAILS:
            content = details_content(model, cells)
        else:
            content = cause_content(model, cells, None if self.focus == CAUSE else height)
        first = self._scrolled[box.pane] = max(0, min(scrolled, len(content.rows) - height))
        below = max(0, len(content.rows) - first - height) + content.left_out
        return content._replace(rows=content.rows[first:]), below

    def _framed(self, box: Box, lane_titles: Row) -> list[Row]:
        model = self._model()
        cells, height = box.inner
        signs, style = self._borders(box)
        left, edge, right, side = list(signs[:4])
        more = "~" if model.plain else "…"
        margin = Row(" ")
        if box.pane == STEPS:
            heading, corner = title(model)
            content = Content(heading, [lane_titles])
            margin = Row("")
        else:
            content, below = self._content(box)
            tabs = [f"[{PANES.index(tab) + 1}] {tab}" for tab in box.tabs]
            corner = f" {edge} ".join([f"{below} more"] * (below > 0) + tabs)
        # The key of a pane has brackets, since `2 steps` would read as their number.
        name = (
            f" [{PANES.index(box.pane) + 1}] {'' if box.pane in (CAUSE, STEPS) else box.pane + ' '}"
        )
        corner = f" {corner} " if corner and width(corner) + len(name) + 12 < cells else ""
        heading = clip(content.title, cells - len(name) - width(corner) - 3, more)
        heading += " " if heading else ""
        top = join_rows(
            styled_row(left + edge, style),
            styled_row(name, "focus" if style == "focus" else "head"),
            styled_row(heading, "bad" if box.pane == CAUSE else ""),
            styled_row(edge * (cells - 1 - len(name) - width(heading) - width(corner)), style),
            styled_row(corner, "dim"),
            styled_row(right, style),
        )
        rows = [_fill(top, box.width, more)]
        for row in [*content.rows, *[Row("")] * height][:height]:
            inside = _fill(join_rows(margin, row), cells, more)
            if box.pane == SOURCE and row.step:
                inside = _mark_line(inside)
            rows.append(join_rows(styled_row(side, style), inside, styled_row(side, style)))
        return [_fill(row, box.width, "") for row in rows]

    def _list_notes(self, cells: int) -> list[Row]:
        """Return the rows in place of the bottom border: cut words, and the note of the last key."""
        model = self._model()
        more = "~" if model.plain else "…"
        rows = []
        if self.cut_words and self.focus == STEPS:
            text = f"{model.unit} {model.step}: {'  '.join(self.cut_words)}"
            lines = wrap_text(text, max(1, cells - 1), more)
            if len(lines) > CUT_ROWS_MAX:
                lines[CUT_ROWS_MAX - 1 :] = [f"  {more} enter shows the rest"]
            rows += [styled_row(clip(f" {line}", cells, ""), "head") for line in lines]
        if model.note:  # It may repeat what a target or a file says.
            note = safe(name_rows(model.note, model.unit), model.plain)
            rows.append(styled_row(clip(f" {note}", cells, ""), "timer"))
        return rows

    def _draw_bottom(self, boxes: Sequence[Box]) -> Row:
        """Return the bottom border of the lowest panes."""
        lowest = [box for box in boxes if box.y == boxes[-1].y]
        pieces = []
        for box in lowest:
            signs, style = self._borders(box)
            pieces.append(styled_row(signs[4] + signs[1] * (box.width - 2) + signs[5], style))
        return join_rows(*pieces)


def _fill(row: Row, cells: int, more: str) -> Row:
    """Return a row of exactly so many cells."""
    row = clip_row(row, cells, more)
    return Row(row.text + " " * (cells - width(row.text)), row.spans)


def _mark_line(row: Row) -> Row:
    """Return a row of code with a background, which a style asks for by ending in `+`."""
    pieces = []
    offset = 0
    for span in row.spans:
        pieces.append(styled_row(row.text[offset : span.start], "+"))
        pieces.append(styled_row(row.text[span.start : span.end], f"{span.style}+"))
        offset = span.end
    return join_rows(*pieces, styled_row(row.text[offset:], "+"))
