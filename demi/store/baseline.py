"""Keep the findings that a project has already, so that only new ones fail its commands.

An accepted entry says that an anomaly is intended. A baseline says only that a defect is known.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.atomic_write import write
from demi.core.errors import UsageError
from demi.core.fingerprint_migration import translate
from demi.core.identity import Identity, is_covered
from demi.core.invariant import Behaviour, Severity
from demi.core.toml_files import TomlFile

FILE_NAME = "demi-baseline.toml"
VERSION = 4
"""An entry of an earlier version that has no behaviour, or no `flaky`, just covers more. Its notes are
migrated by `_raise_note`."""
_LAST_VERSION_WITH_LOW_GRADES = 3
_ASSUMED_RELEASE = (0, 8)
"""A baseline does not say which release has written it. With the names of an earlier one, the entry of a
cycle of transactions would hide every lost append."""
_HEADING = """\
# The findings that were known when `--baseline` was last given. They fail no command of demi.
# Remove an entry once its defect is fixed.
version = {version}
"""
_KEYS = (
    "fingerprint",
    "severity",
    "grade",
    "operations",
    "client",
    "places",
    "tables",
    "flaky",
    "test",
)


class KnownFinding(NamedTuple):
    """An entry of the baseline. `test` has shown it, and is named only for the reader."""

    identity: Identity
    test: str = ""

    def as_toml(self) -> str:
        """Return the entry's `[[finding]]` table."""
        return "\n".join(["[[finding]]", *self.list_fields(), ""])

    def list_fields(self) -> list[str]:
        """Return the lines of that table."""
        identity = self.identity
        values: dict[str, object] = {
            "fingerprint": identity.fingerprint,
            "severity": identity.severity.value,
        }
        if (behaviour := identity.behaviour) is not None:
            values["grade"] = behaviour.grade
            values["operations"] = behaviour.operations
            values["client"] = behaviour.client
            values["places"] = behaviour.places
        else:
            values["tables"] = identity.tables
        values["flaky"] = identity.is_flaky
        values["test"] = self.test
        return [f"{key} = {_toml(value)}" for key, value in values.items() if value]


def _toml(value: object) -> str:
    """Spell a boolean, a string or a list of strings in TOML, which unlike JSON forbids the character DEL."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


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
                file = TomlFile.read(parent / FILE_NAME)
                _check_version(file)
                tables = file.entries("finding", _KEYS)
                entries = [_read_entry(*entry) for entry in tables]
                if (file.get("version") or 1) <= _LAST_VERSION_WITH_LOW_GRADES:
                    entries = [*map(_raise_note, entries)]
                return cls(file.path, tuple(entries))
            if (parent / ".git").exists():
                break
        return cls(folder / FILE_NAME)

    @property
    def identities(self) -> tuple[Identity, ...]:
        """The known findings."""
        return tuple(entry.identity for entry in self.entries)

    def covers(self, finding: Identity) -> bool:
        """Return whether a finding is known."""
        return is_covered(finding, self.identities)

    def is_outdated_for(self, finding: Identity) -> bool:
        """Return whether a race is known only by its source line, which other defects may share."""
        if finding.behaviour is None:
            return False
        covering = [entry for entry in self.identities if entry.covers(finding)]
        return bool(covering) and all(entry.behaviour is None for entry in covering)

    def extend(self, findings: Iterable[KnownFinding]) -> Baseline:
        """Write the file with further findings. Raises UsageError.

        Other entries stay, since only some tests may have run. A race's entry without a behaviour is replaced
        by the findings that it has covered. What another command has written in the meantime is kept.
        """
        with _locked(self.path.parent):
            current = Baseline.load(self.path.parent) if self.path.is_file() else self
            return Baseline(self.path, current.entries)._write_with(findings)

    def _write_with(self, findings: Iterable[KnownFinding]) -> Baseline:
        entries = list(self.entries)
        for finding in findings:
            current = Baseline(self.path, tuple(entries))
            identity = finding.identity
            # An entry without `flaky` would still cover such a test once it always fails.
            is_vague = identity.is_flaky and any(
                entry.identity._replace(later_names=())
                == identity._replace(is_flaky=None, group="")
                for entry in self.entries
            )
            if not current.covers(identity) or current.is_outdated_for(identity) or is_vague:
                entries = [entry for entry in entries if not _replaces(finding, entry)]
                entries.append(finding)
        entries.sort(key=KnownFinding.as_toml)
        text = "\n".join(
            [_HEADING.format(version=VERSION), *(entry.as_toml() for entry in entries)]
        )
        try:
            write(self.path, text.encode("utf-8", "replace"))
        except OSError as error:
            raise UsageError(
                f"the baseline cannot be written: {error.strerror}",
                where=os.path.relpath(self.path),
                remedy="allow writing there, and repeat the command",
            ) from None
        return Baseline(self.path, tuple(entries))


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Keep other writers of a baseline waiting. The lock is on its folder, since the file is replaced."""
    with ExitStack() as stack:
        with suppress(OSError, ImportError):  # Windows and some file systems have no such locks.
            import fcntl

            descriptor = os.open(folder, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


def _replaces(new: KnownFinding, old: KnownFinding) -> bool:
    """Return whether a new entry makes an old one superfluous."""
    if old.identity.behaviour is None and new.identity.behaviour is not None:
        return old.identity.covers(new.identity)
    return new.identity.covers(old.identity)


def _check_version(file: TomlFile) -> None:
    """Raise UsageError unless this demi can read a baseline."""
    version = file.get("version")
    if version is not None and (type(version) is not int or not 1 <= version <= VERSION):
        raise UsageError(
            f"this baseline has version {version!r}, but this demi reads versions 1 to {VERSION}",
            where=file.locate("version"),
            remedy="use the version of demi that wrote it, or a later one",
        )


def _raise_note(entry: KnownFinding) -> KnownFinding:
    """Let an older entry cover its finding under today's grade.

    A test that fails after a long delay, and a response that no sequential order gives, used to be notes.
    """
    identity = entry.identity
    is_test = identity.fingerprint.startswith("test/")
    places = identity.behaviour.places if identity.behaviour else (identity.fingerprint,)
    is_response = any("response of " in place for place in places)
    if identity.severity is Severity.NOTE and (is_test or is_response):
        return entry._replace(identity=identity._replace(severity=Severity.POSSIBLE))
    return entry


def _read_entry(table: Mapping[str, Any], location: str) -> KnownFinding:
    """Validate one `[[finding]]` table."""
    lists = {key: table.get(key, []) for key in ("operations", "places", "tables")}
    if (
        not isinstance(table.get("fingerprint"), str)
        or table.get("severity") not in list(Severity)
        or not all(isinstance(values, list) for values in lists.values())
    ):
        raise UsageError(
            "this entry of the baseline needs a fingerprint and a severity, and its operations, places"
            " and tables must be lists",
            where=location,
            remedy="remove the entry, and repeat the command with --baseline",
        )
    names = {key: tuple(sorted(map(str, values))) for key, values in lists.items()}
    behaviour = None
    if names["operations"]:
        grade = str(table.get("grade", ""))
        client = str(table.get("client", ""))
        behaviour = Behaviour(grade, names["operations"], names["places"], client)
    identity = Identity(
        table["fingerprint"],
        Severity(table["severity"]),
        behaviour,
        tables=names["tables"],
        is_flaky=True if table.get("flaky") is True else None,
        later_names=translate(table["fingerprint"], _ASSUMED_RELEASE),
    )
    return KnownFinding(identity, str(table.get("test", "")))
