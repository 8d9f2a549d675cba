"""A flag of `go test` is applied or refused, so no command that fails by itself passes under demi."""

from __future__ import annotations

import pytest

from demi.core.errors import UsageError
from demi.flaky.commands import Harness, Program, _go_build_arguments, _with_go_arguments

from .conftest import Project

TESTS = """package demo
import ("os"; "runtime"; "testing"; "time")

var registered bool

func meet(seconds time.Duration) {
	done := make(chan bool)
	go func() { time.Sleep(seconds * time.Second); done <- true }()
	<-done
}
func TestTwice(t *testing.T) { meet(0); if registered { t.Fatal("registered twice") }; registered = true }
func TestSlow(t *testing.T) { meet(5) }
func TestWorkers(t *testing.T) { meet(0); if runtime.GOMAXPROCS(0) < 2 { t.Fatal("no worker") } }
func TestExit(t *testing.T) { meet(0); os.Exit(0) }
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
@pytest.mark.parametrize(
    ("test", "failing", "passing"),
    [
        ("Twice", "count=2", "count=1"),
        ("Slow", "timeout=2s", "timeout=6s"),
        ("Workers", "cpu=1", "cpu=2"),
        ("Exit", "paniconexit0", "paniconexit0=false"),
    ],
)
def test_a_flag_decides_as_it_does_without_demi(project: Project, test, failing, passing) -> None:
    project.add("flags_test.go", TESTS)
    project.natively("go", "test", "-vet=off", "-c", "-o", "demo.test")
    for flag, code in ((failing, 1), (passing, 0)):
        answer = project.search(
            "./demo.test", f"-test.run={test}", f"-test.{flag}", options="-n 10"
        )
        assert answer.code == code, answer.messages


@pytest.mark.parametrize(
    "flags",
    [
        "-test.bench=.",
        "-test.list .",
        "-test.count=0",
        "-test.new",
        "-test.shuffle=on",
        "-test.timeout=soon",
    ],
)
def test_a_flag_that_demi_cannot_apply_is_refused(flags: str) -> None:
    whole = Program(Harness.COMMAND, (), ".", "./a.test")
    harmless = "-test.v", "-test.cpuprofile", "cpu.out", "-test.shuffle=off", "-own"
    assert _with_go_arguments(whole, "a", harmless).words == ("a", "-own")
    with pytest.raises(UsageError):
        _with_go_arguments(whole, "a", flags.split())


@pytest.mark.parametrize("flag", ["-fuzz=Parse", "-exec"])
def test_a_flag_that_replaces_the_tests_is_refused(flag: str) -> None:
    with pytest.raises(UsageError, match=flag[:5]):
        _go_build_arguments([flag, "."], "recorder")
