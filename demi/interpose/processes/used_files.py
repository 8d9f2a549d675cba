"""List the real files of which a world's programs consist."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from demi.core.opened_files import OF_THE_HOST, source_of
from demi.interpose.processes.kernel.process import mapped
from demi.interpose.processes.programs.program import search_path
from demi.interpose.processes.programs.project_files import with_shell_words
from demi.interpose.processes.world import ProcessWorld


def list_used_files(world: ProcessWorld) -> list[Path]:
    """Return the files outside a run that its nodes got copies of, and those that they name or have opened.

    The run must just have begun.
    """
    # This folder also holds demi's substitutes for the files of the system.
    own = f"{world.workspace.path.parent}/"
    paths = {os.path.abspath(path) for path in _list_candidates(world) if path}
    return [
        Path(path)
        for path in sorted(paths)
        if not path.startswith((own, *OF_THE_HOST)) and os.path.isfile(path)
    ]


def _list_candidates(world: ProcessWorld) -> Iterator[str]:
    for host in world.kernel.hosts:
        server = world.servers[host.name]
        folder = world.workspace.path / host.name
        if server.image:  # It has a digest of its own.
            continue
        for copy in folder.rglob("*"):
            for origin in (world.beside, world.beside / server.folder):
                yield source_of(str(origin / copy.relative_to(folder)))
        for word in (word for one in server.releases for word in with_shell_words(one.words)):
            yield shutil.which(word, path=search_path()) or ""
        yield from (source_of(path) for path in host.opened if path.startswith("/"))
        for process in host.processes:
            with suppress(OSError):  # It has ended.
                yield from (part.path for part in mapped(process.pid, " /"))
                yield from map(os.readlink, Path(f"/proc/{process.pid}/fd").iterdir())
