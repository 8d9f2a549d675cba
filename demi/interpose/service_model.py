"""Define service models, which stand in for a service, and check them against the real one.

Callers of a service see only its responses. A service can therefore be replaced by a function from a
state and a request to the possible outcomes, and a search chooses among those outcomes instead of
exploring the service's internal messages:

    payments = demi.ServiceModel(Paid())

    @payments.answers("POST /charge")
    def charge(paid, request):
        yield 200, {"paid": request["order"]}, Paid((*paid.charged, request["order"]))
        yield 402, None, paid

`ModelCovers` checks that each response of the real service is one that the model allows, in some order
of the concurrent requests. This is trace inclusion (Lynch and Vaandrager, Information and Computation,
1995) on the observed runs, using the subset construction with configurations as in just-in-time
linearizability (Lowe, 2017). It says nothing about requests that were never sent.

`asyncio/modeled.py` runs a model in place of a service, and `demi/scheduler/confirm.py` checks whether
a violation found with a model also occurs without it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec

from demi.core.calls import ARRIVED, RESPONSE, SENT, Call, Calls, CallTree
from demi.core.errors import DemiError, TargetError, line_of, nearest, user_line
from demi.core.invariant import Detail, Memory, View
from demi.interpose.payload import to_json

CONFIGURATIONS_MAX = 2_000  # in which a model may be at once; beyond, nothing more is claimed
Handler = Callable[[Any, Call], Any]


@dataclass(frozen=True, slots=True)
class Some:
    """A wildcard in a modelled response body; the model itself responds with `example`."""

    example: Any


def some(example: Any) -> Any:
    """Mark a value in an outcome's body as a wildcard; the model itself responds with `example`."""
    return Some(example)


def _plain(body: object, any_value: object = None) -> Any:
    """Replace each wildcard in a body with `any_value`, or with its example if that is None."""
    if isinstance(body, Some):
        return body.example if any_value is None else any_value
    if isinstance(body, dict):
        return {name: _plain(value, any_value) for name, value in body.items()}
    if isinstance(body, list | tuple):
        return [_plain(value, any_value) for value in body]
    return body


class ModelOutcome(NamedTuple):
    """One possible response of a service model.

    Attributes:
        status: The HTTP status.
        body: JSON in which `some(example)` matches any value; None matches any body.
        state: The service's state afterwards.
    """

    status: int
    body: Any
    state: Any

    @property
    def example(self) -> Any:
        """The body that the model responds with, with examples in place of wildcards."""
        return _plain(self.body)


class ServiceModel:
    """A model of the responses that a service may give.

    `start` is its initial state, which must be immutable. Invariants see the model's state in place of
    the service's, so its fields should have the same names.
    """

    def __init__(self, start: Any = None) -> None:
        try:
            hash(start)
        except TypeError:
            raise TargetError(
                f"the state of a model must be immutable, but it is {start!r}"[:200],
                where=user_line(),
                remedy="use a tuple, a NamedTuple or a frozenset, and give the next state in each outcome",
            ) from None
        self.start = start
        self._handlers: list[tuple[str, Handler]] = []

    def answers[F: Handler](self, which: str) -> Callable[[F], F]:
        """Return a decorator that registers a handler for requests such as `POST /charge` or `GET
        /items/*`.

        The handler takes (state, request) and yields `(status, body, next state)` for each possible
        outcome. A body of None matches any body, and the model then responds without one. Raises
        TargetError if `which` is not a valid request pattern.
        """
        Calls(())(which)  # refused now

        def declare(handler: F) -> F:
            """Register the function as the handler of the matching requests, and return it unchanged."""
            self._handlers.append((which, handler))
            return handler

        return declare

    def outcomes(self, state: Any, call: Call) -> list[ModelOutcome]:
        """Return the possible outcomes of a request; raise TargetError if the model fails or has none."""
        found = self.allowed(state, call)
        if found is None:
            raise TargetError(
                f"the model of {call.server} has no handler for {call.label}",
                where=_place(self._handlers[0][1]) if self._handlers else "",
                remedy=f'add a function with the decorator @model.answers("{call.label}")',
            )
        return found

    def allowed(self, state: Any, call: Call) -> list[ModelOutcome] | None:
        """Return the possible outcomes of a request, or None if no handler matches it."""
        for which, handler in self._handlers:
            if Calls.named(call, which):
                found = self._call_handler(handler, state, call)
                if found:
                    return found
                raise TargetError(
                    f"the model yields no possible response to {call.label}",
                    where=_place(handler),
                    remedy="yield at least one (status, body, next state)",
                )
        return None

    def _call_handler(self, handler: Handler, state: object, call: Call) -> list[ModelOutcome]:
        """Call a handler and return its distinct outcomes; raise TargetError if it fails."""
        try:
            made = handler(state, call)
            every = [made] if isinstance(made, tuple) else [*made]
            found = [ModelOutcome(*fields) for fields in every]
            hash(tuple(outcome.state for outcome in found))
        except DemiError:
            raise
        except Exception as error:
            raise TargetError(
                f"the model of {call.server} failed at {call.label}: {type(error).__name__}: {error}",
                where=_place(handler),
                remedy="the handler must yield (status, body, next state), and states must be immutable",
            ) from error
        return (
            list({repr(outcome): outcome for outcome in found}.values())
            if len(found) > 1
            else found
        )


def _place(handler: Handler) -> str:
    """Return the file and line where a handler is defined, or ""."""
    code = getattr(handler, "__code__", None)
    return line_of(code.co_filename, code.co_firstlineno) if code is not None else ""


Open = tuple[str, ...]
"""The ids of the calls that have reached the service and have no response yet."""
Done = frozenset[tuple[str, int, str]]
"""The (id, status, body) of each open call whose outcome a configuration has already decided."""
Configuration = tuple[Any, Done]


