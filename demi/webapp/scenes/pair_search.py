"""Search the schedules of a scene's pairs within one budget, and report each defect once."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from demi.core.invariant import Severity
from demi.history.report_rows import REQUEST
from demi.racing.anomaly import Grade
from demi.racing.confirm import confirm
from demi.racing.excuses import is_session_table
from demi.racing.schedules import Schedule
from demi.racing.search import RaceSearch, Suspect
from demi.trace.model import Trace
from demi.webapp.scenes.backend import SceneBackend
from demi.webapp.scenes.messages import StaleWorkerError
from demi.webapp.scenes.pair import Pair
from demi.webapp.scenes.scene_work import SceneWork

PAIRS_IN_BUDGET = 4
"""One pair may use this share of a scene's runs, and more only if the others leave some."""


class _Unfinished(NamedTuple):
    """The search of a pair, and the schedules for which its share of the runs was too small."""

    pair: Pair
    backend: SceneBackend
    search: RaceSearch
    schedules: list[Schedule]


class PairSearch:
    """Shares the runs of one scene among its pairs.

    Attributes:
        runs_left: The runs that no pair has used.
        reached: The tables that a second request of the same operation has written too.
        failing_tables: The tables of the races that fail the command.
    """

    def __init__(self, work: SceneWork) -> None:
        self._work = work
        self._share = -(-work.options.runs // PAIRS_IN_BUDGET)
        self._unfinished: list[_Unfinished] = []
        self._budget_ended = (
            f"only its likeliest schedules were tried; raise {work.options.prefix}runs"
        )
        self.runs_left = work.options.runs
        self.reached: set[str] = set()
        self.failing_tables: set[str] = set()

    def grant_share(self) -> None:
        """Let the next pair have its share of the runs, even if earlier ones have used them all."""
        self.runs_left = max(self.runs_left, self._share)

    def search(self, pair: Pair) -> set[str]:
        """Search a pair, report what is new, and return the tables that were involved in races."""
        backend = SceneBackend(pair, self._work.renew)
        search = RaceSearch(backend, pair.scenario)
        schedules = [*search.schedules()]
        budget = max(0, min(self.runs_left, self._share))
        schedules, rest = schedules[:budget], schedules[budget:]
        self.runs_left -= len(schedules)
        has_run = self._run(search, schedules)
        if self._work.options.exhaustive:
            has_run |= self._explore(backend, search)
        elif rest:
            self._unfinished.append(_Unfinished(pair, backend, search, rest))
        if pair.checker.is_unsteady(pair.scenario):
            self._work.skip(
                "equal sequential runs are answered differently, so there is nothing to compare with"
            )
        elif has_run:
            self._work.report.pairs += 1
            self._work.report.pair_names.add(
                (pair.requests[0].operation, pair.requests[1].operation)
            )
            self._work.report.raced.add(self._work.scene.observed.request.operation)
        if pair.requests[0].operation == pair.requests[1].operation:
            self.reached |= pair.sequential((0, 1)).writes_of(1)
        self._report_suspects(backend, pair, search.suspects)
        for suspect in search.suspects:
            if self._work.log.fails(suspect.finding.detail):
                self.failing_tables.update(suspect.finding.tables)
        return {table for suspect in search.suspects for table in suspect.finding.tables}

    def _run(self, search: RaceSearch, schedules: Sequence[Schedule]) -> bool:
        """Run schedules while there is time, and return whether any was run."""
        for done, schedule in enumerate(schedules):
            if self._work.is_out_of_time():
                return done > 0
            search.run(schedule)
        return bool(schedules)

    def _explore(self, backend: SceneBackend, search: RaceSearch) -> bool:
        """Try every order of conflicting statements, and return whether there was time to begin."""
        left = self._work.time.seconds_left()
        if self._work.is_out_of_time():
            return False
        failing, is_complete = backend.explore(self._work.options.runs, left or 0.0)
        if not is_complete and not self._work.is_out_of_time():
            self._work.skip(self._budget_ended)
        for schedule in failing:
            search.run(schedule)
        return True

    def use_remaining_runs(self) -> None:
        """Give the runs that are left to the pairs with untried schedules, those with the fewest first."""
        waiting = sorted(self._unfinished, key=lambda entry: len(entry.schedules))
        for index, (pair, backend, search, schedules) in enumerate(waiting):
            if pair.checker.is_unsteady(pair.scenario):
                continue
            budget = max(0, -(-self.runs_left // (len(waiting) - index)))
            known = search.suspects
            self.runs_left -= len(schedules[:budget])
            self._run(search, schedules[:budget])
            if schedules[budget:]:
                self._work.skip(self._budget_ended)
            self._report_suspects(backend, pair, search.suspects, known)

    def _report_suspects(
        self,
        backend: SceneBackend,
        pair: Pair,
        suspects: Sequence[Suspect],
        known: Sequence[Suspect] = (),
    ) -> None:
        """Report the serious suspects of a pair or else its notes, apart from those that are `known`."""
        serious = [
            entry for entry in suspects if entry.finding.detail.severity is not Severity.NOTE
        ]
        first_of_kind: dict[object, Suspect] = {}
        # A message in the session only repeats what has gone wrong in another table.
        for other in [entry for entry in serious if not _is_about_session(entry)][:1]:
            if other.finding.detail.rank > Grade.ERROR:
                first_of_kind = dict.fromkeys(
                    map(_kind_of, filter(_is_about_session, serious)), other
                )
        # A page that shows half of another request's work is too common even for a note.
        for suspect in (serious or suspects) if pair.partner.donor.observed.writes else serious:
            first = first_of_kind.setdefault(_kind_of(suspect), suspect)
            if first is not suspect:
                self._work.skip(
                    f"{suspect.finding.headline} has the cause of {first.finding.headline}"
                )
            elif not any(suspect is other for other in known):
                self._report_race(backend, pair, suspect)

    def _report_race(self, backend: SceneBackend, pair: Pair, suspect: Suspect) -> None:
        """Unless a suspect has been reported, record it on new workers and add its trace to the report."""
        detail = suspect.finding.detail

        def record() -> Trace | None:
            trace = confirm(backend, suspect)
            if trace is None and not backend.is_fresh:
                raise StaleWorkerError
            return trace

        commands = [command for label, command, _ in detail.rows if label == REQUEST]
        self._work.keep(detail, pair, record, commands)


def _is_about_session(suspect: Suspect) -> bool:
    """Return whether a suspect is named after a write of a session."""
    table = re.search(r": table (\S+) in ", suspect.finding.detail.key)
    return table is not None and is_session_table(table[1])


def _kind_of(suspect: Suspect) -> object:
    """Return what the suspects of one pair share if they are one defect.

    A row that vanishes makes each later query of it raise the same exception, on a line of its own.
    """
    finding = suspect.finding
    is_error = finding.detail.rank == Grade.ERROR and finding.tables
    place = (*finding.tables,) if is_error else (finding.headline, finding.columns)
    return finding.headline.partition(" in ")[0], place, finding.detail.severity
