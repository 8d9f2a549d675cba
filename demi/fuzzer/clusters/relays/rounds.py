"""Plan the legs of a relay: what happens to each carrier, and where in a compaction a server is killed.

A *round* is a leg with a compaction, and the legs that test the copies which it has left. A search reaches
only few compactions, so its relays take the pairs of the rehearsal in turn, with two rounds for each.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import Enum, auto
from typing import NamedTuple

from demi.core.clusters.guarantees import CATCH_UP, COMPACTION, RequiredTest
from demi.faults.clusters.points import ANY_PAIR, RISKY_PAIR, AtDiskCall
from demi.fuzzer.clusters.relays.opening import FillPlan, Pair, RiskyPairs
from demi.scheduler.strategies.base import Draws

SPARE_WRITES = 1_200
"""A relay reaches further compactions within so many writes, which cost about as much as an ordinary run."""
MOST_PAIRS = 8
"""A kill at any pair of a compaction falls between one of its first so many."""
ROUTINE_STEPS = 2
"""It leaves out the pairs of so many ordinary writes."""
UNDISTURBED_CATCH_UP = RequiredTest(CATCH_UP, "tested the copy of a server that has caught up")


class End(Enum):
    """What happens to the carrier at the end of a leg."""

    NOTHING = auto()
    RESTART = auto()
    """It restarts, unless a kill has just done that."""
    POWER_LOSS = auto()


class Carrier(Enum):
    """Which server carries a leg."""

    RETURNED = auto()
    """The one that has just returned. In the first leg, it is the victim of the rehearsal."""
    SAME = auto()
    LEADER = auto()


class Leg(NamedTuple):
    """One leg of a relay.

    Attributes:
        has_compaction: Whether its writes go on until a server compacts its files.
        kill: The point at which the carrier is killed during those writes.
        writes_after_kill: Whether it then takes more writes and restarts again before it hands on. That shows
            a start which leaves its memory or its files wrong. But the others then give it back what the kill
            itself has lost, so both cases are needed.
        returning_kill: The point at which a server is killed that returns at the end of the leg.
        cuts_off: Whether the servers that go away are cut off, and so keep their memory and their open files.
        strands: Whether a leader among those gets writes that it cannot commit.
    """

    end: End
    carrier: Carrier = Carrier.RETURNED
    has_compaction: bool = False
    kill: AtDiskCall | None = None
    writes_after_kill: bool = False
    returning_kill: AtDiskCall | None = None
    cuts_off: bool = False
    strands: bool = False

    def list_tests(self, *, has_returning: bool) -> Iterator[RequiredTest]:
        """Yield what this leg does for the table of guarantees, once the rest of its relay has passed."""
        if self.kill is not None and self.kill.pair:
            then = "written more" if self.writes_after_kill else "read its copy"
            yield RequiredTest(
                COMPACTION, f"killed a server between `{self.kill.pair}`, and {then}"
            )
        if has_returning and self.returning_kill is not None:
            pair = self.returning_kill.pair
            yield RequiredTest(CATCH_UP, f"killed a returning server between `{pair}`")
        elif has_returning and self.has_compaction and not self.writes_after_kill:
            yield UNDISTURBED_CATCH_UP


FIRST_STARTS = Leg(End.RESTART), Leg(End.RESTART)
"""These test the files of the server that has caught up, and of the one that has compacted undisturbed."""
MEMORY_THEN_FILES = (
    Leg(End.NOTHING, cuts_off=True, strands=True),
    Leg(End.RESTART, Carrier.SAME),
    Leg(End.RESTART),
)
"""The server that has caught up hands on from its memory, and then from its files. The last carrier is the
former leader, whose log has had to give up those writes."""


def plan_legs(plan: FillPlan, turn: int, draws: Draws, *, can_hand_on: bool) -> list[Leg]:
    """Return the legs of a relay. `turn` counts the relays of lower seeds."""
    if not plan.rest:
        # An ordinary write has few pairs. One between its parts leaves a torn record for later writes.
        point = AtDiskCall(ANY_PAIR, nth=1 + draws.below(2))
        first = Leg(End.RESTART, kill=point, writes_after_kill=turn % 2 == 1)
        return [first, *MEMORY_THEN_FILES]
    rounds = list_rounds(plan.pairs)
    spare = SPARE_WRITES // max(1, plan.writes)
    if not spare:
        passes, index = divmod(turn, len(rounds) + 1)
        if index < len(rounds):
            return rounds[index]
        return [_draw_further_leg(plan.pairs, passes, draws), *MEMORY_THEN_FILES]
    # Without a hand-over, a server is away only through the first compaction, so each round must come first.
    index = (2 * turn if can_hand_on else turn) % len(rounds)
    legs = [*rounds[index], *rounds[(index + 1) % len(rounds)]]
    if spare > 1 and turn % 2:
        legs.append(_draw_further_leg(plan.pairs, turn // 2, draws))
    return legs


def list_rounds(pairs: RiskyPairs) -> list[list[Leg]]:
    """Return the rounds that a search has to make.

    They come in twos, as a relay makes them. The one with further writes is first. The log then has only
    entries of the present leader, so no conflict makes the server rewrite what its start has left wrong. The
    other takes the next pair, since most mistakes show after either kind of kill.
    """
    rounds = []
    for index in range(max(1, len(pairs.compacting), len(pairs.catching_up))):
        later = Leg(
            End.RESTART,
            has_compaction=True,
            kill=_aim(pairs.compacting, index),
            writes_after_kill=True,
            returning_kill=_aim(pairs.catching_up, index),
            cuts_off=True,
        )
        at_once = Leg(End.RESTART, has_compaction=True, kill=_aim(pairs.compacting, index + 1))
        rounds += [[later, *FIRST_STARTS], [at_once, *MEMORY_THEN_FILES]]
    return rounds


def _aim(pairs: Sequence[Pair], turn: int) -> AtDiskCall | None:
    if not pairs:
        return None
    pair = pairs[turn % len(pairs)]
    return AtDiskCall(RISKY_PAIR, pair=pair.text, in_one_step=pair.is_in_one_step)


def _draw_further_leg(pairs: RiskyPairs, turn: int, draws: Draws) -> Leg:
    """Return a power loss right after a leader's compaction, or a kill at a pair that is not listed.

    A later compaction may have pairs that the first has not, and a start may stumble over a temporary file.
    """
    if turn % 2:
        return Leg(End.POWER_LOSS, Carrier.LEADER, has_compaction=True)
    call, nth = draws.choice([(RISKY_PAIR, 1), (ANY_PAIR, 1 + draws.below(MOST_PAIRS))])
    listed = tuple(pair.text for pair in pairs.compacting)
    point = AtDiskCall(call, nth=nth, before=listed, routine_steps=ROUTINE_STEPS)
    return Leg(End.RESTART, Carrier.LEADER, has_compaction=True, kill=point)
