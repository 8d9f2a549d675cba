"""List the nine things that a connection can do to a client.

A client sees only bytes, the end of a stream, or silence. So the list is closed, and a search can say which
of its combinations with the client's requests it has not tried.
"""

from __future__ import annotations

from enum import StrEnum

CONNECTION_FAULT = "connection_fault"
"""The label of the input that applies an effect. Its node is the client."""
FAULT_IS_OVER = "the fault of the connection is over"
"""The line that a world logs when a lasting effect ends."""


class Effect(StrEnum):
    """What happens to a client's connections. Traces store these words, and a search takes them in turn."""

    LATE = "late"
    CLOSE = "close"
    OUTAGE = "outage"
    SILENCE = "silence"
    HALF_OPEN = "half_open"
    RESET = "reset"
    PIECES = "pieces"
    RESTART = "restart"
    TRUNCATE = "truncate"

    @property
    def stops_server(self) -> bool:
        """Whether the server crashes, which is an event of its own, as is its restart."""
        return self in (Effect.OUTAGE, Effect.RESTART)

    def describe(self, server: str, seconds: object = 0) -> str:
        """Say in a sentence what a server does."""
        return f"{server} {_PHRASES[self].format(seconds=seconds)}"


_PHRASES = {
    Effect.LATE: "responds only after the client has stopped waiting",
    Effect.CLOSE: "closes the connection",
    Effect.OUTAGE: "is down for {seconds} s",
    Effect.SILENCE: "is silent for {seconds} s",
    Effect.HALF_OPEN: "forgets the connection without telling the client",
    Effect.RESET: "resets the connection",
    Effect.PIECES: "responds in pieces",
    Effect.RESTART: "restarts",
    Effect.TRUNCATE: "closes the connection in the middle of a response",
}
