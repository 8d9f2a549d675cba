"""Choose the messages that belong in a story: those that a fault follows or loses, and late ones."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence, Set
from itertools import islice

from demi.core.events import REST
from demi.faults.clusters.recorded_injections import RARE_COUNT
from demi.history.clusters.late_messages import LateMessage, find_late_messages
from demi.history.clusters.steps import INSTANT_SECONDS
from demi.render.clusters.chart.listed_steps import Sentence
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.messages.lines import LineWriter
from demi.render.clusters.messages.peers import PeerMessage, find_messages
from demi.render.clusters.messages.selection import list_values_at_issue
from demi.trace.message_details import list_undelivered
from demi.trace.model import CUE, Entry

MAX_LOST_ROWS = MAX_LATE_ROWS = 3


def describe_messages_before_faults(chart: Chart) -> Iterator[Sentence]:
    """Yield the messages that faults follow. A routine one is told only if a fault was aimed at it."""
    messages = [*find_messages(chart)]
    cited = list_values_at_issue(chart)
    writer = LineWriter(chart, messages, cited)
    counts = Counter(one.kind for one in messages)
    rare = {kind for kind, count in counts.items() if count <= RARE_COUNT}
    arrivals = {one.arrival_step: one for one in messages if one.is_received}
    for step in sorted({fault.step for fault in chart.faults}):
        message = arrivals.get(_find_previous_step(chart, step))
        if message is None or chart.times[step] - chart.times[message.step] > INSTANT_SECONDS:
            continue
        # A kill at a fault point comes in a server's own step.
        is_aimed = CUE in chart.trace.entries[step - 1].extra
        if is_aimed or message.kind in rare or message.find_values(cited):
            content = writer.quote(message)
            yield Sentence(
                message.step, f"{message.receiver} gets from {message.sender}: {content}"
            )


def describe_lost_messages(chart: Chart) -> Iterator[Sentence]:
    messages = [*find_messages(chart)]
    cited = list_values_at_issue(chart)
    writer = LineWriter(chart, messages, cited)
    for message in islice(_list_lost(chart, messages, cited), MAX_LOST_ROWS):
        text = f"lost from {message.sender} to {message.receiver}: {writer.quote(message)}"
        yield Sentence(message.lost_step or message.step, text)


def has_chosen_order(chart: Chart) -> bool:
    """Return whether a run departs from the default order only where it was made to, and not at random."""
    if chart.reproducer is not None:
        return chart.reproducer.overtaking is None
    return any(not Entry(one).is_external for one in chart.trace.chosen or ())


def describe_late_messages(chart: Chart) -> Iterator[tuple[Sentence, int]]:
    """Yield where a message is first overtaken and where it arrives, for one message on each link.

    Each sentence comes with the step that shows the message itself. Of a random order, only those
    are told that carry a value at issue.
    """
    start = chart.reproducer.start.position if chart.reproducer else 0
    if not (late := find_late_messages(chart.trace, start, chart.failing_step)):
        return
    cited = list_values_at_issue(chart)
    is_chosen = has_chosen_order(chart)
    pairs = [(one, _read_late(chart, one)) for one in late]
    pairs.sort(key=lambda pair: (not pair[1].find_values(cited), pair[1].entry.msg is None))
    by_link: dict[tuple[str, str], tuple[LateMessage, PeerMessage]] = {}
    for one, message in pairs:
        if is_chosen or message.find_values(cited):
            by_link.setdefault((message.sender, message.receiver), (one, message))
    writer = LineWriter(chart, [*find_messages(chart)], cited)
    for one, message in islice(by_link.values(), MAX_LATE_ROWS):
        content = message.name if message.entry.msg is None else writer.quote(message)
        link = f"from {message.sender} to {message.receiver}"
        own_step = one.arrival_step or one.sent_step
        yield Sentence(one.overtaken_step, f"late {link}: {content}"), own_step
        if 0 < one.arrival_step < chart.failing_step:
            yield Sentence(one.arrival_step, f"the late message {link} arrives"), own_step


def _read_late(chart: Chart, late: LateMessage) -> PeerMessage:
    entries = chart.trace.entries
    if late.arrival_step:
        entry = entries[late.arrival_step - 1]
    else:  # Only some traces keep the content of a message that never arrives.
        kept = (one for one in list_undelivered(entries[late.sent_step - 1]) if one.id == late.id)
        entry = next(kept, Entry(late.id))
    return PeerMessage(entry, entry.name.peer, entry.name.node, late.sent_step, late.arrival_step)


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
