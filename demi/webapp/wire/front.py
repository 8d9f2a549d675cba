"""Accept the HTTP requests of tests, and answer what an application sends to the outside.

A request learns its destination in one of four ways: from the port at which it arrives, which a redirected
connection has for itself; from a first line that the preload of Node writes; from its URL, as with any
proxy; or from `--server`. Each connection has a thread. Whatever concerns the order of requests is left to
the main thread, which takes them from `arrived`.
"""

from __future__ import annotations

import http.client
import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from demi.databases.links import wait_readable
from demi.machine.addresses import is_local
from demi.webapp.outside.peers import HttpPeer, SmtpPeer
from demi.webapp.outside.stub import Stub
from demi.webapp.scenes.messages import Request
from demi.webapp.wire.http import (
    REQUEST_LINE,
    HostPort,
    RecordingReader,
    Reply,
    Sending,
    TooLongError,
    announce_close,
    encode_request,
    read_body,
    splice,
)
from demi.webapp.wire.options import CommandOptions
from demi.webapp.wire.stores import listen

PREAMBLE = b"DEMI "
ROUTES_MAX = 200
"""Tests may start a server for each request, so only the latest ports are kept."""
CONNECTIONS_MAX = 256
GREETING_SECONDS = 0.3
"""If a client is silent for so long, it may be waiting for its server to speak first."""


@dataclass(eq=False)
class Exchange:
    """A request whose client waits for `finish`."""

    destination: HostPort
    request: Request
    client: socket.socket
    reply: Reply = field(default_factory=Reply)
    finished: threading.Event = field(default_factory=threading.Event)

    def finish(self, reply: Reply) -> None:
        """Give the client its response."""
        self.reply = reply
        self.finished.set()


