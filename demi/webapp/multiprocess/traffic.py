"""Read from the messages between an application and its databases what it reads and writes."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from demi.databases.wire import PostgresStatements
from demi.interpose.framing.base import FramingError
from demi.interpose.framing.databases import postgres_messages
from demi.webapp.accesses import Access, redis_accesses, sql_accesses
from demi.webapp.multiprocess.task_queues import is_bookkeeping_key, is_queue_key, is_taking_job

UNNAMED_TABLE = "(prepared)"
"""Stands for the table of a statement that was prepared in an earlier request."""
_ROW_COUNT = re.compile(r"(?:INSERT \d+|UPDATE|DELETE|MERGE) (\d+)")


class PreparedStatements:
    """Remembers the text of PostgreSQL's prepared statements, which later messages only name."""

    def __init__(self) -> None:
        self._connections: defaultdict[object, PostgresStatements] = defaultdict(PostgresStatements)

    def read(self, connection: object, data: bytes) -> str | None:
        """Note what a client's message prepares, and return the statement that it executes, if any."""
        executed = None
        with suppress(FramingError):  # the first message of a connection has another form
            for kind, body, _ in postgres_messages(data):
                sql = self._connections[connection].read(bytes([kind]), body)
                if kind == ord("B"):
                    executed = sql or None
        return executed


def is_write(message: Mapping[str, object]) -> bool:
    """Return whether a message asks a database to change or commit something."""
    sql = str(message.get("sql", ""))
    words = message.get("data")
    accesses = (
        redis_accesses([*map(str, words)]) if isinstance(words, list) else sql_accesses(sql, True)
    )
    return bool(message["to_server"]) and (
        sql.upper().startswith("COMMIT") or any(entry.writes for entry in accesses)
    )


def is_job_statement(message: Mapping[str, object]) -> bool:
    """Return whether a worker's message to Redis concerns the application's data, and not a task queue."""
    words = message.get("data")
    if not isinstance(words, list) or not words or is_taking_job(str(words[0])):
        return False
    return not all(is_queue_key(_key_of(access)) for access in redis_accesses([*map(str, words)]))


def _key_of(access: Access) -> str:
    """Return the table name of an access without the prefix that marks a Redis key."""
    return access.table.removeprefix("redis ")


def accesses_in_traffic(messages: Sequence[Any]) -> Iterator[Access]:
    """Yield the accesses in the traffic of the databases. PostgreSQL's replies count the changed rows."""
    pending: list[Access] = []
    for message in messages:
        fields = message if isinstance(message, dict) else {"data": message}
        if isinstance(fields.get("sql"), str):
            yield from pending
            pending = sql_accesses(fields["sql"], changed_rows=True)
        elif count := _ROW_COUNT.fullmatch(str(fields.get("done"))):
            pending = (
                pending
                if any(access.writes for access in pending)
                else [*pending, Access(UNNAMED_TABLE, True)]
            )
            yield from (
                replace(access, changed_rows=access.writes and count[1] != "0")
                for access in pending
            )
            pending = []
        elif isinstance(fields.get("data"), list) and fields.get("to_server"):
            accesses = redis_accesses([str(word) for word in fields["data"]])
            yield from (access for access in accesses if not is_bookkeeping_key(_key_of(access)))
    yield from pending
