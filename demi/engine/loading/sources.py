"""Add to a run what the project's store knows about it, for `demi export` and the dashboard alike."""

from __future__ import annotations

from pathlib import Path

from demi.engine.loading.references import find_finding_of
from demi.export.steps import Source
from demi.store.database import open_store
from demi.store.guarantees import list_tables
from demi.trace.model import Trace


def read_source(
    trace: Trace,
    name: str,
    store_folder: Path | None,
    *,
    original: Trace | None = None,
    path: str = "",
    is_known: bool = False,
) -> Source:
    """Return a run with its finding, and with the table of the latest search that has shown that."""
    found = find_finding_of(store_folder, trace)
    if found is None or store_folder is None:
        return Source(trace, name, original, path, is_known)
    with open_store(store_folder) as store:
        tables = (table.rows for table in list_tables(store))
        own = (rows for rows in tables if any(found.id in row.findings for row in rows))
        return Source(trace, name, original, path, is_known, found.id, guarantees=next(own, ()))
