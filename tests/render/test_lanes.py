"""The lane view against golden text, and its promises against hostile traces.

After a wanted change of the picture: `DEMI_UPDATE_GOLDEN=1 python -m pytest tests/render`, then read
the diff of `tests/render/golden/`.
"""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from lane_samples import NASTY, hostile, ring, tour
from rich.cells import cell_len
from rich.console import Console

from demi.core.invariant import Detail, Verdict, Violation
from demi.core.quoting import decode_length_prefixed
from demi.render.cells import Row, as_text, clip_label, short_names
from demi.render.lanes import render, rows
from demi.trace.model import Entry, Footer, RunHeader, Trace

GOLDEN = Path(__file__).parent / "golden"
UPDATE = "DEMI_UPDATE_GOLDEN" in os.environ

PICTURES: dict[str, tuple[Trace, int, bool]] = {
    "tour-80": (tour(), 80, False),
    "tour-200": (tour(), 200, False),
    "tour-ascii-80": (tour(), 80, True),
    "hostile-80": (hostile(), 80, False),
    "hostile-200": (hostile(), 200, False),
    "hostile-ascii-80": (hostile(), 80, True),
    **{
        f"ring{nodes}-{cells}": (ring(nodes), cells, False)
        for nodes in (1, 5, 9)
        for cells in (80, 200)
    },
}


def harmless(line: str, cells: int, ascii_only: bool = False) -> None:
    assert cell_len(line) <= cells, f"wider than {cells}: {line!r}"
    assert line.isprintable(), f"a character that a terminal obeys: {line!r}"
    assert line.isascii() or not ascii_only


@pytest.mark.parametrize("name", PICTURES)
def test_pictures_are_as_agreed(name: str) -> None:
    trace, cells, ascii_only = PICTURES[name]
    lines = render(trace, cells, ascii=ascii_only)
    for line in lines:
        harmless(line, cells, ascii_only)
    text, path = "\n".join(lines) + "\n", GOLDEN / f"{name}.txt"
    if UPDATE:
        path.write_text(text, "utf-8")
    assert text == path.read_text("utf-8"), f"differs from {path.name}; see the module docstring"


texts = st.text(max_size=12) | st.just(NASTY)
jsons = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | texts,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=6,
)


@st.composite
def traces(draw: st.DrawFn) -> Trace:
    names = tuple(f"n{i + 1}" for i in range(draw(st.integers(0, 12))))
    some = st.sampled_from(names) if names else st.just("stranger")
    steps = draw(st.integers(0, 6))
    body = []
    for nth in range(1, steps + 1):
        one, two = draw(some), draw(some)
        label = draw(st.sampled_from(["Vote", "投票", "a" * 90, "[red]", "ext:x(y)"]))
        body.append(
            Entry(
                draw(
                    st.sampled_from(
                        [f"{one}>{two}:{label}#{nth}", f"{one}!{label}#{nth}"]
                        + [f"ext:{word}({one})#{nth}" for word in ("crash", "restart", "client")]
                        + [
                            f"ext:{word}({one}>{two})#{nth}"
                            for word in ("cut", "drop", "duplicate")
                        ]
                        + [f"ext:cut({one},{two})#{nth}", f"ext:client()#{nth}"]
                    )
                ),
                msg=draw(jsons),
                out=draw(st.lists(texts, max_size=2).map(tuple)),
                lost=draw(st.lists(texts, max_size=3).map(tuple)),
                fell=draw(st.booleans()),
                fail=draw(st.none() | st.just({"error": NASTY})),
                delta=draw(st.dictionaries(texts, jsons | st.just({"+": [1]}), max_size=3)),
                log=draw(st.lists(texts, max_size=2).map(tuple)),
            )
        )
    found = Violation(draw(texts), Detail((draw(some),), draw(texts)), max(0, steps - 1))
    footer = Footer(Verdict.VIOLATED, "", steps, draw(st.none() | st.just(found)))
    boot = {"state": {name: draw(st.dictionaries(texts, jsons, max_size=2)) for name in names[:2]}}
    header = RunHeader(
        draw(texts), draw(st.dictionaries(texts, jsons, max_size=2)), names, boot=boot
    )
    return Trace(header, tuple(body), draw(st.none() | st.just(footer)))


