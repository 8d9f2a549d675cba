"""Hold the viewer's state and implement its key actions, without a terminal.

The screen follows from a few values: the selected row, the rows shown and the pinned message. Each key
is a method that changes them and sets a one-line note. Long work, such as filtering a million steps, is
a generator that the application advances between keys.
"""

from __future__ import annotations

import gc
from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import cached_property

from demi.core.errors import TraceError, UsageError
from demi.core.events import EventName, Kind
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.messages.lines import MessageLine
from demi.render.explanation import Explanation
from demi.render.outline import Outline, least_folded, outline, with_messages
from demi.render.source import SourceReader
from demi.render.timeline import Story
from demi.trace.locations import failed_connections
from demi.trace.model import Entry, Trace
from demi.trace.reader import TraceFile
from demi.viewer import search
from demi.viewer.search import (
    SLICE,
    AllRows,
    ComparedRows,
    FoldedRows,
    OutlineRows,
    RowRef,
    Rows,
    ShownLines,
    Work,
    apply_filter,
    search_rows,
)
from demi.viewer.target_process import KnownBefore, NoTarget, ReplaySource

TRAIL_MAX = 1000  # jumps that can be taken back


OUTLINE = "outline"  # the filter that a run begins with where its outline is shorter
READ_MAX = 2000  # steps that are read to find those that repeat each other
EXPLAINED_MAX = 100_000  # steps of a violating trace that are read to explain it


def _read_trace(source: TraceFile) -> Trace:
    """Return a trace, but without its steps if it is very long, or long and without a violation."""
    footer = source.footer
    most = 0 if footer is None else EXPLAINED_MAX if footer.violation else READ_MAX
    count = len(source) if len(source) <= most else 0
    was_collecting = gc.isenabled()
    gc.disable()  # All these objects stay, so each collection would look through them in vain.
    try:
        return Trace(source.header, tuple(map(source.entry, range(count))), footer)
    finally:
        if was_collecting:
            gc.enable()


