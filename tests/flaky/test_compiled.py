"""`demi test` on Go, C, C++ and Rust, and on programs that are scheduled only from outside."""

from __future__ import annotations

import re

import pytest
from needs import require

from .conftest import Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


@pytest.mark.needs("go")
def test_a_goroutine_is_held_between_two_locked_sections(project: Project) -> None:
    project.add("ballot_test.go")
    answer = project.search("go", "test", "-count=3", "-run", "Leader", ".")
    assert (answer.finding["message"], answer.held_lines) == ("2 leaders", ["b.mu.Lock()"])
    project.assert_replays(answer)


@pytest.mark.needs("go", "cc")
def test_holds_work_with_the_race_detector(project: Project) -> None:
    project.add("ballot_test.go")
    assert project.search("go", "test", "-race", ".").held_lines == ["b.mu.Lock()"]


@pytest.mark.needs("go")
def test_a_goroutine_that_leaks_only_under_a_schedule_is_reported(project: Project) -> None:
    project.add("lookup_test.go")
    finding = project.search("go", "test", options="-n 40").finding
    assert (finding["oracle"], finding["severity"]) == ("leak", "possible")
    assert finding["at"].startswith("lookup_test.go:11 ")


@pytest.mark.needs("go")
def test_a_goroutine_that_always_leaks_counts_only_on_request(project: Project) -> None:
    project.add(
        "idle_test.go",
        'package idle\nimport "testing"\nfunc TestIdle(t *testing.T) {\ngo func() { select {} }()\n}\n',
    )
    assert project.search("go", "test", options="-n 10").of("flaky") == []
    assert project.search("go", "test", options="--leaks all").finding["oracle"] == "leak"


@pytest.mark.needs("go")
def test_a_goroutine_that_spins_gets_time_slices(project: Project) -> None:
    project.add(
        "spin_test.go",
        'package spin\nimport ("sync/atomic"; "testing"; "time")\n'
        "func TestSpin(t *testing.T) {\nvar done int32\n"
        "time.AfterFunc(time.Second, func() { atomic.StoreInt32(&done, 1) })\n"
        "for atomic.LoadInt32(&done) == 0 {\nt.Name()\n}\n}\n",
    )
    (test,) = project.search("go", "test", options="-n 5").of("test")
    assert (test["status"], test["unfinished"]) == ("passed", 0)


@pytest.mark.needs("cc")
def test_c_fails_where_it_is_wrong_and_passes_where_it_is_fixed(project: Project) -> None:
    project.add("withdraw.c")
    build = "cc", "-g", "-pthread", "-include", "unistd.h", "withdraw.c", "-o", "withdraw"
    project.natively(*build, "-DFIXED")
    assert project.search("./withdraw", options="-n 100").code == 0
    project.natively(*build)
    answer = project.search("./withdraw")
    assert [hold["line"] for hold in answer.finding["holds"]] == [13]
    project.assert_replays(answer)


@pytest.mark.needs("cc")
def test_a_deadlock_in_c_names_both_lock_calls(project: Project) -> None:
    project.add("deadlock.c")
    project.natively("cc", "-g", "-pthread", "deadlock.c", "-o", "deadlock")
    stacks = project.search("./deadlock").finding["stacks"]
    assert [stack["frames"][0] for stack in stacks] == [
        "deadlock.c:18 in main",
        "deadlock.c:9 in compact",
    ]


@pytest.mark.needs("cc")
def test_a_failure_in_the_first_step_is_a_result(project: Project) -> None:
    project.add("unconfigured.c")
    project.natively("cc", "-g", "-pthread", "unconfigured.c", "-o", "unconfigured")
    answer = project.search("./unconfigured")
    assert (answer.code, answer.finding["at"]) == (1, "unconfigured.c:11 in main")


def test_cpp(project: Project) -> None:
    require("cxx")
    project.add("publish.cpp")
    project.natively("c++", "-g", "-pthread", "publish.cpp", "-o", "publish")
    (hold,) = project.search("./publish").finding["holds"]
    assert (hold["function"], hold["text"]) == ("Slot::publish", "value = 42;")


def test_the_tests_of_a_rust_binary_are_listed(project: Project) -> None:
    require("rust")
    project.add("tickets.rs")
    project.natively("rustc", "--test", "-g", "tickets.rs")
    answer = project.search("./tickets", options="-n 40")
    assert answer.statuses == {"counts_both": "flaky", "counts_one": "passed"}
    assert answer.held_lines == ["next.store(ticket + 1, SeqCst);"]


def test_java_is_scheduled_from_outside_and_the_answer_says_so(project: Project) -> None:
    require("java")
    project.add("Handoff.java")
    project.natively("javac", "Handoff.java")
    answer = project.search("java", "-Xint", "Handoff", options="-n 100")
    assert [hold["function"] for hold in answer.finding["holds"]] == ["futex"]
    assert any("only from outside" in note["text"] for note in answer.of("note"))


def test_node_gets_late_data(project: Project) -> None:
    require("node")
    project.add("two_clients.js")
    answer = project.search("node", "two_clients.js", options="-n 100")
    assert [hold["file"] for hold in answer.finding["holds"]] == ["<loopback>"]


@pytest.mark.needs("go")
def test_timers_fire_beside_a_held_goroutine_if_a_test_asks_for_more_processors(
    project: Project,
) -> None:
    project.add("processors_test.go")
    answer = project.search("go", "test", options="-n 30 --strict")
    (test,) = answer.of("test")
    assert (answer.code, test["status"], test["unfinished"]) == (0, "passed", 0)


@pytest.mark.needs("go")
def test_a_newer_go_runs_without_lines_and_does_not_pass(project: Project) -> None:
    project.add("ballot_test.go")
    project.natively("go", "test", "-c", "-o", "newer")
    binary = project.folder / "newer"
    binary.write_bytes(re.sub(rb"go1\.\d\d", b"go1.99", binary.read_bytes()))
    answer = project.search("./newer", options="-n 10")
    (test,) = answer.of("test")
    assert (answer.code, test["status"]) == (5, "untested") and "Go 1.99" in test["reason"]


@pytest.mark.needs("go")
@pytest.mark.parametrize("seed", "123")
def test_no_hold_lies_in_the_wrapper_of_a_deferred_call(project: Project, seed: str) -> None:
    project.add("seats.go")
    project.add("seats_test.go")
    answer = project.demi("test", "--seed", seed, "-j", "1", "--", "go", "test", ".")
    assert [sleep["line"] for sleep in answer.finding["sleeps"]] == [19]


@pytest.mark.needs("synctest")
@pytest.mark.parametrize("has_race", [False, True])
def test_a_held_goroutine_is_not_blocked_for_synctest(project: Project, has_race: bool) -> None:
    project.add("bubble_test.go")
    project.environment["GO111MODULE"] = "on"  # Otherwise timers work as in Go 1.20.
    (project.folder / "go.mod").write_text("module example\n\ngo 1.25\n")
    test = "TestLostUpdate" if has_race else "TestSum"
    answer = project.search("go", "test", "-run", test, options="-n 60")
    assert answer.statuses == {test: "flaky" if has_race else "passed"}
    assert not has_race or "an update is lost" in str(answer.finding)
