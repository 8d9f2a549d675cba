"""Keep the table of guarantees of each target's latest search, for the exports."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec

from demi.core.atomic_write import write
from demi.core.clusters.guarantees import GuaranteeRow

FILE = "guarantees.json"
Tables = dict[str, list[GuaranteeRow]]


def load_tables(folder: Path | None) -> Tables:
    """Return the table of each target. A damaged file has none, and the next search replaces it."""
    if folder is None:
        return {}
    try:
        return msgspec.json.decode((folder / FILE).read_bytes(), type=Tables)
    except (OSError, msgspec.DecodeError):
        return {}


def save_table(folder: Path, target: str, rows: Sequence[GuaranteeRow]) -> None:
    write(folder / FILE, msgspec.json.encode({**load_tables(folder), target: [*rows]}))
