"""Scenarios of requests and their outcomes: the data that the serial checks compare.

An application is its own specification: what concurrent requests give should be what some sequential
order of the same requests gives. Every backend describes its runs with the classes of this module.
The field names of `Scenario` and the field order of `HttpResult` are part of stored traces.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from demi.databases.statements import Statement as TableAccess
from demi.databases.statements import parse_sql

ServiceRequest = Mapping[str, Any]
"""A request: `operation` (`POST /items/{id}/buy`), `method`, `path`, and optionally `body` and `form`."""

PLAIN = 0
"""The ordinary variant of a sequential run: the application is idle before each request."""
BACK_TO_BACK = -1
"""The variant that sends each request right after the previous response, ahead of any background work."""
OTHERS = (1, 2)
"""Variants with another seed and a later clock. What differs from the plain run is a generated value."""
RESEEDED = 9
"""A variant that also gives each request another random stream, if the backend controls these."""
CLOCK_SHIFT_SECONDS = 3.3 * 86_400
"""The clock of a variant is ahead by this much, multiplied by the variant's number."""

JOB = "job of "
"""How the operation of a background job begins, as in `job of POST /orders`.

A job takes the place of a concurrent request. Its `job` is a number, which the request that enqueues it
has as its `holds_job`. Jobs come after the requests in `Scenario.at_once`.
"""

TABLE = "table "
MEMORY = "memory "
OUTGOING = "outgoing "
FILES = "files"
LOG_FILES = f"{FILES} (logs and locks)"
STATE_PREFIXES = TABLE, MEMORY, OUTGOING, FILES
"""How the name of a piece of state begins: `table orders`, `outgoing POST api.example.com`."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """The requests of one concurrency test: the setup, the concurrent requests and the final reads."""

    first: tuple[ServiceRequest, ...]
    """The setup requests, which are sent sequentially."""
    at_once: tuple[ServiceRequest, ...]
    """The concurrent requests, each of which has its own client."""
    then: tuple[ServiceRequest, ...] = ()
    """The final reads, which are sent when the application is idle again."""

    def as_data(self) -> dict[str, object]:
        """Return the scenario as JSON data."""
        return {name: [dict(request) for request in getattr(self, name)] for name in self.__slots__}

    @classmethod
    def of(cls, data: Mapping[str, Any]) -> Scenario:
        """Create a scenario from the JSON data that `as_data` returned."""
        return cls(*(tuple(data.get(name, ())) for name in cls.__slots__))


def program_key(program: Scenario) -> str:
    """Return a string that identifies a scenario."""
    return json.dumps(program.as_data(), sort_keys=True)


@dataclass(frozen=True, slots=True)
class HttpResult:
    """The response to one request, or the content of one piece of state."""

    operation: str
    """The operation of the request, or a name that begins with one of `STATE_PREFIXES`."""
    status: int
    """The HTTP status; 0 if there was no response, and 200 for state."""
    body: Any = None
    """JSON data or text. For a table, the list of its rows."""
    sent: int = 0
    """When the request was sent, on any counter that grows during the run."""
    answered: int = 0
    """When the response arrived, on the same counter; 0 for never."""
    asked: str = ""
    """The request as it was sent, for reports."""

    @property
    def is_state(self) -> bool:
        """Whether this is a piece of state rather than a response."""
        return self.operation.startswith(STATE_PREFIXES)

    @property
    def is_job(self) -> bool:
        """Whether this stands for a background job, which has no response."""
        return self.operation.startswith(JOB)

    @property
    def succeeded(self) -> bool:
        """Whether the status is below 400."""
        return 0 < self.status < 400

    @property
    def is_error(self) -> bool:
        """Whether the request ended with a server error or without a response."""
        return not 0 < self.status < 500


class Statement(NamedTuple):
    """A database statement that a concurrent request executed."""

    request: int
    """The position of the request in `Scenario.at_once`."""
    sql: str
    frames: tuple[str, ...] = ()
    """The application's lines that executed it, the innermost first, as in `shop/orders.py:31 buy`."""
    changed: bool = True
    """False if the statement is known to have changed no row."""
    described: TableAccess | None = None
    """Its tables, if the backend knows more of them than `sql` says, or if that is a Redis command."""
    in_file: bool = False
    """It is on the SQLite file of a process, where the state names each table after its file."""

    @property
    def access(self) -> TableAccess:
        """The tables that it reads and writes."""
        return self.described or parse_sql(self.sql)


class Raised(NamedTuple):
    """An exception that ended a request."""

    text: str
    """Its type and message."""
    frames: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ServiceRun:
    """The outcome of one run of a scenario, sequential or concurrent."""

    first: tuple[HttpResult, ...]
    """The responses to the setup requests."""
    at_once: tuple[HttpResult | None, ...]
    """The responses to the concurrent requests, by position. None marks a request that was not sent."""
    then: tuple[HttpResult, ...]
    """The responses to the final reads, followed by the state. Missing state counts as empty."""
    statements: tuple[Statement, ...] = ()
    """The statements of the concurrent requests in the order of execution, if the backend sees them."""
    references: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The declared foreign keys: for each table, the table that each column refers to."""
    clock: tuple[float, float] | None = None
    """The application's time at the start and at the end of the run, in seconds, if it is known."""
    errors: Mapping[int, Raised] = field(default_factory=dict)
    """The exceptions of the concurrent requests by their position, if the backend sees them."""
    read_tables: frozenset[str] | None = None
    """The tables that the concurrent requests queried, if the backend sees that but not `statements`."""
    is_inferred: bool = False
    """`statements` may be incomplete or given to the wrong request, so they only name a cause."""

    def as_data(self) -> list[Any]:
        """Return the responses, the state, the clock and the queried tables as JSON data."""
        parts = [[*map(_fields, part)] for part in (self.first, self.at_once, self.then)]
        if self.clock is None:
            return parts
        queried = [] if self.read_tables is None else [sorted(self.read_tables)]
        return [*parts, [*self.clock], *queried]

    @classmethod
    def of(cls, data: Sequence[Any]) -> ServiceRun:
        """Create a run from the JSON data that `as_data` returned."""
        first, at_once, then = ([row and HttpResult(*row) for row in part] for part in data[:3])
        clock = (data[3][0], data[3][1]) if len(data) > 3 else None
        queried = frozenset(data[4]) if len(data) > 4 else None
        return cls(tuple(first), tuple(at_once), tuple(then), clock=clock, read_tables=queried)


def _fields(result: HttpResult | None) -> list[object] | None:
    """Return the fields of a result as a list, for JSON."""
    return None if result is None else [getattr(result, name) for name in result.__slots__]


Order = tuple[int, ...]
"""Positions in `Scenario.at_once`, in the order in which they are sent. Some may be left out."""

SerialRun = Callable[[Scenario, Order, int], ServiceRun]
"""What a backend offers: run a scenario sequentially from the initial state, in an order and a variant."""