@pytest.mark.slow
@settings(max_examples=200)
@given(traces(), st.integers(1, 220), st.booleans())
def test_no_row_is_too_wide_and_each_step_has_one(
    trace: Trace, cells: int, ascii_only: bool
) -> None:
    before = repr(trace)
    picture = rows(trace, cells, ascii=ascii_only)
    for row in picture:
        harmless(row.text, cells, ascii_only)
        for span in row.spans:
            assert 0 <= span.start < span.end <= len(row.text)
    steps = [row.step for row in picture if row.step]
    assert sorted(set(steps)) == list(range(1, len(trace) + 1))
    assert len(steps) <= len(trace) + 1, "one row per step, and one for the violation"
    assert repr(trace) == before, "a picture changes nothing"
    assert picture == rows(trace, cells, ascii=ascii_only)


@pytest.mark.parametrize("nodes", range(1, 10))
@pytest.mark.parametrize("cells", [80, 200])
def test_lanes_stand_under_their_names(nodes: int, cells: int) -> None:
    trace = ring(nodes)
    picture = rows(trace, cells)
    title = next(row.text for row in picture if row.text.startswith(" step"))
    first = next(row.text for row in picture if row.step == 1)
    ends = [at for at, character in enumerate(first) if character in "├│▶↺"]
    starts = [at for at in range(5, len(title)) if title[at] != " " and title[at - 1] == " "]
    assert starts == ends[:nodes] and len(starts) == nodes


def test_a_window_folds_what_it_leaves_out_and_still_knows_prior_values() -> None:
    trace = tour()
    lines = render(trace, 100, first=6, last=7)
    assert any("5 earlier steps" in line for line in lines)
    assert any("13 later steps" in line for line in lines)
    shown = [row for row in rows(trace, 100, first=6, last=7) if row.step]
    assert [row.step for row in shown] == [6, 7]
    whole = {row.step: row for row in rows(trace, 100) if row.step}
    assert "role candidate→leader" in shown[0].text and "role candidate→leader" in whole[6].text


@pytest.mark.parametrize(("first", "last"), [(1, 0), (99, None), (-5, 3), (7, 3), (20, 99)])
def test_windows_beyond_the_trace_are_cut_to_it(first: int, last: int | None) -> None:
    shown = [row.step for row in rows(tour(), 80, first=first, last=last) if row.step]
    upper = 20 if last is None else last
    assert sorted(set(shown)) == [step for step in range(1, 21) if first <= step <= upper]


def test_ends_without_violation_say_how() -> None:
    quiet = Trace(RunHeader("x", {}, ("n1",)), (), Footer(Verdict.NOT_FOUND, "quiescence", 0))
    assert render(quiet, 80)[-1] == "no violation (quiescence)"
    assert render(replace(quiet, footer=None), 80)[-1] == (
        "no verdict: the trace is truncated after 0 events"
    )
    found = Violation("crash", Detail(("n1",), "n1 raised"), 0)
    while_starting = replace(quiet, footer=Footer(Verdict.VIOLATED, "violation", 0, found))
    assert "VIOLATED crash while starting" in render(while_starting, 80)


def test_colour_only_adds_escape_sequences_of_ours() -> None:
    console = Console(width=200, force_terminal=True, color_system="standard", highlight=False)
    for plain, line in zip(
        render(hostile(), 200), render(hostile(), 200, colour=True), strict=True
    ):
        coloured = line
        for code in ("1", "2", "32", "33", "35", "36", "2;35", "1;31", "0"):
            coloured = coloured.replace(f"\x1b[{code}m", "")
        assert coloured == plain
    assert "\x1b" not in "".join(render(hostile(), 200))
    with console.capture() as captured:
        console.print(as_text(Row("[red]x[/red]")))
    assert "[red]x[/red]" in captured.get(), "rows are text, never markup"


def test_spans_name_the_parts_of_a_row() -> None:
    row = next(row for row in rows(tour(), 200) if row.step == 4)
    said = {span.style: row.text[span.start : span.end] for span in row.spans}
    assert said["dim"].strip() == "4"
    assert "RequestVote#1" in said["deliver"] and "term: 1" in said["payload"]


def test_narrow_lanes_take_free_room_for_the_names_of_their_nodes() -> None:
    names = tuple(
        f"{word}-store" for word in ("red", "green", "blue", "client", "lease", "queue", "audit")
    )
    entries = tuple(Entry(f"{one}>{names[0]}:m#1") for one in names[1:])
    title = next(
        row for row in render(Trace(RunHeader("t", {}, names), entries), 150) if "step" in row[:6]
    )
    assert title.split()[1:] == list(names)


