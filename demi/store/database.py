"""Open and migrate the SQLite database of a project, and store its hunts."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import cast

import msgspec

from demi.confinement.channel import has_supervisor
from demi.core import atomic_write
from demi.core.errors import StoreError, UsageError
from demi.core.real_time import SLOWDOWN
from demi.core.redaction import known_secrets
from demi.store.remote import RemoteConnection

FILE = "demi.db"

VERSION = 1
SQLITE_INTEGER_BITS = 64

UNWRITABLE = "free some space, allow writing, or name another directory with DEMI_STORE=DIRECTORY"

WAIT_SECONDS = 20.0 * SLOWDOWN  # for another process that writes; a transaction takes milliseconds

_SCHEMA = """
CREATE TABLE campaigns (
    id INTEGER PRIMARY KEY, command TEXT NOT NULL, target TEXT NOT NULL, config TEXT NOT NULL,
    plan TEXT NOT NULL, seed INTEGER NOT NULL, spec TEXT NOT NULL, code TEXT NOT NULL,
    place TEXT NOT NULL, at INTEGER NOT NULL, runs INTEGER NOT NULL DEFAULT 0,
    verdict TEXT NOT NULL DEFAULT '', rest TEXT NOT NULL DEFAULT '');
CREATE TABLE findings (
    id INTEGER PRIMARY KEY AUTOINCREMENT, target TEXT NOT NULL, fingerprint TEXT NOT NULL,
    classes TEXT NOT NULL, trace TEXT NOT NULL, text TEXT NOT NULL, events INTEGER NOT NULL,
    same_as INTEGER REFERENCES findings ON DELETE SET NULL, known INTEGER NOT NULL DEFAULT 0,
    link TEXT NOT NULL DEFAULT '', UNIQUE (target, fingerprint, classes));
CREATE TABLE sightings (
    id INTEGER PRIMARY KEY, finding INTEGER NOT NULL REFERENCES findings ON DELETE CASCADE,
    campaign INTEGER NOT NULL REFERENCES campaigns, seed INTEGER, at INTEGER NOT NULL);
CREATE TABLE verdicts (
    id INTEGER PRIMARY KEY, finding INTEGER NOT NULL REFERENCES findings ON DELETE CASCADE,
    verdict TEXT NOT NULL, reason TEXT NOT NULL, place TEXT NOT NULL, at INTEGER NOT NULL);
CREATE INDEX sightings_of ON sightings (finding);
CREATE INDEX verdicts_of ON verdicts (finding);
"""
# A campaign is one search, and a sighting is one time that it saw a finding. The columns:
#   rest     the checkpoint of an unfinished search
#   place    the commit
#   code     a digest of the target's sources
#   spec     the target's name for commands; a path is relative to the store's parent directory
#   classes  a digest of the event types in the minimized trace
#   seed     NULL if no seed repeats the run

_ADDED_TABLES = (
    "notes (id INTEGER PRIMARY KEY, finding INTEGER NOT NULL"
    " REFERENCES findings ON DELETE CASCADE, text TEXT NOT NULL, at INTEGER NOT NULL)",
    "guarantees (campaign INTEGER PRIMARY KEY REFERENCES campaigns ON DELETE CASCADE,"
    " rows TEXT NOT NULL)",
)  # A store without them is migrated as it is opened.


@dataclass(frozen=True, slots=True)
class Store:
    """An open database, and the directory that also holds the findings' traces. Use it with `with`."""

    folder: Path
    connection: sqlite3.Connection

    def __enter__(self) -> Store:
        return self

    def __exit__(self, *error: object) -> None:
        """Close the database connection."""
        with _store_errors(self.folder):
            self.connection.close()

    def rows(self, sql: str, *values: object) -> list[sqlite3.Row]:
        """Run a query and return its rows. Raise StoreError."""
        with _store_errors(self.folder):
            return self.connection.execute(sql, values).fetchall()

    @contextmanager
    def change(self) -> Iterator[sqlite3.Connection]:
        """Run a transaction, which is rolled back if the block raises. Raise StoreError."""
        with _store_errors(self.folder):
            self.connection.execute("BEGIN IMMEDIATE")
            try:
                yield self.connection
                self.connection.execute("COMMIT")
            except BaseException:
                if self.connection.in_transaction:
                    self.connection.execute("ROLLBACK")
                raise


def exists(folder: Path) -> bool:
    """Return whether a directory has a database."""
    return (folder / FILE).is_file()


def open_store(folder: Path) -> Store:
    """Open the database in a directory, and create it if necessary.

    Raise StoreError if it cannot be written, has another version, or is not demi's.
    """
    with _store_errors(folder):
        if has_supervisor():
            return Store(folder, cast(sqlite3.Connection, RemoteConnection(_connect, folder)))
        return Store(folder, _connect(folder))


