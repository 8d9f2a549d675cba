"""What a finding in compiled code says: where a sleep can go, and which panic has failed the test."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.flaky.insertion import can_insert_before, start_of_statement
from demi.flaky.outcomes import Ending, Outcome, parse_output
from demi.flaky.runs import HoldSchedule, Run
from demi.flaky.sleeps import find_sleeps
from demi.interpose.processes.holds.model import Place, TakenHold, Visit

# A statement can be inserted before the lines that end with `// yes`.
SOURCES = {
    "a.go": """func (p *pool) read() error {
    text := "}" // yes
    select { // yes
    case <-p.done:
        p.count++ // yes
    } // yes
    use(text, // yes
        other())
    item := Item{ // yes
        Name: name(),
    }
    if item.ok { // yes
        go func() {
            p.work() // yes
        }() // yes
    } else if p.late() {
        return nil // yes
    }
    return nil // yes
}""",
    "a.rs": """impl Clone for Pool {
    fn clone(&self) -> Pool {
        let jobs = self // yes
            .jobs();
        spawn(move || {
            work(); // yes
        }); // yes
        match jobs { // yes
            None => wait(),
        };
        Pool { // yes
            jobs: jobs.clone(),
        }
    }
}""",
    "a.c": """void *work(void *argument)
{
    if (ready) // yes
        count++;
    else
        count--;
    *total = 1; // yes
} // yes""",
}


@pytest.mark.parametrize("name", SOURCES)
def test_a_sleep_goes_only_before_a_statement(name: str, tmp_path: Path) -> None:
    (path := tmp_path / name).write_text(SOURCES[name])
    lines = SOURCES[name].splitlines()
    function = {"a.go": "read.func1", "a.rs": "clone::{closure}", "a.c": "work"}[name]
    assert [
        line
        for number, line in enumerate(lines, 1)
        if can_insert_before(str(path), Place(name, number, function))
    ] == [line for line in lines if line.endswith("// yes")]


@pytest.mark.parametrize(
    ("held", "other", "checks"),
    [("read", "read", 1), ("read", "caller", 0), ("read[...]", "read[...]", 0)],
)
def test_a_counted_sleep_needs_a_line_that_has_no_other_copy(
    held: str, other: str, checks: int, tmp_path: Path
) -> None:
    (path := tmp_path / "a.go").write_text(SOURCES["a.go"])
    place = Place("a.go", 2, held)
    taken = TakenHold(Visit(place, "", 2, 2, "goroutine 7", str(path)), 0, 0)

    def run(schedule: HoldSchedule) -> Run:
        fails = all(hold.visit == 2 for hold in schedule.holds)
        outcome = Outcome(Ending.FAILED, "FAIL") if fails else Outcome(Ending.PASSED)
        return Run(schedule, outcome, (taken,), 0, 0, 0, 0)

    visited = [place, Place("a.go", 2, other, part=int(other == held))]
    assert len(find_sleeps(run(HoldSchedule()), run, visited)) == checks


@pytest.mark.parametrize(
    ("message", "line"),
    [
        ("assertion failed: done", 20),
        ("called `Result::unwrap()` on an `Err` value: Any { .. }", 7),
    ],
)
def test_the_panic_of_a_worker_counts_only_if_the_test_passes_it_on(
    message: str, line: int
) -> None:
    output = [
        "test pool::recovers ... ",
        "thread '<unnamed>' (102) panicked at src/lib.rs:7:9:",
        "on purpose",
        "thread 'pool::recovers' (101) panicked at src/lib.rs:20:5:",
        message,
    ]
    point = parse_output("exit 101", output, "/project", None).point
    assert point is not None and point.line == line


def test_a_sleep_before_a_select_is_tried_before_its_first_call(tmp_path: Path) -> None:
    source = "\tselect {\n\tcase <-done:\n\t\tuse()\n\tcase <-time.After(wait):\n\t}\n"
    (path := tmp_path / "a.go").write_text(source)
    assert [start_of_statement(str(path), Place("a.go", line)).line for line in (1, 3)] == [4, 3]


def test_a_failure_is_described_by_its_program_and_not_by_go_run() -> None:
    last = "exit status 1"
    assert parse_output("exit 1", ["gives up", last, ""], "/p", None).message == "gives up"
    assert parse_output("exit 1", [last], "/p", None).message == last
