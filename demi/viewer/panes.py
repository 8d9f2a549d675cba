"""Produce the rows of the panes around the steps: the cause, the source, the network and the details."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from demi.render.cells import ASCII, UNICODE, Row, clip, clip_row, join_rows, safe, styled_row
from demi.render.clusters.chart.model import Chart
from demi.render.explanation import BASIS_RANK, Fact, Stack
from demi.render.network import GONE
from demi.render.network_picture import draw_network, flow_table, to_plain
from demi.render.sites import fit_frame
from demi.render.source import shared_indentation
from demi.trace.locations import SourceLine
from demi.viewer.model import ViewerModel
from demi.viewer.panels import TEXT_MAX, sections, title_rule, violation_details, wrap_text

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


def _more(model: ViewerModel) -> str:
    return (ASCII if model.plain else UNICODE).more


# ---- the cause


def _fact_rows(model: ViewerModel, fact: Fact, cells: int, most: int) -> list[Row]:
    """Return a fact in at most `most` rows, after its label."""
    indent = LABEL_CELLS if fact.style != "bad" and cells > 3 * LABEL_CELLS else 0
    text = (
        to_plain(fact.text, model.plain)
        if fact.label == "way"
        else safe(fact.text, model.plain, TEXT_MAX)
    )
    lines = wrap_text(text, max(1, cells - indent), _more(model), "")
    most = 1 if fact.is_row else most
    lines[most - 1 :] = [" ".join(lines[most - 1 :])] if lines[most - 1 :] else []
    labels = [fact.label[:indent], *[""] * len(lines)]
    return [
        clip_row(
            join_rows(styled_row(label.ljust(indent), "dim"), styled_row(line, fact.style)),
            cells,
            _more(model),
        )
        for label, line in zip(labels, lines, strict=False)
    ]


def count_fact_rows(model: ViewerModel, cells: int) -> int:
    """Return the rows that the facts of the cause need, without its details."""
    return sum(len(_fact_rows(model, fact, cells, TEXT_MAX)) for fact in model.explanation.summary)


def list_chart_rows(model: ViewerModel, cells: int) -> list[Row]:
    """Return a cluster's chart with its cursor, and the facts that go with it on any screen."""
    drawing = model.draw_chart(cells)
    if drawing is None:
        return []
    sentence, *facts = model.explanation.summary
    fits_title = len(sentence.text) <= cells - VERDICT_CELLS
    return [
        *([] if fits_title else _fact_rows(model, sentence, cells, 3)),
        *drawing.list_rows(model.step),
        *(row for fact in facts for row in _fact_rows(model, fact, cells, 1)),
    ]


def _chart_content(model: ViewerModel, chart: Chart, cells: int, height: int | None) -> Content:
    """Return the chart. The story is among the steps, and the details appear when the pane has the focus."""
    found = chart.trace.violation
    sentence = model.explanation.summary[0].text
    assert found is not None
    title = sentence if len(sentence) <= cells - VERDICT_CELLS else found.fingerprint
    rows = list_chart_rows(model, cells)
    if height is None:
        facts = Fact("id", found.fingerprint), *model.explanation.evidence
        rows += [row for fact in facts for row in _fact_rows(model, fact, cells, TEXT_MAX)]
        rows += _detail_rows(model, cells)
    return Content(f"{found.severity.label} {safe(title, model.plain)}", rows)


def _detail_rows(model: ViewerModel, cells: int) -> list[Row]:
    return [
        styled_row(line, style)
        for text, style in violation_details(model)
        for line in wrap_text(text, cells, _more(model))
    ]


def cause_content(model: ViewerModel, cells: int, height: int | None = None) -> Content:
    """Return the violation, its cause and the inputs. In too few rows, the least important facts go."""
    found = model.explanation.trace.violation
    if found is None:
        return Content("", [])
    if model.explanation.chart is not None:
        return _chart_content(model, model.explanation.chart, cells, height)
    if model.recorded is None:
        when = f"at step {model.violating_step}" if model.violating_step else "while starting"
        title = f"{found.severity.label} {safe(found.group, model.plain)} {when}"
    else:  # The group of a flaky test is its held line, which need not be the faulty one.
        title = f"{found.severity.label} {safe(found.invariant, model.plain)}"
    facts = model.explanation.summary
    whole = [_fact_rows(model, fact, cells, TEXT_MAX) for fact in facts]
    details = _detail_rows(model, cells)
    if height is not None and details and sum(map(len, whole)) + len(details) > height:
        whole = [rows for fact, rows in zip(facts, whole, strict=True) if fact.rank < BASIS_RANK]
        facts = [fact for fact in facts if fact.rank < BASIS_RANK]
    if height is None or sum(map(len, whole)) <= height:
        return Content(title, [*(row for rows in whole for row in rows), *details])
    shares = [0] * len(facts)
    # Each fact gets a row before any gets its second, except that the violation is more than its sequels.
    wishes = sorted(
        (fact.rank + (0.5 if not index and row == 1 else 1.5 * row), index)
        for index, fact in enumerate(facts)
        for row in range(len(whole[index]))
    )
    for _, index in wishes[:height]:
        shares[index] += 1
    fitted = (
        _fact_rows(model, fact, cells, share)
        for fact, share in zip(facts, shares, strict=True)
        if share
    )
    return Content(title, [row for rows in fitted for row in rows])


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
    first, *others = sections(model, with_violation=False)
    rows = []
    for section in (first, *others):
        if section is not first:
            rows.append(styled_row(title_rule(section.title, cells, glyphs), "section"))
        for text, style in section.lines:
            rows += [styled_row(line, style) for line in wrap_text(text, cells, glyphs.more)]
    return Content(first.title, rows)