@dataclass(frozen=True, slots=True)
class ModelCovers:
    """An invariant: every response of a service is one that its model allows.

    Its memory holds how much of the call log was checked, the configurations that the model may be in,
    and the open calls. Checking stops if there are too many configurations.
    """

    service: str
    model: ServiceModel
    name: str = "ModelTooSmall"
    local: bool = True  # it looks at one node only

    @property
    def doc(self) -> str:
        """The one-line description of this invariant."""
        return f"the model of {self.service} allows all that {self.service} does"

    def premise(self, view: View) -> bool:
        """Return whether the service was called at all."""
        return len(view.calls(self.service)) > 0

    def start(self) -> Memory:
        """Return the initial memory: no calls seen, the model in its initial state, and no open calls."""
        return 0, frozenset({(self.model.start, frozenset())}), ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Follow the service's new calls in the model, and report a response that it does not allow."""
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
                    return memory, self._describe_unmodelled_response(
                        configurations, opened, call, calls
                    )
                configurations = left
                opened = _without(opened, call.id)
        if len(configurations) > CONFIGURATIONS_MAX:
            return (calls.moment, None, ()), None
        return (calls.moment, configurations, opened), None

    def _after(
        self,
        configurations: Iterable[Configuration],
        opened: Open,
        call: Call,
        calls: CallTree,
        answer: object,
    ) -> frozenset[Configuration]:
        """Return the configurations that are consistent with the response `answer` to `call`."""
        status, body = calls.answer_of(answer)
        left = set()
        for state, done in self._reachable(configurations, opened, calls):
            for decided in done:
                if (
                    decided[0] == call.id
                    and decided[1] == status
                    and _fits(decided[2], _text(body))
                ):
                    left.add((state, done - {decided}))
        return frozenset(left)

    def _reachable(
        self, configurations: Iterable[Configuration], opened: Open, calls: CallTree
    ) -> set[Configuration]:
        """Return all configurations reachable by deciding open calls in any order."""
        seen = set(configurations)
        waiting = list(seen)
        while waiting and len(seen) <= CONFIGURATIONS_MAX:
            state, done = waiting.pop()
            for call_id in set(opened) - {decided[0] for decided in done}:
                call = calls.find(call_id)
                assert call is not None  # it has arrived
                for outcome in self.model.allowed(state, call) or ():
                    decided = (call_id, outcome.status, _text(outcome.body))
                    following = outcome.state, done | {decided}
                    if following not in seen:
                        seen.add(following)
                        waiting.append(following)
        return seen

    def _describe_unmodelled_response(
        self, configurations: Iterable[Configuration], opened: Open, call: Call, calls: CallTree
    ) -> Detail:
        """Describe a response that the model does not allow, and what it allows instead."""
        allowed = sorted(
            {
                f"{decided[1]} {_format_body(decided[2])}".strip()
                for _, done in self._reachable(configurations, opened, calls)
                for decided in done
                if decided[0] == call.id
            }
        )
        status, body = calls.answer_of(call.reply)
        said = f"{status} {_format_body(_text(body))}".strip()
        instead = f"allows {' or '.join(allowed)}" if allowed else "has no answer"
        text = f"{self.service} answered {call.label} with {said}; its model {instead}: {call.way}"
        return Detail((self.service,), text)


def _without(opened: Open, call: str) -> Open:
    """Remove one occurrence of a call id from `opened`; a duplicated request appears twice."""
    index = opened.index(call)
    return (*opened[:index], *opened[index + 1 :])


ANY = "any value"


def _text(body: object) -> str:
    """Encode a body as JSON for comparison; None becomes "", which in a model matches any body."""
    return "" if body is None else msgspec.json.encode(to_json(_plain(body, {ANY: ANY}))).decode()


def _format_body(body: str) -> str:
    """Format an encoded body for a report, with wildcards shown as `any value`."""
    return repr(json.loads(body)).replace(repr({ANY: ANY}), ANY) if body else ""


@lru_cache(maxsize=10_000)
def _fits(allowed: str, real: str) -> bool:
    """Return whether a model's encoded body matches the encoded body of a real response."""
    if allowed in ("", real):
        return True
    return ANY in allowed and _matches_with_wildcards(
        json.loads(allowed), json.loads(real or "null")
    )


def _matches_with_wildcards(allowed: object, real: object) -> bool:
    """Return whether two JSON values are equal, treating wildcards in `allowed` as matching anything."""
    if allowed == {ANY: ANY}:
        return True
    if isinstance(allowed, dict) and isinstance(real, dict):
        return allowed.keys() == real.keys() and all(
            _matches_with_wildcards(allowed[k], real[k]) for k in real
        )
    if isinstance(allowed, list) and isinstance(real, list):
        return len(allowed) == len(real) and all(
            map(_matches_with_wildcards, allowed, real, strict=False)
        )
    return bool(allowed == real)


MODELED = "modeled"
"""The setting that lists the services to replace with their models, comma-separated, or `all`."""


def select_models(models: Mapping[str, ServiceModel], named: str) -> Mapping[str, ServiceModel]:
    """Return the models that the `modeled` setting names; raise TargetError for an unknown one."""
    if named == "all":
        return models
    names = [name.strip() for name in named.split(",") if name.strip()]
    for name in names:
        if name not in models:
            raise TargetError(
                f"there is no model of {name!r}", remedy=nearest(name, [*models, "all"])
            )
    return {name: models[name] for name in names}


def without_models(config: Mapping[str, object]) -> Mapping[str, Any] | None:
    """Return the configuration with real services instead of models, or None if it has no models."""
    return {**config, MODELED: ""} if config.get(MODELED) else None
