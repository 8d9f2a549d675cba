"""Collect the lines that a threaded program prints. `python/output.py` routes them here."""

from __future__ import annotations

from collections import deque
from functools import partial

from demi.interpose.python.output import NodeStream, register_streams
from demi.interpose.threads.host import CURRENT

MAX_LINES = 1000
"""How many lines of one step are kept; the latest ones."""
MAX_LINE_LENGTH = 2000
_STREAM_NAMES = "stdout", "stderr"

register_streams(lambda: None if CURRENT.inside is None else CURRENT.inside.streams)


class CapturedOutput:
    """The standard output and standard error of one node."""

    def __init__(self) -> None:
        self.lines: deque[str] = deque(maxlen=MAX_LINES)
        """The complete lines, each after the name of its stream."""
        self.own = tuple(NodeStream(name, partial(self._receive, name)) for name in _STREAM_NAMES)
        self._unfinished: dict[str, str] = {}

    def _receive(self, stream: str, text: str) -> None:
        """Split text that was written to a stream into lines and store the complete ones."""
        if not CURRENT.dying:
            *lines, rest = (self._unfinished.get(stream, "") + text).split("\n")
            self.lines.extend([f"{stream}: {line[:MAX_LINE_LENGTH]}" for line in lines])
            self._unfinished[stream] = rest[-MAX_LINE_LENGTH:]

    def take(self) -> list[str]:
        """Return the lines that were printed since the last call."""
        lines = list(self.lines)
        self.lines.clear()
        return lines

    def clear(self) -> None:
        """Forget everything, for a new run."""
        self.lines.clear()
        self._unfinished.clear()
