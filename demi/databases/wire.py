"""Find the statements that the messages of a client execute, including prepared ones.

Cutting a stream into messages is the job of the framings in `interpose`, which lie in a higher layer. So
whoever opens a link passes them in, in the forms that are defined here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

SplitPostgres = Callable[[bytes | bytearray], Iterable[tuple[int, bytes, int]]]
"""Yields the type, the body and the end offset of each complete message in a buffer."""
POSTGRES_CANCEL = 80877102
POSTGRES_TLS = 80877103
POSTGRES_GSS = 80877104
"""The codes of the first messages that are no login."""


class Decoder(Protocol):
    """Cuts one direction of a connection into messages."""

    def feed(self, data: bytes, /) -> Iterable[tuple[str, bytes]]:
        """Return the label and the bytes of each message that this data completes."""


class PostgresStatements:
    """Remembers what one PostgreSQL connection has prepared, since later messages only name it."""

    def __init__(self) -> None:
        self._prepared: dict[bytes, str] = {}
        self._portals: dict[bytes, str] = {}

    def read(self, kind: bytes, body: bytes) -> str:
        """Return the statement that a message sends, binds or executes, or "" if there is none."""
        first, second, *_ = *body.split(b"\0", 2), b""
        if kind == b"P":
            self._prepared[first] = second.decode("utf-8", "replace")
            return self._prepared[first]
        if kind == b"B":
            self._portals[first] = self._prepared.get(second, "")
        if kind in (b"B", b"E"):
            return self._portals.get(first, "")
        return first.decode("utf-8", "replace") if kind == b"Q" else ""
