"""Keep each race in a temporary folder from the moment at which it is found.

A scene's report reaches the end of the session through the test process and, under pytest-xdist, through
its worker. Ctrl-C or a crash can cut that way at any point, so the session also reads this folder.
"""

from __future__ import annotations

import os
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from demi.webapp.scenes.messages import Race


def spool_race(folder: str, race: Race) -> None:
    """Write a race into the folder. A worker on another machine has none, and relies on its reports."""
    data = msgspec.msgpack.encode(race)
    path = Path(folder, sha256(data).hexdigest())
    if folder:
        with suppress(OSError):
            path.write_bytes(data)
            os.replace(path, path.with_suffix(".race"))


def spooled_races(folder: Path) -> list[Race]:
    """Return the races that were written completely."""
    files = sorted(folder.glob("*.race"))
    return [msgspec.msgpack.decode(file.read_bytes(), type=Race) for file in files]
