"""Run scenarios against a deployment that is started once for many runs.

A start costs seconds and a run milliseconds, so only the stored data is restored between two runs. The
application's memory stays, which is why `racer.py` repeats every finding from a fresh start.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any, NamedTuple

from demi.core.errors import TargetError
from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.world import Step
from demi.databases.rows import DONE, KEPT, StoredRows, is_error_line, shown
from demi.history.serial import (
    BACK_TO_BACK,
    CLOCK_SHIFT_SECONDS,
    PLAIN,
    HttpResult,
    Order,
    Scenario,
    ServiceRequest,
    ServiceRun,
)
from demi.importers.http_session import HttpSession
from demi.interpose.processes.world import BOOT
from demi.machine.lanes import LANE_BITS
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.switch import Switch
from demi.servers.databases import database_kind
from demi.webapp.accesses import Access
from demi.webapp.backend import Observation
from demi.webapp.config import CLIENTS, FAULT
from demi.webapp.exceptions import exception_in_output
from demi.webapp.faults import (
    PROBING,
    UNSTEADY_RESTART,
    as_probe,
    has_fault,
    split_effects,
    with_effects,
)
from demi.webapp.multiprocess.addresses import Logins
from demi.webapp.multiprocess.deployment import SETUP_NODE, STEPS, Deployment
from demi.webapp.multiprocess.effect_witness import EffectWitness
from demi.webapp.multiprocess.effects import EFFECTS, EffectRows
from demi.webapp.multiprocess.jobs import PAUSED, QUEUED, JobGate
from demi.webapp.multiprocess.missing_variables import advise_on_start, describe_withheld
from demi.webapp.multiprocess.pending_request import PendingRequest
from demi.webapp.multiprocess.project import MIGRATION_FAILED, SETUP_FAILED
from demi.webapp.multiprocess.recorded import job_result, looks_into, state_results
from demi.webapp.multiprocess.start_checkpoint import StartCheckpoint
from demi.webapp.multiprocess.traffic import (
    PreparedStatements,
    accesses_in_traffic,
    is_job_statement,
    is_write,
)
from demi.webapp.multiprocess.witness import Witness
from demi.webapp.results import positions_of

MAX_EVENTS_PER_RESPONSE = (
    3000  # events without an answer: five virtual minutes of a server that looks at its clock
)
WORKERS_SECONDS = 1.0  # virtual: gunicorn starts its workers one after the other
WORKER_START_SECONDS = 5.0
JOB_SECONDS = 2.0
"""Virtual seconds in which background workers start, and in which they notice and finish a job."""
OTHER_SERVICES_SECONDS = 15.0
"""Virtual seconds by which further services may start later than the first one."""
BROKERS = ("redis", "valkey")
DIALLED_KINDS = ("postgres", "mysql", "redis")
"""One kind of server for each usual port."""
PATIENCE_SECONDS = 0.5
"""A request that takes so many virtual seconds may be waiting for a job, so none is held back any longer."""
RATE_LIMIT_SECONDS = 3700.0
"""After this time, most rate limiters have forgotten earlier requests."""


class NoAnswerError(TargetError):
    """A request got no response, or one of the deployment's programs ended."""


class WorkerEndedError(NoAnswerError):
    """A background worker ended."""


class Heard(NamedTuple):
    """The messages and output lines that were captured from an application during some requests."""

    messages: list[dict[str, object]]
    """The content of the messages between it, its workers and its databases."""
    output: list[str]


class _Login(NamedTuple):
    """The state after a login, which is saved because hashing a password costs more than a run."""

    session: HttpSession
    results: tuple[HttpResult, ...]
    rows: dict[str, StoredRows]


