"""Produce the rows of the panes around the steps: the cause, the source, the network and the details."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from demi.render.cells import (
    ASCII,
    UNICODE,
    Row,
    clip,
    join_rows,
    safe,
    styled_row,
    wrap_text,
)
from demi.render.clusters.chart.story import format_story
from demi.render.explanation import STORY_ROWS_MAX, Stack
from demi.render.fact_rows import align_table, choose_facts, format_fact, format_facts
from demi.render.facts import Fact, Form, Priority
from demi.render.network import GONE
from demi.render.network_picture import draw_network, flow_table
from demi.render.sites import fit_frame
from demi.render.source import shared_indentation
from demi.trace.locations import SourceLine
from demi.viewer.model import ViewerModel
from demi.viewer.panels import sections, title_rule

LABEL_CELLS = 8
VERDICT_CELLS = 13
"""What the border of the cause needs beside the sentence."""
TITLE_CELLS = 11
"""What the border of the source pane needs beside its line; twice that with the tab that a cluster has."""
MATCH_CELLS_MIN = 16
STACK_ROWS_MAX = 6
SOURCE_ROWS_MIN = 5
"""The stack is listed only if so many rows remain for the code."""


class Content(NamedTuple):
    """What a pane shows: the words after its name, and its rows."""

    title: str
    rows: list[Row]
    left_out: int = 0
    """The number of further rows that the pane shows when it has the focus."""


# ---- the cause


def _list_facts(model: ViewerModel, cells: int) -> list[Fact]:
    """Return the headline and the lines below it. That of a chart is its pane's title if it fits."""
    explanation = model.explanation
    facts = align_table(explanation.list_summary(), cells)
    if explanation.chart is not None and _has_room_in_title(model, cells):
        return facts
    return [Fact("", explanation.headline, "bad"), *facts]


def _has_room_in_title(model: ViewerModel, cells: int) -> bool:
    return len(model.explanation.headline) <= cells - VERDICT_CELLS


def _format(model: ViewerModel, fact: Fact, cells: int, most: int | None = None) -> list[Row]:
    return format_fact(fact, cells, model.plain, most, LABEL_CELLS if fact.label else 0)


def _count_rows(model: ViewerModel, fact: Fact, cells: int) -> int:
    """Return the rows that a fact gets in a pane that is short of room."""
    return 1 if fact.form is Form.CODE else len(_format(model, fact, cells))


def count_fact_rows(model: ViewerModel, cells: int, priority: Priority) -> int:
    """Return the rows of the headline and of the facts up to a priority."""
    facts = _list_facts(model, cells)
    return sum(_count_rows(model, fact, cells) for fact in facts if fact.priority <= priority)


def count_chart_rows(model: ViewerModel, cells: int) -> int:
    """Return the rows of a cluster's chart with its essential facts, or 0 without a chart."""
    drawing = model.draw_chart(cells)
    if drawing is None:
        return 0
    return len(drawing.list_rows(model.step)) + count_fact_rows(model, cells, Priority.ESSENTIAL)


def describe_violation(model: ViewerModel, cells: int) -> list[Row]:
    """Return the whole description of the violation."""
    explanation = model.explanation
    facts = [Fact("", explanation.headline, "bad"), *align_table(explanation.list_summary(), cells)]
    return [row for fact in facts for row in _format(model, fact, cells)] + _detail_rows(
        model, cells
    )


def _detail_rows(model: ViewerModel, cells: int) -> list[Row]:
    violation = model.explanation.violation
    assert violation is not None
    facts = [*model.explanation.list_details(), Fact("id", violation.fingerprint)]
    legend = [Fact("", line, "dim") for line in model.legend]
    chart = model.explanation.chart
    rows = format_story(chart, cells, STORY_ROWS_MAX, model.plain) if chart else []
    rows += format_facts(facts, cells, model.plain, LABEL_CELLS)
    return rows + format_facts(legend, cells, model.plain, label_cells=0)


