"""Serve an unmodified web application on a host: ASGI, WSGI, or aiohttp with its own server.

What a server does between a request and the application decides no race, so a minimal HTTP/1.1 server
suffices. It has no periodic timers and needs no other packages. A WSGI application gets each request
in a thread, as it would from most servers. TLS, HTTP/2 and WebSocket are not served.
"""

from __future__ import annotations

import asyncio
import importlib
import inspect
import io
import re
from collections.abc import Callable, Mapping
from functools import partial
from string import punctuation
from typing import Any
from urllib.parse import quote, unquote

from demi.core.errors import TargetError
from demi.interpose.asyncio.host import HOST, Host
from demi.interpose.asyncio.request_scope import REQUEST_HEADER, enter_request

PORT = 8000
ASGI = "asgi"
WSGI = "wsgi"
AIOHTTP = "aiohttp"
MAX_HEADER_BYTES = 1 << 20  # bytes of headers
_REASONS = {200: "OK", 404: "Not Found", 500: "Internal Server Error"}


def kind_of(app: object) -> str:
    """Return the interface of an application (`ASGI`, `WSGI` or `AIOHTTP`), or "" for other objects."""
    package = type(app).__module__.partition(".")[0]
    if package == "aiohttp" and hasattr(app, "router"):
        return AIOHTTP
    if package == "django":
        return WSGI
    if isinstance(app, type) or not callable(app):
        return ""
    try:
        names = list(inspect.signature(app).parameters)
    except TypeError, ValueError:
        return ""
    if names[:3] == ["scope", "receive", "send"]:
        return ASGI
    return WSGI if names[:2] == ["environ", "start_response"] else ""


async def _enter_aiohttp_request(request: Any, handler: Any) -> object:
    """Attribute the handler's work to the request named in its header; an aiohttp middleware."""
    enter_request(request.headers.get(REQUEST_HEADER))
    return await handler(request)


async def serve(host: Host, app: Any) -> None:
    """Start the application and return once it listens. Raise TargetError if its start-up fails."""
    kind = kind_of(app)
    if kind == AIOHTTP:
        web = importlib.import_module("aiohttp.web")
        app.middlewares.insert(0, web.middleware(_enter_aiohttp_request))
        runner = web.AppRunner(app, access_log=None, keepalive_timeout=1e6)
        await runner.setup()
        await web.TCPSite(runner, "0.0.0.0", PORT).start()
        return
    answer: Any = _call_wsgi
    if kind == ASGI:
        answer = partial(_call_asgi, await _start_lifespan(host, app))

    async def connected(reader: Any, writer: Any) -> None:
        """Serve HTTP/1.1 requests on one connection until the client closes it."""
        while True:
            try:
                head = await reader.readuntil(b"\r\n\r\n")
            except asyncio.IncompleteReadError, ConnectionError:
                writer.close()
                return
            first, *lines = head.decode("latin1").split("\r\n")[:-2]
            headers = [
                (name.lower(), value.strip())
                for name, _, value in (line.partition(":") for line in lines)
            ]
            body = await reader.readexactly(int(dict(headers).get("content-length", 0)))
            enter_request(dict(headers).get(REQUEST_HEADER))
            headers = [header for header in headers if header[0] != REQUEST_HEADER]
            method, target, _ = first.split(" ")
            if kind == ASGI:  # It gets the path as text, and WSGI its bytes as Latin-1 (PEP 3333).
                target = quote(target, punctuation, "latin1")
            status, response_headers, data = await answer(app, method, target, headers, body)
            writer.write(
                _encode_response(status, response_headers, data if method != "HEAD" else b"")
            )

    await asyncio.start_server(connected, "0.0.0.0", PORT, limit=MAX_HEADER_BYTES)


Reply = tuple[int, list[tuple[str, str]], bytes]


def _encode_response(status: int, headers: list[tuple[str, str]], data: bytes) -> bytes:
    """Encode an HTTP/1.1 response. An HTML error page is reduced to its title."""
    # A debug page contains memory addresses, so only its title is kept.
    if status >= FAILED[0] and (title := _TITLE.search(data)):
        data = b" ".join(title[1].split())
    lines = [f"HTTP/1.1 {status} {_REASONS.get(status, 'Answer')}"]
    lines += [
        f"{k}: {v}" for k, v in headers if k.lower() not in ("content-length", "transfer-encoding")
    ]
    return "\r\n".join([*lines, f"content-length: {len(data)}", "", ""]).encode("latin1") + data


FAILED: Reply = (500, [("content-type", "text/plain")], b"Internal Server Error")


_TITLE = re.compile(rb"<title>(.*?)</title>", re.S | re.I)


error_listeners: list[Callable[[BaseException], None]] = []
"""Each is called with every exception that an application lets through to its server."""


def _log_error(error: BaseException) -> None:
    """Add the exception of a failed request to the trace."""
    for listener in error_listeners:
        listener(error)
    host = HOST.get()
    if host is not None:
        host.note(f"{type(error).__name__}: {' '.join(str(error).split())}"[:200])