def test_nodes_that_do_nothing_have_no_lane_where_there_is_little_room() -> None:
    names = ("ann", "bob", "web", *(f"service{number}" for number in range(8)))
    run = Trace(RunHeader("t", {}, names), (Entry("ann>web:buy#1"), Entry("web>service7:pay#1")))
    (narrow,) = (row for row in render(run, 80) if "step" in row[:6])
    assert narrow.split()[1:7] == ["ann", "web", "service7", "idle:", "bob,", "service0,"]
    (wide,) = (row for row in render(run, 300) if "step" in row[:6])
    assert wide.split()[1:] == list(names)


def test_a_short_name_on_the_right_cuts_no_other() -> None:
    entries = (Entry("leader>f1:m#1"), Entry("leader>f2:m#1"))
    picture = render(Trace(RunHeader("t", {}, ("leader", "f1", "f2")), entries), 80)
    title = next(row for row in picture if "step" in row[:6])
    assert title.split() == ["step", "leader", "f1", "f2"]


def test_a_paused_node_is_seen_until_it_goes_on() -> None:
    names = ("ext:pause(a)#1", "b>c:m#1", "ext:resume(a)#1", "b>c:m#2", "ext:pause(a)#2", "b>c:m#3")
    entries = [Entry(name) for name in names]
    entries[4] = Entry(names[4], msg={"seconds": 3})  # over at once
    steps = [
        row
        for row in rows(Trace(RunHeader("t", {}, ("a", "b", "c")), tuple(entries)), 80)
        if row.step
    ]
    lanes = [row.text[steps[0].text.index("◆")] for row in steps]
    assert lanes == ["◆", "╏", "◆", "│", "◆", "│"]


def test_a_loss_of_power_ends_a_node_as_a_crash_does() -> None:
    entries = (Entry("ext:power_loss(n1)#1"), Entry("ext:add(n2)#1"), Entry("ext:restart(n1)#1"))
    lines = render(Trace(RunHeader("t", {}, ("n1", "n2")), entries), 60)
    marks = [line.split()[1] for line in lines if line[:5].strip().isdigit()]
    assert marks == ["✖", "┊", "↻"], lines


@pytest.mark.parametrize(
    ("label", "cells", "right"),
    [
        ("create_account.SELECT#1", 23, "create_account.SELECT#1"),
        ("create_account.SELECT#1", 14, "creat…SELECT#1"),
        ("create_account.COMMIT#12", 10, "…COMMIT#12"),
        ("create_account.COMMIT#1", 8, "COMMIT#1"),
        ("create_account.COMMIT#1", 7, "COMM…#1"),
        ("create_account.COMMIT#1", 5, ""),
        ("RequestVote#12", 9, "Reque…#12"),
        ("GET /v1.0/users#1", 9, "GET /v…#1"),
        ("no number", 5, ""),
    ],
)
def test_a_label_without_room_keeps_its_number_and_its_end(
    label: str, cells: int, right: str
) -> None:
    assert clip_label(label, cells, "…") == right


def test_where_a_thread_was_stopped_and_text_behind_a_length_can_be_read() -> None:
    said = b'{"id": 1}'
    framed = (len(said).to_bytes(4, "big") + said).hex()
    log = ("a long line of the program that says nothing", "a thread waits before ftruncate wal")
    entries = (Entry("a>b:add#1", msg=framed), Entry("a>b:add#2", msg="ff00", log=log))
    whole = Trace(RunHeader("t", {}, ("a", "b"), "fifo"), entries, None)
    picture = render(whole, 80)
    assert any("add#1" in row and "{id: 1}" in row for row in picture)
    assert any("add#2" in row and "  waits before ftruncate wal" in row for row in picture)
    for same in ("ff00", "00000003zz", "cafe", "", {"a": 1}, None, "00000002ff00"):
        assert decode_length_prefixed(same) == same


@pytest.mark.parametrize(
    ("names", "titles"),
    [
        (["postgres", "api", "postgres-rows"], ["pos", "api", "p-r"]),
        (["api", "worker1", "worker2"], ["api", "wo1", "wo2"]),
        (["api", "backup", "backend"], ["api", "bac", "bad"]),
    ],
)
def test_no_two_lanes_have_the_same_title(names: list[str], titles: list[str]) -> None:
    assert short_names(names, [3] * len(names), "~") == titles
