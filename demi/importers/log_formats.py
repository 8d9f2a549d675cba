"""Import line-based recordings: ShiViz logs with vector clocks, Maelstrom logs and Jepsen histories.

If an event's vector clock knows more about another host than its predecessor's did, it received a
message, sent by the latest of the newly known events (Fidge 1988; Mattern 1988). The lines of a history
are in real-time order. `demi/history/readers.py` parses histories.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from demi.core.errors import TraceError
from demi.core.text_files import lines_of
from demi.history.edn import read_forms
from demi.history.operations import FAIL, INFO, INVOKE, OK, ClientEvent
from demi.history.readers import read_history
from demi.importers.recording import ImportedRecording, Notes, SeenMessage, is_event_id, reason

_CLOCK = re.compile(r'\{\s*"[^"{}]*"\s*:[^{}]*\}')
_PATTERN = re.compile(r"\(\?<\w+>")
_EXECUTION = re.compile(r"=== .* ===")
Place = tuple[str, int]
"""A host and the number of one of its events, counted from 1."""


@dataclass(frozen=True, slots=True)
class _Logged:
    """One event of a log with vector clocks; `line` is the line number of its clock."""

    host: str
    clock: Mapping[str, int]
    text: str
    line: int


def read_shiviz(text: str) -> ImportedRecording:
    """Import a log of events with vector clocks, as GoVector and demi write them, in text or JSON Lines.

    The log may begin with ShiViz's parser pattern. That is untrusted and never executed; it only says
    whether an event's text is on the line of its clock, before it (ShiViz's default) or after it
    (GoVector). Without a pattern, the text comes before if the first line has no clock. Of several
    executions, the last is read. Raises TraceError if the log has no event.
    """
    notes = Notes()
    lines = text.split("\n")
    starts = [index for index, line in enumerate(lines) if _EXECUTION.fullmatch(line)]
    if len(starts) > 1:
        notes.add(
            f"the log has {len(starts)} executions; only the last one, from line "
            f"{starts[-1] + 1}, is read"
        )
    first = starts[-1] + 1 if starts else 0
    made = _from_json if lines and lines[0].startswith("{") else _from_text
    logged = list(made(lines, first, notes))
    if not logged:
        raise notes.nothing("event with a vector clock", 'as in alice {"alice": 1}')
    return ImportedRecording(_derive_causes(logged, notes), notes.told)


def _from_text(lines: list[str], first: int, notes: Notes) -> Iterator[_Logged]:
    """Yield the events of a textual log with vector clocks, starting at line index `first`."""
    pattern = next((line for line in lines[:2] if _PATTERN.search(line)), "")
    body = [line for line in lines[first:] if line.strip() and not _PATTERN.search(line)]
    before = bool(body) and not _CLOCK.search(body[0])
    event = pattern.find("?<event>")
    clock = pattern.find("?<clock>")
    if event >= 0 and clock >= 0:
        before = event < clock
    beside = event >= 0 and "\\n" not in pattern[min(event, clock) : max(event, clock)]
    text = ""
    for line_index in range(first, len(lines)):
        line = lines[line_index]
        match = _CLOCK.search(line)
        if match is None or _PATTERN.search(line):
            if line.strip() and not _PATTERN.search(line):
                text = line
            continue
        try:
            clock_found = msgspec.json.decode(match[0], type=dict[str, int])
        except msgspec.DecodeError:
            notes.add(
                f"line {line_index + 1}: {match[0][:40]} is not a vector clock; the event is left out"
            )
            continue
        host, left, right = _host(line[: match.start()], line[match.end() :], clock_found)
        behind = lines[line_index + 1] if line_index + 1 < len(lines) else ""
        said = (left if before else right) or right or left if beside else right
        yield _Logged(host, clock_found, said or (text if before else behind), line_index + 1)


def _host(left: str, right: str, clock: Mapping[str, int]) -> tuple[str, str, str]:
    """Return (the host that owns a clock, the rest of the line before it, the rest after it).

    The host is the nearest name that appears in the clock. It is usually just before the clock, but may
    be inside a word, as in akka://shop/user/node0, or after it.
    """
    for word in reversed(left.split()):
        bare = word if word in clock else word.strip("[]()<>:,;|")
        if bare in clock:
            return bare, "".join(left.rsplit(word, 1)).strip(), right.strip()
    inside = [(left.rfind(name), name) for name in clock if name in left]
    behind = [word for word in right.split() if word in clock]
    alone = [*clock] if len(clock) == 1 else []
    host = (
        max(inside)[1] if inside else next(iter([*behind, *alone, *left.split()[-1:]]), "unknown")
    )
    return host, left.strip(), right.strip()


def _from_json(lines: list[str], first: int, notes: Notes) -> Iterator[_Logged]:
    """Yield the events of a JSON Lines log with `host`, `clock` and `event` keys."""
    for line_index in range(first, len(lines)):
        try:
            decoded: Any = msgspec.json.decode(lines[line_index])
            clock = msgspec.convert(decoded["clock"], dict[str, int])
            yield _Logged(
                str(decoded["host"]), clock, str(decoded.get("event", "")), line_index + 1
            )
        except (msgspec.MsgspecError, KeyError, TypeError, AttributeError) as error:
            notes.add(f"line {line_index + 1} is left out: {reason(error)}")


def _derive_causes(logged: list[_Logged], notes: Notes) -> list[SeenMessage]:
    """Derive senders and causes from vector clocks, and return the events in causal order."""
    places: dict[Place, _Logged] = {}
    for log_event in logged:
        place = log_event.host, log_event.clock.get(log_event.host, 0)
        if place in places or not place[1]:
            notes.add(
                f"line {log_event.line}: the clock of {log_event.host} does not advance, so the event is"
                " left out"
            )
        else:
            places[place] = log_event
    made: dict[Place, int] = {}
    events: list[SeenMessage] = []
    for place in _in_order(places):
        log_event = places[place]
        learned = _learned(place, places)
        if place[1] > 1 and (log_event.host, place[1] - 1) not in places:
            notes.add(f"line {log_event.line}: event {place[1] - 1} of {log_event.host} is missing")
        sender = _latest(learned, places)
        if sender is not None and sender not in places:
            notes.add(
                f"line {log_event.line}: event {sender[1]} of {sender[0]}, which sent this, is missing"
            )
        made[place] = len(events)
        events.append(_seen(log_event, sender, made))
    return events


def _in_order(places: Mapping[Place, _Logged]) -> list[Place]:
    """Return the events in file order, except that each is moved after its causes."""
    when: dict[Place, tuple[int, int]] = {}
    for place, log_event in sorted(places.items(), key=lambda item: sum(item[1].clock.values())):
        causes = [(log_event.host, place[1] - 1), *_learned(place, places)]
        latest = max([log_event.line, *(when[cause][0] for cause in causes if cause in when)])
        when[place] = latest, sum(log_event.clock.values())
    return sorted(when, key=lambda place: when[place])


def _learned(place: Place, places: Mapping[Place, _Logged]) -> list[Place]:
    """Return the events of other hosts that this event is the first on its host to know about."""
    host, count = place
    before = places.get((host, count - 1))
    known = before.clock if before else {}
    return [
        (other, heard)
        for other, heard in places[place].clock.items()
        if other != host and heard > known.get(other, 0)
    ]


def _latest(learned: list[Place], places: Mapping[Place, _Logged]) -> Place | None:
    """Return the causally latest of the newly known events, which is the sender; None if there is none."""
    known = [place for place in learned if place in places]
    whole = [(sum(places[place].clock.values()), place) for place in known]
    return max(whole)[1] if whole else (learned[0] if learned else None)


def _seen(log_event: _Logged, sender: Place | None, made: Mapping[Place, int]) -> SeenMessage:
    """Convert a logged event to a `SeenMessage`, keeping its id if demi wrote the log."""
    own, _, rest = log_event.text.partition("  ")
    own = own if is_event_id(own) else ""
    _, broken, violation = log_event.text.partition("VIOLATED ")
    return SeenMessage(
        log_event.host,
        log_event.text,
        sender[0] if sender else "",
        made.get(sender)
        if sender
        else made.get((log_event.host, log_event.clock[log_event.host] - 1)),
        (rest or None) if own else None,
        id=own,
        violation=violation if own and broken else "",
    )


_MESSAGE = re.compile(r"\{(?=[^\n]*:src )(?=[^\n]*:dest )[^\n]*")
_RECEIVED = re.compile(r"\s:recv\s")
_CLIENT = re.compile(r"c\d+")
_NO_OPERATION = ("init", "topology")
_UNKNOWN = (0, 13)  # the error codes that leave open whether the operation happened
Message = Mapping[str, Any]


def read_maelstrom(text: str) -> ImportedRecording:
    """Import the messages in a Maelstrom log; raise TraceError if there are none.

    With `--log-net-send` and `--log-net-recv`, `jepsen.log` has a line such as `{:id 4, :src "n1",
    :dest "c2", :body {...}}` for each send and each delivery. The requests and responses of clients
    (c0, c1, ...) are also kept as a history.
    """
    notes = Notes()
    lines = list(_messages(text, notes))
    if not lines:
        raise notes.nothing("message", "run Maelstrom with --log-net-send --log-net-recv")
    received = any(arrived for _, arrived, _ in lines)
    arriving = [line for line in lines if line[1] or not received]
    if received:
        _note_lost_messages(lines, notes)
    events: list[SeenMessage] = []
    last: dict[str, int] = {}
    asked: dict[tuple[str, Any], Message] = {}
    for _, _, message in arriving:
        source = str(message["src"])
        target = str(message["dest"])
        body = message["body"]
        if _CLIENT.fullmatch(source) and body.get("type") not in _NO_OPERATION:
            asked[source, body.get("msg_id")] = body
            begun = _operation(source, body, INVOKE, _argument(body))
            events.append(SeenMessage(source, str(body.get("type")), given=True, delta=begun))
            last[source] = len(events) - 1
        begins = asked.pop((target, body.get("in_reply_to")), None)
        delta = {} if begins is None else _build_completion(target, begins, body)
        events.append(
            SeenMessage(target, str(body.get("type")), source, last.get(source), body, delta=delta)
        )
        last[target] = len(events) - 1
    return ImportedRecording(events, notes.told)


def _messages(text: str, notes: Notes) -> Iterator[tuple[int, bool, Message]]:
    """Yield (line number, whether it is a delivery, message) for each message line of a Maelstrom log."""
    for number, line in lines_of(text):
        found = _MESSAGE.search(line)
        if found is None:
            continue
        try:
            [(_, message)] = read_forms(found[0], 1)
            if not isinstance(message["body"], dict):
                raise TraceError("the message has no body")
        except (TraceError, KeyError, TypeError, ValueError) as error:
            notes.add(f"line {number} is left out: {getattr(error, 'what', error)}")
        else:
            yield number, _RECEIVED.search(line) is not None, message


def _note_lost_messages(lines: list[tuple[int, bool, Message]], notes: Notes) -> None:
    """Add a note with the number of messages that were sent but never delivered."""
    arrived = {message.get("id") for _, received, message in lines if received}
    sent = [message for _, received, message in lines if not received]
    lost = sum(message.get("id") not in arrived for message in sent)
    if lost:
        notes.add(f"{lost} of {len(sent)} messages were sent and never arrived")


def _argument(body: Message) -> object:
    """Return the argument of a Maelstrom client request; `[from, to]` for a `cas`."""
    if body.get("type") == "cas":
        return [body.get("from"), body.get("to")]
    return _value(body)


def _value(body: Message) -> object:
    """Return the value that a Maelstrom message body carries, or None."""
    return next(
        (body[key] for key in ("txn", "value", "element", "delta", "message") if key in body), None
    )


def _build_completion(client: str, begun: Message, body: Message) -> dict[str, object]:
    """Return the history event that a response ends a client's operation with: ok, fail or info."""
    if body.get("type") != "error":
        return _operation(client, begun, OK, _value(body))
    return _operation(client, begun, INFO if body.get("code") in _UNKNOWN else FAIL, None)


