"""Keep some failing runs of each finding as they were before minimization.

Minimizing can turn one bug into another with the same symptom. A fix is therefore checked against the
originals as well.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Protocol

from demi.core.atomic_write import remove
from demi.trace.codec import digest, load, save
from demi.trace.model import Trace

MAX_ORIGINALS = 4
MAX_ORIGINAL_BYTES = 20 << 20
"""The limits for one finding. Its first original is kept whatever its size."""
_PATTERN = "*.jsonl.gz"


class Finding(Protocol):
    """What locates the files of a finding."""

    @property
    def id(self) -> int: ...

    @property
    def members(self) -> tuple[int, ...]: ...

    @property
    def trace(self) -> Path: ...


def folder_of(traces: Path, number: int) -> Path:
    """Return the folder for the further files of a finding, given that of the store's traces."""
    return traces / "originals" / str(number)


def _find_unnumbered(finding: Finding) -> list[Path]:
    """Return the one original that releases up to 0.6.0 kept, under the name of the finding's trace."""
    path = finding.trace.parent / "originals" / finding.trace.name
    return [path] if path.is_file() else []


def migrate_original(finding: Finding) -> None:
    """Copy such an original into the finding's folder, where it is still found once the trace changes."""
    for path in _find_unnumbered(finding):
        add_original(finding, load(path))


def list_originals(finding: Finding) -> list[Path]:
    """Return the original runs of a finding and of those merged into it, the oldest first."""
    traces = finding.trace.parent
    found = _find_unnumbered(finding)
    for number in (finding.id, *finding.members):
        found += sorted(folder_of(traces, number).glob(_PATTERN))
    return found


def add_original(finding: Finding, original: Trace) -> bool:
    """Keep a run with its finding, and return False if the limits forbid that. Raises TraceError."""
    folder = folder_of(finding.trace.parent, finding.id)
    kept = [*folder.glob(_PATTERN)]
    name = f"{digest(original)}.jsonl.gz"
    if any(path.name.endswith(name) for path in kept):
        return True
    if len(kept) >= MAX_ORIGINALS:
        return False
    path = folder / f"{len(kept) + 1}-{name}"
    save(original, path)
    if kept and sum(file.stat().st_size for file in (*kept, path)) > MAX_ORIGINAL_BYTES:
        remove(path)
        return False
    return True


def delete_files(traces: Path, number: int) -> None:
    """Delete the further files of a finding."""
    for path in folder_of(traces, number).glob("*"):
        with suppress(OSError):
            remove(path)
