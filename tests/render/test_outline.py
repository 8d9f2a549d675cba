"""Steps of which nothing comes are one line where they repeat each other, in every view."""

from __future__ import annotations

from pathlib import Path

from demi.core.invariant import Detail, Verdict, Violation
from demi.export.page_data import one_run
from demi.export.report import report
from demi.export.steps import Source as Exported
from demi.export.steps import steps
from demi.render.explanation import Explanation
from demi.render.lanes import render
from demi.render.outline import outline
from demi.render.timeline import Story
from demi.trace.codec import save
from demi.trace.model import Entry, Footer, RunHeader, Trace
from demi.trace.reader import TraceFile
from demi.viewer.model import ViewerModel

BEATS = [Entry(f"n1!heartbeat#{nth}", out=(f"n1>n2:Ping#{nth}",)) for nth in range(1, 17)]
STARTS = [Entry(f"n2!{name}:resume#1") for name in ("serve", "read", "write")]
BEAT = "timer heartbeat of n1 fires 14 times, to step 17"


def run(*entries: Entry) -> Trace:
    found = Violation("Late", Detail(("n1",), "n1 is late"), len(entries) - 1)
    footer = Footer(Verdict.VIOLATED, "violation", len(entries), found)
    return Trace(RunHeader("clock", {}, ("n1", "n2"), "fifo"), entries, footer)


TRACE = run(*STARTS, *BEATS[:14], Entry("n1>n2:Ping#15"), *BEATS[14:])


def test_two_servers_that_poll_in_turn_are_one_line() -> None:
    polls = [Entry(f"{node}!poll#{nth}") for nth in range(1, 31) for node in ("n1", "n2")]
    found = outline(run(*polls, BEATS[0]))
    assert found.steps == {1, 61}
    said = "timer poll of n1 fires 30 times, timer poll of n2 fires 30 times, to step 60"
    assert found.repeated == {1: said}


def test_different_things_at_several_nodes_are_no_repetition() -> None:
    """The line would stand at one node, and speak of another."""
    turns = [
        Entry(f"{name}:resume#{nth}")
        for name, nth in (("n1!b", 1), ("n2!a", 2), ("n2!b", 1), ("n2!a", 3))
    ]
    assert outline(run(*turns, BEATS[0])).steps == frozenset()


def test_what_repeats_is_one_line_and_the_trace_keeps_it() -> None:
    found = outline(TRACE)
    assert found.steps == {1, 4, 18, 19, 20}
    assert found.repeated == {1: "3 threads of n2 start, to step 3", 4: BEAT}
    picture = "\n".join(render(TRACE, 100))
    assert BEAT in picture and "heartbeat#2" not in picture
    assert "heartbeat#2" in "\n".join(render(TRACE, 100, first=1))


def test_a_step_that_matters_has_a_line_of_its_own() -> None:
    """A change, a message that arrives, the violation."""
    changed = Entry("n1!heartbeat#2", delta={"late": True})
    assert outline(run(BEATS[0], changed, *BEATS[2:4])).steps == frozenset()
    assert outline(run(*BEATS[:3], Entry("n1>n2:Ping#2"))).steps == frozenset()
    assert outline(run(*BEATS[:3])).steps == frozenset()
    assert outline(run(*BEATS[:4])).steps == {1, 4}


def test_the_viewer_the_page_and_the_report_say_the_same(tmp_path: Path) -> None:
    save(TRACE, tmp_path / "run.jsonl")
    model = ViewerModel(Story(TraceFile(tmp_path / "run.jsonl")))
    assert len(model.rows) == 5 and model.describe_repetition(4) == BEAT
    model.fold()
    assert len(model.rows) == len(TRACE) and model.describe_repetition(4) == ""
    page = one_run(Explanation(TRACE), steps(TRACE))
    assert page["essential"] == [0, 3, 17, 18, 19] and page["repeated"][3] == BEAT
    assert f"| 4 | `n1!heartbeat#1` |  | `{BEAT}` |\n| 18 |" in report([Exported(TRACE)])
