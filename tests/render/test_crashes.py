"""The headline of a crash quotes the error that has ended the program, and no other."""

import pytest

import demi
from demi.core.invariant import CRASH, Failure, Verdict, Violation, describe_briefly
from demi.render.explanation import Explanation
from demi.trace.model import Entry, Footer, RunHeader, Trace

NODE = """node:internal/assert/utils:146
  throw error;
  ^

AssertionError [ERR_ASSERTION]: too late
    at Timeout._onTimeout (/w/w.js:1:36) {
  operator: '==',
}

Node.js v26.15.1"""
PYTHON = """Traceback (most recent call last):
  File "/w/w.py", line 3, in <module>
ZeroDivisionError: division by zero

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "/w/w.py", line 4, in <module>
RuntimeError: too late"""
RUST = "thread 'main' (100) panicked at r.rs:1:2:\ntoo late\nnote: run with `RUST_BACKTRACE=1`"
CPP = "terminate called after throwing an instance of 'std::runtime_error'\n  what():  too late"
JAVA = 'Exception in thread "main" java.lang.IllegalStateException: too late\n\tat J.f(J.java:1)'
GO = "panic: too late\n\ngoroutine 1 [running]:\nmain.main()"
SURVIVED = "ERROR a peer is slow"


def state_exit(status, output, seconds_before=0.0):
    """Return the headline of a program that prints something in one step, and ends in the next."""
    failure = Failure("w", status, "w", "the last lines", "w")
    fail = {"error": status, "where": "w", "text": failure.message}
    entries = (
        Entry("w!clock#1", log=(*output.splitlines(),), extra={"time": 1.0}),
        Entry("w!clock#2", fail=fail, extra={"time": 1.0 + seconds_before}),
    )
    footer = Footer(Verdict.VIOLATED, "violation", 2, Violation(CRASH, failure.detail(), 1))
    return Explanation(Trace(RunHeader("t", {}, ("w",)), entries, footer)).headline


@pytest.mark.parametrize(
    ("output", "error"),
    [
        (NODE, "AssertionError [ERR_ASSERTION]: too late"),
        ("throw 'too late'\n^\ntoo late\n\nNode.js v26.15.1", "too late"),
        (PYTHON, "RuntimeError: too late"),
        (RUST, "panicked at r.rs:1:2: too late"),
        (CPP, "std::runtime_error: too late"),
        (JAVA, "java.lang.IllegalStateException: too late"),
        (GO, "panic: too late"),
    ],
    ids=["Node", "Node's string", "Python", "Rust", "C++", "Java", "Go"],
)
def test_the_report_of_a_runtime_is_quoted_unless_the_program_has_survived_it(output, error):
    assert state_exit("exit 1", f"{SURVIVED}\n{output}") == f"w ends with exit 1: {error}"
    later = state_exit("exit 1", output, seconds_before=5)
    assert later == "w ends with exit 1; its last output: the last lines"


def test_a_logged_error_is_not_the_reason_of_a_segmentation_fault():
    failure = Failure("w", "SIGSEGV", "w", "serving", "w")
    log = SURVIVED, "serving", "the program of w ended: SIGSEGV"
    entry = Entry("w!clock#1", log=log, fail={"error": "SIGSEGV", "where": "w", "text": "serving"})
    footer = Footer(Verdict.VIOLATED, "violation", 1, Violation(CRASH, failure.detail(), 0))
    headline = Explanation(Trace(RunHeader("t", {}, ("w",)), (entry,), footer)).headline
    assert headline == "w ends with SIGSEGV; its last output: serving"


@pytest.mark.slow
@pytest.mark.needs("ptrace", "node")
def test_the_error_of_node_is_known_before_and_after_the_run_is_recorded():
    program = 'setTimeout(() => require("assert")(false, "too late"), 1000);'
    target = demi.processes("w", {"w": demi.Server("node w.js", files={"w.js": program})})
    trace = demi.fuzz(target, seed=1, runs=3, minimize=False).violations[0].run.trace
    sentence = "w ends with exit 1: AssertionError [ERR_ASSERTION]: too late"
    assert describe_briefly(trace.violation) == Explanation(trace).headline == sentence
