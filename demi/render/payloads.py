"""Summarize the content of a message for a single row: SQL as SQL, and binary data by its size."""

from __future__ import annotations

import re

from demi.core.quoting import decode_length_prefixed

SCAN_MAX = 4000
COLUMNS_MAX = 30
"""A longer list of selected columns is left out, so that the table and the condition fit."""
_COLUMNS = re.compile(r"(SELECT )(.*?)( FROM )", re.I)
_BINARY = re.compile(r"(?:[0-9a-f]{2}){33,}+|(?=0|.*[a-f])(?=(?:..)*0{6})(?:[0-9a-f]{2}){12,}")
"""Hexadecimal data that is longer than a SHA-256, or has the zero bytes that no hash or decimal id has."""
_TEXT = re.compile(rb"[ -~]{6,}")


def sql_of(message: object) -> str:
    """Return the SQL statement that a message carries, or ""."""
    sql = message.get("sql") if isinstance(message, dict) else None
    return sql[:SCAN_MAX] if isinstance(sql, str) else ""


def shorten_sql(sql: str) -> str:
    """Return a statement on one line, without a long list of selected columns."""
    line = " ".join(sql.split())
    match = _COLUMNS.match(line)
    if match is None or len(match[2]) <= COLUMNS_MAX or "(" in match[2]:
        return line
    return f"{match[1]}...{match[3]}{line[match.end() :]}"


def summarize(message: object) -> object:
    """Return what a row shows of a message: a shorter text where there is one, or else the message."""
    if sql := sql_of(message):
        return shorten_sql(sql)
    if isinstance(message, dict):
        return {field: summarize_binary(value) for field, value in message.items()}
    return summarize_binary(decode_length_prefixed(message))


def summarize_binary(message: object) -> object:
    """Return the size and the longest text of binary data, and anything else as it is."""
    if isinstance(message, str) and _BINARY.fullmatch(message):
        texts = _TEXT.findall(bytes.fromhex(message[:SCAN_MAX]))
        longest = f': "{max(texts, key=len).decode()}"' if texts else ""
        return f"<{len(message) // 2} bytes{longest}>"
    return message
