"""Gossip between SCL proxies: each sends a digest of its log, and the others reply with what it lacks.

No proxy waits for another, so each side of a partition carries on with what it knows.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any, Protocol

from demi.targets.sdn.controllers.interface import Between
from demi.targets.sdn.scl.link_log import Change, LinkLog

PERIOD = 5.0  # seconds between two digests; each makes a run longer


class Sharing(Protocol):
    """The protocol by which a proxy shares link changes with the other proxies.

    Attributes:
        log: All changes that it has learned.
        fresh: Changes ready for its controller; the proxy removes them.
        sent: Messages for other proxies; the proxy removes them.
    """

    log: LinkLog
    fresh: list[Change]
    sent: list[tuple[str, Between]]

    def start(self, now: float, again: bool) -> None:
        """Initialize the state, at first start or, if `again` is set, after a crash."""

    def report(self, now: float, changes: Sequence[Change]) -> None:
        """Take link changes that a switch agent has reported."""

    def hear(self, now: float, name: str, said: Any) -> None:
        """Handle the decoded content of a datagram from the proxy `name`."""

    def deadline(self) -> float:
        """Return the time at which `tick` must next be called."""

    def tick(self, now: float) -> None:
        """Do the periodic work that is due at `now`."""


def between(label: str, content: object) -> Between:
    """Encode a labelled JSON message from one proxy to another."""
    return Between(json.dumps([label, content]).encode(), label=label)


class Gossip:
    """A `Sharing` strategy that gossips with the proxies `others`. `gap` enables a bug of `LinkLog`."""

    def __init__(self, others: Sequence[str], gap: bool = False) -> None:
        self._others = others
        self._gap = gap
        self.start(0.0, False)

    def start(self, now: float, again: bool) -> None:
        """Start with an empty log, and schedule the first digest."""
        self.log = LinkLog(self._gap)
        self.fresh: list[Change] = []
        self.sent: list[tuple[str, Between]] = []
        self._due = now + PERIOD

    def report(self, now: float, changes: Iterable[Change]) -> None:
        """Add link changes to the log, and queue those that are the newest of their port."""
        self.fresh += [change for change in changes if self.log.add(change)]

    def hear(self, now: float, name: str, said: Any) -> None:
        """Add the changes that another proxy sent, or answer its digest with those it lacks."""
        label, content = said
        if label == "lacking":
            self.report(now, [Change(*change) for change in content])
        elif lacking := list(self.log.lacking(content)):
            self.sent.append((name, between("lacking", lacking)))

    def deadline(self) -> float:
        """Return when the next digest is due."""
        return self._due

    def tick(self, now: float) -> None:
        """Send this log's digest to every other proxy."""
        self._due = now + PERIOD
        self.sent += [(name, between("digest", self.log.digest())) for name in self._others]
