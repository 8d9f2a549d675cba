"""List the effects of an in-process application's requests, lose a response, or let the application die.

Running code cannot be stopped in the middle of a step. So from the point of a crash on, the application's
statements fail and its calls are not carried out, until the run crashes and restarts its host.
"""

from __future__ import annotations

import os
import sqlite3
import weakref
from collections.abc import Sequence
from pathlib import Path

from demi.core.invariant import Detail
from demi.databases.statements import ANY_TABLE, parse_sql
from demi.history.serial import RESEEDED, Scenario, ServiceRun
from demi.interpose.asyncio.request_scope import request_label
from demi.interpose.python.call_sites import application_stack
from demi.interpose.python.sqlite import close_unscheduled
from demi.racing.accepted import AcceptedList
from demi.racing.checker import RaceChecker
from demi.racing.faults import Effect, EffectKind, Fault, FaultKind, commit_of
from demi.webapp.faults import check_fault, has_fault
from demi.webapp.outside.stub import MAIL, Call, LostResponseError, Stub, StubRule

FRAMES_MAX = 12
_DEMI = f"{Path(__file__).parents[2]}{os.sep}"


class FaultyStub(Stub):
    """A stub that also watches the database, and so sees all effects of some requests in their order."""

    def __init__(self, rules: Sequence[StubRule]) -> None:
        super().__init__(rules)
        self.effects: list[Effect] = []
        self.watched: list[str] = []
        """The labels of the requests whose effects are listed: the first attempt, and its retry."""
        self.fault: Fault | None = None
        self.is_dead = self.has_restarted = False
        self.is_unsteady = False
        """The restart has failed or changed the stored data, so the run says nothing about the crash."""
        self._transactions = weakref.WeakKeyDictionary[sqlite3.Connection, set[str]]()
        """The tables that each connection has changed and not yet committed."""

    def restart(self) -> None:
        """Take note that the application starts again."""
        self.has_restarted = self.is_dead or self.has_restarted
        self.is_dead = False

    def before_call(self, call: Call) -> bool:
        if self.is_dead:
            raise LostResponseError
        index = len(self.effects)
        self._add(Effect(EffectKind.CALL, call.name, key=call.key))
        is_lost = self.fault == Fault(FaultKind.LOST_RESPONSE, str(index))
        return self.is_dead or (is_lost and len(self.effects) > index)

    def deliver_mail(self, sender: str, recipients: Sequence[str], data: bytes) -> None:
        if not self.is_dead:
            super().deliver_mail(sender, recipients, data)
            self._add(Effect(EffectKind.MAIL, MAIL))

    def before_statement(self, connection: sqlite3.Connection) -> None:
        """Refuse a statement if the application is dead."""
        if self.is_dead:
            raise sqlite3.InterfaceError("demi crashes the application here on purpose")
        if not connection.in_transaction:
            self._transactions[connection] = set()

    def after_statement(self, connection: sqlite3.Connection, sql: str, changed: bool) -> None:
        """List the commit that a statement may have been."""
        statement = parse_sql(sql)
        tables = self._transactions.setdefault(connection, set())
        if self.has_restarted and not request_label():
            self.is_unsteady |= changed or statement.verb == "DROP"
        tables |= statement.writes - {ANY_TABLE} if changed else set()
        if tables and not connection.in_transaction and statement.verb != "ROLLBACK":
            self._add(commit_of(statement, tables))

    def _add(self, effect: Effect) -> None:
        """List an effect of a watched request, and die if the crash comes before the next one."""
        if (label := request_label()) not in self.watched:
            return
        # The stub is called from inside the application, so its own frames are the innermost.
        stack = application_stack(FRAMES_MAX)
        frames = [frame for frame in stack if not os.path.abspath(frame).startswith(_DEMI)]
        self.effects.append(effect._replace(frames=frames, request=self.watched.index(label)))
        if self.fault == Fault(FaultKind.CRASH, str(len(self.effects))) and not self.has_restarted:
            self.is_dead = True
            for connection in [*self._transactions]:
                if _is_in_transaction(connection):
                    close_unscheduled(connection)


def _is_in_transaction(connection: sqlite3.Connection) -> bool:
    """Return whether a connection, which may be closed, holds locks."""
    try:
        return connection.in_transaction
    except sqlite3.ProgrammingError:
        return False


class RetryChecker(RaceChecker):
    """Checks runs with a fault, and all others as races."""

    accepted = AcceptedList()

    def verdict(self, scenario: Scenario, seen: ServiceRun, headline: str = "") -> Detail | None:
        if has_fault(scenario):
            return check_fault(self, self.accepted, scenario, seen, RESEEDED)
        return super().verdict(scenario, seen, headline)
