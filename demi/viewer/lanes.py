"""Produce the lines of the viewer's lane pane, with the selection's highlights and marks.

Each line has a tone (bright for the causal past, dim for concurrent steps) that repeats the mark in its
first column, so no information depends on colour. The tree of requests between services is just another
set of rows, like a filter, so keys, panels and marks work unchanged.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import islice

from demi.core.formatting import plural
from demi.render.call_tree import CallPicture, call_of
from demi.render.cells import ASCII, UNICODE, Row, StyledSpan, clip, safe
from demi.render.clusters.messages.lines import MessageLine
from demi.render.lanes import Painter, idle_nodes
from demi.trace.model import Trace
from demi.viewer.comparison import WORDS, nodes_of
from demi.viewer.model import OUTLINE, ViewerModel
from demi.viewer.search import SAME, RowRef, Rows

ROWS_CACHED = 512
SAMPLED = 400
"""The number of steps that are sampled to size the lanes and to look for requests."""


TIMED_CELLS_MIN = 96

CALLS = "calls"  # the filter that this view stands for
STEPS_MAX = 100_000  # of a longer trace the tree would take seconds


class CallRows:
    """The rows of the request tree, one per request.

    The row of the selected step's request keeps that step; every other row stands for the step at which
    its request arrived. `before` holds the rows and filter to return to.
    """

    def __init__(self, tree: CallPicture, step: int, before: tuple[Rows, str]) -> None:
        """Create one row per call in `tree`, with the selected `step` standing for its call. `before`
        holds the rows and the filter to restore on leaving the tree.
        """
        self.before = before
        self._tree = tree
        self._steps = [tree.first_step(call) for call in tree.calls]
        self._here = tree.index_for_step(step)
        self._steps[self._here] = step
        self._painted = lru_cache(maxsize=1)(tree.rows)

    def __len__(self) -> int:
        return len(self._steps)

    def ref_at(self, row: int) -> RowRef:
        """Return a reference to the step that stands for the request in a row."""
        return RowRef(0, self._steps[row])

    def row(self, step: int, side: int = 0) -> int:
        """Return the row of the request that a step belongs to."""
        return self._here if step == self._steps[self._here] else self._tree.index_for_step(step)

    def has_step(self, step: int, side: int = 0) -> bool:
        """Return False, so that a jump to a step switches back to the lanes."""
        return False

    def title(self, cells: int, plain: bool) -> Row:
        """Return the heading above the request rows."""
        return self._painted(cells, plain)[0]

    def render_row(self, row: int, cells: int, plain: bool) -> Row:
        """Render the row of one request, with its result and its client and server."""
        return self._painted(cells, plain)[row + 1]


def has_calls(model: ViewerModel) -> bool:
    """Return whether the model shows a single trace that contains requests between services."""
    source = model.sides[0].source
    sample = (source.entry(index) for index in range(len(source)))
    return model.pairs is None and any(map(call_of, islice(sample, SAMPLED)))


def toggle_calls(model: ViewerModel) -> None:
    """Switch between the request tree and the previous rows."""
    if isinstance(model.rows, CallRows):
        rows, model.filter = model.rows.before
        model.show(rows)
        return
    source = model.sides[0].source
    if not has_calls(model) or len(source) > STEPS_MAX:
        long = f"the trace has more than {STEPS_MAX} steps"
        model.note = (
            long
            if has_calls(model)
            else "the request tree needs one trace that has calls between services"
        )
        return
    entries = tuple(source.entry(index) for index in range(len(source)))
    tree = CallPicture(Trace(source.header, entries, source.footer))
    before = (model.rows, model.filter)
    model.filter = CALLS
    model.show(CallRows(tree, model.step, before))
    model.note = (
        f"{len(model.rows)} requests, each below the one that caused it; press t to see the steps"
    )


@dataclass(frozen=True, slots=True)
class Markers:
    """The one-character marks that show each row's causal relation to the selected row."""

    itself: str = "▸"
    cause: str = "c"
    effect: str = "e"
    past: str = "↑"
    future: str = "↓"
    concurrent: str = "·"
    unknown: str = " "

    def of(self, relation: str) -> str:
        """Return the mark for a relation such as `cause` or `concurrent`."""
        return str(getattr(self, "itself" if relation == "self" else relation or "unknown"))


