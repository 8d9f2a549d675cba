"""Lay out the facts of a description in the cells of a terminal."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from demi.core.invariant import as_columns
from demi.history.report_rows import RESULT
from demi.render.cells import ASCII, UNICODE, Row, clip_row, join_rows, safe, styled_row, wrap_text
from demi.render.facts import Fact, Form, Priority
from demi.render.network_picture import draw_in_ascii

LABEL_CELLS = 10
TEXT_MAX = 2000
"""The characters of a fact that a screen shows. Invariants write one line."""


def align_table(facts: Sequence[Fact], cells: int) -> list[Fact]:
    """Pad the labels and the requests of a table, and cut its long rows to so many cells.

    A row without a response, and one with the result that differs, is wrapped instead.
    """
    table = [(fact.label, fact.text, fact.value) for fact in facts if fact.form is Form.TABLE]
    label_cells = max([LABEL_CELLS, *(len(label) + 2 for label, _, _ in table)])
    rows = iter(as_columns(table, cells))
    aligned = []
    for fact in facts:
        if fact.form is not Form.TABLE:
            aligned.append(fact)
            continue
        text = next(rows)[label_cells:]
        is_cut = not text.endswith(fact.value or fact.text)
        must_be_whole = fact.label == RESULT or not fact.value
        if is_cut and must_be_whole:
            row = fact._replace(text=fact.whole_text, form=Form.PROSE)
        else:
            row = fact._replace(text=text)
        aligned.append(row._replace(label=fact.label.ljust(label_cells), value=""))
    return aligned


def choose_facts(facts: Sequence[Fact], heights: Sequence[int], rows: int) -> set[int]:
    """Return the indices of the essential facts, and of the most important others that fit so many rows."""
    chosen = set()
    for index in sorted(range(len(facts)), key=lambda index: facts[index].priority):
        rows -= heights[index]
        if rows >= 0 or facts[index].priority is Priority.ESSENTIAL:
            chosen.add(index)
    return chosen


def format_fact(
    fact: Fact, cells: int, plain: bool, most: int | None = None, label_cells: int = LABEL_CELLS
) -> list[Row]:
    """Return an aligned fact in escaped rows after its label. With `most`, the last row may be cut."""
    more = (ASCII if plain else UNICODE).more
    label = safe(fact.label, plain)
    if label and len(label) >= label_cells and not label.endswith(" "):
        label += " "
    label = label.ljust(label_cells)
    text = safe(draw_in_ascii(fact.text) if plain else fact.text, plain, TEXT_MAX)
    if cells <= 3 * len(label):  # A column of labels would leave too little for the text.
        text = f"{label.strip()} {text}".strip()
        label = ""
    lines = [text]
    if fact.form is not Form.TABLE:
        hang = "  " if fact.form is Form.CODE or not fact.label else ""
        lines = wrap_text(text, max(1, cells - len(label)), more, hang)
    if most is not None and len(lines) > most:
        lines[most - 1 :] = [" ".join([lines[most - 1], *map(str.strip, lines[most:])])]
    rows = []
    for line in lines:
        row = join_rows(styled_row(label, "dim"), styled_row(line, fact.style))
        rows.append(clip_row(row, cells, more))
        label = " " * len(label)
    return rows


def format_facts(
    facts: Iterable[Fact], cells: int, plain: bool, label_cells: int = LABEL_CELLS
) -> list[Row]:
    """Return all rows of some facts."""
    return [
        row
        for fact in align_table([*facts], cells)
        for row in format_fact(fact, cells, plain, None, label_cells)
    ]
