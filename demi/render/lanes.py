"""Draw a trace as rows of text, with one vertical lane for each node."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from textwrap import wrap
from typing import NamedTuple

from msgspec.structs import replace as replace_fields

from demi.core.events import REST, THREAD_STOPPED_PREFIX, EventName, Kind
from demi.core.formatting import short_test_name
from demi.core.invariant import Violation
from demi.faults import kinds
from demi.faults.recognize import kind_of_entry
from demi.faults.sentences import describe_scheduling, held_place
from demi.render.cause import describe_failed_connections, describe_locations, describe_sender
from demi.render.cells import (
    ASCII,
    TEXT_FULL,
    TEXT_MIN,
    TEXT_MIN_NARROW,
    UNICODE,
    Glyphs,
    Layout,
    Row,
    Strip,
    ansi,
    brief,
    clip,
    clip_label,
    plan_layout,
    safe,
    short_names,
    width,
)
from demi.render.clusters.messages.lines import MessageLine
from demi.render.crashes import describe_raised
from demi.render.differences import describe_changes
from demi.render.explanation import Explanation
from demi.render.network_picture import to_plain
from demi.render.node_histories import WORD, WORDS_SCANNED, mentioned_values
from demi.render.outline import Outline, outline, with_messages
from demi.render.payloads import summarize
from demi.render.summary import ending, heading
from demi.render.threads import thread_trace
from demi.render.timeline import (
    UNREAD,
    Change,
    Fold,
    StepDiff,
    is_crash,
    losses,
    story_of,
    why_lost,
)
from demi.trace.locations import failed_connections
from demi.trace.message_details import content_of
from demi.trace.message_names import message_name
from demi.trace.model import Entry, RunHeader, Trace
from demi.trace.threads import caption_of

Parts = list[tuple[str, str]]

"""Texts beside the lanes, each with its style."""


CODE_NOTE_CELLS = 56
PAYLOAD_MAX = 80
"""The most characters of a message that are shown beside its arrow."""

COUNTED_MIN = 10
"""Fewer hidden steps get no row that counts them, since the step numbers show the gap."""

CLOCK_CELLS = 8

THREAD = "a thread "

ECHOED_RESPONSE = '{"ok": ['
"""demi's own HTTP client prints each response that it receives, in a line that starts like this."""

LOST_MAX = 2
"""The most ids of lost messages that one row names."""

_STYLE = {Kind.DELIVER: "deliver", Kind.TIMER: "timer", Kind.INJECT: "input"}


def render(
    trace: Trace,
    cells: int,
    *,
    ascii: bool = False,
    colour: bool = False,
    first: int | None = None,
    last: int | None = None,
) -> list[str]:
    """Return `rows` as lines for a terminal of `cells` columns. Their only escape codes are colours."""
    picture = rows(trace, cells, ascii=ascii, first=first, last=last)
    return [ansi(row) if colour else row.text for row in picture]


def rows(
    trace: Trace,
    cells: int,
    *,
    ascii: bool = False,
    first: int | None = None,
    last: int | None = None,
    has_messages: bool = False,
) -> list[Row]:
    """Return the whole picture: the heading, the steps as `draw_steps` selects them, and the ending."""
    # A range of steps counts the events of the run, even that of a flaky test.
    threads = thread_trace(trace) if first is None and last is None else None
    explanation = Explanation(threads or trace, trace)
    cells = max(1, cells)
    glyphs = ASCII if ascii else UNICODE
    drawn = draw_steps(
        explanation, cells, ascii=ascii, first=first, last=last, has_messages=has_messages
    )
    steps = len(trace)
    shown = max(1, first or 1), steps if last is None else min(last, steps)
    return [
        *heading(explanation, trace, cells, glyphs, ascii, shown, drawn.description),
        *drawn.rows,
        *ending(explanation, trace, cells, glyphs, ascii),
    ]


class DrawnSteps(NamedTuple):
    """The rows of some steps below the names of their lanes, and a phrase on what they leave out."""

    rows: list[Row]
    description: str


