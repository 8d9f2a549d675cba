"""Two traces side by side."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from viewing import RAFT, ROOT, Session, chatter, drive, settle

from demi.cli.commands.view import ViewRequest
from demi.core.errors import UsageError
from demi.export.steps import original_of
from demi.trace.codec import load, save
from demi.trace.model import Entry, RunHeader, Trace
from demi.viewer.comparison import (
    ADDED,
    MOVED,
    REMOVED,
    REVERSED,
    Pairs,
    make_comparison_model,
    open_trace,
)
from demi.viewer.lanes import Picture
from demi.viewer.search import CHANGED, SAME, FoldedRows

ORIGINAL, MCS = RAFT / "raft-45.jsonl.gz", RAFT / "raft-45.min.jsonl"


def made(path: Path, *events: str, changed: str = "") -> Path:
    entries = [Entry(event, delta={"x": 1} if event == changed else {}) for event in events]
    save(Trace(RunHeader("toy", {}, ("n1", "n2", "n3")), tuple(entries)), path)
    return path


def pairs(tmp_path: Path, left: str, right: str, changed: str = "") -> Pairs:
    names = {letter: f"n{1 + at % 3}!{letter}#1" for at, letter in enumerate("abcdefghijkl")}
    one = made(tmp_path / "a.jsonl", *(names[c] for c in left))
    other = made(tmp_path / "b.jsonl", *(names[c] for c in right), changed=names.get(changed, ""))
    return Pairs(open_trace(one), open_trace(other))


def marks(rows: Pairs) -> str:
    return " ".join(rows.ref_at(row).mark for row in range(len(rows)))


def test_marks_say_where_an_event_is(tmp_path: Path) -> None:
    rows = pairs(tmp_path, "abcd", "acde", changed="c")
    assert marks(rows) == " ".join([SAME, REMOVED, CHANGED, SAME, ADDED])
    assert rows.differences(3, 2) == ["delta {} -> {x: 1}"]


def test_an_event_at_another_moment_is_a_row_in_each(tmp_path: Path) -> None:
    rows = pairs(tmp_path, "abc", "bca")
    assert marks(rows).count(MOVED) == 2
    assert not rows.races, "a, b and c are of three nodes: no race"


def test_two_events_of_a_node_in_the_other_order_are_a_race_that_turned(tmp_path: Path) -> None:
    rows = pairs(tmp_path, "abd", "dba")  # a and d are of n1, b of n2
    assert [(race.node, race.first, race.second) for race in rows.races] == [
        ("n1", "n1!a#1", "n1!d#1")
    ]
    assert REVERSED in marks(rows)


@pytest.mark.parametrize(
    ("left", "right"), [("abcdef", "fbdxa"), ("", "abc"), ("abc", ""), ("abc", "abc")]
)
def test_every_step_of_both_has_its_row(tmp_path: Path, left: str, right: str) -> None:
    rows = pairs(tmp_path, left, right.replace("x", "l"))
    for side, steps in ((0, len(left)), (1, len(right))):
        for step in range(1, steps + 1):
            assert rows.has_step(step, side)
            spot = rows.ref_at(rows.row(step, side))
            assert spot.step_in(side) == step
        assert not rows.has_step(steps + 1, side)


@pytest.mark.slow
def test_runs_of_one_trace_are_folded_and_a_jump_unfolds() -> None:
    model = make_comparison_model(open_trace(ORIGINAL), open_trace(MCS), False)
    assert isinstance(model.rows, FoldedRows)
    hidden = sum(model.rows.ref_at(row).folded for row in range(len(model.rows)))
    assert hidden > 1600 and len(model.rows) < 100
    assert model.side == 1 and model.step == 22, "the violation in sight, that of the MCS"
    model.jump(3)
    assert model.side == 1 and model.step == 3
    model.first()
    assert model.side == 0 and model.selected_ref is not None and model.selected_ref.folded
    model.goto("1000")
    assert model.step == 1000 and not isinstance(model.rows, FoldedRows)
    model.fold()
    assert isinstance(model.rows, FoldedRows)
    model.search("n3>n2:VoteCandidate#14")
    settle(model)
    assert model.step == 1691, "a search looks into folds"


@pytest.mark.slow
def test_all_rows_of_both_are_drawn_within_the_width() -> None:
    model = make_comparison_model(open_trace(ORIGINAL), open_trace(MCS), False)
    model.fold()
    picture = Picture(model, 100)
    texts = [picture.line(at).row.text for at in range(len(model.lines))]
    assert sum("VIOLATED ElectionSafety" in text for text in texts) == 2
    assert max(map(len, texts)) <= 100


def test_nodes_that_do_nothing_in_both_have_no_lane() -> None:
    shop = ROOT / "traces" / "shop"
    model = make_comparison_model(
        open_trace(shop / "double-charge.jsonl.gz"),
        open_trace(shop / "double-charge.min.jsonl"),
        False,
    )
    title = Picture(model, 100).titles().text.split()
    assert title[title.index("idle:") :] == ["idle:", "clerk,", "catalog,", "carts,", "shipping"]


def test_the_original_of_a_minimized_trace_is_known_by_its_digest(tmp_path: Path) -> None:
    parent = load(MCS).header.parent
    assert original_of(MCS, parent) == ORIGINAL
    assert original_of(MCS, "0" * 16) is None
    save(load(MCS), tmp_path / "raft-45.min.jsonl")
    made(tmp_path / "raft-45.jsonl", "n1!a#1")
    assert original_of(tmp_path / "raft-45.min.jsonl", parent) is None, "another file of that name"


@pytest.mark.slow
def test_of_the_two_rows_of_an_event_that_moved_one_looks_selected() -> None:
    async def play(session: Session) -> None:
        await session.press("d", "k", "k", "k", "colon")
        await session.type("284")
        rows = [line for line in session.text().splitlines() if " 284    19 " in line]
        assert [row[1] for row in rows] == ["▸", " "]

    drive(MCS, play, (80, 50))


@pytest.mark.slow
def test_d_compares_with_the_original_and_back() -> None:
    async def play(session: Session) -> None:
        await session.press("d")
        assert "A: ElectionSafety" in session.text() and " A     B n1" in session.text()
        await session.press("z")
        assert not isinstance(session.model.rows, FoldedRows)
        await session.press("z")
        assert isinstance(session.model.rows, FoldedRows)
        await session.press("d")
        assert " A     B n1" not in session.text() and session.model.step == 22
        session.app.model.sides[0].source.header = replace(load(MCS).header, parent="")
        await session.press("d")
        assert "demi view TRACE OTHER" in session.text()

    drive(MCS, play, (120, 40))


def test_z_alone_says_what_it_is_for() -> None:
    async def play(session: Session) -> None:
        await session.press("z")
        assert "press d to compare two" in session.text()

    drive(MCS, play)


@pytest.mark.slow
def test_every_row_of_two_traces_can_be_selected() -> None:
    async def play(session: Session) -> None:
        await session.press("g")
        for _ in range(len(session.model.rows)):
            await session.pilot.press("j")
        await session.pilot.pause()
        session.text()
        assert session.model.row == len(session.model.rows) - 1

    drive(ORIGINAL, play, wish=ViewRequest(other=MCS))


def test_traces_that_have_nothing_in_common_are_refused(tmp_path: Path) -> None:
    save(
        replace(chatter(3), header=replace(chatter(3).header, nodes=("x", "y", "z"))),
        tmp_path / "o",
    )
    with pytest.raises(UsageError, match="no node in common"):
        make_comparison_model(open_trace(MCS), open_trace(tmp_path / "o"), False)


@pytest.mark.slow
def test_two_traces_are_printed_where_there_is_no_terminal() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "demi", "view", ORIGINAL, MCS],
        cwd=ROOT,
        capture_output=True,
        check=True,
        text=True,
    )
    assert "steps only in the first" in done.stdout
    assert max(map(len, done.stdout.splitlines())) <= 80
