"""Serve the stub on threads of an ordinary Python process, such as one that runs a project's tests."""

from __future__ import annotations

import errno
import os
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from demi.webapp.outside.patching import divert_connections
from demi.webapp.outside.peers import HttpPeer, SmtpPeer, open_peer
from demi.webapp.outside.stub import Stub


def install(
    stub: Stub, label: Callable[[], str] = lambda: "", own_hosts: tuple[str, ...] = ()
) -> None:
    """Let the stub answer every connection to an outside host name, for the rest of this process's life.

    Args:
        stub: Records the effects in its `messages`.
        label: Returns the label of the request that is being served; see `Stub.respond`.
        own_hosts: Host names that stay reachable, such as that of the database.
    """
    socket_class: Any = socket.socket
    set_option = socket_class.setsockopt

    def attach(sock: socket.socket, host: str, port: int) -> None:
        """Replace a socket's descriptor with one that a stub thread serves."""
        peer = open_peer(stub, host, port, label())
        if peer is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"no server runs at {host}:{port}")
        # A socket pair needs no listening port, and so also works in a confined process.
        client, server = socket.socketpair()
        with client:
            client.settimeout(sock.gettimeout())
            os.dup2(client.fileno(), sock.fileno(), inheritable=False)
        threading.Thread(target=_serve, args=(server, peer), daemon=True).start()

    def set_option_if_supported(sock: socket.socket, *args: object) -> None:
        """Set a socket option, ignoring those that a diverted socket does not support."""
        try:
            set_option(sock, *args)
        except OSError as error:  # clients set TCP options, which a socket pair does not have
            if error.errno != errno.EOPNOTSUPP:
                raise

    def with_internet_address(get_name: Callable[[socket.socket], object]) -> object:
        """Wrap `getsockname` or `getpeername` so that a diverted socket reports an IPv4 address."""

        def get(sock: socket.socket) -> object:
            """Return a socket's address, or a loopback address if the socket has been diverted."""
            name = get_name(sock)
            is_diverted = sock.family == socket.AF_INET and not isinstance(name, tuple)
            return ("127.0.0.1", 0) if is_diverted else name

        return get

    socket_class.setsockopt = set_option_if_supported
    socket_class.getpeername = with_internet_address(socket_class.getpeername)
    socket_class.getsockname = with_internet_address(socket_class.getsockname)
    divert_connections(attach, own_hosts)


def _serve(connection: socket.socket, peer: HttpPeer | SmtpPeer) -> None:
    """Serve one connection with an HTTP or SMTP peer until either side closes it."""
    with connection, suppress(OSError):
        connection.sendall(peer.greeting)
        while not peer.closed and (data := connection.recv(65536)):
            connection.sendall(peer.feed(data))
