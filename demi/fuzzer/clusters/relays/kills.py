"""Choose between which two changes of its files a relay kills a server, and what follows the kill.

A search reaches only few compactions. So the kills of one relay take the pairs of changes in turn, and
each relay skips another number of them. One with a spare compaction begins with the first risky pair, where
a snapshot is overwritten in place or a log is cut too early.
"""

from __future__ import annotations

from demi.faults.clusters.point_remarks import REACHED
from demi.faults.clusters.points import ANY_PAIR, RISKY_PAIR, AtDiskCall, read_pair
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.deck import deal
from demi.scheduler.clusters.orders import Inject, Orders

FIRST_PAIR = RISKY_PAIR, 1
PAIRS = {FIRST_PAIR: 3, (RISKY_PAIR, 2): 2, (RISKY_PAIR, 3): 2, (ANY_PAIR, 0): 1}
MOST_PAIRS = 8
"""Which of the new pairs of changes a kill falls between, where 0 is any. A compaction has few risky ones."""
ROUTINE_STEPS = 2
"""A kill that is meant for a snapshot leaves out the pairs of so many ordinary writes."""


class Kills:
    """The fault points of one relay. `turn` counts the relays of its style that have lower seeds.

    Attributes:
        writes_afterwards: Whether a killed carrier takes more writes and restarts again before it hands on.
            That shows a start which leaves its memory or its files wrong. But the others then give it back
            what the kill itself has lost, so both cases are needed.
    """

    def __init__(self, run: ClusterRun, turn: int, *, has_spare: bool) -> None:
        self._run = run
        dealt, _ = deal("pair of changes", PAIRS, turn, opens=True)
        self._pair = FIRST_PAIR if has_spare else dealt
        self._next_pair = dealt
        self._next_writes_afterwards = turn % 2 == 1
        # A log that is cut too early shows only if the carrier hands on at once.
        self._is_opening = has_spare
        self.writes_afterwards = False
        self._forgotten = 0

    def aim_at_carrier(self, server: str, *, in_compaction: bool) -> Orders[None]:
        if in_compaction:
            self.writes_afterwards = self._next_writes_afterwards and not self._is_opening
            self._is_opening = False
            yield from self._set_point(server, self._pair, ROUTINE_STEPS)
            self._pair = self._next_pair
            self._next_pair = RISKY_PAIR, max(1, self._pair[1])
        else:
            # An ordinary write has few pairs. One between its parts leaves a torn record for later writes.
            self.writes_afterwards = True
            yield from self._set_point(server, (ANY_PAIR, 1 + self._run.draws.below(2)), 0)

    def aim_at_returning(self, server: str) -> Orders[None]:
        """The point strikes while that server catches up."""
        pair = self._run.draws.weighted_choice(PAIRS.items())
        yield from self._set_point(server, pair, ROUTINE_STEPS)

    def begin_anew(self) -> None:
        """Note that a point was not reached. The pairs have then run out, and get the other case."""
        self._pair = FIRST_PAIR
        self._next_pair = FIRST_PAIR
        self._next_writes_afterwards = not self._next_writes_afterwards
        self._forgotten = len(self._list_reached())

    def _list_reached(self) -> list[str]:
        _, _, output = self._run.session.log.read_since(None)
        lines = (line for _, lines, _ in output for line in lines)
        return [read_pair(line) for line in lines if line.startswith(REACHED)]

    def _set_point(self, server: str, pair: tuple[str, int], routine_steps: int) -> Orders[None]:
        call, nth = pair
        nth = nth or 1 + self._run.draws.below(MOST_PAIRS)
        used = tuple(dict.fromkeys(self._list_reached()[self._forgotten :]))
        yield Inject(AtDiskCall(call, nth=nth, before=used, routine_steps=routine_steps).at(server))
