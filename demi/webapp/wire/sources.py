"""Learn which source lines have sent a statement: from the preload of Node, or from a comment in its text."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote

_COMMENT = re.compile(r"/\*(?:(?!\*/).)*\*/(?=[\s;]*$)|^\s*/\*.*?\*/", re.DOTALL)
_TAG = re.compile(r"(\w+)='([^']*)'")


class Preload:
    """The files through which demi and `preload.cjs` talk. A file keeps its order with the sockets."""

    def __init__(self, folder: Path) -> None:
        self._state = folder / "state"
        self._calls = folder / "calls"
        self._state.touch()
        self._calls.touch()
        self._wanted = folder / "wanted"
        self._offset = 0
        self._frames: dict[int, list[str]] = {}

    def variables(
        self, root: str, ports: Sequence[int], is_routed: bool, is_open: bool
    ) -> dict[str, str]:
        """Return the variables that load the preload into every Node process, and configure it."""
        script = json.dumps(str(Path(__file__).with_name("preload.cjs")), ensure_ascii=False)
        settings = {
            "state": str(self._state),
            "calls": str(self._calls),
            "wanted": str(self._wanted),
            "root": os.path.realpath(root),
        }
        return {
            "NODE_OPTIONS": f"--require {script} {os.environ.get('NODE_OPTIONS', '')}".strip(),
            "DEMI_PRELOAD": json.dumps(
                {**settings, "ports": ports, "routed": is_routed, "open": is_open}
            ),
        }

    def toggle_racing(self) -> None:
        """Say that racing begins or ends. It goes on while the size of the file is odd."""
        with self._state.open("ab") as file:
            file.write(b".")
        self._frames.clear()

    def extend_timers(self) -> None:
        """Give the running timeouts another period, since demi is about to keep a request waiting."""
        with self._state.open("ab") as file:
            file.write(b"..")

    def want_frames(self, are_wanted: bool) -> None:
        """Say whether the next request needs its source lines, which cost more than the request itself."""
        if are_wanted:
            self._wanted.touch()
        else:
            self._wanted.unlink(missing_ok=True)
            self.frames_of(0)
            self._frames.clear()

    def frames_of(self, port: int) -> list[str]:
        """Return the frames that have last written to the connection from this port."""
        with self._calls.open("rb") as file:
            file.seek(self._offset)
            data = file.read()
        for line in data[: data.rfind(b"\n") + 1].splitlines(keepends=True):
            self._offset += len(line)
            with suppress(ValueError):
                client, frames = json.loads(line)
                self._frames[client] = frames
        return self._frames.get(port, [])


def frames_in_comment(sql: str, root: str) -> list[str]:
    """Return the frame that a comment in the format of sqlcommenter names, if a statement has one."""
    comment = _COMMENT.search(sql) if "*/" in sql else None
    tags = {name: unquote(value) for name, value in _TAG.findall(comment[0])} if comment else {}
    function = "_".join((tags.get("function") or tags.get("action") or "<anonymous>").split())
    place = tags.get("file") or tags.get("source_location") or tags.get("controller", "")
    if line := re.match(r"(.*?:\d+)(:|$)", place):
        place = line[1].removeprefix(os.path.realpath(root) + os.sep)
    return [f"{place} {function}"] if place else []
