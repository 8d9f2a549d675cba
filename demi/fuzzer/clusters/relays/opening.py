"""Begin a relay: send a minority away, and fill the others.

A *fill* is a long series of writes, which goes on until a server compacts its files. It is made in
*stretches*, after each of which the data is read back. Nothing here depends on the seed of the run, so all
relays of a search can continue from one checkpoint of it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from demi.faults.clusters.load import WRITE
from demi.faults.clusters.points import FailingCall
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.opening import await_work
from demi.fuzzer.clusters.relays.caller import Filled, Stretch
from demi.fuzzer.clusters.relays.legs import Course, Legs
from demi.scheduler.clusters.instructions import Instructions

ENDS_IN_FAILURE = "then the run ended in a failure"
SPARE_WRITES = 1_200
"""A relay reaches further compactions within so many writes, which cost about as much as an ordinary run."""
MAX_INTERRUPTIONS = 3
"""A stretch is given up once so many of its writes have failed. An election may cost one."""


class Pair(NamedTuple):
    """Two consecutive changes of a server's files.

    Attributes:
        text: The two changes, as the table of guarantees names them.
        is_in_one_step: Whether the server makes both in response to one event. A log that is replaced twice
            in one step belongs to a compaction, whereas in two steps it may be two ordinary writes.
    """

    text: str
    is_in_one_step: bool


class RiskyPairs(NamedTuple):
    """The pairs of changes of its files between which a kill may harm a server (`rehearsal.py`).

    Attributes:
        victim: The server whose compaction was watched, and which the relays will kill.
        compacting: The pairs that it makes in its first compaction.
        catching_up: The pairs that another server makes when it returns after that compaction.
        compacting_writes: The writes of the victim's compactions, which a relay can fail.
        catching_up_writes: Those of the server that returns.
        compacting_again: The pairs of the victim's second compaction, which also has an old snapshot to
            remove. There are none if a relay cannot afford a second one.
        drafting: The pair that ends the first temporary file of the victim's compaction, if it has one.
    """

    victim: str = ""
    compacting: tuple[Pair, ...] = ()
    catching_up: tuple[Pair, ...] = ()
    compacting_again: tuple[Pair, ...] = ()
    compacting_writes: tuple[FailingCall, ...] = ()
    catching_up_writes: tuple[FailingCall, ...] = ()
    drafting: tuple[Pair, ...] = ()


class FillPlan(NamedTuple):
    """How a relay gets to a compaction. A trial run, the *pilot*, has found that out (`pilot.py`).

    Attributes:
        shared: The stretches that all relays have in common. They end shortly before the compaction.
        rest: The stretches during which the compaction is due. It is empty if the pilot has seen none.
        inputs: How many inputs and faults a run has had at the end of the shared part.
        writes: How many writes the pilot has made up to the compaction, or in all if none came.
        compactor: The server that has compacted its files first.
        obstacle: Why the pilot has stopped early without a compaction.
        pairs: The moments at which the relays kill a server.
    """

    shared: tuple[Stretch, ...] = ()
    rest: tuple[Stretch, ...] = ()
    inputs: int = 0
    writes: int = 0
    compactor: str = ""
    obstacle: str = ""
    pairs: RiskyPairs = RiskyPairs()

    @property
    def period(self) -> tuple[Stretch, ...]:
        """The stretches that lead from one compaction to the next."""
        return *self.shared, *self.rest

    @property
    def spare_compactions(self) -> int:
        """How many compactions a relay can afford after its first."""
        return SPARE_WRITES // max(1, self.writes)


SETTLING_SECONDS = 1.0
"""A server gets so long to finish a compaction that it has begun in the background."""


def open_relay(run: ClusterRun, course: Course) -> Instructions[tuple[Legs, bool]]:
    """Wait until the cluster works, and send a minority away.

    Return the record of who is away, and whether the other servers take writes.
    """
    yield from await_work(run)
    legs = Legs(run, course)
    is_served = yield from legs.begin()
    if is_served:  # Those that are away keep what is now removed, and the first snapshot lacks it.
        yield from legs.remove_values()
    return legs, is_served


def fill(legs: Legs, stretches: Sequence[Stretch]) -> Instructions[Filled]:
    """Make the writes of some stretches, up to a compaction, a fault point or a failure.

    A stretch whose write fails is continued once the servers take writes again. Return how the last stretch
    has ended, with the number of writes in all of them.
    """
    last = Filled(is_read_back=True)
    total = 0
    for stretch in stretches:
        left = stretch.writes
        for _ in range(MAX_INTERRUPTIONS):
            last = yield from legs.caller.fill(stretch._replace(writes=left))
            left -= last.writes
            total += last.writes
            legs.missed_writes = 0 if last.compactors else legs.missed_writes + last.writes
            is_ended = last.compactors or last.has_reached_point or legs.has_failed()
            if last.is_read_back or is_ended:
                break
            if not (yield from legs.serve(WRITE)):
                break
        if not last.is_read_back or legs.has_failed():
            break
    return last._replace(writes=total)
