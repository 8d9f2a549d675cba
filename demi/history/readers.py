"""Histories from text: Jepsen's log lines, EDN, JSON Lines and arrays of JSON.

The forms differ only in how one event is written, so each is a function from text to
(line, event), and everything that can be wrong with a *sequence* of events is checked once behind them.

*JSON*: `{"process": "c1", "type": "invoke", "f": "write", "value": 1, "key": "x"}`, in lines or an array.

*A log of Jepsen* has each operation behind the name of the logger, `jepsen.util`; its other lines may print
whole operations, too: the test with its generator, and what the checkers found.  A file without that name is
read as a list of operations.

Elle's histories leave `f` out where all operations are transactions, and may have no begins at all.

A trace has a history, too, where its clients show a `Journal`.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from demi.core.errors import TraceError, UsageError, nearest
from demi.core.text_files import lines_of
from demi.history.edn import read_forms
from demi.history.operations import CLIENT_EVENT, INVOKE, READS, TYPES, ClientEvent, hashable
from demi.trace.model import Trace

_TOLD = (
    r"(?P<process>:?[\w.\-]+)\s+:(?P<type>invoke|ok|fail|info)\s+:(?P<f>[^\s,;]+)\s*(?P<rest>.*)"
)
_TYPE = r"\s:(?:invoke|ok|fail|info)\b"
_IN_LOG = re.compile(rf"jepsen\.util\W*(?=\S+{_TYPE})(?P<told>.*)")
_ALONE = re.compile(rf"(?:.*?(?:\s-|:)\s+)?{_TOLD}")
_OPERATION = re.compile(_TOLD)
_SOME_TYPE = re.compile(_TYPE)
_JSON = re.compile(r"^[ \t]*(?:\[\s*)?\{\s*\"", re.M)
_UNKNOWN = "one operation a line; docs/histories.md shows the forms"
TXN = "txn"  # what an operation is called whose value is a list of steps


def read_history(text: str, form: str = "auto", *, keyed: bool | None = None) -> list[ClientEvent]:
    """The events of a history.  form: auto, text, edn or jsonl.

    keyed: values are [key value], as Jepsen's independent generators write them; None: when they look so.
    Raises TraceError naming the line, UsageError for an unknown form.
    """
    if form not in ("auto", *FORMS):
        raise UsageError(f"unknown format {form!r}", remedy="known: auto, " + ", ".join(FORMS))
    chosen = guessed(text) if form == "auto" else form
    events = [event for event in FORMS[chosen](text) if event.process != "nemesis"]
    if has_keys(events) if keyed is None else keyed:
        events = [_split(event) for event in events]
    return list(_checked(_begun(events)))


def recorded_history(trace: Trace) -> list[ClientEvent]:
    """What the clients of a run noted, with the lines of its file; empty where none of them did.

    A client that has lost its journal in a crash is another one from there on.
    """
    found: list[ClientEvent] = []
    known: dict[str, int] = {}
    lives: dict[str, str] = {}
    for line, entry in enumerate(trace.entries, 2):
        home = (entry.name.nodes or ("",))[0]
        for node, delta in ((home, entry.delta), *entry.also.items()):
            shown = delta.get("history")
            grown = shown.get("+") if isinstance(shown, dict) else None
            events = grown if isinstance(grown, list) else shown if isinstance(shown, list) else []
            if grown is None and shown is not None:
                if len(events) < known.get(node, 0):
                    lives[node], known[node] = lives.get(node, "") + "'", 0
                events = events[known.get(node, 0) :]
            known[node] = known.get(node, 0) + len(events)
            found += [
                _noted(event, node + lives.get(node, ""), line)
                for event in events
                if isinstance(event, dict) and event.keys() >= CLIENT_EVENT
            ]
    return found


def _noted(event: Mapping[str, Any], node: str, line: int) -> ClientEvent:
    process = str(event["process"] or "")
    return ClientEvent(
        node if process in ("", node) else f"{node}/{process}", str(event["type"]),
        str(event["f"]), hashable(event["value"]), hashable(event["key"]), line,
    )  # fmt: skip


def has_keys(events: Sequence[ClientEvent]) -> bool:
    """Do the values look like [key value]?  Then a read begins as [key nil], where others begin as nil."""
    begun = [event for event in events if event.type == INVOKE and event.f != "txn"]
    pairs = all(isinstance(one.value, tuple) and len(one.value) == 2 for one in begun)
    return pairs and any(one.f in READS and one.value[1] is None for one in begun)


def guessed(text: str) -> str:
    """The form, from the first line that says something."""
    start = next((line.strip() for _, line in lines_of(text) if line.strip(" \t;")), "")
    if not start:
        raise TraceError("the history is empty", remedy=_UNKNOWN)
    if _JSON.match(text.lstrip()):
        return "jsonl"
    if start[0] in "[{(#;":
        later = next(
            (line.strip() for _, line in lines_of(text) if line.strip()[:1] not in ";#"), ""
        )
        return "jsonl" if _JSON.match(text.lstrip()) or _JSON.match(later) else "edn"
    return "text" if _SOME_TYPE.search(text) or not _JSON.search(text) else "jsonl"


def _from_text(text: str) -> Iterator[ClientEvent]:
    in_log = _IN_LOG.search(text) is not None
    for number, line in lines_of(text):
        if not _SOME_TYPE.search(line):
            continue  # a log holds other lines
        if in_log:
            found = _IN_LOG.search(line)
            match = _OPERATION.fullmatch((found["told"] if found else line).strip())
            if found is None and match is None:
                continue
        else:
            match = _ALONE.fullmatch(line.strip())
        if match is None:
            raise _fault(number, "an operation without process, type and name", line)
        try:
            values = [value for _, value in read_forms(match["rest"], 1)]
        except TraceError as error:
            raise _fault(number, error.what, line) from None
        value = hashable(values[0]) if values else None
        yield ClientEvent(
            match["process"].removeprefix(":"), match["type"], match["f"], value, None, number
        )


def _from_edn(text: str) -> Iterator[ClientEvent]:
    forms = read_forms(text)
    if len(forms) == 1 and isinstance(forms[0][1], tuple):
        forms = [(forms[0][0], one) for one in forms[0][1]]
    for number, value in forms:
        if not isinstance(value, dict):
            raise _fault(number, "an operation is a map", repr(value))
        yield _event(value, number)


def _from_json(text: str) -> Iterator[ClientEvent]:
    """Objects in an array, or one behind the other; `#` and `//` begin a comment."""
    read = json.JSONDecoder().raw_decode
    between = re.compile(r"(?:[\s,]|^(?:#|//)[^\n]*)*", re.M)
    at, line = 0, 1
    inside = False
    while True:
        found = between.match(text, at)
        end = found.end() if found else at
        line, at = line + text.count("\n", at, end), end
        if at == len(text):
            if inside:
                raise _fault(line, "the array is not closed", "")
            return
        if text[at] in "[]" and inside == (text[at] == "]"):
            inside, at = not inside, at + 1
            continue
        try:
            value, end = read(text, at)
        except (ValueError, RecursionError) as error:
            what = getattr(error, "msg", "nested too deeply")
            place = line + text.count("\n", at, getattr(error, "pos", at))
            raise _fault(place, f"not JSON ({what})", text[at : at + 60].split("\n")[0]) from None
        if not isinstance(value, dict):
            raise _fault(line, "an operation is an object", text[at:end])
        yield _event(value, line)
        line, at = line + text.count("\n", at, end), end


FORMS: dict[str, Callable[[str], Iterable[ClientEvent]]] = {
    "text": _from_text,
    "edn": _from_edn,
    "jsonl": _from_json,
}


def _event(data: Mapping[Any, Any], number: int) -> ClientEvent:
    value = hashable(data.get("value"))
    f = data.get("f")
    if f is None and _are_steps(value):
        f = TXN
    missing = [key for key, one in (("type", data.get("type")), ("f", f)) if one is None]
    if missing:
        known = ", ".join(map(str, data)) or "nothing"
        raise _fault(number, f"an operation has no {missing[0]!r}; it has {known}", "")
    process = data.get("process")
    return ClientEvent(
        "" if process is None else _name(process), str(data["type"]), str(f), value,
        hashable(data.get("key")), number,
    )  # fmt: skip


def _name(process: Any) -> str:
    """Of a client, which is the same one however an editor or macOS writes its accents."""
    return unicodedata.normalize("NFC", str(process)).strip()


def _are_steps(value: Any) -> bool:
    """Is it a transaction, as in [["append", "x", 1], ["r", "x", [1]]]?"""
    return isinstance(value, tuple) and all(
        isinstance(step, tuple) and len(step) == 3 and isinstance(step[0], str) for step in value
    )


def _begun(events: list[ClientEvent]) -> Iterator[ClientEvent]:
    """Where transactions have no begins, nobody knows when: all begin before the first ends."""
    if not events or any(event.type == INVOKE or event.f != TXN for event in events):
        for event in events:
            if not event.process:
                raise _fault(event.at, "an operation has no 'process'", "")
        yield from events
        return
    events = [
        event._replace(process=f"{event.process or 'c'}.{number}")
        for number, event in enumerate(events, 1)
    ]
    yield from (event._replace(type=INVOKE) for event in events)
    yield from events


def _split(event: ClientEvent) -> ClientEvent:
    if event.value is None and event.type != INVOKE:
        return event
    if not isinstance(event.value, tuple) or len(event.value) != 2:
        raise _fault(event.at, "where values are [key value], one is not", repr(event.value))
    key, value = event.value
    return event._replace(key=key, value=value)


def _checked(events: Iterable[ClientEvent]) -> Iterator[ClientEvent]:
    """What no single line can show: ends without begins, and begins within an operation."""
    open_: dict[str, ClientEvent] = {}
    lives: dict[str, int] = {}
    for event in events:
        if event.type not in TYPES:
            raise _fault(event.at, f"unknown type {event.type!r}; known: " + ", ".join(TYPES), "")
        process = event.process + "'" * lives.get(event.process, 0)
        begun = open_.get(event.process)
        if event.type == INVOKE:
            if begun is not None:
                what = f"process {event.process} begins {event.f!r} within its operation of line {begun.at}"
                raise _fault(event.at, what, "")
            open_[event.process] = event
        else:
            if begun is None:
                what = f"process {event.process} ends {event.f!r}, which it has not begun"
                raise TraceError(
                    what, where=f"line {event.at}", remedy=nearest(event.process, open_) or _UNKNOWN
                )
            if begun.f != event.f:
                what = f"process {event.process} ends {event.f!r} within {begun.f!r} of line {begun.at}"
                raise _fault(event.at, what, "")
            del open_[event.process]
            if event.type == "info":  # the process is another one from here on
                lives[event.process] = lives.get(event.process, 0) + 1
            if event.key is None:
                yield event._replace(process=process, key=begun.key)
                continue
        yield event._replace(process=process)


def _fault(number: int, what: str, line: str) -> TraceError:
    shown = f": {line.strip()[:60]}" if line else ""
    return TraceError(what + shown, where=f"line {number}", remedy=_UNKNOWN)
