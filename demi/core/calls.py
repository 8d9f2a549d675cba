"""The call tree of a run: which request caused which, and how each ended.

Bugs between services rarely show in one request, but in what that request caused elsewhere.
Properties are therefore written as queries on the tree, such as `calls("shop POST
/buy").answered(200)`.

A world only appends a note to a log when a message is sent, arrives or is lost, which is cheap. The
tree is built from that log on demand. A *moment* is a position in the log.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any, NamedTuple, Protocol

from demi.core.errors import TargetError, TraceError, user_line

SENT = "sent"
ARRIVED = "arrived"
LOST = "lost"
REFUSED = "refused"
BROKEN = "broken"
REQUEST = "request"
RESPONSE = "response"
SERVER_ERROR = 500
GRPC = {
    "OK": 200,
    "CANCELLED": 499,
    "UNKNOWN": 500,
    "INVALID_ARGUMENT": 400,
    "DEADLINE_EXCEEDED": 504,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "PERMISSION_DENIED": 403,
    "RESOURCE_EXHAUSTED": 429,
    "FAILED_PRECONDITION": 400,
    "ABORTED": 409,
    "OUT_OF_RANGE": 400,
    "UNIMPLEMENTED": 501,
    "INTERNAL": 500,
    "UNAVAILABLE": 503,
    "DATA_LOSS": 500,
    "UNAUTHENTICATED": 401,
}
"""The gRPC statuses in the order of their codes, each with the equivalent HTTP status."""
UNKNOWN_PATH = "?"
"""The path of a request of which a recording has only the method."""
RESET = "reset "  # the label prefix of a message that ends a call without a response


@lru_cache(maxsize=10_000)
def status_of(label: str) -> int:
    """Return the HTTP status at the start of a response's label, or 0 for other messages."""
    word = label.removeprefix("part of ").partition(" ")[0]
    return int(word) if len(word) == 3 and word.isdecimal() else GRPC.get(word, 0)


def is_answer(label: str) -> bool:
    """Return whether a message label denotes a response, a part of one, or a connection reset."""
    return status_of(label) > 0 or label.startswith(RESET)


class NotRecordedError(TraceError):
    """A query about calls needs something that the recording lacks, such as the content of a message."""


class CallMessage(Protocol):
    """A message of a call. `kind` is `REQUEST` or `RESPONSE`, and `call` is the call's id."""

    @property
    def label(self) -> str:
        """The message's label, such as `POST /buy` or `200 POST /buy`."""
        ...

    @property
    def call(self) -> str:
        """The id of the call that the message belongs to."""
        ...

    @property
    def kind(self) -> str:
        """Whether it is a `REQUEST` or a `RESPONSE`."""
        ...


class Note(NamedTuple):
    """An entry in the call log: what happened to which message, and between which nodes.

    Attributes:
        what: `SENT`, `ARRIVED`, `LOST` or the name of a fault. For a connection, `REFUSED` if the
            call tried to open it, or `BROKEN` if the call was waiting for its response on it.
        sender: The index of the sending node.
        receiver: The index of the receiving node.
        message: The message, or for a connection the id of the call.
    """

    what: str
    sender: int
    receiver: int
    message: CallMessage | str


Read = Callable[[Any], Any]
"""A function that returns the content of a message as JSON."""