def draw_steps(
    explanation: Explanation,
    cells: int,
    *,
    ascii: bool = False,
    first: int | None = None,
    last: int | None = None,
    has_messages: bool = False,
) -> DrawnSteps:
    """Draw the steps from `first` to `last` inclusive, or without those, the steps of the run's outline.

    `has_messages` adds to the outline the messages between the servers of a minimized run.
    """
    trace = explanation.trace
    steps = len(trace)
    is_outlined = first is None and last is None and not explanation.shows_threads
    shown = outline(trace) if is_outlined else Outline()
    if has_messages and trace.header.parent:
        shown = with_messages(shown, trace)
    first = max(1, first or 1)
    last = steps if last is None else min(last, steps)
    window = trace.entries[first - 1 : max(last, first - 1)]
    if shown.steps:
        window = tuple(trace.entries[step - 1] for step in sorted(shown.steps))
    painter = Painter(
        trace.header,
        steps,
        trace.violation,
        cells,
        ASCII if ascii else UNICODE,
        ascii,
        window,
        idle_nodes(trace.header.nodes, trace.entries, [trace.violation]),
        names_code=bool(shown.decisive),
        is_prose=shown.is_prose,
        unit=explanation.unit,
    )
    drawn = [painter.titles(), *_lanes(painter, trace, first, last, shown)]
    if explanation.shows_threads:  # Its rows are lines of threads, and so belong to no step.
        return DrawnSteps(
            [replace(row, step=0) for row in drawn], "showing the lines of its threads"
        )
    legend = [Row(line) for text in shown.legend for line in wrap(safe(text, ascii), cells)]
    return DrawnSteps([*drawn, *legend], shown.description)


def _lanes(painter: Painter, trace: Trace, first: int, last: int, shown: Outline) -> Iterator[Row]:
    """Yield the rows from step `first` to `last`, with a counted fold for each run of hidden steps."""
    if first > 1 and len(trace):
        yield painter.fold_row(min(first - 1, len(trace)), "earlier")
    story = story_of(trace)
    hidden = 0
    for step in range(first, last + 1):
        if shown.steps and step not in shown.steps:
            hidden += not shown.repeated
            continue
        if hidden >= COUNTED_MIN and not shown.notes:
            yield replace(painter.fold_row(hidden, "hidden"), step=step - hidden)
        hidden = 0
        entry, name, diff = story.read_step(step)
        if step in shown.messages.lines:
            for index, line in enumerate(shown.list_lines(step)):
                yield from painter.wrap_message(step, diff, line, is_first=not index)
        elif step in shown.notes:
            yield from painter.annotate(step, entry, name, diff, shown.notes[step])
        else:
            yield painter.step(step, entry, name, diff, repeated=shown.repeated.get(step, ""))
        for index in range(len(failed_connections(entry.extra))):
            yield painter.failed_connection(step, entry, diff, index)
        if step == painter.bad_step:
            yield painter.violation_row(story.state_after(step))
    if hidden:
        yield replace(painter.fold_row(hidden, "hidden"), step=last - hidden + 1)
    if last < len(trace):
        yield painter.fold_row(len(trace) - max(last, first - 1), "later")


def idle_nodes(
    nodes: Iterable[str], entries: Iterable[Entry], violations: Iterable[Violation | None]
) -> frozenset[str]:
    """Return the nodes that take part in no event and in no violation."""
    busy = {end for entry in entries for end in (*entry.touched, entry.name.peer)}
    guilty = {node for found in violations if found for node in found.detail.nodes}
    return frozenset(nodes) - busy - guilty


