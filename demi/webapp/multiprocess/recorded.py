"""Check a recorded run of a deployment against the sequential runs that its trace contains."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from demi.core.invariant import Detail, Memory, View
from demi.core.target import Config
from demi.databases.redis.rows import TABLE as REDIS_KEYS
from demi.databases.statements import Statement as TableAccess
from demi.history.operations import INVOKE
from demi.history.serial import (
    OTHERS,
    OUTGOING,
    HttpResult,
    Raised,
    Scenario,
    ServiceRequest,
    ServiceRun,
    Statement,
)
from demi.history.serial_invariant import Serial
from demi.history.serial_runs import SequentialRunNotRecorded
from demi.importers.http_session import HttpSession
from demi.racing.checker import RaceChecker
from demi.webapp.accepted import load_accepted
from demi.webapp.config import CLIENTS
from demi.webapp.faults import check_fault, split_effects, with_effects
from demi.webapp.multiprocess.task_queues import is_bookkeeping_key
from demi.webapp.results import describe_request, positions_of, table_results, with_location

ORDERS = "orders"
"""The setting that holds a recorded run's scenario and its sequential runs, as JSON."""


def looks_into(database: str) -> str:
    """Return the node of the client that queries a database."""
    return f"{database}-rows"


def state_results(shown: Mapping[str, Any]) -> list[HttpResult]:
    """Convert the queried contents of one data store to one `HttpResult` per table or outgoing
    destination.
    """
    shown = {name: rows or [] for name, rows in shown.items()}  # A query prints null for no rows.
    if REDIS_KEYS in shown:
        kept = [row for row in shown[REDIS_KEYS] if not is_bookkeeping_key(row["key"])]
        shown = {**shown, REDIS_KEYS: kept}
    tables = {name: rows for name, rows in shown.items() if not name.startswith(OUTGOING)}
    effects = (HttpResult(name, 200, shown[name]) for name in sorted(shown.keys() - tables.keys()))
    return [*table_results(tables), *effects]


def client_result(
    session: HttpSession,
    request: ServiceRequest,
    exchange: Sequence[Any],
    moments: Sequence[int],
    *,
    setup_position: int | None,
) -> HttpResult:
    """Return the result of a request from the two events in its client's history.

    Args:
        session: Learns from the responses to setup requests.
        request: The request of the scenario.
        exchange: The event of sending it, and that of its response if there was one.
        moments: When these happened; 0 for never.
        setup_position: The position of a setup request, and None for any other.
    """
    sent = dict(exchange[0].value) if exchange and exchange[0].type == INVOKE else {}
    text = describe_request(*(str(sent.get(name, "")) for name in ("method", "path", "body")))
    if len(exchange) < 2:
        return HttpResult(request["operation"], 0, None, moments[0], 0, text)
    status, headers, content = exchange[1].value
    body = session.record_response(request, status, dict(headers), content.encode(), setup_position)
    body = with_location(body, dict(headers))
    return HttpResult(request["operation"], status, body, moments[0], moments[1], text)


def job_result(job: ServiceRequest) -> HttpResult:
    """Return a placeholder result for a background job. It has no send or response time, so it fits
    anywhere in an order.
    """
    return HttpResult(job["operation"], 200)


