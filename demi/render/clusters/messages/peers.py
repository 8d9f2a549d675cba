"""List the messages that servers send each other in a run, whether they arrive or not, with their shapes.

Messages of one *shape* differ only in their numbers and ids. An opaque message has no text to compare, so its
shape is the stack that has sent it, its size, and those of its first bytes that hardly ever vary.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence, Set
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from demi.core.events import Kind
from demi.core.locations import JVM_SUFFIXES, SENT
from demi.core.message_content import BODY_KEYS, read_hexadecimal, without_chunk_header
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.messages.content import (
    MAX_DUMPED_BYTES,
    MAX_SCANNED_BYTES,
    MAX_TEXT_CHARACTERS,
    find_values,
    list_leaves,
    mask_numbers,
)
from demi.render.sites import location_of
from demi.trace.message_details import CUT_OFF, content_of, list_undelivered
from demi.trace.message_names import message_name
from demi.trace.model import SENDER, Entry

MAX_MESSAGES = 20_000
"""Of a longer run, only the last ones are read, which takes about two seconds."""
MAX_VALUES_OF_FLAG = 4
"""A byte with no more values may be a type or a flag, rather than a counter. The number is a guess."""
CALL_ID = "call"
"""demi itself adds this field to a request and its response."""


class OpaqueBytes(NamedTuple):
    start: bytes
    size: int


@dataclass(eq=False)
class PeerMessage:
    """A message from one server to another. Steps count from 1, and are 0 where there is none."""

    entry: Entry
    sender: str
    receiver: str
    sent_step: int
    arrival_step: int
    lost_step: int = 0
    shape: Hashable = None

    @property
    def step(self) -> int:
        """The step at which it is drawn."""
        return self.arrival_step or self.sent_step

    @property
    def is_received(self) -> bool:
        return bool(self.arrival_step) and not self.entry.fell

    @property
    def is_cut_off(self) -> bool:
        return CUT_OFF in self.entry.extra

    @cached_property
    def name(self) -> str:
        """A method in Java keeps its class, without which `run` or `flush` would say nothing."""
        name = message_name(self.entry)
        sender = location_of(self.entry, SENT) if name == self.entry.extra.get(SENDER) else None
        for frame in sender.frames if sender else ():
            if frame.file.endswith(JVM_SUFFIXES) and frame.function.endswith(f".{name}"):
                return ".".join(frame.function.split(".")[-2:])
        return name

    @cached_property
    def kind(self) -> str:
        return mask_numbers(self.name)

    @cached_property
    def content(self) -> object:
        """Its decoded form. A body stands for the whole, since the name has its address."""
        content = content_of(self.entry)
        if not isinstance(content, dict) or content is not self.entry.msg:
            return content
        body = next((content[key] for key in BODY_KEYS if content.get(key)), None)
        is_envelope = isinstance(body, dict) or read_hexadecimal(body, MAX_DUMPED_BYTES)
        return body if is_envelope else {key: content[key] for key in content if key != CALL_ID}

    @cached_property
    def opaque(self) -> OpaqueBytes | None:
        """Its bytes, if it could not be decoded."""
        if not (scanned := read_hexadecimal(self.content, MAX_SCANNED_BYTES)):
            return None
        data = without_chunk_header(scanned)
        return OpaqueBytes(
            data[:MAX_DUMPED_BYTES], len(str(self.content)) // 2 - len(scanned) + len(data)
        )

    @cached_property
    def family(self) -> str:
        """Its kind or, in a protocol of text lines, only its verb."""
        is_line = isinstance(self.content, str) and not self.opaque
        return self.kind.partition(" ")[0] if is_line else self.kind

    def find_values(self, cited: Set[str]) -> list[str]:
        """Return those of some values that it carries."""
        leaves = list_leaves(self.content) if cited else ()
        return sorted({value for _, leaf in leaves for value in find_values(leaf, cited)})


def list_peer_messages(chart: Chart, end: int) -> list[PeerMessage]:
    """Return the messages with content, in their order. Those just before the step `end` are kept first."""
    messages = [*find_messages(chart)]
    surplus = max(0, sum(message.step <= end for message in messages) - MAX_MESSAGES)
    messages = [*islice(messages, surplus, surplus + MAX_MESSAGES)]
    _assign_shapes(messages)
    return messages


def find_messages(chart: Chart) -> Iterator[PeerMessage]:
    """Yield all messages with content, without their shapes."""
    entries = chart.trace.entries
    servers = {*chart.servers}
    steps = {entry.id: step for step, entry in enumerate(entries, 1)}
    losses = {lost: step for step, entry in enumerate(entries, 1) for lost in entry.lost}
    for step, entry in enumerate(entries, 1):
        for one in entry, *list_undelivered(entry):
            name = one.name
            if (
                name.kind == Kind.DELIVER
                and one.msg is not None
                and name.peer != name.node
                and {name.peer, name.node} <= servers
            ):
                sent = steps.get(one.cause, 0)
                arrival = step if one is entry else 0
                yield PeerMessage(one, name.peer, name.node, sent, arrival, losses.get(one.id, 0))


def _assign_shapes(messages: Sequence[PeerMessage]) -> None:
    opaque: defaultdict[Hashable, dict[PeerMessage, bytes]] = defaultdict(dict)
    for message in messages:
        if message.opaque:
            sender = location_of(message.entry, SENT)
            stack = sender and tuple(frame.function for frame in sender.frames)
            opaque[message.kind, stack, message.opaque.size][message] = message.opaque.start
        else:
            leaves = (leaf for leaf in list_leaves(message.content) if leaf[1])
            texts = (f"{path} {str(leaf)[:MAX_TEXT_CHARACTERS]}" for path, leaf in leaves)
            message.shape = message.kind, frozenset(map(mask_numbers, texts))
    for key, alike in opaque.items():
        columns = enumerate(zip(*alike.values(), strict=False))
        flags = [place for place, column in columns if len({*column}) <= MAX_VALUES_OF_FLAG]
        for message, start in alike.items():
            message.shape = key, bytes(start[place] for place in flags)
