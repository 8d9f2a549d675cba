"""Watch a request while its test sends it: what it reads and writes, and which operation it is."""

from __future__ import annotations

import re
from collections.abc import Callable
from time import monotonic
from urllib.parse import unquote

from demi.databases.copies import ServerCopy
from demi.databases.model import SceneError, Snapshot
from demi.webapp.scenes.capture.procedures import MalformedDocumentError, find_procedure
from demi.webapp.scenes.capture.routes import RouteNames
from demi.webapp.scenes.messages import Observation
from demi.webapp.wire.front import Exchange
from demi.webapp.wire.http import Reply, Sending
from demi.webapp.wire.traffic import POLL_SECONDS, Connection, Sender, Traffic

NESTED_SECONDS = 0.1
LONG_SECONDS = 5.0
"""A request that arrives while another one has been idle for the first of these times, or has taken the
second, may be a call for which that one waits.
"""
WRAPPED = (
    "the tests wrap it in a transaction of their own, and one connection cannot be raced; let them commit"
    " and clean up with TRUNCATE (Rails: use_transactional_tests = false; Laravel: DatabaseTruncation in"
    " place of RefreshDatabase; Spring: no @Transactional on tests; Go: no go-txdb; Node: no BEGIN in"
    " beforeEach)"
)
ALTERS = "it alters or drops a table in the transaction in which it writes"
_GENERATED = re.compile(r"(?=.*\d)([\w-]{16,}|[0-9a-f]{8,})")
"""A segment of a path that is a token, or a slug with a random part."""
_ROUTES = RouteNames()


class ObservedRequest:
    """Sends a test's request to its server. Creating it returns when the application has answered.

    Args:
        exchange: The request.
        traffic: The connections of the command.
        wants: Says for an operation whether to take snapshots, which happens before its first write.
    """

    def __init__(self, exchange: Exchange, traffic: Traffic, wants: Callable[[str], bool]) -> None:
        self.exchange = exchange
        self._traffic = traffic
        self._wants = wants
        self.observed = Observation("", 0, exchange.request)
        self.used: dict[ServerCopy, None] = {}
        self.before: dict[ServerCopy, Snapshot] = {}
        self.nested: list[Exchange] = []
        """The requests that were passed on meanwhile."""
        self.problem = ""
        """Why it cannot be raced."""
        self._segments = [
            "{id}"
            if (index > 1 and segment in traffic.path_values) or _GENERATED.fullmatch(segment)
            else segment
            for index, segment in enumerate(exchange.request.path.split("/"))
        ]
        self._is_wanted: bool | None = None
        self._sender = Sender()
        traffic.await_commits()
        self._open_before = [one for one in traffic.connections if one.link.has_open_transaction]
        self._procedure = ""
        try:
            exchange.request.protocol, self._procedure = find_procedure(exchange.request)
        except MalformedDocumentError as error:
            self.problem = f"its GraphQL document is malformed: {error}"
        self._name()
        traffic.activate(self._sender)
        try:
            self.reply = self._await_reply()
        finally:
            self._sender.is_over = True
            traffic.activate(None)
        self.observed.status = self.reply.status
        self.observed.databases = [database.address.key for database in self.used]

    def _await_reply(self) -> Reply:
        """Let all statements through, until the response is there and the writes after it are done."""
        traffic = self._traffic
        sender = self._sender
        front = self._traffic.front
        sending = Sending(self.exchange.destination, self.exchange.request, front.wake)
        has_reply = False
        began = monotonic()
        while True:
            traffic.relay(POLL_SECONDS if has_reply or front.arrived else 0.1)
            for connection, _ in traffic.held_for(sender):
                self._note(connection)
            if sending.reply is not None:
                if not has_reply:
                    has_reply = True
                    began = monotonic()
                    sender.last_heard = began
                is_working = traffic.running_for(sender) or traffic.is_queued(sender)
                if not self.before or monotonic() - began > LONG_SECONDS:
                    return sending.reply
                if not is_working and traffic.is_quiescent(sender):
                    return sending.reply
            elif front.arrived and monotonic() - sender.last_heard > NESTED_SECONDS:
                if traffic.command is not None:
                    traffic.command.find_processes()
                if (
                    not (traffic.running_for(sender) or traffic.is_busy())
                    or monotonic() - began > LONG_SECONDS
                ):
                    self.nested.append(front.arrived.popleft())
                    front.forward(self.nested[-1])

    def _note(self, connection: Connection) -> None:
        """Record a held statement, and release it."""
        statement, data = connection.link.queue[0]
        assert statement is not None
        database = connection.database
        if statement.tables:
            self.used[database] = None
            self._find_parameters(data)
        if connection in self._open_before and statement.writes:
            self.problem = (
                WRAPPED if connection.has_lasting_transaction else "a background job was writing"
            )
        if statement.locks and connection.has_altered and database not in self.before:
            self.problem = ALTERS  # A snapshot would wait for the request's own lock.
        if statement.locks and self._is_wanted is None:
            self._is_wanted = self._wants(self.observed.request.operation)
            if self._is_wanted and self._traffic.command is not None:
                self._traffic.command.find_processes()
        if statement.locks and self._is_wanted and database not in self.before and not self.problem:
            self._traffic.preload.extend_timers()
            try:
                self.before[database] = database.snapshot()
            except SceneError as error:
                self._traffic.current.discard(database)
                self.problem = error.reason
        self.observed.reads |= statement.reads
        self.observed.writes |= {(statement.verb, table) for table in statement.writes}
        self._sender.last_heard = monotonic()
        connection.release()

    def _find_parameters(self, data: bytes) -> None:
        """Mask the segments of the path that a statement has as a value, such as a slug or a user's name."""
        for index, segment in enumerate(self._segments[2:], 2):
            value = unquote(segment).encode()
            # A literal is quoted, and the parameter of a prepared statement follows its length.
            pattern = b"'%s'|%s%s" % (
                re.escape(value),
                re.escape(bytes([len(value) % 256])),
                re.escape(value),
            )
            if value and value in data and re.search(pattern, data):
                self._traffic.path_values.add(segment)
                self._segments[index] = "{id}"
                self._name()

    def _name(self) -> None:
        """Name the request's operation by what is known so far."""
        request = self.observed.request
        request.operation = _ROUTES.name(request.method, "/".join(self._segments), None)
        request.operation += f"#{self._procedure}" if self._procedure else ""