class Call:
    """A request between two nodes, and what became of it.

    Times are *moments*: increasing numbers within a run, of which 0 means never.

    Attributes:
        id: The call's position in the tree. `bob/1/2` is the second request sent while handling
            `bob/1`.
        caller: The node that sent the request.
        server: The node that it was sent to.
        method: The HTTP method, or empty for gRPC.
        path: The HTTP path, or for gRPC a name such as `KV/Put`.
        parent: The call that caused this one, or None.
        sent: When the request was sent.
        served: When the server received it. A duplicated request arrives twice.
        answers: The moment and status of each response that the caller received.
        given: The status of the first response that the server sent, even if it was lost.
        replied: When the server sent that response.
        reply: The message of that response; see `CallTree.answer_of`.
        broken: When the connection ended without a response.
        faults: The faults that hit its messages, such as `refuse`.
        refused: How many connections the server failed to open while handling it.
    """

    __slots__ = (
        "_is_one_way",
        "_is_path_known",
        "_is_server_known",
        "_message",
        "_read",
        "_said",
        "answers",
        "broken",
        "caller",
        "faults",
        "given",
        "id",
        "method",
        "parent",
        "path",
        "refused",
        "replied",
        "reply",
        "sent",
        "served",
        "server",
    )

    def __init__(
        self, message: CallMessage, caller: str, server: str, parent: Call | None, read: Read
    ) -> None:
        self.id = message.call
        self.caller = caller
        self.server = server
        label = message.label
        if is_answer(label):  # a recording may begin in the middle
            label = label.removeprefix("part of ").partition(" ")[2]
        self.method, _, self.path = label.rpartition(" ")
        self.parent = parent
        self.sent = self.broken = self.given = self.replied = self.refused = 0
        self.served: list[int] = []
        self.answers: list[tuple[int, int]] = []
        self.reply: object = None
        self.faults: list[str] = []
        self._message = message
        self._read = read
        self._said: Any = None
        self._is_path_known = self.path != UNKNOWN_PATH
        self._is_server_known = True
        self._is_one_way = False

    @property
    def status(self) -> int:
        """The status of the last response that the caller received, or 0 if there was none."""
        return self.answers[-1][1] if self.answers else 0

    @property
    def answered(self) -> int:
        """The position in the call log of the last response that the caller received, or 0 if none."""
        return self.answers[-1][0] if self.answers else 0

    @property
    def label(self) -> str:
        """The method and path, such as `POST /buy`."""
        return f"{self.method} {self.path}".strip()

    @property
    def said(self) -> dict[str, Any]:
        """The content of the request, with the keys `headers` and `body` if it has them."""
        if self._said is None:
            said = self._read(self._message)
            self._said = said if isinstance(said, dict) else {"body": said}
        found: dict[str, Any] = self._said
        return found

    @property
    def body(self) -> Any:
        """The request's body as JSON or text, the message of a gRPC call, or None."""
        said = self.said
        return said.get("body", said.get("message"))

    def __getitem__(self, name: str) -> Any:
        """Return the value with this name from the request's body, query string or headers, or None."""
        said = self.said
        body = self.body
        if isinstance(body, dict) and name in body:
            return body[name]
        path = str(said.get("path", ""))
        query = re.search(rf"[?&]{re.escape(name)}=([^&]*)", path) if "=" in path else None
        if query is not None:
            return query[1]
        headers = said.get("headers")
        return headers.get(name.lower()) if isinstance(headers, dict) else None

    @property
    def failed(self) -> bool:
        """Whether the caller has received a server error, or no response so far."""
        return not self.status or self.status >= SERVER_ERROR

    @property
    def way(self) -> str:
        """The chain of calls that led here, as in `bob > shop POST /buy > payment POST /charge (bob/1/2)`."""
        chain = [self]
        while chain[-1].parent is not None:
            chain.append(chain[-1].parent)
        steps = [f"{call.server} {call.label}" for call in reversed(chain)]
        return f"{' > '.join([chain[-1].caller, *steps])} ({self.id})"

    def is_within(self, other: Call) -> bool:
        """Return whether `other` caused this call, directly or indirectly."""
        return self.id.startswith(other.id + "/")

    def __repr__(self) -> str:
        return f"<{self.way} {self.status or 'no answer'}>"


Judge = Callable[[Call], object]


def describe_recorded(call: Call, *, has_address: bool, is_cut: bool, is_one_way: bool) -> None:
    """Add to a call what only its recording knows.

    Args:
        has_address: Its server is an address, which may be that of any service.
        is_cut: The end of its path is missing.
        is_one_way: It is a message to a queue, and is owed no response.
    """
    call._is_server_known = not has_address
    call._is_path_known &= not is_cut
    call._is_one_way = is_one_way


def awaits_answer(call: Call) -> bool:
    """Return whether a request has arrived, and has got neither a response nor a broken connection."""
    return bool(call.served) and not (call.status or call.broken or call._is_one_way)


