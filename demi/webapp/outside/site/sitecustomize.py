"""Connect the Python processes of an application to the stub. Their PYTHONPATH names this folder."""

from __future__ import annotations

import errno
import os
import runpy
import socket
import sys

_MIGRATES = frozenset(("migrate", "upgrade"))
"""The arguments of migration commands, whose many statements race with nothing."""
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
    _folder = os.path.dirname(os.path.dirname(__file__))
    _patching = runpy.run_path(os.path.join(_folder, "patching.py"))
    _patching["divert_connections"](_attach, os.environ["DEMI_STUB_OWN_HOSTS"].split(","))
    if not _MIGRATES.intersection(getattr(sys, "orig_argv", ())):
        _sqlite = runpy.run_path(os.path.join(_folder, "sqlite_statements.py"))
        _peer = os.environ["DEMI_STUB_ADDRESS"], int(os.environ["DEMI_STATEMENT_PORT"])
        _classes = runpy.run_path(os.path.join(_folder, "../../databases/sqlite_classes.py"))
        _announce = _sqlite["make_announcer"](_peer)
        _sqlite["announce_statements"](_announce, _classes["intercepting_connection"])
