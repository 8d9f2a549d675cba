"""The server side of HTTP/1.1 and SMTP connections to the stub, without any input or output.

A peer is fed the bytes that the client sends and returns the bytes to send back. TLS is handled by the
caller. This module uses only the standard library, because it also runs in the application's interpreter.
"""

from __future__ import annotations

import re

from demi.webapp.outside.stub import LostResponseError, Stub

SMTP_PORTS = 25, 465, 587, 1025, 2525
OTHER_PROTOCOL_PORTS = 22, 389, 1433, 1883, 3306, 4222, 5432, 5671, 5672, 6379, 9092, 11211, 27017
"""The usual ports of databases and brokers, where the stub must not pretend that a server listens."""


def open_peer(stub: Stub, host: str, port: int, label: str = "") -> HttpPeer | SmtpPeer | None:
    """Return the peer for a new connection, or None if the port belongs to another protocol."""
    if port in OTHER_PROTOCOL_PORTS:
        return None
    return SmtpPeer(stub) if port in SMTP_PORTS else HttpPeer(stub, host, label)


class HttpPeer:
    """Answers one HTTP request and then closes, so that every call has the label of its own request."""

    greeting = b""

    def __init__(self, stub: Stub, host: str, label: str) -> None:
        self.closed = False
        self._stub = stub
        self._host = host
        self._label = label
        self._buffer = b""
        self._has_continued = False

    def feed(self, data: bytes) -> bytes:
        """Take bytes from the client, and return the reply once the request is complete."""
        self._buffer += data
        if self.closed or not re.match(rb"[A-Z]*( |$)", self._buffer):
            self.closed = True
            return b""
        head, separator, rest = self._buffer.partition(b"\r\n\r\n")
        if not separator:
            return b""
        try:
            return self._answer(head.decode("latin1").split("\r\n"), rest)
        except LostResponseError:
            self.closed = True
            return b""
        except ValueError:
            self.closed = True
            return b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"

    def _answer(self, lines: list[str], rest: bytes) -> bytes:
        """Return the reply to a request with these header lines, or what to send while its body is
        pending.
        """
        method, target, _ = lines[0].split(" ")
        pairs = (line.partition(":") for line in lines[1:])
        headers = {name.lower(): value.strip() for name, _, value in pairs}
        if method == "CONNECT":  # the client takes the stub for its proxy
            self._buffer = rest
            self._host = target
            return b"HTTP/1.1 200 Connection established\r\n\r\n"
        body = _complete_body(headers, rest)
        if body is None:
            waits = headers.get("expect", "").lower() == "100-continue" and not self._has_continued
            self._has_continued = True
            return b"HTTP/1.1 100 Continue\r\n\r\n" if waits else b""
        url = f"http://{headers.get('host', self._host)}{target}" if target[:1] == "/" else target
        status, given, content = self._stub.respond(method, url, headers, body, self._label)
        self.closed = True
        content = b"" if status in (204, 304) else content
        fields = {**given, "content-length": str(len(content)), "connection": "close"}
        reply = [f"HTTP/1.1 {status} Stub", *(f"{name}: {value}" for name, value in fields.items())]
        return "\r\n".join([*reply, "", ""]).encode() + (b"" if method == "HEAD" else content)


def _complete_body(headers: dict[str, str], data: bytes) -> bytes | None:
    """Return the body of a request, or None if some of it has not arrived yet."""
    if "chunked" not in headers.get("transfer-encoding", "").lower():
        length = int(headers.get("content-length", 0))
        return data[:length] if len(data) >= length else None
    body = b""
    while True:
        line, separator, data = data.partition(b"\r\n")
        if not separator:
            return None
        size = int(line.partition(b";")[0], 16)
        if len(data) < size + 2:
            return None
        if not size:
            return body
        body = body + data[:size]
        data = data[size + 2 :]


class SmtpPeer:
    """Accepts every login and every mail."""

    greeting = b"220 stub ESMTP\r\n"

    def __init__(self, stub: Stub) -> None:
        self.closed = False
        self._stub = stub
        self._buffer = b""
        self._sender = ""
        self._recipients: list[str] = []
        self._message: list[bytes] | None = None
        self._credentials_due = 0

    def feed(self, data: bytes) -> bytes:
        """Take bytes from the client, and return the replies to all complete lines."""
        *lines, self._buffer = (self._buffer + data).split(b"\r\n")
        return "".join(f"{reply}\r\n" for reply in map(self._answer, lines) if reply).encode()

    def _answer(self, line: bytes) -> str:
        """Return the SMTP reply to one line, which may be mail content, a credential or a command."""
        if self._message is not None:
            if line != b".":
                self._message.append(line.removeprefix(b"."))
                return ""
            self._stub.deliver_mail(self._sender, self._recipients, b"\n".join(self._message))
            self._message = None
            return "250 queued"
        if self._credentials_due:
            self._credentials_due -= 1
            return "334 UGFzc3dvcmQ6" if self._credentials_due else "235 authenticated"
        return self._answer_command(line.decode("utf-8", "replace"))

    def _answer_command(self, line: str) -> str:
        """Return the reply to an SMTP command, and update the session's state."""
        verb, *arguments = line.upper().split() or [""]
        address = re.search(r":\s*<?([^>\s]*)", line)
        match verb:
            case "EHLO":
                return "250-stub\r\n250-STARTTLS\r\n250-AUTH PLAIN LOGIN\r\n250-8BITMIME\r\n250 SMTPUTF8"
            case "STARTTLS":
                return "220 go ahead"
            case "AUTH":
                needed = 2 if arguments[:1] == ["LOGIN"] else 1
                self._credentials_due = max(0, needed - len(arguments[1:]))
                return "334 VXNlcm5hbWU6" if self._credentials_due else "235 authenticated"
            case "MAIL" if address:
                self._sender = address[1]
                self._recipients = []
            case "RCPT" if address:
                self._recipients.append(address[1])
            case "DATA":
                self._message = []
                return "354 end with a dot"
            case "QUIT":
                self.closed = True
                return "221 bye"
        return "250 ok"