class Calls:
    """A selection of a run's calls, in the order in which they were sent.

    It supports `len`, iteration and indexing, and is true if it is not empty.
    """

    def __init__(self, found: Sequence[Call]) -> None:
        self._calls = found

    def __iter__(self) -> Iterator[Call]:
        return iter(self._calls)

    def __len__(self) -> int:
        return len(self._calls)

    def __getitem__(self, place: int) -> Call:
        return self._calls[place]

    def __repr__(self) -> str:
        return f"<{len(self)} calls: {', '.join(call.way for call in self._calls)}>"

    def __call__(self, which: str = "", /, **values: object) -> Calls:
        """Select calls by server, method and path, as in `shop POST /buy`, `shop`, `POST` or `/items/*`.

        Keyword arguments, such as `order=7`, must match values of the request; see
        `Call.__getitem__`.
        """
        _parse_pattern(which)  # reject a malformed pattern even if there are no calls yet
        return Calls(
            [
                call
                for call in self._calls
                if self.named(call, which)
                and all(call[name] == value for name, value in values.items())
            ]
        )

    @staticmethod
    def named(call: Call, which: str) -> bool:
        """Return whether a call matches a pattern such as `shop POST /buy`."""
        server, method, path = _parse_pattern(which)
        is_other_server = server and call.server != server
        is_other_path = path is not None and path.fullmatch(call.path) is None
        if method and call.method != method:
            return False
        if (is_other_server and call._is_server_known) or (is_other_path and call._is_path_known):
            return False
        if is_other_server or is_other_path:
            lacks = f"the name of the service at {call.server}" if is_other_server else "its path"
            what = f"{call.way} may or may not be {which!r}, since the recording lacks {lacks}"
            raise NotRecordedError(what)
        return True

    def within(self, call: Call) -> Calls:
        """Select the calls that `call` caused, directly or indirectly."""
        return Calls([other for other in self._calls if other.is_within(call)])

    def at_the_edge(self) -> Calls:
        """Select the calls that no other call caused."""
        return Calls([call for call in self._calls if call.parent is None])

    def answered(self, *statuses: int) -> Calls:
        """Select the calls whose caller received a response, with one of these statuses if any are given."""
        return Calls(
            [
                call
                for call in self._calls
                if call.status and (not statuses or call.status in statuses)
            ]
        )

    def done(self) -> Calls:
        """Select the calls to which the server sent a 2xx response, even if that response was lost."""
        return Calls([call for call in self._calls if 200 <= call.given < 300])

    # These are properties: each returns None if it holds, and otherwise a violation message.

    def never(self) -> str | None:
        """Require that there is no such call. Returns None or a violation message."""
        return f"this call must never happen: {self._calls[0].way}" if self._calls else None

    def each(self, judge: Judge) -> str | None:
        """Require that `judge` returns True or None for every call. It may return a message instead."""
        for call in self._calls:
            result = judge(call)
            if result is not None and result is not True:
                reason = (
                    result if isinstance(result, str) and result else "the property does not hold"
                )
                return f"{reason}: {call.way}"
        return None

    def before(self, others: Calls) -> str | None:
        """Require that each call in `others` was sent after the response to one of these calls with the
        same root call. Returns None or a violation message.
        """
        return others.each(
            lambda later: (
                any(
                    earlier.answered
                    and earlier.answered < later.sent
                    and root(earlier) == root(later)
                    for earlier in self._calls
                )
                or "this call was sent too early"
            )
        )


def root(call: Call) -> str:
    """Return the id of the root call of this call's tree."""
    return "/".join(call.id.split("/", 2)[:2])


@lru_cache(maxsize=256)
def _parse_pattern(which: str) -> tuple[str, str, re.Pattern[str] | None]:
    """Parse a pattern such as `shop POST /buy` into server, method and path. Omitted parts are empty."""
    server = ""
    method = ""
    path = None
    for word in which.split():
        if "/" in word and path is None:
            path = re.compile("[^/]*".join(map(re.escape, word.split("*"))))
        elif word.isupper() and not method:
            method = word
        elif not server and path is None:
            server = word
        else:
            raise TargetError(
                f"{which!r} is not a valid pattern for calls",
                where=user_line(),
                remedy="write server, method and path, or some of them, as in 'shop POST /buy'",
            )
    return server, method, path


