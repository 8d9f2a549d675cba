"""The calls of a run as a tree: which request caused which, what came of each, and questions about them.

What a service does wrong is seldom wrong in one request; it is wrong in what the request
caused elsewhere.  So a property is written over the tree: `calls("shop POST /buy").answered(200)` are calls,
and so is what is `within` one of them.

A world only writes down that a message was sent, arrived or was lost, which costs next to nothing, and the
tree is made of that when somebody asks for it.  A *moment* is a position in what was written down.

Not here: which message is a request (`interpose/framing`), ids of calls (the worlds), the tree of a recorded
run (`render/call_tree.py`), properties that come with demi (`authoring/call_properties.py`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any, NamedTuple, Protocol

from demi.core.errors import TargetError, user_line

SENT, ARRIVED, LOST = "sent", "arrived", "lost"
REFUSED, BROKEN = "refused", "broken"
REQUEST, RESPONSE = "request", "response"
SERVER_ERROR = 500
GRPC = {
    "OK": 200, "CANCELLED": 499, "UNKNOWN": 500, "INVALID_ARGUMENT": 400, "DEADLINE_EXCEEDED": 504,
    "NOT_FOUND": 404, "ALREADY_EXISTS": 409, "PERMISSION_DENIED": 403, "RESOURCE_EXHAUSTED": 429,
    "FAILED_PRECONDITION": 400, "ABORTED": 409, "OUT_OF_RANGE": 400, "UNIMPLEMENTED": 501,
    "INTERNAL": 500, "UNAVAILABLE": 503, "DATA_LOSS": 500, "UNAUTHENTICATED": 401,
}  # fmt: skip
"""The statuses of gRPC by their codes, each with the status of HTTP that means the same."""
RESET = "reset "  # begins the label of what ends a call without an answer


@lru_cache(maxsize=10_000)
def status_of(label: str) -> int:
    """The status that an answer's label begins with, as one of HTTP; 0 for other messages."""
    word = label.removeprefix("part of ").partition(" ")[0]
    return int(word) if len(word) == 3 and word.isdecimal() else GRPC.get(word, 0)


def is_answer(label: str) -> bool:
    """Does a message of a call end it, or begin to?"""
    return status_of(label) > 0 or label.startswith(RESET)


class CallMessage(Protocol):
    """A message that belongs to a call.  kind: `REQUEST` or `RESPONSE`.  call: the id of the call."""

    @property
    def label(self) -> str: ...
    @property
    def call(self) -> str: ...
    @property
    def kind(self) -> str: ...


class Note(NamedTuple):
    """What happened to a message: `SENT`, `ARRIVED`, `LOST`, or the word of a fault.

    sender, receiver: indices of nodes.  message: of a connection only the id of a call.  It is `REFUSED`, and
    the call wanted it, or `BROKEN`, and the call waited for its answer there.
    """

    what: str
    sender: int
    receiver: int
    message: CallMessage | str


Read = Callable[[Any], Any]
"""What the message of a request says, as JSON."""


