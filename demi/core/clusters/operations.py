"""The history of a workload, and the only parser of the lines that `client_lines.py` describes.

A native export has a copy of this file, so it needs only the standard library.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

from demi.core.clusters.client_lines import BEGINS, IN_BACKGROUND, OK, OPERATOR

_LINE = re.compile(
    r"(\S+?)(\+\d*|[!~]|) (\w+)\((.*?)\) (begins|ok|fails|unknown|malformed)(?:: (.*))?"
)


class CallEvent(NamedTuple):
    """The beginning or the end of a call. `arguments` and the `detail` of a success are JSON."""

    server: str
    mark: str
    name: str
    arguments: str
    status: str
    detail: str

    @property
    def client(self) -> str:
        return self.server + self.mark

    @property
    def is_of_workload(self) -> bool:
        """Whether it is neither an action nor a background operation."""
        return self.mark not in (OPERATOR, IN_BACKGROUND)


@lru_cache(256)  # The checker, the roles and the machine all get the lines of the latest step.
def parse_event(line: str) -> CallEvent | None:
    """Return the event that a line of a workload's client states, if any."""
    found = _LINE.fullmatch(line)
    return CallEvent(*found.groups("")) if found else None


def parse_events(lines: Iterable[str]) -> Iterator[CallEvent]:
    return filter(None, map(parse_event, lines))


@dataclass(slots=True, eq=False)
class Call:
    """One operation of a client. `began` and `ended` count the events of the history, from 1."""

    server: str
    name: str
    arguments: list[Any]
    began: int
    ended: int = 0
    status: str = BEGINS
    result: Any = None
    reason: str = ""
    client: str = ""
    """The name of its server, with a mark unless it comes from that server's first client."""
    is_declined: bool = False
    """Whether the server has answered that it is not the one to serve this call."""
    seconds: float = 0.0
    """When it began, if the client has logged that."""
    number: int = 0
    """Counts the calls of its client, from 1."""
    first_step: int = 0
    step: int = 0
    """In a history that was read from a trace, the steps of its beginning and its end, from 1."""
    effect: str = ""
    """In such a history, one of the constants of `effects.py`."""

    def __post_init__(self) -> None:
        self.client = self.client or self.server

    def __str__(self) -> str:
        return f"{self.client} {self.name}({', '.join(map(str, self.arguments))})"

    @property
    def text(self) -> str:
        """The call without its client, as in `write(k1, 700001)`."""
        return f"{self.name}({json.dumps(self.arguments)[1:-1]})".replace('"', "")

    @property
    def key(self) -> Any:
        """The key of a register's read or write."""
        return self.arguments[0] if self.arguments else None

    @property
    def response(self) -> str:
        """Its result as JSON, or its error."""
        return self.reason if self.result is None else json.dumps(self.result)

    @property
    def outcome(self) -> str:
        """The status, with the reason for a failure."""
        if self.reason:
            return f"{self.status}: {self.reason}"
        return self.status.replace(BEGINS, "pending")


class History:
    """Pairs the events of a run into calls.

    Attributes:
        position: The number of events so far.
        calls: All calls, in the order in which they have begun.
        pending: The call in progress, by client.
    """

    def __init__(self) -> None:
        self.position = 0
        self.calls: list[Call] = []
        self.pending: dict[str, Call] = {}
        self._counts = Counter[str]()

    def add_event(self, event: CallEvent, step: int = 0) -> Call:
        """Return the call that an event begins or ends. An end without a beginning is a whole call."""
        self.position += 1
        client = event.client
        if event.status == BEGINS or client not in self.pending:
            self._counts[client] += 1
            arguments = _decode(f"[{event.arguments}]", [event.arguments])
            call = Call(event.server, event.name, arguments, self.position, client=client)
            call.number = self._counts[client]
            call.first_step = step
            self.pending[client] = call
            self.calls.append(call)
        if event.status == BEGINS:
            call.seconds = _decode(event.detail, 0.0) or 0.0
            return call
        call = self.pending.pop(client)
        call.ended = self.position
        call.status = event.status
        call.step = step
        if event.status == OK:
            call.result = _decode(event.detail, event.detail)
        else:
            call.reason = event.detail
        return call


def _decode(text: str, default: object) -> Any:
    """A trace can have lines that are cut off or masked, and so are no longer JSON."""
    try:
        return json.loads(text) if text else None
    except ValueError, RecursionError:
        return default


def list_scalars(value: object) -> Iterator[object]:
    """Yield the numbers and texts in nested lists, such as the arguments of a transaction."""
    if isinstance(value, list | tuple):
        for part in value:
            yield from list_scalars(part)
    else:
        yield value