# ---- ASGI


async def _start_lifespan(host: Host, app: Any) -> dict[str, object]:
    """Run the start-up of an ASGI lifespan, and return the state that it shares with requests."""
    messages: asyncio.Queue[Mapping[str, Any]] = asyncio.Queue()
    pending_events = [{"type": "lifespan.startup"}]

    async def receive() -> Any:
        """Give the application its lifespan start-up event, and then wait forever."""
        return (
            pending_events.pop()
            if pending_events
            else await asyncio.get_running_loop().create_future()
        )

    async def run_lifespan() -> None:
        """Run the ASGI lifespan, and report when it returns or raises."""
        try:
            await app(
                {"type": "lifespan", "asgi": {"version": "3.0"}, "state": state},
                receive,
                messages.put,
            )
        except Exception as error:
            await messages.put({"type": "raised", "message": f"{type(error).__name__}: {error}"})
        else:
            await messages.put({"type": "raised", "message": ""})

    state: dict[str, object] = {}
    host.loop.create_task(run_lifespan())
    answer = await messages.get()
    if answer["type"] == "lifespan.startup.failed":
        lines = str(answer.get("message", "")).strip().splitlines()
        raise TargetError(
            f"the application does not start: {lines[-1] if lines else 'its lifespan failed'}"[
                :300
            ],
            remedy=(
                "check that the application starts without demi; it may need an environment "
                "variable or a file"
            ),
        )
    return state


async def _call_asgi(
    state: Mapping[str, object], app: Any, method: str, target: str, headers: Any, body: bytes
) -> Reply:
    """Send one request to an ASGI application, and return its status, headers and body."""
    path, _, query = target.partition("?")
    scope = {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.3"},
        "http_version": "1.1",
        "method": method,
        "scheme": "http",
        "path": unquote(path),
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "root_path": "",
        "client": ("10.0.0.2", 40_000),
        "server": ("api", PORT),
        "headers": [(k.encode(), v.encode("latin1")) for k, v in headers],
        "state": dict(state),
    }
    pending_events = [{"type": "http.request", "body": body, "more_body": False}]
    start: dict[str, Any] = {}
    parts: list[bytes] = []
    done = asyncio.get_running_loop().create_future()

    async def receive() -> Any:
        """Give the application the request body, and then wait forever."""
        return (
            pending_events.pop()
            if pending_events
            else await asyncio.get_running_loop().create_future()
        )

    async def send(message: Mapping[str, Any]) -> None:
        """Collect the application's response, and signal when it is complete."""
        if message["type"] == "http.response.start":
            start.update(message)
        elif message["type"] == "http.response.body":
            parts.append(message.get("body", b""))
            if not message.get("more_body") and not done.done():
                done.set_result(None)

    async def run_request() -> None:
        """Run the application for this request, and log any exception."""
        try:
            await app(scope, receive, send)
        except Exception as error:
            _log_error(error)
        if not done.done():
            done.set_result(None)

    task = asyncio.get_running_loop().create_task(run_request())  # it continues after the response
    await done
    del task
    if "status" not in start:
        return FAILED
    response_headers = [
        (k.decode("latin1"), v.decode("latin1")) for k, v in start.get("headers", ())
    ]
    return start["status"], response_headers, b"".join(parts)


# ---- WSGI


async def _call_wsgi(app: Any, method: str, target: str, headers: Any, body: bytes) -> Reply:
    """Send one request to a WSGI application in a simulated thread, and return its response."""
    path, _, query = target.partition("?")
    environ = {
        "REQUEST_METHOD": method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(path, "latin1"),
        "QUERY_STRING": query,
        "SERVER_NAME": "api",
        "SERVER_PORT": str(PORT),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "REMOTE_ADDR": "10.0.0.2",
        "CONTENT_LENGTH": str(len(body)),
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": "http",
        "wsgi.input": io.BytesIO(body),
        "wsgi.errors": io.StringIO(),
        "wsgi.multithread": True,
        "wsgi.multiprocess": False,
        "wsgi.run_once": False,
    }
    for name, value in headers:
        key = name.upper().replace("-", "_")
        environ[key if key in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{key}"] = value

    def call() -> Reply:
        """Call the WSGI application, and collect its response; an exception gives a 500."""
        started: list[Any] = []

        def start_response(
            status: str, headers: Any, exc_info: object = None
        ) -> Callable[[bytes], object]:
            """Record the status and headers, as WSGI's `start_response`."""
            started[:] = [int(status.split()[0]), list(headers)]
            return written.append

        written: list[bytes] = []
        try:
            response_body = app(environ, start_response)
            try:
                written.extend(response_body)
            finally:
                if hasattr(response_body, "close"):
                    response_body.close()
        except Exception as error:
            _log_error(error)
            return FAILED
        return started[0], started[1], b"".join(written)

    host = HOST.get()
    assert host is not None  # only hosts serve
    name = re.sub(r"\W+", "_", f"{method} {path}").strip("_")
    reply: Reply = await host.loop.threads.submit(host, call, name=name)
    return reply
