"""Follow a request from the moment at which a client process gets it until its response has arrived."""

from __future__ import annotations

from demi.history.operations import Journal
from demi.history.serial import HttpResult, ServiceRequest
from demi.importers.http_session import HttpSession
from demi.webapp.multiprocess.recorded import client_result


class PendingRequest:
    """A request that has been offered to a client, whose journal records its sending and its response."""

    def __init__(self, request: ServiceRequest, journal: Journal) -> None:
        self._request = request
        self._journal = journal
        self._start = len(journal.events)
        self._moments = [0, 0]

    @property
    def is_answered(self) -> bool:
        """Whether the response has arrived."""
        return self._moments[1] > 0

    def note_progress(self, now: int) -> None:
        """Record `now` as the time at which the request was sent or answered, if that has just happened."""
        for index, moment in enumerate(self._moments):
            if not moment and len(self._journal.events) > self._start + index:
                self._moments[index] = now

    def result(self, session: HttpSession, setup_position: int | None) -> HttpResult:
        """Return the request's response, with the times at which it was sent and answered."""
        exchange = self._journal.events[self._start : self._start + 1 + self.is_answered]
        return client_result(
            session, self._request, exchange, self._moments, setup_position=setup_position
        )
