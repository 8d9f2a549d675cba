"""Say whether a recorded race is still there, by searching its requests anew.

A fix usually changes the statements, so the recorded schedule says little about the current code. That no
schedule fails says something only if the requests still do what they did.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import permutations

from demi.core.invariant import Detail, Violation
from demi.fuzzer.driver import RecheckResult
from demi.history.report_rows import CONCURRENT, RACE, RESULT, SETUP
from demi.history.serial import PLAIN, HttpResult, Scenario, ServiceRun
from demi.racing.checker import (
    INVARIANT,
    RaceChecker,
    describe_unsteady,
    is_same_anomaly,
    judge_recorded,
)
from demi.racing.confirm import confirm
from demi.racing.search import RaceBackend, RaceSearch

REFUSED = 400
"""The least status that says that a request was not carried out."""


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
    setup = _read_answers(recorded, SETUP)
    if all(reasons := [_describe_refused_setup(setup, run) for run in runs]):
        return reasons[0]
    before = _read_answers(recorded, CONCURRENT)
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


def _read_answers(recorded: Detail, label: str) -> list[str]:
    """Return the responses that a stored finding lists under a label, each beginning with its status."""
    labels = {"first": SETUP, "at once": CONCURRENT}  # This migrates the findings of release 0.2.0.
    return [answer for word, _, answer in recorded.rows if labels.get(word, word) == label]


def _describe_refused_setup(answers: Sequence[str], run: ServiceRun) -> str:
    """Describe a refused setup request if fewer succeed now than in the recorded `answers`, or return ""."""
    statuses = [answer.partition(" ")[0] for answer in answers]
    successes = [status for status in statuses if status.isdecimal() and int(status) < REFUSED]
    results = [result for result in run.first if not result.is_job]
    refused = [result for result in results if result.status >= REFUSED]
    if not refused or len(results) - len(refused) >= len(successes):
        return ""
    request = (refused[0].asked or refused[0].operation)[:200]
    return f"{request} now gets status {refused[0].status}, but it got {successes[0]} when it was recorded"


def _is_like(result: HttpResult, status: int) -> bool:
    """Return whether a response is a success, and no redirect unless `status` was one."""
    return result.succeeded and (result.status < 300 or status >= 300)


def _state(results: tuple[HttpResult, ...]) -> list[object]:
    """Return what a run has left, and what its final reads got."""
    return [(result.operation, result.status, result.body) for result in results]