class RecordedSerialCheck:
    """The invariant that compares a replayed run with the sequential runs stored in its `orders` setting.
    Without that setting it checks nothing.

    Its memory is a count of the checks so far, and for each client the count at each of its events.
    """

    name = "Serial"
    doc = Serial().doc
    local = False

    def __init__(self, config: Config) -> None:
        """Load the scenario and its recorded sequential runs from the `orders` setting."""
        recorded = json.loads(config.get(ORDERS) or "{}")
        self._scenario = Scenario.of(recorded.get("program", {}))
        self._clients = CLIENTS[: recorded.get("clients", 0)]
        self._stores = recorded.get("databases", ())
        self._clues = recorded.get("clues", {})
        self._headline = recorded.get("finding", "")
        evidence = recorded.get("gave", {})
        self._faulty = recorded.get("faulty")
        self._accepted = load_accepted(Path.cwd())
        self._checker = RaceChecker(None, self._accepted, evidence)
        # The recorded run began with a fresh start, like the sequential ones, and lasts about as long.
        clocks = [ServiceRun.of(data).clock for runs in evidence.values() for data in runs.values()]
        self._clock = min(filter(None, clocks), default=None)

    def start(self) -> Memory:
        """Return the initial memory: a step count of 0 and no recorded moments for any client."""
        return 0, ((),) * len(self._clients)

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Record when each client event happened; at the end, compare the run with the serial orders."""
        if not self._clients:
            return memory, None
        count = memory[0] + 1
        histories = [view[name].history if view[name] else () for name in self._clients]
        moments = tuple(
            known + (count,) * (len(events) - len(known))
            for known, events in zip(memory[1], histories, strict=True)
        )
        shown = [view[looks_into(name)].rows for name in self._stores]
        run = self._read_responses(histories, moments) if all(shown) else None
        if run is None:
            return (count, moments), None
        state = [result for text in shown for result in state_results(json.loads(text))]
        run = _with_clues(replace(run, then=(*run.then, *state)), self._clues)
        try:
            if self._faulty:
                detail = self._check_fault(run, *self._faulty)
            else:
                detail = self._checker.verdict(self._scenario, run, self._headline)
        except SequentialRunNotRecorded:
            # The replay has left the recorded run, so there is nothing to compare with.
            detail = None
        return (count, moments), detail and replace(detail, nodes=self._clients)

    def _check_fault(self, run: ServiceRun, outline: object, data: Sequence[Any]) -> Detail | None:
        """Check a run with a fault. A replay cannot observe its effects, so the recorded ones count for as
        long as it has the recorded outline.
        """
        if outline_of(run) != outline:
            return None
        run = with_effects(run, split_effects(ServiceRun.of(data))[1])
        return check_fault(self._checker, self._accepted, self._scenario, run, OTHERS[0])

    def _read_responses(
        self, histories: Sequence[Any], moments: Sequence[Sequence[int]]
    ) -> ServiceRun | None:
        """Return the responses that the clients have received, or None while some are missing.

        The first client sends the setup, then one of the concurrent requests, then the final reads.
        """
        scenario = self._scenario
        session = HttpSession()
        setup_count = len(scenario.first)
        due = [int("job" not in request) for request in scenario.at_once]
        reads_begin = setup_count + due[0]
        due[0] = reads_begin + len(scenario.then)
        if any(len(events) // 2 < count for events, count in zip(histories, due, strict=True)):
            return None

        def result(
            client: int, index: int, request: ServiceRequest, position: int | None = None
        ) -> HttpResult:
            """Return the result of a client's request number `index`, from its history."""
            pair = slice(2 * index, 2 * index + 2)
            exchange = histories[client][pair]
            times = moments[client][pair]
            return client_result(session, request, exchange, times, setup_position=position)

        positions = positions_of(scenario.first)
        setup = [
            result(0, index, request, positions[index])
            for index, request in enumerate(scenario.first)
        ]
        concurrent = [
            job_result(request)
            if "job" in request
            else result(client, 0 if client else setup_count, request)
            for client, request in enumerate(scenario.at_once)
        ]
        reads = [
            result(0, index, request) for index, request in enumerate(scenario.then, reads_begin)
        ]
        return ServiceRun(tuple(setup), tuple(concurrent), tuple(reads), clock=self._clock)


def outline_of(run: ServiceRun) -> list[object]:
    """Return the statuses of a run, and the number of rows or messages in each piece of its state."""
    sizes = {
        entry.operation: len(entry.body) for entry in run.then if entry.is_state and entry.body
    }
    return [[result and result.status for result in run.at_once], sizes]


def clues_as_data(run: ServiceRun) -> dict[str, Sequence[object]]:
    """Return the statements and exceptions of a run as JSON data. A replay could not observe them."""
    statements = []
    for entry in run.statements:
        access = entry.access
        tables = [sorted(names) for names in (access.reads, access.writes, access.locks)]
        statements.append(
            [
                entry.request,
                entry.frames,
                entry.in_file,
                access.verb,
                access.text,
                access.table,
                tables,
            ]
        )
    return {"statements": statements, "errors": [[n, *error] for n, error in run.errors.items()]}


def _with_clues(run: ServiceRun, clues: Mapping[str, Any]) -> ServiceRun:
    """Return a run with what `clues_as_data` has stored."""
    statements = []
    for request, frames, in_file, verb, text, table, tables in clues.get("statements", ()):
        reads, writes, locks = tables
        access = TableAccess(
            verb, text, table, frozenset(reads), frozenset(writes), frozenset(locks)
        )
        statements.append(
            Statement(request, text, tuple(frames), described=access, in_file=in_file)
        )
    errors = {
        position: Raised(text, tuple(frames))
        for position, text, frames in clues.get("errors", ())
        if (result := run.at_once[position]) and result.is_error
    }
    return replace(run, statements=tuple(statements), errors=errors, is_inferred=True)
