"""Stopping anywhere and going on gives what one uninterrupted run gives."""

from __future__ import annotations

import json
import sys
from multiprocessing import get_context
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from demi.core.errors import UsageError
from demi.core.invariant import Verdict
from demi.dpor.bounds import Bounds
from demi.dpor.explore import explore
from demi.dpor.result import Result, Saved
from demi.dpor.tally import SearchEnd

from .helpers import Seen
from .programs import Made, lastzero, nsend_any, paxos, raft, readers, subject
from .random_programs import random_program


def in_pieces(
    made: Made, step: int, algorithm: str = "source", **options: object
) -> tuple[Result, Seen]:
    """Explore, stopping after every `step` runs and going on in a new subject."""
    seen = Seen()
    result: Result | None = None
    limit = step
    while result is None or result.resume is not None:
        target, program = subject(made)
        saved = None if result is None else json.loads(json.dumps(result.resume))
        result = explore(
            target,
            program,
            algorithm=algorithm,
            keep=0,
            max_executions=limit,
            on_leaf=seen,
            resume=saved,
            **options,  # type: ignore[arg-type]
        )
        limit += step
    return result, seen


@pytest.mark.slow_after(4)
@pytest.mark.parametrize("algorithm", ["source", "optimal"])
@pytest.mark.parametrize("step", [1, 50])
@pytest.mark.parametrize(
    "made",
    [
        readers(4),
        lastzero(3),
        nsend_any(4),
        raft(3, 1),
        paxos(2, 2),
        random_program(3, forwards=True),
    ],
    ids=["readers", "lastzero", "nsend", "raft", "paxos", "forwards"],
)
def test_pieces_make_the_whole(made: Made, step: int, algorithm: str) -> None:
    target, program = subject(made)
    if algorithm == "optimal" and target.target.commutes is not None:
        stopped = explore(target, program, algorithm=algorithm, keep=0, max_executions=1)
        assert (stopped.resume, stopped.notes[-1][:25]) == (None, "optimal cannot be resumed")
        return
    whole = explore(target, program, algorithm=algorithm, keep=0)
    result, _ = in_pieces(made, step, algorithm)
    assert (result.executions, result.blocked) == (whole.executions, whole.blocked)
    assert (result.verdict, result.complete) == (Verdict.EXHAUSTED, True)


@pytest.mark.parametrize("step", [1, 50])
@pytest.mark.parametrize(
    "made", [readers(4), lastzero(3), raft(3, 1)], ids=["readers", "lastzero", "raft"]
)
def test_bounded_delays_in_pieces(made: Made, step: int) -> None:
    bounds = Bounds(delays=2)
    target, program = subject(made)
    whole = explore(target, program, bounds=bounds, keep=0)
    result, _ = in_pieces(made, step, "delays", bounds=bounds)
    assert (result.executions, result.classes) == (whole.executions, whole.classes)
    assert (result.limit, result.steps, result.depth) == (whole.limit, whole.steps, whole.depth)


@pytest.mark.slow
@pytest.mark.parametrize("step", [7, 500])
@pytest.mark.parametrize(
    "made",
    [readers(4), lastzero(3), raft(3, 1), random_program(5, timers=True, faults=True, externals=3)],
    ids=["readers", "lastzero", "raft", "random"],
)
def test_states_in_pieces(made: Made, step: int) -> None:
    bounds = Bounds(steps=9)
    target, program = subject(made)
    whole = explore(target, program, algorithm="stateful", bounds=bounds, keep=0)
    result: Result | None = None
    while result is None or result.resume is not None:
        target, program = subject(made)
        saved = None if result is None else json.loads(json.dumps(result.resume))
        known = 0 if result is None else result.states
        result = explore(
            target,
            program,
            algorithm="stateful",
            bounds=bounds,
            keep=0,
            max_executions=known + step,
            resume=saved,
        )
    for name in ("states", "transitions", "cut", "depth", "limit", "verdict", "steps"):
        assert getattr(result, name) == getattr(whole, name), name


def test_classes_and_bounds_survive() -> None:
    made = random_program(5, timers=True, faults=True, externals=3)
    bounds = Bounds(timers=1, steps=7)
    target, program = subject(made)
    expected = Seen()
    whole = explore(
        target,
        program,
        algorithm="source",
        keep=0,
        bounds=bounds,
        on_leaf=expected,
        on_begin=expected.begin,
    )
    result, seen = in_pieces(made, 3, bounds=bounds)
    assert set(seen.ids) == set(expected.ids)
    assert (result.limit, result.cut) == (whole.limit, whole.cut)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("seed", [37, 39, 52, 56])
def test_what_the_last_step_of_a_run_took_away_is_not_forgotten(seed: int) -> None:
    """A search that stops after each run goes on with what a crash or a drop at its end disabled."""
    made = random_program(seed, timers=True, faults=True, externals=2 + seed % 2)
    target, program = subject(made)
    for bounds in (Bounds(steps=7), Bounds(timers=1, steps=7)):
        expected = Seen()
        explore(
            target,
            program,
            algorithm="source",
            keep=0,
            bounds=bounds,
            on_leaf=expected,
            on_begin=expected.begin,
        )
        _, seen = in_pieces(made, 1, bounds=bounds)
        assert set(seen.ids) == set(expected.ids)


