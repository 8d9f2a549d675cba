"""A model of a service: what it may answer to a request, and what it is then, in a few lines of Python.

Who calls a service sees its answers and nothing else, so a service can be replaced by a
function from a state and a request to the outcomes that are possible; a search then needs no messages inside
it, and chooses among the outcomes.

    payments = demi.ServiceModel(Paid())

    @payments.answers("POST /charge")
    def charge(paid, request):
        yield 200, {"paid": request["order"]}, Paid((*paid.charged, request["order"]))
        yield 402, None, paid

*Does the model cover the service?*  `ModelCovers` watches the real service: each of its answers must be one
that the model allows, in some order of the requests that were open at the same time.  That is the trace
inclusion of Lynch and Vaandrager (Information and Computation, 1995) for what was seen, by the subset
construction: the states in which the model may be, one answer after another.  Configurations are as in
just-in-time linearizability (Lowe, 2017).  It says nothing about requests that nobody sent.

Not here: a model in the place of a service (`asyncio/modeled.py`), what was found with one and holds without
(`demi/scheduler/confirm.py`).
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar

import msgspec

from demi.core.calls import ARRIVED, RESPONSE, SENT, Call, Calls, CallTree
from demi.core.errors import DemiError, TargetError, line_of, nearest, user_line
from demi.core.invariant import Detail, Memory, View
from demi.interpose.payload import to_json

CONFIGURATIONS_MAX = 2_000  # in which a model may be at once; beyond, nothing more is claimed
Handler = Callable[[Any, Call], Any]
F = TypeVar("F", bound=Handler)


@dataclass(frozen=True, slots=True)
class Some:
    """Any value in a body; the model itself answers with this one."""

    example: Any


def some(example: Any) -> Any:
    """In the body of an outcome: any value is allowed there, and the model answers with `example`."""
    return Some(example)


def _plain(body: Any, any_value: Any = None) -> Any:
    """A body with `any_value`, or else the example, in the place of what may be anything."""
    if isinstance(body, Some):
        return body.example if any_value is None else any_value
    if isinstance(body, dict):
        return {name: _plain(value, any_value) for name, value in body.items()}
    if isinstance(body, list | tuple):
        return [_plain(value, any_value) for value in body]
    return body


class ModelOutcome(NamedTuple):
    """One possible answer.  body: JSON, in which `some(example)` is any value; None for any.

    state: what the service is afterwards.
    """

    status: int
    body: Any
    state: Any

    @property
    def example(self) -> Any:
        """The body that the model answers with."""
        return _plain(self.body)


class ServiceModel:
    """What a service may answer.  start: its state at the beginning, an immutable value.

    Invariants see the state in the place of what the service shows, so its fields are best called the same.
    """

    def __init__(self, start: Any = None) -> None:
        try:
            hash(start)
        except TypeError:
            raise TargetError(
                f"the state of a model is an immutable value, not {start!r}"[:200],
                where=user_line(),
                remedy="use a tuple, a NamedTuple or a frozenset; an outcome gives the next one",
            ) from None
        self.start = start
        self._handlers: list[tuple[str, Handler]] = []

    def answers(self, which: str) -> Callable[[F], F]:
        """The decorated function of (state, request) yields `(status, body, next state)` for each outcome.

        which: requests, as in `POST /charge` or `GET /items/*`.  A body of None stands for any; the model
        itself then answers without one.  Raises TargetError for a text that names no requests.
        """
        Calls(())(which)  # refused now

        def declare(handler: F) -> F:
            self._handlers.append((which, handler))
            return handler

        return declare

    def outcomes(self, state: Any, call: Call) -> list[ModelOutcome]:
        """What may happen to a request.  Raises TargetError for a model that raises, or has no answer."""
        found = self.allowed(state, call)
        if found is None:
            raise TargetError(
                f"the model of {call.server} has no answer to {call.label}",
                where=_place(self._handlers[0][1]) if self._handlers else "",
                remedy=f'add a function with @....answers("{call.label}")',
            )
        return found

    def allowed(self, state: Any, call: Call) -> list[ModelOutcome] | None:
        """`outcomes`; None where no function answers such requests."""
        for which, handler in self._handlers:
            if Calls.named(call, which):
                found = self._checked(handler, state, call)
                if found:
                    return found
                raise TargetError(
                    f"the model has no outcome for {call.label}", where=_place(handler),
                    remedy="yield at least one (status, body, next state)",
                )  # fmt: skip
        return None

    def _checked(self, handler: Handler, state: Any, call: Call) -> list[ModelOutcome]:
        try:
            made = handler(state, call)
            every = [made] if isinstance(made, tuple) else [*made]
            found = [ModelOutcome(*one) for one in every]
            hash(tuple(one.state for one in found))
        except DemiError:
            raise
        except Exception as error:
            raise TargetError(
                f"the model of {call.server} failed at {call.label}: {type(error).__name__}: {error}",
                where=_place(handler),
                remedy="it yields (status, body, next state), and states are immutable values",
            ) from error
        return list({repr(one): one for one in found}.values()) if len(found) > 1 else found


def _place(handler: Handler) -> str:
    code = getattr(handler, "__code__", None)
    return line_of(code.co_filename, code.co_firstlineno) if code is not None else ""


Open = tuple[str, ...]
"""Ids of calls that have arrived at the service and have no answer."""
Done = frozenset[tuple[str, int, str]]
"""Of open calls what a configuration has decided: id, status and body."""
Configuration = tuple[Any, Done]


@dataclass(frozen=True, slots=True)
class ModelCovers:
    """Every answer of a service is one that its model allows.

    The memory: how much of the calls was seen, the configurations in which the model may be, and the open
    calls; None for configurations that became too many.
    """

    service: str
    model: ServiceModel
    name: str = "ModelTooSmall"
    local: bool = True  # it looks at one node only

    @property
    def doc(self) -> str:
        return f"the model of {self.service} allows all that {self.service} does"

    def premise(self, view: View) -> bool:
        """Was the service called?"""
        return len(view.calls(self.service)) > 0

    def start(self) -> Memory:
        return 0, frozenset({(self.model.start, frozenset())}), ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        node = view.names.index(self.service)
        moment, configurations, opened = memory
        if configurations is None or node not in view.touched:  # it has said nothing
            return memory, None
        if view.state(node) is None:  # it begins anew, or on what it saved
            configurations |= {(self.model.start, frozenset())}
        calls = view.calls
        for what, _, _, message in calls.notes[moment : calls.moment]:
            if isinstance(message, str) or len(configurations) > CONFIGURATIONS_MAX:
                continue
            answer = message.kind == RESPONSE
            call = calls.find(message.call) if what == (SENT if answer else ARRIVED) else None
            if call is None or call.server != self.service:
                continue
            if not answer:
                opened = (*opened, call.id)
            elif call.id in opened:
                left = self._after(configurations, opened, call, calls, message)
                if not left:
                    return memory, self._too_small(configurations, opened, call, calls)
                configurations = left
                opened = _without(opened, call.id)
        if len(configurations) > CONFIGURATIONS_MAX:
            return (calls.moment, None, ()), None
        return (calls.moment, configurations, opened), None

    def _after(
        self, configurations: Iterable[Configuration], opened: Open, call: Call, calls: CallTree,
        answer: Any,
    ) -> frozenset[Configuration]:  # fmt: skip
        """The configurations that explain an answer: its call was decided so, before or now."""
        status, body = calls.answer_of(answer)
        left = set()
        for state, done in self._reachable(configurations, opened, calls):
            for one in done:
                if one[0] == call.id and one[1] == status and _fits(one[2], _text(body)):
                    left.add((state, done - {one}))
        return frozenset(left)

    def _reachable(
        self, configurations: Iterable[Configuration], opened: Open, calls: CallTree
    ) -> set[Configuration]:
        """Open calls may be decided in any order."""
        seen = set(configurations)
        waiting = list(seen)
        while waiting and len(seen) <= CONFIGURATIONS_MAX:
            state, done = waiting.pop()
            for one in set(opened) - {decided[0] for decided in done}:
                call = calls.find(one)
                assert call is not None  # it has arrived
                for outcome in self.model.allowed(state, call) or ():
                    decided = (one, outcome.status, _text(outcome.body))
                    following = outcome.state, done | {decided}
                    if following not in seen:
                        seen.add(following)
                        waiting.append(following)
        return seen

    def _too_small(
        self, configurations: Iterable[Configuration], opened: Open, call: Call, calls: CallTree
    ) -> Detail:
        """What the service did, and what the model allows instead."""
        allowed = sorted({
            f"{one[1]} {_shown(one[2])}".strip()
            for _, done in self._reachable(configurations, opened, calls)
            for one in done
            if one[0] == call.id
        })  # fmt: skip
        status, body = calls.answer_of(call.reply)
        said = f"{status} {_shown(_text(body))}".strip()
        instead = f"allows {' or '.join(allowed)}" if allowed else "has no answer"
        text = f"{self.service} answered {call.label} with {said}; its model {instead}: {call.way}"
        return Detail((self.service,), text)


def _without(opened: Open, call: str) -> Open:
    """Less one of them: a request may have come twice."""
    at = opened.index(call)
    return (*opened[:at], *opened[at + 1 :])


ANY = "any value"


def _text(body: Any) -> str:
    """A body as JSON, to be compared; "" for none, which in a model allows any."""
    return "" if body is None else msgspec.json.encode(to_json(_plain(body, {ANY: ANY}))).decode()


def _shown(body: str) -> str:
    return repr(json.loads(body)).replace(repr({ANY: ANY}), ANY) if body else ""


@lru_cache(maxsize=10_000)
def _fits(allowed: str, real: str) -> bool:
    """Does a model's body allow this one?"""
    if allowed in ("", real):
        return True
    return ANY in allowed and _alike(json.loads(allowed), json.loads(real or "null"))


def _alike(allowed: Any, real: Any) -> bool:
    if allowed == {ANY: ANY}:
        return True
    if isinstance(allowed, dict) and isinstance(real, dict):
        return allowed.keys() == real.keys() and all(_alike(allowed[k], real[k]) for k in real)
    if isinstance(allowed, list) and isinstance(real, list):
        return len(allowed) == len(real) and all(map(_alike, allowed, real))
    return bool(allowed == real)


MODELED = "modeled"
"""The setting that names the services that are replaced by their models, with commas, or `all`."""


def chosen(models: Mapping[str, ServiceModel], named: str) -> Mapping[str, ServiceModel]:
    """The models that the setting asks for.  Raises TargetError for a service without one."""
    if named == "all":
        return models
    names = [name.strip() for name in named.split(",") if name.strip()]
    for name in names:
        if name not in models:
            raise TargetError(
                f"there is no model of {name!r}", remedy=nearest(name, [*models, "all"])
            )
    return {name: models[name] for name in names}


def without_models(config: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """The configuration with the real services; None where they are real already.  See `Target.real`."""
    return {**config, MODELED: ""} if config.get(MODELED) else None
