"""Convert the runs of a pair for the common checker, and say under which conditions its findings hold."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from urllib.parse import quote

from demi.databases.model import SQLITE
from demi.history.report_rows import CAVEAT, DATABASE, Row
from demi.history.serial import TABLE, HttpResult, Order, Raised, Scenario, ServiceRun, Statement
from demi.racing.cause import DATABASE_LOCKED, Cause
from demi.racing.report import curl_command, request_rows
from demi.webapp.results import outgoing_results
from demi.webapp.scenes.execution import RunRecord
from demi.webapp.scenes.messages import IDEMPOTENCY_KEY, Request, Response
from demi.webapp.scenes.project_settings import find_atomic_requests
from demi.webapp.scenes.racing_request import Access
from demi.webapp.scenes.scene import Scene, StartState
from demi.webapp.scenes.world import REQUEST_NODES

_GENERATED_SEGMENT = re.compile(r"[^/]*\d[^/]*|[^/]{24,}")


def _content_of(response: Response) -> object:
    """Return what a response says. A form often tells success from refusal only by where it redirects.

    The query and the segments that look like ids or tokens are left out, since they differ from run to run.
    """
    if response.body is not None or not (response.location and 300 <= response.status < 400):
        return response.body
    path = re.sub(r"^(\w+:)?//[^/]*|[?#].*", "", response.location)
    return f"to {_GENERATED_SEGMENT.sub('*', path)}"


class PairOutcomes:
    """The runs of one pair in the checker's terms. `sequential` makes those in one order and variant."""

    def __init__(
        self,
        scene: Scene,
        start: StartState,
        requests: Sequence[Request],
        sequential: Callable[[Order, int], RunRecord],
    ) -> None:
        self._scene = scene
        self._start = start
        self._requests = requests
        self._sequential = sequential
        self._latest = RunRecord({}, [], {})
        """The concurrent run that is being checked."""
        # `same as` tells two different requests of one operation from two equal ones.
        self.scenario = Scenario(
            (),
            tuple(
                {
                    "operation": request.operation,
                    "method": request.method,
                    "same as": requests.index(request),
                }
                for request in requests
            ),
        )

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Run the requests sequentially in this order, or mirror the other order's run if they are equal."""
        if order and self._requests[0] == self._requests[1] and order[0] == 1:
            mirrored = self.serial(scenario, tuple(1 - index for index in order), variant)
            return replace(mirrored, at_once=mirrored.at_once[::-1], statements=(), errors={})
        record = self._sequential(order, variant) if order else RunRecord({}, [], {})
        return self.service_run(record, is_sequential=True)

    def service_run(self, record: RunRecord, is_sequential: bool = False) -> ServiceRun:
        """Convert a run to the form that the common checker compares."""
        results: list[HttpResult | None] = [None] * len(self._requests)
        finished = [
            *dict.fromkeys(
                [*(access.request for access in reversed(record.accesses)), *record.responses]
            )
        ]
        for index, response in record.responses.items():
            operation = self._requests[index].operation
            asked = f"{REQUEST_NODES[index]}: {operation}"
            answered = 3 - finished.index(index)
            body = _content_of(response)
            results[index] = HttpResult(operation, response.status, body, 1, answered, asked)
        state = []
        references = {}
        for name, copy in self._scene.databases.items():
            prefix = "" if name == "db" else f"{name}."
            tables = self._start.rows[name] | record.tables.get(name, {})
            state += [
                HttpResult(f"{TABLE}{prefix}{table}", 200, rows) for table, rows in tables.items()
            ]
            for table, columns in copy.references.items():
                references[prefix + table] = {
                    column: prefix + target for column, target in columns.items()
                }
        sent = defaultdict[str, list[dict[str, object]]](list)
        for response in record.responses.values():
            for destination, messages in response.effects.items():
                keys = {message.get(IDEMPOTENCY_KEY) for message in sent[destination]} - {None}
                sent[destination] += [
                    new for new in messages if new.get(IDEMPOTENCY_KEY) not in keys
                ]
        state += outgoing_results(sent)
        statements = tuple(
            Statement(
                access.request,
                access.statement.text,
                tuple(access.call.frames),
                described=access.statement,
            )
            for access in record.accesses
        )
        errors = {
            index: Raised(response.error, tuple(response.error_frames))
            for index, response in record.responses.items()
            if response.error
        }
        if not is_sequential:
            self._latest = record
        return ServiceRun((), tuple(results), tuple(state), statements, references, errors=errors)

    def remarks(self, cause: Cause) -> Iterator[Row]:
        """Yield the databases and the caveats of a finding in the latest concurrent run, and its requests."""
        for copy in self._scene.databases.values():
            yield DATABASE, ", ".join(filter(None, (copy.product, copy.isolation))), ""
        racing = [
            access for access in self._latest.accesses if access.statement.tables & {*cause.tables}
        ]
        yield from ((CAVEAT, caveat, "") for caveat in _caveats(racing, self._latest))
        if self._scene.observed.atomic_requests is False and (
            place := find_atomic_requests(Path.cwd())
        ):
            remark = (
                f"The tests run without ATOMIC_REQUESTS, which {place} turns on. A transaction around each"
                " request may prevent this race; run the tests with the setting of production."
            )
            yield CAVEAT, remark, ""
        protocols = {
            self._requests[n].protocol for n, r in self._latest.responses.items() if r.status > 400
        }
        for protocol in sorted(protocols - {""}):
            remark = (
                f"An error that {protocol} reports with status 200 is shown as 422, or as 500 if it"
                " reads like an exception."
            )
            yield CAVEAT, remark, ""
        yield from request_rows(self.commands())

    def asks_row_locks(self) -> bool:
        """Return whether each request of the latest concurrent run asked for a row lock before it wrote."""
        locked: set[int] = set()
        for access in self._latest.accesses:
            if access.call.asks_row_lock:
                locked.add(access.request)
            elif access.statement.writes and access.request not in locked:
                return False
        return bool(locked)

    def commands(self) -> list[str]:
        """Return the shell commands that send the requests."""
        return [_as_command(request) for request in self._requests if request.is_http]


def _as_command(request: Request) -> str:
    """Return the command that sends a test's request."""
    # WSGI has the path's bytes as Latin-1, and ASGI has its text.
    path = request.path.encode("latin-1" if request.environ else "utf-8", "replace")
    target = quote(path, safe="/:@,;=+") + (f"?{request.query}" if request.query else "")
    return curl_command(
        request.method, target, request.headers, request.body.decode("utf-8", "replace")
    )


def _caveats(racing: Sequence[Access], record: RunRecord) -> Iterator[str]:
    """Yield the ways in which production may differ from the tests that matter for this finding."""
    on_sqlite = [
        access for access in record.accesses if access.link.database.address.engine == SQLITE
    ]
    writes = [access for access in racing if access.statement.writes]
    if any(
        lock.call.asks_row_lock
        and all(lock.ordinal < write.ordinal for write in writes if write.request == lock.request)
        for lock in on_sqlite
    ):
        yield (
            "The code asks for FOR UPDATE, which SQLite ignores. On PostgreSQL or MySQL that lock may prevent"
            " this race; run the tests on the engine of production."
        )
    if any(DATABASE_LOCKED in response.error for response in record.responses.values()):
        yield (
            "SQLite fails a transaction that has read and then writes while another one writes; BEGIN"
            " IMMEDIATE avoids that. Other engines let both go on, and may show races that this error hides."
        )
    if lock := next(
        (access.call.process_lock for access in racing if access.call.process_lock), ""
    ):
        yield f"An in-process lock is held ({lock}). It protects a single worker process, but not two."
