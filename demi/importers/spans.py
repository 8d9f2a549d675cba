"""Convert distributed-tracing spans to messages between services.

A span whose parent belongs to another service, or to a client of its own, is a request that arrived, and its
end is the response, so the span tree becomes demi's call tree. `conventions.py` names the calls.

Clocks differ between machines. A request that seems to arrive before it was sent is moved, with all its
descendants, into its caller's span, assuming equal latency in both directions as Jaeger's clock-skew
adjuster does.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from demi.importers.conventions import PROCESS, RECEIVE, Attributes
from demi.importers.recording import ImportedRecording, Notes, SeenMessage

INTERNAL = "internal"
SERVER = "server"
CLIENT = "client"
PRODUCER = "producer"
CONSUMER = "consumer"
OUTSIDE = "outside"  # who calls where nobody recorded it
NOBODY = "/"  # the call within which an answer is sent that the server did not give
MS = 1_000_000  # nanoseconds


@dataclass(frozen=True, slots=True)
class Span:
    """One span of a distributed trace.

    Attributes:
        key: Its (trace id, span id).
        parent: Its parent's key, or None for a root.
        start: Its start in nanoseconds.
        end: Its end in nanoseconds.
        where: Its location in the file, for notes.
        facts: Its attributes.
        failed: Whether it ended in an error.
        said: Its events, as log lines.
        asked: `{"body": ...}` of the request, if recorded.
        answered: `{"body": ...}` of the response, if recorded.
        links: The keys of further spans that have caused it.
    """

    key: tuple[str, str]
    parent: tuple[str, str] | None
    service: str
    name: str
    kind: str
    start: int
    end: int
    where: str
    facts: Mapping[str, Any] = field(default_factory=dict)
    failed: bool = False
    said: tuple[str, ...] = ()
    asked: Mapping[str, object] = field(default_factory=dict)
    answered: Mapping[str, object] = field(default_factory=dict)
    links: tuple[tuple[str, str], ...] = ()

    @property
    def attributes(self) -> Attributes:
        return Attributes(self.facts, self.name)

    @property
    def has_failed(self) -> bool:
        return self.failed or self.attributes.has_error

    @property
    def status(self) -> str:
        """The span's status; without one 200 or 500, and "" if an HTTP request got no response."""
        if told := self.attributes.status:
            return told
        if self.has_failed:
            return "" if self.attributes.http_method else "500"
        return "200"

    def status_for(self, caller: Span | None) -> str:
        """Return the status as the calling span saw it, which differs if the response was lost or
        replaced.
        """
        if caller is None or caller.kind != CLIENT:
            return self.status
        if caller.attributes.status:
            return caller.status
        return "" if caller.has_failed and not self.has_failed else self.status

    def serves(self, parent: Span) -> bool:
        """Return whether the span serves a call of its parent. A service may call a copy of itself."""
        is_pair = (parent.kind, self.kind) in ((CLIENT, SERVER), (PRODUCER, CONSUMER))
        return self.service != parent.service or is_pair


@dataclass(frozen=True, slots=True)
class _Happening:
    """An event derived from a span.

    Attributes:
        when: Its sort key.
        within: The call that its sender was working on.
        inside: The call that its node works on afterwards.
    """

    when: tuple[int, ...]
    seen: SeenMessage
    within: str
    inside: str


def messages(spans: Sequence[Span], notes: Notes) -> ImportedRecording:
    """Convert spans to a recording of requests and responses, in order of time."""
    tree = _Tree(_attach_consumers(spans), notes)
    happened = sorted(tree.walk(), key=lambda item: item.when)
    last: dict[tuple[str, str], int] = {}
    events: list[SeenMessage] = []
    for position, happening in enumerate(happened):
        cause = last.get((happening.seen.sender or happening.seen.node, happening.within))
        last[happening.seen.node, happening.inside] = position
        events.append(replace(happening.seen, cause=cause))
    return ImportedRecording(
        events,
        notes.told,
        notes.whole,
        frozenset(tree.addressed_calls),
        frozenset(tree.one_way_calls),
        notes.has_left_out,
    )


