"""Keep the workers of a scene from changing anything outside their run."""

from __future__ import annotations

import random
import socket
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from demi.confinement.child import confine
from demi.confinement.policy import Policy
from demi.interpose.python import filesystem, patching
from demi.machine.disk import Disk
from demi.webapp.scenes.messages import Channel, PrepareScene

_LOOKUPS = ("socket.getaddrinfo", "socket.gethostbyname")
_LOCAL_NAMES = (None, "localhost", "127.0.0.1", b"127.0.0.1")


@dataclass
class _PrivateFiles:
    """What a worker writes stays in its memory, on top of the real files, and ends with it."""

    disk: Disk = field(default_factory=lambda: Disk(time.time))
    random: random.Random = field(default_factory=random.Random)


_files = _PrivateFiles()


def isolate_scene(scene: PrepareScene, channel: Channel, root: str) -> None:
    """Restrict this process and its forks to the copies.

    The kernel enforces that where it can. The checks in Python also hold on other platforms.
    """
    endpoints = tuple(("127.0.0.1", port) for port in scene.ports.values())
    confine(Policy((scene.folder,), endpoints, keep_descriptors=(channel.fileno(),)))

    def refuse_outside(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("socket.connect", "socket.sendto"):
            address = arguments[1]
            if address is not None and tuple(address[:2]) not in endpoints:
                raise ConnectionRefusedError(f"demi keeps racing requests from reaching {address}")
        elif event in _LOOKUPS and arguments[0] not in _LOCAL_NAMES:
            raise socket.gaierror(socket.EAI_NONAME, f"demi does not look up {arguments[0]}")

    sys.addaudithook(refuse_outside)
    sys.dont_write_bytecode = True
    filesystem.register(lambda: _files)
    patching.install(filesystem.TABLE)


def isolate_request(seed: str) -> Callable[[], dict[str, list[Any]]]:
    """Prepare a new worker. Return a function that reads what it has sent to the outside."""
    _files.random.seed(f"files {seed}")
    # Django's test settings collect mail in a list instead of sending it.
    outbox = getattr(sys.modules.get("django.core.mail"), "outbox", [])
    already_sent = len(outbox)

    def read_effects() -> dict[str, list[Any]]:
        mail = [
            {"to": sorted(map(str, sent.recipients())), "subject": str(sent.subject)}
            for sent in outbox[already_sent:]
        ]
        return {"mail": mail} if mail else {}

    return read_effects
