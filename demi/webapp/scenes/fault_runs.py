"""Run the request of a scene alone, with or without a fault, and tell which effects it has had."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Protocol

from demi.core.invariant import Detail
from demi.databases.statements import ANY_TABLE
from demi.history.serial import PLAIN, Order
from demi.racing.faults import Attempts, Effect, Fault, FaultChecker, commit_of
from demi.webapp.scenes.execution import Breakpoint, Execution, Mark, RunRecord
from demi.webapp.scenes.messages import Request
from demi.webapp.scenes.pair import Pair
from demi.webapp.scenes.racing_request import Access
from demi.webapp.scenes.world import REQUEST_NODES


@dataclass(frozen=True)
class FaultyRun:
    """A run with a fault, and the requests that took part in it."""

    record: RunRecord
    requests: Sequence[Request]
    tables: frozenset[str] = frozenset()
    """The tables whose reads belong to its story. All writes do."""


class FaultTrial(Protocol):
    """One kind of check on a single request."""

    def plan(self) -> Sequence[Fault]:
        """Return the faults that are worth a run."""

    def run(self, fault: Fault, breakpoint: Breakpoint | None = None) -> FaultyRun:
        """Run the request with a fault."""

    def check(self, fault: Fault, run: FaultyRun) -> Detail | None:
        """Return what is wrong with such a run."""


class FaultRuns:
    """The runs of a pair's request A without a fault, with which the faulty ones are compared.

    As in production, no job runs inside the request that enqueues it.
    """

    def __init__(self, pair: Pair) -> None:
        self.pair = pair
        self.scene = pair.scene
        self.request = pair.requests[0]
        self._records: dict[tuple[Order, int], RunRecord] = {}
        self.checker = FaultChecker(
            self.request.operation,
            lambda order, variant: self.attempts(self.sequential(order, variant)),
            pair.accepted,
            REQUEST_NODES,
        )

    def execution(
        self,
        requests: Sequence[Request],
        breakpoint: Breakpoint | None = None,
        variant: int = PLAIN,
    ) -> closing[Execution]:
        """Return a run in which every statement and every effect waits for its turn."""
        execution = Execution(self.scene, self.pair.start, requests, None, variant)
        execution.reports_effects = True
        execution.breakpoint = breakpoint
        return closing(execution)

    def sequential(self, order: Order, variant: int = PLAIN) -> RunRecord:
        """Send the request as often as the order is long. Each such run is made once."""
        if not order:
            return RunRecord({}, [], {})
        if not any(
            response.effect_count for response in self.pair.sequential((0, 1)).responses.values()
        ):
            return self.pair.sequential(order, variant)
        if (order, variant) not in self._records:
            with self.execution([self.request] * 2, variant=variant) as execution:
                for index in order:
                    execution.run_alone(index)
                self._records[order, variant] = execution.record()
        return self._records[order, variant]

    def own_effects(self) -> list[tuple[Effect, Access | Mark]]:
        """Return the effects of the request without a fault."""
        twice = self.pair.sequential((0, 1))
        record = self.sequential((0,)) if twice.responses[0].effect_count else twice
        return [entry for entry in effects_in(record) if entry[0].request == 0]

    def attempts(self, record: RunRecord) -> Attempts:
        """Convert a run for the checker."""
        state = self.pair.outcomes.service_run(RunRecord({}, [], record.tables), is_sequential=True)
        statuses = [response.status for response in record.responses.values()]
        return Attempts([effect for effect, _ in effects_in(record)], statuses, state)


def effects_in(record: RunRecord) -> Iterator[tuple[Effect, Access | Mark]]:
    """Yield the effects of a run in their order, each with the statement or the mark that makes it final."""
    following: dict[Access, Access] = {}
    latest: dict[object, Access] = {}
    for access in record.accesses:
        if access.link in latest:
            following[latest[access.link]] = access
        latest[access.link] = access
    written: dict[object, set[str]] = {}
    for entry in record.timeline():
        if isinstance(entry, Mark):
            if sent := entry.effect:
                yield Effect(sent.kind, sent.name, sent.frames, entry.request, sent.key), entry
            continue
        statement = entry.statement
        frames = record.frames_of(entry)
        tables = written.pop(entry.link, set()) | statement.writes - {ANY_TABLE}
        if entry in following:
            is_open = bool(following[entry].held_locks)
        else:  # The request may have died inside its transaction.
            is_open = entry.link.in_transaction and not statement.ends_transaction
        if is_open:
            written[entry.link] = tables
        elif tables and statement.verb != "ROLLBACK":
            yield commit_of(statement, tables)._replace(frames=frames, request=entry.request), entry