def _operation(client: str, begun: Message, kind: str, value: object) -> dict[str, object]:
    """Return the state change that appends one event to a client's history."""
    event = {
        "process": client,
        "type": kind,
        "f": str(begun.get("type")),
        "value": value,
        "key": begun.get("key"),
        "at": 0,
    }
    return {"history": {"+": [event]}}


SYSTEM = "system"


def read_jepsen(text: str) -> ImportedRecording:
    """Import a Jepsen history (EDN, log or JSON Lines), with one node per client and one for the system.

    Raises TraceError if it has no operation.
    """
    notes = Notes()
    events = _readable(text, notes)
    if not events:
        raise notes.nothing("operation")
    seen: list[SeenMessage] = []
    last: dict[str, int] = {}
    for event in events:
        shown = event._asdict() | {"process": ""}
        delta = {"history": {"+": [shown]}}
        node = event.process if not event.process[:1].isdecimal() else f"c{event.process}"
        begins = event.type == INVOKE
        label = event.f if begins else f"{event.type} {event.f}"
        sender = "" if begins else SYSTEM
        seen.append(SeenMessage(node, label, sender, last.get(node), event.value, begins, delta))
        last[node] = len(seen) - 1
    return ImportedRecording(seen, notes.told, not notes)


def _readable(text: str, notes: Notes) -> list[ClientEvent]:
    """Parse a history up to its first unreadable line, and add a note about that line."""
    while True:
        try:
            return read_history(text)
        except TraceError as error:
            place = re.search(r"line (\d+)", error.where)
            lines = text.split("\n")
            bad = int(place[1]) if place else 0
            if text.lstrip().startswith("[") and bad <= 1:  # a vector that is not closed
                text = text.lstrip()[1:]
                continue
            if bad <= 1:
                raise
            notes.add(f"line {bad}: {error.what}; only the lines before it are read")
            text = "\n".join(lines[: bad - 1])
