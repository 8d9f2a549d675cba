"""The alternative to SCL: proxies order all link changes by Raft before a controller learns of them.

All controllers see the same sequence, and see nothing while no majority is reachable. The Raft node is
that of the `raft` target.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Sequence
from typing import Any, cast

from demi.interpose.actors.node import Context
from demi.targets.raft import messages
from demi.targets.raft.invariants import LEADER
from demi.targets.raft.node import RaftNode
from demi.targets.raft.replica import ELECTION
from demi.targets.raft.variants import VARIANTS
from demi.targets.sdn.controllers.interface import Between
from demi.targets.sdn.scl.gossip import between
from demi.targets.sdn.scl.link_log import Change, LinkLog

SLOWER = 20  # than the target `raft`: heartbeats once a second keep runs short
PERIOD = 1.0  # seconds after which what is not committed is proposed again
PROPOSE = "propose"


class Consensus:
    """A `Sharing` strategy that replicates link changes by Raft among `members`. Its log survives crashes."""

    def __init__(self, name: str, members: Sequence[str]) -> None:
        """Create the Raft node of the proxy `name`, one of `members`, and start it at time 0."""
        self.name = name
        self._members = tuple(members)
        self._node = RaftNode(VARIANTS["fixed"])
        self.start(0.0, False)

    def start(self, now: float, again: bool) -> None:
        """Initialize the proxy's state. After a crash (`again`), the Raft log and votes are kept."""
        self._now = now
        self.log = LinkLog()
        self.fresh: list[Change] = []
        self.sent: list[tuple[str, Between]] = []
        self._open: list[str] = []  # commands that are not committed
        self._timers: dict[str, float] = {}
        self._again = now + PERIOD
        self._own: deque[tuple[str, object]] = deque()
        self._committed = LinkLog()
        self._told = 0  # committed commands that are in it
        if again:
            self._node.follow(self._context, self._node.term)
        else:
            self._node = RaftNode(VARIANTS["fixed"])
            self._deliver(self.name, messages.ChangeConfiguration(self._members))

    # ---- what a node of the target `raft` asks of its context

    @property
    def _context(self) -> Context:
        """This object, in its role as the Raft node's actor context."""
        return cast(Context, self)

    def send(self, name: str, message: object) -> None:
        """Queue a Raft message for another proxy, or for this one."""
        if name == self.name:
            self._own.append((name, message))
        else:
            self.sent.append((name, between(type(message).__name__, message)))

    def forward(self, sender: str, message: object) -> None:
        """Queue a message for this proxy's Raft node, as if it came from `sender`."""
        self._own.append((sender, message))

    def set_timer(self, name: str, after: float) -> None:
        """Set a Raft timer. Election timeouts are staggered by member, so that one candidate can win."""
        later = self._members.index(self.name) / 2 if name == ELECTION else 0.0
        self._timers[name] = self._now + after * SLOWER * (1 + later)

    def cancel_timer(self, name: str) -> None:
        """Cancel a timer of the Raft node, if it is set."""
        self._timers.pop(name, None)

    # ---- as a proxy sees it

    def report(self, now: float, changes: Sequence[Change]) -> None:
        """Take link changes from a switch agent, and propose the new ones to Raft."""
        self._now = now
        news = [change for change in changes if self.log.add(change)]
        if news:
            self._open.append(json.dumps(news))
            self._propose()

    def _propose(self) -> None:
        """Send all uncommitted commands to the Raft leader, if one is known."""
        leader = self.name if self._node.role == LEADER else self._node.leader
        for command in self._open:
            if leader == self.name:
                self._append(command)
            elif leader:
                self.sent.append((leader, between(PROPOSE, command)))

    def hear(self, now: float, name: str, said: Any) -> None:
        """Handle a proposal or a Raft message from another proxy."""
        self._now = now
        label, content = said
        if label == PROPOSE:
            self._append(content)
        else:
            self._deliver(name, _decode_message(label, content))

    def _append(self, command: str) -> None:
        """Submit a command to the local Raft node, unless its log already has it."""
        if all(entry.command != command for entry in self._node.log):
            self._deliver(self.name, messages.ClientMessage(command))

    def deadline(self) -> float:
        """Return the time of the next Raft timer or retry."""
        return min((*self._timers.values(), self._again))

    def tick(self, now: float) -> None:
        """Retry pending proposals and fire the Raft timers that are due."""
        self._now = now
        if self._again <= now:
            self._again = now + PERIOD
            self._propose()
        for name in [name for name, due in self._timers.items() if due <= now]:
            del self._timers[name]
            self._node.on_timer(self._context, name)
        self._settle()

    def _deliver(self, sender: str, message: object) -> None:
        """Deliver a message to the local Raft node, and process the consequences."""
        self._own.append((sender, message))
        self._settle()

    def _settle(self) -> None:
        """Deliver the Raft node's messages to itself, and publish newly committed link changes."""
        while self._own:
            self._node.on_message(self._context, *self._own.popleft())
        for entry in self._node.log[self._told : self._node.committed]:
            self._open = [command for command in self._open if command != entry.command]
            changes = [Change(*change) for change in json.loads(entry.command)]
            self.fresh += [change for change in changes if self._committed.add(change)]
            for change in changes:
                self.log.add(change)
        self._told = max(self._told, self._node.committed)


def _decode_message(label: str, content: Any) -> Any:
    """Rebuild a Raft message from its JSON form."""
    made = getattr(messages, label)(*content)
    if isinstance(made, messages.AppendEntries):
        return made._replace(entries=tuple(messages.Entry(*entry) for entry in made.entries))
    return made
