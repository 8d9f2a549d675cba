"""Find the user of a test's requests in the database, and add another one who is just like them."""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import sha256
from typing import NamedTuple

from demi.databases.copies import DatabaseCopy
from demi.databases.model import Row, SceneError, statement_name
from demi.racing.signed_values import signed_payload
from demi.webapp.scenes.bodies import fields_of, rewrite_fields
from demi.webapp.scenes.messages import Observation, Request
from demi.webapp.scenes.partners import CREDENTIAL_HEADER
from demi.webapp.scenes.row_edits import PLAIN_TEXT, clone_row, key_column
from demi.webapp.scenes.scene import Scene, StartState

OWNED_ROWS_MAX = 100
USER_CLAIM = re.compile(r"sub|_?user(_?id|_?name)?|uid|id|identity|e?mail|login", re.I)
"""The fields of a signed token that may say whose it is."""
_USER_TABLE = re.compile(r"(\w*_)?(\w*user|account|customer|member)s?")
_OWNED_TABLE = re.compile(r"group|permission|profile|role|member|email|token|key|address")
"""The rows of a user that say what they may do. Baskets and orders are not among them."""
_RECORD_TABLE = re.compile(r"session|histor|audit|log(entry)?s?$")
"""The rows that nobody needs a copy of."""
_NAME = re.compile(r"user_?name|^user$|login$|^name$|slug|handle|nick", re.I)
_MAIL = re.compile(r"mail", re.I)
_TOKEN = re.compile(r"[\w-]{16,}")
_TOKEN_COLUMN = re.compile(r"(^|_)(id|uuid|key|token|code)$")


class User(NamedTuple):
    """The row of a user."""

    database: str
    table: str
    row: Row


def basic_credentials(value: str) -> list[str]:
    """Return the name and the password in an Authorization header of the scheme Basic, or nothing."""
    with suppress(ValueError):
        if value.startswith("Basic "):
            return b64decode(value[6:]).decode().split(":", 1)
    return []


def signed_claims(request: Request) -> dict[str, dict[str, object]]:
    """Return the JSON web tokens and signed sessions in a request's headers, each with its claims."""
    texts = (value for name, value in request.headers if CREDENTIAL_HEADER.search(name))
    words = (word for text in texts for word in re.findall(r"[\w.-]{40,}", text))
    return {word: claims for word in words if isinstance(claims := signed_payload(word), dict)}


def _claimed_users(sent: Sequence[Observation]) -> set[str]:
    """Return the keys and names by which the signed tokens of some requests may name their user."""
    return {
        str(value)
        for entry in sent
        for claims in signed_claims(entry.request).values()
        for name, value in claims.items()
        if USER_CLAIM.fullmatch(name) and type(value) in (int, str)
    }


def _credentials_in(request: Request) -> set[str]:
    """Return the strings by which a request may say who sends it."""
    found = {value for name, value in request.environ.items() if "USER" in name}
    for name, value in request.headers:
        if CREDENTIAL_HEADER.search(name) and name != "user-agent":
            found |= {value, *_TOKEN.findall(value), *basic_credentials(value)[:1]}
    fields: dict[str, str] = {}
    rewrite_fields(request, lambda name, value: fields.update({name: value}) or value)
    if any("pass" in name.lower() for name in fields):
        found |= {text for name, text in fields.items() if _NAME.search(name) or _MAIL.search(name)}
    return found - {""}


def _owner_columns(scene: Scene, database: str, table: str, users: str) -> list[str]:
    """Return the columns of a table that may refer to a table of users."""
    declared = scene.databases[database].references.get(table, {})
    guessed = [] if declared else [f"{statement_name(users).removesuffix('s')}_id"]
    return [column for column, target in declared.items() if target == users] + guessed


def find_user(scene: Scene, start: StartState, sent: Sequence[Observation]) -> User | None:
    """Return the user who has sent some requests, if Django or a name or token in them says that."""
    known = sent[-1].user
    claimed = _claimed_users(sent)
    words = {word for entry in sent for word in _credentials_in(entry.request)}
    words |= {word for word in claimed if not word.isdecimal()}
    for database, tables in start.rows.items():
        for table, rows in tables.items():
            if known and statement_name(table) == known[0].lower():
                key = known[2].replace("-", "")
                found = (row for row in rows if str(row.get(known[1])).replace("-", "") == key)
            elif not known and _USER_TABLE.fullmatch(statement_name(table)):
                keys = {*_keys_behind_tokens(scene, start, database, table, words), *claimed}
                keys |= {key.replace("-", "") for key in keys}
                found = (
                    row
                    for row in rows
                    if str(row[key_column(row)]) in keys
                    or any(isinstance(value, str) and value in words for value in row.values())
                )
            else:
                continue
            if row := next(found, None):
                return User(database, table, row)
    return None


def _keys_behind_tokens(
    scene: Scene, start: StartState, database: str, users: str, words: set[str]
) -> Iterator[str]:
    """Yield the keys of the users to whom a row with one of these tokens belongs."""
    tokens = set(filter(_TOKEN.fullmatch, words))
    for table, rows in start.rows[database].items() if tokens else ():
        for column in _owner_columns(scene, database, table, users):
            for row in rows:
                if any(isinstance(value, str) and value in tokens for value in row.values()):
                    yield str(row.get(column))


