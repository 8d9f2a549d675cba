"""Control what an in-process application generates, and collect what its requests have done."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from demi.history.serial import (
    MEMORY,
    PLAIN,
    RESEEDED,
    HttpResult,
    Raised,
    ServiceRun,
    Statement,
)
from demi.interpose.asyncio.host import HOST, Host
from demi.interpose.asyncio.outside import OutsidePeer
from demi.interpose.asyncio.request_scope import REQUEST_HEADER, request_label
from demi.racing.faults import Fault
from demi.webapp.config import AT_ONCE
from demi.webapp.exceptions import raised_as
from demi.webapp.faults import UNSTEADY_RESTART, with_effects
from demi.webapp.inprocess.faults import FaultyStub
from demi.webapp.inprocess.memory import VALUES_MAX, read_variables
from demi.webapp.outside.notices import describe_calls
from demi.webapp.outside.peers import open_peer
from demi.webapp.outside.stub import StubRule
from demi.webapp.results import file_results, outgoing_results, table_results

API_INDEX = 0
PAUSE_SECONDS = 0.0137
"""How far the clocks advance before each request of a variant, multiplied by the variant's number.

Otherwise virtual time would stand still, and values that depend on elapsed time would look constant.
"""


@dataclass(slots=True)
class GradedRun:
    """The stub for external services, the start time and the variant of a run whose differences are
    graded by severity.

    It is the `outside` of the run's loop.
    """

    api: Host
    stub: FaultyStub
    started: float
    """The virtual time at which the application started."""
    variant: int = PLAIN
    errors: dict[str, Raised] = field(default_factory=dict)
    """The last exception of each request, by its label."""

    def __call__(self, host: str, port: int, label: str) -> OutsidePeer | None:
        """Open a connection to the stub that stands for an external service."""
        return open_peer(self.stub, host, port, label)


def begin_graded_run(api: Host, stubs: Sequence[StubRule]) -> None:
    """Connect the application to a new stub. A restarted application keeps that of its run."""
    run = graded_run(api)
    if run is None:
        api.loop.outside = GradedRun(api, FaultyStub(stubs), api.seconds())
    else:
        run.api = api


def graded_run(host: Host) -> GradedRun | None:
    """Return the `GradedRun` of a host's run, or None before the start and in an `UNGRADED` run."""
    outside = host.loop.outside
    return outside if isinstance(outside, GradedRun) else None


def note_exception(error: BaseException) -> None:
    """Remember the exception of the request that is being served, so that it can name a finding."""
    host = HOST.get(None)
    run = None if host is None else graded_run(host)
    if run is not None:
        run.errors[request_label()] = raised_as(error)


def watch_request(client: Host, label: str, fault: Fault | None) -> None:
    """List the effects of a request from now on, and inject its fault if it has one."""
    if run := graded_run(client):
        run.stub.watched.append(label)
        run.stub.fault = fault or run.stub.fault
        databases = client.loop.threads.databases
        # What is committed to a database in memory does not outlast a crash.
        databases.watcher = (
            run.stub if databases.paths(API_INDEX) or not databases.statements else None
        )


def select_variant(host: Host, variant: int) -> None:
    """Record which repetition of a sequential run this is, such as `PLAIN`. Call this before its first
    request.
    """
    if run := graded_run(host):
        run.variant = variant


def request_headers(client: Host, part: str, position: int) -> dict[str, str]:
    """Begin a request, and return the header that gives it a random stream of its own."""
    run = graded_run(client)
    if run is None:
        return {}
    if run.variant > PLAIN:
        run.api.skew += PAUSE_SECONDS * run.variant
        run.api.shift(PAUSE_SECONDS * run.variant)
    return {REQUEST_HEADER: f"{part} {position}" + (" reseeded" if run.variant == RESEEDED else "")}


def with_state(responses: ServiceRun, host: Host, positions: Sequence[int]) -> ServiceRun:
    """Add to the responses of a run the tables, variables, files and messages that it has left."""
    databases = host.loop.threads.databases
    state = table_results(databases.tables(API_INDEX))
    run = graded_run(host)
    if run is None:
        return replace(responses, then=(*responses.then, *state))
    api = run.api
    variables, too_large = read_variables(api.modules)
    state += [HttpResult(MEMORY + name, 200, value) for name, value in variables.items()]
    files = {_relative(path): data for path, data in api.written_files().items()}
    state += file_results(files)
    state += outgoing_results(run.stub.messages)
    host.loop.notices.add(
        *describe_calls(run.stub.default_destinations, run.stub.used_rules),
        *(
            f"The variable {name} was not compared: it has over {VALUES_MAX} values."
            for name in too_large
        ),
    )
    whole = replace(
        with_statements(responses, host, positions),
        then=(*responses.then, *state),
        references=databases.foreign_keys(API_INDEX),
        clock=(run.started, api.seconds()),
    )
    if run.stub.is_unsteady:
        host.loop.notices.add(UNSTEADY_RESTART)
    is_judged = run.stub.watched and not (run.stub.is_unsteady or run.stub.is_dead)
    return with_effects(whole, run.stub.effects) if is_judged else whole


def with_statements(responses: ServiceRun, host: Host, positions: Sequence[int]) -> ServiceRun:
    """Add to the responses of a run the SQL statements and the exceptions of its concurrent requests."""
    indexes = {f"{AT_ONCE} {position}": index for index, position in enumerate(positions)}
    statements = (
        Statement(indexes[entry.request], entry.sql, entry.frames, entry.changed)
        for entry in host.loop.threads.databases.statements
        if entry.request in indexes
    )
    run = graded_run(host)
    errors = {
        index: run.errors[label]
        for label, index in indexes.items()
        if run and label in run.errors and (result := responses.at_once[index]) and result.is_error
    }
    return replace(responses, statements=tuple(statements), errors=errors)


def _relative(path: str) -> str:
    """Return a path relative to the working directory if it lies below it."""
    return path.removeprefix(os.getcwd() + os.sep)
