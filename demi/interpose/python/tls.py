"""Support `ssl` between Python nodes without encrypting anything.

Both ends of a connection run inside demi, so the bytes travel as plain text and messages keep their
labels. To give programs real certificate errors, peer certificates and ALPN, demi performs one real
handshake in memory between the two ends' `SSLContext`s. It happens as soon as both are known, takes
no event, and its error is raised at the end that came second. That is the client, unless the server
wraps each connection only after accepting it.
"""

from __future__ import annotations

import contextlib
import os
import ssl
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from typing import Any

from demi.interpose.python import filesystem
from demi.interpose.python.patching import PatchTable
from demi.interpose.python.sandbox import unguarded
from demi.machine.tcp import LISTEN

_REAL = {
    name: getattr(ssl.SSLContext, name)
    for name in (
        "wrap_socket",
        "wrap_bio",
        "load_cert_chain",
        "load_verify_locations",
        "set_default_verify_paths",
    )
}
_PENDING_LOADS = "_demi_pending_loads"
_MAX_FLIGHTS = 8  # of one handshake; TLS 1.2 with a client certificate needs three
_node_finders: list[Callable[[], object]] = []


def register(find_running_node: Callable[[], object]) -> None:
    """Add a runtime's function that returns the node whose code is running, or None."""
    _node_finders.append(find_running_node)


def _running_node() -> Any:
    """Return the node whose code is running in any runtime, or None."""
    return next(filter(None, (find() for find in _node_finders)), None)


@dataclass(slots=True)
class TlsEnd:
    """One end of a TLS connection. It answers what programs ask of an `ssl.SSLObject`."""

    context: ssl.SSLContext
    server_side: bool
    server_hostname: str | None = None
    negotiated: ssl.SSLObject | None = None
    """The result of the handshake. None while the context of the other end is unknown."""

    def getpeercert(self, binary_form: bool = False) -> object:
        """Return the peer's certificate, or None if no real handshake was made."""
        return None if self.negotiated is None else self.negotiated.getpeercert(binary_form)

    def selected_alpn_protocol(self) -> str | None:
        """Return the protocol that ALPN has selected, or None if no real handshake was made."""
        return None if self.negotiated is None else self.negotiated.selected_alpn_protocol()

    def cipher(self) -> tuple[str, str, int] | None:
        """Return the negotiated cipher, or a usual one of TLS 1.3 if no real handshake was made."""
        default = "TLS_AES_256_GCM_SHA384", "TLSv1.3", 256
        return default if self.negotiated is None else self.negotiated.cipher()

    def version(self) -> str | None:
        """Return the negotiated TLS version, or TLS 1.3 if no real handshake was made."""
        return "TLSv1.3" if self.negotiated is None else self.negotiated.version()

    def _absent(self, *args: object, **options: object) -> None:
        """Report a feature as absent. Its real value would differ from run to run."""

    compression = get_channel_binding = shared_ciphers = selected_npn_protocol = _absent
    session = None
    session_reused = False

    def transport_info(self) -> dict[str, Any]:
        """Return what `get_extra_info` of an asyncio transport says about its encryption."""
        return {
            "sslcontext": self.context,
            "ssl_object": self,
            "peercert": self.getpeercert(),
            "cipher": self.cipher(),
        }


class TlsConnections:
    """The TLS listeners and connections of one run. Sockets are the simulated ones."""

    def __init__(self) -> None:
        self.ends: dict[Any, TlsEnd] = {}
        self._listeners: dict[tuple[int, int], TlsEnd] = {}
        self._by_addresses: dict[tuple[Any, ...], TlsEnd] = {}

    def listen(self, sock: Any, context: ssl.SSLContext) -> None:
        """Record that all connections to a bound socket use a context."""
        self.ends[sock] = self._listeners[sock.host.index, sock.local[1]] = TlsEnd(context, True)

    def start(self, sock: Any, end: TlsEnd) -> TlsEnd:
        """Begin TLS on a connected socket. Raises `ssl.SSLError` if the handshake fails."""
        node = sock.host.index
        peer_node = sock.wires.find(sock.host, sock.remote)
        own_key = node, sock.local, sock.remote
        peer_key = peer_node, sock.remote, sock.local
        self.ends[sock] = end
        if end.server_side and own_key in self._by_addresses:  # the client has shaken hands
            end.negotiated = self._by_addresses.pop(own_key).negotiated
            return end
        peer = self._by_addresses.pop(peer_key, None)
        if peer is not None:
            _shake_hands(*((peer, end) if end.server_side else (end, peer)), caller=end)
        elif not end.server_side and (peer_node, sock.remote[1]) in self._listeners:
            peer = TlsEnd(self._listeners[peer_node, sock.remote[1]].context, True)
            _shake_hands(end, peer, caller=end)
            self._by_addresses[peer_key] = peer
        else:
            self._by_addresses[own_key] = end
        return end