def _attach_consumers(spans: Sequence[Span]) -> list[Span]:
    """Make each message that a span has consumed a child of the span that has produced it.

    A consumer names its messages by links, and may have any parent. Its own children stay with the first.
    """
    producers = {span.key for span in spans if _is_producer(span)}
    processed = {
        (span.service, key)
        for span in spans
        if span.attributes.messaging_operation == PROCESS
        for key in (span.parent, *span.links)
    }
    attached = []
    for span in spans:
        is_receive = span.attributes.messaging_operation == RECEIVE
        causes = dict.fromkeys(key for key in (span.parent, *span.links) if key in producers)
        if not (causes and (span.kind == CONSUMER or is_receive)):
            attached.append(span)
            continue
        # A message that is received and then processed has arrived only once.
        keys = [key for key in causes if not (is_receive and (span.service, key) in processed)]
        if not keys:
            parent = None if span.parent in producers else span.parent
            attached.append(replace(span, kind=INTERNAL, parent=parent))
        for number, key in enumerate(keys):
            own = (span.key[0], f"{span.key[1]}/{number}") if number else span.key
            attached.append(replace(span, key=own, kind=CONSUMER, parent=key))
    return attached


def _is_producer(span: Span) -> bool:
    return span.kind == PRODUCER or span.attributes.messaging_operation == "send"


@dataclass(frozen=True, slots=True)
class _Visit:
    """A span that is waiting to be visited.

    Attributes:
        call: The id of the call that its parent belongs to.
        shift: The clock correction applied to its parent.
    """

    span: Span
    parent: Span | None
    call: str
    shift: int