MARKS = Markers()
MARKS_ASCII = Markers(itself=">", past="^", future="v", concurrent=".")
LEGEND = (
    ("itself", "selected"),
    ("cause", "its cause"),
    ("effect", "its effect"),
    ("past", "happened before it"),
    ("future", "may depend on it"),
    ("concurrent", "concurrent with it"),
)


@dataclass(frozen=True, slots=True)
class Highlight:
    """A row with its tone: self, cause, effect, past, future, concurrent, or "" for plain."""

    row: Row
    tone: str = ""


class Picture:
    """Renders the lines of a viewer model at a width of `cells` columns."""

    def __init__(self, model: ViewerModel, cells: int) -> None:
        """Choose the symbols and margins, and create a `Painter` for each trace from a sample of its
        first steps.
        """
        self.model = model
        self.cells = cells
        self.version = model.version, model.is_prose
        self.marks = MARKS_ASCII if model.plain else MARKS
        self.glyphs = ASCII if model.plain else UNICODE
        sources = [facts.source for facts in model.sides]
        last = max(map(len, sources))
        self._number = 1 + max(4, len(str(last))) if model.pairs else 0
        self.margin = 1 + (3 + self._number if model.pairs else 0)
        nodes = nodes_of(sources[0].header, sources[-1].header)
        sample = [
            source.entry(index) for source in sources for index in range(min(len(source), SAMPLED))
        ]
        if model.filter == OUTLINE:  # The lanes are made for the labels that are shown first.
            shown = range(min(len(model.rows), SAMPLED))
            labelled = [model.event(model.rows.ref_at(row)) for row in shown]
        else:
            labelled = sample
        found = [source.footer.violation for source in sources if source.footer]
        whole = last <= SAMPLED
        apart = idle_nodes(nodes, sample, found) if whole else frozenset[str]()
        self.painters = [
            Painter(
                replace(source.header, nodes=nodes),
                last,
                source.footer.violation if source.footer and len(source) else None,
                max(1, cells - self.margin),
                self.glyphs,
                model.plain,
                labelled,
                apart,
                deciding=0 if model.pairs else model.deciding_step,
                has_times=model.has_times and cells >= TIMED_CELLS_MIN,
                names_code=model.has_notes and model.explanation.has_unusual_lines,
                has_notes=model.has_notes,
                unit=model.unit,
                is_prose=model.is_prose,
            )
            for source in sources
        ]
        self._paint = lru_cache(ROWS_CACHED)(self._paint_step)

    def titles(self) -> Row:
        """Return the header row: the node names, or the column titles of the request tree."""
        rows = self.model.rows
        if isinstance(rows, CallRows):
            return _prepend_margin(rows.title(self.cells - 1, self.model.plain), " ")
        if not self.model.pairs:
            return _prepend_margin(self.painters[0].titles(), " ")
        titles = self._add_second_step_number(self.painters[0].titles(), "B")
        return _prepend_margin(titles, " " + "A".rjust(self._number + 2) + " ")

    def line(self, number: int, cursor: bool = True) -> Highlight:
        """Render one line, or an empty one past the end; `cursor` says whether to show the selection."""
        model = self.model
        if not 0 <= number < len(model.lines):
            return Highlight(Row(""))
        row_index, comment = model.lines.row_at(number)
        spot = model.rows.ref_at(row_index)
        if comment:
            remarks = model.remarks(spot.step)
            index = number - model.lines.line(row_index) - 1
            is_remark = index < len(remarks)
            return Highlight(
                self._remark(spot.step, remarks[index]) if is_remark else self._comment(spot)
            )
        if isinstance(model.rows, CallRows):
            relation = "self" if row_index == model.row else model.relation(spot)
            row = highlight_matches(
                model.rows.render_row(row_index, self.cells - 1, model.plain), model.needle
            )
            return Highlight(_prepend_margin(row, self.marks.of(relation)), relation)
        if spot.folded:
            return self._fold(spot, cursor and row_index == model.row)
        return self._step(spot, row_index == model.row, cursor)

    def list_cut_words(self) -> list[str]:
        """Return the end of each sentence of the selected step for which its rows are too narrow.

        The content of a message and the log are no such sentences, since the details have them.
        """
        model = self.model
        spot = model.selected_ref
        if spot is None or spot.folded or model.pairs or isinstance(model.rows, CallRows):
            return []
        step = spot.step
        if lines := model.list_message_lines(step):
            told: list[str | int | MessageLine] = [lines[0]]
        elif note := model.describe_repetition(step):
            told = [note]
        else:
            parts = self.painters[0].parts(*model.facts.read_step(step))
            told = [text for text, style in parts if style not in ("payload", "dim")]
        told += model.remarks(step)
        texts = [one.text if isinstance(one, MessageLine) else one for one in told]
        first, end = (model.lines.line(row) for row in (model.row, model.row + 1))
        shown = "\n".join(self.line(number).row.text for number in range(first, end))
        sentences = (safe(text, model.plain).strip() for text in texts if isinstance(text, str))
        return [*filter(None, (_find_unshown(one, shown, self.glyphs.more) for one in sentences))]

    def _remark(self, step: int, remark: str | int | MessageLine) -> Row:
        """Render a further line of a step: a text, a message, or the failed connection with that index."""
        (entry, _, diff), painter = self.model.facts.read_step(step), self.painters[0]
        if isinstance(remark, MessageLine):
            return _prepend_margin(painter.message(step, diff, remark, is_first=False), " ")
        if isinstance(remark, str):
            return _prepend_margin(painter.remark(step, diff, remark), " ")
        return _prepend_margin(painter.failed_connection(step, entry, diff, remark), " ")

    def _comment(self, spot: RowRef) -> Row:
        """Render the line that states the violation, below the violating step."""
        first = spot.step_in(spot.side) == self.model.violating_step_of(spot.side)
        side = spot.side if first else 1 - spot.side
        row = self.painters[side].violation_row(
            self.model.sides[side].state_after(spot.step_in(side))
        )
        return _prepend_margin(row, " " * self.margin)

    def _step(self, spot: RowRef, selected: bool, cursor: bool) -> Highlight:
        """Render the row of one step, with its causal mark and search matches."""
        model = self.model
        # The order of the lines of threads is known, but not what depends on what.
        relation = "self" if selected else "" if model.recorded else model.relation(spot)
        if not cursor or (relation == "self" and not selected):
            relation = ""  # the latter: the same step, where the other trace has it
        flight = self._in_flight_sender(spot.step_in(model.side)) if cursor else ""
        repeated = model.describe_repetition(spot.step)
        # The changes of a step are missing until the reading has reached it.
        is_read = spot.step <= model.sides[spot.side].known
        if lines := model.list_message_lines(spot.step):
            diff = model.facts.read_step(spot.step)[2]
            row = self.painters[0].message(spot.step, diff, lines[0], is_first=True)
        else:
            row = (self._paint if is_read else self._paint_step)(
                spot.side, spot.step, flight, repeated
            )
        if model.pairs:
            row = self._add_second_step_number(row, str(spot.step_in(1) or ""))
        row = highlight_matches(row, model.needle)
        return Highlight(
            _prepend_margin(row, self.marks.of(relation) + self._margin(spot)), relation
        )

    def _paint_step(self, side: int, step: int, flight: str, repeated: str) -> Row:
        entry, name, told = self.model.sides[side].read_step(step)
        return self.painters[side].step(step, entry, name, told, flight, repeated)

    def _add_second_step_number(self, row: Row, number: str) -> Row:
        """Put the step number of the second trace into a row's gutter."""
        room = self.painters[0].layout.gutter - 1
        return replace(row, text=row.text[:1] + number.rjust(room) + row.text[1 + room :])

    def _margin(self, spot: RowRef) -> str:
        """Return a comparison row's margin: its difference mark and its step in the first trace."""
        if not self.model.pairs:
            return ""
        mark = "" if spot.mark == SAME else spot.mark
        return f"{mark:<2}{spot.step_in(0) or '':>{self._number}} "

    def _fold(self, spot: RowRef, selected: bool) -> Highlight:
        """Render the row that stands for a folded run of steps: hidden ones, or those of only one trace."""
        dots = self.glyphs.dot * 3
        if spot.mark:
            said = f"{dots} {spot.folded} steps {WORDS[spot.mark]}, from {spot.step} on {dots}"
        else:
            said = f"  {dots} {plural(spot.folded, self.model.unit)}{'; x unfolds them' * selected} {dots}"
        relation = "self" if selected else ""
        text = clip(
            self.marks.of(relation) + f"{spot.mark:<2}" + " " * (self._number + 1) + said,
            self.cells,
            self.glyphs.more,
        )
        return Highlight(Row(text, (StyledSpan(1, len(text), "dim"),)), relation)

    def _in_flight_sender(self, step: int) -> str:
        """Return the sender of the followed message if it is in flight during `step`, else ""."""
        way = self.model.followed_message
        if way is None or not way[0] < step < way[1]:
            return ""
        return self.model.entry_at(way[1]).name.peer


