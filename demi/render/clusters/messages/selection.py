"""Choose the exchanges between servers that may explain a failure.

1. A value at issue is followed on its first passage over each link, in each kind of message. So is
   the reply to it.
2. After each fault, repair or input, the first message of each shape on each link is a candidate.
3. If there are too many, those stay whose shapes occur in the fewest seconds and have the fewest rows so far.

No experiment has tested any of them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence, Set
from dataclasses import dataclass, field
from math import inf

from demi.core.log_lines import distinctive_values
from demi.render.clusters.chart.listed_steps import list_told_values
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.messages.peers import PeerMessage
from demi.render.clusters.value_story import cited_values

MAX_EXCHANGES = 40
MAX_FOR_VALUES = 20
"""Further passages of values compete with the other messages."""
MAX_VALUES = 8
REPLY_COST = 0.01
"""The reply to a value comes after all values, and before the rarest shape."""
REACTION_SECONDS = 1.0
"""If the failure shows before the last repair, messages are still chosen for so long after that."""


@dataclass(eq=False)
class Exchange:
    """What one server sends in one step, with the direct replies."""

    sent: list[PeerMessage] = field(default_factory=list)
    replies: list[PeerMessage] = field(default_factory=list)
    costs: dict[PeerMessage, float] = field(default_factory=dict)
    """Of the messages that are candidates. That of a value's first passage is 0."""

    @property
    def cost(self) -> float:
        return min(self.costs.values(), default=inf)


def list_values_at_issue(chart: Chart) -> set[str]:
    """Return the values that the violation cites, and those that its operations or the story write."""
    written = distinctive_values(" ".join(call.text for call in chart.causes))
    # The text of a crash only quotes the last lines, whose numbers are mostly the ids of servers.
    cited = () if chart.trace.entries[-1].fail else cited_values(chart.trace)
    values = dict.fromkeys([*sorted(cited), *sorted(written), *map(str, list_told_values(chart))])
    return {*[*values][:MAX_VALUES]}


def list_disturbances(chart: Chart) -> list[int]:
    """Return the steps after which every shape is new again. Without a fault, an operation is one."""
    steps = {step for fault in chart.faults for step in (fault.step, fault.repair_step) if step}
    steps.update(one.step for one in chart.inputs)
    if not steps and chart.reproducer is not None:
        return [chart.reproducer.start.position]
    return sorted(steps) or [min((call.first_step for call in chart.causes), default=0)]


def find_last_step(chart: Chart) -> int:
    """Return the step after which messages no longer explain the failure."""
    last_fault = list_disturbances(chart)[-1]
    seconds = chart.times[last_fault] + REACTION_SECONDS
    if (
        not chart.causes
    ):  # What keeps a cluster from recovering goes on after the first failed call.
        seconds = chart.window.end
    return max(chart.failing_step, bisect_right(chart.times, seconds) - 1)


def rank_exchanges(
    chart: Chart, messages: Sequence[PeerMessage], cited: Set[str]
) -> list[Exchange]:
    """Return all exchanges up to the failure, the most telling first."""
    seconds: defaultdict[Hashable, set[int]] = defaultdict(set)
    for message in messages:
        seconds[message.shape].add(int(chart.times[message.step]))
    disturbances = list_disturbances(chart)
    last = find_last_step(chart)
    exchanges = _group([message for message in messages if message.step <= last], disturbances)
    seen = set[Hashable]()
    with_values = set[Exchange]()
    carriers: set[tuple[int, str]] = set()
    rows: defaultdict[Hashable, set[Exchange]] = defaultdict(set)
    for message, exchange in exchanges.items():
        link = message.sender, message.receiver, message.is_received
        passages = {(link, message.kind, value) for value in message.find_values(cited)}
        period = bisect_right(disturbances, message.step)
        news = link, period, message.shape
        if passages - seen and len(with_values | {exchange}) <= MAX_FOR_VALUES:
            with_values.add(exchange)
            exchange.costs[message] = 0
            carriers.add((message.arrival_step, message.sender))
        elif message.sent_step and (message.sent_step, message.receiver) in carriers:
            exchange.costs[message] = REPLY_COST
        elif period and news not in seen:
            rows[message.shape].add(exchange)
            exchange.costs[message] = len(seconds[message.shape]) * len(rows[message.shape])
        seen.update(passages, [news])
    return _spread_over_families([*dict.fromkeys(exchanges.values())])


def _spread_over_families(exchanges: Sequence[Exchange]) -> list[Exchange]:
    """Sort by cost, but keep one family with many rare shapes, such as a handshake, from taking all rows."""
    uses = Counter[str]()
    costs = {}
    for exchange in sorted(exchanges, key=lambda exchange: exchange.cost):
        family = min(
            exchange.costs, key=exchange.costs.__getitem__, default=exchange.sent[0]
        ).family
        uses[family] += exchange.cost > 0
        costs[exchange] = exchange.cost * uses[family]
    return sorted(costs, key=costs.__getitem__)


def _group(
    messages: Sequence[PeerMessage], disturbances: Sequence[int]
) -> dict[PeerMessage, Exchange]:
    """Return the exchange of each message. None reaches across a fault or a repair."""
    by_sending: defaultdict[tuple[int, str, int], Exchange] = defaultdict(Exchange)
    requests: dict[tuple[int, str, int], Exchange] = {}
    exchanges = {}
    for message in messages:
        period = bisect_right(disturbances, message.step)
        if (exchange := requests.get((message.sent_step, message.receiver, period))) is not None:
            exchange.replies.append(message)
        else:
            exchange = by_sending[message.sent_step, message.sender, period]
            exchange.sent.append(message)
            if message.arrival_step:
                requests[message.arrival_step, message.sender, period] = exchange
        exchanges[message] = exchange
    return exchanges
