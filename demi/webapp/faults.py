"""Check a generated request under a fault, however the application runs.

A request asks for a fault with the key `FAULT`. A run of such requests lists their effects as one more of
its results. If the request fails, its client sends it again as the second concurrent request.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from http import HTTPStatus
from typing import Any

from demi.core.invariant import Detail, Severity
from demi.history.serial import PLAIN, HttpResult, Order, Scenario, ServiceRequest, ServiceRun
from demi.racing.accepted import AcceptedList
from demi.racing.checker import RaceChecker, judge_recorded
from demi.racing.faults import (
    Attempts,
    Effect,
    EffectKind,
    Fault,
    FaultChecker,
    FaultKind,
    plan_faults,
)
from demi.webapp.config import FAULT

NO_FAULT = "none"
PROBING = "probe"
"""The values of `FAULT` that ask only for the effects, with their source lines and without."""
ATTEMPT_NODES = ("request 1", "request 2")
UNSTEADY_RESTART = "No crash was checked, because a restart fails or changes the stored data."
_EFFECTS = "effects"
_LOGGED_OUT = HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN


def asking_for(request: ServiceRequest, fault: Fault | str) -> ServiceRequest:
    """Return a request that asks for a fault, or for `NO_FAULT`."""
    return {**request, FAULT: str(fault)}


def fault_of(request: ServiceRequest) -> Fault | None:
    """Return the fault that a request asks for. What a trace names otherwise counts as none."""
    try:
        fault = Fault.parse(str(request.get(FAULT)))
    except ValueError:
        return None
    is_known = fault.kind in (FaultKind.CRASH, FaultKind.LOST_RESPONSE)
    return fault if is_known and fault.place.isdecimal() else None


def has_fault(scenario: Scenario) -> bool:
    """Return whether a scenario is about a fault, and not about a race."""
    return any(FAULT in request for request in scenario.at_once)


def with_fault(scenario: Scenario, fault: Fault | str) -> Scenario:
    """Return the setup of a scenario and its first request, which asks for a fault."""
    return Scenario(
        scenario.first, tuple(asking_for(entry, fault) for entry in scenario.at_once[:1])
    )


def as_probe(scenario: Scenario) -> Scenario:
    """Return a scenario whose run lists the effects of its concurrent requests."""
    return replace(
        scenario, at_once=tuple(asking_for(entry, PROBING) for entry in scenario.at_once)
    )


def without_fault(scenario: Scenario) -> Scenario:
    """Return the scenario whose sequential runs a faulty one is compared with: its request twice."""
    return Scenario(scenario.first, with_fault(scenario, NO_FAULT).at_once * 2)


def faults_for(effects: Sequence[Effect]) -> list[Fault]:
    """Return the faults to try. A crash needs stored data, since it takes the memory with it."""
    is_stored = any(effect.tables for effect in effects)
    return [
        fault for fault in plan_faults(effects)[0] if is_stored or fault.kind != FaultKind.CRASH
    ]


def with_effects(
    run: ServiceRun, effects: Sequence[Effect], ends: Sequence[int] = ()
) -> ServiceRun:
    """Add the effects of its requests to a run, as JSON data.

    `ends` says for each of the first effects how many messages the application had sent with it.
    """
    rows = [
        [
            str(entry.kind),
            entry.name,
            [*entry.frames],
            entry.request,
            entry.key,
            sorted(entry.tables),
        ]
        for entry in effects
    ]
    return replace(run, then=(*run.then, HttpResult(_EFFECTS, 200, [rows, [*ends]])))


def split_effects(run: ServiceRun) -> tuple[ServiceRun, list[Effect], list[int]]:
    """Return a run without its effects, and what `with_effects` has added."""
    rows: list[Any]
    rows, ends = next((entry.body for entry in run.then if entry.operation == _EFFECTS), ([], []))
    effects = [
        Effect(EffectKind(kind), name, frames, request, key, frozenset(tables))
        for kind, name, frames, request, key, tables in rows
    ]
    rest = tuple(entry for entry in run.then if entry.operation != _EFFECTS)
    return replace(run, then=rest), effects, ends


def _attempts(run: ServiceRun) -> Attempts:
    """Convert a run for the checker."""
    state, effects, _ = split_effects(run)
    return Attempts(effects, [result.status for result in run.at_once if result], state)


def check_fault(
    checker: RaceChecker, accepted: AcceptedList, scenario: Scenario, seen: ServiceRun, varied: int
) -> Detail | None:
    """Return what is wrong with a run under a fault. May raise SequentialRunNotRecorded.

    Args:
        checker: Makes and keeps the sequential runs.
        accepted: The project's accepted anomalies.
        scenario: Its first concurrent request asks for the fault.
        seen: The run, with its effects.
        varied: The variant of a sequential run in which requests draw other random values, as a retry does.
    """
    fault, plain, faulty = fault_of(scenario.at_once[0]), without_fault(scenario), _attempts(seen)
    if fault is None or not faulty.effects or faulty.statuses[-1] in (0, *_LOGGED_OUT):
        return None

    @cache
    def run(order: Order, variant: int) -> Attempts:
        """Return a run without the fault."""
        return _attempts(checker.serial(plain, order, varied if variant else PLAIN))

    operation = scenario.at_once[0]["operation"]
    detail = FaultChecker(operation, run, accepted, ATTEMPT_NODES).check(fault, faulty)
    # Almost any request with two commits leaves something behind, and generated ones are many.
    if detail is None or (fault.kind is FaultKind.CRASH and detail.severity is Severity.NOTE):
        return None
    detail = replace(detail, nodes=())
    return judge_recorded(checker.sought, [detail]) if checker.sought else detail
