"""Describe a run that no sequential order explains."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from demi.core.invariant import as_columns
from demi.history.anomaly import CONCURRENT, SETUP
from demi.history.serial import (
    TABLE,
    HttpResult,
    Scenario,
    ServiceRun,
)


class OrderMismatch(NamedTuple):
    """Why an order does not explain a run.

    seen, serial: the first answers that differ, None where there is none.  in_state: they are no answers to
    requests at once, but what is found then.  depth: how many answers did not.
    """

    order: tuple[int, ...]
    seen: HttpResult | None
    serial: HttpResult | None
    in_state: bool
    depth: int


STATE, ERROR, ANSWERS = "wrong state", "error", "answers"


@dataclass(frozen=True, slots=True)
class SerialViolation:
    """No order gives what was seen.  why: the first difference of each order, the nearest miss first."""

    program: Scenario
    seen: ServiceRun
    why: tuple[OrderMismatch, ...]
    kind: str

    @property
    def key(self) -> str:
        """What tells it from other defects of the service: its kind and the operations at once."""
        return (
            f"{self.kind}: {' + '.join(sorted({one['operation'] for one in self.program.at_once}))}"
        )

    @property
    def text(self) -> str:
        """One line."""
        told = [one for one in self.seen.at_once if one is not None]
        if self.kind == ERROR:
            worst = max(told, key=_badness)
            said = f"is answered {worst.status} only" if worst.status else "gets no answer"
            return f"{worst.operation} {said} beside another request"
        if self.kind == STATE:
            return "what is there afterwards comes from no order of the requests"
        return "no order of the requests gives these answers"

    def lines(self, width: int = 0) -> list[str]:
        """The rows as lines; see `as_columns`."""
        return as_columns(self.rows, width)

    @property
    def rows(self) -> list[tuple[str, str, str]]:
        """What came first, at once and then, and what orders give instead."""
        rows = [("first", *_told(one)) for one in self.seen.first]
        rows += [("at once", *_told(one)) for one in self.seen.at_once if one is not None]
        shown = next((one for one in self.why if one.in_state == (self.kind == STATE)), self.why[0])
        if shown.in_state and shown.seen is not None:
            asked, _ = _told(shown.seen)
            rows.append(("then", asked, _said(shown.seen, shown.serial)))
        asked_at_once = self.program.at_once
        two = len(asked_at_once) == len({one["operation"] for one in asked_at_once}) == 2
        orders: dict[tuple[str, str], str] = {}  # what is found instead -> after which order
        for one in self.why:
            if one.serial is not None and one.depth == self.why[0].depth:
                told = _told(one.serial)[0], _said(one.serial, one.seen)
                names = (asked_at_once[at]["operation"] for at in one.order)
                orders.setdefault(told, ", then ".join(names))
        for (asked, answer), order in list(orders.items())[: ORDERS_SHOWN if two else 1]:
            rows.append(("but", asked, answer))
            if two and len(orders) > 1:
                rows.append(("", f"after {order}", ""))
        return [(word, asked[:TEXT_MAX], told[:TEXT_MAX]) for word, asked, told in rows]


TEXT_MAX = 500  # characters of a request or an answer that a trace tells of
ORDERS_SHOWN = 2  # two requests have no more


def _badness(answer: HttpResult) -> int:
    return answer.status or 1000


def is_error(answer: HttpResult | None) -> bool:
    return answer is not None and not 0 < answer.status < 500


def _told(answer: HttpResult) -> tuple[str, str]:
    """The request and its answer, for people."""
    return answer.asked or answer.operation, _said(answer, None)


def _said(answer: HttpResult, other: HttpResult | None) -> str:
    """An answer, without the parts that another one has as well."""
    body = answer.body
    if other is not None and other.status == answer.status:
        body = _unlike(body, other.body)
    said = (
        ""
        if body is None
        else " ".join((body if isinstance(body, str) else json.dumps(body)).split())
    )
    if answer.operation.startswith(TABLE):
        return said
    return f"{answer.status} {said}".rstrip() if answer.status else "no answer"


def _unlike(one: Any, other: Any) -> Any:
    """The rows and fields that differ; all of it where none does."""
    if isinstance(one, dict) and isinstance(other, dict):
        differ = {
            name: _unlike(value, other.get(name))
            for name, value in one.items()
            if value != other.get(name)
        }
        return differ or one
    if isinstance(one, list) and isinstance(other, list):
        new = [value for value in one if value not in other]
        old = [value for value in other if value not in one]
        if len(new) == len(old) == 1:
            return _unlike(new[0], old[0])
        return new or one
    return one


def refused_since(rows: Sequence[tuple[str, str, str]], run: ServiceRun) -> str:
    """What the service does not take any more, so that its run says nothing of an earlier one; else "".

    rows: of the earlier run, as `Unexplained.rows`.
    """
    for part, label, answers in (("first", SETUP, run.first), ("at once", CONCURRENT, run.at_once)):
        before = [told.partition(" ")[0] for word, _, told in rows if word in (part, label)]
        now = [one for one in answers if one is not None]
        taken = [one for one in before if one.isdecimal() and int(one) < REFUSED]
        if not taken or not now:
            continue
        refused = [one for one in now if one.status >= REFUSED]
        if len(refused) > len(now) - (len(taken) if part == "first" else 1):
            one = refused[0]
            asked = one.asked or one.operation
            return f"{asked[:200]} is answered {one.status} now, and was answered {taken[0]}"
    return ""


REFUSED = 400  # the least status that says so
