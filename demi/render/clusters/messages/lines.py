"""Put the chosen exchanges between servers into lines for the lanes. No text is escaped yet."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence, Set
from itertools import dropwhile
from math import inf
from typing import NamedTuple

from demi.core.formatting import count
from demi.core.message_content import find_type_field
from demi.faults.recognize import kind_of_entry
from demi.faults.sentences import describe
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.log_messages import message_of
from demi.render.clusters.messages.content import (
    MAX_FIELDS,
    format_opaque,
    format_value,
    mask_numbers,
)
from demi.render.clusters.messages.peers import PeerMessage, list_peer_messages
from demi.render.clusters.messages.selection import (
    MAX_EXCHANGES,
    Exchange,
    find_last_step,
    list_disturbances,
    list_values_at_issue,
    rank_exchanges,
)

MAX_LINES_PER_DIRECTION = 2
"""The first passage of a value gets a line in any case."""
MAX_LINE_CHARACTERS = 240
LATE_SECONDS = 0.25
"""A message that has been in flight for so long says so."""
MIN_CONSTANT_MESSAGES = 8
"""A field is left out if so many messages of its kind have it, all with the same value."""
ID_BITS = 40
"""Larger numbers are ids or times, which a reader cannot compare at a glance."""
LABELS_OF_ANY_DATA = "datagram", "chunk"
_STREAMED = re.compile(r"^part of \d+ [A-Z]+ ")


class MessageLine(NamedTuple):
    """Equal messages of one sender or, without any receiver, a line of its log."""

    text: str
    sender: str
    receivers: tuple[str, ...] = ()
    missed: tuple[str, ...] = ()
    """Those of the receivers that it never reaches."""


class MessageRows(NamedTuple):
    """The lines of the chosen exchanges by their steps, the most telling first."""

    lines: Mapping[int, Sequence[MessageLine]] = {}
    description: str = ""


def describe_messages(chart: Chart, told: Set[int] = frozenset()) -> MessageRows:
    """Choose and describe the messages of a failure. The logs of the steps `told` are shown already."""
    messages = list_peer_messages(chart, find_last_step(chart))
    cited = list_values_at_issue(chart)
    exchanges = rank_exchanges(chart, messages, cited)
    chosen = [exchange for exchange in exchanges[:MAX_EXCHANGES] if exchange.costs]
    writer = LineWriter(chart, messages, cited, told)
    lines: dict[int, list[MessageLine]] = {}
    for exchange in chosen:
        for step, line in writer.write(exchange):
            lines.setdefault(step, []).append(line)
    share = f"{len(chosen)} of {count(len(exchanges))} exchanges between servers, not tested"
    return MessageRows(lines, share if lines else "")


class LineWriter:
    def __init__(
        self,
        chart: Chart,
        messages: Sequence[PeerMessage],
        cited: Set[str],
        told: Set[int] = frozenset(),
    ) -> None:
        self._chart = chart
        self._cited = cited
        self._told = told
        self._logged: set[Hashable] = set()
        self._disturbances = list_disturbances(chart)
        values: defaultdict[tuple[str, str], list[object]] = defaultdict(list)
        for message in messages:
            if isinstance(message.content, dict):
                for key, value in message.content.items():
                    values[message.kind, key].append(value)
        self._constants = {
            field
            for field, seen in values.items()
            if not isinstance(seen[0], int)
            and seen.count(seen[0]) == len(seen) >= MIN_CONSTANT_MESSAGES
        }

    def write(self, exchange: Exchange) -> Iterator[tuple[int, MessageLine]]:
        """Yield the lines of an exchange with their steps. Equal messages to several servers share one."""
        drawn = {message.sent_step for message in exchange.sent}
        for messages in exchange.sent, exchange.replies:
            groups: defaultdict[tuple[str, str], list[PeerMessage]] = defaultdict(list)
            for message in sorted(messages, key=lambda message: exchange.costs.get(message, inf)):
                # The reply to a hidden request of a batch would seem to answer the one that is shown.
                if message.sent_step in drawn or exchange.costs.get(message) == exchange.cost:
                    groups[message.sender, self.describe(message)].append(message)
            families: set[str] = set()
            for number, ((sender, text), group) in enumerate(groups.items()):
                best = group[0]
                cost = exchange.costs.get(best, inf)
                is_as_rare = cost <= max(1, exchange.cost) and (
                    best.opaque or best.family not in families
                )
                if not number or not cost or (is_as_rare and number < MAX_LINES_PER_DIRECTION):
                    families.add(best.family)
                    drawn.update(message.step for message in group)
                    yield from self._write_group(sender, text, group)

    def _write_group(
        self, sender: str, text: str, group: Sequence[PeerMessage]
    ) -> Iterator[tuple[int, MessageLine]]:
        receivers = (*sorted({message.receiver for message in group}),)
        missed = {message.receiver: message for message in group if not message.is_received}
        first = next((message for message in group if message.is_received), group[0])
        remarks = [self._describe_loss(message) for message in missed.values()]
        delay = self._chart.times[first.step] - self._chart.times[first.sent_step]
        if delay >= LATE_SECONDS:
            remarks.append(f"sent {delay:.1f} s earlier")
        if values := first.find_values(self._cited):
            remarks.insert(0, f"with {', '.join(values)}")
        if remarks:  # They follow the name, since a narrow view cuts off the end.
            name = _shorten_name(first)
            text = f"{name} ({'; '.join(dict.fromkeys(remarks))}){text.removeprefix(name)}"
        yield first.step, MessageLine(text, sender, receivers, (*missed,))
        log = self._chart.trace.entries[first.step - 1].log
        if log and first.is_received and first.step not in self._told:
            said = message_of(log[0])[:MAX_LINE_CHARACTERS]
            news = bisect_right(self._disturbances, first.step), first.receiver, mask_numbers(said)
            if news not in self._logged:
                self._logged.add(news)
                yield first.step, MessageLine(f"  {first.receiver} logs: {said}", first.receiver)

    def describe(self, message: PeerMessage) -> str:
        """Return the name of a message, and its telling content."""
        name = _shorten_name(message)
        if message.opaque:
            return f"{name} {format_opaque(*message.opaque)}"
        parts = message.content if isinstance(message.content, list) else [message.content]
        text = " ".join(self._format_part(message, part) for part in parts[:MAX_FIELDS])
        text += " ..." if len(parts) > MAX_FIELDS else ""
        repeated = {*name.lower().split()}
        text = " ".join(dropwhile(lambda word: word.lower() in repeated, text.split()))
        return f"{name} {text}".rstrip()[:MAX_LINE_CHARACTERS]

    def quote(self, message: PeerMessage) -> str:
        """Like `describe`, but a line of text goes without the name that demi has given it."""
        is_unnamed = message.entry.name.label in LABELS_OF_ANY_DATA
        if is_unnamed and isinstance(message.content, str) and not message.opaque:
            return self._format_part(message, message.content)
        return self.describe(message)

    def _format_part(self, message: PeerMessage, part: object) -> str:
        """Return one value of a message. A structure keeps only its telling fields, the numbers first."""
        if not isinstance(part, dict):
            return format_value(part, self._cited, depth=1)
        type_key, type_name = find_type_field(part)
        fields = [
            (key, value)
            for key, value in part.items()
            if (message.kind, key) not in self._constants
            and not (key == type_key and type_name == message.name)
            and not (isinstance(value, int) and value.bit_length() > ID_BITS)
        ]
        fields.sort(key=lambda field: (field[0] != type_key, not isinstance(field[1], int)))
        return format_value(dict(fields), self._cited)

    def _describe_loss(self, message: PeerMessage) -> str:
        times = self._chart.times
        entries = self._chart.trace.entries
        if message.is_cut_off:
            return "lost in the cut"
        if not message.lost_step:
            is_recent = not message.arrival_step and times[-1] - times[message.step] < LATE_SECONDS
            return (
                f"{'the run ends before it' if is_recent else 'never'} reaches {message.receiver}"
            )
        earlier = self._disturbances[: bisect_right(self._disturbances, message.lost_step)]
        if (
            earlier
            and earlier[-1] > message.sent_step
            and times[message.lost_step] - times[earlier[-1]] < LATE_SECONDS
        ):
            fault = entries[earlier[-1] - 1]
            if (kind := kind_of_entry(fault)) is not None:
                return f"lost when {describe(kind, fault.external())}"
        return f"lost at {times[message.lost_step]:.1f} s"


def _shorten_name(message: PeerMessage) -> str:
    return _STREAMED.sub("", message.name)
