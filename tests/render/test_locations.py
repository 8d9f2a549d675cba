"""Recorded runs of threads and asyncio tasks name the lines at which they stop, and every view shows them."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import msgspec
import pytest

import demi
from demi.core.events import External, Kind
from demi.core.invariant import Detail, Verdict, Violation
from demi.core.locations import WAITING, CodePoint, Suspension
from demi.core.target import configure
from demi.export.registry import FORMATS
from demi.export.report import report
from demi.export.steps import Source
from demi.history.patterns import LOCK_ORDER
from demi.interpose.asyncio.loop import HeldTask
from demi.render.cause import find_cause
from demi.render.cause_facts import UNTESTED_PREEMPTIONS
from demi.render.explanation import Explanation
from demi.render.lanes import render
from demi.render.timeline import Story
from demi.scheduler.execute import Subject, record
from demi.scheduler.replay import replay
from demi.trace.codec import digest, load, save
from demi.trace.locations import CHANGED, LOCATIONS, MISSING, SourceFiles, SourceLine, locations_in
from demi.trace.model import Entry, Footer, RunHeader, Trace
from demi.trace.reader import TraceFile
from demi.viewer.model import ViewerModel
from demi.viewer.panes import describe_violation

LOCKS = """\
import threading
A, B = threading.Lock(), threading.Lock()
BUSY = []
def forward():
    BUSY.append(1)
    with A:
        with B:  # forward
            BUSY.pop()
def backward():
    with B:
        with A:  # backward
            pass
def main():
    pass
