"""What a recording of another tool says, as a trace: nodes, messages, and what was known when.

Whatever a tool records, it comes down to "this happened at that node, because of that
earlier event", which is what an entry of a trace is.  So each format is read into a list of `SeenMessage`,
and names, numbers and causes of events are made here, once.

A trace made so has no choices in it: it can be shown, compared, exported and judged, never replayed.
Not here: the formats (`json_formats.py`, `log_formats.py`), which of them a file has (`__init__.py`).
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
    """One event of a recording.

    node: where.  label: what, as the tool says it.  sender: of a message; "" for what a node did by itself.
    cause: index of the event that led to it.  given: it came from outside, with `msg` as arguments.
    delta: what the node showed from then on.  id: the event id, where demi had written the recording.
    violation: what is broken by it, as `fingerprint: text`.
    undelivered: ids of messages that it sent and that never arrived.  lost: ids of those that it lost.
    fell: the message reached nobody.  unheard: the label of the answer that it gave and its caller never got.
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
    """events: in an order in which each comes after its cause.  notes: what is odd in the file, with the
    place.  whole: false where its end is missing."""

    events: Sequence[SeenMessage]
    notes: Sequence[str] = ()
    whole: bool = True


class Notes(list[str]):
    """What is odd in a file: the first few, and how many more.  whole: it does not end too early."""

    def __init__(self) -> None:
        super().__init__()
        self.more = 0
        self.whole = True

    def add(self, text: str) -> None:
        """Say it once."""
        if text in self:
            return
        if len(self) < NOTES_MAX:
            self.append(text)
        else:
            self.more += 1

    def nothing(self, what: str, remedy: str = "") -> TraceError:
        """The error for a file in which nothing could be read, with the reasons."""
        first = "; ".join(self.told[:3])
        return TraceError(f"there is no {what} in it{f': {first}' if first else ''}", remedy=remedy)

    @property
    def told(self) -> list[str]:
        """All, the last one a count of those that are left out."""
        return [*self, *([f"and {self.more} more"] if self.more else [])]


def reason(error: Exception) -> str:
    """What is wrong with one value of a file, for a note."""
    if isinstance(error, KeyError):
        return f"it has no {error.args[0]!r}"
    return str(error) or type(error).__name__


class _Names:
    """Names of other tools as names of nodes; two different ones stay different."""

    def __init__(self) -> None:
        self.found: dict[str, str] = {}

    def of(self, text: str) -> str:
        name = self.found.get(text)
        if name is None:
            name = text
            if not valid_recorded_name(text):
                name = re.sub(r"[^A-Za-z0-9_.\-\x80-\U0010ffff]", "_", text)
                name = "".join(one if one.isprintable() else "_" for one in name)
            name = name if valid_recorded_name(name) else f"n{name}"
            while name in self.found.values():
                name += "_"
            self.found[text] = name
        return name


def as_trace(recording: ImportedRecording, name: str, form: str) -> Trace:
    """The trace of a recording.  name: what it is called.  form: the name of its format.

    Raises TraceError for one with too many nodes.
    """
    names, seen = _Names(), recording.events
    for one in seen:
        own = parse_id(one.id) if one.id else None
        for node in (one.node, one.sender, *((*own.nodes, own.peer) if own else ())):
            if node:
                names.of(node)
    if len(names.found) > NODES_MAX:
        raise TraceError(
            f"{len(names.found)} nodes; a trace has {NODES_MAX} at most",
            remedy="import a part of it",
        )
    unheard = [at for at, one in enumerate(seen) if one.unheard]
    answers = [SeenMessage(seen[at].sender, seen[at].unheard, seen[at].node) for at in unheard]
    ids = _ids([*seen, *answers], names)
    sent = {at: [answer] for at, answer in zip(unheard, ids[len(seen) :], strict=True)}
    for at, one in enumerate(seen):
        if one.sender and one.cause is not None and not ids[at].startswith("ext:"):
            sent.setdefault(one.cause, []).append(ids[at])
    entries = tuple(
        Entry(
            id=ids[at],
            cause="" if one.cause is None or ids[at].startswith("ext:") else ids[one.cause],
            msg=to_json(one.msg),
            out=(*sent.get(at, ()), *one.undelivered),
            lost=(*one.lost, *(sent[at][:1] if one.unheard else ())),
            fell=one.fell,
            delta=to_json(dict(one.delta)),
            log=_logged(one),
        )
        for at, one in enumerate(seen)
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
    """Their structural ids: those that demi gave, and new ones."""
    taken = {one.id for one in seen}
    used: set[str] = set()
    counts: dict[str, int] = {}
    ids = []
    for one in seen:
        made = one.id
        if not made or made in used:
            stem = _stem(one, names)
            made = ""
            while not made or made in taken:
                counts[stem] = counts.get(stem, 0) + 1
                made = f"{stem}#{counts[stem]}"
        used.add(made)
        ids.append(made)
    return ids


def _stem(one: SeenMessage, names: _Names) -> str:
    """The id without its number."""
    node, label = names.of(one.node), _label(one.label)
    if one.given:
        word = re.sub(r"[^\w.\-]", "_", label)
        if word.upper() in Kind.__members__ or not re.match("[A-Za-z_]", word):
            word = f"_{word}"  # a fault of demi, or no name
        return External(Kind.INJECT, (node,), word).stem
    return f"{names.of(one.sender)}>{node}:{label}" if one.sender else f"{node}!{label}"


def _logged(one: SeenMessage) -> tuple[str, ...]:
    """What its node said, and the whole label where an id has no room for it."""
    return one.log if one.id or _label(one.label) == one.label.strip() else (one.label, *one.log)


def _label(text: str) -> str:
    """What may stand in an event id."""
    kept = "".join(c if c.isprintable() and c != "#" else " " for c in text[:LABEL_MAX]).strip()
    return kept if valid_label(kept) else "event"


def _footer(seen: Sequence[SeenMessage], names: _Names) -> Footer:
    for at, one in enumerate(seen):
        if one.violation:
            fingerprint, _, text = one.violation.partition(": ")
            invariant, _, key = fingerprint.partition("/")
            detail = Detail((names.of(one.node),), text, key)
            return Footer(Verdict.VIOLATED, "recorded", len(seen), Violation(invariant, detail, at))
    return Footer(Verdict.NOT_FOUND, "nothing was judged", len(seen))


def is_event_id(text: str) -> bool:
    """Is it the id of an event, as demi writes it?"""
    try:
        parse_id(text)
    except TraceError:
        return False
    return True


Recording, Seen = ImportedRecording, SeenMessage  # what packages of others call them