class HttpFront:
    """The HTTP proxy, and the stub for outside services and mail."""

    def __init__(self, options: CommandOptions, stub: Stub) -> None:
        self._options = options
        self.stub = stub
        self._main = listen(options.port, "--port")
        self._mail = listen(0)
        self.port: int = self._main.getsockname()[1]
        self.mail_port: int = self._mail.getsockname()[1]
        self._routes: dict[HostPort, socket.socket] = {}
        self._connections = threading.BoundedSemaphore(CONNECTIONS_MAX)
        self._stub_lock = threading.Lock()
        self.alarm, self._alarm_button = socket.socketpair()
        """Readable when a request or a reply has arrived."""
        self._alarm_button.setblocking(False)
        self.arrived: deque[Exchange] = deque()
        self.is_racing = False
        self.is_own_server: Callable[[HostPort], bool] = lambda destination: True
        """Says whether a server on this machine is part of the run. The proxy reaches no other."""
        self.passed_on: dict[str, str] = {}
        """The requests that could not be held, each with the reason."""

    @property
    def listeners(self) -> dict[socket.socket, HostPort | None]:
        """The open ports, each with the destination that it stands for."""
        routes = {listener: destination for destination, listener in self._routes.items()}
        return {self._main: self._options.server_address, self._mail: None, **routes}

    def port_for(self, destination: HostPort) -> int:
        """Return the port to which connections to a server are redirected."""
        listener = self._routes.pop(destination) if destination in self._routes else listen(0)
        self._routes[destination] = listener
        if len(self._routes) > ROUTES_MAX:
            self._routes.pop(next(iter(self._routes))).close()
        return int(listener.getsockname()[1])

    def wake(self) -> None:
        """Make the main thread look at what has arrived."""
        with suppress(OSError):
            self._alarm_button.send(b"!")

    def accept(self, listener: socket.socket) -> None:
        """Serve a new connection in a thread."""
        client, destination = listener.accept()[0], self.listeners[listener]
        if not self._connections.acquire(blocking=False):
            client.close()
            return

        def serve() -> None:
            """Serve the connection. A client that breaks the protocol only loses it."""
            with client, suppress(OSError, ValueError, TooLongError, http.client.HTTPException):
                if listener is self._mail:
                    self._serve_mail(client)
                else:
                    self._serve(client, destination, is_routed=listener is not self._main)
            self._connections.release()

        threading.Thread(target=serve, daemon=True).start()

    def _serve(self, client: socket.socket, destination: HostPort | None, is_routed: bool) -> None:
        """Read one request and answer it, or pass on a connection that has another protocol."""
        if is_routed and destination and not wait_readable([client], GREETING_SECONDS):
            with socket.create_connection(destination) as server:
                if wait_readable([client, server], 3600)[:1] != [client]:
                    return splice(client, server)
        first = client.recv(1 << 16, socket.MSG_PEEK)
        if first.startswith(PREAMBLE):
            host, port = client.recv(first.index(b"\n") + 1).decode().split()[1:]
            destination = (host, int(port))
            first = client.recv(1 << 16, socket.MSG_PEEK)
        if not REQUEST_LINE.match(first):
            return self._pass_on(client, destination if first else None, b"")
        reader = RecordingReader(client)
        stream = reader.makefile()
        line = stream.readline()
        method, target, _ = line.decode("latin-1").split(" ")
        headers = http.client.parse_headers(stream)
        if not target.startswith(("/", "*")):
            url = urlsplit(f"//{target}" if method == "CONNECT" else target)
            destination = url.hostname or "", url.port or 80
            target = (url.path or "/") + (f"?{url.query}" if url.query else "")
        if destination is None or (is_local(destination[0]) and destination[1] == self.port):
            return client.sendall(
                _refusal("name the application's address with demi races --server")
            )
        if method == "CONNECT":
            if not self._may_reach(destination):
                return client.sendall(_refusal("it cannot stub HTTPS for this client"))
            client.sendall(b"HTTP/1.1 200 Connection established\r\n\r\n")
            return self._serve(client, destination, is_routed=True)
        path, _, query = target.partition("?")
        pairs = [
            (name.lower(), value)
            for name, value in headers.items()
            if name.lower() != "proxy-connection"
        ]
        request = Request(f"{method} {path}", method, path, query, pairs)
        if headers.get("expect", "").lower() == "100-continue":
            client.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
        try:
            if "websocket" not in headers.get("upgrade", "").lower():
                request.body = read_body(stream, headers)
                return self._answer(Exchange(destination, request, client))
        except TooLongError:
            self.passed_on[request.operation] = "its body is too long to be held"
        head = f"{method} {target} HTTP/1.1\r\n".encode("latin-1")
        return self._pass_on(client, destination, head + reader.data[len(line) :])

    def _may_reach(self, destination: HostPort) -> bool:
        """Return whether to connect to a server. One outside is reached only by a test's own request."""
        return self._is_inside(destination) or (self._options.allows_outside and not self.is_racing)

    def _is_inside(self, destination: HostPort) -> bool:
        """Return whether a server belongs to the application or its tests."""
        return is_local(destination[0]) and (
            destination in self._routes or self.is_own_server(destination)
        )

    def _pass_on(self, client: socket.socket, destination: HostPort | None, data: bytes) -> None:
        """Connect a client to its server without looking at what they say."""
        if destination is not None and self._may_reach(destination):
            server = socket.create_connection(destination)
            server.sendall(data)
            splice(client, server)

    def _answer(self, exchange: Exchange) -> None:
        """Get the response to a request, and send it to the client."""
        if self._is_inside(exchange.destination):
            self.arrived.append(exchange)
            self.wake()
        elif self._may_reach(exchange.destination):
            self.forward(exchange)
        else:
            exchange.finish(self.ask_stub(exchange))
        exchange.finished.wait()
        exchange.client.sendall(announce_close(exchange.reply.raw))
        if exchange.reply.rest is not None:
            splice(exchange.client, exchange.reply.rest)

    def forward(self, exchange: Exchange) -> None:
        """Send a request to its destination, and its response to its client, without waiting."""
        answered = threading.Event()
        sending = Sending(exchange.destination, exchange.request, answered.set)

        def finish() -> None:
            """Wait for the response and pass it on."""
            answered.wait()
            exchange.finish(sending.reply or Reply())
            self.wake()

        threading.Thread(target=finish, daemon=True).start()

    def ask_stub(self, exchange: Exchange) -> Reply:
        """Record a request as an effect, and return the stub's response."""
        with self._stub_lock:
            peer = HttpPeer(self.stub, exchange.destination[0], "")
            return Reply(200, peer.feed(encode_request(exchange.request)))

    def _serve_mail(self, client: socket.socket) -> None:
        """Accept mail, without offering TLS."""
        peer = SmtpPeer(self.stub)
        received = RecordingReader(client)
        client.sendall(peer.greeting)
        while not peer.closed and (data := received.read(1 << 16)):
            with self._stub_lock:
                reply = peer.feed(data)
            client.sendall(reply.replace(b"250-STARTTLS\r\n", b""))

    def close(self) -> None:
        """Close all ports, and hang up on the clients that wait."""
        for end in (*self.listeners, self.alarm, self._alarm_button):
            end.close()
        while self.arrived:
            self.arrived.popleft().finish(Reply())


def _refusal(reason: str) -> bytes:
    """Return the response to a request that the proxy does not pass on."""
    body = f"demi does not pass this request on: {reason}\n"
    head = f"HTTP/1.1 502 Bad Gateway\r\nContent-Length: {len(body)}\r\nConnection: close"
    return f"{head}\r\n\r\n{body}".encode()
