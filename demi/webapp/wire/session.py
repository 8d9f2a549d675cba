"""Run a command once behind demi's proxies, and offer a scene for each request that is worth racing.

The response of such a request is kept back. demi restores the rows before it and sends it alone, which must
do the same; races it; and then restores once more, sends it a last time and gives the test that response.
If the request behaves differently alone, the test gets the first response and the rows that belong to it.
"""

from __future__ import annotations

import os
import shutil
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from pathlib import Path
from typing import Protocol

from demi.confinement.child import available_enforcement
from demi.confinement.policy import NAME_LOOKUP
from demi.confinement.scratch import ScratchFolder
from demi.core.errors import TargetError, UsageError
from demi.databases.links import wait_readable
from demi.databases.model import REDIS, SceneError
from demi.databases.sql_parser import load_parser
from demi.interpose.python.sandbox import allowed
from demi.machine.addresses import is_local
from demi.racing.excuses import DURATION_FIELD
from demi.racing.generated import GeneratedValues, as_unix_time, walk_leaves
from demi.servers.databases import database_kind
from demi.webapp.outside.peers import SMTP_PORTS
from demi.webapp.outside.rules import load_rules
from demi.webapp.outside.stub import Stub
from demi.webapp.scenes.execution import RunRecord
from demi.webapp.scenes.messages import Observation
from demi.webapp.scenes.runners import agent_variables
from demi.webapp.scenes.scene import Tables
from demi.webapp.wire.command import RunningCommand
from demi.webapp.wire.front import Exchange, HttpFront
from demi.webapp.wire.http import HostPort, Reply
from demi.webapp.wire.launcher import is_listening
from demi.webapp.wire.observation import WRAPPED, ObservedRequest
from demi.webapp.wire.options import CONSENT, CommandOptions
from demi.webapp.wire.scene import ServerScene
from demi.webapp.wire.sources import Preload
from demi.webapp.wire.stores import LOOPBACK, Store, parse_copy, parse_servers
from demi.webapp.wire.traffic import Traffic
from demi.webapp.wire.variables import (
    guess_sql_server,
    make_variables,
    project_ports,
    project_variables,
)

IDLE_SECONDS = 0.05


class OutsideStateError(SceneError):
    """A request does something else when it is repeated on the same rows."""

    def __init__(self, difference: str) -> None:
        super().__init__(
            f"sent again on the same rows, {difference}, so it keeps state outside the database, such as"
            " a file, a cache or a mock"
        )


class Selection(Protocol):
    """Chooses the requests that become scenes."""

    def wants(self, operation: str) -> bool:
        """Return whether a request of this operation, which is about to write, could be raced."""

    def takes(self, observed: Observation, has_snapshot: bool) -> bool:
        """Take note of any request that has been answered, and return whether to race it."""

    def racing(self) -> AbstractContextManager[None]:
        """Return the context in which a request that was taken is repeated."""

    def skip(self, observed: Observation, error: SceneError) -> None:
        """Take note that a request which was taken cannot be raced."""


