"""Observe what an application that runs as processes does for one request."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from demi.history.serial import PLAIN, Scenario
from demi.webapp.accesses import Access, redis_accesses, sql_accesses
from demi.webapp.exceptions import exception_in_output
from demi.webapp.multiprocess.backend import NoAnswerError, ProcessBackend
from demi.webapp.multiprocess.project import MIGRATION_FAILED
from demi.webapp.probing import Observation

UNNAMED_TABLE = "(prepared)"
"""Stands for the table of a statement that was prepared in an earlier request."""
_ROW_COUNT = re.compile(r"(?:INSERT \d+|UPDATE|DELETE|MERGE) (\d+)")


def observe(backend: ProcessBackend, scenario: Scenario) -> Observation:
    """Run a scenario sequentially. If the application ends or hangs, it is restarted."""
    try:
        with backend.listening() as heard:
            run = backend.serial(scenario, tuple(range(len(scenario.at_once))), PLAIN)
    except NoAnswerError as error:
        exception = exception_in_output(backend.service_output()[-50:]) or error.what
        backend.restart()
        return Observation.of_unanswered(scenario, exception)
    return Observation(run, tuple(_accesses(heard.messages)), exception_in_output(heard.output))


def _accesses(messages: Sequence[Any]) -> Iterator[Access]:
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
            yield from redis_accesses([str(word) for word in fields["data"]])
    yield from pending


def describe_start_problems(backend: ProcessBackend) -> Iterator[str]:
    """Yield what the user must know about a system that has just started."""
    output = backend.service_output()
    if MIGRATION_FAILED in output:
        before = output[: output.index(MIGRATION_FAILED)]
        reason = exception_in_output(before) or " / ".join(before[-3:])
        yield f"the migration failed, so tables may be missing: {reason}"
    if backend.restarts_for_each_run:
        yield (
            "its state is not all in database servers, so it is restarted for each run; requests overlap only"
            " where one waits for a server or a timer"
        )
