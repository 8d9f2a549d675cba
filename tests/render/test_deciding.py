"""The deciding step blames a line only on evidence, and calls anything weaker a lead."""

from __future__ import annotations

from dataclasses import replace

from demi.core.invariant import Detail, Diagnosis, Verdict, Violation
from demi.render.cause import find_cause
from demi.render.deciding import choose_deciding_step
from demi.render.explanation import NO_BLAME, Explanation
from demi.render.sites import Site
from demi.trace.clusters.sequence import CausalSequence, SequenceRow, with_sequence
from demi.trace.locations import Location, SourceLine, own_line
from demi.trace.model import Entry, Footer, RunHeader, Trace, as_stored


def library(function: str, line: int, file: str = "pool/lock.py") -> SourceLine:
    return SourceLine(file, line, function, "code", external=True)


def at(*locations: Location) -> dict[str, object]:
    return {"locations": as_stored(locations)}


def run(detail: Detail, *entries: Entry, end: dict[str, object] | None = None) -> Trace:
    state = {"a": {"term": 0, "index": 7}}
    header = RunHeader("t", {}, ("a", "b"), parent="original", boot={"state": state})
    violation = Violation("holds", detail, len(entries) - 1)
    footer = Footer(Verdict.VIOLATED, "violation", len(entries), violation, end or {})
    return Trace(header, entries, footer)


HANDLER = SourceLine("app.py", 5, "handle", "async with lock:")
ACCEPTS = Location("waiting", "a", "serve", (SourceLine("app.py", 20, "serve"),))
STUCK = Detail(("a",), "a request hangs").with_diagnosis(Diagnosis.DEADLOCK)


def hang_after(*cancelled: SourceLine) -> Trace:
    waits = Location(
        "waiting", "a", "handle", (library("wait", 9), library("acquire", 12), HANDLER)
    )
    return run(
        STUCK,
        Entry("b>a:m#1", extra=at(Location("cancelled", "a", "handle", cancelled))),
        Entry("b>a:m#2"),
        end=at(ACCEPTS, waits),
    )


def test_a_cancellation_is_blamed_in_the_function_in_which_another_task_then_waits() -> None:
    found = find_cause(hang_after(library("pause", 3), library("acquire", 17), HANDLER)).deciding
    assert (found.label, found.step, found.line) == ("cause", 1, library("acquire", 17))
    assert "acquire:12" in found.sequel[0]


def test_a_cancellation_elsewhere_gives_way_to_the_wait() -> None:
    found = find_cause(hang_after(library("receive", 30), HANDLER)).deciding
    assert (found.label, found.step, found.frames[0]) == ("lead", 2, library("wait", 9))


def restart_with(term: int) -> Trace:
    helper = Location("runs", "a", "", (library("send", 8), library("on_vote", 2)))
    return run(
        Detail(("a",), "two leaders", read=("a.term",)),
        Entry("b>a:vote#1", delta={"term": 1}),
        Entry("ext:crash(a)#1"),
        Entry("ext:restart(a)#1", delta={"term": term}),
        Entry("b>a:vote#2", delta={"term": 2}, extra=at(helper)),
    )


def test_a_restart_that_sets_a_judged_number_back_is_a_lead() -> None:
    found = find_cause(restart_with(term=0)).deciding
    assert (found.label, found.step, found.line) == ("lead", 3, None)
    assert found.what == "a restarts, which resets term from 1 to 0"


def test_code_that_only_runs_in_the_last_step_is_not_blamed() -> None:
    explanation = Explanation(trace := restart_with(term=1))
    assert (explanation.deciding.step, explanation.deciding.line) == (4, None)
    assert [fact.label for fact in explanation.facts if fact.label] == ["lead", "inputs"]
    assert (explanation.caveat(4), explanation.caveat(1)) == (NO_BLAME, "")
    assert explanation.stacks(4, trace.entries[3], ())[0].line.function == "on_vote"


def stalled(complaints: int) -> Trace:
    transport = Location("sent", "b", "", (SourceLine("example.com/raft/net.go", 4, "raft.send"),))
    trace = run(
        Detail(("a",), "a is behind", read=("a.index",)).with_diagnosis(Diagnosis.HANG),
        Entry("a>b:beat#1", out=("b>a:snapshot#1",)),
        Entry("b>a:snapshot#1", delta={"index": 9}, log=("installed",), extra=at(transport)),
        *(Entry(f"b>a:append#{n}", log=(f"refused entry {n}",)) for n in range(1, complaints + 1)),
    )
    lines = (SequenceRow(step, "common", lines=(0,)) for step in (2, 3))
    return with_sequence(trace, CausalSequence((SequenceRow(1, "deciding"), *lines)))


