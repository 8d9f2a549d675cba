"""The scratch database server of a recorded race."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest


@contextlib.contextmanager
def server_variables(kind: str) -> Iterator[dict[str, str]]:
    """Run a server of this kind, if one is named, and yield the variable that leads a program to it."""
    if not kind:
        yield {}
        return
    servers = pytest.importorskip("scratch_servers", reason="it needs the development environment")
    with servers.scratch_server(kind) as client:
        if kind == "postgres":
            servers.run_client(
                client, "create role app login createdb; alter database shop owner to app;"
            )
            socket = client[client.index("-h") + 1]
        elif kind == "mariadb":
            socket = next(word for word in client if word.startswith("--socket=")).partition("=")[2]
        else:
            socket = client[-1]
        yield {"STORE_SOCKET": socket}
