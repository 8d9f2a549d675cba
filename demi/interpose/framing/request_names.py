"""Name a request by its type and by what it addresses, such as `INSERT charges` or `RPUSH mail:*`.

A name has no values, so all jobs give the same few names.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress

from demi.core.locations import UNKNOWN_LABELS
from demi.databases.sql_keywords import guess_reads, guess_writes
from demi.interpose.framing.base import Read, make_label
from demi.interpose.framing.databases import SqlRequest, without_leading_comments

UNKNOWN_REQUEST = "a request"
_UNREADABLE = *UNKNOWN_LABELS, "tls data", "message", "part"
_ADDRESS_FIELDS = "to", "topic", "routing_key", "queue", "collection"
_SCRIPTS = "EVAL", "EVALSHA", "FCALL"
_WITH_SECRETS = "AUTH", "HELLO"
_GENERATED = re.compile(
    r"(?:(?:[A-Za-z]*\d[A-Za-z\d]*|[A-Za-z]{20,}|\b[a-f]+(?=-))(?:-[a-f]+\b)*[-.]?)+"
)


def name_request(label: str, data: bytes, read: Read | None) -> list[str]:
    """Return a name for each command of a message. One that only prepares a statement has none."""
    if label in _UNREADABLE:
        return [UNKNOWN_REQUEST]
    if isinstance(read, SqlRequest):
        return [_name_statement(sql) or "an empty statement" for sql in read.sql]
    content = None
    with suppress(Exception):  # A decoder may be the user's, and the label alone is a name, too.
        content = read(data) if read and label not in _WITH_SECRETS else None
    if isinstance(content, Mapping) and isinstance(content.get("sql"), str):
        return [_name_statement(content["sql"]) or label]
    address = "" if " " in label else _find_address(label, content)  # Some labels have it.
    return [_without_values(f"{label} {address}")]


def _find_address(label: str, content: object) -> str:
    if isinstance(content, Mapping):
        found = next((content[key] for key in _ADDRESS_FIELDS if key in content), "")
    elif isinstance(content, list) and label in _SCRIPTS:
        found = content[3] if content[3:] and content[2] != "0" else ""  # Its first key.
    else:
        found = content[1] if isinstance(content, list) and content[1:] else ""
    return found.partition(" ")[0] if isinstance(found, str) else ""


def _name_statement(sql: str) -> str:
    sql = without_leading_comments(sql)
    for verb, table in guess_writes(sql):
        return _without_values(f"{verb.upper()} {table}")
    word = re.match(r"[A-Za-z]+", sql)
    return _without_values(" ".join([word[0].upper(), *guess_reads(sql)[:1]])) if word else ""


def _without_values(name: str) -> str:
    return make_label(_GENERATED.sub("*", name).strip())