def test_a_node_that_hangs_is_shown_at_its_last_progress() -> None:
    found = find_cause(stalled(complaints=6)).deciding
    assert found.what == "a makes its last progress, index from 7 to 9, and logs `installed`"
    assert found.sequel == ("step 3: a logs `refused entry 1`, 6 times from here on",)


def test_a_tested_step_does_not_blame_the_transport() -> None:
    found = find_cause(stalled(complaints=1)).deciding
    assert (found.basis, found.label, found.step, found.line) == ("tested", "lead", 1, None)


def test_a_race_inside_a_library_does_not_blame_its_caller() -> None:
    def command(event: str, line: int, *words: str, cause: str = "") -> Entry:
        sender = Location("sent", event[0], "", (library("enqueue", line), HANDLER))
        return Entry(event, cause, [*words], extra=at(sender))

    trace = run(
        Detail(("a",), "a job is lost"),
        command("a>db:GET#1", 3, "GET", "k"),
        Entry("db>a:bulk#1", "a>db:GET#1", "0"),
        command("b>db:SET#1", 7, "SET", "k", "1"),
        Entry("db>b:OK#1", "b>db:SET#1", "OK"),
        command("a>db:SET#1", 7, "SET", "k", "1", cause="db>a:bulk#1"),
    )
    trace = replace(trace, header=replace(trace.header, nodes=("a", "b", "db")))
    found = find_cause(trace).deciding
    assert (found.basis, found.step, found.line) == ("race", 5, library("enqueue", 7))


def test_the_caller_of_a_driver_is_shown_before_the_driver() -> None:
    driver, caller = library("execute", 1, "sqlalchemy/engine.py"), library("dequeue", 2)
    assert own_line([driver, caller, HANDLER]) == HANDLER
    assert own_line([driver, caller]) == caller
    assert own_line([driver]) == driver


def test_the_wait_at_which_a_test_hangs_says_more_than_a_listener() -> None:
    listens = Location("handled", "a", "a listener", (library("parse", 3),))
    waits = Location("waiting", "a", "a task", (library("end", 9), HANDLER))
    entries = Entry("b>a:fin#1", extra=at(listens)), Entry("a!clock#1")

    def deciding(line: int) -> tuple[str, SourceLine]:
        sites = (("node_modules/pool/lock.py", line, "end", "the test fails"),)
        trace = run(Detail(("a",), "", sites=sites), *entries, end=at(waits))
        found = choose_deciding_step(trace, [Site("", listens.frames, step=1, location=listens)])
        return found.basis, found.line

    assert deciding(9) == ("waits", library("end", 9))
    assert deciding(20) == ("stopped", library("parse", 3))


def test_a_hanging_test_opens_at_its_deepest_wait_and_not_at_an_idle_server() -> None:
    idle = Location("waiting", "a", "thread 1", (library("work", 2),))
    waits = Location("waiting", "a", "a task", (library("release", 9), HANDLER))
    detail = Detail(("a",), "", "t/hang", sites=(("app.py", 21, "<module>", "the test fails"),))
    trace = run(detail, Entry("b>a:fin#1"), Entry("b!clock#1"), end=at(idle, waits))
    found = find_cause(replace(trace, header=replace(trace.header, target="tests: x"))).deciding
    assert (found.label, found.step, found.line) == ("lead", 1, library("release", 9))


def test_a_write_in_a_helper_is_shown_with_the_function_that_has_read() -> None:
    def before(reader: str) -> tuple[str, ...]:
        read, write = "SELECT n FROM t", "UPDATE t SET n = ?"
        order = [("A", read), ("B", read), ("B", write), ("A", write)]
        places = {read: f"app.py:9 {reader}", write: "app.py:4 save"}
        rows = tuple(("race", f"{who}: {places[sql]}", sql) for who, sql in order)
        entries = (Entry(f"{who}>db:{sql[:6]}#1", msg={"sql": sql}) for who, sql in order)
        trace = run(Detail(("A", "B"), "", rows=rows), *entries)
        trace = replace(trace, header=replace(trace.header, nodes=("A", "B", "db")))
        return find_cause(trace).deciding.prelude

    assert before("add") == ("step 1: A reads in add:9: SELECT n FROM t",)
    assert before("save") == ()
