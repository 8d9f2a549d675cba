"""Find the calls that the clients make of the operations that a run gives them."""

from __future__ import annotations

from dataclasses import dataclass

from demi.core.clusters.effects import Effects
from demi.core.clusters.operations import Call, History, parse_events
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults.clusters.load import ListedOperation
from demi.scheduler.session import Session

RESPONSE_SECONDS = 60.0
"""A client gives up on an operation long before this."""


@dataclass(slots=True, eq=False)
class GivenCall:
    """An operation, and its call once the client has begun that."""

    operation: ListedOperation
    call: Call | None = None

    @property
    def has_ended(self) -> bool:
        return self.call is not None and self.call.ended > 0


class GivenCalls:
    def __init__(self, session: Session, effects: Effects) -> None:
        self._effects = effects
        self._session = session
        self._history = History()
        self._mark: object = None
        self._waiting: list[GivenCall] = []

    def give(self, operation: ListedOperation) -> GivenCall | None:
        """Note an operation whose input comes next, or return None if it is not allowed now."""
        self.read_output()
        if not operation.is_allowed_after(self._history.calls, self._effects):
            return None
        self._waiting.append(GivenCall(operation))
        return self._waiting[-1]

    def read_output(self) -> list[str]:
        """Follow the clients' new lines, and return those of the servers."""
        self._mark, _, output = self._session.log.read_since(self._mark)
        of_servers: list[str] = []
        for node, lines, _ in output:
            if self._session.world.names[node] != WORKLOAD_CLIENT:
                of_servers += lines
                continue
            for call in map(self._history.add_event, parse_events(lines)):
                own = (one for one in self._waiting if one.operation == ListedOperation.of(call))
                if not call.ended and (given := next(own, None)):
                    self._waiting.remove(given)
                    given.call = call
        return of_servers