def _shake_hands(client: TlsEnd, server: TlsEnd, caller: TlsEnd) -> None:
    """Perform a real handshake in memory, and raise the error that the calling end would see."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    for end in (client, server):
        for name, args in vars(end.context).pop(_PENDING_LOADS, ()):
            _REAL[name](end.context, *args)
    wrap = _REAL["wrap_bio"]
    client.negotiated = wrap(client.context, to_client, to_server, False, client.server_hostname)
    server.negotiated = wrap(server.context, to_server, to_client, True)
    for _ in range(_MAX_FLIGHTS):
        for end in (client, server):
            assert end.negotiated is not None
            try:
                end.negotiated.do_handshake()
                end.negotiated.read(1)  # TLS 1.3 rejects a client only after its handshake
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError:
                if end is caller:
                    raise
        if not (to_server.pending or to_client.pending):
            break


class PlainTlsObject:
    """The result of `SSLContext.wrap_bio`, which passes bytes through as they are."""

    def __init__(self, end: TlsEnd, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO) -> None:
        self._end = end
        self._incoming = incoming
        self._outgoing = outgoing
        self._socket = _newest_plain_socket(end.server_side)

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the simulated TLS endpoint."""
        return getattr(self._end, name)

    def do_handshake(self) -> None:
        """Begin simulated TLS on the socket that this object belongs to. Later calls do nothing."""
        sock = self._socket
        self._socket = None
        if sock is not None and not sock.gone:
            sock.wires.tls.start(sock, self._end)

    def read(self, size: int = 1024, buffer: bytearray | memoryview | None = None) -> object:
        """Read incoming bytes as they are. Raise SSLWantReadError if none have arrived."""
        data = self._incoming.read(size)
        if not data and not self._incoming.eof:
            raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "The operation did not complete")
        if buffer is None:
            return data
        buffer[: len(data)] = data
        return len(data)

    def write(self, data: bytes) -> int:
        """Pass bytes to the outgoing buffer without encrypting them, and return their number."""
        return self._outgoing.write(data)

    def pending(self) -> int:
        """Return the number of incoming bytes that have not been read."""
        return self._incoming.pending

    def unwrap(self) -> None:
        """End TLS, for which nothing has to be sent."""


def _newest_plain_socket(accepted: bool) -> Any:
    """Guess the socket that belongs to a pair of memory buffers: programs wrap it right away."""
    host = _running_node()
    for sock in reversed(host.machine.connections):
        is_accepted = sock.local[1] in host.machine.listening
        if is_accepted == accepted and not sock.lost and sock not in sock.wires.tls.ends:
            return sock
    return None


class _TlsSocketMethods:
    """What `ssl.SSLSocket` adds to a socket. It is mixed into the class of a wrapped socket."""

    __slots__ = ()
    end: Any

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the socket's simulated TLS endpoint."""
        if name == "end" or not hasattr(TlsEnd, name):
            raise AttributeError(name)
        return getattr(self.end.wires.tls.ends[self.end], name)

    def connect(self, address: object) -> None:
        """Connect the socket, and begin simulated TLS on the connection."""
        super().connect(address)  # type: ignore[misc]
        connections = self.end.wires.tls
        connections.start(self.end, connections.ends[self.end])

    def listen(self, *backlog: int) -> None:
        """Listen on the socket, and record that its connections use this TLS context."""
        super().listen(*backlog)  # type: ignore[misc]
        self.end.wires.tls.listen(self.end, self.context)

    def accept(self) -> object:
        """Accept a connection, and return it wrapped as the server's end of TLS, with the peer's address."""
        sock, address = super().accept()  # type: ignore[misc]
        return _wrap_socket(self.context, sock, server_side=True), address

    def do_handshake(self, block: bool = False) -> None:
        """Do nothing: the handshake takes no messages, so it has happened already."""

    def read(self, size: int = 1024, buffer: object = None) -> object:
        """Receive up to `size` bytes, into `buffer` if one is given."""
        return self.recv(size) if buffer is None else self.recv_into(buffer, size)

    def write(self, data: object) -> object:
        """Send bytes without encrypting them, and return how many were sent."""
        return self.send(data)

    def pending(self) -> int:
        """Return 0, since no decrypted bytes are ever buffered."""
        return 0

    def unwrap(self) -> _TlsSocketMethods:
        """Return this same socket, since there is no encryption to remove."""
        return self


@cache
def _with_tls_methods(socket_class: type) -> type:
    """Return a subclass of a socket class that adds the methods of `ssl.SSLSocket`."""
    return type("SSLSocket", (_TlsSocketMethods, socket_class), {"__slots__": ()})


