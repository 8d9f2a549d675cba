"""The view of a cluster's long run keeps rare log lines, and deliveries that bring a new value."""

from __future__ import annotations

from demi.core.invariant import Detail, Verdict, Violation
from demi.render.lanes import render
from demi.render.outline import outline
from demi.trace.model import CHOSEN, Entry, Footer, RunHeader, Trace

NODES = "n1", "n2", "n3"
FAULT = Entry("ext:cut(n1,n3)#1")
LONG_LINE = "2023-11-14T22:13:21.483Z stepping down because " + "of a reason and " * 8 + "the end"


def heartbeats(first: int, last: int, term: int) -> list[Entry]:
    return [
        Entry(
            f"{sender}>{node}:beat#{nth}", msg={"Term": term, "Index": nth}, log=(f"applied {nth}",)
        )
        for nth in range(first, last + 1)
        for sender, node in (("n1", "n2"), ("n1", "n3"), ("n2", "n1"))
    ]


def run(*entries: Entry, text: str = "n1 is behind") -> Trace:
    violation = Violation("agreement", Detail(("n1",), text), len(entries) - 1)
    footer = Footer(
        Verdict.VIOLATED, "violation", len(entries), violation, extra={CHOSEN: [FAULT.id]}
    )
    return Trace(RunHeader("cluster", {}, NODES, "minimized"), entries, footer)


TRACE = run(
    *heartbeats(1, 40, 2), FAULT, Entry("n1!clock#1", log=(LONG_LINE,)), *heartbeats(41, 80, 3)
)


def test_a_delivery_in_the_default_order_is_shown_if_it_brings_a_new_term():
    notes = outline(TRACE).notes
    assert notes[125][0] == "n1 hears Term 3 (before: 2)"
    assert sorted(notes) == [122, 123, 124, 125]


def test_a_rare_line_is_printed_whole_and_without_its_date():
    for width in (60, 100):
        rows = render(TRACE, width)
        assert max(map(len, rows)) <= width
        assert any("13:21.483 stepping" in row for row in rows)
        assert any(row.endswith("end") for row in rows)
        assert not any("2023" in row for row in rows)


def test_a_routine_line_is_shown_if_the_violation_cites_it():
    entries = [*heartbeats(1, 40, 2), FAULT, *heartbeats(100_001, 100_040, 2)]
    notes = outline(run(*entries, text="entry 100020 differs")).notes
    assert [lines for step, lines in notes.items() if step > 125] == [
        [f"{node}: applied 100020"] for node in ("n2", "n3", "n1")
    ]


def test_a_short_run_has_no_turning_points():
    assert not outline(run(*heartbeats(1, 20, 2), FAULT, *heartbeats(21, 40, 3))).notes
