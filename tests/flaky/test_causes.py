"""A report has the failure that a test has announced, and calls a hold its cause only if it is one."""

from __future__ import annotations

import sys

import pytest

from demi.console.flaky import _odds_lines
from demi.flaky.causes import CauseTest, Odds
from demi.flaky.outcomes import Ending, Outcome
from demi.flaky.runs import HoldSchedule, Run
from demi.interpose.processes.holds.model import Hold
from demi.interpose.random_stream import Stream

from .conftest import Project

PYTEST = """
import threading, pytest

@pytest.fixture
def released():
    event = threading.Event()
    yield event
    event.wait()

def test_it(released):
    assert 1 + 1 == {total}, "wrong sum"
    {then}
"""
UNITTEST = """
import threading, unittest

class Sums(unittest.TestCase):
    def test_it(self):
        released = threading.Event()
        self.addCleanup(released.wait)
        self.assertTrue(1 + 1 == {total}, "wrong sum")
        {then}
"""
TEAR_DOWN = """
import threading, unittest

class Sums(unittest.TestCase):
    def tearDown(self):
        self.released.wait()

    def test_it(self):
        self.released = released = threading.Event()
        self.assertTrue(1 + 1 == {total}, "wrong sum")
        {then}
"""
RUST = """
struct Stuck;
impl Drop for Stuck {
    fn drop(&mut self) { loop { std::thread::park() } }
}
#[test]
fn catches() {
    let _stuck = Stuck;
    assert!(std::panic::catch_unwind(|| panic!("on purpose")).is_err());
}
#[test]
#[should_panic]
fn expects() {
    let _stuck = Stuck;
    panic!("on purpose");
}
#[test]
fn fails() {
    let _stuck = Stuck;
    assert!(1 + 1 == 3, "wrong sum");
}
"""
LIKE_GTEST = r"""
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
int main(int count, char **words) {
    if (getenv("GTEST_SHARD_INDEX") || !strcmp(words[1], "--gtest_list_tests"))
        return !puts("Pool.\n  Fails\n  Hangs");
    if (strstr(words[1], "Fails")) puts("pool.c:9: Failure\nwrong sum");
    fflush(stdout);
    for (;;) sleep(10);
}
"""
HELD = HoldSchedule((Hold("a.go", 1, "f"),))


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_go_test_has_failed_although_its_cleanup_hangs(project: Project) -> None:
    project.add("scale_test.go")
    answer = project.search("go", "test", "-run", "First", options="-n 60 --no-delays")
    assert answer.statuses == {"TestRepliesFirst": "flaky", "TestRemovesFirst": "passed"}
    finding = answer.finding
    assert (finding["message"], finding["cleanup_skipped"]) == ("the replica still exists", True)
    assert answer.held_lines == ["isRemoved.Store(true)"] and finding["odds"]["cause"]
    project.assert_replays(answer)
    assert project.search("go", "test", "-run", "AnotherT").finding["oracle"] == "hang"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("runner", "source"),
    [("pytest", PYTEST), ("unittest", UNITTEST), ("pytest", TEAR_DOWN)],
    ids=["pytest", "unittest", "tearDown"],
)
def test_a_python_test_has_failed_although_its_cleanup_hangs(
    project: Project, runner: str, source: str
) -> None:
    def search(total: int, then: str):
        project.add("test_sums.py", source.format(total=total, then=then))
        return project.search(sys.executable, "-B", "-m", runner, "test_sums.py", options="-n 3")

    answer = search(3, "released.set()")
    assert "wrong sum" in answer.finding["message"] and answer.finding["cleanup_skipped"]
    project.assert_replays(answer)
    assert search(2, "pass").finding["oracle"] == "hang"
    assert search(2, "released.set()").code == 0


@pytest.mark.slow
@pytest.mark.needs("ptrace", "rust")
def test_a_rust_test_has_failed_if_it_hangs_while_its_panic_unwinds(project: Project) -> None:
    project.add("stuck.rs", RUST)
    project.natively("rustc", "--test", "-g", "stuck.rs")
    findings = project.search("./stuck", options="-n 2").of("flaky")
    oracles = {finding["test"]: finding["oracle"] for finding in findings}
    assert oracles == {"catches": "hang", "expects": "hang", "fails": "failed"}
    assert "wrong sum" in findings[-1]["message"] and findings[-1]["cleanup_skipped"]


@pytest.mark.slow
@pytest.mark.needs("ptrace", "cc")
def test_a_printed_failure_of_googletest_counts_although_the_program_hangs(
    project: Project,
) -> None:
    project.add("pool.c", LIKE_GTEST)
    project.natively("cc", "-g", "pool.c", "-o", "pool")
    findings = project.search("./pool", options="-n 2").of("flaky")
    assert [(one["test"], one["oracle"]) for one in findings] == [
        ("Pool.Fails", "failed"),
        ("Pool.Hangs", "hang"),
    ]


@pytest.mark.slow
@pytest.mark.needs("ptrace", "synctest")
def test_holds_that_only_shift_random_numbers_are_dropped(project: Project) -> None:
    project.add("election_test.go")
    finding = project.search("go", "test", options="-n 200").finding
    assert finding["holds"] == []
    # The default numbers depend on the release of Go, and may fail by themselves.
    assert finding["default_schedule"] or finding["draw"][0].startswith("election_test.go:18 ")


def measure(fails) -> tuple[CauseTest, Odds]:
    """Test a failure with holds, where `fails` gives the result of each schedule."""

    def run(schedule: HoldSchedule) -> Run:
        ending = Ending.FAILED if fails(schedule) else Ending.PASSED
        return Run(schedule, Outcome(ending), (), 0.0, 0, 0, 0)

    causes = CauseTest(run(HELD), run, lambda: True, Stream(1), varies_select=True)
    causes.run_controls()
    return causes, causes.measure_odds(run(HELD))


def test_a_hold_that_always_fails_needs_few_runs() -> None:
    causes, odds = measure(lambda schedule: schedule.holds)
    assert (causes.plain_failure, odds, _odds_lines(odds)) == (None, Odds(3, 3, 6), [])


def test_a_hold_that_needs_a_choice_is_a_cause_with_odds() -> None:
    _, odds = measure(lambda schedule: schedule.holds and schedule.seed % 2 == 0)
    assert odds.shows_cause and [line.head for line in _odds_lines(odds)] == ["odds"]


def test_a_hold_that_fails_only_with_its_own_numbers_is_unclear() -> None:
    causes, odds = measure(lambda schedule: schedule == HELD)
    assert causes.plain_failure is None and not odds.shows_cause
    assert [line.head for line in _odds_lines(odds)] == ["unclear"]


def test_more_controls_find_a_rare_failure_without_holds() -> None:
    causes, _ = measure(lambda schedule: schedule.chance % 20 == 0)
    assert causes.plain_failure is not None and not causes.plain_failure.schedule.holds
