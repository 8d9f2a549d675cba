"""Let a build tool say how it would start each test binary, without starting any.

`go test -exec` and Cargo's `runner` put a program of one's choice in front of each binary. The tool thus
interprets its own flags, and demi needs no table of them.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

_SCRIPT = """\
record=$(mktemp -d "$(dirname "$0")/command.XXXXXX") || exit
printf '%s\\0' "$(pwd -P)" "$@" > "$record/words"
env -0 > "$record/environment"
ln "$1" "$record/program" 2> /dev/null || cp "$1" "$record/program"
"""


class Captured(NamedTuple):
    """The start of a test binary. `copy` has its content, which a tool may have removed since."""

    folder: str
    words: tuple[str, ...]
    environment: dict[str, str]
    copy: Path


def write_recorder(scratch: Path) -> str:
    """Write the shell script that records a start in a scratch folder, and return its path."""
    script = scratch / "record.sh"
    script.write_text(_SCRIPT, "ascii")
    return str(script)


def read_captured(scratch: Path) -> list[Captured]:
    """Return the recorded starts, sorted by folder."""
    found = []
    for record in scratch.glob("command.*"):
        folder, *words = _read_fields(record / "words")
        environment = dict(one.partition("=")[::2] for one in _read_fields(record / "environment"))
        found.append(Captured(folder, (*words,), environment, record / "program"))
    return sorted(found, key=lambda one: (one.folder, one.words))


def _read_fields(path: Path) -> list[str]:
    return os.fsdecode(path.read_bytes()).split("\0")[:-1]
