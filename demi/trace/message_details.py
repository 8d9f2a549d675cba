"""Read and write what a trace says about messages beyond what a replay compares."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

from msgspec.structs import replace

from demi.core.errors import TraceError
from demi.core.events import Kind, parse_id
from demi.core.quoting import decode_length_prefixed
from demi.trace.model import DECODED, UNDELIVERED, Entry

CUT_OFF = "cut_off"
"""This key marks an undelivered datagram that was sent over a cut link, and so never was in flight."""


def read_decoded(entry: Entry) -> tuple[str, object] | None:
    """Return the name and the content of a binary message, if the recorder could decode it."""
    match entry.extra.get(DECODED):
        case {"name": str(name), "content": content}:
            return name, content
    return None


def content_of(entry: Entry) -> object:
    """Return the most readable form of a step's message or arguments."""
    decoded = read_decoded(entry)
    return decoded[1] if decoded else decode_length_prefixed(entry.msg)


def list_undelivered(entry: Entry) -> list[Entry]:
    """Return the recorded messages of a step that never arrive, each as the entry of its delivery."""
    stored = entry.extra.get(UNDELIVERED)
    found = []
    if isinstance(stored, list):
        for message in stored:
            match message:
                case {"id": str(name), "msg": payload, **others}:
                    extra = {str(key): value for key, value in others.items()}
                    with suppress(TraceError):
                        if parse_id(name).kind == Kind.DELIVER:
                            found.append(Entry(name, entry.id, payload, extra=extra))
    return found


def with_undelivered(entries: Iterable[Entry], messages: Iterable[Entry]) -> tuple[Entry, ...]:
    """Return the entries of a run, with each of some messages stored in the step that has sent it."""
    stored: defaultdict[str, list[object]] = defaultdict(list)
    for message in messages:
        stored[message.cause].append({"id": message.id, "msg": message.msg, **message.extra})
    return tuple(
        replace(one, extra={**one.extra, UNDELIVERED: stored[one.id]}) if one.id in stored else one
        for one in entries
    )