class _Tree:
    """The spans arranged by parent; each is visited after its parent and answered after its children."""

    def __init__(self, spans: Sequence[Span], notes: Notes) -> None:
        """Index the spans by parent in order of start time, adding duplicates and missing parents to
        `notes`.
        """
        self._notes = notes
        self._known = {span.key: span for span in spans}
        if len(self._known) < len(spans):
            twice = len(spans) - len(self._known)
            notes.add(f"{twice} spans appear twice; the last copy of each is used")
        self._children: dict[tuple[str, str] | None, list[Span]] = {}
        for span in self._known.values():
            parent = span.parent
            if parent is not None and parent not in self._known:
                notes.add(f"{span.where}: the parent of {span.name!r} is not in the file")
                parent = None
            self._children.setdefault(parent, []).append(span)
        for row in self._children.values():
            row.sort(key=lambda span: (span.start, span.key))
        self._calls: dict[str, int] = {}  # a call or a caller -> how many calls it made
        self._order = 0
        self.addressed_calls: set[str] = set()
        self.one_way_calls: set[str] = set()

    def walk(self) -> Iterator[_Happening]:
        """Yield the events of all spans, unsorted."""
        waiting: list[_Visit | _Happening] = [
            _Visit(span, None, "", 0) for span in reversed(self._children.get(None, []))
        ]
        visited = 0
        while waiting:
            visit = waiting.pop()
            self._order += 1
            if isinstance(visit, _Happening):  # an answer, after all that it waited for
                yield replace(visit, when=(*visit.when, self._order))
                continue
            visited += 1
            span = visit.span
            call = visit.call
            shift = self._shift(visit) if self._arrives(visit) else visit.shift
            for seen in self._happenings(visit, shift):
                if len(seen.when) == 2:
                    waiting.append(seen)
                    continue
                yield seen
                if seen.seen.node == span.service:
                    call = seen.inside
            below = reversed(self._children.get(span.key, []))
            waiting += [_Visit(child, span, call, shift) for child in below]
        if visited < len(self._known):
            left = len(self._known) - visited
            self._notes.leave_out(f"{left} spans are their own ancestors and are left out")

    @staticmethod
    def _arrives(visit: _Visit) -> bool:
        """Return whether a span is a request that has arrived."""
        return visit.parent is not None and visit.span.serves(visit.parent)

    def _shift(self, visit: _Visit) -> int:
        """Return the clock correction that places a callee's span inside its caller's."""
        span = visit.span
        parent = visit.parent
        assert parent is not None
        start = parent.start + visit.shift
        end = parent.end + visit.shift
        lasts = span.end - span.start
        room = end - start
        may_end_later = lasts > room or span.kind == CONSUMER  # No producer waits for its consumer.
        if span.start >= start and (span.end <= end or may_end_later):
            return 0
        moved = start + max(0, room - lasts) // 2 - span.start
        self._notes.add(
            f"{span.where}: the clocks of {parent.service} and {span.service} disagree; "
            f"{span.name!r} is moved by {moved / MS:.3g} ms"
        )
        return moved

    def _happenings(self, visit: _Visit, shift: int) -> Iterator[_Happening]:
        """Yield the events for one span: a request and its response, or a single local event."""
        span = visit.span
        parent = visit.parent
        start = span.start + shift
        end = span.end + shift
        if end < start:
            self._notes.add(f"{span.where}: {span.name!r} ends before it begins")
        if self._arrives(visit) or (parent is None and span.kind in (SERVER, CONSUMER)):
            if parent is not None and parent.kind == CLIENT and span.kind != CONSUMER:
                end = parent.end + visit.shift  # when the caller has the answer
            caller = OUTSIDE if parent is None else parent.service
            yield from self._call(visit, caller, span.service, start, max(start, end))
        elif span.kind in (CLIENT, PRODUCER) and not self._is_answered(span):
            callee = span.attributes.peer or OUTSIDE
            yield from self._call(visit, span.service, callee, start, max(start, end))
        elif span.kind == INTERNAL or parent is None:
            seen = SeenMessage(span.service, span.name, log=span.said)
            yield _Happening((start, 1, self._order), seen, visit.call, visit.call)

    def _is_answered(self, span: Span) -> bool:
        """Return whether another span stands for this call: the server's, or that of a lower library."""
        children = self._children.get(span.key, [])
        if any(child.serves(span) for child in children):
            return True
        lower = (child for child in children if child.kind == CLIENT)
        is_http = span.attributes.http_method and not span.attributes.rpc_name
        return bool(is_http) and any(child.attributes.http_method for child in lower)

    def _call(
        self, visit: _Visit, caller: str, callee: str, start: int, end: int
    ) -> Iterator[_Happening]:
        """Yield the request event of a call, and its response event if there was one."""
        above = visit.call or caller
        self._calls[above] = number = self._calls.get(above, 0) + 1
        call = f"{above}/{number}"
        span = visit.span
        client = visit.parent if self._arrives(visit) else None
        status = span.status_for(client)
        attributes = span.attributes
        if client is None and span.kind == CLIENT and attributes.has_anonymous_peer:
            self.addressed_calls.add(call)
        if span.kind in (PRODUCER, CONSUMER):
            self.one_way_calls.add(call)
        if attributes.lacks_path and client is not None and client.kind == CLIENT:
            attributes = client.attributes if client.attributes.is_request else attributes
        label = attributes.label
        lost = span.status if span.status != status else ""
        request = SeenMessage(
            callee,
            label,
            caller,
            msg={"call": call, **span.asked},
            log=span.said,
            unheard=f"{lost} {label}" if lost else "",
        )
        yield _Happening((start, 1, self._order), request, visit.call, call)
        if status and call not in self.one_way_calls:
            told = {"call": call, **span.answered}
            answer = SeenMessage(caller, f"{status} {label}", callee, msg=told)
            sent_by = NOBODY if lost else call
            yield _Happening((end, int(end == start)), answer, sent_by, visit.call)
