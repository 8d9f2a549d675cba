"""Recognize the node that plays the leading role in a cluster, without knowing its protocol.

A leader, primary or coordinator talks to everybody, so it is the node that has lately sent most often.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Mapping, Sequence
from dataclasses import replace

from demi.core.events import External, Kind
from demi.core.world import Step

RECENT_SENDS = 40
"""How many of the latest steps that sent a message decide which node is the busiest."""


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

    def rank(self, names: Sequence[str]) -> list[str]:
        """Return the names of the nodes that have lately sent, the busiest first."""
        return [names[node] for node, _ in Counter(self._senders).most_common()]

    def busiest(self, names: Sequence[str]) -> str:
        """Return the name of the node that has lately sent most often, or "" if none has sent."""
        return names[Counter(self._senders).most_common(1)[0][0]] if self._senders else ""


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
