"""The lines that the view of a flaky test shows around a hold."""

from __future__ import annotations

import runpy
import sys
from pathlib import Path

import pytest

from demi.flaky.line_names import Use, uses_in
from demi.flaky.timeline import select_lines
from demi.interpose.processes.holds.model import Place, Visit
from demi.interpose.processes.holds.node import Moment

STORE = """\
class Store:
    def __init__(self):
        self.rows, self.limit = {}, 9

    def insert(self, key):
        def add(table):
            table[key] = self.limit

        self.update(add)
        return key

    def update(self, change):
        table = dict(self.rows)
        self.check()
        change(table)
        self.rows = table

    def check(self):
        assert self.limit
"""


@pytest.mark.parametrize(
    ("text", "uses"),
    [
        ("self.size += step", {".size": Use.ASSIGNS, "step": Use.READS}),
        ("data[key] = 1", {"data": Use.ASSIGNS, "key": Use.READS}),
        ("if data[key] == 1:", {"data": Use.READS, "key": Use.READS}),
        ("self.store.write(flush=force)", {".store": Use.CALLS, "force": Use.READS}),
        ("queue->length++;", {".length": Use.ASSIGNS}),
    ],
)
def test_a_line_says_what_it_may_change(text: str, uses: dict[str, Use]) -> None:
    assert dict(uses_in(text)) == uses


def lines_of_insert(path: Path) -> list[Place]:
    """Return the lines that one call really runs."""
    places = []

    def note(frame, event, argument):
        if event == "line":
            places.append(Place(path.name, frame.f_lineno, frame.f_code.co_qualname))
        return note

    store, tracer = runpy.run_path(str(path))["Store"](), sys.gettrace()
    sys.settrace(note)
    store.insert("a")
    sys.settrace(tracer)
    return places


def test_a_hold_in_a_callback_has_its_callers_and_the_data_that_the_threads_share(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (path := tmp_path / "store.py").write_text(STORE)
    places = lines_of_insert(path)
    held = [place.line for place in places].index(7)

    def moments(who: str, action: str, some: list[Place]) -> list[Moment]:
        return [Moment(action, Visit(place, "", 1, 1, who, str(path)), 0) for place in some]

    timeline = [
        *moments("one", "runs", places[:held]),
        *moments("one", "held", [places[held]]),
        *moments("two", "runs", places),
        *moments("one", "resumes", [places[held]]),
        *moments("one", "runs", places[held + 1 :]),
    ]
    lines = select_lines(timeline, str(tmp_path))
    (hold,) = (line for line in lines if line.action == "held")
    assert [frame.line for frame in hold.callers] == [15, 9]
    shared = [
        (one.thread, one.frame.line, one.shared, one.is_change) for one in lines if one.shared
    ]
    assert shared == [
        ("one", 13, ("rows",), False),
        ("two", 13, ("rows",), False),
        ("two", 16, ("rows",), True),
        ("one", 16, ("rows",), True),
    ]
