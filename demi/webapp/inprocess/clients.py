"""The simulated clients of an in-process application, and the log of what they sent and received.

The functions `ask`, `read` and `hurry` are inputs: their names and parameters are part of stored traces.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from demi.core.invariant import View, Violation
from demi.history.serial import (
    PLAIN,
    HttpResult,
    Scenario,
    SerialRun,
    ServiceRequest,
    ServiceRun,
)
from demi.history.serial_invariant import Serial
from demi.importers.http_session import HttpSession
from demi.interpose.asyncio.host import Host
from demi.interpose.asyncio.request_scope import REQUEST_HEADER
from demi.interpose.asyncio.serving import PORT
from demi.racing.checker import RaceChecker
from demi.racing.faults import FaultKind
from demi.racing.recheck import why_not_exercised
from demi.webapp.accepted import load_accepted
from demi.webapp.config import API, AT_ONCE, CLIENTS, FAULT, FIRST, THEN
from demi.webapp.faults import NO_FAULT, asking_for, fault_of, has_fault, without_fault
from demi.webapp.inprocess.effects import (
    graded_run,
    request_headers,
    watch_request,
    with_state,
    with_statements,
)
from demi.webapp.inprocess.faults import RetryChecker
from demi.webapp.results import describe_request, positions_of, with_location


class Exchange(NamedTuple):
    """One request of a run, and its result so far."""

    part: str
    position: int
    request: ServiceRequest
    result: HttpResult
    client: str


Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(slots=True)
class ClientLog:
    """What the clients of one run have sent and received."""

    session: HttpSession = field(default_factory=HttpSession)
    exchanges: list[Exchange] = field(default_factory=list)
    moment: int = 0
    """A counter that orders the sending of requests and the arrival of responses."""
    reads_began: int = 0
    """The moment at which the final reads began, or 0."""
    idle: dict[str, list[Connection]] = field(default_factory=dict)
    """For each client, its open connections that carry no request."""

    def next_moment(self) -> int:
        """Advance the logical clock that orders the clients' requests and responses, and return its
        value.
        """
        self.moment += 1
        return self.moment

    def results(self, part: str) -> dict[int, HttpResult]:
        """Return the responses to the set-up, concurrent or final requests, by their index in that part."""
        return {entry.position: entry.result for entry in self.exchanges if entry.part == part}


_logs: WeakKeyDictionary[object, ClientLog] = WeakKeyDictionary()


def client_log(host: Host) -> ClientLog:
    """Return the log of the run that a host belongs to."""
    if host.loop not in _logs:
        _logs[host.loop] = ClientLog()
    return _logs[host.loop]


async def ask(host: Host, part: str, at: int, request: Any) -> None:
    """Send the request that has the position `at` in a part of the scenario."""
    log = client_log(host)
    index = len(client_log(host).exchanges)
    method, path, headers, body = log.session.build_request(request)
    text = describe_request(method, path, body.decode("utf-8", "replace"))
    result = HttpResult(request["operation"], 0, None, log.next_moment(), 0, text)
    log.exchanges.append(Exchange(part, at, request, result, host.name))
    headers |= request_headers(host, part, at)
    run = graded_run(host)
    fault = fault_of(request)
    if FAULT in request and run:
        watch_request(host, headers[REQUEST_HEADER], fault)
    try:
        status, fields, data = await _send(host, log, method, path, headers, body)
    except ConnectionRefusedError:
        if not (run and run.stub.has_restarted):
            raise
        run.stub.is_unsteady = True
        status = 0
        fields = {}
        data = b""
    if run and run.stub.is_dead:  # What a crashed application answers does not arrive.
        status = 0
        fields = {}
        data = b""
    content = log.session.record_response(
        request, status, fields, data, at if part == FIRST else None
    )
    if run and "made" not in request:  # a recording has no header to compare with
        content = with_location(content, fields)
    result = replace(result, status=status, body=content, answered=log.next_moment())
    log.exchanges[index] = log.exchanges[index]._replace(result=result)
    if fault and fault.kind is FaultKind.LOST_RESPONSE and not result.succeeded:
        await ask(host, part, at + 1, asking_for(request, NO_FAULT))


async def read(host: Host, requests: Any) -> None:
    """Send the final reads."""
    log = client_log(host)
    log.reads_began = log.next_moment()
    for position, request in enumerate(requests):
        await ask(host, THEN, position, request)


async def hurry(host: Host, requests: Any) -> None:
    """Send requests back to back, without waiting for the application's background work."""
    for part, position, request in requests:
        await ask(host, part, position, request)


async def _send(
    host: Host, log: ClientLog, method: str, path: str, headers: Mapping[str, str], body: bytes
) -> tuple[int, dict[str, str], bytes]:
    """Send a request on an idle connection of the client, or else on a new one."""
    headers = {"host": "localhost", "content-length": str(len(body)), **headers}
    fields = (f"{name}: {value}" for name, value in headers.items())
    message = "\r\n".join([f"{method} {path} HTTP/1.1", *fields, "", ""]).encode() + body
    idle = log.idle.setdefault(host.name, [])
    while True:
        is_reused = bool(idle)
        reader, writer = idle.pop() if is_reused else await asyncio.open_connection(API, PORT)
        try:
            writer.write(message)
            response = await _read_response(reader)
        except asyncio.IncompleteReadError, ConnectionError:
            if not is_reused:
                raise
            idle.clear()  # the application has closed its idle connections
        else:
            if response[1].get("connection", "").lower() != "close":
                idle.append((reader, writer))
            return response