class ViewerModel:
    """The state of the viewer.

    Attributes:
        sides: The facts of the one or two traces shown.
        row: The selected row.
        note: The message of the last key.
        pinned: The (send, delivery) steps of the message being followed.
        work: The background work in progress, if any.
        live: Answers questions by replaying the first trace's target.
        frame_offset: How far the source pane's frame is from the one that it shows first.
        entry_cursor: The selected row of the flow tables.
        version: Increases whenever the file grows.
    """

    def __init__(
        self,
        *sides: Story[TraceFile],
        plain: bool = False,
        live: ReplaySource | None = None,
        pairs: ComparedRows | None = None,
        recorded: Trace | None = None,
    ) -> None:
        """Open one trace, or two aligned by `pairs`, folding routine steps and selecting the deciding
        step, or else the violation. `live` answers questions that need a replay, and `plain` restricts
        drawing to ASCII. `recorded` is the run itself, if the trace shows the lines of its threads.
        """
        self.sides = sides
        self.plain = plain
        self.live: ReplaySource = live or NoTarget()
        self.pairs = pairs
        self.note = ""
        self.filter = ""
        self.needle = ""
        self.pinned: tuple[int, int] | None = None
        self.work: Work | None = None
        self.row = 0
        self._side = 0
        self.version = 0
        self._trail: list[RowRef] = []
        self.base: Rows = pairs or AllRows(sides[0].source)
        self._rows: Rows = self.base
        self._lines = ShownLines(0)
        self._lined: tuple[Rows, int, int] | None = None  # what `_lines` was made for
        self.recorded = recorded
        self.sources = SourceReader(sides[0].source.masker, plain)
        self.frame_offset = 0
        self.entry_cursor = 0
        self._explanations: dict[int, Explanation] = {}
        self._drawing: tuple[Chart, int, ChartDrawing] | None = None
        self._expanded: set[int] = set()
        self._decisive: frozenset[int] = frozenset()
        """The only rows of a causal sequence that are shown, while it is fitted to a small screen."""
        trace = self._explanation_of(0).trace
        self.has_times = pairs is None and any(entry.time for entry in trace.entries)
        self.has_source = self.explanation.has_source
        is_outlined = (
            pairs is None
            and recorded is None
            and len(trace)
            and (trace.chosen is not None or len(trace) <= READ_MAX or self.explanation.chart)
        )
        self._bare = outline(trace, not self.has_times) if is_outlined else Outline()
        """The outline without the messages between servers."""
        # Before minimizing, too many messages are rare for other reasons.
        self._shown = self._with_messages if trace.header.parent else self._bare
        if pairs is not None or self._shown.steps:
            self.fold()
        broken = [side for side in range(len(sides)) if self.violating_step_of(side)]
        if broken:  # where a violation is in sight, else the fold that hides one
            side = max(
                broken,
                key=lambda side: (self._rows.has_step(self.violating_step_of(side), side), -side),
            )
            self._side = side
            self.row = self._rows.row(self.opening_step or self.violating_step_of(side), side)

    # ---- what there is

    def _explanation_of(self, side: int) -> Explanation:
        source = self.sides[side].source
        known = self._explanations.get(side)
        if known is None or known.trace.footer is not source.footer:  # A growing file has ended.
            self._explanations[side] = Explanation(
                _read_trace(source), self.recorded, states=self.sides[side]
            )
        return self._explanations[side]

    @property
    def explanation(self) -> Explanation:
        """The cause, the inputs and the stacks of the trace in focus."""
        return self._explanation_of(self.side)

    @property
    def unit(self) -> str:
        """The word for a row of the trace."""
        return "step" if self.pairs else self.explanation.unit

    @property
    def deciding_step(self) -> int:
        """The deciding step of the trace in focus, or 0."""
        deciding = self.explanation.deciding
        return deciding.step if deciding else 0

    @property
    def legend(self) -> Sequence[str]:
        """What the marks of the causal sequence mean, if that is shown."""
        return self._shown.legend if self.filter == OUTLINE else ()

    @property
    def has_notes(self) -> bool:
        """Whether the steps that are shown have sentences beside them, as those of a causal sequence do."""
        return self.filter == OUTLINE and bool(self._shown.notes)

    @cached_property
    def _with_messages(self) -> Outline:
        return with_messages(self._bare, self._explanation_of(0).trace)

    @property
    def has_messages(self) -> bool:
        """Whether the chosen messages between servers are shown."""
        return self.filter == OUTLINE and bool(self._shown.messages.lines)

    @property
    def is_prose(self) -> bool:
        return self.filter == OUTLINE and self._shown.is_prose

    def list_message_lines(self, step: int) -> list[MessageLine]:
        """Return the lines that stand in place of a step with chosen messages."""
        if not self.has_messages or (self._decisive and step in self._shown.notes):
            return []
        return self._shown.list_lines(step)

    def toggle_messages(self) -> None:
        """Hide or show the messages between the steps of a cluster's story."""
        if not self._with_messages.messages.lines:
            self.note = "only the failure of a cluster has messages between servers to show"
            return
        self._shown = self._bare if self.has_messages else self._with_messages
        self._show_outline()
        shown = self._shown.messages.description
        self.note = f"showing {shown}; M: hide" if shown else "the messages are hidden; M: show"

    def draw_chart(self, cells: int) -> ChartDrawing | None:
        """Return the chart of the trace in focus in some width, if it has one."""
        chart = self.explanation.chart
        if chart is None:
            return None
        if self._drawing is None or self._drawing[0] is not chart or self._drawing[1] != cells:
            self._drawing = chart, cells, ChartDrawing(chart, cells, self.plain)
        return self._drawing[2]

    @property
    def side(self) -> int:
        """The index of the trace in focus; on a row of both traces it stays unchanged."""
        spot = self.selected_ref
        return self._side if spot is None or spot.is_shared else spot.side

    @property
    def facts(self) -> Story[TraceFile]:
        """The `Story` (the index of state and causality) of the trace that the selected row belongs to."""
        return self.sides[self.side]

    @property
    def steps(self) -> int:
        """The number of steps that the trace in focus has so far."""
        return len(self.facts.source)

    @property
    def violating_step(self) -> int:
        """The violating step of the trace in focus, or 0."""
        return self.violating_step_of(self.side)

    @property
    def opening_step(self) -> int:
        """The step at which the viewer opens in place of the violation's, or 0."""
        if self.pairs:
            return 0
        return self._shown.opening or self.deciding_step

    def violating_step_of(self, side: int) -> int:
        """Return the violating step of the trace `side`, or 0."""
        source = self.sides[side].source
        found = source.footer.violation if source.footer else None
        return min(found.step + 1, len(source)) if found else 0

    @property
    def rows(self) -> Rows:
        """The rows that are currently shown, after filtering and folding."""
        return self._rows

    @property
    def lines(self) -> ShownLines:
        """The shown rows together with the extra lines that state violations."""
        rows = self._rows
        state = (len(self._rows), self.version)
        if self._lined is None or self._lined[0] is not rows or self._lined[1:] != state:
            found = [
                *{row for side in range(len(self.sides)) for row in self._violating_rows(side)}
            ]
            for step in self._remarked_steps():
                found += [rows.row(step)] * len(self.remarks(step))
            self._lines = ShownLines(len(rows), tuple(sorted(found)))
            self._lined = (rows, *state)
        return self._lines

    def _remarked_steps(self) -> list[int]:
        """Return the shown steps that have further lines."""
        if self.pairs is not None:
            return []
        steps = {*self._shown.notes, *self._shown.messages.lines, *self.explanation.failed_steps}
        return [step for step in steps if self._rows.has_step(step) and self.remarks(step)]

    def remarks(self, step: int) -> list[str | int | MessageLine]:
        """Return the lines below a step: texts of its outline, and the indices of its failed connections."""
        if self.pairs is not None or not self._rows.has_step(step):
            return []
        if self._decisive and self.filter == OUTLINE:
            return [*self._list_brief_remarks(step)]
        notes: Sequence[str | MessageLine] = ()
        if self.filter == OUTLINE:
            notes = (self.list_message_lines(step) or self._shown.notes.get(step, ()))[1:]
        is_known = step <= len(self.explanation.trace)
        failures = failed_connections(self.entry_at(step).extra) if is_known else ()
        return [*notes, *range(len(failures))]

    def _list_brief_remarks(self, step: int) -> Sequence[str | MessageLine]:
        """Return those lines below a step that a small screen keeps."""
        shown = self._shown
        if step in shown.notes:
            return shown.notes[step][1:] if step in shown.reproducer else ()
        return [line for line in shown.list_lines(step)[1:] if line.receivers]

    def _violating_rows(self, side: int) -> list[int]:
        """Return the row of a trace's violating step as a list, which is empty if it is not shown."""
        bad = self.violating_step_of(side)
        return [self._rows.row(bad, side)] if bad and self._rows.has_step(bad, side) else []

    @property
    def selected_ref(self) -> RowRef | None:
        """What the selected row refers to, or None if there are no rows."""
        return self._rows.ref_at(self.row) if len(self._rows) else None

    @property
    def step(self) -> int:
        """The selected step, 0 when there is none."""
        spot = self.selected_ref
        return spot.step_in(self.side) if spot else 0

    @property
    def followed_message(self) -> tuple[int, int] | None:
        """The (send, delivery) steps of the message to highlight: the pinned one, else the selected one."""
        if self.pinned is not None:
            return self.pinned
        step = self.step
        sent = self.facts.cause(step)
        return (sent, step) if sent and self.name(step).kind == Kind.DELIVER else None

    def name(self, step: int) -> EventName:
        """Return the parsed event id of a step of the trace in focus."""
        return self.facts.entry(step).name

    # ---- moves

    def select(self, row: int) -> None:
        """Select a row, clamped to the rows shown, and clear the note."""
        self.row = max(0, min(row, len(self._rows) - 1))
        side = self._side
        self._side = self.side
        if side != self._side:
            self.pinned = None  # steps of the other trace
        self.note = ""
        self.frame_offset = self.entry_cursor = 0

    def move(self, rows: int) -> None:
        """Move the selection down by `rows`, or up if that is negative."""
        self.select(self.row + rows)

    def first(self) -> None:
        """Jump to the first row."""
        self._jump_row(0)

    def last(self) -> None:
        """Jump to the last row."""
        self._jump_row(len(self._rows) - 1)

    def _jump_row(self, row: int) -> None:
        """Select a row, remembering the current one for `back`."""
        self._leave()
        self.select(row)

    def jump(self, step: int, missing: str = "") -> None:
        """Go to a step of the trace in focus, or for step 0, show the note `missing`."""
        if step:
            self.go(step, self.side)
        else:
            self.note = missing

    def go(self, step: int, side: int) -> None:
        """Select a step of the trace `side`, removing any filter that hides it; `back` returns."""
        self._leave()
        if self.filter == OUTLINE and not self._rows.has_step(step, side):
            self._expanded.add(step)
            self._show_outline()
        elif not self._rows.has_step(step, side):
            self._show_all()
        if side != self._side:
            self._side = side
            self.pinned = None
        self.select(self._rows.row(step, side))

    def _leave(self) -> None:
        """Remember the selected row for `back`."""
        spot = self.selected_ref
        if spot:
            self._trail.append(spot)
            del self._trail[:-TRAIL_MAX]

    def back(self) -> None:
        """Return to the row before the last jump."""
        if not self._trail:
            self.note = "there is no jump to go back from"
            return
        spot = self._trail.pop()
        self.select(self._rows.row(spot.step, spot.side))

    def release(self) -> None:
        """Clear the first of these that is set: background work, pinned message, search, filter."""
        if self.work is not None:
            self.work = None
            self.note = "stopped"
        elif self.pinned is not None:
            self.pinned = None
        elif self.needle:
            self.needle = ""
        elif self.filter:
            self._show_all()

    def goto(self, text: str) -> None:
        """Go to a step by its number, or to an event by a prefix of its id."""
        word = text.strip()
        if word.isascii() and word.isdigit():
            self.jump(max(1, min(int(word[:12]), self.steps)) if self.steps else 0, "no step")
            return
        self.work = search_rows(self, lambda entry, name: entry.id.startswith(word), -1, True, word)

    # ---- filter and search

    def set_filter(self, text: str) -> None:
        """Show only the steps that match a filter; raise UsageError if it is invalid."""
        test = search.parse(text)
        if not text.strip():
            self._show_all()
            return
        self.work = apply_filter(self, text.strip(), test)

    def _show_all(self) -> None:
        """Remove the filter and show all rows."""
        self.filter = ""
        self.show(self.base)

    def show(self, rows: Rows) -> None:
        """Show these rows, keeping the selected step or the nearest one before it."""
        here = self.selected_ref
        self._rows = rows
        if here:
            self.select(rows.row(here.step, here.side))

    def fold(self) -> None:
        """Toggle folding: of steps that only one of two traces has, or for one trace, of its
        routine steps.
        """
        if self._shown.steps:
            self._fold_ordinary()
        elif self.pairs is None:
            self.note = "only a comparison of traces can be folded; press d to compare two"
        elif isinstance(self._rows, FoldedRows):
            self._show_all()
        else:
            self.filter = ""
            self.show(FoldedRows(self.base, self.pairs.kind))

    def _fold_ordinary(self) -> None:
        """Switch between the outline of the run and all its steps."""
        if self.filter == OUTLINE and not self._decisive:
            self._show_all()
            return
        self._expanded.clear()
        self._show_outline()
        marks = " (!, *)" if self._shown.sequence else ""
        what = "showing the story" if self._shown.reproducer else self._shown.description + marks
        if self.has_messages:
            what = f"with {self._shown.messages.description}; M: hide"
        self.note = f"{what}; z: all {self.steps}"

    def fit_sequence(self, height: int) -> None:
        """Show only the decisive rows of a causal sequence, in few lines, if it is too long."""
        shown = self._shown
        if self.filter != OUTLINE or not shown.decisive or not 0 < height < len(self.lines):
            return
        kept = {self.step, *shown.reproducer, *shown.pinned}
        steps = [*dict.fromkeys([*sorted(kept), *shown.decisive])]
        for step in steps:
            # The violation has a line of its own below its step.
            height -= 1 + len(self._list_brief_remarks(step)) + (step == self.violating_step)
            if height >= 0:
                kept.add(step)
        self._decisive = frozenset(kept)
        self.show(OutlineRows(self._decisive, self.steps, self.steps + 1))
        share = f"{len(self._decisive)} of {len(steps)} rows"
        what = "story" if self.explanation.chart else "steps that matter"
        self.note = f"showing the {what} in brief, {share}; z: in full"

    def _show_outline(self) -> None:
        self._decisive = frozenset()
        self.filter = OUTLINE
        shown = self._shown
        least = least_folded(shown, self.steps)
        self.show(OutlineRows(shown.steps | self._expanded, self.steps, least))

    def expand(self) -> None:
        """Show the hidden steps at or after the selected row, or hide them again."""
        spot = self.selected_ref
        if self.filter != OUTLINE or spot is None:
            self.note = f"no {self.unit}s are folded here"
            return
        kept = [0, *sorted(self._shown.steps), self.steps + 1]
        index = bisect_right(kept, spot.step)
        between = set(range(kept[index - 1] + 1, kept[index]))
        self._expanded = (
            self._expanded - between if between <= self._expanded else self._expanded | between
        )
        self._show_outline()
        self.note = "" if between else f"no {self.unit}s are folded after this one"

    def describe_repetition(self, step: int) -> str:
        """Return what the outline says about a step, such as the repeated ones that it stands for."""
        notes = "".join(self._shown.notes.get(step, ())[:1])
        return self._shown.repeated.get(step, notes) if self.filter == OUTLINE else ""

    def search(self, text: str) -> None:
        """Go to the next step that contains the text or matches the expression."""
        self.needle = text.strip()
        if self.needle:
            self.go_to_next_match(True)

    def go_to_next_match(self, forward: bool) -> None:
        """Go to the next or previous search match, wrapping around."""
        if not self.needle:
            self.note = "nothing was searched; /"
            return
        try:
            test = search.parse(self.needle)
        except UsageError as error:
            self.note = str(error)
            return
        spot = self.selected_ref
        here = self.base.row(spot.step, spot.side) if spot else -1
        self.work = search_rows(self, test, here, forward, self.needle)

    # ---- time

    def known_before_step(self) -> KnownBefore | None:
        """Return the enabled events and invariants just before the selected step, or None while the
        replay that finds them is running.
        """
        return self.live.known_before(self.facts.source.path, self.step)

    def pump(self, going: Callable[[], bool]) -> bool:
        """Do background work while `going()` is true, and return whether any is left."""
        while self.work is not None and going():
            work = self.work
            if next(work, self) is self and self.work is work:  # its end
                self.work = None
        for facts in self.sides:
            while not facts.complete and going():
                facts.advance(SLICE)
        return self.work is not None or self.is_reading

    @property
    def is_reading(self) -> bool:
        """Whether some steps have not been analysed yet."""
        return any(not facts.complete for facts in self.sides)

    def refresh(self) -> bool:
        """Read any steps appended to the trace file, and return whether there were some."""
        at_end = self.row >= len(self._rows) - 1
        if self.pairs is not None:
            return False  # two traces are compared as they were
        try:
            grew = self.facts.source.refresh()
        except TraceError as error:
            self.note = f"{error.what}; what was read stays"
            return False
        if grew:
            self.version += 1
            if at_end and not self.filter:
                self.row = max(0, len(self._rows) - 1)
        return grew

    def check_ready(self) -> bool:
        """Return whether the selected step has been analysed; if not, set a note."""
        if self.step and self.step <= self.facts.known:
            return True
        known = f"still reading: {self.facts.known} of {self.steps} steps"
        self.note = known if self.step else "no step is selected"
        return False

    def relation(self, spot: RowRef) -> str:
        """Return a row's causal relation to the selected one: cause, effect, past, future,
        concurrent or "".
        """
        selected = self.step
        other = spot.step_in(self.side)
        facts = self.facts
        if other and other == facts.cause(selected):
            return "cause"
        if selected and facts.cause(other) == selected:
            return "effect"
        return facts.relation(selected, other)

    def event(self, spot: RowRef) -> Entry:
        """Return the trace entry that a row refers to."""
        return self.sides[spot.side].entry(spot.step)

    def entry_at(self, step: int) -> Entry:
        """Return the trace entry of a step of the trace in focus."""
        return self.facts.entry(step)