def _connect(folder: Path) -> sqlite3.Connection:
    """Open the database, creating it if necessary. Raises StoreError for another schema version."""
    if not exists(folder):
        _create(folder)
    connection = sqlite3.connect(folder / FILE, timeout=WAIT_SECONDS, isolation_level=None)
    try:
        connection.row_factory = sqlite3.Row
        connection.execute("PRAGMA trusted_schema = OFF")
        connection.execute("PRAGMA foreign_keys = ON")
        version = connection.execute("PRAGMA user_version").fetchone()[0]
        if version != VERSION:
            raise _version_error(folder, version)
        for table in _ADDED_TABLES:
            connection.execute(f"CREATE TABLE IF NOT EXISTS {table}")
    except BaseException:
        connection.close()
        raise
    return connection


def make_folder(folder: Path) -> Path:
    """Create the store's directory with a .gitignore, and return it. Raise StoreError."""
    with _store_errors(folder):
        atomic_write.write(folder / ".gitignore", "*\n")
    return folder


def _create(folder: Path) -> None:
    """Create the database under a temporary name, so that no process sees it half finished."""
    part = make_folder(folder) / f"{FILE}.{os.getpid()}.part"
    part.unlink(missing_ok=True)
    try:
        with closing(sqlite3.connect(part, isolation_level=None)) as connection:
            connection.execute("PRAGMA synchronous = OFF")  # nothing can be lost yet
            connection.executescript(f"BEGIN; {_SCHEMA} PRAGMA user_version = {VERSION}; COMMIT;")
        with suppress(FileExistsError):  # another process was quicker
            os.link(part, folder / FILE)
    finally:
        part.unlink(missing_ok=True)


def _version_error(folder: Path, version: int) -> StoreError:
    """Build the error for a database with an unsupported schema version."""
    what = f"the database of findings has version {version}, but this demi reads version {VERSION}"
    remedy = "install the demi that wrote it"
    if version > VERSION:
        remedy += " or a newer one: pip install --upgrade demi-debugger"
    return StoreError(
        what if version else "this file is not a database of demi's findings",
        where=str(folder / FILE),
        remedy=f"{remedy}; or name another directory with DEMI_STORE=DIRECTORY"
        if version
        else "move the file away, and demi creates a new one",
    )


@contextmanager
def _store_errors(folder: Path) -> Iterator[None]:
    """Turn errors of SQLite and the file system into a StoreError with a remedy."""
    try:
        yield
    except sqlite3.Error as error:
        text = str(error)
        remedy = UNWRITABLE
        if "locked" in text:
            remedy = "another process has locked the database; try again when it has finished"
        elif any(word in text for word in ("not a database", "malformed", "UTF-8", "no such")):
            remedy = "move the file away, and demi creates a new one"
        raise StoreError(text, where=str(folder / FILE), remedy=remedy) from error
    except OSError as error:
        raise StoreError(
            f"cannot write: {error.strerror or error}",
            where=str(folder),
            remedy=UNWRITABLE,
        ) from error


@dataclass(frozen=True, slots=True)
class StoredHunt:
    """A stored search or exploration.

    place: the commit on which it ran.
    at: its start, in seconds since 1970.
    verdict: how it ended, or "" if that is not recorded. `runs` may then be too low.
    """

    id: int
    command: str
    target: str
    seed: int
    place: str
    at: int
    runs: int
    verdict: str


def campaigns(store: Store, most: int) -> list[StoredHunt]:
    """Return the latest stored searches, the newest first."""
    keys = ", ".join(StoredHunt.__slots__)
    rows = store.rows(f"SELECT {keys} FROM campaigns ORDER BY id DESC LIMIT ?", most)
    return [StoredHunt(*row) for row in rows]


def campaign(store: Store, number: int) -> StoredHunt:
    """Return a stored search. Raise UsageError if there is none with this number."""
    keys = ", ".join(StoredHunt.__slots__)
    for row in store.rows(f"SELECT {keys} FROM campaigns WHERE id = ?", number):
        return StoredHunt(*row)
    raise UsageError(f"there is no search {number}", remedy="choose one in the list of searches")


def list_findings_of(store: Store, number: int) -> list[int]:
    """Return the numbers of the findings that a search has seen."""
    rows = store.rows(
        "SELECT DISTINCT COALESCE(same_as, findings.id) FROM sightings"
        " JOIN findings ON findings.id = finding WHERE campaign = ? ORDER BY 1",
        number,
    )
    return [row[0] for row in rows]


def map_current_numbers(store: Store) -> dict[int, int]:
    """Return for each stored finding its own number, or that of the one into which it was merged."""
    return {row[0]: row[1] for row in store.rows("SELECT id, COALESCE(same_as, id) FROM findings")}


