"""Keep the findings that a project has already, so that only new ones fail its tests.

An accepted entry says that an anomaly is intended. A baseline says only that a defect is known.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from demi.core.errors import UsageError
from demi.core.invariant import Severity
from demi.webapp.project_file import TomlFile

FILE_NAME = "demi-baseline.toml"
_HEADING = """\
# The findings that were known when `--demi-races-baseline` last ran. They do not fail the tests.
# Remove an entry once its defect is fixed.
"""
_SEVERITIES = [severity.value for severity in Severity]


class KnownFinding(NamedTuple):
    """A finding, as far as the baseline tells it from others."""

    fingerprint: str
    severity: str
    tables: tuple[str, ...]
    test: str

    def covers(self, other: KnownFinding) -> bool:
        """Return whether another finding is this one, and neither more severe nor wrong in more tables."""
        is_milder = _SEVERITIES.index(other.severity) >= _SEVERITIES.index(self.severity)
        return (
            self.fingerprint == other.fingerprint
            and is_milder
            and {*other.tables} <= {*self.tables}
        )


@dataclass(frozen=True, slots=True)
class Baseline:
    """The content of a baseline's file, which need not exist."""

    path: Path
    entries: tuple[KnownFinding, ...] = ()

    @classmethod
    def load(cls, folder: Path) -> Baseline:
        """Read the nearest file in a folder or above it, within its repository. Raises UsageError."""
        for parent in (folder.absolute(), *folder.absolute().parents):
            if (parent / FILE_NAME).is_file():
                tables = TomlFile.read(parent / FILE_NAME).entries("finding", KnownFinding._fields)
                return cls(parent / FILE_NAME, tuple(_read_entry(*entry) for entry in tables))
            if (parent / ".git").exists():
                break
        return cls(folder / FILE_NAME)

    def covers(self, finding: KnownFinding) -> bool:
        """Return whether a finding is known."""
        return any(entry.covers(finding) for entry in self.entries)

    def extend(self, findings: Iterable[KnownFinding]) -> Baseline:
        """Write the file with further findings. Its entries stay, since only some tests may have run."""
        new = [finding for finding in findings if not self.covers(finding)]
        old = [entry for entry in self.entries if not any(other.covers(entry) for other in new)]
        entries = tuple(sorted([*old, *new]))
        lines = [_HEADING]
        for entry in entries:
            fields = entry._asdict().items()
            lines += [
                "[[finding]]",
                *(f"{k} = {json.dumps(v, ensure_ascii=False)}" for k, v in fields),
                "",
            ]
        draft = self.path.with_suffix(".tmp")
        try:
            draft.write_text("\n".join(lines), "utf-8")
            os.replace(draft, self.path)
        except OSError as error:
            raise UsageError(
                f"the baseline cannot be written: {error}", where=str(self.path)
            ) from None
        return Baseline(self.path, entries)


def _read_entry(table: object, location: str) -> KnownFinding:
    """Validate one `[[finding]]` table."""
    match table:
        case {"fingerprint": str(fingerprint), "severity": str(severity), **rest} if (
            severity in _SEVERITIES and isinstance(tables := rest.get("tables", []), list)
        ):
            return KnownFinding(
                fingerprint, severity, tuple(map(str, tables)), str(rest.get("test", ""))
            )
    raise UsageError(
        "this entry of the baseline needs a fingerprint, a severity and a list of tables",
        where=location,
        remedy="remove the entry, and run the tests with --demi-races-baseline",
    )
