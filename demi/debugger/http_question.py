"""Send the HTTP request of `demi shell --ask` from one of a system's asyncio nodes."""

from __future__ import annotations

import asyncio
import io
from http.client import HTTPException, HTTPResponse
from urllib.parse import urlsplit

from demi.core.errors import UsageError

METHODS = "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"


class HttpQuestion:
    """A request written as `GET http://web:8000/cart`, optionally followed by a body.

    `host` is the node that receives it. `status` and `body` hold the response; the status is 0 until
    there is one, and -1 after an error. Raises UsageError for a text that is not a request.
    """

    def __init__(self, text: str) -> None:
        """Parse `[METHOD] URL [BODY]` and encode it as an HTTP/1.1 request, by default a GET. Raise
        UsageError unless the URL is an `http://` one with a host.
        """
        words = text.split(None, 2)
        if words and words[0].upper() not in METHODS:
            words = ["GET", *text.split(None, 1)]
        url = urlsplit(words[1]) if len(words) > 1 else urlsplit("")
        if url.scheme != "http" or not url.hostname:
            raise UsageError(
                f"Python services are queried by HTTP, and {text!r} is not a request",
                where="--ask",
                remedy="as in --ask 'GET http://web:8000/cart'",
            )
        self.host = url.hostname
        self._port = url.port or 80
        body = words[2].encode() if len(words) > 2 else b""
        path = (url.path or "/") + (f"?{url.query}" if url.query else "")
        kind = "Content-Type: application/json\r\n" if body[:1] in (b"{", b"[") else ""
        head = f"{words[0].upper()} {path} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n{kind}"
        self._sent = f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body
        self.status = 0
        self.body = ""

    async def __call__(self, host: object, args: object) -> None:
        """Send the request and read the response. This runs as an input of an asyncio node."""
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
    """Parse the status line and headers of raw HTTP response bytes."""
    response = HTTPResponse(_BytesSocket(data))  # type: ignore[arg-type]
    response.begin()
    return response


def _is_complete(data: bytes) -> bool:
    """Return whether the bytes hold a whole response that states its own length."""
    if b"\r\n\r\n" not in data:
        return False
    try:
        response = _parse(data)
        has_length = response.length is not None or response.chunked
        response.read()
    except HTTPException:
        return False
    return has_length


class _BytesSocket:
    """Presents received bytes to `HTTPResponse` as a socket."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def makefile(self, mode: str) -> io.BytesIO:
        """Return the bytes as a file."""
        return io.BytesIO(self._data)
