"""Convert between a scenario and the external events of an in-process run."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import External, Item, Kind, Program, Wait, number
from demi.history.serial import (
    Scenario,
    ServiceRequest,
)
from demi.webapp.config import API, AT_ONCE, CLIENTS, FIRST


def _asks(client: str, part: str, at: int, request: ServiceRequest) -> External:
    """Return the input by which a client sends one request of a scenario."""
    said = {name: value for name, value in request.items() if name != "at"}
    args = {"part": part, "at": at, "request": said}
    return External(Kind.INJECT, (client,), "ask", args)


def as_program(plan: Scenario, stops: Sequence[int] = ()) -> Program:
    """Return the inputs that run a scenario; a handler is preempted after each call count in `stops`."""
    items: list[Item] = [Wait()]
    for at, one in enumerate(plan.first):
        items += [_asks(CLIENTS[0], FIRST, one.get("at", at), one), Wait()]
    for calls in stops:
        items += [External(Kind.INJECT, (API,), "overtake", {"calls": calls}), Wait()]
    items += [_asks(CLIENTS[at], AT_ONCE, at, one) for at, one in enumerate(plan.at_once)]
    requests = [dict(one) for one in plan.then]
    items += [Wait(), External(Kind.INJECT, (CLIENTS[0],), "read", {"requests": requests})]
    return Program(number(items))


def asked_again(inputs: Sequence[External]) -> tuple[Scenario, list[int]]:
    """Rebuild a scenario and its preemption points from the inputs of a recorded run."""
    stops = [one.args["calls"] for one in inputs if one.label == "overtake"]
    asked = sorted(
        (
            (one.args["part"], one.args["at"], one.args["request"])
            for one in inputs
            if one.label == "ask"
        ),
        key=lambda row: row[:2],
    )
    first = [{**request, "at": at} for part, at, request in asked if part == FIRST]
    at_once = [request for part, _, request in asked if part == AT_ONCE]
    then = [request for one in inputs if one.label == "read" for request in one.args["requests"]]
    return Scenario(tuple(first), tuple(at_once), tuple(then)), stops
