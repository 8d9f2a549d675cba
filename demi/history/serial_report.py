"""Describe a run that no sequential order explains."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import NamedTuple

from demi.core.invariant import as_columns
from demi.history.serial import (
    TABLE,
    HttpResult,
    Scenario,
    ServiceRun,
)


class OrderMismatch(NamedTuple):
    """The first difference between a run and one sequential order.

    Attributes:
        seen, serial: The two results that differ; None for a missing one.
        in_state: Whether they belong to the final state rather than to a concurrent request.
        depth: How many results matched before.
    """

    order: tuple[int, ...]
    seen: HttpResult | None
    serial: HttpResult | None
    in_state: bool
    depth: int


STATE = "wrong state"
ERROR = "error"
ANSWERS = "answers"


@dataclass(frozen=True, slots=True)
class SerialViolation:
    """A run that no sequential order explains. `why` has each order's mismatch, the nearest miss first."""

    program: Scenario
    seen: ServiceRun
    why: tuple[OrderMismatch, ...]
    kind: str

    @property
    def key(self) -> str:
        """The part of the fingerprint that identifies this bug: its kind and the concurrent operations."""
        operations = {request["operation"] for request in self.program.at_once}
        return f"{self.kind}: {' + '.join(sorted(operations))}"

    @property
    def text(self) -> str:
        """A one-line description of the violation."""
        told = [result for result in self.seen.at_once if result is not None]
        if self.kind == ERROR:
            worst = max(told, key=_severity)
            said = f"is answered {worst.status} only" if worst.status else "gets no answer"
            return f"{worst.operation} {said} beside another request"
        if self.kind == STATE:
            return "what is there afterwards comes from no order of the requests"
        return "no order of the requests gives these answers"

    def lines(self, width: int = 0) -> list[str]:
        """Format the report rows as aligned lines; see `as_columns`."""
        return as_columns(self.rows, width)

    @property
    def rows(self) -> list[tuple[str, str, str]]:
        """The report: the setup, concurrent and final responses, and what sequential orders give instead."""
        rows = [("first", *_format_exchange(result)) for result in self.seen.first]
        rows += [
            ("at once", *_format_exchange(result))
            for result in self.seen.at_once
            if result is not None
        ]
        shown = next(
            (
                other_order
                for other_order in self.why
                if other_order.in_state == (self.kind == STATE)
            ),
            self.why[0],
        )
        if shown.in_state and shown.seen is not None:
            asked, _ = _format_exchange(shown.seen)
            rows.append(("then", asked, _format_response(shown.seen, shown.serial)))
        asked_at_once = self.program.at_once
        two = len(asked_at_once) == len({request["operation"] for request in asked_at_once}) == 2
        orders: dict[tuple[str, str], str] = {}  # what is found instead -> after which order
        for mismatch in self.why:
            if mismatch.serial is not None and mismatch.depth == self.why[0].depth:
                told = (
                    _format_exchange(mismatch.serial)[0],
                    _format_response(mismatch.serial, mismatch.seen),
                )
                names = (asked_at_once[index]["operation"] for index in mismatch.order)
                orders.setdefault(told, ", then ".join(names))
        for (asked, answer), order in list(orders.items())[: ORDERS_SHOWN if two else 1]:
            rows.append(("but", asked, answer))
            if two and len(orders) > 1:
                rows.append(("", f"after {order}", ""))
        return [(word, asked[:TEXT_MAX], told[:TEXT_MAX]) for word, asked, told in rows]


TEXT_MAX = 500  # characters of a request or an answer that a trace tells of
ORDERS_SHOWN = 2  # two requests have no more


def _severity(answer: HttpResult) -> int:
    """Rank a response by its status code, with a missing response as the worst."""
    return answer.status or 1000


def is_error(answer: HttpResult | None) -> bool:
    """Return whether a request ended in a server error or got no response."""
    return answer is not None and not 0 < answer.status < 500


def _format_exchange(answer: HttpResult) -> tuple[str, str]:
    """Format a request and its response for the report."""
    return answer.asked or answer.operation, _format_response(answer, None)


def _format_response(answer: HttpResult, other: HttpResult | None) -> str:
    """Format a response in one line, without the parts that it shares with `other`."""
    body = answer.body
    if other is not None and other.status == answer.status:
        body = _differing_parts(body, other.body)
    said = (
        ""
        if body is None
        else " ".join((body if isinstance(body, str) else json.dumps(body)).split())
    )
    if answer.operation.startswith(TABLE):
        return said
    return f"{answer.status} {said}".rstrip() if answer.status else "no answer"


def _differing_parts(part: object, other: object) -> object:
    """Return the rows and fields of `part` that differ from `other`, or all of it if none do."""
    if isinstance(part, dict) and isinstance(other, dict):
        differ = {
            name: _differing_parts(value, other.get(name))
            for name, value in part.items()
            if value != other.get(name)
        }
        return differ or part
    if isinstance(part, list) and isinstance(other, list):
        new = [value for value in part if value not in other]
        old = [value for value in other if value not in part]
        if len(new) == len(old) == 1:
            return _differing_parts(new[0], old[0])
        return new or part
    return part