def _find_unshown(text: str, shown: str, more: str) -> str:
    """Return a text from its first word on that is not shown, or "" if all of it is."""
    if text in shown:
        return ""
    words = text.split(" ")
    for count in reversed(range(1, len(words))):
        if f"{' '.join(words[:count])} " in shown:
            return more + " ".join(words[count:]).lstrip()
    return text


def highlight_matches(row: Row, needle: str) -> Row:
    """Return the row with the search words highlighted; expressions such as `term>=2` are ignored."""
    words = [word for word in needle.split() if not re.search(r"[:=<>]|^-", word)]
    if not words:
        return row
    spans = list(row.spans)
    for hit in re.finditer("|".join(map(re.escape, words)), row.text, re.IGNORECASE):
        low, high = hit.span()
        apart = [
            (
                StyledSpan(s.start, min(s.end, low), s.style),
                StyledSpan(max(s.start, high), s.end, s.style),
            )
            for s in spans
        ]
        spans = [part for both in apart for part in both if part.start < part.end]
        spans.append(StyledSpan(low, high, "hit"))
    return replace(row, spans=tuple(sorted(spans, key=lambda span: span.start)))


def _prepend_margin(row: Row, margin: str) -> Row:
    """Return the row with `margin` prepended and its styles shifted to match."""
    by = len(margin)
    spans = tuple(StyledSpan(span.start + by, span.end + by, span.style) for span in row.spans)
    return Row(margin + row.text, spans, row.step)


