"""The functions of the public interface: what they return, and that it is what the commands say."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

import demi
from demi.trace.codec import digest

EXAMPLES = Path(__file__).parents[2] / "examples"
sys.path.append(str(EXAMPLES))

from two_phase_commit import commit  # noqa: E402 - an example is no package

MINIMAL = [  # p1 has voted, and aborts before the coordinator has all votes
    "ext:transfer(c)#1",
    "c>p1:prepare#1",
    "p1!timeout#1",
    "c>p2:prepare#1",
    "p2>c:yes#1",
    "p1>c:yes#1",
]


@pytest.fixture(scope="module")
def hunt() -> demi.Hunt:
    return demi.fuzz(commit, runs=200, seed=1)


def test_a_hunt_returns_what_it_found(hunt: demi.Hunt) -> None:
    assert hunt
    (found,) = hunt.violations
    assert found.violation.fingerprint == "agreement"
    assert found.minimized is not None and found.best is found.minimized
    assert found.minimized.violation is not None
    assert found.minimized.violation.fingerprint == "agreement"
    assert found.minimized.events == MINIMAL
    assert found.minimality == "minimal within the bound"
    assert len(found.minimized) <= len(found.run)
    assert "VIOLATED agreement" in str(found.minimized)


def test_the_same_call_finds_the_same_run_with_any_number_of_workers(hunt: demi.Hunt) -> None:
    again = demi.fuzz(commit, runs=200, seed=1, workers=2, minimize=False)
    (one,), (other,) = hunt.violations, again.violations
    assert digest(one.run.trace) == digest(other.run.trace)
    assert other.minimized is None and other.best is other.run


def test_the_repaired_protocol_is_explored_to_the_end() -> None:
    broken = demi.explore(commit, inputs=1)
    assert broken.verdict.value == "violated"
    # The participants are alike, and the exploration lets the other one time out.
    mirrored = [event.replace("p1!", "p2!") for event in MINIMAL]
    assert sorted(broken.violations[0].best.events) == sorted(mirrored)
    clean = demi.explore(commit, inputs=1, settings={"patient": True})
    assert not clean and clean.complete and clean.verdict.value == "exhausted"
    assert clean.verdict == "exhausted" == demi.Verdict.EXHAUSTED


def test_a_run_is_saved_loaded_replayed_and_minimized(hunt: demi.Hunt, tmp_path: Path) -> None:
    found = hunt.violations[0]
    path = found.run.save(tmp_path / "run.jsonl")
    run = demi.load(path, commit)
    assert digest(run.trace) == digest(found.run.trace)
    again = demi.replay(run)
    assert not again.divergence
    assert again.violation == run.violation
    small = demi.minimize(path, commit)
    assert small.minimized is not None and found.minimized is not None
    assert small.minimized.events == found.minimized.events


def test_lenient_replay_on_a_repaired_target_names_what_is_absent(hunt: demi.Hunt) -> None:
    repaired = demi.replay(hunt.violations[0].best, lenient=True)
    assert repaired.violation is not None and repaired.absent == ()


def test_progress_is_reported() -> None:
    told: list[tuple[str, int]] = []
    demi.fuzz(commit, runs=3, seed=1, progress=lambda what, count: told.append((what, count)))
    assert told and {what for what, _ in told} >= {"fuzz"}


@pytest.mark.parametrize(
    ("call", "error", "words"),
    [
        (lambda: demi.fuzz(3), demi.TargetError, "int is not a target"),
        (lambda: demi.fuzz("rafd"), demi.UsageError, "unknown target 'rafd'"),
        (lambda: demi.fuzz(commit, strategy="pkt"), demi.UsageError, "unknown strategy 'pkt'"),
        (lambda: demi.fuzz(commit, settings={"x": 1}), demi.TargetError, "has no setting 'x'"),
        (lambda: demi.fuzz(commit, bug="none!"), demi.TargetError, "has no bug"),
        (lambda: demi.explore(commit, bounds={"stepps": 3}), demi.UsageError, "unknown bound"),
        (lambda: demi.load("nothing.jsonl"), demi.TraceError, "nothing.jsonl"),
    ],
)
def test_bad_input_is_named(call: object, error: type[demi.DemiError], words: str) -> None:
    assert callable(call)
    with pytest.raises(error, match=words):
        call()


def test_timers_can_be_chosen_for_a_target_that_does_not_list_them_as_a_setting() -> None:
    assert "timers" not in commit.target.defaults
    assert not demi.fuzz(commit, runs=50, seed=1, settings={"timers": "ordered"})
    (found,) = demi.fuzz(commit, runs=50, seed=1, settings={"timers": "bounded(9)"}).violations
    assert found.run.trace.header.timers == "bounded(9)"


@pytest.mark.slow
def test_invariants_can_be_chosen_and_a_replay_judges_by_them(tmp_path: Path) -> None:
    assert not demi.fuzz(commit, runs=50, seed=1, ignore=["agreement"])
    (found,) = demi.fuzz(commit, runs=200, seed=1, invariants=["agreement"], each=True).violations
    path = found.run.save(tmp_path / "run.jsonl")
    assert demi.load(path, commit).target.judged == ("agreement",)
    assert demi.replay(path, commit).violation == found.violation
    with pytest.raises(demi.UsageError, match="no invariant 'agrement'"):
        demi.explore(commit, ignore=["agrement"])


def test_a_target_may_be_a_file_as_on_the_command_line(hunt: demi.Hunt) -> None:
    example = EXAMPLES / "two_phase_commit.py"
    for target in (example, str(example), f"{example}:commit"):
        assert demi.load(hunt.violations[0].run.trace, target).target.name == commit.name


def test_times_are_written_as_on_the_command_line() -> None:
    assert demi.fuzz(commit, runs=10**9, max_time="0.2s", settings={"patient": True}).timed_out
    assert demi.explore(commit, inputs=1, max_time="2m", minimize=False)
    with pytest.raises(
        demi.UsageError, match=r"max-time may not be 'soon' \(it must be a time such as"
    ):
        demi.fuzz(commit, max_time="soon")


def test_what_results_are_made_of_has_a_public_name(hunt: demi.Hunt) -> None:
    assert isinstance(hunt.violations[0].run.trace, demi.Trace)
    assert isinstance(hunt.violations[0].violation, demi.Violation)