class CommandRun:
    """One run of a command, with its databases and proxies. Creating it starts all but the command.

    Args:
        options: The command.
        output: The descriptor for the command's standard output, or None for demi's own.
    """

    def __init__(self, options: CommandOptions, output: int | None = None) -> None:
        options.check()
        self._options = options
        self._output = output
        self._is_routed = _check_confinement(options)
        self._cleanup = ExitStack()
        self.missing_server: TargetError | None = None
        """Why the server that demi has guessed did not start. Python tests may not need it."""
        try:
            self._set_up()
        except BaseException:
            self.close()
            raise
        self.exit_code: int | None = None
        self.has_repeated = False
        """Whether the application has got any request more often than the tests sent it."""
        self.blocked: dict[str, None] = {}
        """The addresses and host names that the command could not reach."""
        self.has_sought_internet = False
        """Whether one of them is another machine."""
        self.impatient: set[str] = set()
        """The operations whose client hung up while they were raced."""
        self._writes: Counter[str] = Counter()
        self._own_servers: set[HostPort] = set()
        self._called: set[int] = set()
        """The ports of the servers that the application has called while it served a request."""

    def _set_up(self) -> None:
        """Start the main database and open the ports."""
        options = self._options
        folder = Path(self._options.folder)
        known = project_variables(folder)
        ports = parse_servers(options.servers)
        kind, original = parse_copy(options.copy, options.hosts) if options.copy else ("", None)
        if not ports and not kind:
            kind = guess_sql_server(folder, known)
        ports = ({kind: 0} if kind else {}) | ports
        is_named = {*ports}
        if not ports.keys() & {"redis", "valkey"}:
            ports["redis"] = 0
        binds = options.is_self_started or not self._is_routed
        self.stores = [
            self._cleanup.enter_context(closing(Store(database_kind(name), port, binds)))
            for name, port in ports.items()
        ]
        self.stores.sort(key=lambda store: store.engine == REDIS)
        if original is not None:
            self.stores[0].copy_from(original)
        front = HttpFront(options, Stub(load_rules(folder)))
        self._front = self._cleanup.enter_context(closing(front))
        self.proxy = f"http://{LOOPBACK}:{front.port}"
        self.variables = make_variables(self.stores, self.proxy, known, options.variables)
        self._project_ports = project_ports(self.stores, known)
        for store in self.stores:
            if store.kind.name in is_named:
                try:
                    store.open()
                except TargetError as error:
                    if options.servers or not options.command:
                        raise
                    self.missing_server = error
        self.scratch = self._cleanup.enter_context(ScratchFolder("demi-races-"))
        self._preload = Preload(self.scratch)
        traffic = Traffic(self.stores, front, self._preload, options.folder)
        self.traffic = self._cleanup.enter_context(closing(traffic))

    def _start_command(self) -> None:
        """Start the command, once a server that the user starts is listening."""
        options = self._options
        traffic = self.traffic
        address = options.server_address
        while options.is_self_started and address and not is_listening(address):
            for _ in range(20):  # Its migrations may be running.
                traffic.relay(IDLE_SECONDS / 10)
        if options.start and address and is_listening(address):
            remedy = "stop that server, since it does not use demi's database"
            raise UsageError(
                f"something listens at {options.server} already", where="--start", remedy=remedy
            )
        if not (options.command or options.start):
            return
        ports = [store.port for store in self.stores]
        own = self._preload.variables(
            options.folder, ports, self._is_routed, options.allows_outside
        )
        own |= agent_variables(os.environ, self.scratch, None)
        ports += self._front.port, self._front.mail_port
        route = self._route if self._is_routed else None
        scratch = "" if "file" in allowed() else str(self.scratch)
        command = RunningCommand(options, self.variables | own, ports, route, scratch, self._output)
        traffic.command = self._cleanup.enter_context(closing(command))
        traffic.has_own_server = not options.is_self_started
        if not options.allows_outside:
            self._front.is_own_server = lambda server: self._is_own_server(command, server)

    def _is_own_server(self, command: RunningCommand, server: HostPort) -> bool:
        """Return whether the command has started a server. If not, note that it is out of reach."""
        if server not in self._own_servers and command.listens_at(server[1]):
            self._own_servers.add(server)
        if server not in self._own_servers:
            self.blocked[f"{server[0]}:{server[1]}"] = None
        return server in self._own_servers

    def _route(self, host: str, port: int, is_inside: bool) -> int:
        """Return the port of demi's to which a connection of the command goes, or 0."""
        front = self._front
        server = self._options.server_address
        self.has_sought_internet |= not (is_local(host) or self._options.allows_outside)
        if port == NAME_LOOKUP:
            self.blocked[host] = None
            return 0
        if is_local(host):
            # A C library may use the address again that the supervisor has rewritten.
            if port in (listener.getsockname()[1] for listener in front.listeners):
                return port
            if is_inside or (self._options.is_self_started and server and port == server[1]):
                return front.port_for((host, port))
            for store in self.stores:
                if port in (store.port, store.expected_port):
                    return store.port
            if port in self._project_ports:
                return self._project_ports[port].port
            if port in SMTP_PORTS and not self._options.allows_outside:
                return front.mail_port
        if not self._options.allows_outside and not (server and port == server[1]):
            self.blocked[f"[{host}]:{port}" if ":" in host else f"{host}:{port}"] = None
        return 0

    def scenes(
        self, selection: Selection, on_tick: Callable[[], None] = lambda: None
    ) -> Generator[ServerScene]:
        """Run the command, and yield the scenes of its requests. A request's client waits until the next
        scene is asked for.
        """
        load_parser()  # Otherwise the first request would wait for that.
        self._start_command()
        traffic = self.traffic
        arrived = self._front.arrived
        while traffic.command is None or traffic.command.exit_code is None:
            on_tick()
            traffic.relay(0 if arrived else IDLE_SECONDS)
            if arrived:
                yield from self._serve(arrived.popleft(), selection)
        self.exit_code = traffic.command.exit_code

    @property
    def passed_on(self) -> Mapping[str, str]:
        """The requests that the proxy could not hold, each with the reason."""
        return self._front.passed_on

    def _serve(self, exchange: Exchange, selection: Selection) -> Iterator[ServerScene]:
        """Send a request for its test, and perhaps offer its scene before the test gets the response."""
        sent = ObservedRequest(exchange, self.traffic, selection.wants)
        observed = sent.observed
        operation = sent.observed.request.operation
        self._called |= {call.destination[1] for call in sent.nested} - {exchange.destination[1]}
        if observed.is_successful_write:
            self._writes[operation] += 1
            observed.number = self._writes[operation]
            observed.test = f"request {observed.number} to {operation} in {self._options.title}"
        if selection.takes(observed, bool(sent.before or sent.problem)):
            try:
                with selection.racing():
                    self._check_state(sent)
                    yield from self._race(sent)
            except SceneError as error:
                selection.skip(observed, error)
            if wait_readable([exchange.client], 0):
                self.impatient.add(operation)
        exchange.finish(sent.reply)

    def _check_state(self, sent: ObservedRequest) -> None:
        """Raise SceneError unless the rows before a request can be restored without harm."""
        if sent.problem:
            raise SceneError(sent.problem)
        if sent.reply.rest is not None:
            raise SceneError("its response is a stream, or too long to be held")
        if not all(other.finished.is_set() for other in sent.nested):
            raise SceneError("other requests ran at the same time; run the tests one at a time")
        self.traffic.await_commits()
        for one in self.traffic.connections:
            if one.database in sent.used and one.link.has_open_transaction:
                has_written = one.last[0] is not None and one.last[0].databases is None
                raise SceneError(
                    WRAPPED if has_written else "another connection is inside a transaction"
                )
        for database in sent.used:
            if database.address.engine != REDIS and database not in self.traffic.current:
                has_changed = database.reload()
                self.traffic.current.add(database)
                if has_changed:
                    raise SceneError("it changes the schema")

    def _race(self, sent: ObservedRequest) -> Iterator[ServerScene]:
        """Yield the scene of a request if it can be repeated, and then leave what one sending leaves."""
        written = [database.read(database.changed_tables()) for database in sent.before]
        after = {database: database.snapshot() for database in sent.used}
        ordered = sorted(sent.used, key=lambda database: database.address.key)
        before = {database: sent.before.get(database, after[database]) for database in ordered}
        with self._racing(sent):
            try:
                with closing(
                    ServerScene(sent.observed, sent.exchange.destination, before, self.traffic)
                ) as scene:
                    _check_repetitions(scene, written)
                    yield scene
                    # The application's caches hold what it did last, so the test goes on from there.
                    record, reply = scene.repeat()
                    if not _difference(sent.observed, record):
                        sent.reply = reply
                        after = {}
            finally:
                for database, snapshot in after.items():
                    database.restore(snapshot)

    @contextmanager
    def _racing(self, sent: ObservedRequest) -> Iterator[None]:
        """Hold back other requests, apart from the calls that the raced one makes."""
        front = self._front
        command = self.traffic.command
        # A partner may call other servers. Requests to this one come from other tests, unless it has
        # just been seen to call itself.
        called = self._called - {sent.exchange.destination[1]} | {
            one.destination[1] for one in sent.nested
        }
        own = {port for port in called if command and command.listens_at(port)}

        def pass_on_calls() -> None:
            """Record each call as an effect. Only a server of the tests gets it again."""
            for call in [one for one in front.arrived.copy() if one.destination[1] in called]:
                front.arrived.remove(call)
                answer: Reply = front.ask_stub(call)
                if call.destination[1] in own:
                    front.forward(call)
                else:
                    call.finish(answer)

        self.has_repeated = front.is_racing = True
        self.traffic.on_relay = pass_on_calls
        self._preload.toggle_racing()
        try:
            yield
        finally:
            front.is_racing = False
            self.traffic.on_relay = lambda: None
            self._preload.toggle_racing()

    def close(self) -> None:
        """End the command, and remove its databases."""
        self._cleanup.close()


