"""Keep the original of a finding, if the minimizer has replaced its faults.

A replacement shows the same violation, but perhaps for another reason. A fix of that reason would leave the
original failure in place.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from demi.core.errors import DemiError
from demi.store.database import Store
from demi.store.findings import Finding, replace_trace
from demi.trace.codec import digest, load, save
from demi.trace.model import Trace


def keep_original(stored: Path, original: Trace) -> None:
    """Save a run beside the stored trace of its finding, if that was made from it by replacing faults."""
    with suppress(DemiError):  # `recheck_stored` says so if the file is missing.
        minimized = load(stored)
        if minimized.has_replaced_faults and minimized.header.parent == digest(original):
            save(original, _original_path(stored))


def store_minimized(store: Store, found: Finding, source: Trace, minimized: Trace) -> bool:
    """Replace `source`, the trace of a finding, by one minimized from it. Return whether that was done.

    However often a finding is minimized, its original stays the run before any fault was replaced.
    """
    if source.has_replaced_faults and not minimized.has_replaced_faults:
        return False  # Its original would no longer be checked.
    stored = replace_trace(store, found, minimized)
    if stored is None:
        return False
    if source.has_replaced_faults:
        with suppress(DemiError):  # `recheck_stored` says so if the file is missing.
            save(load(_original_path(found.trace)), _original_path(stored))
    else:
        keep_original(stored, source)
    return True


def _original_path(stored: Path) -> Path:
    return stored.parent / "originals" / stored.name