class ProcessBackend:
    """A running deployment, as a `Backend` that also makes concurrent runs.

    Args:
        deployment: The application and its servers.
        subject: The world to run it in. The invariants of a recorded run's subject check that run.
        observer: Sees every event.
    """

    def __init__(
        self, deployment: Deployment, subject: Subject, observer: Observer | None = None
    ) -> None:
        """Prepare to run a deployment in the world of `subject`, without starting it."""
        self.deployment = deployment
        self.subject = subject
        self._observer = observer
        self.world: Any = subject.world
        self.rows: dict[str, StoredRows] = {}
        """For each store, its contents and the saved copy that every run begins with."""
        self.steps = 0
        """How many events have happened in all starts together."""
        self.steps_at_start = 0
        """The value of `steps` when the latest start was complete."""
        self._numbers = Counter[str]()
        self._read_stores: Sequence[str] | None = None
        self._saved: dict[str, Any] | None = None
        """What each store showed when it was saved; None until then."""
        self._verified_tables: set[tuple[str, str]] = set()
        self._logins: dict[str, _Login] = {}
        self._skew = 0.0
        self._is_fresh = False
        self._started: StartCheckpoint | None = None
        self._wants_checkpoint = True
        self._prepared = PreparedStatements()
        self._missing_servers: set[str] = set()
        self.logins = Logins()
        self.refused_ports: set[int] = set()
        self._jobs = JobGate(self._is_job_statement)
        self._listener: Heard | None = None
        self._heard: Heard | None = None
        self._witness: Witness | EffectWitness | None = None

    def restart(self) -> None:
        """Return the deployment to its freshly started state, from a checkpoint if possible, and renew
        the database snapshot if there was one.
        """
        self.find_missing_servers()
        if self._started is not None and self._started.restore():
            self._forget_runs()
            self._choose_as(Switch())
            self._numbers = Counter(self._numbers_at_start)
            self.steps_at_start = self.steps
            self._is_fresh = True
        else:
            self.start()
        if self._saved is not None:
            self.snapshot_databases()

    def start(self, seed: int = 0) -> None:
        """Start all servers and wait until the application listens; raise TargetError if it never does."""
        self._drop_checkpoint()
        self.session = self.subject.session(seed)
        try:
            boot = self.session.start()
        except TargetError as error:
            remedy = advise_on_start(self.deployment, [*self.service_output()[-40:], error.where])
            raise TargetError(error.what, where=error.where, remedy=remedy) from None
        if self._observer is not None:
            self._observer.began(boot)
        if self.session.violation is not None:
            raise TargetError(self.session.violation.detail.text)
        self._numbers.clear()
        self._forget_runs()
        self._last: Step | None = None
        self._choose_as(Switch(), boot)
        try:
            self._await_listening()
            self._await_other_services()
            ready = self.world.now + WORKERS_SECONDS
            self._until(lambda: self.world.now >= ready or not self._candidates())
            self._settle()
        except NoAnswerError as error:
            said = " / ".join(self._lines(self.deployment.service)[-8:]) or "nothing"
            output = self.service_output()
            problem = f"the application does not listen at any port: {error}"
            if MIGRATION_FAILED in output or SETUP_FAILED in output:
                step = "migration" if MIGRATION_FAILED in output else "set-up"
                problem = f"the {step} failed, and the application did not start"
            exception = exception_in_output(output)
            raise TargetError(
                (f"{problem}; {exception}" if exception else problem)[:400],
                where=f"its last lines: {said}"[:1000],
                remedy=advise_on_start(self.deployment, output[-40:]),
            ) from None
        self._run_setup_files()
        self._wait_for_workers(WORKER_START_SECONDS)
        self.steps_at_start = self.steps
        self._is_fresh = True
        if self._observer is None and self._wants_checkpoint:
            self._numbers_at_start = Counter(self._numbers)
            self._started = StartCheckpoint(self.session)
            if not self._started.take():
                self._wants_checkpoint = False
                self.start(seed)

    def _await_listening(self) -> None:
        """Execute events until the application listens. The statements of its migrations do not count."""
        waits = 0

        def is_listening() -> bool:
            """Return whether a port is open. Raise NoAnswerError after too many timer events."""
            nonlocal waits
            waits += self._last is not None and self._last.event[0] == Kind.TIMER
            if waits > MAX_EVENTS_PER_RESPONSE:
                raise NoAnswerError(f"nothing came in {MAX_EVENTS_PER_RESPONSE} events")
            return bool(self.ports())

        self._until(is_listening, STEPS)

    def _await_other_services(self) -> None:
        """Let further services start. One that does not listen in time is left out of the search."""
        deadline = self.world.now + OTHER_SERVICES_SECONDS
        others = self.deployment.other_services
        self._until(
            lambda: (
                all(map(self.ports, others)) or self.world.now >= deadline or not self._candidates()
            ),
            STEPS,
        )

    def _forget_runs(self) -> None:
        """Discard the saved logins, held jobs and clock shift of earlier runs."""
        self._logins.clear()
        self._jobs.open()
        self._skew = 0.0
        self._witness = None

    def _drop_checkpoint(self) -> None:
        """Close the checkpoint of the started system, if there is one."""
        if self._started is not None:
            self._started.close()
        self._started = None

    def _run_setup_files(self) -> None:
        """Run the SQL files of `--setup` on the database; raise TargetError if one fails."""
        for file, script in self.deployment.setup.items():
            # Each statement takes two events, and no statement is shorter than that many bytes.
            most = MAX_EVENTS_PER_RESPONSE + len(script.content)
            output = self.run_command(SETUP_NODE, script.command, most)
            errors = ["it does not end"] if output is None else [*filter(is_error_line, output)]
            if errors:
                raise TargetError(f"the set-up failed: {errors[0]}"[:300], where=f"--setup {file}")

    def _wait_for_workers(self, seconds: float) -> None:
        """Let time pass, so that workers which poll or sleep do their jobs."""
        until = self.world.now + seconds
        if self.deployment.workers:
            self._until(lambda: self.world.now >= until or not self._candidates())
            self._settle()

    @property
    def restarts_for_each_run(self) -> bool:
        """Without a database server the state may be in memory, so only a new start undoes a run."""
        return not self.deployment.databases

    def find_missing_servers(self) -> set[str]:
        """Return the kinds of database server that a program has dialled in vain, judging by the port."""
        ports = {port for _, port in self.world.net.refused}
        # A program may dial another one of the application before that listens.
        self.refused_ports |= ports - {
            port for name in self.deployment.services for port in self.ports(name)
        }
        ports -= {
            node.port or database_kind(node.kind).port
            for node in self.deployment.databases.values()
        }
        self._missing_servers |= {
            kind for kind in DIALLED_KINDS if database_kind(kind).port in ports
        }
        return self._missing_servers

    def describe_start_problems(self) -> Iterator[str]:
        """Yield what the user must know about a system that has just started."""
        output = self.service_output()
        if MIGRATION_FAILED in output:
            before = output[: output.index(MIGRATION_FAILED)]
            reason = exception_in_output(before) or " / ".join(before[-3:])
            yield f"the migration failed, so tables may be missing: {reason}"
        if withheld := describe_withheld(self.deployment):
            yield withheld
        if self.restarts_for_each_run:
            yield (
                "its state is not all in database servers, so each run begins with the started process;"
                " requests overlap only where one waits for a server or a timer, and at Python's SQLite"
                " statements"
            )

    def close(self) -> None:
        """Close the checkpoint and the world."""
        self._drop_checkpoint()
        self.subject.world.close()

    # ---- events

    def _choose_as(self, strategy: Strategy, boot: Step | None = None) -> None:
        """Use `strategy` to choose all following events."""
        strategy.begin(self.world, 0, boot or Step(BOOT))
        self._strategy = strategy
        self._last = None

    def _candidates(self) -> Sequence[Event]:
        """Return the enabled events, without the messages that are held back."""
        return self._jobs.admit(self.world.enabled())

    def _step(self) -> None:
        """Execute the next event; raise NoAnswerError if there is none or a program fails."""
        self._take(self._choose())

    def _choose(self) -> Event:
        """Return the event that the strategy wants next; raise NoAnswerError if there is none."""
        event = self._strategy.choose(self._candidates(), self._last)
        if event is None:
            raise NoAnswerError("nothing can happen any more")
        return event

    def _take(self, event: Event) -> None:
        """Execute an event; raise NoAnswerError if a program fails."""
        if self._observer is not None:
            self._observer.before(event, self.world.enabled())
        statement = self._note_traffic(event) if event[0] == Kind.DELIVER else None
        if self._witness is not None:
            self._witness.before(event, statement)
        self._last = step = self.session.take(event)
        self.steps += 1
        if self._witness is not None:
            self._witness.after(step)
        if self._observer is not None:
            self._observer.after(step)
        if step.failure is not None:
            is_worker = step.failure.node in self.deployment.workers
            raise (WorkerEndedError if is_worker else NoAnswerError)(step.failure.detail().text)

    @contextmanager
    def listening(self) -> Iterator[Heard]:
        """Collect what the application does for the concurrent requests of a sequential run."""
        self._listener = Heard([], [])
        try:
            yield self._listener
        finally:
            self._listener = self._heard = None

    def _note_traffic(self, event: Event) -> Mapping[str, object] | None:
        """Record a message between two of the deployment's servers, if somebody is listening. Return
        its content then, if it is sent to a database.
        """
        receiver = self.world.names[event[1]]
        sender = self.world.names[event[2]]
        database = self.deployment.databases.get(receiver)
        prepared = None
        if database is not None and sender in self.deployment.servers:
            self.logins.note(receiver, database.kind, self.world.packet(event).data)
        if database is not None and database.kind == "postgres":
            prepared = self._prepared.read(
                (sender, event[3] >> LANE_BITS), self.world.packet(event).data
            )
        if self._heard is None and self._witness is None:
            return None
        is_sqlite = receiver == looks_into(EFFECTS) and "sql" in self._fields_of(event)
        if not (is_sqlite or {receiver, sender} <= self.deployment.servers.keys()):
            return None
        to_server = is_sqlite or receiver in self.deployment.databases
        node = sender if to_server else receiver
        if node in self.deployment.workers and to_server and not self._is_job_statement(event):
            return None
        fields = self._fields_of(event) if prepared is None else {"sql": prepared}
        if self._heard is not None:
            self._heard.messages.append({**fields, "to_server": to_server, "node": node})
        return fields if to_server else None

    def _accesses_in(self, heard: Heard) -> Iterator[Access]:
        """Yield the accesses of the application, and then those of each worker."""
        for node in (*self.deployment.services, *self.deployment.workers):
            own = [message for message in heard.messages if message["node"] == node]
            by_job = node in self.deployment.workers
            yield from (replace(access, by_job=by_job) for access in accesses_in_traffic(own))

    def _fields_of(self, message: Event) -> dict[str, object]:
        """Return the payload of a message as a dictionary."""
        payload = self.world.payload(message)
        return payload if isinstance(payload, dict) else {"data": payload}

    def _until(self, true: Callable[[], bool], most: int = MAX_EVENTS_PER_RESPONSE) -> None:
        """Execute events until `true()` holds or an invariant is violated; raise NoAnswerError
        after `most`.
        """
        for _ in range(most):
            if true() or self.session.violation is not None:
                return
            self._step()
        raise NoAnswerError(f"nothing came in {most} events")

    def _settle(self) -> None:
        """Execute events until no message is in flight."""
        self._until(lambda: not any(event[0] == Kind.DELIVER for event in self._candidates()))

    def _offer(self, *given: tuple[str, str, Mapping[str, object]]) -> None:
        """Offer several inputs at once, each given as (node, label, args)."""
        made = []
        for node, label, args in given:
            self._numbers[f"{label} {node}"] += 1
            nth = self._numbers[f"{label} {node}"]
            made.append(External(Kind.INJECT, (node,), label, dict(args), nth))
        self.world.offer(made)

    def service_output(self) -> Sequence[str]:
        """Return the lines that the application has printed, as a list that grows."""
        return self._lines(self.deployment.service)

    def _lines(self, node: str) -> list[str]:
        """Return the growing list of lines that a node has printed."""
        lines: list[str] = self.world.outputs[self.world.index[node]].lines
        return lines

    def ports(self, service: str = "") -> list[int]:
        """Return the ports on which a service listens, by default the first one."""
        host = self.world.kernel.hosts[self.world.index[service or self.deployment.service]]
        return [*host.machine.listening]

    # ---- background jobs

    def _is_job_statement(self, event: Event) -> bool:
        """Return whether an event is a worker's use of the application's data, or of an outside service."""
        if event[0] != Kind.DELIVER or self.world.names[event[2]] not in self.deployment.workers:
            return False
        receiver = self.world.names[event[1]]
        if receiver not in self.deployment.databases:
            return bool(receiver == looks_into(EFFECTS))
        is_broker = self.deployment.databases[receiver].kind in BROKERS
        return not is_broker or is_job_statement(self._fields_of(event))

    def _catch_jobs_of(self, request: ServiceRequest) -> None:
        """Hold back the jobs that begin from now on, as those of a request that is about to be sent."""
        if self.deployment.workers:
            self._jobs.catching = request.get("holds_job", QUEUED)

    def _await_job(self) -> None:
        """Wait up to `JOB_SECONDS` for a worker to begin a job that can be held back, and then stop
        holding new jobs.
        """
        group = self._jobs.catching
        deadline = self.world.now + JOB_SECONDS
        if group is not None:
            self._until(
                lambda: (
                    not self._candidates()
                    or group in self._jobs.groups
                    or self.world.now >= deadline
                )
            )
        self._settle()
        self._jobs.catching = None

    def _run_jobs(self, group: int) -> None:
        """Run the held jobs of a group, one at a time."""
        self._await_job()
        while group in self._jobs.groups:
            self._jobs.release_oldest(group)
            self._wait_for_workers(JOB_SECONDS)

    def _run_remaining_jobs(self, except_groups: Collection[int] = ()) -> None:
        """Run the jobs that are still held, in the order in which they began."""
        self._await_job()
        for group in dict.fromkeys(self._jobs.groups):
            if group not in except_groups:
                self._run_jobs(group)

    def _switch_with_jobs(
        self, session: HttpSession, scenario: Scenario, switch: Switch
    ) -> list[PendingRequest]:
        """Race two participants, of which at least one is a job, with one context switch between them.

        Only statements count toward the switch, since a worker exchanges dozens of messages with its broker.
        """
        depth, first = switch.given
        pending = list[PendingRequest]()
        services = {self.world.index[name] for name in self.deployment.services}
        switch.way = []

        def begin(participant: ServiceRequest) -> None:
            """Start a participant of the race: release its job or send its request."""
            if "job" in participant:
                self._await_job()
                self._jobs.release(participant["job"])
            else:
                pending.extend(self._begin_requests(session, [participant]))
                self._jobs.catching = participant.get("holds_job")

        def is_idle() -> bool:
            """Update the pending requests, and return whether no delivery or input is left."""
            for request in pending:
                request.note_progress(self.steps + 1)
            return not any(
                event[0] == Kind.DELIVER or event[0] >= FIRST_EXTERNAL
                for event in self._candidates()
            )

        def is_statement(event: Event) -> bool:
            """Return whether an event delivers a statement that the application or a job has sent."""
            if event[0] == Kind.DELIVER and event[2] in services:
                return self.world.names[event[1]] not in CLIENTS
            return self._is_job_statement(event)

        begin(scenario.at_once[first or 0])
        while not is_idle() and len(switch.way) < depth and self.session.violation is None:
            event = self._choose()
            if is_statement(event):
                switch.way.append((event[1], self.world.label(event)))
            self._take(event)
        paused = [event for event in self._candidates() if event[0] == Kind.DELIVER]
        if self._jobs.catching is not None:  # the request's own job may be on its way to a worker
            paused = [event for event in paused if services & {*event[1:3]}]
        self._jobs.hold(paused, PAUSED)
        begin(scenario.at_once[1 - (first or 0)])
        self._until(is_idle)
        self._jobs.release(PAUSED)
        return pending

    # ---- stored state

    def snapshot_databases(self) -> None:
        """Save the contents of all stores, so that every run begins with them."""
        self.rows = self._save(KEPT)
        self._saved = {name: self._show(name) for name in self.rows}

    def _save(self, place: str) -> dict[str, StoredRows]:
        """Save the contents of every store under the name `place`, and return the saved copies."""
        saved = {
            name: database_kind(node.kind).rows(
                partial(self.query_database, looks_into(name)), place
            )
            for name, node in self.deployment.databases.items()
        }
        saved[EFFECTS] = EffectRows(partial(self.query_database, looks_into(EFFECTS)), place)
        for rows in saved.values():
            rows.keep()
        return saved

    @contextmanager
    def reading_only(self, stores: Sequence[str]) -> Iterator[None]:
        """Include only these data stores in the final state of the runs made inside this context."""
        self._read_stores = stores
        try:
            yield
        finally:
            self._read_stores = None

    def query_database(self, node: str, line: str) -> Sequence[str]:
        """Send a query to the client of a store. Raises TargetError if it reports an error."""
        lines = self._lines(node)
        before = len(lines)
        self._offer((node, "look", {"line": line}))
        self._until(
            lambda: lines[before:][-1:] == [DONE] or any(map(is_error_line, lines[before:]))
        )
        output = lines[before:]
        if output[-1:] != [DONE]:
            if self.session.violation is not None:  # a recorded run ends as soon as it is violated
                return ()
            raise TargetError(f"{node}: {' / '.join(output)}"[:300])
        del lines[before:]
        return output[:-1]

    def _show(self, store: str) -> dict[str, object]:
        """Return the current rows of a store, by table."""
        return shown(self.rows[store], partial(self.query_database, looks_into(store)))

    def _read_and_restore(self) -> list[HttpResult]:
        """Return the state that a run has left, and go back to the saved one."""
        wanted = (
            name for name in self.rows if self._read_stores is None or name in self._read_stores
        )
        contents = {name: self._show(name) for name in wanted}
        if self._jobs.groups:  # jobs that the run left out must not change the next run's data
            self._run_remaining_jobs()
        for name, rows in self.rows.items() if self._saved is not None else ():
            rows.restore()
            self.world.notices.add(*rows.limits)
            if name in contents:
                self._verify_restore(name, contents[name])
        return [result for content in contents.values() for result in state_results(content)]

    def _verify_restore(self, store: str, left_by_run: Mapping[str, Any]) -> None:
        """Compare a store with its saved state, after the first restore of each table that had changed."""
        saved = (self._saved or {})[store]
        changed = {(store, table) for table in _differing_tables(saved, left_by_run)}
        if changed - self._verified_tables:
            self._verified_tables |= changed
            for table in _differing_tables(saved, self._show(store)):
                self.world.notices.add(
                    f"The table {table} of {store} differs from its saved state after a restore, so"
                    " races in it may be missed. Findings are still confirmed from a fresh start."
                )

    # ---- requests

    def get(self, path: str, service: str = "") -> HttpResult:
        """Send one GET request outside of any scenario, by default to the first service."""
        request = {"operation": path, "method": "GET", "path": path, "service": service}
        return self._send(HttpSession(), request)

    def run_command(
        self, node: str, command: Sequence[str], most: int = MAX_EVENTS_PER_RESPONSE
    ) -> list[str] | None:
        """Run a command on a node and return its output lines, or None if it takes over `most` events."""
        lines = self._lines(node)
        journal = self.world.outputs[self.world.index[node]].journal
        before = len(journal.events)
        self._offer((node, "run", {"command": [*command]}))
        try:
            self._until(lambda: len(journal.events) > before + 1, most)
        except NoAnswerError:
            return None
        return lines

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Run a scenario sequentially; this is a `SerialRun`."""
        return self._retry_if_rate_limited(lambda: self._serial(scenario, order, variant))

    def observe(self, scenario: Scenario) -> Observation:
        """Run a scenario sequentially. If the application ends or hangs, it is restarted."""
        try:
            with self.listening() as heard:
                run = self.serial(as_probe(scenario), tuple(range(len(scenario.at_once))), PLAIN)
        except NoAnswerError as error:
            exception = exception_in_output(self.service_output()[-50:]) or error.what
            self.restart()
            return Observation.of_unanswered(scenario, exception)
        run, effects, ends = split_effects(run)
        accesses = tuple(self._accesses_in(heard))
        exception = exception_in_output(heard.output)
        return Observation(run, accesses, exception, effects=tuple(effects[: len(ends)]))

    def at_once(
        self, scenario: Scenario, switch: Switch, finds_sources: bool = False
    ) -> ServiceRun:
        """Run a scenario with one context switch among its concurrent requests and jobs.

        If a request gets no response, no state is read and the system must be restarted. With
        `finds_sources`, the run has its statements and exceptions, which makes it slower.
        """
        return self._retry_if_rate_limited(lambda: self._at_once(scenario, switch, finds_sources))

    def run_with_crash(self, scenario: Scenario, node: str, writes: int) -> bool:
        """Send one request, crash and restart a node after so many writes, and read the state.

        False means that the request and its jobs made fewer writes, so nothing crashed.
        """
        session, _ = self._set_up(scenario)
        (pending,) = self._begin_requests(session, scenario.at_once)
        heard = self._heard = Heard([], [])
        deadline = self.world.now + JOB_SECONDS

        def is_time() -> bool:
            """Return whether to crash now: enough writes were seen, or the request is over."""
            pending.note_progress(self.steps + 1)
            is_over = pending.is_answered and (self.world.now >= deadline or not self._candidates())
            return is_over or sum(map(is_write, heard.messages)) >= writes

        self._until(is_time)
        self._heard = None
        if sum(map(is_write, heard.messages)) < writes:
            return False
        self._apply(Kind.CRASH, node)
        self._apply(Kind.RESTART, node)
        self._until(lambda: bool(self.ports()))
        self._wait_for_workers(WORKER_START_SECONDS)
        self._finish(scenario, session)
        return True

    def run_with_fault(
        self, scenario: Scenario, lost_call: str = "", crash_after: int = 0
    ) -> tuple[ServiceRun | None, int]:
        """Send one request with a fault and, if it fails, again. Raises NoAnswerError.

        Return the run, or None if a restart has spoilt it, and how many messages the first attempt has sent
        before a crash. The effects of these are not listed.

        Args:
            scenario: Its first concurrent request is sent.
            lost_call: The name of the call whose response is lost.
            crash_after: After so many messages of `EffectWitness.sent` the request's service crashes.
        """
        if self.restarts_for_each_run and self._saved is not None and not self._is_fresh:
            self.restart()
        self._is_fresh, request, started = False, scenario.at_once[0], self.world.now + self._skew
        session, setup = self._set_up(scenario)
        if lost_call:
            self.query_database(looks_into(EFFECTS), f"lose {lost_call}")
        witness = self._witness = EffectWitness(self.world, self.deployment, self._observer is None)
        try:
            attempts = self._begin_requests(session, [request])
            sent = 0
            is_steady = True
            if crash_after:
                node = request.get("service") or self.deployment.service
                sent, is_steady = self._crash(node, attempts[0], witness, crash_after)
            self._await_responses(attempts)
            first = len(witness.sent) if crash_after else 0
            witness.request = 1
            if not attempts[0].result(session, None).succeeded:
                attempts += self._begin_requests(session, [request], CLIENTS[1:])
                self._await_responses(attempts)
            self._wait_for_workers(JOB_SECONDS)
            effects, _ = witness.effects(self._stub_calls, first)
        finally:
            self._witness = None
        results = tuple(attempt.result(session, None) for attempt in attempts)
        then = self._finish(scenario, session)
        run = ServiceRun(
            setup, results, then, clock=(min(started, 0.0), self.world.now + self._skew)
        )
        return with_effects(run, effects) if is_steady else None, sent

    def _crash(
        self, node: str, pending: PendingRequest, witness: EffectWitness, after: int
    ) -> tuple[int, bool]:
        """Crash a service once it has sent some messages, and restart it.

        Return how many of its messages have taken effect, and whether the restart has left the data alone.
        """

        def is_time() -> bool:
            """Return whether enough messages have taken effect, or the request is over."""
            pending.note_progress(self.steps + 1)
            return pending.is_answered or len(witness.sent) - witness.unanswered >= after

        self._until(is_time)
        before = len(witness.sent)
        self._apply(Kind.CRASH, node)
        self._await_responses([pending])
        self._settle()
        # SQLite executes nothing that a dead process has announced.
        late = [entry for entry in witness.sent[before:] if not witness.is_announcement(entry)]
        self._wait_for_workers(JOB_SECONDS)
        # A recorded run shows its rows only once, at its end.
        stores = [*self.rows] if self._observer is None else []
        stored = [*map(self._show, stores)]
        self._apply(Kind.RESTART, node)
        self._logins.clear()
        self._until(lambda: bool(self.ports(node)), STEPS)
        ready = self.world.now + WORKERS_SECONDS
        self._until(lambda: self.world.now >= ready or not self._candidates())
        self._settle()
        is_steady = stored == [*map(self._show, stores)]
        self.world.notices.add(*([] if is_steady else [UNSTEADY_RESTART]))
        return before + len(late), is_steady

    def _apply(self, fault: Kind, node: str) -> None:
        """Crash or restart a node."""
        self.world.offer([External(fault, (node,))])
        self._step()

    def _stub_calls(self) -> list[list[str]]:
        """Return the name and the idempotency key of each call that the stub has got in this run."""
        return json.loads("".join(self.query_database(looks_into(EFFECTS), "calls")) or "[]")  # type: ignore[no-any-return]

    def _retry_if_rate_limited(self, run: Callable[[], ServiceRun]) -> ServiceRun:
        """Make a run. If a response has status 429, advance the servers' clocks past the rate limit and
        make it again.
        """
        if self.restarts_for_each_run and self._saved is not None and not self._is_fresh:
            self.restart()
        self._is_fresh = False
        started = self.world.now + self._skew
        outcome = run()
        responses = (*outcome.first, *outcome.at_once)
        if any(result and result.status == HTTPStatus.TOO_MANY_REQUESTS for result in responses):
            self._shift_clocks(RATE_LIMIT_SECONDS)
            self._logins.clear()  # their tokens may have expired
            outcome = run()
        # The rows of a saved login have the times of an earlier run, so the span begins at the start.
        return replace(
            outcome, clock=(0.0 if self._logins else started, self.world.now + self._skew)
        )

    def _serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Send a scenario's requests one at a time in `order`, and return the responses and final state."""
        shift = max(variant, PLAIN) * CLOCK_SHIFT_SECONDS
        self._shift_clocks(shift)
        try:
            session, setup = self._set_up(scenario, log_in_again=shift > 0)
            results, printed = {}, len(self.service_output())
            heard = self._heard = self._listener or Heard([], [])
            witness = None
            if has_fault(scenario):
                finds_sources = scenario.at_once[0][FAULT] != PROBING
                witness = self._witness = EffectWitness(self.world, self.deployment, finds_sources)
            for position in order:
                request = scenario.at_once[position]
                if witness is not None:
                    witness.request = position
                if "job" in request:
                    self._run_jobs(request["job"])
                    results[position] = job_result(request)
                    continue
                self._catch_jobs_of(request)
                results[position] = self._send(session, request)
                if variant != BACK_TO_BACK:
                    self._run_jobs(QUEUED)
            heard.output.extend(self.service_output()[printed:])
            self._heard = self._witness = None
            effects = witness and witness.effects(self._stub_calls)
            queried = frozenset(
                entry.table for entry in self._accesses_in(heard) if not entry.writes
            )
            concurrent = tuple(map(results.get, range(len(scenario.at_once))))
            jobs = {request["job"] for request in scenario.at_once if "job" in request}
            jobs -= {scenario.at_once[position].get("job") for position in order}
            then = self._finish(scenario, session, jobs)
            run = ServiceRun(
                setup, concurrent, then, read_tables=queried if heard.messages else None
            )
            return with_effects(run, *effects) if effects else run
        finally:
            self._heard = self._witness = None
            self._shift_clocks(-shift)

    def _at_once(self, scenario: Scenario, switch: Switch, finds_sources: bool) -> ServiceRun:
        """Send a scenario's concurrent requests with one switch, and return the responses and final state."""
        session, setup = self._set_up(scenario)
        witness = Witness(self.world, self.deployment, scenario) if finds_sources else None
        self._witness = witness
        jobs = [job_result(request) for request in scenario.at_once if "job" in request]
        if jobs:
            pending = self._switch_with_jobs(session, scenario, switch)
        else:  # their jobs run afterwards, and are raced in scenarios of their own
            self._catch_jobs_of({})
            self._choose_as(switch)
            pending = self._begin_requests(session, scenario.at_once)
        try:
            self._await_responses(pending)
            if witness is not None and jobs:  # A job that was stopped has yet to write.
                self._settle()
        except WorkerEndedError:
            raise
        except NoAnswerError:
            pass  # the missing response is the result
        finally:
            self._witness = None
            self._choose_as(Switch())
        concurrent = (*(request.result(session, None) for request in pending), *jobs)
        if not all(result.status for result in concurrent):
            return ServiceRun(setup, concurrent, ())
        run = ServiceRun(setup, concurrent, self._finish(scenario, session))
        return run if witness is None else witness.describe(run)

    def _set_up(
        self, scenario: Scenario, log_in_again: bool = False
    ) -> tuple[HttpSession, tuple[HttpResult, ...]]:
        """Send the setup requests, or those after the last login if its state has been saved."""
        session = HttpSession()
        results = list[HttpResult]()
        logins = (count for count, request in enumerate(scenario.first, 1) if request.get("login"))
        login_count = max(logins, default=0)
        key = json.dumps([dict(request) for request in scenario.first[:login_count]])
        if key in self._logins and not log_in_again:
            login = self._logins[key]
            session = deepcopy(login.session)
            results = [*login.results]
            for rows in login.rows.values():
                rows.restore()
        remaining = [*zip(scenario.first, positions_of(scenario.first), strict=True)][
            len(results) :
        ]
        for request, position in remaining:
            self._catch_jobs_of(request)
            results.append(self._send(session, request, position))
            self._run_jobs(QUEUED)
            can_save = self._saved is not None and not self.restarts_for_each_run
            if len(results) == login_count and not log_in_again and can_save:
                saved = self._save(f"{KEPT}_{len(self._logins) + 1}")
                self._logins[key] = _Login(deepcopy(session), tuple(results), saved)
        return session, tuple(results)

    def _finish(
        self, scenario: Scenario, session: HttpSession, omitted_jobs: Collection[int] = ()
    ) -> tuple[HttpResult, ...]:
        """Let the jobs end, send the final reads, and return their results followed by the state."""
        if self._jobs.catching is None:  # jobs may be running freely
            self._wait_for_workers(JOB_SECONDS)
        self._run_remaining_jobs(omitted_jobs)
        reads = [self._send(session, request) for request in scenario.then]
        return (*reads, *self._read_and_restore())

    def _shift_clocks(self, seconds: float) -> None:
        """Move the clocks of all servers by `seconds`."""
        self._skew += seconds
        # Redis times a worker's blocking pop by the wall clock, so after setting that back it never ends.
        brokers = [
            name
            for name, node in self.deployment.databases.items()
            if self.deployment.workers and node.kind in BROKERS
        ]
        shifted = [name for name in self.deployment.servers if name not in brokers]
        for name in shifted if seconds else ():
            self._offer((name, "skew", {"seconds": seconds}))
            self._step()

    def _send(
        self, session: HttpSession, request: ServiceRequest, setup_position: int | None = None
    ) -> HttpResult:
        """Send one request and wait for its response. Raises NoAnswerError if none comes."""
        (pending,) = self._begin_requests(session, [request])
        self._await_responses([pending])
        return pending.result(session, setup_position)

    def _begin_requests(
        self,
        session: HttpSession,
        requests: Sequence[ServiceRequest],
        clients: Sequence[str] = CLIENTS,
    ) -> list[PendingRequest]:
        """Offer each request to a client of its own."""
        inputs = []
        pending = []
        for client, request in zip(clients, requests, strict=False):
            method, path, headers, body = session.build_request(request)
            message = {"method": method, "path": path, "headers": headers, "body": body.decode()}
            service = request.get("service", "")
            known = not service or service in self.deployment.services
            if not (known and (ports := self.ports(service))):
                raise NoAnswerError(f"{service or 'the application'} does not listen at any port")
            address = {"port": ports[0], **({"service": service} if service else {})}
            inputs.append((client, "ask", {"request": {**message, **address}}))
            pending.append(
                PendingRequest(request, self.world.outputs[self.world.index[client]].journal)
            )
        self._offer(*inputs)
        return pending

    def _await_responses(self, pending: Sequence[PendingRequest]) -> None:
        """Execute events until every pending request has its response."""

        deadline = self.world.now + PATIENCE_SECONDS

        def all_answered() -> bool:
            """Return whether every request has its response; release held jobs if they stall."""
            for request in pending:
                request.note_progress(self.steps + 1)
            if all(request.is_answered for request in pending):
                return True
            if self.deployment.workers and (self.world.now > deadline or not self._candidates()):
                self._jobs.open()
            return False

        self._until(all_answered)


def _differing_tables(first: Mapping[str, Any], second: Mapping[str, object]) -> list[str]:
    """Return the sorted names of the tables whose rows differ between two states."""
    names = sorted(first.keys() | second.keys())
    return [name for name in names if first.get(name, []) != second.get(name, [])]
