"""Add to the trace of real programs what their undelivered messages held, and what binary ones mean."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from demi.core.events import Event, Kind, delivery_id
from demi.core.locations import SupportsMessageDetails
from demi.core.message_content import REPLACEMENT, show_invalid_text
from demi.core.world import Step
from demi.interpose.framing.self_describing import decode_message
from demi.trace.locations import LOCATIONS, SourceFiles
from demi.trace.message_details import CUT_OFF, with_undelivered
from demi.trace.message_names import with_message_names
from demi.trace.model import DECODED, Entry
from demi.trace.oversize import shorten_entry

MAX_KEPT_BYTES = 32 << 20
"""While so much has been sent and has not arrived, the content of further messages is not kept."""
FIRST_CUT_OFF = 100_000_001
"""Datagrams over a cut link are numbered apart, so that the ids of the events stay the same."""


class _Sent(NamedTuple):
    position: int
    """Of the step that has sent it."""
    place: int
    """Among the messages of that step."""
    packet: Any


class MessageRecorder:
    """Keeps each message of one run until it arrives. Only those that never do are converted here."""

    def __init__(self, world: SupportsMessageDetails, nodes: Sequence[str], locate: bool) -> None:
        self._locate = locate
        self._world = world
        self._nodes = nodes
        self._pending: dict[Event, _Sent] = {}
        self._cut_off: list[tuple[int, str, Any]] = []
        self._invalid_texts: dict[int, str] = {}
        """By position, the exact form of each delivered message that is almost text."""
        self._position = self._kept_bytes = 0
        self._get_descriptors = cache(world.read_descriptors)

    def note_step(self, step: Step) -> None:
        if (arrived := self._pending.pop(step.event, None)) is not None:
            self._kept_bytes -= len(arrived.packet.data)
            if exact := show_invalid_text(arrived.packet.data):
                self._invalid_texts[self._position] = exact
        for place, event in enumerate(step.sent):
            if event not in step.lost and self._kept_bytes < MAX_KEPT_BYTES:
                with suppress(KeyError):
                    if (packet := self._world.packet(event)).data:
                        self._pending[event] = _Sent(self._position, place, packet)
                        self._kept_bytes += len(packet.data)
        for sender, receiver, packet in step.cut_off:
            if packet.data and self._kept_bytes < MAX_KEPT_BYTES:
                link = self._nodes[sender], self._nodes[receiver]
                name = delivery_id(*link, packet.label, FIRST_CUT_OFF + len(self._cut_off))
                self._cut_off.append((self._position, name, packet))
                self._kept_bytes += len(packet.data)
        self._position += 1

    def complete(self, entries: Sequence[Entry]) -> tuple[Entry, ...]:
        """Return the entries of the run that has just ended, with the details and names of its messages."""
        delivered = (
            _with_exact_bytes(entry, self._invalid_texts.get(position, ""))
            for position, entry in enumerate(entries)
        )
        decoded = map(self._decode, (*delivered, *self._list_undelivered(entries)))
        named = with_message_names([*decoded])
        return with_undelivered(named[: len(entries)], map(shorten_entry, named[len(entries) :]))

    def _list_undelivered(self, entries: Sequence[Entry]) -> Iterator[Entry]:
        senders = self._world.locate_undelivered() if self._pending and self._locate else {}
        sources = SourceFiles()
        for event, (position, place, packet) in self._pending.items():
            cause = entries[position]
            extra = {}
            if event in senders and (locations := sources.encode([senders[event]], self._nodes)):
                extra[LOCATIONS] = locations
            entry = Entry(cause.out[place], cause.id, self._world.payload_of(packet), extra=extra)
            yield _with_exact_bytes(entry, show_invalid_text(packet.data))
        for position, name, packet in self._cut_off:
            content = self._world.payload_of(packet)
            entry = Entry(name, entries[position].id, content, extra={CUT_OFF: True})
            yield _with_exact_bytes(entry, show_invalid_text(packet.data))

    def _decode(self, entry: Entry) -> Entry:
        if entry.msg is None or entry.name.kind != Kind.DELIVER:
            return entry
        found = decode_message(entry.msg, partial(self._get_descriptors, entry.name.peer))
        if found is None:
            return entry
        decoded = {"name": found[0], "content": found[1]}
        return replace(entry, extra={**entry.extra, DECODED: decoded})


def _with_exact_bytes(entry: Entry, exact: str) -> Entry:
    """Add the exact form of a message whose recorded text has replacement characters in place of bytes."""
    if not (exact and isinstance(entry.msg, str) and REPLACEMENT in entry.msg):
        return entry
    return replace(entry, extra={**entry.extra, DECODED: {"name": "", "content": exact}})
