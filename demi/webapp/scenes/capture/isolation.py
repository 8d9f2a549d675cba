"""Keep the workers of a scene from changing anything outside their run."""

from __future__ import annotations

import os
import random
import re
import socket
import sys
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any

from demi.confinement.child import confine
from demi.confinement.clients import loaded_database_clients
from demi.confinement.policy import Policy
from demi.databases.model import SceneError
from demi.interpose.python import filesystem, patching
from demi.machine.disk import Disk
from demi.webapp.scenes.messages import Channel, PrepareScene

LOOPBACK = "127.0.0.1"
_LOOKUPS = ("socket.getaddrinfo", "socket.gethostbyname")
_NEEDS_NO_LOOKUP = re.compile(r"localhost|[\d.]*")
_NEW_PROGRAMS = ("subprocess.Popen", "os.system", "os.exec", "os.posix_spawn")
_COMPILED_DRIVERS = ("psycopg", "psycopg2", "MySQLdb", "mariadb")
"""Drivers whose connections Python does not see, but whose `connect` demi can check."""


@dataclass
class _PrivateFiles:
    """The files that a worker has written, kept in its memory on top of the real files."""

    disk: Disk = field(default_factory=lambda: Disk(time.time))
    random: random.Random = field(default_factory=random.Random)


_files = _PrivateFiles()


def isolate_scene(scene: PrepareScene, channel: Channel) -> None:
    """Confine this process and its forks to the scene's folder and its private database copies.

    The kernel enforces that where it can. The checks in Python also hold on other platforms.
    """
    endpoints = tuple((LOOPBACK, port) for port in scene.ports.values())
    enforced = confine(Policy((scene.folder,), endpoints, keep_descriptors=(channel.fileno(),)))
    if not enforced.connections:
        _check_compiled_drivers(scene.ports.values())

    def refuse_outside(event: str, arguments: tuple[Any, ...]) -> None:
        """An audit hook that refuses connections, DNS lookups and subprocesses that would leave the run."""
        if event in ("socket.connect", "socket.sendto"):
            address = arguments[1]
            if address is not None and tuple(address[:2]) not in endpoints:
                raise ConnectionRefusedError(f"demi keeps racing requests from reaching {address}")
        elif event in _LOOKUPS and not _NEEDS_NO_LOOKUP.fullmatch(os.fsdecode(arguments[0] or "")):
            raise socket.gaierror(socket.EAI_NONAME, f"demi does not look up {arguments[0]}")
        elif event in _NEW_PROGRAMS and not (enforced.connections and enforced.files):
            raise PermissionError("demi cannot confine a subprocess on this system")

    sys.addaudithook(refuse_outside)
    sys.dont_write_bytecode = True
    filesystem.register(lambda: _files)
    patching.install(filesystem.TABLE)


def _check_compiled_drivers(ports: Collection[int]) -> None:
    """Let compiled drivers connect only where Django or SQLAlchemy was told to: to a proxy."""
    for client in loaded_database_clients():
        if not client.startswith(_COMPILED_DRIVERS):
            raise SceneError(
                f"this system cannot keep the compiled client {client} from its server"
            )

    def checked(real: Callable[..., object]) -> Callable[..., object]:
        """Wrap a driver's `connect` so that it accepts only the proxies of the database copies."""

        def connect(*arguments: object, **options: Any) -> object:
            """Connect only to an allowed loopback port, and refuse any other database."""
            if options.get("host") != LOOPBACK or int(options.get("port") or 0) not in ports:
                raise ConnectionRefusedError(
                    "demi keeps racing requests from reaching a real database"
                )
            return real(*arguments, **options)

        return connect

    for module in filter(None, map(sys.modules.get, _COMPILED_DRIVERS)):
        classes = (getattr(module, name, None) for name in ("Connection", "AsyncConnection"))
        for owner in (module, *classes):
            if (real := getattr(owner, "connect", None)) is not None:
                setattr(owner, "connect", checked(real))  # noqa: B010 - the owners have no common type


def isolate_request(seed: str) -> None:
    """Discard the files that earlier requests wrote, and give temporary files names of their own."""
    _files.disk = Disk(time.time)
    _files.random.seed(seed)
