"""Read where a Node script awaits, sets timers and writes, from the buffer that `node_sites.cjs` keeps."""

from __future__ import annotations

import json
import os
import struct
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple
from weakref import WeakKeyDictionary

from demi.core.locations import CodePoint
from demi.interpose.processes.heap import find_in_heap
from demi.interpose.processes.process import Process

AGENT_FILE = ".demi-sites.cjs"
_MARKER = b"demi-node-sites!"
_MAX_SITES, _HEADER_WORDS, _TEXT_BYTES = 4096, 8, 1 << 20
_LENGTH, _LAST_WRITE = 4, 5
_WORDS = struct.Struct(f"<{_HEADER_WORDS + 2 * _MAX_SITES}i")

_buffers = WeakKeyDictionary[Process, int]()


class NodeSites(NamedTuple):
    """The stacks that a script has noted, and what has happened at each."""

    stacks: Sequence[tuple[CodePoint, ...]]
    pending: Sequence[int]
    """How many promises that were awaited there are not settled."""
    expired: Sequence[int]
    """How many timers that were set there have expired."""
    last_write: tuple[CodePoint, ...]


@cache
def agent_source() -> bytes:
    return Path(__file__).with_suffix(".cjs").read_bytes()


def with_agent(words: Sequence[str]) -> list[str] | None:
    """Return a command that loads the agent from `AGENT_FILE`, or None unless it starts Node itself."""
    is_node = os.path.basename(words[0]) in ("node", "nodejs")
    return [words[0], "--require", f"./{AGENT_FILE}", *words[1:]] if is_node else None


def read_sites(process: Process) -> NodeSites | None:
    """Return the notes of a stopped process, or None if it keeps none."""
    try:
        address = _buffers.get(process) or next(find_in_heap(process, _MARKER), 0)
        if not address:
            return None
        _buffers[process] = address
        words = _WORDS.unpack(process.read(address, _WORDS.size))
        text = process.read(address + _WORDS.size, min(max(0, words[_LENGTH]), _TEXT_BYTES))
        stacks = [
            tuple(
                CodePoint(str(path), int(line), str(name)) for path, line, name in json.loads(row)
            )
            for row in (b"[]", *text.splitlines())
        ]
        pending, expired = words[_HEADER_WORDS:], words[_HEADER_WORDS + _MAX_SITES :]
        count = len(stacks)
        return NodeSites(stacks, pending[:count], expired[:count], stacks[words[_LAST_WRITE]])
    except (OSError, ValueError, TypeError, IndexError, struct.error):  # It is ending.
        return None