def cause_content(model: ViewerModel, cells: int, height: int | None = None) -> Content:
    """Return the description of the violation, with a cluster's chart. Its story is among the steps.

    With a `height`, the details are left out, and so are the least important facts that do not fit.
    """
    explanation = model.explanation
    if explanation.violation is None:
        return Content("", [])
    facts = _list_facts(model, cells)
    drawing = model.draw_chart(cells)
    chart = drawing.list_rows(model.step) if drawing else []
    is_in_title = drawing is not None and _has_room_in_title(model, cells)
    title = safe(explanation.verdict if is_in_title else explanation.label, model.plain)
    blocks = [_format(model, fact, cells) for fact in facts]
    details = _detail_rows(model, cells)
    left_out = 0
    if height is not None:
        left_out = sum(map(len, blocks)) + len(details)
        shares = _share_rows(model, facts, cells, height - len(chart))
        blocks = [
            _format(model, fact, cells, share) if share else []
            for fact, share in zip(facts, shares, strict=True)
        ]
        left_out -= sum(map(len, blocks))
        details = []
    blocks.insert(0 if is_in_title else 1, [*chart])
    return Content(title, [*(row for block in blocks for row in block), *details], left_out)


def _share_rows(model: ViewerModel, facts: Sequence[Fact], cells: int, rows: int) -> list[int]:
    """Return how many of some rows each fact gets. Only essential ones that do not fit are cut."""
    heights = [_count_rows(model, fact, cells) for fact in facts]
    chosen = choose_facts(facts, heights, rows)
    shares = [height if index in chosen else 0 for index, height in enumerate(heights)]
    while sum(shares) > rows and max(shares) > 1:
        shares[shares.index(max(shares))] -= 1
    for index in sorted(chosen):  # The rows that are left over complete the lines of code.
        missing = len(_format(model, facts[index], cells)) - shares[index]
        if missing <= rows - sum(shares):
            shares[index] += missing
    return shares


# ---- the source


def frames_of_step(model: ViewerModel) -> list[tuple[Stack, SourceLine]]:
    """Return every frame of the selected step's stacks."""
    if not model.step:
        return []
    effects = map(model.entry_at, model.facts.effects(model.step))
    stacks = model.explanation.stacks(model.step, model.entry_at(model.step), effects)
    return [(stack, frame) for stack in stacks for frame in stack.frames]


def chosen_frame(model: ViewerModel, frames: Sequence[tuple[Stack, SourceLine]]) -> int:
    """Return the index of the frame that the source pane shows."""
    first = next((index for index, (stack, frame) in enumerate(frames) if frame == stack.line), 0)
    return (first + model.frame_offset) % max(1, len(frames))


