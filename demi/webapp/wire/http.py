"""Read HTTP/1 requests from clients and send them to a server, keeping the bytes of the response."""

from __future__ import annotations

import http.client
import io
import json
import re
import socket
import threading
import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from demi.databases.links import wait_readable
from demi.webapp.scenes.capture.procedures import status_of
from demi.webapp.scenes.messages import Request

HOLD_BYTES_MAX = 8 << 20
"""A longer request or response is passed on as it comes, and is not raced."""
HostPort = tuple[str, int]
REQUEST_LINE = re.compile(rb"([A-Z-]+) (\S+) HTTP/1\.[01]\r?\n")
_FINAL_HEAD = re.compile(
    rb"(?:HTTP/1\.[01] 1\d\d.*\n(?:[^\r\n].*\n)*\r?\n)*"
    rb"HTTP/1\.[01] [2-9]\d\d.*\n(?P<headers>(?:[^\r\n].*\n)*)\r?\n"
)
_PERSISTENCE = re.compile(rb"^(?:connection|keep-alive):.*\n", re.IGNORECASE | re.MULTILINE)
_OF_ONE_HOP = ("connection", "proxy-connection", "keep-alive", "transfer-encoding", "expect")


class TooLongError(Exception):
    """A message has more than `HOLD_BYTES_MAX`."""


class RecordingReader(io.RawIOBase):
    """Reads from a socket, and keeps all that it has read so that it can still be passed on unchanged."""

    def __init__(self, source: socket.socket) -> None:
        self._source = source
        self.data = bytearray()

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Receive some bytes. Raises TooLongError."""
        if len(self.data) > HOLD_BYTES_MAX:
            raise TooLongError
        data = self._source.recv(min(len(buffer), 1 << 16))
        buffer[: len(data)] = data
        self.data += data
        return len(data)

    def makefile(self, mode: str = "rb") -> io.BufferedReader:
        """Return a buffered stream, as a socket does."""
        return io.BufferedReader(self)


def read_body(stream: io.BufferedReader, headers: http.client.HTTPMessage) -> bytes:
    """Read the body of a request. Raises TooLongError, or ValueError if it is malformed or cut off."""

    def exactly(size: int) -> bytes:
        """Read so many bytes."""
        if size > HOLD_BYTES_MAX:
            raise TooLongError
        if size < 0 or len(data := stream.read(size)) < size:
            raise ValueError(size)
        return data

    if "chunked" not in headers.get("transfer-encoding", "").lower():
        return exactly(int(headers.get("content-length", 0)))
    chunks = []
    while size := int(stream.readline(200).partition(b";")[0], 16):
        chunks.append(exactly(size + 2)[:-2])
    http.client.parse_headers(stream)
    return b"".join(chunks)


def encode_request(request: Request) -> bytes:
    """Return the bytes of a request, which is the only one on its connection."""
    has_length = request.body or any(
        name in ("content-length", "transfer-encoding") for name, _ in request.headers
    )
    headers = [pair for pair in request.headers if pair[0] not in (*_OF_ONE_HOP, "content-length")]
    headers += [("content-length", str(len(request.body)))] if has_length else []
    target = request.path + (f"?{request.query}" if request.query else "")
    lines = [
        f"{request.method} {target} HTTP/1.1",
        *(f"{name.title()}: {text}" for name, text in headers),
    ]
    return (
        "\r\n".join([*lines, "Connection: close", "", ""]).encode("latin-1", "replace")
        + request.body
    )


@dataclass(frozen=True, slots=True)
class Reply:
    """A server's response. The status is 0 if there was none, and is that of `status_of` otherwise."""

    status: int = 0
    raw: bytes = b""
    body: Any = None
    """JSON data. Other bodies are not compared."""
    rest: socket.socket | None = None
    """The connection, if the response is a stream or too long to be held."""
    location: str = ""


class Sending:
    """A request on its way, in a thread. `reply` is set before `on_reply` is called."""

    def __init__(
        self, destination: HostPort, request: Request, on_reply: Callable[[], object]
    ) -> None:
        self.reply: Reply | None = None
        self.is_sent = False
        self._server: socket.socket | None = None
        threading.Thread(
            target=self._run, args=(destination, request, on_reply), daemon=True
        ).start()

    def _run(self, destination: HostPort, request: Request, on_reply: Callable[[], object]) -> None:
        """Send the request and read the response."""
        reply = Reply()
        with suppress(OSError):
            self._server = server = socket.create_connection(destination)
            with suppress(
                ConnectionError
            ):  # A server may refuse a request before it has read it all.
                server.sendall(encode_request(request))
            self.is_sent = True
            reply = _read_reply(server, request)
            if reply.rest is None:
                server.close()
        self.reply = reply
        on_reply()

    def cancel(self) -> None:
        """Stop waiting for the response."""
        if self._server is not None:
            with suppress(OSError):
                self._server.shutdown(socket.SHUT_RDWR)
            self._server.close()


class _FinalResponse(http.client.HTTPResponse):
    """Reads past all interim responses, such as `103 Early Hints`. Its base class knows only 100."""

    def _read_status(self) -> tuple[str, int, str]:
        """Read a status line, and report any interim status as `100 Continue`."""
        version, status, reason = super()._read_status()  # type: ignore[misc]
        return version, 100 if 101 < status < 200 else status, reason


def announce_close(response: bytes) -> bytes:
    """Return a response that tells its client not to use the connection again."""
    head = _FINAL_HEAD.match(response)
    if head is None:
        return response
    headers = _PERSISTENCE.sub(b"", head["headers"])
    before = response[: head.start("headers")]
    after = response[head.end("headers") :]
    return before + headers + b"Connection: close\r\n" + after


def _read_reply(server: socket.socket, request: Request) -> Reply:
    """Read a response, or as much of it as may be held."""
    reader = RecordingReader(server)
    response, status = _FinalResponse(reader, method=request.method), 0  # type: ignore[arg-type]
    try:
        response.begin()
        status = response.status
        if "event-stream" in response.headers.get("content-type", ""):
            raise TooLongError
        if (response.length or 0) > HOLD_BYTES_MAX:
            raise TooLongError
        body = b"".join(iter(lambda: response.read1(1 << 16), b""))
    except TooLongError:
        return Reply(status, bytes(reader.data), rest=server)
    except OSError, ValueError, http.client.HTTPException:
        return Reply(0, bytes(reader.data))
    data = _decode_json(response.headers, body)
    status = status_of(request.protocol, status, data)
    location = response.getheader("location", "")
    return Reply(status, bytes(reader.data), data, location=location)


def _decode_json(headers: http.client.HTTPMessage, body: bytes) -> Any:
    """Return the data of a JSON body, or None."""
    with suppress(ValueError, RecursionError, zlib.error):
        if "json" in headers.get("content-type", ""):
            if headers.get("content-encoding", "") in ("gzip", "deflate"):
                body = zlib.decompressobj(32 + zlib.MAX_WBITS).decompress(body, HOLD_BYTES_MAX)
            return json.loads(body, parse_int=lambda text: int(text) if len(text) < 19 else text)
    return None


def splice(client: socket.socket, server: socket.socket) -> None:
    """Pass bytes in both directions until the server has finished."""
    other = {client: server, server: client}
    with server:
        while server in other:
            for source in wait_readable([*other], 60):
                if data := source.recv(1 << 16):
                    other[source].sendall(data)
                else:
                    other.pop(source).shutdown(socket.SHUT_WR)
