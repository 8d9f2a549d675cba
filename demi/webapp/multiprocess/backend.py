"""A system that is started once for many runs, and what it is asked in them.

A start costs seconds and a run milliseconds, so between two runs only the rows of the
databases go back to those of the start.  What the application keeps in its memory stays; so whatever is found
is repeated by an ordinary run with a start of its own, and only that counts.

Not here: which servers there are (`demi/webapp/multiprocess/deployment.py`), which order explains a run
(`demi/history/serial.py`), the runs of a hunt (`services.py`).
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from copy import deepcopy
from functools import partial
from typing import Any

from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.core.world import Step
from demi.history.serial import (
    BACK_TO_BACK,
    CLOCK_SHIFT_SECONDS,
    PLAIN,
    HttpResult,
    Scenario,
    ServiceRequest,
    ServiceRun,
)
from demi.importers.http_session import HttpSession
from demi.interpose.processes.world import BOOT
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.switch import Switch
from demi.servers.databases import database_kind
from demi.servers.rows.base import DONE, KEPT, StoredRows, shown
from demi.webapp.config import CLIENTS
from demi.webapp.multiprocess.deployment import Deployment
from demi.webapp.multiprocess.recorded import asked_text, looks_into, tables_of

MAX_EVENTS_PER_RESPONSE = (
    3000  # events without an answer: five virtual minutes of a server that looks at its clock
)
WORKERS_SECONDS = 1.0  # virtual: gunicorn starts its workers one after the other
TOO_MANY, LATER = 429, 3700.0  # a status, and the seconds after which no limiter remembers


class NoAnswerError(TargetError):
    """Nobody answers, or a program has ended."""


class ProcessBackend:
    """A system of servers that runs.

    observer: sees every event.  subject: its own, or the one of a recorded run, whose invariants then judge.
    rows: of each database, to which each run comes back.  looks_into: those of which runs tell, None for all.
    """

    def __init__(
        self, stack: Deployment, subject: Subject, observer: Observer | None = None
    ) -> None:
        self._stack, self.subject, self._observer = stack, subject, observer
        self.world: Any = subject.world
        self._numbers = Counter[str]()
        self.rows: dict[str, StoredRows] = {}
        self.looks_into: Sequence[str] | None = None
        self._kept = False
        self._entered = dict[
            str, tuple[HttpSession, tuple[HttpResult, ...], dict[str, StoredRows]]
        ]()
        self.steps = 0

    def start(self, seed: int = 0) -> None:
        """Start all servers, and wait until the application listens.  Raises TargetError if it never does."""
        self.session = self.subject.session(seed)
        try:
            boot = self.session.start()
        except TargetError as error:
            remedy = "start it by hand in its folder; variables that it needs can stand in .env"
            raise TargetError(error.what, where=error.where, remedy=remedy) from None
        if self._observer is not None:
            self._observer.began(boot)
        if self.session.violation is not None:
            raise TargetError(self.session.violation.detail.text)
        self._numbers.clear()
        self._entered.clear()
        self._last: Step | None = None
        self._choose_as(Switch(), boot)
        try:
            self._until(lambda: bool(self._ports()))
            ready = self.world.now + WORKERS_SECONDS
            self._until(lambda: self.world.now >= ready)
            self._settle()
        except NoAnswerError as error:
            said = " / ".join(self._lines(self._stack.service)[-8:]) or "nothing"
            raise TargetError(
                f"the application does not listen at any port: {error}"[:300],
                where=f"its last lines: {said}"[:1000],
            ) from None

    def close(self) -> None:
        self.subject.world.close()

    # ---- events

    def _choose_as(self, strategy: Strategy, boot: Step | None = None) -> None:
        strategy.begin(self.world, 0, boot or Step(BOOT))
        self._strategy, self._last = strategy, None

    def _step(self) -> None:
        event = self._strategy.choose(self.world.enabled(), self._last)
        if event is None:
            raise NoAnswerError("nothing can happen any more")
        if self._observer is not None:
            self._observer.before(event, self.world.enabled())
        self._last = step = self.session.take(event)
        self.steps += 1
        if self._observer is not None:
            self._observer.after(step)
        if step.failure is not None:
            raise NoAnswerError(step.failure.detail().text)

    def _until(self, true: Callable[[], bool], most: int = MAX_EVENTS_PER_RESPONSE) -> None:
        """Let things happen until something is true, or an invariant of a recorded run is broken."""
        for _ in range(most):
            if true() or self.session.violation is not None:
                return
            self._step()
        raise NoAnswerError(f"nothing came in {most} events")

    def _settle(self) -> None:
        """Until no message is under way."""
        self._until(lambda: not any(one[0] == Kind.DELIVER for one in self.world.enabled()))

    def _offer(self, *given: tuple[str, str, Mapping[str, Any]]) -> None:
        """Inputs, offered at once: node, label, arguments."""
        made = []
        for node, label, args in given:
            self._numbers[f"{label} {node}"] += 1
            nth = self._numbers[f"{label} {node}"]
            made.append(External(Kind.INJECT, (node,), label, dict(args), nth))
        self.world.offer(made)

    def service_output(self) -> Sequence[str]:
        """Return the lines that the application has printed, as a list that grows."""
        return self._lines(self._stack.service)

    def _lines(self, node: str) -> list[str]:
        lines: list[str] = self.world.speech[self.world.index[node]].lines
        return lines

    def _ports(self) -> list[int]:
        """Where the application listens."""
        host = self.world.kernel.hosts[self.world.index[self._stack.service]]
        return [*host.machine.listening]

    # ---- databases

    def keep(self) -> None:
        """Note the rows of all databases, to which each run comes back."""
        for name, stored in self._stack.databases.items():
            self.rows[name] = database_kind(stored.kind).rows(partial(self.look, looks_into(name)))
            self.rows[name].keep()
        self._kept = True

    def _keep_entrance(self, key: str, talk: HttpSession, told: Sequence[HttpResult]) -> None:
        """Note the rows behind a login, since hashes of passwords cost more than all else of a run."""
        kinds = {name: database_kind(one.kind) for name, one in self._stack.databases.items()}
        if self._kept:
            place = f"{KEPT}_{len(self._entered) + 1}"
            rows = {
                name: kind.rows(partial(self.look, looks_into(name)), place)
                for name, kind in kinds.items()
            }
            for one in rows.values():
                one.keep()
            self._entered[key] = deepcopy(talk), tuple(told), rows

    def restore(self) -> None:
        """Begin anew; a recorded run is over instead."""
        for rows in self.rows.values() if self._kept else ():
            rows.restore()

    def look(self, node: str, line: str) -> Sequence[str]:
        """Ask a database.  Raises TargetError for an error."""
        lines = self._lines(node)
        before = len(lines)
        self._offer((node, "look", {"line": line}))
        self._until(
            lambda: lines[before:][-1:] == [DONE] or any("ERR" in one for one in lines[before:])
        )
        said = lines[before:]
        if said[-1:] != [DONE]:
            raise TargetError(f"{node}: {' / '.join(said)}"[:300])
        del lines[before:]
        return said[:-1]

    def _tables(self) -> list[HttpResult]:
        found = [
            shown(rows, partial(self.look, looks_into(name)))
            for name, rows in self.rows.items()
            if self.looks_into is None or name in self.looks_into
        ]
        return [answer for rows in found for answer in tables_of(rows)]

    # ---- requests

    def get(self, path: str) -> HttpResult:
        """Send one GET request outside of any scenario."""
        request = {"operation": path, "method": "GET", "path": path}
        return self._talk(HttpSession(), [(0, request, None)])[0]

    def run_command(self, node: str, command: Sequence[str]) -> list[str] | None:
        """Run a command on a node and return its output lines, or None if it never ends."""
        lines = self._lines(node)
        journal = self.world.speech[self.world.index[node]].journal
        before = len(journal.events)
        self._offer((node, "run", {"command": [*command]}))
        try:
            self._until(lambda: len(journal.events) > before + 1)
        except NoAnswerError:
            return None
        return lines

    def serial(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        """A `SerialRun`."""
        return self._patiently(lambda: self._serial(program, order, how))

    def _patiently(self, run: Callable[[], ServiceRun]) -> ServiceRun:
        """A run; once more an hour later where a limiter refuses so many requests."""
        told = run()
        if all(one is None or one.status != TOO_MANY for one in (*told.first, *told.at_once)):
            return told
        self._jump(LATER)
        self._entered.clear()  # tokens may have an end
        return run()

    def _serial(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        days = max(how, PLAIN)
        self._jump(days * CLOCK_SHIFT_SECONDS)
        try:
            talk, first = self._first(program, anew=days > 0)
            told = {}
            for at in order:
                (told[at],) = self._talk(talk, [(0, program.at_once[at], None)])
                if how != BACK_TO_BACK:
                    self._settle()
            at_once = tuple(told.get(at) for at in range(len(program.at_once)))
            return ServiceRun(first, at_once, self._then(program, talk))
        finally:
            self._jump(-days * CLOCK_SHIFT_SECONDS)

    def at_once(self, program: Scenario, strategy: Strategy) -> ServiceRun:
        """The requests of a program at once, in the order of a strategy.

        Where one has no answer, nothing is looked at, and the system has to be started anew.
        """
        return self._patiently(lambda: self._at_once(program, strategy))

    def _at_once(self, program: Scenario, strategy: Strategy) -> ServiceRun:
        talk, first = self._first(program)
        self._choose_as(strategy)
        try:
            asked = [(at, one, None) for at, one in enumerate(program.at_once)]
            at_once = self._talk(talk, asked, may_end=True)
        finally:
            self._choose_as(Switch())
        if any(one.status == 0 for one in at_once):
            return ServiceRun(first, tuple(at_once), ())
        return ServiceRun(first, tuple(at_once), self._then(program, talk))

    def _first(
        self, program: Scenario, anew: bool = False
    ) -> tuple[HttpSession, tuple[HttpResult, ...]]:
        """The first requests.  anew: who has logged in before does so again."""
        talk, told = HttpSession(), list[HttpResult]()
        entrance = max(
            (at for at, one in enumerate(program.first, 1) if one.get("login")), default=0
        )
        key = json.dumps([dict(one) for one in program.first[:entrance]])
        if key in self._entered and not anew:
            known, before, rows = self._entered[key]
            talk, told = deepcopy(known), [*before]
            for stored in rows.values():
                stored.restore()
        for at, one in [*enumerate(program.first)][len(told) :]:
            told += self._talk(talk, [(0, one, one.get("at", at))])
            self._settle()
            if at + 1 == entrance and not anew:
                self._keep_entrance(key, talk, told)
        return talk, tuple(told)

    def _then(self, program: Scenario, talk: HttpSession) -> tuple[HttpResult, ...]:
        self._settle()
        reads = [self._talk(talk, [(0, one, None)])[0] for one in program.then]
        tables = self._tables()
        self.restore()
        return (*reads, *tables)

    def _jump(self, seconds: float) -> None:
        if seconds:
            for name in self._stack.servers:
                self._offer((name, "skew", {"seconds": seconds}))
                self._step()

    def _talk(
        self,
        talk: HttpSession,
        requests: Sequence[tuple[int, ServiceRequest, int | None]],
        may_end: bool = False,
    ) -> list[HttpResult]:
        """Requests at once: the client, the request, its number among the first ones.

        may_end: a program that ends leaves them without an answer.
        """
        port = self._ports()[0]
        sent = [
            _Sent(self.world, CLIENTS[client], talk.ask(one), port) for client, one, _ in requests
        ]

        def answered() -> bool:
            waiting = [one for one in sent if not one.answered(self.steps + 1)]
            return not waiting

        self._offer(*((one.client, "ask", {"request": one.asked}) for one in sent))
        try:
            self._until(answered)
        except NoAnswerError:
            if not may_end:
                raise
        return [
            one.answer(talk, request, number)
            for one, (_, request, number) in zip(sent, requests, strict=True)
        ]


class _Sent:
    """A request of a client.  moments: when it was sent and answered, in steps."""

    def __init__(
        self, world: Any, client: str, told: tuple[str, str, dict[str, str], bytes], port: int
    ) -> None:
        self.client = client
        method, path, headers, body = told
        self.asked = {
            "method": method, "path": path, "headers": headers, "body": body.decode(), "port": port,
        }  # fmt: skip
        self._journal = world.speech[world.index[client]].journal
        self._before = len(self._journal.events)
        self._moments = [0, 0]

    def answered(self, now: int) -> bool:
        for end, moment in enumerate(self._moments):
            if not moment and len(self._journal.events) > self._before + end:
                self._moments[end] = now
        return self._moments[1] > 0

    def answer(self, talk: HttpSession, request: ServiceRequest, number: int | None) -> HttpResult:
        """What it came to."""
        name, (sent, back) = request["operation"], self._moments
        if not back:
            return HttpResult(name, 0, None, sent, 0, asked_text(self.asked))
        status, headers, text = self._journal.events[self._before + 1].value
        body = talk.heard(request, status, dict(headers), text.encode(), number)
        return HttpResult(name, status, body, sent, back, asked_text(self.asked))
