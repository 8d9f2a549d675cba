"""Generate a runnable target from a recording's services, routes and calls.

The call tree shows which routes each route calls, in which order, and with which content. A call that
repeats a failed one is written as a retry, and calls that failed in the recording fail more often in
the search.

The target starts with one property: no request causes more calls than it did in the recording, counting
a call and its retries as one. A retry of a call that was executed but whose response was lost is
therefore found at once. The generated handlers have no state.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass, field
from typing import Any

from demi.core.errors import UsageError
from demi.core.events import Kind
from demi.trace.model import Entry, Trace

_ANSWER = re.compile(r"\d{3} ")
_HTTP = re.compile(r"(GET|POST|PUT|DELETE|PATCH|HEAD|OPTIONS) (/[^?]*)")
_GIVEN = re.compile(r"\d|%")  # what varies in a path
_NOT_SAID = ("call", "method", "path", "status", "headers")


@dataclass(slots=True)
class Made:
    """A call that a generated handler makes; `tries` is the number of attempts until it succeeds."""

    service: str
    method: str
    path: str
    body: Any
    tries: int = 1

    @property
    def route(self) -> tuple[str, str]:
        """The (service, `METHOD /path`) that the call goes to."""
        return self.service, f"{self.method} {self.path}"


@dataclass(slots=True)
class Route:
    """One route of a service in a recording.

    Attributes:
        body: An example request body.
        answer: An example response body.
        calls: The calls that one request made, in order.
        most: For each route that it calls, the most calls that one request made.
    """

    service: str
    method: str
    path: str
    body: Any = None
    answer: object = None
    calls: list[Made] = field(default_factory=list)
    most: dict[tuple[str, str], int] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """The route as `METHOD /path`."""
        return f"{self.method} {self.path}"

    @property
    def function(self) -> str:
        """The name of the route's handler in the generated code."""
        words = re.sub(r"[^A-Za-z0-9]+", "_", f"{self.method.lower()}{self.path}").strip("_")
        return words or "root"


def literal(text: str) -> str:
    """Return untrusted text as a Python string literal, in double quotes if possible."""
    written = repr(text)
    return written if '"' in written else f'"{written[1:-1]}"'


def remark(text: str) -> str:
    """Make untrusted text safe for a one-line comment or docstring."""
    return " ".join(text.split()).replace("\\", "/").replace('"', "'")


FAILED = "500"
Asked = tuple[str, str, str, str, Any]
"""A recorded request: (caller, service, method, path, body)."""


def skeleton(trace: Trace, file: str, source: str) -> str:
    """Return the source of the target `file` for a trace imported from `source`.

    Raises UsageError if the trace has no calls.
    """
    asked, answers = _calls(trace)
    if not asked:
        raise UsageError(
            "the recording has no calls between services",
            where=source,
            remedy="run demi init without a recording to generate a first target",
        )
    routes = _routes(asked, answers)
    services = sorted({route.service for route in routes.values()})
    clients = sorted({caller for caller, *_ in asked.values()} - set(services))
    failed = {asked[call][:2] for call in asked if call not in answers}
    return "\n".join(_text(routes, services, clients, failed, file, source)) + "\n"


def _calls(trace: Trace) -> tuple[dict[str, Asked], dict[str, object]]:
    """Return the requests of a trace by call id, and the response bodies of those that succeeded."""
    asked: dict[str, Asked] = {}
    answers: dict[str, object] = {}
    for entry in trace:
        call = entry.msg.get("call") if isinstance(entry.msg, dict) else None
        if not isinstance(call, str) or entry.name.kind is not Kind.DELIVER:
            continue
        if _ANSWER.match(entry.name.label):
            if entry.name.label < FAILED:
                answers.setdefault(call, _said(entry))
        else:
            method, path = _place(entry.name.label)
            asked.setdefault(call, (entry.name.peer, entry.name.node, method, path, _said(entry)))
    return asked, answers


def _place(label: str) -> tuple[str, str]:
    """Return the (method, path) of a call's label, with placeholders for the variable path parts."""
    match = _HTTP.match(label)
    method, path = match.groups() if match else ("POST", "/" + re.sub(r"\W+", "_", label))
    parts = path.split("/")
    return method, "/".join(
        f"{{part{index}}}" if _GIVEN.search(part) else part for index, part in enumerate(parts)
    )


def _said(entry: Entry) -> object:
    """Return the recorded body of a message, or None."""
    said = {key: value for key, value in entry.msg.items() if key not in _NOT_SAID}
    return said.get("body", said.get("data", said or None))


def _routes(
    asked: Mapping[str, Asked], answers: Mapping[str, object]
) -> dict[tuple[str, str], Route]:
    """Summarize the recorded calls as one `Route` per (service, route)."""
    routes: dict[tuple[str, str], Route] = {}
    children = _children(asked, answers)
    for call, (_, service, method, path, body) in asked.items():
        route = routes.setdefault((service, f"{method} {path}"), Route(service, method, path, body))
        route.answer = route.answer if route.answer is not None else answers.get(call)
        calls = children.get(call, [])
        if len(calls) > len(route.calls):
            route.calls = calls
        for callee in sorted({call.route for call in calls}):
            count = sum(call.route == callee for call in calls)
            route.most[callee] = max(count, route.most.get(callee, 0))
    return routes


