"""Generate a readable Python model of a service from recorded responses and its OpenAPI document.

The model allows exactly what was observed and is checked against the service from then on, so it should
be plain enough to correct by hand. A response field is copied from the request if they were equal in
all recordings, written as a constant if it never changed, and as `demi.some(...)` if it varied. State
is added only if a response depends on whether the same value was requested before.
"""

from __future__ import annotations

import keyword
import re
from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from demi.core.errors import UsageError
from demi.core.events import Kind, parse_id
from demi.importers.openapi import Api
from demi.importers.skeleton import literal, remark
from demi.trace.model import Entry, Trace

_REQUEST = re.compile(r"([A-Z]{3,12}) (/[^?]*)")
_ANSWER = re.compile(r"(\d{3}) (.*)")
_VARIES = re.compile(r"(?!v\d+$).*[\d%]")  # of a part of a path, but for versions
OK = range(200, 300)


@dataclass(slots=True)
class RecordedAnswer:
    """One observed request to a service and its response.

    Attributes:
        request: The fields of the request body.
        status: The response status; 0 until it is known.
        heard: Whether the caller received the response, so that its body is recorded.
        repeated: The fields whose value an earlier successful request to the same route had too.
    """

    route: str
    label: str
    request: Mapping[str, Any]
    status: int = 0
    heard: bool = False
    body: Any = None
    repeated: frozenset[str] = frozenset()


@dataclass(slots=True)
class ModelRoute:
    """What is known about one route of a service.

    Attributes:
        name: The route, such as `POST /pay/*`.
        documented: An example body for each documented status.
        seen: The observed responses, in order.
    """

    name: str
    documented: Mapping[int, object] = field(default_factory=dict)
    seen: list[RecordedAnswer] = field(default_factory=list)


def learn(service: str, traces: Sequence[Trace], apis: Sequence[Api], sources: str) -> str:
    """Return the source of a module with a model of `service`; raise UsageError if nothing is known of it."""
    routes = {name: ModelRoute(name, found) for api in apis for name, found in api.routes.items()}
    callees: set[str] = set()
    for trace in traces:
        callees |= _observe(routes, service, trace)
    if not routes:
        known = f"it has calls of {', '.join(sorted(callees))}" if callees else "it has no calls"
        raise UsageError(
            f"no response of {service!r} was recorded: {known}",
            where=sources,
            remedy="give --service the name of a node that receives calls",
        )
    found = sorted(routes.values(), key=lambda route: route.name.count("*"))  # `/me` before `/*`
    notes = [f"# left out: {' '.join(note.split())}" for api in apis for note in api.notes]
    return "\n".join([*_module(service, found, sources), *(["\n"] if notes else []), *notes, ""])


# ---- what was seen


def _observe(routes: dict[str, ModelRoute], service: str, trace: Trace) -> set[str]:
    """Add a service's responses in a trace to `routes`, and return all nodes that receive calls."""
    asked: dict[str, RecordedAnswer] = {}
    done: list[RecordedAnswer] = []
    waiting = defaultdict[str, deque[RecordedAnswer]](deque)  # by label, oldest first
    callees = set()
    by_faults = {sent for entry in trace if entry.is_external for sent in entry.out}
    for entry in trace:
        call = entry.msg.get("call") if isinstance(entry.msg, dict) else None
        if isinstance(call, str) and entry.name.kind is Kind.DELIVER:
            label = entry.name.label
            if match := _REQUEST.match(label):
                callees.add(entry.name.node)
                if entry.name.node == service and call not in asked:
                    route = _route(routes, match[1], match[2])
                    asked[call] = RecordedAnswer(route, label, _values(entry))
                    waiting[label].append(asked[call])
            elif (match := _ANSWER.match(label)) and call in asked and entry.id not in by_faults:
                answer = asked[call]
                status = int(match[1])
                if answer.status in (0, status):  # another one is not the service's
                    del asked[call]
                    _answered(done, answer, status)
                    answer.heard = entry.msg.keys() > {"call"}
                    answer.body = entry.msg.get("body")
        for name in map(parse_id, () if entry.is_external else entry.out):
            if name.peer == service and (match := _ANSWER.match(name.label)):
                _answer_oldest(done, waiting[match[2]], int(match[1]))
    _note_repetitions(done)
    for answer in done:
        routes.setdefault(answer.route, ModelRoute(answer.route)).seen.append(answer)
    return callees


def _answered(done: list[RecordedAnswer], answer: RecordedAnswer, status: int) -> None:
    """Record the status that the service chose for a request, whether or not the caller receives it."""
    if answer.status:
        return
    answer.status = status
    done.append(answer)


def _answer_oldest(done: list[RecordedAnswer], waiting: deque[RecordedAnswer], status: int) -> None:
    """Give a status to the oldest of some requests that has none yet."""
    while waiting and waiting[0].status:
        waiting.popleft()
    if waiting:
        _answered(done, waiting.popleft(), status)


def _note_repetitions(done: Sequence[RecordedAnswer]) -> None:
    """Set `repeated` for the answers of one recording. Only texts and whole numbers can be keys."""
    succeeded: set[tuple[str, str, str | int]] = set()
    for answer in done:
        fields = answer.request.items()
        own = {
            (answer.route, name, value) for name, value in fields if isinstance(value, str | int)
        }
        answer.repeated = frozenset(name for _, name, _ in own & succeeded)
        if answer.status in OK:
            succeeded |= own


