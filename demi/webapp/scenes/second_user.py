"""Find the user of a test's requests in the database, and add another one who is just like them."""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Iterator, Sequence
from contextlib import suppress
from hashlib import sha256
from typing import NamedTuple

from demi.databases.copies import DatabaseCopy
from demi.databases.model import Row, SceneError, statement_name
from demi.webapp.scenes.bodies import rewrite_fields
from demi.webapp.scenes.messages import Observation, Request
from demi.webapp.scenes.partners import CREDENTIAL_HEADER
from demi.webapp.scenes.row_edits import PLAIN_TEXT, clone_row, key_column
from demi.webapp.scenes.scene import Scene, StartState

_USER_TABLE = re.compile(r"(\w*_)?(\w*user|account|customer|member)s?")
_OWNED_TABLE = re.compile(r"group|permission|profile|role|member|email|token|key|address")
"""The rows of a user that say what they may do. Baskets and orders are not among them."""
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
    words = {word for entry in sent for word in _credentials_in(entry.request)}
    for database, tables in start.rows.items():
        for table, rows in tables.items():
            if known and statement_name(table) == known[0].lower():
                key = known[2].replace("-", "")
                found = (row for row in rows if str(row.get(known[1])).replace("-", "") == key)
            elif not known and _USER_TABLE.fullmatch(statement_name(table)):
                keys = {*_keys_behind_tokens(scene, start, database, table, words)}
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


def _clone_user(copy: DatabaseCopy, user: User) -> tuple[Row, dict[str, str]]:
    """Insert a copy of a user's row, and return it with the values in which it differs.

    A unique column with an unusual name shows itself in the database's refusal.
    """
    changes = other_values(user.row)
    while True:
        try:
            return clone_row(copy, user.table, user.row, changes), changes
        except SceneError as error:
            refused = {
                column: value[:-1] + ("3" if value.endswith("7") else "7")
                for column, value in user.row.items()
                if isinstance(value, str) and value and column not in changes
                if re.search(rf"[.(]{re.escape(column)}\b|'{re.escape(value)}'", error.reason)
            }
            if not refused:
                raise
            changes |= refused


def add_second_user(scene: Scene, start: StartState, user: User) -> tuple[Row, dict[str, str]]:
    """Add a user with the same password and rights to the copy. Raises SceneError.

    Return their row, and for each name and token of the first user that of the second.
    """
    copy, key = scene.databases[user.database], key_column(user.row)
    twin, changes = _clone_user(copy, user)
    renamed = {user.row[column]: value for column, value in changes.items()}
    for table, rows in start.rows[user.database].items():
        is_owned = table != user.table and _OWNED_TABLE.search(statement_name(table))
        for column in (
            _owner_columns(scene, user.database, table, user.table)[:1] if is_owned else ()
        ):
            for row in (row for row in rows if row.get(column) == user.row[key]):
                changes = other_values(row)
                # Another column may be unique too. If the row is needed, a request will say so.
                with suppress(SceneError):
                    clone_row(copy, table, row, {**changes, column: twin[key]})
                    renamed |= {row[name]: value for name, value in changes.items()}
    return twin, renamed