class CallTree(Calls):
    """All calls of a run.

    Attributes:
        notes: The log that the world appends to. Each entry has the fields of a `Note`.
        moment: How many notes have been processed.
        serving: For each server, when it last received a message, and the call that it is handling.
        touched: The nodes of the last step. The view sets this.
        working: Returns the calls that a node worked on in the last step, each with the moment at
            which its request arrived (0 if unknown). None means any call that it has not responded
            to.
    """

    touched: Sequence[int] = ()

    def __init__(
        self,
        names: Sequence[str],
        read: Read,
        working: Callable[[int], Sequence[tuple[str, int]] | None] = lambda node: (),
    ) -> None:
        """Create an empty call log for the nodes in `names`. `read` decodes a message's content, and
        `working` returns the calls that a node worked on in the last step.
        """
        self.working = working
        self.notes: list[tuple[str, int, int, Any]] = []
        self.names = names
        self._read = read
        self._by_id: dict[str, Call] = {}
        self._all: list[Call] = []
        self.moment = 0
        self.serving: dict[str, tuple[int, Call]] = {}
        super().__init__(self._all)

    def now(self) -> CallTree:
        """Bring the tree up to date with the message events that were logged since, and return it."""
        notes = self.notes
        while self.moment < len(notes):
            what, sender, receiver, message = notes[self.moment]
            self.moment += 1
            if isinstance(message, str):
                self._apply_connection_note(what, self._by_id.get(message))
            elif message.kind == RESPONSE:
                self._apply_response_note(what, sender, receiver, message)
            else:
                self._apply_request_note(what, sender, receiver, message)
        return self

    def find(self, call: str) -> Call | None:
        """Return the call with this id, if there is one."""
        return self._by_id.get(call)

    def answer_of(self, message: object) -> tuple[int, object]:
        """Return the status and the body of a response. The body is None if it has none."""
        said = self._read(message)
        if not isinstance(said, dict):
            return 0, said
        return status_of(str(said.get("status", ""))), said.get("body", said.get("message"))

    def _apply_connection_note(self, what: str, call: Call | None) -> None:
        """Record that a connection of a call was refused or broken."""
        if call is not None and what == REFUSED:
            call.refused += 1
        elif call is not None and not call.status:
            call.broken = self.moment

    def _apply_request_note(
        self, what: str, sender: int, receiver: int, message: CallMessage
    ) -> None:
        """Record that a call's request was sent, arrived or was hit by a fault."""
        call = self._by_id.get(message.call) or self._add_call(message, sender, receiver)
        if what == ARRIVED:
            call.served.append(self.moment)
            self.serving[call.server] = self.moment, call
        elif what != SENT:
            call.faults.append(what)

    def _add_call(self, message: CallMessage, caller: int, server: int) -> Call:
        """Create a call for a request, under the parent that its id implies."""
        parent = self._by_id.get(message.call.rpartition("/")[0])
        call = Call(message, self.names[caller], self.names[server], parent, self._read)
        call.sent = self.moment
        self._by_id[message.call] = call
        self._all.append(call)
        return call

    def _apply_response_note(
        self, what: str, sender: int, receiver: int, message: CallMessage
    ) -> None:
        """Record that a call's response was sent, arrived or was hit by a fault."""
        if not is_answer(message.label):
            return
        status = status_of(message.label)
        call = self._by_id.get(message.call)
        if call is None:  # a recording may begin in the middle
            call = self._add_call(message, receiver, sender)
        if what == SENT:
            if status and not call.given:  # a fault may send another one
                call.given = status
                call.reply = message
                call.replied = self.moment
        elif what == ARRIVED:
            if status:
                call.answers.append((self.moment, status))
            else:
                self._apply_connection_note(BROKEN, call)
            if call.parent is not None:
                self.serving[call.parent.server] = self.moment, call.parent
        else:
            call.faults.append(what)


def named_calls(text: str, known: Iterable[str]) -> list[str]:
    """Return the known call ids that a message mentions in parentheses, as `Call.way` does."""
    ids = set(known)
    return [word for word in re.findall(r"\(([^()\s]+)\)", text) if word in ids]
