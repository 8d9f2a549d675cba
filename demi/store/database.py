"""Open and migrate the SQLite database of a project, and store its hunts."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import msgspec

from demi.confinement.channel import has_supervisor
from demi.core import atomic_write
from demi.core.errors import StoreError
from demi.store.remote import RemoteConnection

FILE = "demi.db"

VERSION = 1
SQLITE_INTEGER_BITS = 64

UNWRITABLE = "free space, allow writing, or name another folder: DEMI_STORE=FOLDER"

WAIT_SECONDS = 20.0  # for another process that writes; a transaction takes milliseconds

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

"""rest: what a hunt that did not end needs to go on.  place: the commit.  code: a digest of the sources.
spec: how a command names the target; a path begins at the folder around the database.
classes: of the events of the minimized run.  seed: NULL where none repeats the run."""

_ADDED = (
    "CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, finding INTEGER NOT NULL"
    " REFERENCES findings ON DELETE CASCADE, text TEXT NOT NULL, at INTEGER NOT NULL)"
)  # since the first release of this version; an older demi does not look at it


@dataclass(frozen=True, slots=True)
class Store:
    """An open database.  folder: where it lies, with the traces of findings.  A context manager."""

    folder: Path
    connection: sqlite3.Connection

    def __enter__(self) -> Store:
        return self

    def __exit__(self, *error: object) -> None:
        with _named_errors(self.folder):
            self.connection.close()

    def rows(self, sql: str, *values: object) -> list[sqlite3.Row]:
        """What a query gives.  Raises StoreError."""
        with _named_errors(self.folder):
            return self.connection.execute(sql, values).fetchall()

    @contextmanager
    def change(self) -> Iterator[sqlite3.Connection]:
        """All changes inside happen, or none.  Raises StoreError."""
        with _named_errors(self.folder):
            self.connection.execute("BEGIN IMMEDIATE")
            try:
                yield self.connection
                self.connection.execute("COMMIT")
            except BaseException:
                if self.connection.in_transaction:
                    self.connection.execute("ROLLBACK")
                raise


def exists(folder: Path) -> bool:
    """Is there anything to be read?"""
    return (folder / FILE).is_file()


def open_store(folder: Path) -> Store:
    """Open the database of a folder, or make one.

    Raises StoreError where it cannot be written, is of another version, or is no database of demi.
    """
    with _named_errors(folder):
        if has_supervisor():
            return Store(folder, cast(sqlite3.Connection, RemoteConnection(_connect, folder)))
        return Store(folder, _connect(folder))


def _connect(folder: Path) -> sqlite3.Connection:
    if not exists(folder):
        _create(folder)
    connection = sqlite3.connect(folder / FILE, timeout=WAIT_SECONDS, isolation_level=None)
    try:
        connection.row_factory = sqlite3.Row
        connection.execute("PRAGMA trusted_schema = OFF")
        connection.execute("PRAGMA foreign_keys = ON")
        version = connection.execute("PRAGMA user_version").fetchone()[0]
        if version != VERSION:
            raise _other_version(folder, version)
        connection.execute(_ADDED)
    except BaseException:
        connection.close()
        raise
    return connection


def make_folder(folder: Path) -> Path:
    """Make the folder, which git ignores, and return it.  Raises StoreError."""
    with _named_errors(folder):
        atomic_write.write(folder / ".gitignore", "*\n")
    return folder


def _create(folder: Path) -> None:
    """Make the file under another name first, so that no process ever sees half a database."""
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


def _other_version(folder: Path, version: int) -> StoreError:
    what = f"the database has version {version}, this demi reads version {VERSION}"
    remedy = "install the demi that wrote it"
    if version > VERSION:
        remedy += " or a newer one: pip install --upgrade demi-debugger"
    return StoreError(
        what if version else "this is no database of demi",
        where=str(folder / FILE),
        remedy=f"{remedy}; or name another folder: DEMI_STORE=FOLDER"
        if version
        else "move the file away; a new one is made",
    )


@contextmanager
def _named_errors(folder: Path) -> Iterator[None]:
    """What SQLite and the disk say, as a StoreError with the file and a remedy."""
    try:
        yield
    except sqlite3.Error as error:
        text = str(error)
        remedy = UNWRITABLE
        if "locked" in text:
            remedy = "another process has been writing for long; try again when it has ended"
        elif any(word in text for word in ("not a database", "malformed", "UTF-8", "no such")):
            remedy = "move the file away; a new one is made"
        raise StoreError(text, where=str(folder / FILE), remedy=remedy) from error
    except OSError as error:
        raise StoreError(
            f"cannot write: {error.strerror or error}",
            where=str(folder),
            remedy=UNWRITABLE,
        ) from error


@dataclass(frozen=True, slots=True)
class StoredHunt:
    """A hunt or exploration of which there was something to remember.  verdict: "" without an end."""

    id: int
    command: str
    target: str
    seed: int
    place: str
    at: int
    runs: int
    verdict: str


def campaigns(store: Store, most: int) -> list[StoredHunt]:
    """The last ones, the newest first."""
    keys = ", ".join(StoredHunt.__slots__)
    rows = store.rows(f"SELECT {keys} FROM campaigns ORDER BY id DESC LIMIT ?", most)
    return [StoredHunt(*row) for row in rows]


def target_spec(store: Store, target: str, seed: int) -> str:
    """Return the name under which a target was last searched, or "" if it never was.

    Several files may define targets of one name, so a search that found this seed is preferred.
    """
    rows = store.rows(
        "SELECT spec FROM campaigns LEFT JOIN sightings ON campaigns.id = campaign"
        " WHERE target = ? ORDER BY sightings.seed IS ? DESC, campaigns.id DESC LIMIT 1",
        target,
        seed if seed.bit_length() < SQLITE_INTEGER_BITS else None,
    )
    return str(rows[0]["spec"]) if rows else ""


SEEDS_MAX = 10  # that failed and are tried first: each costs a run


@dataclass(frozen=True, slots=True)
class Purpose:
    """What a hunt is for.  plan: all that its runs depend on besides their seeds.

    spec: how a command names the target.  code: a digest of its sources.  place: the commit.
    """

    command: str
    target: str
    config: Mapping[str, Any]
    plan: Mapping[str, Any]
    spec: str = ""
    code: str = ""
    place: str = ""

    @property
    def key(self) -> tuple[str, str, str, str]:
        return self.command, self.target, _text(self.config), _text(self.plan)


def _text(values: Mapping[str, Any]) -> str:
    return msgspec.json.encode(dict(values), order="deterministic").decode()


def begin(store: Store, purpose: Purpose, seed: int, at: int) -> int:
    """A campaign is to be remembered; its number."""
    with store.change() as change:
        made = change.execute(
            "INSERT INTO campaigns (command, target, config, plan, seed, spec, code, place, at)"
            " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (*purpose.key, seed, purpose.spec, purpose.code, purpose.place, at),
        ).lastrowid
    assert made is not None  # SQLite gives each row a number
    return made


def update(store: Store, campaign: int, runs: int, verdict: str, rest: str = "") -> None:
    """How far it is.  verdict: "" while it runs.  rest: what another process needs to go on."""
    with store.change() as change:
        change.execute(
            "UPDATE campaigns SET runs = ?, verdict = ?, rest = ? WHERE id = ?",
            (runs, verdict, rest, campaign),
        )


@dataclass(frozen=True, slots=True)
class Unfinished:
    """A hunt that was killed or interrupted."""

    campaign: int
    seed: int
    runs: int
    code: str
    rest: str


def unfinished(store: Store, purpose: Purpose, seed: int | None) -> Unfinished | None:
    """The last hunt with this purpose (and seed) that did not come to its end."""
    rows = store.rows(
        "SELECT id, seed, runs, code, rest FROM campaigns WHERE rest != ''"
        " AND command = ? AND target = ? AND config = ? AND plan = ? AND (? IS NULL OR seed = ?)"
        " ORDER BY id DESC LIMIT 1",
        *purpose.key, seed, seed,
    )  # fmt: skip
    if not rows:
        return None
    row = rows[0]
    return Unfinished(
        int(row["id"]), int(row["seed"]), int(row["runs"]), str(row["code"]), str(row["rest"])
    )


def failing_seeds(store: Store, purpose: Purpose) -> list[tuple[int, Mapping[str, Any]]]:
    """Seeds that failed in hunts of the same target and configuration, the last first, with their plans.

    Without those of findings that are marked as known.
    """
    rows = store.rows(
        "SELECT sightings.seed, plan, MAX(sightings.id) AS latest FROM sightings"
        " JOIN campaigns ON campaigns.id = campaign JOIN findings AS own ON own.id = finding"
        " JOIN findings AS whole ON whole.id = COALESCE(own.same_as, own.id)"
        " WHERE command = ? AND campaigns.target = ? AND config = ?"
        " AND sightings.seed IS NOT NULL AND NOT whole.known"
        " GROUP BY sightings.seed, plan ORDER BY latest DESC LIMIT ?",
        *purpose.key[:3], SEEDS_MAX,
    )  # fmt: skip
    return [(int(row["seed"]), msgspec.json.decode(str(row["plan"]))) for row in rows]
