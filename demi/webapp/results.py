"""Assemble the results of requests and the pieces of state, in the same way for every backend."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from hashlib import sha256

from demi.history.serial import (
    FILES,
    LOG_FILES,
    OUTGOING,
    TABLE,
    HttpResult,
    ServiceRequest,
)

FILE_TEXT_MAX = 1 << 20
"""Larger files are compared by their digest."""
_BOOKKEEPING = ".log", ".lock", ".pid"
"""A difference in files with these endings is only a note, since a log rightly tells of a race."""


def positions_of(requests: Sequence[ServiceRequest]) -> list[int]:
    """Return each request's original position in its scenario, which stays the same when minimization
    removes others.
    """
    return [request.get("at", position) for position, request in enumerate(requests)]


def describe_request(method: str, path: str, body: str) -> str:
    """Return a request in one line, as in `POST /items {"left": 1}`."""
    return " ".join(part for part in (method, path, body) if part)


def with_location(body: object, headers: Mapping[str, str]) -> object:
    """Add a response's Location header to its body, because it is often the only place of a new id."""
    if "location" in headers and (body is None or isinstance(body, dict)):
        return {"location": headers["location"], **(body or {})}
    return body


def table_results(tables: Mapping[str, object]) -> list[HttpResult]:
    """Return the rows of each table as a piece of state."""
    return [HttpResult(TABLE + name, 200, tables[name]) for name in sorted(tables)]


def outgoing_results(messages: Mapping[str, Sequence[object]]) -> list[HttpResult]:
    """Return the messages that the stub has recorded for each destination as a piece of state."""
    return [HttpResult(OUTGOING + name, 200, [*messages[name]]) for name in sorted(messages)]


def file_results(files: Mapping[str, bytes]) -> list[HttpResult]:
    """Return the files that a run has written as one piece of state, and its logs and locks as another."""
    parts: dict[str, list[object]] = {FILES: [], LOG_FILES: []}
    for path in sorted(files):
        is_log = path.endswith(_BOOKKEEPING) or ".log." in path
        if not path.endswith(".pyc"):
            parts[LOG_FILES if is_log else FILES].append(
                {"path": path, "content": _file_content(files[path])}
            )
    return [HttpResult(name, 200, rows) for name, rows in parts.items() if rows]


def _file_content(data: bytes) -> object:
    """Return a file's lines, whose order then does not count, or a digest if it is not text."""
    if len(data) <= FILE_TEXT_MAX:
        try:
            text = data.decode().strip()
        except UnicodeDecodeError:
            pass
        else:
            lines = text.splitlines()
            is_one_document = text[:1] in ("{", "[") and lines[-1] in ("}", "]")
            return text if is_one_document or len(lines) < 2 else lines
    return f"{len(data)} bytes, sha256 {sha256(data).hexdigest()[:32]}"
