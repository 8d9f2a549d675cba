"""The simulated clients of an in-process application, and the log of what they sent and received.

The functions `ask`, `read` and `hurry` are inputs: their names and parameters are part of stored traces.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any
from weakref import WeakKeyDictionary

from demi.core.invariant import View, Violation
from demi.history.serial import (
    TABLE,
    HttpResult,
    Scenario,
    ServiceRequest,
    ServiceRun,
)
from demi.history.serial_report import refused_since
from demi.importers.http_session import HttpSession
from demi.interpose.asyncio.host import Host
from demi.interpose.asyncio.serving import PORT
from demi.webapp.config import API, CLIENTS

FIRST, AT_ONCE, THEN = "first", "at once", "then"


@dataclass(slots=True)
class ClientLog:
    """What the clients of one run asked and were told."""

    talk: HttpSession = field(default_factory=HttpSession)
    rows: list[tuple[str, int, ServiceRequest, HttpResult, str]] = field(default_factory=list)
    moment: int = 0
    looked: int = 0  # the moment at which somebody began to look what there is
    idle: dict[str, list[Any]] = field(
        default_factory=dict
    )  # client -> connections without a request

    def now(self) -> int:
        self.moment += 1
        return self.moment


_runs: WeakKeyDictionary[Any, ClientLog] = WeakKeyDictionary()


def client_log(host: Host) -> ClientLog:
    found = _runs.get(host.loop)
    if found is None:
        found = _runs[host.loop] = ClientLog()
    return found


async def ask(host: Host, part: str, at: int, request: Any) -> None:
    """A client sends a request.  at: its position in that part of the program."""
    heard = client_log(host)
    method, path, headers, body = heard.talk.ask(request)
    shown = f"{method} {path}" + (f" {body.decode('utf-8', 'replace')}" if body else "")
    row = len(heard.rows)
    asked = HttpResult(request["operation"], 0, None, heard.now(), 0, shown)
    heard.rows.append((part, at, request, asked, host.name))
    status, said, data = await _sent(host, heard, method, path, headers, body)
    answer = heard.talk.heard(request, status, said, data, at if part == FIRST else None)
    told = replace(asked, status=status, body=answer, answered=heard.now())
    heard.rows[row] = part, at, request, told, host.name


async def read(host: Host, requests: Any) -> None:
    """A client looks at what there is, at the end."""
    heard = client_log(host)
    heard.looked = heard.now()
    for at, request in enumerate(requests):
        await ask(host, THEN, at, request)


async def hurry(host: Host, requests: Any) -> None:
    """A client sends requests one after the other, each as soon as the last one is answered."""
    for part, at, request in requests:
        await ask(host, part, at, request)


async def _sent(
    host: Host, heard: ClientLog, method: str, path: str, headers: Mapping[str, str], body: bytes
) -> tuple[int, dict[str, str], bytes]:
    """On a connection of the client that waits for no answer, else on a new one."""
    headers = {"host": "localhost", "content-length": str(len(body)), **headers}
    lines = [f"{method} {path} HTTP/1.1", *(f"{k}: {v}" for k, v in headers.items()), "", ""]
    text = "\r\n".join(lines).encode() + body
    idle = heard.idle.setdefault(host.name, [])
    while True:
        old = bool(idle)
        line = idle.pop() if old else await asyncio.open_connection(API, PORT)
        reader, writer = line
        try:
            writer.write(text)
            found = await _answer(reader)
        except (asyncio.IncompleteReadError, ConnectionError):
            if not old:
                raise
            idle.clear()  # the service has closed it
        else:
            if found[1].get("connection", "").lower() != "close":
                idle.append(line)
            return found


async def _answer(reader: Any) -> tuple[int, dict[str, str], bytes]:
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin1").split("\r\n")[:-2]
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name, value = name.lower(), value.strip()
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
    """What invariants see of a client.  answers: the statuses that it was told."""

    def __init__(self, host: Host) -> None:
        heard = _runs.get(host.loop)
        told = [row[3].status for row in heard.rows if row[4] == host.name] if heard else []
        self.answers = tuple(told)
        self._host = host

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ClientAnswers) and self.answers == other.answers

    def __hash__(self) -> int:
        return hash(self.answers)

    def told(self) -> tuple[Scenario, ServiceRun] | None:
        """What was asked in the run and what was answered.

        None before its end, and where what comes first was not over first, as in a run that is minimized.
        """
        heard = _runs.get(self._host.loop)
        if heard is None or not heard.looked:
            return None
        parts: dict[str, list[Any]] = {FIRST: [], AT_ONCE: [], THEN: []}
        for part, at, request, answer, _ in sorted(heard.rows, key=lambda row: row[:2]):
            parts[part].append(({**request, "at": at} if part == FIRST else request, answer))
        program = Scenario(*(tuple(one for one, _ in rows) for rows in parts.values()))
        first, at_once, then = (tuple(answer for _, answer in rows) for rows in parts.values())
        moment = 0
        for one in first:
            if one.sent < moment or not one.answered:
                return None
            moment = one.answered
        if any(one.sent < moment or one.answered > heard.looked for one in at_once):
            return None
        if not all(one.answered for one in at_once):  # it may have been in the middle of something
            return replace(program, then=()), ServiceRun(first, at_once, ())
        return program, ServiceRun(first, at_once, (*then, *read_tables(self._host)))


def read_tables(host: Host) -> list[HttpResult]:
    tables = host.loop.threads.databases.tables(0)  # of the service, which is the first host
    return [HttpResult(f"{TABLE}{name}", 200, rows) for name, rows in tables.items()]


def observed_run(view: View) -> tuple[Scenario, ServiceRun] | None:
    client: Any = view[CLIENTS[0]]
    return client.told() if client else None


def explain_refusal(view: View, recorded: Violation) -> str:
    """See `Profile.refused`."""
    seen = observed_run(view)
    return "" if seen is None else refused_since(recorded.detail.rows, seen[1])
