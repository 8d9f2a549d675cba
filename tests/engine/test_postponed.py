"""A possible violation in a long run of a cluster does not keep the search from making its runs."""

import pytest

from demi.core.errors import TargetError
from demi.engine.searching import collector, search

from .front_ends import run_json

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
TARGET = """
import demi

echo = demi.Server(["sh", "-c", "while read word; do echo $word; done"])
clock = demi.Server(["python3", "-S", "-c", "import time\\nwhile True: time.sleep(0.2)"])
target = demi.processes("words", {{"n": echo, "clock": clock}}, strategy="episodes", steps=200)


@target.input("n", word={words})
def say(word):
    return word


@target.invariant
def graded(view):
    words = view.printed("n")
    if "wrong" in words:
        return demi.Detail(("n",), "wrong", condition="it is late" * ({is_possible}))
"""


@pytest.fixture
def fuzz(project_folder, monkeypatch):
    monkeypatch.setattr(collector, "POSTPONED_EVENTS", 1)

    def run(is_possible, runs):
        text = TARGET.format(words=["late"] * 7 + ["wrong"], is_possible=is_possible)
        (path := project_folder / f"words_{runs}.py").write_text(text)
        done = run_json("fuzz", path, "--seed", 1, "-n", runs, "-j", 1)
        assert '"postponed"' in done.text
        return done

    return run


def test_it_is_minimized_after_the_last_run(fuzz):
    done = fuzz("True", 4)
    (advisory,) = done.all("advisory")
    assert (done.code, done.summary["runs"]) == (5, 4) and advisory["minimized"]


def test_it_is_not_minimized_if_a_run_fails_which_then_is_the_latest_finding(fuzz):
    done = fuzz("'late' in words", 100)
    (advisory,), (violation,) = done.all("advisory"), done.all("violation")
    assert done.code == 1 and violation["minimized"] and not advisory.get("minimized")
    assert run_json("replay").code == 1


def test_it_fails_the_search_if_its_minimized_run_needs_no_assumption(fuzz):
    done = fuzz("'late' in words", 2)
    (violation,) = done.all("violation")
    assert done.code == 1 and violation["only_if"] == ""
    assert not done.all("advisory") and not done.summary.get("advisories")


def test_it_is_stored_if_a_later_run_ends_the_search_with_an_error(fuzz, monkeypatch):
    make_runs = search._make_runs

    def fail_on_resuming(job, memory, before, *others):
        if before is not None:
            raise TargetError("the program is gone")
        return make_runs(job, memory, before, *others)

    monkeypatch.setattr(search, "_make_runs", fail_on_resuming)
    done = fuzz("True", 5)
    assert done.code == 2 and "the program is gone" in done.text
    assert len(done.all("advisory")) == len(run_json("findings").all("finding")) == 1


def test_its_report_does_not_stand_for_a_certain_failure_with_the_same_symptom(project_folder):
    text = TARGET.format(words=["late", "wrong"], is_possible="'late' in words")
    (path := project_folder / "words.py").write_text(text)
    done = run_json("fuzz", path, "--seed", 1, "-n", 12, "-j", 1, "--each", "--no-minimize")
    (advisory,), (violation,) = done.all("advisory"), done.all("violation")
    assert advisory["seed"] < violation["seed"]
    assert done.code == 1 and violation["only_if"] == ""
