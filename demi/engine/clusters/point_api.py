"""`demi.explore()` on a target with fault points."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import replace

from demi.core.invariant import Verdict, worst_first
from demi.dpor.result import Result
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.point_exploration import PointExploration
from demi.engine.clusters.points import record_cause, start_workers
from demi.engine.explore import Procedure
from demi.engine.results import Exploration, Found
from demi.engine.verdict import find_unexcused
from demi.scheduler.execute import Subject
from demi.trace.model import Trace


def explore_points(
    subject: Subject,
    chosen: Iterable[str],
    seed: int,
    procedure: Procedure,
    make_found: Callable[[Subject, Trace], Found],
    progress: Callable[[str, int], object] | None,
) -> Exploration | None:
    """Return the result, or None if the target has no points. A possible violation leaves it `blind`."""
    exploration = PointExploration(subject, chosen, seed, procedure)
    began = time.monotonic()
    failing = []
    with closing(exploration.run(lambda own: start_workers(own, 1))) as ticks:
        for _ in ticks:
            if progress is not None:
                progress("explore", exploration.count_results())
            failing = [one for one in exploration.findings if one.cause.violation.severity.fails()]
            if 0 < procedure.keep <= len(failing):
                exploration.end = SearchEnd.VIOLATION
                break
    if exploration.lacks_points and not exploration.has_idle_workers():
        return None
    seconds = time.monotonic() - began
    found = []
    for variant, cause in sorted(failing, key=lambda one: worst_first(one.cause.violation)):
        with exploration.open(variant) as own:
            found.append(make_found(own, record_cause(own, cause, locate=True)))
    blind = "" if found else _find_gap(exploration)
    result = _summarize(exploration, Verdict.VIOLATED if found else Verdict.NOT_FOUND, seconds)
    return Exploration(
        result.verdict,
        result.complete,
        result.limit,
        result.executions,
        0,
        tuple(found),
        result.sound,
        result.notes,
        result,
        blind,
    )


def _find_gap(exploration: PointExploration) -> str:
    unexcused = find_unexcused((cause.violation for _, cause in exploration.findings), known=())
    if gap := replace(exploration.weigh_evidence(), unexcused=unexcused).inconclusive:
        return gap.why
    return "" if exploration.count_judged() else exploration.explain_nothing()


def _summarize(exploration: PointExploration, verdict: Verdict, seconds: float) -> Result:
    possible = (
        f"{one.fingerprint} is a violation only if {one.detail.condition}"
        for one in (cause.violation for _, cause in exploration.findings)
        if not one.severity.fails()
    )
    return Result(
        verdict=verdict,
        complete=exploration.is_complete,
        limit="" if exploration.is_finished else exploration.end.value,
        executions=exploration.count_judged(),
        blocked=0,
        cut=0,
        classes=0,
        depth=0,
        steps=sum(one.steps for search in exploration.searches for one in search.results),
        seconds=seconds,
        violations=(),
        algorithm="points",
        why="the target has fault points",
        model="",
        bounds="",
        ended=exploration.end,
        notes=(*possible, *exploration.list_blind_spots()),
        sound=False,
    )