def title(model: ViewerModel) -> tuple[str, str]:
    """Return the title of the steps, such as `raft · 22 steps`, and the position, such as `step 9/22`."""
    plain = model.plain
    dot = " - " if plain else " · "
    header = model.sides[0].source.header
    parts = [safe(header.target, plain)]
    for side, facts in enumerate(model.sides):
        footer = facts.source.footer
        found = footer.violation if footer else None
        about = (
            found.fingerprint if found else footer.verdict.of_run if footer else "no verdict (yet)"
        )
        small = " (minimized)" if facts.source.header.parent else ""
        named = f"{'AB'[side]}: " if model.pairs else ""
        if model.pairs or not found:  # Otherwise the pane of the cause names it.
            parts.append(f"{named}{safe(about, plain)}")
        size = f"{len(facts.source)} {model.unit}s{small}"
        if model.unit != "step":
            size = f"{plural(model.explanation.story_length, 'step')}, {size}"
        parts.append("lines of its threads" if model.recorded else size)
    if model.filter == OUTLINE:
        parts.append("folded")
    elif model.filter:
        parts.append(f"filter {safe(model.filter, plain)}: {len(model.rows)}")
    if model.is_reading:
        known = sum(facts.known for facts in model.sides)
        parts.append(f"read {100 * known // max(1, sum(len(f.source) for f in model.sides))}%")
    side_name = f"{'AB'[model.side]} " if model.pairs else ""
    return dot.join(parts), f"{side_name}{model.unit} {model.step}/{model.steps}"
