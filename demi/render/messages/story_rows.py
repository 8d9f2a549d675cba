"""Choose the messages between servers that belong in a story: those that a fault follows or loses."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence, Set
from itertools import islice

from demi.core.events import REST
from demi.faults.plan_recorder import RARE_COUNT
from demi.history.reproducer import INSTANT_SECONDS
from demi.render.chart.listed_steps import Sentence
from demi.render.chart.model import Chart
from demi.render.messages.lines import LineWriter
from demi.render.messages.peers import PeerMessage, find_messages
from demi.render.messages.selection import list_values_at_issue

MAX_LOST_ROWS = 3


def describe_fault_messages(chart: Chart) -> Iterator[Sentence]:
    """Yield the rows of a minimized run. A routine message gets one only if a fault was aimed at it."""
    messages, cited = [*find_messages(chart)], list_values_at_issue(chart)
    writer, counts = LineWriter(chart, messages, cited), Counter(one.kind for one in messages)
    rare = {kind for kind, count in counts.items() if count <= RARE_COUNT}
    arrivals = {one.arrival_step: one for one in messages if one.is_received}
    for step in sorted({fault.step for fault in chart.faults}):
        message = arrivals.get(_find_previous_step(chart, step))
        if message is None or chart.times[step] - chart.times[message.step] > INSTANT_SECONDS:
            continue
        is_aimed = chart.trace.entries[step - 1].external().cue is not None
        if is_aimed or message.kind in rare or message.find_values(cited):
            content = writer.describe(message)
            yield Sentence(
                message.step, f"{message.receiver} gets from {message.sender}: {content}"
            )
    for message in islice(_list_lost(chart, messages, cited), MAX_LOST_ROWS):
        text = f"lost from {message.sender} to {message.receiver}: {writer.describe(message)}"
        yield Sentence(message.lost_step or message.step, text)


def _find_previous_step(chart: Chart, step: int) -> int:
    """Return the step before another one, apart from the orders to the clients."""
    earlier = range(step - 1, 0, -1)
    return next((at for at in earlier if chart.trace.entries[at - 1].name.label != REST), 0)


def _list_lost(
    chart: Chart, messages: Sequence[PeerMessage], cited: Set[str]
) -> Iterator[PeerMessage]:
    """Yield for each link the first loss of each value at issue, and the first message that a fault hits."""
    fault_steps = {fault.step for fault in chart.faults}
    seen: set[tuple[str, str, str | int]] = set()
    for message in messages if fault_steps else ():
        if message.is_received or message.sent_step > chart.failing_step:
            continue
        is_lost = message.lost_step or message.arrival_step or message.is_cut_off
        reasons: list[str | int] = [*message.find_values(cited)] if is_lost else []
        if message.lost_step in fault_steps:
            reasons.append(message.lost_step)
        if news := {(message.sender, message.receiver, one) for one in reasons} - seen:
            seen |= news
            yield message
