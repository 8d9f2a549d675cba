"""Read a span's attributes by OpenTelemetry's semantic conventions for HTTP, RPC and messaging.

Most attributes have been renamed once or twice, and SDKs of every age are in use. Each tuple of names has
today's first.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPMethod
from urllib.parse import urlsplit

from demi.core.calls import GRPC, UNKNOWN_PATH

RECEIVE = "receive"
PROCESS = "process"
_OTHER = "_OTHER"
"""The value of a method that the instrumentation does not know. Another attribute has the real one."""
_METHOD = "http.request.method", "http.request.method_original", "http.method"
_TARGET = "url.path", "http.target"
_URL = "url.full", "http.url"
_ROUTE = "http.route", "url.template"
_STATUS = "http.response.status_code", "http.status_code"
_RPC_METHOD = "rpc.method", "rpc.method_original"
_RPC_STATUS = (
    "rpc.status_code",
    "rpc.response.status_code",
    "rpc.grpc.status_code",
    "rpc.connect_rpc.error_code",
)
_RPC_SYSTEM = "rpc.system.name", "rpc.system"
_OPERATION = "messaging.operation.type", "messaging.operation"
_DESTINATION = "messaging.destination.name", "messaging.destination", "messaging.source.name"
_PEER_SERVICE = "service.peer.name", "peer.service"
_HOST = "server.address", "net.peer.name", "net.sock.peer.name", "peer.hostname"
_ADDRESS = "network.peer.address", "net.sock.peer.addr", "net.peer.ip"
_SYSTEM = "db.system.name", "db.system", *_DESTINATION, "messaging.system"
_OLD_OPERATIONS = {"publish": "send", "deliver": PROCESS}


@dataclass(frozen=True, slots=True)
class Attributes:
    """The attributes of a span, with its name, in which some instrumentations put the same facts."""

    values: Mapping[str, object]
    span_name: str

    def _read(self, names: Iterable[str]) -> str:
        """Return the value of the first of these attributes that the span has, or ""."""
        given = (self.values.get(name) for name in names)
        return next((str(value) for value in given if value not in (None, "", _OTHER)), "")

    @property
    def http_method(self) -> str:
        named = self.span_name.removeprefix("HTTP ").partition(" ")[0]
        return self._read(_METHOD) or (named if named in HTTPMethod else "")

    @property
    def http_path(self) -> str:
        """The path without its query, else the route, or "" if neither was recorded."""
        if target := self._read(_TARGET):
            if "://" not in target.partition("?")[0]:  # A request to a proxy has the whole URL.
                return re.split("[?#]", target)[0]
            return _split_url(target)[1]
        if url := self._read(_URL):
            return _split_url(url)[1]
        named = self.span_name.rpartition(" ")[2].partition("?")[0]
        return self._read(_ROUTE) or (named if named.startswith("/") else "")

    @property
    def rpc_name(self) -> str:
        """The service without its package, and the method, as in `Bank/Pay`; or ""."""
        method = self._read(_RPC_METHOD)
        if not method and self._read(_RPC_SYSTEM) and "/" in self.span_name:
            method = self.span_name
        service, _, name = method.lstrip("/").rpartition("/")
        service = (service or self._read(["rpc.service"])).rpartition(".")[2]
        return f"{service}/{name}" if service and name else name

    @property
    def messaging_operation(self) -> str:
        """What the span does with a message, such as `send`, `RECEIVE` or `PROCESS`; or ""."""
        operation = self._read(_OPERATION)
        return _OLD_OPERATIONS.get(operation, operation)

    @property
    def is_request(self) -> bool:
        """Whether the span is one of HTTP or RPC."""
        return bool(self.http_method or self.rpc_name)

    @property
    def lacks_path(self) -> bool:
        return bool(self.http_method) and not (self.http_path or self.rpc_name)

    @property
    def label(self) -> str:
        """The name of the call as a run of demi would have it, or else that of the span."""
        if self.rpc_name:
            return self.rpc_name
        if self.http_method:
            return f"{self.http_method} {self.http_path or UNKNOWN_PATH}"
        destination = self._read(_DESTINATION)
        if self.messaging_operation and destination:
            return f"{self.messaging_operation} {destination}"
        return self.span_name

    @property
    def status(self) -> str:
        """The recorded HTTP status, or the one that a gRPC status stands for; or ""."""
        code = self._read(_RPC_STATUS).upper().replace("CANCELED", "CANCELLED")
        by_number = dict(enumerate(GRPC.values()))
        is_grpc_number = code.isdecimal() and self._read(_RPC_SYSTEM) in ("", "grpc")
        if status := by_number.get(int(code)) if is_grpc_number else GRPC.get(code):
            return str(status)
        http = self._read(_STATUS)
        return http if len(http) == 3 and http.isdecimal() else ""

    @property
    def has_error(self) -> bool:
        return bool(self._read(["error.type"])) or self._read(["otel.status_code"]) == "ERROR"

    @property
    def has_anonymous_peer(self) -> bool:
        """Whether a request went to an address, which unlike a bare host name does not name a service."""
        if self._read(_PEER_SERVICE) or not self.is_request:
            return False
        return self.peer in ("", "localhost") or "." in self.peer or ":" in self.peer

    @property
    def peer(self) -> str:
        """The best name for whom a client or producer has called, or ""."""
        host = self._read(_HOST) or _split_url(self._read(_URL))[0]
        host = host or _split_url(f"//{self._read(['http.host'])}")[0]
        return self._read(_PEER_SERVICE) or host or self._read(_SYSTEM) or self._read(_ADDRESS)


def _split_url(url: str) -> tuple[str, str]:
    """Return the host and the path of a URL, both empty if it is malformed."""
    with suppress(ValueError):
        parts = urlsplit(url)
        return parts.hostname or "", parts.path or "/"
    return "", ""
