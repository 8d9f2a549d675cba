"""Choose between which two changes of its files a relay kills a server, and what follows the kill.

A search reaches only few compactions. So the kills of one relay take the pairs of changes in turn, and
each relay begins at another pair.
"""

from __future__ import annotations

from demi.faults.clusters.point_remarks import REACHED
from demi.faults.clusters.points import ANY_PAIR, RISKY_PAIR, AtDiskCall, read_pair
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.deck import deal
from demi.scheduler.clusters.orders import Inject, Orders

PAIRS = {(RISKY_PAIR, 1): 3, (RISKY_PAIR, 2): 2, (RISKY_PAIR, 3): 2, (ANY_PAIR, 0): 1}
MOST_PAIRS = 8
"""Which of the new pairs of changes a kill falls between, where 0 is any. A compaction has few risky ones."""
ROUTINE_STEPS = 2
"""A kill that is meant for a snapshot leaves out the pairs of so many ordinary writes."""


class Kills:
    """The fault points of one relay. `turn` counts the relays of lower seeds that have kills.

    Attributes:
        writes_afterwards: Whether a killed carrier takes more writes and restarts again before it hands on.
            That shows a start which leaves its memory or its files wrong. But the others then give it back
            what the kill itself has lost, so both cases are needed.
    """

    def __init__(self, run: ClusterRun, turn: int) -> None:
        self._run = run
        self._pair, _ = deal("pair of changes", PAIRS, turn, opens=True)
        self.writes_afterwards = turn % 2 == 1
        self._forgotten = 0

    def aim_at_carrier(self, server: str, *, in_compaction: bool) -> Orders[None]:
        if in_compaction:
            yield from self._set_point(server, self._pair, ROUTINE_STEPS)
            self._pair = RISKY_PAIR, max(1, self._pair[1])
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
        self._pair = RISKY_PAIR, 1
        self.writes_afterwards = not self.writes_afterwards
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