async def _read_response(reader: asyncio.StreamReader) -> tuple[int, dict[str, str], bytes]:
    """Read one HTTP/1.1 response and return its (status, headers, body)."""
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin1").split("\r\n")[:-2]
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name = name.lower()
        value = value.strip()
        headers[name] = f"{headers[name]}\n{value}" if name in headers else value
    data = b""
    if "content-length" in headers:
        data = await reader.readexactly(int(headers["content-length"]))
    elif "chunked" in headers.get("transfer-encoding", ""):
        while size := int((await reader.readline()).partition(b";")[0], 16):
            data += await reader.readexactly(size)
            await reader.readline()
        await reader.readline()
    return int(first.split()[1]), headers, data


class ClientAnswers:
    """What invariants see of a client. `answers` holds the statuses that it has received.

    The names of this class and of its fields are part of the state digests in stored traces.
    """

    def __init__(self, host: Host) -> None:
        """Collect the response statuses of the client on `host` from the run's log."""
        exchanges = client_log(host).exchanges
        self.answers = tuple(
            entry.result.status for entry in exchanges if entry.client == host.name
        )
        self._host = host

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ClientAnswers) and self.answers == other.answers

    def __hash__(self) -> int:
        return hash(self.answers)

    def notify(self, text: str) -> None:
        """Add a notice to the world of this client."""
        self._host.loop.notices.add(text)

    def told(self) -> tuple[Scenario, ServiceRun] | None:
        """Return the requests of the run and their outcome.

        The result is None before the final reads, and if the parts of the scenario overlap, as they can
        in a run that is being minimized.
        """
        log = client_log(self._host)
        if not log.reads_began:
            return None
        exchanges = sorted(log.exchanges, key=lambda entry: entry.position)
        parts = [
            [entry for entry in exchanges if entry.part == part] for part in (FIRST, AT_ONCE, THEN)
        ]
        setup, concurrent, reads = (tuple(entry.result for entry in part) for part in parts)
        moment = 0
        for result in setup:
            if result.sent < moment or not result.answered:
                return None
            moment = result.answered
        if any(result.sent < moment or result.answered > log.reads_began for result in concurrent):
            return None
        positions = [entry.position for entry in parts[1]]
        scenario = Scenario(
            tuple({**entry.request, "at": entry.position} for entry in parts[0]),
            tuple(entry.request for entry in parts[1]),
            tuple(entry.request for entry in parts[2]),
        )
        if graded_run(self._host) and positions != [*range(len(positions))]:
            # A request was removed, but the others must keep their random streams.
            numbered = ({**entry.request, "at": entry.position} for entry in parts[1])
            scenario = replace(scenario, at_once=tuple(numbered))
        if not all(
            result.answered for result in concurrent
        ):  # it may hold a lock, so nothing is read
            run = with_statements(ServiceRun(setup, concurrent, ()), self._host, positions)
            return replace(scenario, then=()), run
        return scenario, with_state(ServiceRun(setup, concurrent, reads), self._host, positions)


def sequential_outcome(host: Host, scenario: Scenario) -> ServiceRun:
    """Return the outcome of a sequential run that has ended."""
    setup, concurrent, reads = map(client_log(host).results, (FIRST, AT_ONCE, THEN))
    positions = positions_of(scenario.at_once)
    responses = ServiceRun(
        tuple(setup[position] for position in positions_of(scenario.first)),
        tuple(map(concurrent.get, positions)),
        tuple(reads.values()),
    )
    return with_state(responses, host, positions)


def observed_run(view: View) -> tuple[Scenario, ServiceRun] | None:
    """Return the requests of a run and their outcome; see `ClientAnswers.told`."""
    client = view[CLIENTS[0]]
    observed: tuple[Scenario, ServiceRun] | None = client.told() if client else None
    return observed


def serial_invariant(backend: SerialRun) -> Serial:
    """Return the invariant that checks an in-process application against its sequential runs."""
    accepted = load_accepted(Path.cwd())
    checker = RetryChecker(backend, accepted, seeded=True)
    checker.accepted = accepted

    def observe(view: View) -> tuple[Scenario, ServiceRun] | None:
        """Return the run's requests and outcome once it is complete, else None."""
        if client := view[CLIENTS[0]]:
            checker.notify = client.notify
        return observed_run(view)

    return Serial(checker, observe)


def explain_refusal(serial: Serial, view: View, recorded: Violation) -> str:
    """Say why the requests of a recorded race no longer test it; see `Profile.refused`."""
    observed = observed_run(view)
    if observed is None or recorded.invariant != serial.name:
        return ""
    if has_fault(observed[0]):
        alone = (
            serial.judge and serial.judge.serial(without_fault(observed[0]), (0,), PLAIN).at_once[0]
        )
        return (
            f"{alone.operation} is refused even without the fault"
            if alone and not alone.succeeded
            else ""
        )
    assert isinstance(serial.judge, RaceChecker)
    return why_not_exercised(serial.judge, observed[0], recorded.detail)
