"""Say whether a recorded race is still there, by searching its requests anew.

A fix usually changes the statements, so the recorded schedule says little about the current code. That no
schedule fails says something only if the requests still do what they did.
"""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import permutations

from demi.core.invariant import Detail, Violation
from demi.fuzzer.driver import RecheckResult
from demi.history.report_rows import CONCURRENT, RACE, RESULT, SETUP
from demi.history.serial import PLAIN, HttpResult, Scenario
from demi.history.serial_report import refused_since
from demi.racing.checker import (
    INVARIANT,
    RaceChecker,
    describe_unsteady,
    is_same_anomaly,
    judge_recorded,
)
from demi.racing.confirm import confirm
from demi.racing.rules import GRADED_RULES
from demi.racing.search import RaceBackend, RaceSearch


def recheck(backend: RaceBackend, scenario: Scenario, recorded: Detail) -> RecheckResult:
    """Try every schedule with one stop. Return the recorded anomaly if it appears, else another failure."""
    search = RaceSearch(backend, scenario)
    tried = 0
    for schedule in search.schedules():
        tried += 1
        for suspect in search.run(schedule)[1]:
            detail = suspect.finding.detail
            if not is_same_anomaly(recorded, detail):
                continue
            if backend.is_fresh or not detail.severity.fails() or confirm(backend, suspect):
                return RecheckResult(
                    Violation(INVARIANT, replace(detail, key=recorded.key), 0), tried
                )
            return RecheckResult(None, tried, "it appeared again, but not after a fresh start")
    if reason := why_not_exercised(backend.checker, scenario, recorded):
        return RecheckResult(None, tried, reason)
    other = judge_recorded(recorded, [suspect.finding.detail for suspect in search.suspects])
    return RecheckResult(Violation(INVARIANT, other, 0) if other else None, tried)


def why_not_exercised(checker: RaceChecker, scenario: Scenario, recorded: Detail) -> str:
    """Return why the requests of a finding no longer reach the code that raced, or "" if they do."""
    if checker.is_unsteady(scenario):
        return describe_unsteady(request["operation"] for request in scenario.at_once).rstrip(".")
    positions = range(len(scenario.at_once))
    runs = [checker.serial(scenario, order, PLAIN) for order in permutations(positions)]
    setup = [row for row in recorded.rows if row[0] == SETUP or checker.rules < GRADED_RULES]
    if all(reasons := [refused_since(setup, run) for run in runs]):
        return reasons[0]
    before = [answer for label, _, answer in recorded.rows if label == CONCURRENT]
    for position, answer in zip(positions, before, strict=False):
        results = [result for run in runs if (result := run.at_once[position]) is not None]
        status = re.match(r"[123]\d\d\b", answer)
        # A redirect where there was none is usually the way to the login page.
        if status and results and not any(_is_like(result, int(status[0])) for result in results):
            request = (results[0].asked or results[0].operation)[:200]
            now = results[0].status
            return f"{request} now gets status {now}, but it got {status[0]} when it was recorded"
    if any(label in (RESULT, RACE) for label, _, _ in recorded.rows):
        untouched = checker.serial(scenario, (), PLAIN)
        if all(_state(run.then) == _state(untouched.then) for run in runs):
            return "its requests no longer change anything"
    return ""


def _is_like(result: HttpResult, status: int) -> bool:
    """Return whether a response is a success, and no redirect unless `status` was one."""
    return result.succeeded and (result.status < 300 or status >= 300)


def _state(results: tuple[HttpResult, ...]) -> list[object]:
    """Return what a run has left, and what its final reads got."""
    return [(result.operation, result.status, result.body) for result in results]
