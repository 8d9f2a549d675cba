"""Convert between a scenario and the external events of an in-process run."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import External, Item, Kind, Program, Wait, number
from demi.history.serial import (
    Scenario,
    ServiceRequest,
)
from demi.racing.faults import FaultKind
from demi.webapp.config import API, AT_ONCE, CLIENTS, FIRST
from demi.webapp.faults import NO_FAULT, asking_for, fault_of


def _asks(client: str, part: str, position: int, request: ServiceRequest) -> External:
    """Return the input by which a client sends one request of a scenario."""
    said = {name: value for name, value in request.items() if name != "at"}
    args = {"part": part, "at": position, "request": said}
    return External(Kind.INJECT, (client,), "ask", args)


def as_program(plan: Scenario, stops: Sequence[int] = ()) -> Program:
    """Return the inputs that run a scenario; a handler is preempted after each call count in `stops`."""
    items: list[Item] = [Wait()]
    for index, request in enumerate(plan.first):
        items += [_asks(CLIENTS[0], FIRST, request.get("at", index), request), Wait()]
    for calls in stops:
        items += [External(Kind.INJECT, (API,), "overtake", {"calls": calls}), Wait()]
    items += [
        _asks(CLIENTS[position], AT_ONCE, position, racing_request)
        for position, racing_request in enumerate(plan.at_once)
    ]
    fault = fault_of(plan.at_once[0]) if plan.at_once else None
    if fault and fault.kind is FaultKind.CRASH:
        retry = _asks(CLIENTS[1], AT_ONCE, 1, asking_for(plan.at_once[0], NO_FAULT))
        for step in (External(Kind.CRASH, (API,)), External(Kind.RESTART, (API,)), retry):
            items += [Wait(), step]
    requests = [dict(final_read) for final_read in plan.then]
    items += [Wait(), External(Kind.INJECT, (CLIENTS[0],), "read", {"requests": requests})]
    return Program(number(items))


def asked_again(inputs: Sequence[External]) -> tuple[Scenario, list[int]]:
    """Rebuild a scenario and its preemption points from the inputs of a recorded run."""
    stops = [external.args["calls"] for external in inputs if external.label == "overtake"]
    asked = sorted(
        (
            (external.args["part"], external.args["at"], external.args["request"])
            for external in inputs
            if external.label == "ask"
        ),
        key=lambda row: row[:2],
    )
    first = [{**request, "at": position} for part, position, request in asked if part == FIRST]
    at_once = [request for part, _, request in asked if part == AT_ONCE]
    then = [
        request
        for external in inputs
        if external.label == "read"
        for request in external.args["requests"]
    ]
    return Scenario(tuple(first), tuple(at_once), tuple(then)), stops