def _children(asked: Mapping[str, Asked], answers: Mapping[str, object]) -> dict[str, list[Made]]:
    """Return the calls that each call made, in order, with retries merged."""
    children: dict[str, list[Made]] = {}
    failed: set[str] = set()  # calls of which the last call so far has failed
    for call in sorted(asked, key=_place_of):
        _, service, method, path, body = asked[call]
        parent = call.rpartition("/")[0]
        made = Made(service, method, path, body)
        row = children.setdefault(parent, [])
        if parent in failed and row[-1].route == made.route:
            row[-1].tries += 1
        else:
            row.append(made)
        failed.discard(parent)
        if call not in answers:
            failed.add(parent)
    return children


def _place_of(call: str) -> tuple[str, tuple[int, ...]]:
    """Return the sort key of a call id, which orders siblings as they were made."""
    name, *numbers = call.split("/")
    return name, tuple(map(int, numbers))


def _text(
    routes: Mapping[tuple[str, str], Route],
    services: list[str],
    clients: list[str],
    failed: Set[tuple[str, str]],
    file: str,
    source: str,
) -> Iterator[str]:
    """Yield the source lines of the target; `failed` has the (caller, service) pairs of failed calls."""
    yield _HEAD.format(source=remark(source), file=remark(file))
    for service in services:
        mine = [route for route in routes.values() if route.service == service]
        yield f"\nclass {_class(service)}(Service):"
        for route in mine:
            yield from _handler(route)
        yield "    async def start(self):"
        yield "        await self.serve({"
        yield from (f"            {literal(route.name)}: self.{route.function}," for route in mine)
        yield "        })\n"
    yield "\nMOST = {  # (service, its route, callee, its route): calls for one request, without retries"
    for (service, name), route in routes.items():
        for (callee, theirs), count in route.most.items():
            yield f"    {(service, _any(name), callee, _any(theirs))!r}: {count},"
    yield "}"
    nodes = [f"{literal(name)}: {_class(name)}.run" for name in services]
    nodes += [f"{literal(name)}: None" for name in clients or ["client"]]
    name = re.sub(r"\W", "_", file.removesuffix(".py"))
    yield f'target = demi.services(\n    "{name}",\n    {{'
    yield from (f"        {node}," for node in nodes)
    yield "    },\n    life=20.0,\n)"
    for pair in sorted(
        {
            (route.service, callee)
            for route in routes.values()
            for callee in {call.service for call in route.calls}
        }
    ):
        weight, why = (1.0, "  # as in the recording") if pair in failed else (0.2, "")
        yield f'target.fault("fail_after", {", ".join(map(literal, pair))}, weight={weight}){why}'
    yield from _inputs(routes, clients or ["client"])
    yield _TAIL


def _class(service: str) -> str:
    """Return the class name for a service."""
    name = "".join(word.capitalize() for word in re.split(r"[^A-Za-z0-9]+", service))
    return name if name.isidentifier() else f"Service{name}"


def _handler(route: Route) -> Iterator[str]:
    """Yield the source lines of a route's handler."""
    yield f"    async def {route.function}(self, request):"
    if route.body is not None:
        yield f"        # asked with {route.body!r}"[:100]
    for call in route.calls:
        more = f", tries={call.tries}" if call.tries > 1 else ""
        place = ", ".join(map(literal, (call.method, call.service, _filled(call.path))))
        yield f"        await self.call({place}, {call.body!r}{more})"
    yield f"        return web.json_response({route.answer!r})\n"


def _any(route: str) -> str:
    """Replace the path placeholders of a route with `*`, as properties of calls write them."""
    return re.sub(r"\{\w+\}", "*", route)


def _filled(path: str) -> str:
    """Replace the placeholders of a path with the example value 1."""
    return re.sub(r"\{\w+\}", "1", path)


def _inputs(routes: Mapping[tuple[str, str], Route], clients: list[str]) -> Iterator[str]:
    """Yield the source lines of one input for each route that no other route calls."""
    called = {key for route in routes.values() for key in route.most}
    for key, route in routes.items():
        if key not in called:
            nodes = ", ".join(map(literal, clients))
            yield f"\n\n@target.input({nodes})"
            yield f"async def {re.sub(r'[^A-Za-z0-9]', '_', route.service)}_{route.function}():"
            place = ", ".join(map(literal, (route.method, route.service, _filled(route.path))))
            yield f"    await Service().call({place}, {route.body!r})"


_HEAD = '''"""The services and calls of {source}, to be filled in.

    demi fuzz {file}

Each handler makes the calls that were recorded, in their order, and gives an answer that was recorded.
Write into it what your service does, or put your own service in its place.
"""

import aiohttp
from aiohttp import web

import demi

PORT = 8000


class Service:
    @classmethod
    async def run(cls, host):
        host.state = cls()
        await host.state.start()

    async def serve(self, routes):
        app = web.Application()
        for route, handler in routes.items():
            method, path = route.split()
            app.router.add_route(method, path, handler)
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        await web.TCPSite(runner, "0.0.0.0", PORT).start()

    async def call(self, method, service, path, body=None, tries=1):
        """The answer, or None where there was none."""
        url = f"http://{{service}}:{{PORT}}{{path}}"
        for _ in range(tries):
            try:
                async with aiohttp.request(method, url, json=body) as answer:
                    if answer.status < 500:
                        return await answer.json()
            except aiohttp.ClientError:
                pass
        return None
'''
_TAIL = '''

@target.calls
def no_call_is_repeated(calls):
    """No request causes more calls than in the recording, where a call and its retries are one."""
    for (service, asked, callee, route), most in MOST.items():
        for request in calls(asked):
            made = [
                one for one in calls(route)
                if one.parent is request and one.server == callee and one.served
            ]
            if request.server == service and len(made) > most:
                return f"{callee} got {route} {len(made)} times for one request: {made[-1].way}"
    return None'''
