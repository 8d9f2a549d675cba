"""Store which lines the runs of a finding execute, so that later failures can be compared with it."""

from __future__ import annotations

import gzip
import zlib
from contextlib import suppress
from pathlib import Path

import msgspec

from demi.core.atomic_write import write
from demi.core.clusters.run_code import FindingCode
from demi.store.originals import folder_of

_FILE = "lines.json.gz"


def load_code(traces: Path, number: int) -> FindingCode | None:
    """Return the lines of a finding, or None if they are unknown or their file is damaged."""
    try:
        data = gzip.decompress((folder_of(traces, number) / _FILE).read_bytes())
        return msgspec.json.decode(data, type=FindingCode)
    except OSError, EOFError, zlib.error, msgspec.DecodeError:
        return None


def save_code(traces: Path, number: int, code: FindingCode) -> None:
    """Store the lines of a finding. Without them, its further failures are only minimized more often."""
    data = msgspec.json.encode(code, order="deterministic")
    with suppress(OSError):
        write(folder_of(traces, number) / _FILE, gzip.compress(data, 6, mtime=0))
