"""Hold the statements that workers send to the copy of an SQLite database."""

from __future__ import annotations

from demi.databases.links import Link
from demi.databases.sqlite import SqliteCopy
from demi.databases.statements import Statement
from demi.webapp.scenes.messages import Channel, Proceed, SqliteOutcome


class SqliteLink(Link):
    """A worker's connection to an SQLite copy.

    There is no wire protocol to relay, so the worker asks before each statement and reports
    SQLITE_BUSY.
    """

    database: SqliteCopy

    def __init__(self, database: SqliteCopy, channel: Channel) -> None:
        super().__init__(database)
        self._channel = channel
        self._is_busy = False
        self.statement: Statement | None = None

    def held(self) -> Statement | None:
        """Return the statement that the worker waits to run, if any."""
        return self.statement

    def release(self) -> None:
        """Let the worker execute the statement that was held back."""
        self.statement = None
        self.resume()

    def finish(self, outcome: SqliteOutcome) -> None:
        """Record how the released statement ended."""
        self.is_running = self._is_busy = outcome.is_busy
        self.in_transaction = outcome.in_transaction

    def is_waiting(self) -> bool:
        """Return whether the statement has found the database locked."""
        return self._is_busy

    def settle(self) -> bool:
        """Return whether the database is unlocked, so that the statement can proceed."""
        return not self.database.is_locked()

    def resume(self, may_wait: bool = True) -> None:
        """Let the worker run its statement; `may_wait` says whether it may wait for a lock."""
        self.is_running = True
        self._is_busy = False
        self._channel.send(Proceed(may_wait))

    def abort(self) -> bool:
        """Let the statement proceed without waiting for a lock, and return True."""
        self.resume(may_wait=False)
        return True
