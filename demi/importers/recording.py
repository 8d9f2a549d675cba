"""Convert an imported recording to a trace.

Whatever a tool records reduces to "this happened at that node because of that earlier event", which is
a trace entry. Each format is therefore read into a list of `SeenMessage`, and event ids and causes are
generated here. The resulting trace contains no choices: it can be viewed, compared, exported and
checked, but not replayed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from demi.core.errors import TraceError
from demi.core.events import External, Kind, parse_id, valid_label, valid_recorded_name
from demi.core.invariant import Detail, Verdict, Violation
from demi.interpose.payload import to_json
from demi.trace.model import NODES_MAX, RECORDING, Entry, Footer, RunHeader, Trace

LABEL_MAX = 80
NOTES_MAX = 20  # a damaged file may say the same a million times


@dataclass(frozen=True, slots=True)
class SeenMessage:
    """One event of an imported recording.

    Attributes:
        node: Where it happened.
        label: What happened, in the tool's words.
        sender: The sender of a message; "" for a node's own action.
        cause: The index of the event that caused it.
        msg: Its content.
        given: Whether it is an input, with `msg` as its arguments.
        delta: The changes to the node's observed state.
        id: Its event id, if demi wrote the recording.
        violation: The violation at this event, as `fingerprint: text`.
        undelivered: The ids of messages that it sent and that never arrived.
        lost: The ids of messages that were lost in it.
        fell: Whether the message reached no receiver.
        unheard: The label of a response that it gave and that its caller never received.
    """

    node: str
    label: str
    sender: str = ""
    cause: int | None = None
    msg: Any = None
    given: bool = False
    delta: Mapping[str, Any] = field(default_factory=dict)
    log: tuple[str, ...] = ()
    id: str = ""
    violation: str = ""
    undelivered: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()
    fell: bool = False
    unheard: str = ""


@dataclass(frozen=True, slots=True)
class ImportedRecording:
    """The result of reading another tool's recording.

    Attributes:
        events: The events, each after its cause.
        notes: The problems found in the file, with their locations.
        whole: False if the end of the file is missing.
        addressed_calls: The ids of the requests whose server is known only by its address.
        one_way_calls: The ids of the messages that are owed no response.
        has_left_out: Whether a part of the file could not be read.
    """

    events: Sequence[SeenMessage]
    notes: Sequence[str] = ()
    whole: bool = True
    addressed_calls: frozenset[str] = frozenset()
    one_way_calls: frozenset[str] = frozenset()
    has_left_out: bool = False


class Notes(list[str]):
    """The problems found while reading a file, limited to the first few.

    Attributes:
        more: The number of further problems.
        whole: False if the file is truncated.
        has_left_out: Whether a part of the file could not be read.
    """

    def __init__(self) -> None:
        super().__init__()
        self.more = 0
        self.whole = True
        self.has_left_out = False

    def leave_out(self, text: str) -> None:
        """Add a note about a part of the file that is not in the recording."""
        self.has_left_out = True
        self.add(text)

    def add(self, text: str) -> None:
        """Add a note unless it is a duplicate; beyond the limit, only count it."""
        if text in self:
            return
        if len(self) < NOTES_MAX:
            self.append(text)
        else:
            self.more += 1

    def nothing(self, what: str, remedy: str = "") -> TraceError:
        """Return the error for a file that contains no readable `what`, with the first notes as reasons."""
        first = "; ".join(self.told[:3])
        return TraceError(
            f"the file contains no {what}{f': {first}' if first else ''}", remedy=remedy
        )

    @property
    def told(self) -> list[str]:
        """All notes, followed by a count of those that were left out."""
        return [*self, *([f"and {self.more} more"] if self.more else [])]


def reason(error: Exception) -> str:
    """Describe for a note why one value of a file could not be read."""
    if isinstance(error, KeyError):
        return f"it has no {error.args[0]!r}"
    return str(error) or type(error).__name__


class _Names:
    """Maps the names used by other tools to distinct valid node names."""

    def __init__(self) -> None:
        self.found: dict[str, str] = {}

    def of(self, text: str) -> str:
        """Return the node name for a foreign name, assigning one on first use."""
        name = self.found.get(text)
        if name is None:
            name = text
            if not valid_recorded_name(text):
                name = re.sub(r"[^A-Za-z0-9_.\-\x80-\U0010ffff]", "_", text)
                name = "".join(character if character.isprintable() else "_" for character in name)
            name = name if valid_recorded_name(name) else f"n{name}"
            while name in self.found.values():
                name += "_"
            self.found[text] = name
        return name


def as_trace(recording: ImportedRecording, name: str, form: str) -> Trace:
    """Convert a recording to a trace named `name`; `form` is the name of its format.

    Raises TraceError if it has too many nodes.
    """
    names = _Names()
    seen = recording.events
    for message in seen:
        own = parse_id(message.id) if message.id else None
        for node in (message.node, message.sender, *((*own.nodes, own.peer) if own else ())):
            if node:
                names.of(node)
    if len(names.found) > NODES_MAX:
        raise TraceError(
            f"the recording has {len(names.found)} nodes, but a trace can have at most {NODES_MAX}",
            remedy="import a part of it",
        )
    unheard = [position for position, seen_message in enumerate(seen) if seen_message.unheard]
    answers = [
        SeenMessage(seen[position].sender, seen[position].unheard, seen[position].node)
        for position in unheard
    ]
    ids = _ids([*seen, *answers], names)
    sent = {position: [answer] for position, answer in zip(unheard, ids[len(seen) :], strict=True)}
    for index, message in enumerate(seen):
        if message.sender and message.cause is not None and not ids[index].startswith("ext:"):
            sent.setdefault(message.cause, []).append(ids[index])
    entries = tuple(
        Entry(
            id=ids[position],
            cause=""
            if seen_message.cause is None or ids[position].startswith("ext:")
            else ids[seen_message.cause],
            msg=to_json(seen_message.msg),
            out=(*sent.get(position, ()), *seen_message.undelivered),
            lost=(*seen_message.lost, *(sent[position][:1] if seen_message.unheard else ())),
            fell=seen_message.fell,
            delta=to_json(dict(seen_message.delta)),
            log=_build_log_lines(seen_message),
        )
        for position, seen_message in enumerate(seen)
    )
    header = RunHeader(
        target=name,
        config={},
        nodes=tuple(names.found.values()),
        network="recorded",
        timers="recorded",
        strategy=form,
        extra={RECORDING: form},
    )
    return Trace(header, entries, _footer(seen, names) if recording.whole else None)


def _ids(seen: Sequence[SeenMessage], names: _Names) -> list[str]:
    """Return a unique event id for each event, keeping those that demi assigned."""
    taken = {seen_message.id for seen_message in seen}
    used: set[str] = set()
    counts: dict[str, int] = {}
    ids = []
    for message in seen:
        made = message.id
        if not made or made in used:
            stem = _stem(message, names)
            made = ""
            while not made or made in taken:
                counts[stem] = counts.get(stem, 0) + 1
                made = f"{stem}#{counts[stem]}"
        used.add(made)
        ids.append(made)
    return ids


def _stem(message: SeenMessage, names: _Names) -> str:
    """Return an event's id without its sequence number."""
    node = names.of(message.node)
    label = _label(message.label)
    if message.given:
        word = re.sub(r"[^\w.\-]", "_", label)
        if word.upper() in Kind.__members__ or not re.match("[A-Za-z_]", word):
            word = f"_{word}"  # a fault of demi, or no name
        return External(Kind.INJECT, (node,), word).stem
    return f"{names.of(message.sender)}>{node}:{label}" if message.sender else f"{node}!{label}"


def _build_log_lines(message: SeenMessage) -> tuple[str, ...]:
    """Return an event's log lines, preceded by its full label if that does not fit in an id."""
    return (
        message.log
        if message.id or _label(message.label) == message.label.strip()
        else (message.label, *message.log)
    )


def _label(text: str) -> str:
    """Shorten a label and replace the characters that an event id may not contain."""
    kept = "".join(c if c.isprintable() and c != "#" else " " for c in text[:LABEL_MAX]).strip()
    return kept if valid_label(kept) else "event"


def _footer(seen: Sequence[SeenMessage], names: _Names) -> Footer:
    """Return the footer of an imported trace, with the first violation that the recording states."""
    for index, message in enumerate(seen):
        if message.violation:
            fingerprint, _, text = message.violation.partition(": ")
            invariant, _, key = fingerprint.partition("/")
            detail = Detail((names.of(message.node),), text, key)
            return Footer(
                Verdict.VIOLATED, "recorded", len(seen), Violation(invariant, detail, index)
            )
    return Footer(Verdict.NOT_FOUND, "nothing was judged", len(seen))


def is_event_id(text: str) -> bool:
    """Return whether a text is a valid event id."""
    try:
        parse_id(text)
    except TraceError:
        return False
    return True
