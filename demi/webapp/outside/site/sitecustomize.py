"""Connect the Python processes of an application to the stub. Their PYTHONPATH names this folder."""

from __future__ import annotations

import errno
import os
import runpy
import socket

_connect = socket.socket.connect


def _attach(sock: socket.socket, host: str, port: int) -> None:
    """Connect to the stub's port for the protocol that the given port stands for."""
    pairs = (pair.split("=") for pair in os.environ["DEMI_STUB_PORTS"].split(","))
    stub_ports = {name: int(number) for name, number in pairs}
    stub_port = stub_ports.get(str(port), stub_ports["*"])
    if not stub_port:
        raise ConnectionRefusedError(errno.ECONNREFUSED, f"no server runs at {host}:{port}")
    _connect(sock, (os.environ["DEMI_STUB_ADDRESS"], stub_port))


if "DEMI_STUB_ADDRESS" in os.environ:
    _patching = runpy.run_path(
        os.path.join(os.path.dirname(os.path.dirname(__file__)), "patching.py")
    )
    _patching["divert_connections"](_attach, os.environ["DEMI_STUB_OWN_HOSTS"].split(","))