def _route(routes: Mapping[str, ModelRoute], method: str, path: str) -> str:
    """Return a request's documented route, or else its path with `*` for parts like `7` or `o-1f`."""
    for name in sorted(routes, key=lambda name: name.count("*")):
        known = "[^/]*".join(map(re.escape, name.split("*")))
        if re.fullmatch(known, f"{method} {path}"):
            return name
    return f"{method} {'/'.join('*' if _VARIES.match(part) else part for part in path.split('/'))}"


def _values(entry: Entry) -> Mapping[str, object]:
    """Return the fields of a message's JSON body, or an empty dict."""
    body = entry.msg.get("body")
    return body if isinstance(body, dict) else {}


# ---- the module


def _module(service: str, routes: Sequence[ModelRoute], sources: str) -> Iterator[str]:
    """Yield the source lines of the model's module."""
    name = re.sub(r"\W", "_", service)
    if not name.isidentifier() or keyword.iskeyword(name) or name == "demi":
        name = f"service_{name}"
    count = sum(len(route.seen) for route in routes)
    keys = {route.name: _key(route) for route in routes}
    known = f"{count} answer{'s' * (count != 1)} in {sources}" if count else sources
    yield f'"""A model of {remark(service)}, from {remark(known)}.'
    yield ""
    yield "It allows what was seen or documented.  Correct it where it says too much or too little: demi"
    yield "compares it with the service whenever that runs."
    yield ""
    yield f'    demi.services(..., models={{"{remark(service)}": {name}}})'
    yield '"""'
    yield ""
    yield "import demi"
    yield ""
    if any(keys.values()):
        yield f"{name} = demi.ServiceModel(frozenset())  # (route, value) of requests that succeeded"
    else:
        yield f"{name} = demi.ServiceModel()"
    for route in routes:
        yield from _function(name, route, keys[route.name])


def _function(model: str, route: ModelRoute, key: str) -> Iterator[str]:
    """Yield the source lines of the model's handler for one route; `key` is its state field, or ""."""
    words = route.name.lower().replace("*", "one")
    yield f"\n\n@{model}.answers({literal(route.name)})"
    yield f"def {re.sub(r'[^a-z0-9]+', '_', words).strip('_')}(state, request):"
    if not key:
        yield from _outcomes(route, route.seen, "state", 4)
        return
    yield f"    key = {literal(route.name)}, request[{literal(key)}]"
    yield "    if key in state:"
    yield from _outcomes(
        route, [recorded for recorded in route.seen if key in recorded.repeated], "state", 8
    )
    yield "    else:"
    yield from _outcomes(
        route,
        [recorded for recorded in route.seen if key not in recorded.repeated],
        "state | {key}",
        8,
    )


def _key(route: ModelRoute) -> str:
    """Return the request field whose repetition determines a route's status, or "" if there is none."""
    for name in sorted(route.seen[0].request if route.seen else ()):
        statuses = {
            again: {
                recorded.status for recorded in route.seen if (name in recorded.repeated) == again
            }
            for again in (False, True)
        }
        plain = all(isinstance(recorded.request.get(name), str | int) for recorded in route.seen)
        if plain and all(len(found) == 1 for found in statuses.values()):
            return name if statuses[False] != statuses[True] else ""
    return ""


def _outcomes(
    route: ModelRoute, seen: Sequence[RecordedAnswer], state: str, indent: int
) -> Iterator[str]:
    """Yield a `yield` statement for each status of a route, the most frequent first."""
    counts = Counter(recorded.status for recorded in seen)
    for status, count in sorted(counts.items(), key=lambda item: (-item[1], item[0])):
        body = _body([recorded for recorded in seen if recorded.status == status])
        after = state if status in OK else "state"
        times = f"{count} times" if count > 1 else "once"
        if not any(recorded.heard for recorded in seen if recorded.status == status):
            times += ", its body is not recorded"
        yield f"{' ' * indent}yield {status}, {body}, {after}  # seen {times}"
    for status, example in sorted(route.documented.items()):
        if all(recorded.status != status for recorded in route.seen):
            body = "None" if example is None else f"demi.some({example!r})"
            yield f"{' ' * indent}yield {status}, {body}, state  # documented, not seen"


def _body(alike: Sequence[RecordedAnswer]) -> str:
    """Return the Python expression for the body of responses that have the same status."""
    heard = [recorded for recorded in alike if recorded.heard]
    bodies = [recorded.body for recorded in heard]
    if bodies and all(
        isinstance(body, dict) and body.keys() == bodies[0].keys() for body in bodies
    ):
        return (
            "{" + ", ".join(f"{literal(name)}: {_value(name, heard)}" for name in bodies[0]) + "}"
        )
    if all(body == bodies[0] for body in bodies):
        return repr(bodies[0]) if bodies else "None"
    return f"demi.some({next(body for body in bodies if body is not None)!r})"


def _value(name: str, alike: Sequence[RecordedAnswer]) -> str:
    """Return the expression for one response field: a request field, a constant, or `demi.some(...)`."""
    values = [recorded.body[name] for recorded in alike]
    asked = {asked for recorded in alike for asked in recorded.request}
    for given in sorted(asked, key=lambda candidate: (candidate != name, candidate)):
        if all(type(value) in (str, int) for value in values) and all(
            recorded.request.get(given) == recorded.body[name] for recorded in alike
        ):
            return f"request[{literal(given)}]"
    if len(values) > 1 and all(value == values[0] for value in values):
        return repr(values[0])
    return f"demi.some({values[0]!r})"
