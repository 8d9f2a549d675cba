"""Recognize the node that plays the leading role in a cluster, without knowing its protocol.

A leader, primary or coordinator talks to everybody, so it is the node that has lately sent most often.
Where clients work with every server, their requests hide that, and only the messages between the servers
show it.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from demi.core.events import Event, External, Kind
from demi.core.log_lines import kind_of_line
from demi.core.world import Step, World

RECENT_SENDS = 40
"""How many of the latest steps that sent a message decide which node is the busiest."""
TRAFFIC_MESSAGES = 60
"""So many of the latest messages between servers describe their roles."""

Traffic = Counter[tuple[str, str, str]]
"""The number of messages by sender, receiver and kind."""


class RecentSenders:
    """Counts which nodes have sent messages lately. It must be given every step of the run."""

    __slots__ = ("_senders", "count")

    def __init__(self) -> None:
        self._senders: deque[int] = deque(maxlen=RECENT_SENDS)
        self.count = 0
        """How many steps of the run have sent a message."""

    def note(self, step: Step) -> None:
        """Count a step if it has sent anything."""
        if step.sent:
            self._senders.append(step.event[1])
            self.count += 1

    def busiest(self, names: Sequence[str]) -> str:
        """Return the name of the node that has lately sent most often, or "" if none has sent."""
        return names[Counter(self._senders).most_common(1)[0][0]] if self._senders else ""


class RecentTraffic:
    """Remembers the latest messages between some servers. It must be given each event before it happens."""

    def __init__(self, world: World, servers: Collection[str]) -> None:
        self._world = world
        self._servers = {node for node, name in enumerate(world.names) if name in servers}
        self._messages = deque[tuple[int, int, str]](maxlen=TRAFFIC_MESSAGES)

    def note(self, event: Event) -> None:
        """Remember an event if it delivers a message from one server to another."""
        kind, receiver, sender, _ = event
        if kind == Kind.DELIVER and sender in self._servers and receiver in self._servers:
            self._messages.append((sender, receiver, self._world.label(event)))

    def count(self) -> Traffic:
        """Return how many of the latest messages there are of each kind on each link."""
        names = self._world.names
        return Counter(
            (names[sender], names[receiver], kind_of_line(label))
            for sender, receiver, label in self._messages
        )


def rank_by_traffic(traffic: Traffic) -> list[str]:
    """Return the nodes that have sent or got messages, the busiest first."""
    counts = Counter[str]()
    for (sender, receiver, _), count in traffic.items():
        counts[sender] += count
        counts[receiver] += count
    return [node for node, _ in counts.most_common()]


def string_arguments(external: External) -> list[str]:
    """Return the arguments of an input that are strings, and so may be the names of nodes."""
    values = external.args.values() if isinstance(external.args, dict) else ()
    return [value for value in values if isinstance(value, str)]


def rename_nodes(external: External, names: Mapping[str, str]) -> External:
    """Return an input or fault with other nodes, also where its arguments name one."""
    nodes = tuple(names.get(node, node) for node in external.nodes)
    if external.kind in (Kind.CUT, Kind.HEAL) and not external.one_way and nodes != external.nodes:
        nodes = tuple(sorted(nodes))
    args = external.args
    if isinstance(args, dict):
        args = {
            key: names.get(value, value) if isinstance(value, str) else value
            for key, value in args.items()
        }
    if (nodes, args) == (external.nodes, external.args):
        return external
    return replace(external, nodes=nodes, args=args, drawn=None)