def new_end(context: ssl.SSLContext, server_side: bool, server_hostname: str | None) -> TlsEnd:
    """Check the arguments of a wrapping call as `ssl` does, and return the end that it describes."""
    if context.check_hostname and not server_side and not server_hostname:
        raise ValueError("check_hostname requires server_hostname")
    return TlsEnd(context, server_side, server_hostname or None)


def _wrap_socket(
    context: ssl.SSLContext,
    sock: Any,
    server_side: bool = False,
    do_handshake_on_connect: bool = True,
    suppress_ragged_eofs: bool = True,
    server_hostname: str | None = None,
    session: object = None,
) -> object:
    """Implement `SSLContext.wrap_socket` for a simulated socket."""
    end = new_end(context, server_side, server_hostname)
    connections = sock.end.wires.tls
    if sock.end.state == LISTEN:
        connections.listen(sock.end, context)
    elif not sock.end.remote[1]:  # not connected yet
        connections.ends[sock.end] = end
    else:
        try:
            connections.start(sock.end, end)
        except ssl.SSLError:
            sock.close()
            raise
    if not isinstance(sock, _TlsSocketMethods):
        sock.__class__ = _with_tls_methods(sock.__class__)
    return sock


def _wrap_bio(
    context: ssl.SSLContext,
    incoming: ssl.MemoryBIO,
    outgoing: ssl.MemoryBIO,
    server_side: bool = False,
    server_hostname: str | bytes | None = None,
    session: object = None,
) -> PlainTlsObject:
    """Implement `SSLContext.wrap_bio` without encryption."""
    name = server_hostname.decode() if isinstance(server_hostname, bytes) else server_hostname
    return PlainTlsObject(TlsEnd(context, server_side, name), incoming, outgoing)


# ---- certificates, which OpenSSL reads from the real disk


def _written_by_node(path: Any) -> bytes | None:
    """Return the content of a file that exists only on the running node's disk."""
    host = filesystem.running()
    file = host.disk.files.get(os.path.abspath(os.fsdecode(path))) if host and path else None
    return None if file is None else bytes(file.data)


def _load_verify_locations(
    context: ssl.SSLContext, cafile: object = None, capath: object = None, cadata: object = None
) -> None:
    """Postpone loading: clients load hundreds of authorities at every start, and need few."""
    loads = vars(context).setdefault(_PENDING_LOADS, [])
    if (written := _written_by_node(cafile)) is not None:
        loads.append(("load_verify_locations", (None, None, written.decode("ascii", "ignore"))))
        cafile = None
    if cafile or capath or cadata:
        loads.append(("load_verify_locations", (cafile, capath, cadata)))


def _set_default_verify_paths(context: ssl.SSLContext) -> None:
    """Postpone loading the default certificate authorities until a handshake needs them."""
    vars(context).setdefault(_PENDING_LOADS, []).append(("set_default_verify_paths", ()))


@contextlib.contextmanager
def _on_real_disk(path: object) -> Iterator[object]:
    """Yield a real path for a file, using a temporary copy if it exists only on the node's disk."""
    written = _written_by_node(path)
    if written is None:
        yield path
        return
    with unguarded(), filesystem.without_nodes():
        descriptor, copy = tempfile.mkstemp()
        os.write(descriptor, written)
        os.close(descriptor)
    try:
        yield copy
    finally:
        with unguarded(), filesystem.without_nodes():
            os.remove(copy)


def _load_cert_chain(
    context: ssl.SSLContext, certfile: object, keyfile: object = None, password: object = None
) -> None:
    """Implement `SSLContext.load_cert_chain` for files that may be on the node's disk."""
    with _on_real_disk(certfile) as certificate, _on_real_disk(keyfile) as key:
        _REAL["load_cert_chain"](context, certificate, key, password)


def _in_nodes(name: str, replacement: Callable[..., object]) -> tuple[object, str, object]:
    """Return the patch for an `SSLContext` method that uses `replacement` only while a node runs."""

    def method(*args: object, **options: object) -> object:
        """Call the replacement while a node runs, and the real `SSLContext` method otherwise."""
        return (_REAL[name] if _running_node() is None else replacement)(*args, **options)

    method.__name__ = name
    return ssl.SSLContext, name, method


PATCHES = PatchTable(
    [
        _in_nodes("wrap_socket", _wrap_socket),
        _in_nodes("wrap_bio", _wrap_bio),
        _in_nodes("load_cert_chain", _load_cert_chain),
        _in_nodes("load_verify_locations", _load_verify_locations),
        _in_nodes("set_default_verify_paths", _set_default_verify_paths),
    ]
)
"""The replacements of `ssl.SSLContext` methods, which act only while a node runs."""
