"""Remember how many runs each test has had, so that a search with little time begins with the others."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

_FILE = "reached.json"


def load_reached(folder: Path | None) -> dict[str, int]:
    """Return the runs of each test in earlier searches. The file is only a hint, so it may be damaged."""
    if folder is not None:
        with suppress(OSError, msgspec.DecodeError):
            return msgspec.json.decode((folder / _FILE).read_bytes(), type=dict[str, int])
    return {}


def add_reached(folder: Path | None, runs: Mapping[str, int]) -> None:
    """Add the runs of a search, if the folder can be written."""
    if folder is None or not runs:
        return
    known = load_reached(folder)
    known |= {test: known.get(test, 0) + count for test, count in runs.items()}
    with suppress(OSError):
        folder.mkdir(parents=True, exist_ok=True)
        draft = folder / f"{_FILE}.{os.getpid()}"
        draft.write_text(json.dumps(known, sort_keys=True), "ascii")
        draft.replace(folder / _FILE)