"""


def inject(node, label, args=None):
    return External(Kind.INJECT, (node,), label, args)


def subject_of(builder):
    target = builder.__demi_target__()
    return Subject(target, configure(target, "", {}))


def without_locations(trace):
    entries = tuple(msgspec.structs.replace(entry, extra={}) for entry in trace.entries)
    return Trace(trace.header, entries, replace(trace.footer, extra={}))


def texts(extra):
    return [(location.kind, location.frames[0].text) for location in locations_in(extra)]


async def desk(host):
    host.state = SimpleNamespace(gate=asyncio.Lock(), tasks=[], open=0)


@pytest.mark.slow
def test_tasks_are_located_where_they_are_preempted_cancelled_and_stuck(tmp_path, monkeypatch):
    monkeypatch.chdir(Path(__file__).parent)
    builder = demi.services("desk", {"desk": desk})

    @builder.input("desk")
    async def serve(host):
        state = host.state
        state.open += 1
        state.tasks.append(asyncio.current_task())
        await state.gate.acquire()
        await asyncio.sleep(0)  # first
        await asyncio.sleep(0)  # second
        state.gate.release()

    @builder.input("desk")
    async def hang_up(host):
        host.state.tasks[0].cancel()
        host.state.open -= 1

    @builder.eventually
    def served(view):
        return "a guest waits" if view["desk"].open else None

    inputs = [
        inject("desk", "interrupt", {"turns": 2}),
        inject("desk", "serve"),
        inject("desk", "hang_up"),
    ]
    with subject_of(builder) as subject:
        trace = record(subject, [*inputs, replace(inputs[1], nth=2)], 0, strategy="test")
        assert replay(subject, without_locations(trace), exact=True).divergence is None
    assert not hasattr(HeldTask.cancel, "__wrapped__"), "a search would pay for locations"
    assert texts(trace.entries[1].extra) == [("preempted", "await asyncio.sleep(0)  # first")]
    assert texts(trace.entries[2].extra) == [("cancelled", "await asyncio.sleep(0)  # second")]
    assert texts(trace.footer.extra) == [("waiting", "await state.gate.acquire()")]
    assert {site.frames[0].file for site in find_cause(trace).sites} == {Path(__file__).name}
    assert digest(trace) == digest(without_locations(trace))
    save(trace, tmp_path / "run.jsonl")
    assert load(tmp_path / "run.jsonl").entries == trace.entries


@pytest.mark.slow
def test_threads_that_deadlock_are_located(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("locks.py").write_text(LOCKS)
    builder = demi.programs("locks", {"app": f"{tmp_path}/locks.py:main"})

    @builder.input("app")
    def forward(program):
        program.forward()

    @builder.input("app")
    def backward(program):
        program.backward()

    @builder.invariant
    def no_deadlock(view):
        return "a deadlock" if "deadlock" in str(view.state(0)) else None

    inputs = [
        inject("app", "interrupt", {"turns": 2}),
        inject("app", "forward"),
        inject("app", "backward"),
    ]
    with subject_of(builder) as subject:
        record(subject, inputs, 0, strategy="test")
        trace = record(subject, [*inputs, *subject.world.enabled()], 0, strategy="test")
    assert texts(trace.entries[1].extra) == [("preempted", "with B:  # forward")]
    assert texts(trace.entries[3].extra) == [("resumed", "with B:  # forward")]
    cause = find_cause(trace)
    assert cause.pattern == LOCK_ORDER
    assert [(site.frames[0].file, site.frames[0].line) for site in cause.sites] == [
        ("locks.py", 7),
        ("locks.py", 7),
        ("locks.py", 11),
    ]


def trace_with(locations):
    violation = Violation("ok", Detail(("n",), "broken"), 0)
    entries = (Entry("ext:go(n)#1", extra={LOCATIONS: locations}),)
    return Trace(RunHeader("t", {}, ("n",)), entries, Footer(Verdict.VIOLATED, "", 1, violation))


def cancelled_at(file, text):
    frame = {"file": file, "line": 2, "function": "f", "text": text}
    return trace_with([{"kind": "cancelled", "node": "n", "task": "f", "frames": [frame]}])


def list_texts(trace):
    return [fact.text for fact in Explanation(trace).facts]


def test_a_preemption_is_a_cause_without_a_doubt_only_in_a_minimized_run():
    frame = {"file": "app.py", "line": 2, "function": "f", "text": "x += 1"}
    run = trace_with([{"kind": "preempted", "node": "n", "task": "f", "frames": [frame]}])
    minimized = replace(run, header=replace(run.header, parent="0123456789abcdef"))
    others = list_texts(minimized)
    assert "f is preempted" in others[0] and UNTESTED_PREEMPTIONS not in others
    assert sorted(list_texts(run)) == sorted([*others, UNTESTED_PREEMPTIONS])
    assert UNTESTED_PREEMPTIONS not in list_texts(cancelled_at("app.py", "x += 1"))


def test_every_view_shows_the_line_as_text(tmp_path):
    trace = cancelled_at("app/a b.py", "x = '<b>```\x1b[2J'")
    source, shown = Source(trace), "x = '<b>```\\x1b[2J'"
    save(trace, tmp_path / "run.jsonl")
    model = ViewerModel(Story(TraceFile(tmp_path / "run.jsonl")))
    assert shown in "\n".join(render(trace, 100)[:8])
    assert any(shown in row.text for row in describe_violation(model, 100))
    assert "````text\nVIOLATED" in report([source])
    header = FORMATS["html"].write(source).partition("</header>")[0]
    assert "app/a b.py:2" in header and "&lt;b&gt;" in header and "\x1b" not in header
    (result,) = json.loads(FORMATS["sarif"].write(source))["runs"][0]["results"]
    place = {"artifactLocation": {"uri": "app/a%20b.py"}, "region": {"startLine": 2}}
    assert result["locations"][0]["physicalLocation"] == place
    case = ElementTree.fromstring(FORMATS["junit"].write(source)).find("*/testcase")
    assert (case.get("file"), case.get("line")) == ("app/a b.py", "2")


def test_a_line_that_is_out_of_date_is_marked(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    trace = cancelled_at("app.py", "é = 1")
    assert list_texts(trace)[1] == f"app.py:2 in f: ({MISSING}) é = 1"
    Path("app.py").write_bytes("# coding: latin-1\n  é = 1\n".encode("latin-1"))
    assert list_texts(trace)[1] == "app.py:2 in f: é = 1"
    Path("app.py").write_text("\nother = 1\n")
    assert list_texts(trace)[1] == f"app.py:2 in f: ({CHANGED}) é = 1"


def test_a_file_outside_the_project_is_not_read(tmp_path, monkeypatch):
    outside, project = tmp_path / "outside.py", tmp_path / "project"
    outside.write_text("x = 1\n")
    project.mkdir()
    (project / "link.py").symlink_to(outside)
    monkeypatch.chdir(project)
    for file in ("../outside.py", str(outside), "link.py", ".", "a\0b"):
        assert SourceFiles().check(SourceLine(file, 1, text="x = 1")) == MISSING
    (result,) = json.loads(FORMATS["sarif"].write(Source(cancelled_at("../outside.py", "x"))))[
        "runs"
    ][0]["results"]
    assert result["locations"][0]["physicalLocation"]["artifactLocation"]["uri"] == "trace.jsonl"


@pytest.mark.parametrize(
    "locations",
    [None, 3, [3], [{"kind": 1}], [{"kind": "cancelled", "node": "n", "task": "", "frames": []}]],
)
def test_malformed_locations_are_ignored(locations):
    assert render(trace_with(locations), 100) == render(trace_with([]), 100)


def test_a_stack_keeps_the_function_by_which_a_module_of_a_library_is_entered() -> None:
    files = ["parser"] * 5 + ["client"] * 2
    stack = tuple(
        CodePoint(f"/site-packages/lib/{name}.py", line, "") for line, name in enumerate(files, 1)
    )
    encoded = SourceFiles().encode([Suspension(WAITING, 0, "a task", stack)], ["app"])
    (location,) = locations_in({"locations": encoded})
    assert [frame.line for frame in location.frames] == [1, 2, 3, 5, 7]