def target_spec(store: Store, target: str, seed: int, *, needs_seed: bool = False) -> str:
    """Return the name under which a target was last searched, or "" if it never was.

    Several files may define targets of one name, so a search that found this seed is preferred. With
    `needs_seed`, no other search counts.
    """
    rows = store.rows(
        "SELECT spec, sightings.seed IS ? AS has_seed"
        " FROM campaigns LEFT JOIN sightings ON campaigns.id = campaign"
        " WHERE target = ? ORDER BY has_seed DESC, campaigns.id DESC LIMIT 1",
        seed if seed.bit_length() < SQLITE_INTEGER_BITS else None,
        target,
    )
    return str(rows[0]["spec"]) if rows and (rows[0]["has_seed"] or not needs_seed) else ""


SEEDS_MAX = 10  # failing seeds that are retried first; each costs a run


@dataclass(frozen=True, slots=True)
class Purpose:
    """What identifies a search, and what is stored with it.

    plan: everything apart from the seeds that determines its runs.
    spec: the name by which a command loads the target.
    code: a digest of the target's sources.
    place: the commit.
    """

    command: str
    target: str
    config: Mapping[str, object]
    plan: Mapping[str, object]
    spec: str = ""
    code: str = ""
    place: str = ""

    @property
    def key(self) -> tuple[str, str, str, str]:
        """The values that two searches share if one can continue the other."""
        return self.command, self.target, _canonical_json(self.config), _canonical_json(self.plan)


def _canonical_json(values: Mapping[str, object]) -> str:
    """Encode a mapping as JSON with sorted keys, so that equal values give equal text, and no secrets."""
    redacted = known_secrets().stand_ins.data(dict(values))
    return msgspec.json.encode(redacted, order="deterministic").decode()


def begin(store: Store, purpose: Purpose, seed: int, timestamp: int) -> int:
    """Store a new search, and return its id."""
    with store.change() as change:
        row_id = change.execute(
            "INSERT INTO campaigns (command, target, config, plan, seed, spec, code, place, at)"
            " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (*purpose.key, seed, purpose.spec, purpose.code, purpose.place, timestamp),
        ).lastrowid
    assert row_id is not None  # SQLite gives each row a number
    return row_id


def update(store: Store, campaign: int, runs: int, verdict: str, rest: str = "") -> None:
    """Store the progress of a search.

    `verdict` is "" while it runs, and `rest` is the checkpoint from which it can be resumed.
    """
    with store.change() as change:
        change.execute(
            "UPDATE campaigns SET runs = ?, verdict = ?, rest = ? WHERE id = ?",
            (runs, verdict, rest, campaign),
        )


def end_early(store: Store, campaign: int, runs: int, verdict: str) -> None:
    """Store the verdict of a search that was stopped or ran out of time. It keeps its checkpoint."""
    with store.change() as change:
        change.execute(
            "UPDATE campaigns SET runs = ?, verdict = ? WHERE id = ?", (runs, verdict, campaign)
        )


@dataclass(frozen=True, slots=True)
class Unfinished:
    """A search that was interrupted or killed, with its checkpoint in `rest`."""

    campaign: int
    seed: int
    runs: int
    code: str
    rest: str
    config: str
    """Its settings, as JSON."""


def list_unfinished(store: Store, purpose: Purpose, seed: int | None) -> list[Unfinished]:
    """Return the unfinished searches with this purpose, under any configuration, the latest first.

    If a seed is given, they must have it.
    """
    command, target, _, plan = purpose.key
    rows = store.rows(
        "SELECT id, seed, runs, code, rest, config FROM campaigns WHERE rest != ''"
        " AND command = ? AND target = ? AND plan = ? AND (? IS NULL OR seed = ?) ORDER BY id DESC",
        command,
        target,
        plan,
        seed,
        seed,
    )
    return [Unfinished(*row) for row in map(tuple, rows)]


def failing_seeds(store: Store, purpose: Purpose) -> list[tuple[int, Mapping[str, object]]]:
    """Return the seeds that failed with this target and configuration, with their plans.

    The latest come first. Seeds of findings that are marked as known are left out.
    """
    rows = store.rows(
        "SELECT sightings.seed, plan, MAX(sightings.id) AS latest FROM sightings"
        " JOIN campaigns ON campaigns.id = campaign JOIN findings AS own ON own.id = finding"
        " JOIN findings AS whole ON whole.id = COALESCE(own.same_as, own.id)"
        " WHERE command = ? AND campaigns.target = ? AND config = ?"
        " AND sightings.seed IS NOT NULL AND NOT whole.known"
        " GROUP BY sightings.seed, plan ORDER BY latest DESC LIMIT ?",
        *purpose.key[:3],
        SEEDS_MAX,
    )
    return [(int(row["seed"]), msgspec.json.decode(str(row["plan"]))) for row in rows]
