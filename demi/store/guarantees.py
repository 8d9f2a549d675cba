"""Keep the table of guarantees of each search, for the exports and the dashboard."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from demi.core.clusters.guarantees import GuaranteeRow
from demi.store.database import Store, exists, map_current_numbers, open_store

LATEST_TABLES = "guarantees.json"
"""Release 0.10.0 has written this file, with one table for each target."""
Tables = dict[str, list[GuaranteeRow]]


class SearchTable(NamedTuple):
    """`search` is the number of the search, or 0 if that was not stored."""

    search: int
    target: str
    rows: list[GuaranteeRow]


def list_tables(store: Store) -> Iterator[SearchTable]:
    """Yield the tables of all searches, the newest first, with the numbers that their findings have now."""
    current = map_current_numbers(store)
    for table in _read_tables(store):
        rows = []
        for row in table.rows:
            numbers = {current[number] for number in row.findings if number in current}
            rows.append(row._replace(findings=tuple(sorted(numbers))))
        yield table._replace(rows=rows)


def _read_tables(store: Store) -> Iterator[SearchTable]:
    query = "SELECT id, target, guarantees.rows FROM guarantees JOIN campaigns ON id = campaign"
    for search, target, rows in store.rows(f"{query} ORDER BY id DESC"):
        yield SearchTable(search, target, msgspec.json.decode(rows, type=list[GuaranteeRow]))
    try:
        latest = msgspec.json.decode((store.folder / LATEST_TABLES).read_bytes(), type=Tables)
    except OSError, msgspec.DecodeError:
        return
    yield from (SearchTable(0, target, rows) for target, rows in latest.items())


def load_tables(folder: Path) -> Tables:
    """Return the table of each target's latest search."""
    tables: Tables = {}
    if exists(folder):
        with open_store(folder) as store:
            for table in list_tables(store):
                tables.setdefault(table.target, table.rows)
    return tables


def save_table(store: Store, search: int, rows: Sequence[GuaranteeRow]) -> None:
    with store.change() as change:
        values = search, msgspec.json.encode(rows).decode()
        change.execute("INSERT OR REPLACE INTO guarantees VALUES (?, ?)", values)