class Painter:
    """Draws the steps of one run, one at a time and in any order.

    Args:
        header: The header of the run.
        steps: The number of its steps.
        violation: Its violation, if any.
        cells: The width of a row.
        glyphs: The symbols to draw with.
        plain: Escape all characters that are not ASCII.
        window: The entries whose labels determine the width of the lanes.
        idle: The nodes that lose their lanes if there is no room for all names.
    """

    def __init__(
        self,
        header: RunHeader,
        steps: int,
        violation: Violation | None,
        cells: int,
        glyphs: Glyphs,
        plain: bool,
        window: Iterable[Entry],
        idle: frozenset[str] = frozenset(),
        *,
        deciding: int = 0,
        has_times: bool = False,
        has_notes: bool = False,
        names_code: bool = False,
        is_prose: bool = False,
        unit: str = "step",
    ) -> None:
        """Lay out one lane per node in `cells` columns, sized for the labels of the entries in `window`.
        The `idle` nodes are left out if the node names would not fit otherwise. The step `deciding` gets
        a mark, and with `has_times` each step gets its virtual time. For `has_notes`, see `plan_layout`.
        With `names_code`, the notes begin with a function, and need room more than the labels do.
        With `is_prose`, the lanes have no labels at all. `unit` is the word for a row.
        """
        self.found = violation
        self._unit = unit
        self._deciding = deciding
        self._clock = CLOCK_CELLS if has_times else 0
        told = violation.detail.text[:WORDS_SCANNED] if violation else ""
        self._words = {*WORD.findall(told)} - {*header.nodes}
        self._read = frozenset(violation.detail.read) if violation else frozenset()
        self.glyphs = glyphs
        self.plain = plain
        names = header.nodes
        self._left_out = ""
        window = [*window]
        self._has_code = bool(window and caption_of(window[0].extra))  # which is read in one column
        text = TEXT_MIN_NARROW if self._has_code else TEXT_FULL
        labels = [(width(self.label(e, name := e.name)), _event_nodes(name)) for e in window]
        self._has_notes = has_notes
        self._names_code = names_code
        least_text = cells if is_prose else CODE_NOTE_CELLS if names_code else TEXT_MIN
        room = self._clock, text, has_notes, least_text
        self.layout: Layout = plan_layout(cells, names, labels, steps, *room)
        if idle and len(idle) < len(names) and self._titles(names) != list(names):
            self._left_out = ", ".join(safe(name, plain) for name in names if name in idle)
            names = tuple(name for name in names if name not in idle)
            self.layout = plan_layout(cells, names, labels, steps, *room)
        self.lanes = dict(zip(names, self.layout.lanes, strict=False))
        self.bad_step = violation.step + 1 if violation and steps else 0
        self._loop = range(self.bad_step - violation.detail.loop + 1, steps) if violation else ()

    # ---- rows

    def titles(self) -> Row:
        """Return the row with the names of the nodes above their lanes."""
        layout = self.layout
        strip = Strip(self.layout.cells)
        strip.put(max(0, layout.gutter - self._clock - len(self._unit)), self._unit, "dim")
        if self._clock:
            strip.put(layout.gutter - 4, "time", "dim")
        for column, name in zip(layout.lanes, self._titles(list(self.lanes)), strict=True):
            strip.put(column, name, "head")
        if self._left_out:
            told = clip(f"idle: {self._left_out}", layout.cells - layout.side, self.glyphs.more)
            strip.put(layout.side, told, "dim")
        return strip.row()

    def _titles(self, names: Sequence[str]) -> list[str]:
        """Return the names, shortened to the width of their lanes; none if there are no lanes."""
        rooms = [
            end - column for column, end in zip(self.layout.lanes, self.layout.ends, strict=True)
        ]
        return short_names(names, rooms, self.glyphs.more) if rooms else []

    def fold_row(self, count: int, word: str) -> Row:
        """Return the row that stands for some hidden steps."""
        dots = self.glyphs.dot * 3
        text = f"{dots} {count} {word} {self._unit}{'s' * (count != 1)} {dots}"
        return Row(clip(text, self.layout.cells, self.glyphs.more))

    def step(
        self,
        step: int,
        entry: Entry,
        name: EventName,
        diff: StepDiff,
        flight: str = "",
        repeated: str = "",
    ) -> Row:
        """Return the row of a step: its number, its symbol or arrow, its content and its changes.

        `flight` is the node on whose lane a message in flight is marked. For `repeated`, see `Outline`.
        """
        strip = self._begin_row(step, diff)
        self._paint_lanes(strip, diff)
        if flight in self.lanes:
            strip.put(self.lanes[flight], self.glyphs.flight, "flight")
        said = self._draw(strip, entry, name)
        caption = [] if said else [self._caption(entry, name)]
        parts = self.parts(entry, name, diff)
        if repeated:
            caption = [(safe(repeated, self.plain), "timer")]
        if repeated and self._has_notes:  # A note has what matters of the log and of the content.
            parts = [part for part in parts if part[1] not in ("dim", "payload")]
        if repeated and name.label == REST:  # Its argument is an order to demi's own client.
            parts = []
        self._paint_side_texts(strip, caption + parts)
        return strip.row(step)

    def _begin_row(self, step: int, diff: StepDiff) -> Strip:
        """Return a strip with the marks, the number and the time of a step."""
        layout = self.layout
        strip = Strip(layout.cells)
        if step == self.bad_step:
            strip.put(0, self.glyphs.here, "bad")
        elif step in self._loop:
            strip.put(0, self.glyphs.round, "bad")
        if step == self._deciding:
            strip.put(0, self.glyphs.deciding, "bad")
        strip.put(1, f"{step:>{layout.gutter - self._clock - 1}}", "dim")
        if self._clock and diff is not UNREAD:
            strip.put(
                layout.gutter - self._clock, _format_time(diff.seconds).rjust(self._clock), "dim"
            )
        return strip

    def message(self, step: int, diff: StepDiff, line: MessageLine, *, is_first: bool) -> Row:
        """Return a row with an arrow to each receiver of a message. The first of a step has its number."""
        strip = self._begin_row(step, diff) if is_first else Strip(self.layout.cells)
        self._paint_lanes(strip, diff)
        glyphs = self.glyphs
        lanes = self.lanes
        text = line.text
        if line.receivers and {line.sender, *line.receivers} <= lanes.keys():
            start = lanes[line.sender]
            for node in sorted(line.receivers, key=lambda node: -abs(lanes[node] - start)):
                if node in line.missed:
                    self._arrow(
                        strip, start, lanes[node], (glyphs.dash_lost, glyphs.lost), "", "lost"
                    )
                else:
                    head = glyphs.head_right if start < lanes[node] else glyphs.head_left
                    self._arrow(strip, start, lanes[node], (glyphs.dash, head), "", "deliver")
            if len({start < lanes[node] for node in line.receivers}) > 1:
                strip.put(start, glyphs.cross, "deliver")
        elif line.receivers:
            text = f"{line.sender}>{','.join(line.receivers)} {text}"
        indent, style = ("  ", "" if line.receivers else "dim") if line.sender else ("", "timer")
        self._paint_side_texts(strip, [(safe(indent + text, self.plain), style)])
        return strip.row(step)

    def wrap_message(
        self, step: int, diff: StepDiff, line: MessageLine, *, is_first: bool
    ) -> Iterator[Row]:
        """Yield the row of a message, or the rows that a note beside it needs."""
        room = max(3, self.layout.cells - self.layout.side)
        for index, text in enumerate(
            [line.text] if line.sender else wrap(line.text, room, subsequent_indent="  ")
        ):
            yield self.message(
                step, diff, line._replace(text=text), is_first=is_first and not index
            )

    def remark(self, step: int, diff: StepDiff, text: str) -> Row:
        """Return a row below a step with more text beside the lanes."""
        strip = Strip(self.layout.cells)
        self._paint_lanes(strip, diff)
        strip.put(
            self.layout.side,
            clip(safe(text, self.plain), self.layout.cells - self.layout.side, self.glyphs.more),
        )
        return strip.row(step)

    def failed_connection(self, step: int, entry: Entry, diff: StepDiff, index: int) -> Row:
        """Return the row of a connection that has failed in a step, and so has sent no message."""
        failure = failed_connections(entry.extra)[index]
        strip = Strip(self.layout.cells)
        self._paint_lanes(strip, diff)
        if {failure.node, failure.task} <= self.lanes.keys() and failure.node != failure.task:
            line = self.glyphs.dash_lost, self.glyphs.lost
            self._arrow(
                strip, self.lanes[failure.node], self.lanes[failure.task], line, "connect", "fault"
            )
        text = safe(describe_failed_connections(entry)[index], self.plain)
        self._paint_side_texts(strip, [(text, "fault")])
        return strip.row(step)

    def annotate(
        self, step: int, entry: Entry, name: EventName, diff: StepDiff, notes: Sequence[str]
    ) -> Iterator[Row]:
        """Yield the row of a step and further ones, with its notes in full instead of its details."""
        layout = self.layout
        has_own_row = not self._names_code and (entry.is_external or not layout.wide)
        if has_own_row:
            yield self.step(step, replace_fields(entry, log=()), name, diff)
        room = max(1, layout.cells - layout.side)
        texts = [
            line
            for note in notes
            for line in wrap(safe(note, self.plain), room, subsequent_indent="  " * (room > 2))
        ]
        for index, text in enumerate(texts):
            strip = Strip(layout.cells)
            self._paint_lanes(strip, diff)
            if not index and not has_own_row:
                strip.put(1, f"{step:>{layout.gutter - 1}}", "dim")
                self._draw(strip, entry, name)
            strip.put(layout.side, text)
            yield strip.row(step)

    def violation_row(self, fold: Fold) -> Row:
        """Return the row below the violating step, which marks the nodes involved.

        Beside each mark are the values that the violation mentions, taken from the state `fold` after the
        step.
        """
        found = self.found
        assert found is not None
        strip = Strip(self.layout.cells)
        strip.put(0, self.glyphs.here, "bad")
        self._paint_lanes(strip, fold)
        for node in found.detail.nodes:
            if node in self.lanes:
                words = to_plain("  ".join(mentioned_values(found, fold.node(node))), self.plain)
                self._mark(strip, node, self.glyphs.involved, words, "bad")
        verdict = f"{found.severity.label} {safe(found.group, self.plain)}"
        self._paint_side_texts(strip, [(verdict, "bad")])
        return strip.row(self.bad_step)

    # ---- lanes

    def _paint_lanes(self, strip: Strip, now: StepDiff | Fold) -> None:
        """Paint each node's vertical line for one row, showing whether it is up, paused or down."""
        glyphs = self.glyphs
        for node, column in self.lanes.items():
            alive = glyphs.paused if node in now.paused else glyphs.lane
            strip.put(column, glyphs.down if node in now.down else alive, "lane")

    def _draw(self, strip: Strip, entry: Entry, name: EventName) -> str:
        """Draw an event on the lanes, and return the part of its label that has fitted there."""
        ends = _event_nodes(name)
        if not ends or any(end not in self.lanes for end in ends):
            return ""
        label = self.label(entry, name)
        style = self._style(entry, name)
        if len(ends) == 1:
            return self._mark(strip, ends[0], self._glyph(entry, name), label, style)
        start = self.lanes[ends[0]]
        end = self.lanes[ends[1]]
        return self._arrow(
            strip, start, end, self._arrow_glyphs(entry, name, start < end), label, style
        )

    def _mark(self, strip: Strip, node: str, glyph: str, label: str, style: str) -> str:
        """Paint a symbol on a node's lane, and return the part of its label that fits beside it."""
        column = self.lanes[node]
        strip.put(column, glyph, style)
        room = self.layout.ends[self.layout.lanes.index(column)] - column - 2
        text = clip_label(label, room, self.glyphs.more) if self.layout.wide else ""
        strip.put(column + 2, text, style)
        return text

    def _arrow(
        self, strip: Strip, start: int, end: int, line: tuple[str, str], label: str, style: str
    ) -> str:
        """Draw an arrow between two lanes. `line` holds the symbols for its shaft and its head."""
        low = min(start, end)
        high = max(start, end)
        dash, head = line
        strip.put(low + 1, dash * (high - low - 1), style)
        for column in self.lanes.values():
            if low < column < high:
                strip.put(column, self.glyphs.cross, style)
        strip.put(start, self.glyphs.tail_right if start < end else self.glyphs.tail_left, style)
        strip.put(end, head, style)
        text = clip_label(label, high - low - 3, self.glyphs.more) if self.layout.wide else ""
        strip.put(low + 1 + (high - low - 1 - width(text)) // 2, text, style)
        return text

    def _arrow_glyphs(self, entry: Entry, name: EventName, right: bool) -> tuple[str, str]:
        """Return the symbols for the shaft and the head of an event's arrow."""
        glyphs = self.glyphs
        head = glyphs.head_right if right else glyphs.head_left
        if entry.fell or name.kind == Kind.DROP:
            return glyphs.dash_lost, glyphs.lost
        if name.kind in (Kind.CUT, Kind.HEAL):
            both = glyphs.tail_left if right else glyphs.tail_right
            dash = glyphs.dash_lost if name.kind == Kind.CUT else glyphs.dash
            return dash, head if ">" in entry.id else both
        return glyphs.dash, head

    def _glyph(self, entry: Entry, name: EventName) -> str:
        """Return the symbol for an event that is drawn on a single lane."""
        glyphs = self.glyphs
        if entry.fell:
            return glyphs.lost
        if is_crash(entry):
            return glyphs.crash
        if caption_of(entry.extra):
            return glyphs.code
        marks = {
            Kind.DELIVER: glyphs.loop,
            Kind.TIMER: glyphs.timer,
            Kind.INJECT: glyphs.inject,
            Kind.RESTART: glyphs.restart,
            Kind.START: glyphs.start,
        }
        return marks.get(name.kind, glyphs.loop)

    # ---- words

    def label(self, entry: Entry, name: EventName) -> str:
        """Return an event's label on the lanes, such as `Vote#2`, `election#1`, `crash` or `drop Vote#3`."""
        if caption := caption_of(entry.extra):
            return safe(caption[0], self.plain)
        if name.kind in (Kind.DELIVER, Kind.TIMER, Kind.INJECT):
            return f"{safe(message_name(entry), self.plain)}#{name.nth}"
        touched = entry.lost if name.kind == Kind.DROP else entry.out
        word = name.kind.name.lower()
        if name.kind in (Kind.DROP, Kind.DUPLICATE) and touched:
            return f"{word} {safe(touched[0].rpartition(':')[2], self.plain)}"
        return word

    def _caption(self, entry: Entry, name: EventName) -> tuple[str, str]:
        """Return the name of an event whose label does not fit on the lanes, with its style."""
        text = (
            self.label(entry, name)
            if self.layout.wide or caption_of(entry.extra)
            else safe(entry.id, self.plain)
        )
        return text, self._style(entry, name)

    def _style(self, entry: Entry, name: EventName) -> str:
        """Return the name of the style in which an event is drawn."""
        if caption_of(entry.extra):
            goes_on = name.label == "line" or kind_of_entry(entry) is kinds.RESUME
            return "deliver" if goes_on else "bad"
        return "lost" if entry.fell else _STYLE.get(name.kind, "fault")

    def parts(self, entry: Entry, name: EventName, diff: StepDiff) -> Parts:
        """Return the texts to show beside the lanes with their styles, the most important first."""
        if caption := [safe(text, self.plain) for text in caption_of(entry.extra)]:
            return [
                *((code, "") for code in caption[1:2]),
                *((text, "timer") for text in caption[2:]),
            ]
        parts: Parts = []
        if entry.decides:
            share = entry.decides.replace(UNICODE.to, self.glyphs.to)
            parts.append((f"DECIDES {share}", "bad"))
        if entry.fell:
            parts.append((f"lost: {why_lost(entry, name, diff)}", "lost"))
        if diff.repeats:
            parts.append((f"{self.glyphs.same} {diff.repeats}", "same"))
        if entry.fail is not None:
            said = f"{self.glyphs.crash} {describe_raised(entry, self.found)}"
            parts.append((safe(said, self.plain), "bad"))
        payload = brief(summarize(content_of(entry)), PAYLOAD_MAX, self.glyphs.more, self.plain)
        if name.kind == Kind.INJECT and entry.msg is not None:
            parts.append((_describe_interrupt(entry, name, self.plain) or payload, "input"))
        stops = describe_locations(entry) or [
            line.removeprefix(THREAD)
            for line in entry.log
            if line.startswith(THREAD_STOPPED_PREFIX)
        ]
        parts += [(safe(line, self.plain), "timer") for line in stops]
        changed = sorted(diff.changes, key=lambda change: self._rank(name.node, change))
        changes = describe_changes(changed, self.glyphs, self.plain)
        parts += [(change, "change") for change in changes]
        if name.kind != Kind.DROP and (lost := losses(entry)):
            named = " ".join(safe(gone, self.plain) for gone in lost[:LOST_MAX])
            more = f" +{len(lost) - LOST_MAX}" if len(lost) > LOST_MAX else ""
            parts.append((f"lost {named}{more}", "lost"))
        others = [line for line in entry.log if not line.startswith(THREAD_STOPPED_PREFIX)]
        if isinstance(entry.msg, dict) and "status" in entry.msg:
            others = [line for line in others if not line.startswith(ECHOED_RESPONSE)]
        parts += [(f'"{safe(line, self.plain)}"', "dim") for line in others]
        if name.kind == Kind.DELIVER and entry.msg not in (None, {}, []):
            parts.append((payload, "payload"))
        return parts + [(safe(line, self.plain), "dim") for line in describe_sender(entry)]

    def _rank(self, node: str, change: Change) -> int:
        """Rank a change: values that the violation mentions come first, then fields that its invariant
        read.
        """
        told = isinstance(change.new, str) or change.field in self._words
        if told and str(change.new) in self._words:
            return 0
        return 1 if f"{node}.{change.field}" in self._read else 2

    def _paint_side_texts(self, strip: Strip, parts: Parts) -> None:
        """Paint the texts beside the lanes. They start in the last lane if that is free and lets them all
        fit.
        """
        column = self.layout.side
        cells = self.layout.cells
        first = self.layout.lanes[-1] + 2 if self.layout.wide else column
        needed = sum(width(text) + 2 for text, _ in parts) - 2
        if not self._has_code and first <= cells - needed < column and strip.is_free(first, column):
            column = first
        for text, style in parts:
            if cells - column < 2:
                break
            column = strip.put(column, clip(text, cells - column, self.glyphs.more), style) + 2


def _format_time(seconds: float) -> str:
    """Format a virtual time in at most seven cells."""
    return (
        f"{seconds:.3f}s"
        if seconds < 100
        else f"{seconds:.1f}s"
        if seconds < 1e4
        else f"{seconds:.0f}s"
    )


def _describe_interrupt(entry: Entry, name: EventName, plain: bool) -> str:
    """Describe an input that collects garbage, runs a test, or prepares a preemption or a hold."""
    if held := held_place(entry):
        file, line, visit = (held.get(key) for key in ("file", "line", "visit"))
        place = f"{file}:{line}" if line else f"{file} {held.get('function')}"
        return safe(f"before {place}" + (f", visit {visit}" if visit else ""), plain)
    if name.label == "run" and isinstance(entry.msg, dict) and {"test", "calls"} <= {*entry.msg}:
        return safe(short_test_name(str(entry.msg["test"])), plain)
    return describe_scheduling(entry).format(node=safe(name.node, plain))


def _event_nodes(name: EventName) -> tuple[str, ...]:
    """Return the nodes on which an event is drawn: one for a symbol, two for an arrow."""
    ends = (name.peer, name.node) if name.kind == Kind.DELIVER else name.nodes[:2]
    return ends[:1] if ends[:1] == ends[1:] else ends
