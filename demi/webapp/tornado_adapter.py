"""Let an ASGI server, such as the one inside demi, serve a Tornado application.

Like `routes.py`, this module runs in the application's interpreter and imports only the standard library.
"""

from __future__ import annotations

import asyncio
import importlib
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any


def as_asgi(app: Any) -> Callable[[Any, Any, Any], Awaitable[None]]:
    """Return an ASGI application that passes each request to a Tornado application."""
    httputil = importlib.import_module("tornado.httputil")

    async def asgi(scope: Any, receive: Any, send: Any) -> None:
        """Answer one HTTP request. Tornado has no lifespan."""
        if scope["type"] != "http":
            return
        headers = httputil.HTTPHeaders()
        for name, value in scope["headers"]:
            headers.add(name.decode("latin1"), value.decode("latin1"))
        target = b"?".join(filter(None, (scope["raw_path"], scope["query_string"])))
        start_line = httputil.RequestStartLine(scope["method"], target.decode(), "HTTP/1.1")
        connection = _Connection(scope["client"][0])
        delegate = app.start_request(None, connection)
        await _complete(delegate.headers_received(start_line, headers))
        message = {"more_body": True}
        while message.get("more_body"):
            message = await receive()
            await _complete(delegate.data_received(message.get("body", b"")))
        delegate.finish()
        await connection.finished.wait()
        await send({"type": "http.response.start", **connection.start})
        await send({"type": "http.response.body", "body": b"".join(connection.chunks)})

    return asgi


async def _complete(result: Awaitable[None] | None) -> None:
    """Wait for the result of a call that Tornado may or may not make asynchronous."""
    if result is not None:
        await result


class _Connection:
    """Collects a response through the methods of Tornado's `HTTPConnection`."""

    def __init__(self, client_address: str) -> None:
        self.context = SimpleNamespace(remote_ip=client_address, protocol="http")
        self.start: dict[str, object] = {}
        self.chunks: list[bytes] = []
        self.finished = asyncio.Event()

    def set_close_callback(self, callback: object) -> None:
        """Ignore the callback, since the client waits for the whole response."""

    def write_headers(
        self, start_line: Any, headers: Any, chunk: bytes | None = None
    ) -> asyncio.Future[None]:
        """Keep the status, the headers and the first part of the body."""
        pairs = [
            (name.encode("latin1"), value.encode("latin1")) for name, value in headers.get_all()
        ]
        self.start = {"status": start_line.code, "headers": pairs}
        return self.write(chunk or b"")

    def write(self, chunk: bytes) -> asyncio.Future[None]:
        """Keep a part of the body, and return a future that is already done."""
        self.chunks.append(chunk)
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        written.set_result(None)
        return written

    def finish(self) -> None:
        """Note that the response is complete."""
        self.finished.set()
