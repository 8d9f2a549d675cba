"""Import hooks that let raftos 0.2.6 run on a current Python without changing its source.

It gets an `asyncio.Queue` that still accepts `loop=`, and encryption is disabled so that messages are
readable.
"""

from __future__ import annotations

import asyncio
import sys
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from demi.interpose.asyncio.host import Host

PORT = 8000
LOG_PATH = "/raftos/"
_OFF = ("cryptography", "cryptography.fernet")  # deriving a key takes longer than a run
_hidden: dict[str, Any] = {}


def before_import(host: Host) -> None:
    """Hide the `cryptography` package, so that raftos falls back to no encryption."""
    loaded: dict[str, Any] = sys.modules
    for name in _OFF:
        if loaded.get(name) is not None:
            _hidden[name] = loaded[name]
        loaded[name] = None


def after_import(host: Host) -> None:
    """Undo `before_import`, and give raftos the asyncio arguments that Python 3.10 removed."""
    for name in _OFF:
        del sys.modules[name]
    sys.modules.update(_hidden)
    _hidden.clear()
    host.log.clear()  # its warning that encryption is off
    host.module("raftos.server").asyncio = SimpleNamespace(
        Queue=lambda loop=None: asyncio.Queue(),
        Task=asyncio.Task,
        ensure_future=asyncio.ensure_future,
        get_event_loop=asyncio.get_event_loop,
    )


async def start(host: Host, names: list[str]) -> Any:
    """Configure and register this host's raftos node, and return it."""
    raftos = host.module("raftos")
    raftos.configure(
        {
            "log_path": LOG_PATH,
            "serializer": host.module("raftos.serializers").JSONSerializer,
            "cryptor": host.module("raftos.cryptors").DummyCryptor,
        }
    )
    index = {name: position for position, name in enumerate(names)}
    cluster = [f"10.0.0.{index[name] + 1}:{PORT}" for name in names]
    await raftos.register(cluster[host.index], cluster=cluster)
    return host.module("raftos.server").Node.nodes[-1]
