"""`demi.explore()` with a scenario."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace

from demi.core.invariant import Verdict
from demi.dpor.result import Result
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.outcome_exploration import (
    ASSUMPTIONS,
    LEFT_OUT,
    OutcomeExploration,
    ScenarioOutcomes,
)
from demi.engine.results import Exploration, Found, Run, ScenarioOutcome
from demi.engine.verdict import find_unexcused
from demi.scheduler.execute import Subject


def explore_outcomes(
    subject: Subject, exploration: OutcomeExploration, progress: Callable[[str, int], object] | None
) -> Exploration:
    """Return the result. A possible violation is an outcome, and leaves it `blind`."""
    began = time.monotonic()
    outcomes = list[ScenarioOutcome]()
    found = dict[str, Found]()

    def report_progress() -> None:
        if progress is not None:
            progress("explore", exploration.count_orders())

    exploration.on_tick = report_progress
    with exploration:
        for explored in exploration.explore():
            outcomes += _list_outcomes(subject, exploration, explored, found)
    gap = None
    if not found:
        seen = filter(None, (outcome.run.violation for outcome in outcomes))
        unexcused = find_unexcused(seen, known=())
        gap = replace(exploration.weigh_evidence(), unexcused=unexcused).inconclusive
    verdict = Verdict.EXHAUSTED if exploration.end is SearchEnd.DONE else Verdict.NOT_FOUND
    limits = [one.describe_bound() for one in exploration.scenarios]
    limits += (flaw for one in exploration.scenarios for flaw in one.search.flaws)
    if exploration.end not in (SearchEnd.DONE, SearchEnd.VIOLATION):
        limits.append(exploration.end.value)
    result = Result(
        verdict=Verdict.VIOLATED if found else verdict,
        complete=exploration.is_complete,
        limit="; ".join(dict.fromkeys(filter(None, limits))),
        executions=exploration.count_orders(),
        blocked=0,
        cut=0,
        classes=0,
        depth=0,
        steps=0,
        seconds=time.monotonic() - began,
        violations=(),
        algorithm="scenario",
        why="a scenario was named",
        model="; ".join(ASSUMPTIONS),
        bounds="",
        ended=exploration.end,
        notes=tuple(f"left out: {one}" for one in LEFT_OUT),
        sound=False,
    )
    return Exploration(
        result.verdict,
        result.complete,
        result.limit,
        result.executions,
        0,
        tuple(found.values()),
        result.sound,
        result.notes,
        result,
        gap.why if gap else "",
        tuple(outcomes),
    )


def _list_outcomes(
    subject: Subject,
    exploration: OutcomeExploration,
    explored: ScenarioOutcomes,
    found: dict[str, Found],
) -> list[ScenarioOutcome]:
    """Record the outcomes of a scenario, and add its new violations to `found`."""
    outcomes = []
    for outcome in explored.search.list_outcomes():
        ending = outcome.ending
        is_new = bool(ending.fingerprint) and ending.fingerprint not in found
        is_finding = is_new and ending.severity.fails()
        run = Run(exploration.record(explored, outcome, is_finding=is_finding), subject.target)
        if is_finding:
            found[ending.fingerprint] = Found(run, None, run.trace.header.seed)
        statuses = tuple(one.status for one in ending.results)
        results = tuple(one.value for one in ending.results)
        outcomes.append(
            ScenarioOutcome(
                explored.name, statuses, results, outcome.orders, outcome.simplest.delays, run
            )
        )
    return outcomes