def _check_confinement(options: CommandOptions) -> bool:
    """Return whether demi can redirect the command's connections. Raise UsageError if the command cannot
    be run, or needs the user's consent.
    """
    program = options.command[0] if options.command else ""
    if program and not shutil.which(
        os.path.join(options.folder, program) if "/" in program else program
    ):
        raise UsageError(
            f"there is no program {program!r}", remedy="install it, or name it by its path"
        )
    enforcement = available_enforcement()
    if options.allows_outside or (enforcement.supervised and not options.is_self_started):
        return enforcement.supervised
    reason = "demi does not start the server" if options.is_self_started else enforcement.reason
    reason = reason or "this system does not let it supervise connections"
    raise UsageError(
        "demi sends each writing request many times, and cannot keep the application from repeating its"
        f" outgoing calls and mail for real ({reason})",
        remedy=f"if the tests reach no real service, or that does no harm, pass {CONSENT}",
    )


def _difference(observed: Observation, record: RunRecord) -> str:
    """Return how the repetition of a request differs from what it did in its test, or ""."""
    status = record.responses[0].status
    if status != observed.status:
        return f"its status is {status} instead of {observed.status}"
    if tables := record.writes_of(0) ^ observed.written_tables:
        return f"it writes {', '.join(sorted(tables))} only one of the times"
    return ""


