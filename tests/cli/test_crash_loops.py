"""A program that keeps exiting is reported once no fault is in force, unless it waits for another."""

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

TARGET = """
import demi

def serve(script):
    return demi.Server(["sh", "-c", script], restart="always", shows={{"role": r"role (\\w+)"}}, **OPTIONS)

OPTIONS = {{"shared_folders": ["/srv/shared"]}}
STAY = "echo role follower; exec sleep 1000000"
target = demi.processes("loops", {{"a": serve({a}), "b": serve({b})}}, {options})

@target.invariant
def has_no_leader(view):
    return "a leader" if any(node and node.role == "leader" for node in view) else None
"""
SEARCH = "--json", "fuzz", "-n", 2, "-j", 1, "--no-minimize"
BROKEN = '"echo no such module >&2; exit 1"'


def search(demi, a, b="STAY", options="steps=100", command=SEARCH):
    demi.write("target.py", TARGET.format(a=a, b=b, options=options))
    return demi(*command, "target.py", "--seed", 1)


@pytest.mark.parametrize(
    ("script", "quote"),
    [
        (BROKEN, "no such module"),
        ('"echo role follower; sleep 15; echo timed out >&2; exit 3"', "timed out"),
        ('"echo usage: mover FILE; exit 0"', "usage: mover"),
    ],
    ids=["at once", "after a timeout", "with 0"],
)
def test_a_program_that_never_stays_up_fails_with_its_output(demi, script, quote):
    done = search(demi, script)
    assert done.code == 1 and quote in done.last("violation")["text"]


def test_the_output_of_a_program_that_keeps_exiting_is_shown_before_any_run_has_ended(demi):
    done = search(demi, BROKEN)
    assert done.out.index("a has exited 3 times in a row") < done.out.index('"unconfirmed"')


def test_a_worker_that_exits_with_0_after_each_job_passes(demi):
    assert search(demi, '"echo role follower; sleep 2; exit 0"').code == 0


LOCKED = '"test -e lock && echo stale lock >&2 && exit 1; touch lock; " + STAY'


@pytest.mark.parametrize(("script", "code"), [(LOCKED, 1), ('"touch lock; " + STAY', 0)])
def test_a_crash_that_was_repaired_is_no_excuse(demi, script, code):
    done = search(demi, script, options='steps=100, faults={"crash": ["a"]}')
    assert done.code == code
    assert not code or "stale lock" in done.last("violation")["text"]


WAITING = '"test -e /srv/shared/up || exit 1; " + STAY'


@pytest.mark.parametrize(("seconds", "code"), [(60, 0), (1000, 1)])
def test_a_program_may_restart_for_minutes_until_its_dependency_is_up(demi, seconds, code):
    dependency = f'"sleep {seconds}; touch /srv/shared/up; " + STAY'
    assert search(demi, WAITING, dependency).code == code


@pytest.mark.parametrize("command", [SEARCH, ("run",)], ids=["fuzz", "run"])
@pytest.mark.parametrize(("script", "code"), [(BROKEN, 5), ("STAY", 0)])
def test_runs_that_end_within_a_series_of_exits_are_no_pass(demi, command, script, code):
    ticking = '"echo role follower; while sleep 0.1; do echo tick; done"'
    done = search(demi, script, ticking, "steps=40", command)
    assert done.code == code
    assert ("a kept exiting" in done.text) == bool(code)
