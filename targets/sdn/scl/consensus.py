"""The design that SCL is compared with: proxies agree on one order of changes before a controller hears of
any.

A change is a command to Raft, and a controller is told of it when it is committed; so all controllers see
one sequence (a replicated state machine), and where no majority can be reached they see nothing at all.

The node is the target `raft`'s own; only its messages and timers are carried here.

Not here: SCL's way (`gossip.py`).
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
    """See `Sharing`.  Its log and votes survive a crash, as on a disk.  members: all proxies."""

    def __init__(self, name: str, members: Sequence[str]) -> None:
        self.name = name
        self._members = tuple(members)
        self._node = RaftNode(VARIANTS["fixed"])
        self.start(0.0, False)

    def start(self, now: float, again: bool) -> None:
        self._now = now
        self.log = LinkLog()
        self.fresh: list[Change] = []
        self.sent: list[tuple[str, Between]] = []
        self._open: list[str] = []  # commands that are not committed
        self._timers: dict[str, float] = {}
        self._again = now + PERIOD
        self._own: deque[tuple[str, Any]] = deque()
        self._committed = LinkLog()
        self._told = 0  # committed commands that are in it
        if again:
            self._node.follow(self._context, self._node.term)
        else:
            self._node = RaftNode(VARIANTS["fixed"])
            self._take(self.name, messages.ChangeConfiguration(self._members))

    # ---- what a node of the target `raft` asks of its context

    @property
    def _context(self) -> Context:
        return cast(Context, self)

    def send(self, name: str, message: Any) -> None:
        """A message to another node, or to itself."""
        if name == self.name:
            self._own.append((name, message))
        else:
            self.sent.append((name, between(type(message).__name__, message)))

    def forward(self, sender: str, message: Any) -> None:
        """To itself, as if from `sender`."""
        self._own.append((sender, message))

    def set_timer(self, name: str, after: float) -> None:
        """Elections begin at different times, or nobody ever wins one."""
        later = self._members.index(self.name) / 2 if name == ELECTION else 0.0
        self._timers[name] = self._now + after * SLOWER * (1 + later)

    def cancel_timer(self, name: str) -> None:
        self._timers.pop(name, None)

    # ---- as a proxy sees it

    def report(self, now: float, changes: Sequence[Change]) -> None:
        self._now = now
        news = [change for change in changes if self.log.add(change)]
        if news:
            self._open.append(json.dumps(news))
            self._propose()

    def _propose(self) -> None:
        leader = self.name if self._node.role == LEADER else self._node.leader
        for command in self._open:
            if leader == self.name:
                self._append(command)
            elif leader:
                self.sent.append((leader, between(PROPOSE, command)))

    def hear(self, now: float, name: str, said: Any) -> None:
        self._now = now
        label, content = said
        if label == PROPOSE:
            self._append(content)
        else:
            self._take(name, _message(label, content))

    def _append(self, command: str) -> None:
        """To the log, where this node leads and the command is not there yet."""
        if all(entry.command != command for entry in self._node.log):
            self._take(self.name, messages.ClientMessage(command))

    def deadline(self) -> float:
        return min((*self._timers.values(), self._again))

    def tick(self, now: float) -> None:
        self._now = now
        if self._again <= now:
            self._again = now + PERIOD
            self._propose()
        for name in [name for name, due in self._timers.items() if due <= now]:
            del self._timers[name]
            self._node.on_timer(self._context, name)
        self._settle()

    def _take(self, sender: str, message: Any) -> None:
        self._own.append((sender, message))
        self._settle()

    def _settle(self) -> None:
        """Messages to itself arrive, and what is committed by then is told."""
        while self._own:
            self._node.on_message(self._context, *self._own.popleft())
        for entry in self._node.log[self._told : self._node.committed]:
            self._open = [command for command in self._open if command != entry.command]
            changes = [Change(*change) for change in json.loads(entry.command)]
            self.fresh += [change for change in changes if self._committed.add(change)]
            for change in changes:
                self.log.add(change)
        self._told = max(self._told, self._node.committed)


def _message(label: str, content: Any) -> Any:
    """A message of Raft from its JSON form."""
    made = getattr(messages, label)(*content)
    if isinstance(made, messages.AppendEntries):
        return made._replace(entries=tuple(messages.Entry(*entry) for entry in made.entries))
    return made