def test_ctrl_c_gives_a_partial_result_that_goes_on() -> None:
    target, program = subject(nsend_any(5))
    runs = 0

    def leaf(space: object) -> None:
        nonlocal runs
        runs += 1
        if runs == 40:
            raise KeyboardInterrupt

    result = explore(target, program, algorithm="source", on_leaf=leaf)
    assert (result.ended, result.verdict) == (SearchEnd.INTERRUPTED, Verdict.NOT_FOUND)
    assert result.resume is not None
    assert explore(target, program, resume=result.resume).executions == 120


@pytest.mark.parametrize("algorithm", ["source", "optimal"])
@pytest.mark.parametrize("nth", [1, 4, 6])
def test_a_run_whose_check_was_interrupted_is_repeated(algorithm, nth):
    target, program = subject(nsend_any(3))
    calls, checked = [], []

    def leaf(space):
        calls.append(None)
        if len(calls) == nth:
            raise KeyboardInterrupt
        checked.append(space.history.class_id())

    saved = explore(target, program, algorithm=algorithm, on_leaf=leaf).resume
    result = explore(target, program, resume=saved, on_leaf=leaf)
    assert result.executions == len(checked) == len({*checked}) == 6


def test_another_exploration_is_refused() -> None:
    target, program = subject(nsend_any(4))
    saved = explore(target, program, algorithm="source", max_executions=5).resume
    assert saved is not None
    with pytest.raises(UsageError, match="bounds was 'none' and is 'steps 3'"):
        explore(target, program, resume=saved, bounds=Bounds(steps=3))
    with pytest.raises(UsageError, match="version was 9 and is 2"):
        explore(target, program, resume={**saved, "version": 9})
    with pytest.raises(UsageError, match="damaged"):
        explore(target, program, resume={**saved, "stack": [[1, 2]]})


class _Interrupt:
    """Ctrl-C at the n-th line that a search executes, outside of what looks at its runs."""

    def __init__(self, lines: int) -> None:
        self.lines = lines

    def __call__(self, frame: FrameType, event: str, arg: object) -> Any:
        code = frame.f_code
        searches = Path(code.co_filename).parts[-3:-1] == ("demi", "dpor")
        if not searches or code.co_name in ("class_id", "maximal", "sleeping", "cut_off", "_leaf"):
            return None
        return self.line

    def line(self, frame: FrameType, event: str, arg: object) -> Any:
        if event == "line":
            self.lines -= 1
            if self.lines == 0 and frame.f_code.co_name == "_enter":
                self.lines = 1  # between a run's end and its count there is nothing to interrupt
            elif self.lines == 0:
                raise KeyboardInterrupt
        return self.line


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("algorithm", ["source", "optimal", "delays"])
@pytest.mark.parametrize("seed", [4, 8])
def test_an_interrupt_may_come_anywhere(seed: int, algorithm: str) -> None:
    made = random_program(seed, timers=True, faults=True, externals=2)
    expected: set[int] = set()
    bounds = Bounds(delays=3 if algorithm == "delays" else None)

    def searched(seen: set[int], resume: Saved | None = None) -> Result:
        target, program = subject(made)
        return explore(
            target,
            program,
            algorithm=algorithm,
            bounds=bounds,
            keep=0,
            resume=resume,
            on_leaf=lambda space: seen.add(space.history.class_id()),
        )

    searched(expected)
    for lines in range(100, 4_000, 331):
        seen: set[int] = set()
        sys.settrace(_Interrupt(lines))
        try:
            stopped = searched(seen)
        except KeyboardInterrupt:
            continue  # before the first step, or after the last
        finally:
            sys.settrace(None)
        if stopped.resume is not None:
            searched(seen, json.loads(json.dumps(stopped.resume)))
        assert seen == expected, lines


def interrupted_searches() -> int:
    """How many searches of states went on after an interrupt, each to the same end."""
    made = random_program(4, timers=True, faults=True, externals=2)

    def searched(resume: Saved | None = None) -> Result:
        target, program = subject(made)
        return explore(target, program, algorithm="stateful", keep=0, resume=resume)

    whole = searched()
    interrupted = 0
    for lines in range(100, 9_000, 331):
        sys.settrace(_Interrupt(lines))
        try:
            stopped = searched()
        except KeyboardInterrupt:
            continue  # before the first step, or after the last
        finally:
            sys.settrace(None)
        if stopped.resume is not None:
            interrupted += 1
            stopped = searched(json.loads(json.dumps(stopped.resume)))
        assert (stopped.states, stopped.transitions) == (whole.states, whole.transitions), lines
    return interrupted


@pytest.mark.slow
def test_an_interrupt_may_come_anywhere_between_states() -> None:
    """In a process of its own, where no earlier test has a say in how many lines a search takes."""
    with get_context("spawn").Pool(1) as pool:
        assert pool.apply(interrupted_searches) > 5


@pytest.mark.parametrize("changes", [{"version": 3}, {"rules": 2}, {"machine": 2}], ids=str)
def test_a_search_saved_by_another_demi_says_start_over(changes: dict[str, int]) -> None:
    target, program = subject(readers(4))
    saved = explore(target, program, max_executions=1).resume
    assert saved is not None
    with pytest.raises(UsageError, match=f"cannot resume: {next(iter(changes))} was .*start over"):
        explore(target, program, resume={**saved, **changes})
