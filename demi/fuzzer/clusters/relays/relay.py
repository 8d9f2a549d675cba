"""Make one relay: the shared fill, the compaction, and the legs that test each server's copy after it."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto

from demi.core.branching import mark_branch_point
from demi.core.clusters.guarantees import CATCH_UP, COMPACTION
from demi.faults.clusters.load import WRITE, quiet_clients
from demi.faults.clusters.points import is_under_way
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.relays.caller import FEW_WRITES, Stretch
from demi.fuzzer.clusters.relays.kills import Kills
from demi.fuzzer.clusters.relays.legs import QUIET_SECONDS, Course, Legs
from demi.fuzzer.clusters.relays.opening import FillPlan, fill, open_relay
from demi.fuzzer.deck import deal
from demi.scheduler.clusters.orders import Inject, Orders, Proceed


class End(Enum):
    """What happens to the carrier at the end of a leg."""

    NOTHING = auto()
    RESTART = auto()
    POWER_LOSS = auto()
    KILL = auto()
    """It is killed between two changes of its files."""
    AGAIN = auto()
    """It has also carried the leg before, and restarts."""


STYLES = {
    (End.KILL, End.NOTHING, End.AGAIN, End.KILL): 3,
    (End.POWER_LOSS, End.RESTART, End.NOTHING): 2,
    (End.NOTHING, End.NOTHING, End.AGAIN, End.RESTART): 1,
}
"""The legs of a relay. The first has a compaction, so the carrier of the second has needed a snapshot. The
weights are guesses."""
SPARE_WRITES = 1_200
MAX_COMPACTIONS = 4
"""A relay reaches further compactions within so many writes, which cost about as much as an ordinary run.
Those come before the legs of its style, and each gets a kill. A style that begins with no kill has one."""
SETTLING_SECONDS = 1.0
"""A server gets so long to finish a compaction that it has begun in the background."""
ANSWER_SECONDS = 0.2
"""After a kill, the write that is under way gets so long to be acknowledged. The restart comes later."""
CUT_INTERVAL = 3
"""In one leg of so many, the servers that go away are cut off and so keep their memory."""


class Relay:
    """One relay, from the start of the cluster to the return of all servers."""

    _legs: Legs

    def __init__(self, run: ClusterRun, course: Course, plan: FillPlan, turn: int) -> None:
        """`turn` counts the relays of lower seeds."""
        self._run = run
        self._draws = run.draws
        self._course = course
        self._plan = plan
        self._ends, turn = deal("relay", STYLES, turn, opens=True)
        self._has_compacted = False
        self._behind: list[str] = []
        """The servers that were away during a compaction."""
        self._kills = Kills(run, turn, has_spare=self._count_spare_compactions() > 0)

    def follow(self) -> Orders[None]:
        run = self._run
        legs, is_served = yield from open_relay(run, self._course)
        self._legs = legs
        is_filled = is_served and (yield from fill(legs, self._plan.shared)).is_read_back
        mark_branch_point(run.world)
        # This is the last input that the relays share, so that the steps up to the checkpoint are recorded.
        yield Inject(quiet_clients(QUIET_SECONDS))
        run.fill = self._plan.writes, self._plan.obstacle
        if is_filled and not legs.has_failed():
            yield from self._run_legs()
        yield from legs.finish()
        yield from run.recover()

    def _run_legs(self) -> Orders[None]:
        legs = self._legs
        if self._plan.compactor in legs.present and self._draws.below(3):
            legs.choose_carrier(self._plan.compactor)
        else:
            legs.choose_carrier(self._draws.choice(legs.present))
        first, *ends = self._ends
        # Some servers cut their log only at the second compaction, and some fail at one after a snapshot.
        spare = self._count_spare_compactions()
        fills = [self._plan.rest, *[self._list_period()] * spare]
        plan = [
            *zip([*[End.KILL] * spare, first], fills, strict=True),
            *((end, ()) for end in ends),
        ]
        earlier_carrier = legs.carrier
        for end, stretches in plan:
            if end is End.AGAIN:
                legs.choose_carrier(earlier_carrier)
            earlier_carrier = legs.carrier
            if not (yield from self._run_leg(end, stretches)):
                return
        if not legs.can_hand_on:
            yield from legs.restart(legs.present)
            yield from self._check(has_restarted=True)

    def _run_leg(self, end: End, stretches: Sequence[Stretch]) -> Orders[bool]:
        """Return whether the servers have then returned all data, and take writes."""
        legs = self._legs
        kills = self._kills
        has_kill = end is End.KILL and legs.can_restart(legs.carrier)
        if has_kill:
            yield from kills.aim_at_carrier(legs.carrier, in_compaction=bool(stretches))
        yield from self._write(stretches)
        if end is not End.POWER_LOSS or not stretches:
            yield from self._write([FEW_WRITES])
        if has_kill and not self._is_carrier_down():
            kills.begin_anew()
        elif has_kill and kills.writes_afterwards:
            yield from legs.await_point()
            if legs.has_failed() or not (yield from legs.serve(WRITE)):
                return False
            yield from self._write([FEW_WRITES])
        elif has_kill:
            # The carrier may have confirmed a write just before the kill, and lost it.
            yield Proceed(ANSWER_SECONDS, is_limit=True)
        if has_kill and legs.away and legs.can_restart(legs.away[0]) and self._draws.below(2):
            yield from kills.aim_at_returning(legs.away[0])
        legs.loses_power = end is End.POWER_LOSS
        restarts = end is not End.NOTHING and not self._is_carrier_down()
        return (yield from self._end_leg(restarts=restarts))

    # ---- writes

    def _count_spare_compactions(self) -> int:
        plan = self._plan
        most = MAX_COMPACTIONS - 1 if self._ends[0] is End.KILL else 1
        return min(most, SPARE_WRITES // max(1, plan.writes)) if plan.rest else 0

    def _list_period(self) -> tuple[Stretch, ...]:
        """Return the stretches that lead from one compaction to the next."""
        return *self._plan.shared, *self._plan.rest

    def _write(self, stretches: Sequence[Stretch]) -> Orders[None]:
        """Fill the servers that are present, unless the carrier has just been killed."""
        legs = self._legs
        if self._is_carrier_down():
            return
        filled = yield from fill(legs, stretches)
        if filled.has_reached_point and not (filled.compactors or self._is_carrier_down()):
            # The point of an earlier leg has hit a companion, without which no write succeeds.
            yield from legs.await_point()
            if not legs.has_failed() and (yield from legs.serve(WRITE)):
                filled = yield from fill(legs, stretches)
        if filled.compactors:
            self._note_compaction()
            if not self._is_carrier_down():
                yield from self._run.work(SETTLING_SECONDS, self._is_carrier_down)

    def _note_compaction(self) -> None:
        self._has_compacted = True
        self._behind = [*self._legs.away]

    def _is_carrier_down(self) -> bool:
        faults = self._run.session.view.faults
        return is_under_way(fault for fault in faults if fault.nodes == (self._legs.carrier,))

    # ---- the end of a leg

    def _end_leg(self, *, restarts: bool) -> Orders[bool]:
        """Test the carrier's copy. Return whether the servers have returned all data, and take writes."""
        legs = self._legs
        carrier = legs.carrier
        has_restarted = self._is_carrier_down() or (restarts and legs.can_restart(carrier))
        if legs.has_failed():
            return False
        if legs.can_hand_on and legs.away:
            prefers_cuts = not self._draws.below(CUT_INTERVAL)
            yield from legs.hand_on(restarts=restarts, prefers_cuts=prefers_cuts)
        else:
            yield from legs.restart([carrier] if restarts else [])
            legs.choose_carrier(self._draws.choice(legs.present))
        return (yield from self._check(has_restarted=has_restarted))

    def _check(self, *, has_restarted: bool) -> Orders[bool]:
        legs = self._legs
        tested = self._run.tested_guarantees
        readers = yield from legs.check()
        if self._has_compacted and has_restarted:
            tested.add(COMPACTION)  # The ending of the run reads all data in any case.
        # Another leader might bring the data back, and so hide that this one has lost it.
        if legs.has_failed() or (legs.course.has_leader and legs.sees_loss()):
            return False
        if not (yield from legs.serve(WRITE)):
            return False
        if not readers and not legs.sees_loss():
            readers = yield from legs.check()
        # A write without those that are now away shows that the others have caught up.
        is_needed = legs.course.has_leader and legs.away
        if any(one in legs.present and (is_needed or one in readers) for one in self._behind):
            tested.add(CATCH_UP)
        yield from legs.await_point()
        return not legs.has_failed()
