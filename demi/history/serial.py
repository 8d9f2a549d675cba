"""Scenarios of requests and their outcomes: the data that the serial check compares."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

ServiceRequest = Mapping[str, Any]
"""`operation` (`POST /items/{id}/buy`), `method`, `path`, and where it has them `body`, `form`, `auth`."""

PLAIN, BACK_TO_BACK = 0, -1
"""How a serial run is made; numbers from 1 on: as the plain one, with another seed and some days later.

Hurried: each request is sent as soon as the one before is answered, and not when the service is at rest."""
CLOCK_SHIFT_SECONDS = 3.3 * 86_400
"""How much later the clock is in each numbered variant of a sequential run."""
OTHERS = (1, 2)  # equal runs but for seed and date, from which is learnt what is generated


@dataclass(frozen=True, slots=True)
class Scenario:
    """What clients ask.  first: one after the other.  at_once: each by a client of its own.  then: reads."""

    first: tuple[ServiceRequest, ...]
    at_once: tuple[ServiceRequest, ...]
    then: tuple[ServiceRequest, ...] = ()

    def as_data(self) -> dict[str, Any]:
        """For JSON."""
        return {name: [dict(one) for one in getattr(self, name)] for name in self.__slots__}

    @classmethod
    def of(cls, data: Mapping[str, Any]) -> Scenario:
        """The inverse of `as_data`."""
        return cls(*(tuple(data.get(name, ())) for name in cls.__slots__))


@dataclass(frozen=True, slots=True)
class HttpResult:
    """What one request was answered, or what a table has (status 200, the rows as body).

    operation: of the request, or `table NAME`.  body: JSON, or a text.  sent, answered: moments of any
    counter that grows; answered 0, with status 0: never.  asked: the request as it was sent, for people.
    """

    operation: str
    status: int
    body: Any = None
    sent: int = 0
    answered: int = 0
    asked: str = ""


@dataclass(frozen=True, slots=True)
class ServiceRun:
    """The answers to a `RequestProgram`.

    at_once: by position in the program, None for a request that was left out.  then: to the reads, and then
    what the tables have; of a run that has none of either, only the answers are judged.
    """

    first: tuple[HttpResult, ...]
    at_once: tuple[HttpResult | None, ...]
    then: tuple[HttpResult, ...]

    def as_data(self) -> list[Any]:
        """For JSON."""
        return [[_fields(one) for one in getattr(self, name)] for name in self.__slots__]

    @classmethod
    def of(cls, data: Sequence[Any]) -> ServiceRun:
        """The inverse of `as_data`."""
        first, at_once, then = ([one and HttpResult(*one) for one in part] for part in data)
        return cls(tuple(first), tuple(at_once), tuple(then))


def _fields(answer: HttpResult | None) -> list[Any] | None:
    return None if answer is None else [getattr(answer, name) for name in answer.__slots__]


SerialRun = Callable[[Scenario, tuple[int, ...], int], ServiceRun]
"""run(program, order, how): the first requests, those at once at these positions one after the other, and the
reads, of a service that begins anew.  how: see `PLAIN`."""


TABLE = "table "
"""How the operation of what a table has begins."""


def program_key(program: Scenario) -> str:
    """What tells one from all others."""
    return json.dumps(program.as_data(), sort_keys=True)
