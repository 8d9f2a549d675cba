"""Find the statements that the messages of a client execute, including prepared ones."""

from __future__ import annotations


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
