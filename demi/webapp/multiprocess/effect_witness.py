"""Read from the messages of a deployment which effects its requests have, in their order."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from demi.core.events import Event, Kind
from demi.core.locations import SENT
from demi.core.world import Step
from demi.databases.statements import ANY_TABLE, Statement, parse_redis, parse_sql
from demi.racing.faults import Effect, EffectKind, commit_of
from demi.webapp.multiprocess.deployment import Deployment
from demi.webapp.multiprocess.effects import EFFECTS
from demi.webapp.multiprocess.recorded import looks_into
from demi.webapp.multiprocess.task_queues import is_bookkeeping_key
from demi.webapp.multiprocess.witness import in_project
from demi.webapp.outside.stub import MAIL, call_of

_REQUEST = re.compile(rb"(POST|PUT|PATCH|DELETE) (\S+) HTTP/1.*?\r\nhost: *([^\r]+)", re.I | re.S)
_END_OF_MAIL = b"\r\n.\r\n"


class Sent(NamedTuple):
    """A message that is an effect, or a statement that may become part of one."""

    receiver: str
    request: int
    frames: Sequence[str]
    content: Statement | Effect


class EffectWitness:
    """Follows the events of requests that are sent one after the other."""

    def __init__(self, world: Any, deployment: Deployment, finds_sources: bool) -> None:
        self._world = world
        self._deployment = deployment
        self._finds_sources = finds_sources
        self.request = 0
        """The position of the request that is being served."""
        self.sent: list[Sent] = []
        """What the application has sent, without its workers."""
        self.unanswered = 0
        """How many of these are statements that SQLite has yet to execute."""
        self._by_workers: list[Effect] = []

    def before(self, event: Event, message: Mapping[str, object] | None) -> None:
        """Take note of an event. `message` is its content, if it is sent to a database."""
        world = self._world
        deployment = self._deployment
        sites = world.locate_before(event) if self._finds_sources else ()
        if event[0] != Kind.DELIVER:
            return
        receiver = world.names[event[1]]
        sender = world.names[event[2]]
        if sender == looks_into(EFFECTS):
            self.unanswered = 0
        if sender not in (*deployment.services, *deployment.workers):
            return
        if (content := self._read(event, receiver, message)) is None:
            return
        if sender in deployment.services:
            stack = (point for site in sites if site.kind == SENT for point in site.stack)
            self.sent.append(Sent(receiver, self.request, in_project(stack), content))
            self.unanswered = int(self.is_announcement(self.sent[-1]))
        else:
            effect = commit_of(content, ()) if isinstance(content, Statement) else content
            if effect.kind is not EffectKind.COMMIT:
                self._by_workers.append(effect._replace(request=self.request))

    @staticmethod
    def is_announcement(sent: Sent) -> bool:
        """Return whether a message is a statement of SQLite, which runs only once it has been answered."""
        return isinstance(sent.content, Statement) and sent.receiver == looks_into(EFFECTS)

    def after(self, step: Step) -> None:
        """Take note of the lines that have sent an event's messages."""
        if self._finds_sources:
            self._world.locate_after(step)

    def _read(
        self, event: Event, receiver: str, message: Mapping[str, object] | None
    ) -> Statement | Effect | None:
        """Return the write, the beginning or end of a transaction, the call or the mail in a message."""
        if message is None and receiver == looks_into(EFFECTS):
            data = bytes(self._world.packet(event).data)
            if head := _REQUEST.match(data):
                method, target, host = (part.decode("latin1") for part in head.groups())
                destination = f"{method} {urlsplit(f'//{host}').hostname}"
                call = call_of(destination, {"path": urlsplit(target).path or "/", "body": None})
                return Effect(EffectKind.CALL, call.name)
            return Effect(EffectKind.MAIL, MAIL) if data.endswith(_END_OF_MAIL) else None
        if (
            message is None and receiver in self._deployment.databases
        ):  # A worker talks to its queue.
            payload = self._world.payload(event)
            message = payload if isinstance(payload, dict) else {"data": payload}
        sql = (message or {}).get("sql")
        words = (message or {}).get("data")
        if isinstance(words, list) and words:
            statement = parse_redis([[*map(str, words)]])
            is_job = commit_of(statement, ()).kind is EffectKind.JOB
            return (
                statement if is_job or not all(map(is_bookkeeping_key, statement.writes)) else None
            )
        if not isinstance(sql, str):
            return None
        statement = parse_sql(sql)
        return statement if statement.writes or _is_boundary(statement) else None

    def effects(
        self, calls: Callable[[], Sequence[Sequence[str]]], first: int = 0
    ) -> tuple[list[Effect], list[int]]:
        """Return the effects from some message on, and for each of the application the messages so far.

        Args:
            calls: Returns the name and idempotency key of each call that the stub took for an effect.
            first: The index in `sent` at which to begin.
        """
        found = [*self._own_effects(first), *((effect, 0) for effect in self._by_workers)]
        has_calls = any(effect.kind is EffectKind.CALL for effect, _ in found)
        known = [*calls()] if has_calls else []
        kept = list[tuple[Effect, int]]()
        for effect, end in reversed(found):  # The stub also knows the calls of the setup.
            if effect.kind is not EffectKind.CALL:
                kept.insert(0, (effect, end))
            elif same := [index for index, (name, _) in enumerate(known) if name == effect.name]:
                kept.insert(0, (effect._replace(key=known.pop(same[-1])[1]), end))
        return [effect for effect, _ in kept], [end for _, end in kept if end]

    def _own_effects(self, first: int) -> Iterator[tuple[Effect, int]]:
        """Yield the application's effects, each with the count of its messages so far."""
        written: dict[str, set[str]] = {}
        for end, (receiver, request, frames, content) in enumerate(self.sent[first:], first + 1):
            effect = content if isinstance(content, Effect) else None
            if isinstance(content, Statement):
                tables = written.pop(receiver, set()) | content.writes - {ANY_TABLE}
                if not content.ends_transaction and self._is_in_transaction(receiver, end):
                    written[receiver] = tables
                elif tables and content.verb != "ROLLBACK":
                    effect = commit_of(content, tables)
            if effect is not None:
                yield effect._replace(frames=frames, request=request), end

    def _is_in_transaction(self, receiver: str, end: int) -> bool:
        """Return whether a database is told to end a transaction before it is told to begin one.

        Drivers of MySQL and SQLite begin theirs silently, so only the end shows them.
        """
        later = (entry.content for entry in self.sent[end:] if entry.receiver == receiver)
        statements = (entry for entry in later if isinstance(entry, Statement))
        boundary = next(filter(_is_boundary, statements), None)
        return boundary is not None and boundary.ends_transaction


def _is_boundary(statement: Statement) -> bool:
    """Return whether a statement begins or ends a transaction."""
    return statement.ends_transaction or statement.verb in ("BEGIN", "START")
