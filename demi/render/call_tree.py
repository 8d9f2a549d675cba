"""Reconstruct the calls of a recorded run, and draw them as a tree of which request caused which.

A call's id gives its position: `web/1/2` is the second request that was sent while serving `web/1`. A
trace names the call only of messages that arrived, so a request that was lost gets the first number that
is missing among its siblings. Trees are ordered by when they began.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

from demi.core.calls import (
    ARRIVED,
    LOST,
    REQUEST,
    RESPONSE,
    SENT,
    Call,
    CallTree,
    NotRecordedError,
    is_answer,
    named_calls,
)
from demi.core.errors import TraceError
from demi.core.events import EventName, Kind, parse_id
from demi.render.cells import ASCII, UNICODE, Row, Strip, clip, safe, width
from demi.trace.model import Entry, Trace

_ID = re.compile(r"([^/]+)((?:/\d{1,9})+)")
_REQUEST = re.compile(r"[A-Z]{3,12} /|[A-Z]\w*/[A-Z]\w*$")  # of HTTP, of gRPC


@dataclass(frozen=True, slots=True)
class RecordedCall:
    """A request or response. `said` is its content, or None if it never arrived."""

    label: str
    call: str
    kind: str
    said: object


def _require_content(message: RecordedCall) -> object:
    """Return the content of a recorded message. Raise NotRecordedError if the trace lacks it."""
    if not isinstance(message.said, dict) or message.said.keys() <= {"call"}:
        what = f"the recording does not have the content of {message.label} ({message.call})"
        raise NotRecordedError(what)
    return message.said


class RecordedCalls(CallTree):
    """The call tree of a trace.

    A *moment* is a position in the list of everything that happened to messages, and `step` converts it.
    """

    def __init__(self, trace: Trace) -> None:
        """Rebuild the call tree from the requests and responses in every step of a trace."""
        super().__init__(trace.header.nodes, _require_content)
        self._places = {name: place for place, name in enumerate(trace.header.nodes)}
        self._steps: list[int] = []
        self._entries = {entry.id: entry for entry in trace.entries}
        self._arrived = {
            entry.id: call for entry in trace.entries if (call := call_of(entry)) and not entry.fell
        }
        self._numbers: dict[str, set[int]] = {}  # of requests that arrived, below a call
        for event, call in self._arrived.items():
            if not is_answer(parse_id(event).label):
                parent, _, number = call.rpartition("/")
                self._numbers.setdefault(parent, set()).add(int(number))
        self._inferred: dict[str, str] = {}
        for step, entry in enumerate(trace.entries, 1):
            self._record_step(step, entry)
        self.now()

    def step(self, moment: int) -> int:
        """Convert a position in `notes` to its step in the trace. Both count from 1, and 0 stays 0."""
        return self._steps[moment - 1] if moment else 0

    def cause(self, entry: Entry) -> Entry | None:
        """Return the earlier event that has caused this one, if any."""
        cause = self._entries.get(entry.cause)
        return cause if cause is not entry else None

    def _record_step(self, step: int, entry: Entry) -> None:
        """Record the requests and responses that one step of the trace delivered, lost or sent."""
        if entry.id in self._arrived:
            self._record_message(step, ARRIVED, entry.id)
        fault = entry.name.label if entry.name.kind is Kind.INJECT else LOST
        for event_id in entry.lost:
            self._record_message(step, fault, event_id)
        serving = (
            self._find_served_call(entry) if any("/" in sent_id for sent_id in entry.out) else ""
        )
        for event_id in entry.out:
            if serving and "/" in event_id and event_id not in self._arrived:
                self._infer_call(event_id, serving)
            self._record_message(step, SENT, event_id)

    def _record_message(self, step: int, what: str, event: str) -> None:
        """Record that a message was sent, arrived or was lost at a step, if it belongs to a call."""
        call = self._arrived.get(event) or self._inferred.get(event)
        if not call:
            return
        name = parse_id(event)
        sender = self._places.get(name.peer, 0)
        receiver = self._places.get(name.node, 0)
        kind = RESPONSE if is_answer(name.label) else REQUEST
        said = self._entries[event].msg if event in self._arrived else None
        self.notes.append((what, sender, receiver, RecordedCall(name.label, call, kind, said)))
        self._steps.append(step)

    def _infer_call(self, event: str, serving: str) -> None:
        """Assign a call to a message that never arrived."""
        try:
            name: EventName = parse_id(event)
        except TraceError:
            return
        if is_answer(name.label):
            # One that an input sends, such as what a paused server says late, answers no known call.
            if "/" in serving:
                self._inferred[event] = serving
        elif _REQUEST.match(name.label):
            known = self._numbers.setdefault(serving, set())
            number = next(n for n in range(1, len(known) + 2) if n not in known)
            known.add(number)
            self._inferred[event] = f"{serving}/{number}"

    def _find_served_call(self, entry: Entry | None) -> str:
        """Return the call that a step was serving, or the name of its node if an input caused it."""
        for _ in range(len(self._entries)):
            if entry is None:
                return ""
            if entry.is_external:
                return entry.name.node
            call = call_of(entry)
            if call:
                return call.rpartition("/")[0] if is_answer(entry.name.label) else call
            entry = self._entries.get(entry.cause)
        return ""


def call_of(entry: Entry) -> str:
    """Return the id of the call that a delivery belongs to, or ""."""
    call = entry.msg.get("call") if isinstance(entry.msg, dict) else None
    whole = isinstance(call, str) and _ID.fullmatch(call) and entry.name.kind is Kind.DELIVER
    return str(call) if whole else ""


LEVEL = 2  # columns per level
DEPTH_MAX = 12  # levels that are set in; deeper ones stay there


class CallPicture:
    """The calls of a trace in tree order, with those marked that the violation names."""

    def __init__(self, trace: Trace) -> None:
        """Sort a trace's calls into tree order, and mark those that its violation names, or else those
        that arrived at the violating step.
        """
        self._tree = RecordedCalls(trace)
        self._trace = trace
        begun: dict[tuple[str, int], int] = {}  # the request from outside -> when its tree begins
        for call in self._tree:
            host, numbers = _parse_call_id(call)
            root = host, numbers[0]
            begun[root] = min(begun.get(root, self.first_step(call)), self.first_step(call))

        def order(call: Call) -> tuple[int, str, tuple[int, ...]]:
            """Return the key that sorts calls by when their root request began, and then in tree order."""
            host, numbers = _parse_call_id(call)
            return begun[host, numbers[0]], host, numbers

        self.calls = sorted(self._tree, key=order)
        found = trace.violation
        self._blamed: set[str] = set()
        if found is not None:
            self._blamed = set(named_calls(found.detail.text, [call.id for call in self.calls]))
            self._blamed = self._blamed or {
                call.id for call in self.calls if found.step + 1 in self.request_steps(call)
            }

    def request_steps(self, call: Call) -> list[int]:
        """Return the steps, counted from 1, at which a call's request arrived."""
        return [self._tree.step(moment) for moment in call.served]

    def response_steps(self, call: Call) -> list[int]:
        """Return the steps at which a call's responses arrived."""
        return [self._tree.step(moment) for moment, _ in call.answers]

    def first_step(self, call: Call) -> int:
        """Return the step at which a request arrived or, if it never did, the step that sent it."""
        return next(iter(self.request_steps(call)), 0) or self._tree.step(call.sent) or 1

    def index_for_step(self, step: int) -> int:
        """Return the index of the call that a step or its cause belongs to, or else of the last one sent."""
        places = {call.id: index for index, call in enumerate(self.calls)}
        entry = self._trace.entries[step - 1] if step else None
        while entry is not None:
            if (call := call_of(entry)) in places:
                return places[call]
            entry = self._tree.cause(entry)
        sent = [(self._tree.step(call.sent), index) for index, call in enumerate(self.calls)]
        return max((pair for pair in sent if pair[0] <= step), default=(0, 0))[1]

    def data(self, call: Call) -> dict[str, Any]:
        """Return a call as JSON data."""
        return {
            "id": call.id,
            "caller": call.caller,
            "callee": call.server,
            "label": call.label,
            "asked": self.request_steps(call),
            "faults": call.faults,
            "blamed": call.id in self._blamed,
            "answers": [[self._tree.step(moment), str(status)] for moment, status in call.answers],
        }

    def rows(self, cells: int, ascii: bool = False) -> list[Row]:
        """Return a heading and one row for each call, or nothing if there are no calls."""
        if not self.calls:
            return []
        steps = [
            (_format_steps(self.request_steps(call)), _format_steps(self.response_steps(call)))
            for call in self.calls
        ]
        left = max(5, *(len(asked) for asked, _ in steps))
        right = max(8, *(len(answered) for _, answered in steps))
        head = Strip(cells)
        head.put(0, f"{'asked':>{left}}  {'answered':>{right}}  call", "dim")
        rows = [head.row()]
        for shown_call, (asked, answered) in zip(self.calls, steps, strict=True):
            rows.append(
                self._row(shown_call, f"{asked:>{left}}  {answered:>{right}}", cells, ascii)
            )
        return rows

    def _row(self, call: Call, steps: str, cells: int, ascii: bool) -> Row:
        """Render one call as a row: its steps, indented label, caller, server and outcome."""
        glyphs = ASCII if ascii else UNICODE
        strip = Strip(cells)
        column = strip.put(0, steps + "  ", "dim")
        column += LEVEL * min(call.id.count("/") - 1, DEPTH_MAX)
        ends = f"{safe(call.caller, ascii)} {glyphs.to} {safe(call.server, ascii)}"
        status, style = self.status(call)
        room = max(8, cells - column - width(ends) - width(status) - 4)
        leads = any(blamed.startswith(call.id + "/") for blamed in self._blamed)
        label = clip(safe(call.label, ascii), room, glyphs.more)
        column = strip.put(column, label + "  ", "bad" if leads else "deliver")
        column = strip.put(column, ends + "  ")
        strip.put(column, status, style)
        return strip.row(next(iter(self.request_steps(call)), 0))

    def status(self, call: Call) -> tuple[str, str]:
        """Return the outcome of a call and the style in which to show it."""
        if call.id in self._blamed:
            return "VIOLATED", "bad"
        statuses = " ".join(str(status) for _, status in call.answers) or "no answer"
        told = " ".join([statuses, *(f"({fault})" for fault in dict.fromkeys(call.faults))])
        if not call.answers:
            return told, "lost"
        return told, "" if statuses[0] < "4" else "fault"


def call_rows(trace: Trace, cells: int, *, ascii: bool = False) -> list[Row]:
    """Return the call tree of a trace, with one row for each call."""
    return CallPicture(trace).rows(cells, ascii)


def _parse_call_id(call: Call) -> tuple[str, tuple[int, ...]]:
    """Split the id of a call into its host and its numbers."""
    host, *numbers = call.id.split("/")
    return host, tuple(map(int, numbers))


def _format_steps(steps: list[int]) -> str:
    """Join step numbers with commas, or return `-` if there are none."""
    return ",".join(map(str, steps)) or "-"
