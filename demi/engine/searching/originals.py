"""Replace the trace of a finding by a minimized one, without losing its original."""

from __future__ import annotations

from demi.core.target import EPISODES
from demi.engine.headlines import remember_headline
from demi.store.database import Store
from demi.store.findings import Finding, replace_trace
from demi.store.originals import add_original, migrate_original
from demi.trace.model import Trace


def is_worth_keeping(original: Trace, minimized: Trace) -> bool:
    """Return whether minimizing may have changed why a run fails, so that a fix must pass both."""
    has_replaced = minimized.has_replaced_faults and not original.has_replaced_faults
    return has_replaced or original.header.strategy == EPISODES


def store_trace(store: Store, found: Finding, trace: Trace) -> bool:
    """Give a finding another trace, unless another command has just done so. Return whether it has it now."""
    if (path := replace_trace(store, found, trace)) is not None:
        remember_headline(store, path)
    return path is not None


def store_minimized(store: Store, found: Finding, source: Trace, minimized: Trace) -> bool:
    """Replace `source`, the trace of a finding, by one minimized from it. Return whether that was done."""
    if source.has_replaced_faults and not minimized.has_replaced_faults:
        return False  # It would no longer say that its original must be checked.
    if not store_trace(store, found, minimized):
        return False
    migrate_original(found)
    if is_worth_keeping(source, minimized):
        add_original(found, source)
    return True
