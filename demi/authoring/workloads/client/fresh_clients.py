"""Try a new library object where a steady client gets nowhere, and replace all of them on request.

    n1+0 read() begins      the fresh client of n1, which connects anew for each visit
    n1+0 ends               its visit is over
    renewal ends            after the order `renew`, every steady client has dropped what it remembered

The signs of trouble here only decide when a fresh client comes. `history/workloads/blame.py` judges.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from demi.authoring.workloads.client.rounds import Invocation, Result
from demi.authoring.workloads.client.schedule import Life, LogicalClient, has_fault, read_clock
from demi.authoring.workloads.client.threads import Extension, Performer
from demi.core.clusters.client_lines import (
    ENDS,
    FRESH,
    RENEW,
    RENEWAL,
    from_ranges,
    is_read_only,
    server_of,
)
from demi.core.clusters.effects import CONSUMES, ENQUEUES, INSERTS, REMOVES

FIRST_VISIT_PERIODS, VISITS_PER_LIMIT = 3, 4
"""A fresh client comes once trouble has lasted so long, and so often within a deadline. Both are guesses."""
VISIT_ROUNDS = 3
"""A subscriber needs a moment to catch up."""
REPEATED_READS = 8
"""Of a user's workload, it repeats so many of the latest distinct reads."""


class Trouble(NamedTuple):
    """A failing operation, or missing data. `symptom` stays the same for as long as it lasts."""

    symptom: object
    since: float
    next_visit: float


class FreshClients(Extension):
    def __init__(self, performer: Performer) -> None:
        super().__init__(performer)
        self._troubles: dict[tuple[str, str], Trouble] = {}
        """By client and operation."""
        self._served: set[tuple[str, str]] = set()
        self._due_values: set[int] = set()
        """The acknowledged values of a set, log or queue that nobody has tried to take out."""
        self._visited: set[str] = set()
        self._unrenewed: set[str] = set()
        if self.plan[
            "is_concurrent"
        ]:  # Otherwise a server cannot tell a further client from the first.
            self.schedule.on_result = self._note_result

    def obey(self, order: str) -> bool:
        if order != RENEW:
            return False
        self._unrenewed = {name for name, one in self.schedule.clients.items() if not one.is_extra}
        for name in sorted(self._unrenewed):
            self.schedule.give_errand(name, self._renew)
        return True

    def _renew(self, client: LogicalClient) -> Life:
        # A user's workload may rely on a connection for as long as its calls succeed.
        client.needs_renewal = self.performer.keeps_libraries or "workload" not in self.plan
        if client.name == client.server:
            client.next_round = 0.0
        self._unrenewed.discard(client.name)
        if not self._unrenewed:
            self.schedule.note_disturbance()
            self.schedule.log(RENEWAL, ENDS)
        yield from ()

    def _note_result(self, client: LogicalClient, call: Invocation, result: Result) -> None:
        if "workload" not in self.plan:
            self._follow_values(call, result)
        if client.is_extra:
            return
        place, is_refused = (client.name, call.name), result.reason.startswith("Refused:")
        if result.is_ok:
            self._served.add(place)
            if (symptom := self._find_missing(call, result)) is None:
                self._troubles.pop(place, None)
            else:
                reads = [*client.reads.values()][-REPEATED_READS:] or [call]
                self._note_trouble(place, symptom, reads)
        # Any other function has connected anew after its error.
        elif self.performer.keeps_libraries and place in self._served and not is_refused:
            self._note_trouble(place, "fails", ())

    def _find_effect(self, call: Invocation) -> str:
        return str(self.plan["kinds"].get(call.name, {}).get("effect", ""))

    def _follow_values(self, call: Invocation, result: Result) -> None:
        if self._find_effect(call) in (INSERTS, ENQUEUES) and result.is_ok:
            self._due_values.add(call.arguments[0])
        elif self._find_effect(call) == REMOVES:
            self._due_values.discard(call.arguments[0])
        elif self._find_effect(call) == CONSUMES:
            self._due_values.discard(result.value)

    def _find_missing(self, call: Invocation, result: Result) -> object:
        """Return what a successful call seems to lack, or None."""
        if "workload" in self.plan:
            is_wrong = is_read_only(call.name) and self.schedule.has_wrong_read()
            return "is wrong" if is_wrong else None
        if self._find_effect(call) == CONSUMES:
            return "is empty" if self._due_values and result.value is None else None
        if is_read_only(call.name) and self._due_values:
            return min(self._due_values.difference(from_ranges(result.value)), default=None)
        return None

    def _note_trouble(
        self, place: tuple[str, str], symptom: object, reads: Sequence[Invocation]
    ) -> None:
        now, is_faulty, server = read_clock(), has_fault(), server_of(place[0])
        limit = self.plan.get("failover" if is_faulty else "recovery")
        if limit is None or (is_faulty and reads) or server not in self.schedule.list_working():
            self._troubles.pop(place, None)
            return
        interval, trouble = limit / VISITS_PER_LIMIT, self._troubles.get(place)
        if trouble is None or trouble.symptom != (symptom, is_faulty):
            first_visit = now + min(interval, FIRST_VISIT_PERIODS * self.plan["period"])
            self._troubles[place] = Trouble((symptom, is_faulty), now, first_visit)
        elif now >= trouble.next_visit and server not in self._visited:
            # A run may be followed far beyond its limit, and each visit may start a program.
            interval = max(interval, (now - trouble.since) / VISITS_PER_LIMIT)
            self._troubles[place] = trouble._replace(next_visit=now + interval)
            self._visited.add(server)
            self.schedule.give_errand(server + FRESH, partial(self._visit, reads))

    def _visit(self, reads: Sequence[Invocation], client: LogicalClient) -> Life:
        """Repeat some reads, or else make ordinary rounds."""
        for number in range(VISIT_ROUNDS):
            if number:
                yield from self.schedule.sleep(client, number * self.plan["period"])
            began = read_clock()
            for read in reads:
                _ = yield read
            if not reads:
                yield from self.schedule.make_round(client)
            if read_clock() - began >= self.plan["timeout"]:
                break  # It may now be as stuck as the other.
        self._visited.discard(client.server)
        self.schedule.log(client.name, ENDS)
        client.is_dismissed = True