class Call:
    """A request and what came of it.

    id: `bob/1/2` is the second request that serving `bob/1` sent.  caller, server: names of nodes.
    method, path: of HTTP; a call of gRPC has the path `KV/Put` and no method.
    parent: the call that caused it, None at the edge.
    sent: the moment of the request.  served: the moments at which the server got it; a duplicate comes twice.
    answers: the moment and the status of each answer that the caller got.
    given: the status of the first answer that was sent, whatever became of it; replied: the moment of that.
    broken: the moment at which the connection ended before an answer, 0 for never.
    reply: the message of that answer; see `CallTree.answer_of`.
    faults: what happened to its messages on the way, such as `refuse`.
    refused: how many connections could not be made while it was served.
    """

    __slots__ = (
        "_message", "_read", "_said", "answers", "broken", "caller", "faults", "given", "id", "method",
        "parent", "path", "refused", "replied", "reply", "sent", "served", "server",
    )  # fmt: skip

    def __init__(
        self, message: CallMessage, caller: str, server: str, parent: Call | None, read: Read
    ) -> None:
        self.id = message.call
        self.caller, self.server = caller, server
        label = message.label
        if is_answer(label):  # a recording may begin in the middle
            label = label.removeprefix("part of ").partition(" ")[2]
        self.method, _, self.path = label.rpartition(" ")
        self.parent = parent
        self.sent = self.broken = self.given = self.replied = self.refused = 0
        self.served: list[int] = []
        self.answers: list[tuple[int, int]] = []
        self.reply: Any = None
        self.faults: list[str] = []
        self._message, self._read = message, read
        self._said: Any = None

    @property
    def status(self) -> int:
        """The status of the answer that the caller got last, 0 for none."""
        return self.answers[-1][1] if self.answers else 0

    @property
    def answered(self) -> int:
        """The moment of that answer, 0 for never."""
        return self.answers[-1][0] if self.answers else 0

    @property
    def label(self) -> str:
        """`POST /buy`."""
        return f"{self.method} {self.path}".strip()

    @property
    def said(self) -> dict[str, Any]:
        """The request, with `headers` and `body` where it has them."""
        if self._said is None:
            said = self._read(self._message)
            self._said = said if isinstance(said, dict) else {"body": said}
        found: dict[str, Any] = self._said
        return found

    @property
    def body(self) -> Any:
        """The body of the request: JSON or text, of gRPC its message; None without one."""
        said = self.said
        return said.get("body", said.get("message"))

    def __getitem__(self, name: str) -> Any:
        """A value of the request by its name: in the body, in the query, or a header; None where none is."""
        said, body = self.said, self.body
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
        """Did the caller get an error of the server, or no answer so far?"""
        return not self.status or self.status >= SERVER_ERROR

    @property
    def way(self) -> str:
        """How it came about: `bob > shop POST /buy > payment POST /charge (bob/1/2)`."""
        above = [self]
        while above[-1].parent is not None:
            above.append(above[-1].parent)
        steps = [f"{one.server} {one.label}" for one in reversed(above)]
        return f"{' > '.join([above[-1].caller, *steps])} ({self.id})"

    def is_within(self, other: Call) -> bool:
        """Did the other call cause it, directly or by others?"""
        return self.id.startswith(other.id + "/")

    def __repr__(self) -> str:
        return f"<{self.way} {self.status or 'no answer'}>"


Judge = Callable[[Call], Any]


class Calls:
    """Some calls of a run, in the order in which they were sent.

    `len(calls)` counts them, and `calls` alone is true if there is one.
    """

    def __init__(self, found: Sequence[Call]) -> None:
        self._found = found

    def __iter__(self) -> Iterator[Call]:
        return iter(self._found)

    def __len__(self) -> int:
        return len(self._found)

    def __getitem__(self, place: int) -> Call:
        return self._found[place]

    def __repr__(self) -> str:
        return f"<{len(self)} calls: {', '.join(one.way for one in self._found)}>"

    def __call__(self, which: str = "", /, **values: Any) -> Calls:
        """Those to a server, of a method, to a path: `shop POST /buy`, `shop`, `POST`, `/items/*`.

        values: what the request says by these names, as in `order=7`; see `Call.__getitem__`.
        """
        _pattern(which)  # refused also where there are no calls yet
        return Calls([
            one for one in self._found
            if self.named(one, which) and all(one[name] == value for name, value in values.items())
        ])  # fmt: skip

    @staticmethod
    def named(call: Call, which: str) -> bool:
        """Is the call one of those that a text like `shop POST /buy` names?"""
        server, method, path = _pattern(which)
        return (
            (not server or call.server == server)
            and (not method or call.method == method)
            and (path is None or path.fullmatch(call.path) is not None)
        )

    def within(self, call: Call) -> Calls:
        """Those that a call caused."""
        return Calls([one for one in self._found if one.is_within(call)])

    def at_the_edge(self) -> Calls:
        """Those that no other call caused."""
        return Calls([one for one in self._found if one.parent is None])

    def answered(self, *statuses: int) -> Calls:
        """Those whose caller got an answer, with one of these statuses if any is named."""
        return Calls([
            one for one in self._found
            if one.status and (not statuses or one.status in statuses)
        ])  # fmt: skip

    def done(self) -> Calls:
        """Those that the server carried out, as far as its own answer says (2xx), though it may be lost."""
        return Calls([one for one in self._found if 200 <= one.given < 300])

    # ---- properties: each gives None while it holds, and else what an invariant returns

    def never(self) -> str | None:
        """There is no such call."""
        return f"this never happens: {self._found[0].way}" if self._found else None

    def each(self, judge: Judge) -> str | None:
        """`judge` of each call is true, or None; a text says what is wrong."""
        for one in self._found:
            said = judge(one)
            if said is not None and said is not True:
                why = said if isinstance(said, str) and said else "the property does not hold"
                return f"{why}: {one.way}"
        return None

    def before(self, others: Calls) -> str | None:
        """Each of the others was sent after one of these was answered, in the same tree."""
        return others.each(
            lambda later: (
                any(
                    one.answered and one.answered < later.sent and root(one) == root(later)
                    for one in self._found
                )
                or "it comes too early"
            )
        )