def _check_repetitions(scene: ServerScene, written: Sequence[Tables]) -> None:
    """Raise OutsideStateError if a request remembers that it has been sent before.

    Random numbers and times differ too, so a number counts only if it moves by the same step twice.
    """
    totals = [_totals(written)]
    for _ in range(2):
        record, _ = scene.repeat()
        if difference := _difference(scene.observed, record):
            raise OutsideStateError(difference)
        totals.append(_totals([*record.tables.values()]))
        steps = {
            path: total - totals[0][path] for path, total in totals[1].items() if path in totals[0]
        }
        if not any(steps.values()):
            return
    for path, step in sorted(steps.items()):
        if step and totals[2][path] - totals[1][path] == step:
            raise OutsideStateError(f"{path.replace('[]', '')} moves on by {step} each time")


def _totals(databases: Sequence[Tables]) -> Counter[str]:
    """Return the sum of the whole numbers in each column, apart from times."""
    totals = Counter[str]()
    for tables in databases:
        for table, rows in tables.items():
            for path, value in walk_leaves(rows, table, GeneratedValues()):
                is_digits = isinstance(value, str) and value.isdecimal() and len(value) < 19
                number = int(str(value)) if is_digits or type(value) is int else None
                if (
                    number is not None
                    and not as_unix_time(number)
                    and not DURATION_FIELD.search(path)
                ):
                    totals[path] += number
    return totals
