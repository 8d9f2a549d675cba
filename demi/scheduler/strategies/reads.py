"""Let an asyncio service read a message in two parts, or two messages together, as TCP may deliver them.

Only what a library reads is affected. The stand-ins that a target defines for servers and clients
often take one read for one message, and showing that would help nobody.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from demi.core.events import INTERRUPT, Event, Kind
from demi.core.world import READ, SupportsLoopTurns
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.wrappers import Anchor, InputNumbers, Inserter


class ReadSplitter(Inserter):
    """A strategy that splits the message at an anchor: after its first byte, before its last, or anywhere."""

    def __init__(
        self, inner: Strategy, anchor: Anchor, draws: Draws, numbers: InputNumbers
    ) -> None:
        super().__init__(inner, 1, draws, numbers)
        self._anchor = anchor

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """Insert the input that splits the chosen message, if it is the one at the anchor."""
        loops, draws = cast(SupportsLoopTurns, self._world), self._draws
        if not (self._anchor.is_reached(self._world, event) and loops.is_read_by_library(event)):
            return event
        size = len(loops.packet(event).data)
        first = 1 + draws.below(size - 1) if draws.below(2) else draws.choice((1, -1))
        return self._insert(INTERRUPT, {READ: first}, event) if size > 1 else event


class ReadJoiner(Inserter):
    """A strategy that holds the message at an anchor until it can be read together with the next one."""

    def __init__(
        self, inner: Strategy, anchor: Anchor, draws: Draws, numbers: InputNumbers
    ) -> None:
        super().__init__(inner, 1, draws, numbers)
        self._anchor = anchor

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """Join the chosen message with its successor, or let another event go first that may send one."""
        loops = cast(SupportsLoopTurns, self._world)
        if not (self._anchor.is_reached(self._world, event) and loops.is_read_by_library(event)):
            return event
        following = loops.next_on_stream(event)
        if following is not None:
            return self._insert(INTERRUPT, {READ: 0}, event, following)
        others = [other for other in enabled if other != event and other[0] != Kind.TIMER]
        return self._draws.choice(others) if others else event
