"""Divert the outgoing connections of an ordinary Python process, which has real sockets, to a stub.

Names of outside hosts resolve to addresses from a reserved range, connections to these addresses are
handed to a callback, and TLS on them passes plain text through. This file imports only the standard
library, because `site/sitecustomize.py` loads it into the application's own interpreter.
"""

from __future__ import annotations

import ipaddress
import socket
import ssl
from collections.abc import Callable, Collection
from typing import Any

_CIPHER = "TLS_AES_256_GCM_SHA384", "TLSv1.3", 256


def divert_connections(
    attach: Callable[[socket.socket, str, int], None], own_hosts: Collection[str] = ()
) -> None:
    """Patch `socket` and `ssl`, for the rest of this process's life, so that connections to external host
    names reach the stub without TLS.

    Args:
        attach: Connects a socket to the stub, given the outside host and port, or raises OSError.
        own_hosts: Names that are resolved as usual, besides IP addresses and localhost.
    """
    names: dict[str, str] = {}
    socket_class: Any = socket.socket
    context_class: Any = ssl.SSLContext
    resolve = socket.getaddrinfo
    connect = socket_class.connect
    wrap_socket = context_class.wrap_socket
    wrap_bio = context_class.wrap_bio

    def outside_name(host: object) -> str:
        """Return the outside host that a name or an address stands for, or ""."""
        name = host.decode("ascii", "replace") if isinstance(host, bytes) else str(host or "")
        if name in names:
            return names[name]
        is_own = name in own_hosts or name in ("", "localhost", socket.gethostname())
        return "" if is_own or _is_address(name) else name

    def diverted_resolve(host: Any, port: Any, *args: Any, **options: Any) -> object:
        """Resolve an outside host name to a reserved address, and any other name as usual."""
        name = outside_name(host)
        if not name:
            return resolve(host, port, *args, **options)
        known = {value: address for address, value in names.items()}
        address = known.get(name) or f"198.18.{len(names) // 250}.{len(names) % 250 + 1}"
        names[address] = name
        return resolve(address, port, socket.AF_INET, socket.SOCK_STREAM)

    def diverted_connect(sock: socket.socket, address: Any) -> None:
        """Connect a TCP socket to the stub if its address is an outside host, and otherwise as usual."""
        is_tcp = isinstance(address, tuple) and sock.type == socket.SOCK_STREAM
        name = outside_name(address[0]) if is_tcp else ""
        if name:
            attach(sock, name, address[1])
        else:
            connect(sock, address)

    def diverted_wrap_socket(
        context: object, sock: socket.socket, *args: Any, **options: Any
    ) -> object:
        """Skip TLS for a socket to an outside host, since the stub speaks plain text."""
        name = outside_name(options.get("server_hostname"))
        return _PlainSocket(sock, name) if name else wrap_socket(context, sock, *args, **options)

    def diverted_wrap_bio(
        context: object,
        incoming: Any,
        outgoing: Any,
        server_side: bool = False,
        server_hostname: object = None,
        session: object = None,
    ) -> object:
        """Skip TLS for a memory BIO to an outside host, since the stub speaks plain text."""
        name = outside_name(server_hostname)
        if name:
            return _PlainObject(incoming, outgoing, name)
        return wrap_bio(context, incoming, outgoing, server_side, server_hostname, session)

    vars(socket)["getaddrinfo"] = diverted_resolve
    socket_class.connect = diverted_connect
    context_class.wrap_socket = diverted_wrap_socket
    context_class.wrap_bio = diverted_wrap_bio


def _is_address(name: str) -> bool:
    """Return whether a host name is a literal IP address."""
    try:
        ipaddress.ip_address(name.partition("%")[0])
    except ValueError:
        return False
    return True


class _FakeTlsSession:
    """Answers a client's queries about a TLS session that never took place."""

    server_hostname = ""
    server_side = False

    def do_handshake(self) -> None:
        """Do nothing: the simulated connection is not encrypted."""
        pass

    def getpeercert(self, binary_form: bool = False) -> object:
        """Return a minimal certificate for the requested host name, or None in binary form."""
        return None if binary_form else {"subjectAltName": (("DNS", self.server_hostname),)}

    def cipher(self) -> tuple[str, str, int]:
        """Return a fixed cipher description."""
        return _CIPHER

    def version(self) -> str:
        """Return a fixed TLS version."""
        return _CIPHER[1]

    def pending(self) -> int:
        """Return 0: no decrypted bytes are ever buffered."""
        return 0

    def _nothing(self, *args: object) -> None:
        """Return None, for the queries about a TLS session that have no answer."""
        return None

    compression = selected_alpn_protocol = shared_ciphers = get_channel_binding = _nothing


class _PlainSocket(_FakeTlsSession, socket.socket):
    """A replacement for `ssl.SSLSocket` that does not encrypt."""

    def __init__(self, sock: socket.socket, hostname: str) -> None:
        """Take over the descriptor and timeout of `sock`, which is unusable afterwards."""
        timeout = sock.gettimeout()
        super().__init__(sock.family, sock.type, sock.proto, sock.detach())
        self.settimeout(timeout)
        self.server_hostname = hostname
        self._sslobj = _FakeTlsSession()  # httpx asks it for the negotiated protocol

    def unwrap(self) -> socket.socket:
        """Return the socket itself, which has no TLS layer to remove."""
        return self


class _PlainObject(_FakeTlsSession):
    """A replacement for `ssl.SSLObject`, which asyncio and anyio use, that does not encrypt."""

    def __init__(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, hostname: str) -> None:
        self._incoming = incoming
        self._outgoing = outgoing
        self.server_hostname = hostname

    def write(self, data: bytes) -> int:
        """Pass data on to the outgoing buffer unencrypted."""
        return self._outgoing.write(data)

    def read(self, size: int = 1024, buffer: Any = None) -> object:
        """Read from the incoming buffer. Raise SSLWantReadError if it is empty and still open."""
        data = self._incoming.read(size)
        if not data and not self._incoming.eof:
            raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "no data has arrived yet")
        if buffer is None:
            return data
        buffer[: len(data)] = data
        return len(data)

    def unwrap(self) -> None:
        """Do nothing: there is no TLS session to shut down."""
        pass
