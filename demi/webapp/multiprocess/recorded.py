"""Check a recorded run of a deployment against the sequential runs that its trace contains."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from demi.core.invariant import Detail, Memory, View
from demi.history.operations import INVOKE
from demi.history.serial import TABLE, HttpResult, Scenario, ServiceRun
from demi.history.serial_checker import SerialChecker
from demi.importers.http_session import HttpSession
from demi.webapp.config import CLIENTS

ORDERS = "orders"


def looks_into(database: str) -> str:
    """The node of the client that looks into a database."""
    return f"{database}-rows"


class RecordedSerialCheck:
    """What requests at once are answered, and what is stored then, is what some order of them gives.

    recorded: the requests, and what each order gave; without them nothing is judged.  The memory: for each
    client, at which check it had said so much.
    """

    name = "Serial"
    doc = "some order of the same requests, one after the other, gives the same answers and state"
    local = False

    def __init__(self, recorded: str) -> None:
        known = json.loads(recorded or "{}")
        self.program = Scenario.of(known.get("program", {}))
        self._orders = known.get("gave", {})
        self._clients = CLIENTS[: known.get("clients", 0)]
        self._databases = known.get("databases", ())

    def start(self) -> Memory:
        return 0, ((),) * len(self._clients)

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        if not self._clients:
            return memory, None
        moment, before = memory[0] + 1, memory[1]
        histories = [view[name].history if view[name] else () for name in self._clients]
        moments = tuple(
            known + (moment,) * (len(events) - len(known))
            for known, events in zip(before, histories, strict=True)
        )
        told = None
        rows = [view[looks_into(name)].rows for name in self._databases]
        if all(rows):
            tables = [tables_of(json.loads(one)) for one in rows]
            told = run_of(
                self.program, histories, moments, [one for part in tables for one in part]
            )
        found = None
        if told is not None:
            try:
                found = SerialChecker(None, self._orders).explain(self.program, told)
            except KeyError:  # another run, of which no order is known
                found = None
        if found is None:
            return (moment, moments), None
        detail = Detail(self._clients, found.text, found.key, rows=tuple(found.rows))
        return (moment, moments), detail


def run_of(
    program: Scenario,
    histories: Sequence[Any],
    moments: Sequence[Sequence[int]],
    tables: Sequence[HttpResult],
) -> ServiceRun | None:
    """What clients were answered; None while answers are missing.

    The first client asks what comes first, then one request at once, then what is read at the end.
    """
    count, talk = len(program.first), HttpSession()
    ends = [len(events) // 2 for events in histories]
    wanted = [count + 1 + len(program.then), *(1 for _ in program.at_once[1:])]
    if any(end < want for end, want in zip(ends, wanted, strict=True)):
        return None

    def answer(client: int, nth: int, request: Any, number: int | None = None) -> HttpResult:
        status, headers, body = histories[client][2 * nth + 1].value
        asked = (
            dict(histories[client][2 * nth].value)
            if histories[client][2 * nth].type == INVOKE
            else {}
        )
        said = talk.heard(request, status, dict(headers), body.encode(), number)
        sent, answered = moments[client][2 * nth : 2 * nth + 2]
        return HttpResult(request["operation"], status, said, sent, answered, asked_text(asked))

    first = [answer(0, at, one, one.get("at", at)) for at, one in enumerate(program.first)]
    at_once = [answer(0, count, program.at_once[0])]
    at_once += [answer(at, 0, one) for at, one in enumerate(program.at_once[1:], 1)]
    then = [answer(0, count + 1 + at, one) for at, one in enumerate(program.then)]
    return ServiceRun(tuple(first), tuple(at_once), (*then, *tables))


def tables_of(rows: Mapping[str, Any]) -> list[HttpResult]:
    """What is stored, as answers."""
    return [HttpResult(f"{TABLE}{name}", 200, rows[name]) for name in sorted(rows)]


def asked_text(asked: Mapping[str, Any]) -> str:
    """`POST /items {"left": 1}`."""
    return " ".join(str(asked[name]) for name in ("method", "path", "body") if asked.get(name))