def root(call: Call) -> str:
    """The id of the call at the edge that it belongs to."""
    return "/".join(call.id.split("/", 2)[:2])


@lru_cache(maxsize=256)
def _pattern(which: str) -> tuple[str, str, re.Pattern[str] | None]:
    """(server, method, path) of a text like `shop POST /buy`; what it does not name is empty."""
    server, method, path = "", "", None
    for word in which.split():
        if "/" in word and path is None:
            path = re.compile("[^/]*".join(map(re.escape, word.split("*"))))
        elif word.isupper() and not method:
            method = word
        elif not server and path is None:
            server = word
        else:
            raise TargetError(
                f"calls cannot be named by {which!r}", where=user_line(),
                remedy="write server, method and path, or some of them, as in 'shop POST /buy'",
            )  # fmt: skip
    return server, method, path


class CallTree(Calls):
    """All calls of a run.  notes: what the world writes down; each is a `Note`.

    moment: how much of it was read.  serving: server -> the call for which something arrived there last, and
    when.  touched: the nodes of the last step, which only a view knows.
    working(node): the ids of the calls for which it worked in the last step, each with the moment at which
    its request arrived, 0 where that is not known; None: for any of those that it has not answered.
    """

    touched: Sequence[int] = ()

    def __init__(
        self, names: Sequence[str], read: Read,
        working: Callable[[int], Sequence[tuple[str, int]] | None] = lambda node: (),
    ) -> None:  # fmt: skip
        self.working = working
        self.notes: list[tuple[str, int, int, Any]] = []
        self.names, self._read = names, read
        self._by_id: dict[str, Call] = {}
        self._all: list[Call] = []
        self.moment = 0
        self.serving: dict[str, tuple[int, Call]] = {}
        super().__init__(self._all)

    def now(self) -> CallTree:
        """The tree, with what was written down since the last time."""
        notes = self.notes
        while self.moment < len(notes):
            what, sender, receiver, message = notes[self.moment]
            self.moment += 1
            if isinstance(message, str):
                self._connection(what, self._by_id.get(message))
            elif message.kind == RESPONSE:
                self._response(what, sender, receiver, message)
            else:
                self._request(what, sender, receiver, message)
        return self

    def find(self, call: str) -> Call | None:
        """The call of that id."""
        return self._by_id.get(call)

    def answer_of(self, message: Any) -> tuple[int, Any]:
        """The status and the body of a message that is an answer; no body is None."""
        said = self._read(message)
        if not isinstance(said, dict):
            return 0, said
        return status_of(str(said.get("status", ""))), said.get("body", said.get("message"))

    def _connection(self, what: str, call: Call | None) -> None:
        if call is not None and what == REFUSED:
            call.refused += 1
        elif call is not None and not call.status:
            call.broken = self.moment

    def _request(self, what: str, sender: int, receiver: int, message: CallMessage) -> None:
        call = self._by_id.get(message.call) or self._new(message, sender, receiver)
        if what == ARRIVED:
            call.served.append(self.moment)
            self.serving[call.server] = self.moment, call
        elif what != SENT:
            call.faults.append(what)

    def _new(self, message: CallMessage, caller: int, server: int) -> Call:
        parent = self._by_id.get(message.call.rpartition("/")[0])
        call = Call(message, self.names[caller], self.names[server], parent, self._read)
        call.sent = self.moment
        self._by_id[message.call] = call
        self._all.append(call)
        return call

    def _response(self, what: str, sender: int, receiver: int, message: CallMessage) -> None:
        if not is_answer(message.label):
            return
        status = status_of(message.label)
        call = self._by_id.get(message.call)
        if call is None:  # a recording may begin in the middle
            call = self._new(message, receiver, sender)
        if what == SENT:
            if status and not call.given:  # a fault may send another one
                call.given, call.reply, call.replied = status, message, self.moment
        elif what == ARRIVED:
            if status:
                call.answers.append((self.moment, status))
            else:
                self._connection(BROKEN, call)
            if call.parent is not None:
                self.serving[call.parent.server] = self.moment, call.parent
        else:
            call.faults.append(what)


def named_calls(text: str, known: Iterable[str]) -> list[str]:
    """The ids of calls that a text blames: those in parentheses, as in `Call.way`."""
    ids = set(known)
    return [word for word in re.findall(r"\(([^()\s]+)\)", text) if word in ids]