def source_content(model: ViewerModel, cells: int, height: int, scrolled: int) -> Content:
    """Return the code around the chosen frame's line, followed by the stacks of the step."""
    frames = frames_of_step(model)
    plain = model.plain
    if not frames:
        text = f"The trace has no source line for this {model.unit}."
        deciding = model.explanation.deciding
        text += " Press ! for the cause." if deciding and deciding.frames else ""
        return Content("", [styled_row(line, "dim") for line in wrap_text(text, cells, "", "")])
    chosen = chosen_frame(model, frames)
    frame = frames[chosen][1]
    listing = model.sources.listing(frame)
    here = ">" if plain else "▶"
    caveat = model.explanation.caveat(model.step)
    rows = [styled_row(caveat, "dim")] if caveat else []
    if listing.status:
        rows.append(styled_row(safe(f"{listing.status}: {frame.file}", plain), "fault"))
    for_stack = min(STACK_ROWS_MAX, height - SOURCE_ROWS_MIN - 1)
    if not listing.lines:  # At most the recorded line is known, so the stack gets the other rows.
        for_stack = height - len(rows) - bool(frame.text) - 1
    stack_rows = _stack_rows(model, frames, chosen, cells, for_stack)
    room = max(1, height - len(rows) - len(stack_rows))
    first = max(1, min(listing.line - room * 3 // 5 + scrolled, len(listing.lines) - room + 1))
    code = model.sources.highlight(listing, first, first + room - 1)
    indent = shared_indentation(code)
    digits = len(str(first + room))
    for row in code:
        is_line = row.step == listing.line
        gutter = f"{here if is_line else ' '}{row.step:>{digits}} "
        joined = join_rows(styled_row(gutter, "bad" if is_line else "dim"), row, skip=indent)
        rows.append(Row(joined.text, joined.spans, step=int(is_line)))
    title = safe(fit_frame(frame, cells - TITLE_CELLS * (1 + model.has_notes)), plain)
    title += f" ({chosen + 1}/{len(frames)})" if len(frames) > 1 and not stack_rows else ""
    return Content(title, rows + stack_rows)


def _stack_rows(
    model: ViewerModel,
    frames: Sequence[tuple[Stack, SourceLine]],
    chosen: int,
    cells: int,
    room: int,
) -> list[Row]:
    if room < 2:
        return []
    glyphs = ASCII if model.plain else UNICODE
    first = max(0, min(chosen - 1, len(frames) - room))
    rows = [styled_row(title_rule("stack", cells, glyphs), "section")]
    for index, (stack, frame) in enumerate(frames[first : first + room], first):
        is_caller = index > 0 and frames[index - 1][0] is stack
        mark = glyphs.here if index == chosen else " "
        place = f"{mark} {'  from ' if is_caller else ''}{fit_frame(frame, cells - LABEL_CELLS)}"
        what = "" if is_caller else f"  {stack.what}"
        style = "deliver" if index == chosen else ""
        rows.append(
            join_rows(
                styled_row(safe(place, model.plain), style),
                styled_row(safe(what, model.plain), "dim"),
            )
        )
    return rows


# ---- the network


class FlowEntry(NamedTuple):
    """A row of a flow table. `step` has set it, and is 0 for an entry that was there from the start."""

    switch: str
    name: str
    actions: str
    step: int


def flow_entries(model: ViewerModel) -> list[FlowEntry]:
    """Return the entries after the selected step: first those of its switch, then those of the way."""
    topology = model.explanation.topology
    if topology is None or not model.step:
        return []
    name = model.name(model.step)
    state = model.facts.state_after(model.step)
    on_way = [hop.switch for hop in reversed(topology.way.hops)] if topology.way else []
    order = dict.fromkeys([name.node, name.peer, *on_way, *topology.switches])
    return [
        FlowEntry(switch, *entry)
        for switch in order
        if switch in topology.switches
        for entry in sorted(flow_table(state, switch, model.step), key=lambda entry: -entry[2])
    ]


def network_content(model: ViewerModel, cells: int, height: int) -> Content:
    """Return the network after the selected step, and its flow tables with the cursor's entry in sight."""
    topology = model.explanation.topology
    plain = model.plain
    if topology is None or model.step > model.facts.known:
        return Content("", [styled_row("still reading", "dim")])
    nodes = model.facts.source.header.nodes
    rows = draw_network(topology, nodes, model.facts.state_after(model.step), cells, plain)
    entries = flow_entries(model)
    glyphs = ASCII if plain else UNICODE
    cursor = min(model.entry_cursor, len(entries) - 1)
    used = (
        {(hop.switch, name) for hop in topology.way.hops for name in hop.entries}
        if topology.way
        else set()
    )
    rows = rows[: max(2, height - 2)]
    if height - len(rows) > 3:
        rows.append(
            styled_row(title_rule("flow tables (i: go to its sender)", cells, glyphs), "section")
        )
    room = max(1, height - len(rows))
    first = max(0, cursor - room + 1)
    for index, entry in enumerate(entries[first : first + room], first):
        is_new = entry.step == model.step
        sign = " " if not is_new else "-" if entry.actions == GONE else "+"
        since = f"step {entry.step}" if entry.step else "start"
        since += ", on the way" if (entry.switch, entry.name) in used else ""
        mark = glyphs.here if index == cursor else " "
        head = f"{mark}{sign}{entry.switch} "
        tail = f" {glyphs.to} {entry.actions}"
        # A match may have a dozen fields, and must not push the actions out of sight.
        match_cells = max(MATCH_CELLS_MIN, cells - len(head) - len(tail) - len(since) - 2)
        text = head + clip(safe(entry.name, plain), match_cells, glyphs.more) + tail
        rows.append(
            join_rows(
                styled_row(safe(text, plain), "changed" if is_new else ""),
                styled_row(f"  {since}", "dim"),
            )
        )
    return Content(f"after step {model.step}", rows)


# ---- the details


def details_content(model: ViewerModel, cells: int) -> Content:
    """Return the sections about the selected step, one below the other."""
    glyphs = ASCII if model.plain else UNICODE
    first, *others = sections(model)
    rows = []
    for section in (first, *others):
        if section is not first:
            rows.append(styled_row(title_rule(section.title, cells, glyphs), "section"))
        for text, style in section.lines:
            rows += [styled_row(line, style) for line in wrap_text(text, cells, glyphs.more)]
    return Content(first.title, rows)
