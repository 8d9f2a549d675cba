"""Plan the legs of a relay: what happens to each carrier, and where in a compaction a server is killed.

In each *leg*, one server, the *carrier*, has to hand all data on to those that were away (`legs.py`). A
*round* is a leg with a compaction, together with the legs that test the copies which it has left.

A *pair* is two consecutive changes of a server's files, and a trial run has listed the pairs between which a
kill may do harm (`rehearsal.py`). Each compaction costs many writes, so one relay can try only a few of those
kills. The relays of a search therefore take them in turn.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import Enum, auto
from typing import NamedTuple

from demi.core.clusters.guarantees import CATCH_UP, COMPACTION, REMOVALS, RequiredTest
from demi.faults import kinds
from demi.faults.clusters.points import ANY_PAIR, RISKY_PAIR, AtDiskCall
from demi.fuzzer.clusters.chain_faults import DeclaredFaults
from demi.fuzzer.clusters.relays.opening import FillPlan, Pair, RiskyPairs
from demi.scheduler.strategies.base import Draws

MAX_FINAL_KILLS = 2
"""A relay ends with at most so many legs of listed kills, to leave time for chains. It is a guess."""
MOST_PAIRS = 8
"""A kill that aims at no listed pair hits one of the first so many pairs of a compaction."""
ROUTINE_STEPS = 2
"""Such a kill first watches so many ordinary writes, so that it can leave out the pairs that they make."""
UNDISTURBED_COMPACTION = RequiredTest(COMPACTION, "restarted a server after a whole compaction")
UNDISTURBED_CATCH_UP = RequiredTest(CATCH_UP, "tested the copy of a server that has caught up")
REMOVAL_BEHIND_DRAFT = RequiredTest(
    REMOVALS, "removed a value that a killed server still had in a temporary file"
)


class End(Enum):
    """What happens to the carrier at the end of a leg."""

    NOTHING = auto()
    RESTART = auto()
    """It restarts, unless a kill has just done that."""
    POWER_LOSS = auto()
    ORDERLY_STOP = auto()
    """It gets SIGTERM right after a write, before it has learnt that this was committed."""


class Carrier(Enum):
    """Which server carries a leg."""

    RETURNED = auto()
    """The one that has just returned. In the first leg, it is the server whose compaction was watched."""
    SAME = auto()
    """The one that has carried the leg before."""
    LEADER = auto()
    """The one that has served the latest write."""
    KILLED = auto()
    """The one that a fault point has killed in an earlier leg, and that has been down since."""


class Leg(NamedTuple):
    """One leg of a relay.

    Attributes:
        end: What happens to the carrier before it hands the data on.
        carrier: Which server that is.
        has_compaction: Whether its writes go on until a server compacts its files.
        kill: The point at which the carrier is killed during those writes.
        writes_after_kill: Whether it then takes more writes and restarts again before it hands on. That shows
            a start which leaves its memory or its files wrong. But the others then give it back what the kill
            itself has lost, so both cases are needed.
        returning_kill: The point at which a server is killed that returns at the end of the leg.
        cuts_off: Whether the servers that go away are cut off, and so keep their memory and their open files.
        strands: Whether a leader among those gets writes that it cannot commit.
        splits_request: Whether its last write arrives in two parts.
        stays_away: Whether the carrier goes away after its kill, so that the others remove values without it.
        cuts_transfer: Whether the connections break on which a returning server is being sent data.
    """

    end: End
    carrier: Carrier = Carrier.RETURNED
    has_compaction: bool = False
    kill: AtDiskCall | None = None
    writes_after_kill: bool = False
    returning_kill: AtDiskCall | None = None
    cuts_off: bool = False
    strands: bool = False
    splits_request: bool = False
    stays_away: bool = False
    cuts_transfer: bool = False

    def list_tests(self, *, has_returning: bool) -> Iterator[RequiredTest]:
        """Yield what this leg does for the table of guarantees, once the rest of its relay has passed.

        `has_returning` says whether any server is away, and so returns at the end of the leg.
        """
        if self.stays_away:
            yield REMOVAL_BEHIND_DRAFT
        elif self.kill is not None and self.kill.pair:
            then = "written more" if self.writes_after_kill else "read its copy"
            yield RequiredTest(
                COMPACTION, f"killed a server between `{self.kill.pair}`, and {then}"
            )
        elif self.kill is None and self.has_compaction and self.end is End.NOTHING:
            yield UNDISTURBED_COMPACTION
        # No later leg tests the server that returns after such a kill.
        is_final_kill = self.kill is not None and not self.writes_after_kill
        if has_returning and self.returning_kill is not None:
            pair = self.returning_kill.pair
            yield RequiredTest(CATCH_UP, f"killed a returning server between `{pair}`")
        elif has_returning and self.has_compaction and not is_final_kill:
            yield UNDISTURBED_CATCH_UP


AFTER_OPENING = Leg(End.RESTART), Leg(End.RESTART)
"""These test the files of the server that has caught up, and of the former leader, whose log has had to give
up some writes."""
UNDISTURBED_ROUND = (
    Leg(End.NOTHING, has_compaction=True),
    Leg(End.NOTHING, cuts_off=True),
    Leg(End.RESTART, Carrier.SAME),
    Leg(End.RESTART),
)
"""The server that has compacted hands on from its memory, and so does the one that has caught up. Then both
do so from their files."""


def plan_legs(
    plan: FillPlan, turn: int, draws: Draws, *, can_hand_on: bool, can_remove: bool = False
) -> list[Leg]:
    """Return the legs of a relay.

    It begins with an *opening*, which is the round of its first compaction. If further compactions are cheap
    enough, a round without a kill follows, and then some *final kills*, each in a compaction of its own.

    Args:
        turn: The number of relays with lower seeds, which selects the kills.
        can_hand_on: Whether a majority goes on without any one server.
        can_remove: Whether the workload removes values.
    """
    if not plan.rest:
        # An ordinary write has few pairs. One between its parts leaves a torn record for later writes.
        point = AtDiskCall(ANY_PAIR, nth=1 + draws.below(2))
        first = Leg(End.RESTART, kill=point, writes_after_kill=turn % 2 == 1)
        return [first, Leg(End.NOTHING, cuts_off=True, strands=True), *UNDISTURBED_ROUND[2:]]
    openings = [[leg, *AFTER_OPENING] for leg in list_openings(plan.pairs)]
    kills = list_final_kills(plan.pairs)
    spare = plan.spare_compactions
    removals = list_removal_round(plan) if can_hand_on and can_remove else []
    others = [[*UNDISTURBED_ROUND], *([leg] for leg in kills), *filter(None, [removals])]
    # With few compactions, the relays share out the rounds that one of them would otherwise make.
    if not spare:
        further = _draw_further_leg(plan.pairs, turn // (len(openings) + len(others) + 1), draws)
        rounds = [*openings, *others, [further]]
        return rounds[turn % len(rounds)]
    opening, *rest = openings[(turn if can_hand_on else turn // 2) % len(openings)]
    if turn % 2 and not can_hand_on:
        # A server is then away only through the first compaction, and must also catch up undisturbed.
        opening = opening._replace(returning_kill=None, cuts_transfer=False)
    if spare == 1:
        return [opening, *rest, *others[turn % len(others)]]
    count = min(MAX_FINAL_KILLS, spare - 1, len(kills))
    last = [kills[(turn * count + index) % len(kills)] for index in range(count)]
    if turn % 2:
        last.append(_draw_further_leg(plan.pairs, turn // 2, draws))
    else:
        last += removals
    return [opening, *rest, *UNDISTURBED_ROUND, *last]


def add_listed_faults(legs: list[Leg], declared: DeclaredFaults, turn: int) -> list[Leg]:
    """Add a leg for each further fault of a target that only a server's own copy can show.

    Elsewhere such a fault hits at no particular moment, and the peers repair what it has done.
    """
    added = []
    if declared.has_kind(kinds.TERMINATE):
        # A follower has more to lose, since it holds writes that it has confirmed but not applied.
        carrier = Carrier.LEADER if turn % 3 == 2 else Carrier.RETURNED
        added.append(Leg(End.ORDERLY_STOP, carrier))
    if declared.has_kind(kinds.PIECES):
        added.append(Leg(End.NOTHING, splits_request=True))
    # Whatever follows a power loss may be only possible.
    position = len(legs) - (legs[-1].end is End.POWER_LOSS)
    return [*legs[:position], *added, *legs[position:]]


def list_required_tests(
    plan: FillPlan, *, has_returning: bool, removes_in_absence: bool = False
) -> set[RequiredTest]:
    """Return what the relays of a search test between them, if they reach a compaction.

    `removes_in_absence` says whether values can be removed while any one server is away.
    """
    removals = list_removal_round(plan) if removes_in_absence else []
    legs = *list_openings(plan.pairs), *UNDISTURBED_ROUND, *list_final_kills(plan.pairs), *removals
    return {test for leg in legs for test in leg.list_tests(has_returning=has_returning)}


def list_openings(pairs: RiskyPairs) -> list[Leg]:
    """Return the legs for a relay's first compaction, whose carrier takes further writes after its kill.

    Its log then has only entries of the present leader, so no conflict makes it rewrite what its start has
    left wrong.
    """
    return [
        Leg(
            End.RESTART,
            has_compaction=True,
            kill=_aim(pairs.compacting, index),
            writes_after_kill=True,
            returning_kill=_aim(pairs.catching_up, index),
            cuts_off=True,
            strands=True,
            cuts_transfer=True,
        )
        for index in range(max(1, len(pairs.compacting), len(pairs.catching_up)))
    ]


def list_final_kills(pairs: RiskyPairs) -> list[Leg]:
    """Return a leg for each pair of a later compaction, whose carrier hands on right after its kill."""
    listed = pairs.compacting_again or pairs.compacting
    return [
        Leg(End.RESTART, has_compaction=True, kill=_aim(listed, index))
        for index in range(len(listed))
    ]


def list_removal_round(plan: FillPlan) -> list[Leg]:
    """Return the legs in which values are removed that a killed server still has in a temporary file.

    A server that returned at once would replace that file before any removal. So would one that got the
    snapshot of the same compaction, which is why the others compact again if the relay can afford that.
    """
    if not plan.pairs.drafting:
        return []
    return [
        Leg(End.NOTHING, has_compaction=True, kill=_aim(plan.pairs.drafting, 0), stays_away=True),
        Leg(End.NOTHING, has_compaction=plan.spare_compactions > 0),
        Leg(End.RESTART, Carrier.KILLED),
    ]


def _aim(pairs: Sequence[Pair], turn: int) -> AtDiskCall | None:
    """Return the fault point for the pair whose turn it is, or None if there are no pairs."""
    if not pairs:
        return None
    pair = pairs[turn % len(pairs)]
    return AtDiskCall(RISKY_PAIR, pair=pair.text, in_one_step=pair.is_in_one_step)


def _draw_further_leg(pairs: RiskyPairs, turn: int, draws: Draws) -> Leg:
    """Return a power loss right after a leader's compaction, or a kill at a pair that is not listed.

    A later compaction may have further pairs, and a start may stumble over a temporary file.
    """
    if turn % 2:
        return Leg(End.POWER_LOSS, Carrier.LEADER, has_compaction=True)
    call, nth = draws.choice([(RISKY_PAIR, 1), (ANY_PAIR, 1 + draws.below(MOST_PAIRS))])
    listed = tuple(pair.text for pair in (*pairs.compacting, *pairs.compacting_again))
    point = AtDiskCall(call, nth=nth, before=listed, routine_steps=ROUTINE_STEPS)
    return Leg(End.RESTART, Carrier.LEADER, has_compaction=True, kill=point)
