"""Read where a Node script awaits, sets timers, writes and listens, as `node_sites.cjs` notes it, and
which code it has run, as `node_lines.cjs` does.
"""

from __future__ import annotations

import json
import os
import struct
from collections.abc import Callable, Sequence
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple
from weakref import WeakKeyDictionary

from demi.core.locations import CodePoint
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.languages.heap import find_in_heap

AGENT_FILE = ".demi-sites.cjs"
LAST_NOTES_FILE = ".demi-sites"
LINES_AGENT_FILE = ".demi-lines.cjs"
_LINES_FILE = ".demi-lines"
_MARKER = b"demi-node-sites!"
_MAX_SITES = 4096
_HEADER_WORDS = 8
_TEXT_BYTES = 1 << 20
_LENGTH = 4
_LAST_WRITE = 5
_AWAIT_HELPERS = "__awaiter", "adopt", "step", "fulfilled", "rejected", ""
_AWAIT_HELPER_LINES = 4
_WORDS = struct.Struct(f"<{_HEADER_WORDS + 3 * _MAX_SITES}i")

_buffers = WeakKeyDictionary[Process, int]()


class NodeSites(NamedTuple):
    """The stacks that a script has noted, and what has happened at each."""

    stacks: Sequence[tuple[CodePoint, ...]]
    pending: Sequence[int]
    """How many promises that were awaited there are not settled."""
    expired: Sequence[int]
    """How many timers that were set there have expired."""
    handled: Sequence[int]
    """How often a listener that was added there has learned that a connection is lost."""
    last_write: tuple[CodePoint, ...]


@cache
def agent_source() -> bytes:
    return Path(__file__).with_suffix(".cjs").read_bytes()


@cache
def lines_agent_source() -> bytes:
    return Path(__file__).with_name("node_lines.cjs").read_bytes()


def read_words_run(folder: Path) -> list[tuple[CodePoint, int]]:
    """Return the words of a script's source that have run, each as its line and its offset in the file.

    They are ordered by the turn of the event loop in which they first ran.
    """
    try:
        rows = map(json.loads, (folder / _LINES_FILE).read_bytes().splitlines())
        return [
            (CodePoint(str(path), int(line), str(name)), int(offset))
            for path, name, words in rows
            for line, offset in words
        ]
    except OSError, ValueError, TypeError:
        return []


def with_agent(words: Sequence[str]) -> list[str] | None:
    """Return a command that loads the agent from `AGENT_FILE`, or None unless it starts Node itself."""
    is_node = os.path.basename(words[0]) in ("node", "nodejs")
    return [words[0], "--require", f"./{AGENT_FILE}", *words[1:]] if is_node else None


def read_sites(process: Process) -> NodeSites | None:
    """Return the notes of a stopped process, or None if it keeps none."""
    try:
        address = _buffers.get(process) or next(find_in_heap(process, _MARKER), 0)
    except OSError:  # It is ending.
        return None
    if not address:
        return None
    _buffers[process] = address
    return _parse(lambda offset, size: process.read(address + offset, size))


def read_last_sites(folder: Path) -> NodeSites | None:
    """Return the notes that a script has left in its folder when it failed, or None."""

    def read(offset: int, size: int) -> bytes:
        with (folder / LAST_NOTES_FILE).open("rb") as file:
            return os.pread(file.fileno(), size, offset)

    return _parse(read) if (folder / LAST_NOTES_FILE).is_file() else None


def without_await_helpers(stack: Sequence[CodePoint]) -> tuple[CodePoint, ...]:
    """Remove the frames of the function by which TypeScript emulates `await`.

    It has a few lines, and is entered through `__awaiter`, or through a callback that calls `step`.
    """
    entries = [
        point
        for inner, point in pairwise([*stack[:1], *stack])
        if point.function == "__awaiter"
        or (inner.function == "step" and point.function in ("fulfilled", "rejected"))
    ]
    return tuple(
        point
        for point in stack
        if not any(
            point.path == entry.path
            and abs(point.line - entry.line) <= _AWAIT_HELPER_LINES
            and point.function in _AWAIT_HELPERS
            for entry in entries
        )
    )


def _parse(read: Callable[[int, int], bytes]) -> NodeSites | None:
    """Decode a buffer, given a function that reads so many bytes at an offset. Return None if that fails."""
    try:
        words = _WORDS.unpack(read(0, _WORDS.size))
        text = read(_WORDS.size, min(max(0, words[_LENGTH]), _TEXT_BYTES))
        stacks = [
            without_await_helpers(
                [CodePoint(str(path), int(line), str(name)) for path, line, name in json.loads(row)]
            )
            for row in (b"[]", *text.splitlines())
        ]
        pending, expired, handled = (
            words[_HEADER_WORDS + column * _MAX_SITES :][: len(stacks)] for column in range(3)
        )
        return NodeSites(stacks, pending, expired, handled, stacks[words[_LAST_WRITE]])
    except OSError, ValueError, TypeError, IndexError, struct.error:
        return None
