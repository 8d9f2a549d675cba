"""The stream of a hunt: what is told, and that Ctrl-C, enough and a bad finding cost nothing else."""

from __future__ import annotations

import itertools
import math
import os
from pathlib import Path
from typing import Any

import psutil
import pytest
from systems import lock

import demi
from demi.core.errors import DivergenceError
from demi.engine.events import (
    FindingReported,
    MinimizedViolation,
    OldFailuresRetried,
    SearchStarted,
    SearchStopped,
)
from demi.engine.prepare import HuntJob
from demi.engine.searching.search import HuntFinished, hunt
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import HuntProgress
from demi.fuzzer.run import drain_events
from demi.scheduler.workers import Workers
from demi.trace.model import Trace


def job(**options: Any) -> HuntJob:
    subject = lock()
    profile = subject.target.profile(subject.config)
    return HuntJob(subject, FuzzPlan(profile, "random"), **{"runs": 400, "inline": True, **options})


def as_found(path: Path, trace: Trace, wanted: bool) -> MinimizedViolation:
    return MinimizedViolation(path, trace, path, trace)


def happened(job: HuntJob, stop_at: type | None = None) -> tuple[list[type], HuntFinished]:
    """What a hunt tells, each kind once in a row.  stop_at: Ctrl-C comes while that is shown."""
    seen: list[type] = []

    def tell(event: object) -> None:
        seen.append(type(event))
        if type(event) is stop_at:
            raise KeyboardInterrupt

    ended = drain_events(hunt(job, as_found), tell)
    return [kind for kind, _ in itertools.groupby(seen)], ended


@pytest.mark.slow
def test_a_hunt_tells_what_happens_in_order() -> None:
    seen, ended = happened(job(keep=2))
    assert seen == [SearchStarted, HuntProgress, SearchStopped, FindingReported]
    assert len(ended.result.found) == 2 and not ended.result.interrupted


@pytest.mark.parametrize("stop_at", [HuntProgress, SearchStopped, FindingReported])
def test_ctrl_c_ends_a_hunt_in_one_way_wherever_it_comes(stop_at: type, monkeypatch) -> None:
    """The runs of a block are made before they are told, so what it found is there each time."""
    monkeypatch.setattr(
        Workers, "task_seconds", math.inf
    )  # A busy machine would cut the block short.
    seen, ended = happened(job(), stop_at)
    assert ended.result.interrupted
    assert [kind for kind in seen if kind is not HuntProgress] == [
        SearchStarted,
        SearchStopped,
        FindingReported,
    ]
    assert len(ended.result.found) == 1


def test_ctrl_c_while_a_trace_is_saved_keeps_it_and_the_result() -> None:
    attempts = []

    def save(trace: Trace) -> Path:
        attempts.append(trace)
        if len(attempts) == 1:
            raise KeyboardInterrupt
        return Path("saved")

    ended = drain_events(hunt(job(), as_found, save=save), bool)
    assert ended.result.interrupted and [one.path for one in ended.findings] == [Path("saved")]


def test_closing_the_stream_ends_the_processes_of_the_search() -> None:
    before = set(psutil.Process().children())
    stream = hunt(job(runs=10**9, keep=10**9, workers=2, inline=False), as_found)
    while not isinstance(next(stream), HuntProgress):
        pass
    assert len(set(psutil.Process().children()) - before) == 2
    stream.close()
    assert set(psutil.Process().children()) == before


class Forgotten:
    """Knows what failed: a seed, and a minimized run."""

    def __init__(self, seeds: list[int], runs: list[Trace]) -> None:
        self._seeds, self._runs = seeds, runs

    def failing_seeds(self) -> list[tuple[int, dict[str, Any]]]:
        return [(seed, {}) for seed in self._seeds]

    def failing_traces(self) -> list[Trace]:
        return self._runs

    def save_checkpoint(self, state: object) -> None:
        """Is not asked for."""


@pytest.mark.slow
def test_what_failed_before_comes_first() -> None:
    (found,) = happened(job())[1].result.found
    kept: list[Trace] = []

    def keep(path: Path, trace: Trace, wanted: bool) -> MinimizedViolation:
        kept.append(trace)
        return as_found(path, trace, wanted)

    drain_events(hunt(job(), keep), bool)
    good = next(seed for seed in range(found.seed))  # the first seeds do not fail
    cases: list[tuple[Forgotten, OldFailuresRetried, int]] = [
        (Forgotten([good, found.seed], []), OldFailuresRetried(2, 0, found.seed), 1),
        (Forgotten([good], kept), OldFailuresRetried(1, 1, found.seed, was_trace=True), 1),
        (Forgotten([good], []), OldFailuresRetried(1, 0), found.number + 1),
    ]
    for memory, expected, runs in cases:
        seen: list[object] = []
        ended = drain_events(hunt(job(), as_found, memory=memory, retry=True), seen.append)
        assert [one for one in seen if isinstance(one, OldFailuresRetried)] == [expected]
        assert (ended.result.runs, len(ended.result.found)) == (runs, 1)


def odd_shop() -> Any:
    """Of its two violations, one depends on numbers that demi does not draw."""

    class Counter(demi.Node):
        def on_start(self, ctx: demi.Context) -> None:
            self.sold = self.odd = 0

        def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
            self.sold += 1
            if msg == "odd":
                self.odd = int.from_bytes(os.urandom(8), "big")

    target = demi.actors("odd", {"a": Counter}, items=(1, 4))

    @target.input
    def plain() -> str:
        return "plain"

    @target.input
    def odd() -> str:
        return "odd"

    @target.invariant
    def few(view: demi.View) -> str | None:
        return "three" if view["a"].sold > 2 else None

    @target.invariant
    def even(view: demi.View) -> str | None:
        return f"{view['a'].odd}" if view["a"].odd else None

    return target


@pytest.mark.slow
def test_a_violation_that_does_not_repeat_costs_no_other() -> None:
    found = demi.fuzz(odd_shop(), runs=200, seed=1, each=True)
    assert [one.violation.fingerprint for one in found.violations] == ["few"]
    (why,) = found.unrepeatable
    assert "the run does not repeat" in why
    with pytest.raises(DivergenceError, match="the run does not repeat"):
        demi.fuzz(odd_shop(), runs=200, seed=1, invariants=["even"])
