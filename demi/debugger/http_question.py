"""An HTTP request of somebody who looks at a system, sent from one of its asyncio nodes."""

from __future__ import annotations

import asyncio
import io
from http.client import HTTPException, HTTPResponse
from typing import Any
from urllib.parse import urlsplit

from demi.core.errors import UsageError

METHODS = "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"


class HttpQuestion:
    """`GET http://web:8000/cart`, with a body behind it if need be.  host: the node that is asked.

    status, body: the answer; a status of 0 while there is none.  Raises UsageError for another text.
    """

    def __init__(self, text: str) -> None:
        words = text.split(None, 2)
        if words and words[0].upper() not in METHODS:
            words = ["GET", *text.split(None, 1)]
        url = urlsplit(words[1]) if len(words) > 1 else urlsplit("")
        if url.scheme != "http" or not url.hostname:
            raise UsageError(
                f"nodes in Python are asked by HTTP, and {text!r} is no request",
                where="--ask", remedy="as in --ask 'GET http://web:8000/cart'",
            )  # fmt: skip
        self.host, self._port = url.hostname, url.port or 80
        body = words[2].encode() if len(words) > 2 else b""
        path = (url.path or "/") + (f"?{url.query}" if url.query else "")
        kind = "Content-Type: application/json\r\n" if body[:1] in (b"{", b"[") else ""
        head = f"{words[0].upper()} {path} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n{kind}"
        self._sent = f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body
        self.status, self.body = 0, ""

    async def __call__(self, host: Any, args: Any) -> None:
        """An input of an asyncio node."""
        try:
            reader, writer = await asyncio.open_connection(self.host, self._port)
            writer.write(self._sent)
            data = b""
            # A server may keep the connection open, so stop as soon as the response is complete.
            while (chunk := await reader.read(1 << 16)) and not _is_complete(data + chunk):
                data += chunk
            writer.close()
            response = _parse(data + chunk)
            self.body = response.read().decode("utf-8", "replace")
            self.status = response.status
        except (OSError, HTTPException) as error:
            self.status, self.body = -1, f"{type(error).__name__}: {error}"


def _parse(data: bytes) -> HTTPResponse:
    response = HTTPResponse(_Received(data))  # type: ignore[arg-type]
    response.begin()
    return response


def _is_complete(data: bytes) -> bool:
    """Tell whether the bytes hold a whole response that states its own length."""
    if b"\r\n\r\n" not in data:
        return False
    try:
        response = _parse(data)
        has_length = response.length is not None or response.chunked
        response.read()
    except HTTPException:
        return False
    return has_length


class _Received:
    """What `HTTPResponse` takes for a socket."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def makefile(self, mode: str) -> io.BytesIO:
        """All of it."""
        return io.BytesIO(self._data)
