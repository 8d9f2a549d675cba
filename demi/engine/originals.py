"""Check the original of a finding as well, if the minimizer has replaced its faults.

A replacement shows the same violation, but perhaps for another reason. A fix of that reason would leave the
original failure in place.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from demi.core.errors import DemiError
from demi.engine.recheck import Reproduction
from demi.store.database import Store
from demi.store.findings import GONE, UNCLEAR, Finding, replace_trace
from demi.trace.codec import digest, load, save
from demi.trace.model import Trace


def keep_original(stored: Path, original: Trace) -> None:
    """Save a run beside the stored trace of its finding, if that was made from it by replacing faults."""
    with suppress(DemiError):  # `recheck_with_original` says so if the file is missing.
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
        with suppress(DemiError):  # `recheck_with_original` says so if the file is missing.
            save(load(_original_path(found.trace)), _original_path(stored))
    else:
        keep_original(stored, source)
    return True


def recheck_with_original(stored: Path, check: Callable[[Path], Reproduction]) -> Reproduction:
    """Check the stored trace of a finding. If it passes and has replaced faults, also check its original."""
    result = check(stored)
    if result.verdict != GONE or not load(stored).has_replaced_faults:
        return result
    original = _original_path(stored)
    if not original.is_file():
        reason = f"{result.reason}, but its faults were replaced, and the original run is lost"
        return Reproduction(UNCLEAR, reason, "repeat the search")
    second = check(original)
    if second.verdict == GONE:
        return replace(result, reason=f"{result.reason}; the original run does not fail either")
    reason = second.reason.replace("its minimized run", "it")
    return replace(second, reason=f"its minimized run passes, but as for the original: {reason}")


def _original_path(stored: Path) -> Path:
    return stored.parent / "originals" / stored.name
