"""Notice that an operation of a scenario never succeeded, so that the scenario tests less than it says."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from demi.core.clusters.client_lines import OK
from demi.core.clusters.effects import Effects
from demi.faults.clusters.load import ListedOperation
from demi.interpose.notices import add_notice
from demi.scheduler.clusters.given_calls import GivenCall, GivenCalls
from demi.scheduler.session import Session


class _Attempt(NamedTuple):
    given: GivenCall
    place: str
    is_during_fault: bool


class OperationOutcomes:
    """The outcomes of the operations that one run of a scenario yields."""

    def __init__(self, session: Session, effects: Effects) -> None:
        self._session = session
        self._calls = GivenCalls(session, effects)
        self._attempts = defaultdict[str, list[_Attempt]](list)

    def follow(self, operation: ListedOperation, place: str) -> None:
        """Note an operation whose input comes next."""
        if given := self._calls.give(operation):
            attempt = _Attempt(given, place, bool(self._session.log.faults()))
            self._attempts[operation.name].append(attempt)

    def find_failure(self) -> str:
        """Name an operation that no server has served, although no fault was in force, or return "".

        A scenario may well expect a refusal, or an error during a fault. That only gets a note.
        """
        if self._attempts:
            self._calls.read_output()
        for name, attempts in self._attempts.items():
            ended = [(one, one.given.call) for one in attempts if one.given.call]
            if not ended or ended[-1][1].status == OK:
                continue
            if any(call.status == OK for _, call in ended):
                text = f"{ended[-1][0].place}: in a run, the scenario's last {name} did not succeed"
                add_notice(self._session.world, text)
                continue
            for attempt, call in ended:
                if not (attempt.is_during_fault or call.is_declined):
                    return f"{attempt.place}: {name} never succeeded ({call.reason})"
            text = f"{attempts[0].place}: in a run, the scenario's {name} never succeeded"
            add_notice(self._session.world, text)
        return ""