def other_values(row: Row) -> dict[str, str]:
    """Return other values for the columns of a row that are likely to be unique."""
    changes = {}
    for column, value in row.items():
        if not isinstance(value, str) or not value or not PLAIN_TEXT.fullmatch(value):
            continue
        if _TOKEN_COLUMN.search(column) and _TOKEN.fullmatch(value):
            if not column.endswith("_id"):
                changes[column] = value[:-6] + sha256(value.encode()).hexdigest()[:6]
        elif _MAIL.search(column) or _NAME.search(column):
            name, sign, domain = value.partition("@")
            if (sign or _NAME.search(column)) and "last" not in column:
                changes[column] = f"{name}2nd{sign}{domain}"
    return changes


def names_for_registration(sent: Sequence[Observation]) -> dict[str, str]:
    """If the last of some requests creates a user, return other names for those that were entered."""
    if not any(verb == "INSERT" and _USER_TABLE.fullmatch(name) for verb, name in sent[-1].writes):
        return {}
    forms = (fields_of(entry.request) for entry in sent)
    return {
        form[name]: text
        for form in forms
        if isinstance(form, dict) and any("pass" in name.lower() for name in form)
        for name, text in other_values(form).items()
    }


def _clone(copy: DatabaseCopy, table: str, row: Row, links: Row) -> Row:
    """Insert a copy of a row that has other foreign keys, and return it. Raises SceneError.

    A unique column with an unusual name shows itself in the database's refusal.
    """
    changes: Row = {**other_values(row)}
    digests = {_digest(row[column]): _digest(value) for column, value in changes.items()}
    changes |= {name: digests[text] for name, text in row.items() if str(text) in digests} | links
    while True:
        try:
            return clone_row(copy, table, row, changes)
        except SceneError as error:
            refused = {
                column: value[:-1] + ("3" if value.endswith("7") else "7")
                for column, value in row.items()
                if isinstance(value, str) and value and column not in changes
                if re.search(rf"[.(]{re.escape(column)}\b|'{re.escape(value)}'", error.reason)
            }
            if "too long" in error.reason.lower():  # Then a name must keep its length.
                refused = {
                    column: "2nd" + row_text[3:]
                    for column, value in changes.items()
                    if isinstance(row_text := row[column], str)
                    and len(str(value)) > len(row_text) > 3
                }
            if not refused:
                raise
            changes |= refused


def _digest(value: object) -> str:
    """Return the checksum by which applications usually look up a token."""
    return sha256(str(value).encode()).hexdigest()


@dataclass(eq=False)
class OwnedRow:
    """A row of the first user, and its copy for the second."""

    table: str
    row: Row
    copy: Row | None = None
    parents: dict[str, OwnedRow] = field(default_factory=dict)
    """The other rows of that user to which it refers, by its columns."""

    def key_for(self, value: object) -> str:
        """Return the column that a foreign key with this value refers to, or "" if it means another row."""
        names = self.row if _TOKEN.fullmatch(str(value)) else [key_column(self.row)]
        return next((name for name in names if value is not None and self.row[name] == value), "")


def _owned_rows(scene: Scene, start: StartState, user: User, everything: bool) -> list[OwnedRow]:
    """Return a user's row and those that say what they may do, or else all that lead to it."""
    found = [OwnedRow(user.table, user.row)]
    known: dict[tuple[str, int], OwnedRow] = {}
    for parent in found:  # It grows meanwhile.
        for table, rows in start.rows[user.database].items():
            name = statement_name(table)
            is_wanted = not _RECORD_TABLE.search(name) if everything else _OWNED_TABLE.search(name)
            columns = _owner_columns(scene, user.database, table, parent.table)
            for column in columns if is_wanted and table != user.table else ():
                for index in (n for n, row in enumerate(rows) if parent.key_for(row.get(column))):
                    if (table, index) not in known:
                        found.append(known.setdefault((table, index), OwnedRow(table, rows[index])))
                    known[table, index].parents[column] = parent
        if not everything:
            break
        if len(found) > OWNED_ROWS_MAX:
            raise SceneError(f"its user has more than {OWNED_ROWS_MAX} rows")
    return found


def add_second_user(
    scene: Scene, start: StartState, user: User, everything: bool = False
) -> list[OwnedRow]:
    """Add a user with the same password and rights to the copy, and return the copied rows, theirs first.

    With `everything`, they also get a copy of the first one's basket, devices and so on. Raises SceneError.
    """
    database = scene.databases[user.database]
    first, *waiting = owned = _owned_rows(scene, start, user, everything)
    first.copy = _clone(database, user.table, user.row, {})
    while waiting:
        # Of rows that refer to each other, the first keeps its reference to the original.
        ready = (row for row in waiting if not any(map(waiting.__contains__, row.parents.values())))
        waiting.remove(entry := next(ready, waiting[0]))
        links = {
            column: parent.copy[parent.key_for(entry.row[column])]
            for column, parent in entry.parents.items()
            if parent.copy is not None
        }
        with suppress(SceneError):  # If the row is needed, a request will say so.
            entry.copy = _clone(database, entry.table, entry.row, links) if links else None
    return [entry for entry in owned if entry.copy is not None]
