"""Make one relay: the shared fill, the compaction, and the legs that test each server's copy after it.

In each *leg*, the servers that are present take writes. Then one of them, the *carrier*, has to hand all data
on to those that were away (`legs.py`). `rounds.py` plans the legs, and this module carries them out. It also
notes which rows of the table of guarantees the run could have broken.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.branching import mark_branch_point
from demi.core.clusters.guarantees import CATCH_UP, COMPACTION, DURABILITY, REMOVALS, RequiredTest
from demi.faults.clusters.load import WRITE, quiet_clients
from demi.faults.clusters.points import AtDiskCall, is_under_way
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.relays.caller import FEW_WRITES, Stretch
from demi.fuzzer.clusters.relays.legs import ANSWER_SECONDS, QUIET_SECONDS, Course, Legs
from demi.fuzzer.clusters.relays.opening import (
    ENDS_IN_FAILURE,
    SETTLING_SECONDS,
    FillPlan,
    fill,
    open_relay,
)
from demi.fuzzer.clusters.relays.rounds import (
    Carrier,
    End,
    Leg,
    add_listed_faults,
    list_required_tests,
    plan_legs,
)
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed

OWN_COPIES = RequiredTest(DURABILITY, "tested each server's own copy")


class Relay:
    """One relay, from the start of the cluster to the return of all servers."""

    _legs: Legs

    def __init__(self, run: ClusterRun, course: Course, plan: FillPlan, turn: int) -> None:
        """`turn` is the number of relays with lower seeds. It selects the kills that this one makes."""
        self._run = run
        self._course = course
        self._plan = plan
        self._turn = turn
        self._stretches = plan.rest
        """The writes that lead to the next compaction."""
        self._has_compacted = False
        self._behind: list[str] = []
        """The servers that were away during a compaction."""
        self._tests: set[RequiredTest] = set()
        """The tests that the legs so far have begun. They count only if the remaining legs pass too."""

    def follow(self) -> Instructions[None]:
        """Yield the orders of the relay, up to the cluster's recovery."""
        run = self._run
        plan = self._plan
        # If the pilot has seen a compaction, only a failure can keep this run from seeing it too.
        run.fill = plan.writes, ENDS_IN_FAILURE if plan.compactor else plan.obstacle
        legs, is_served = yield from open_relay(run, self._course)
        self._legs = legs
        if plan.rest:
            run.tests_required |= list_required_tests(
                plan,
                has_returning=bool(legs.away),
                removes_in_absence=legs.can_hand_on and legs.can_remove,
            )
        is_filled = False
        if is_served:
            filled = yield from fill(legs, plan.shared)
            is_filled = filled.is_read_back
        mark_branch_point(run.world)
        # This is the last input that the relays share, so that the steps up to the checkpoint are recorded.
        yield Inject(quiet_clients(QUIET_SECONDS))
        if is_filled and not legs.has_failed():
            has_passed = yield from self._run_legs()
            if has_passed:
                run.tests_made |= self._tests
                yield from legs.queue_writes()
        # A cluster that may stop without a server has then had all the legs that it allows.
        if not legs.has_failed():
            run.tests_made.add(OWN_COPIES)
        yield from legs.finish()
        yield from run.recover()

    def _run_legs(self) -> Instructions[bool]:
        """Carry out the planned legs, and return whether all data was read back after each of them."""
        legs = self._legs
        draws = self._run.draws
        victim = self._plan.pairs.victim or self._plan.compactor
        legs.choose_carrier(victim or draws.choice(legs.present))
        earlier_carrier = killed = legs.carrier
        planned = plan_legs(
            self._plan, self._turn, draws, can_hand_on=legs.can_hand_on, can_remove=legs.can_remove
        )
        for leg in add_listed_faults(planned, self._course.declared, self._turn):
            if leg.carrier is Carrier.SAME:
                legs.choose_carrier(earlier_carrier)
            elif leg.carrier is Carrier.LEADER:
                legs.choose_carrier(legs.caller.server)
            elif leg.carrier is Carrier.KILLED:
                legs.choose_carrier(killed)
            elif leg.has_compaction and not legs.can_hand_on:
                legs.choose_carrier(victim)
            earlier_carrier = legs.carrier
            killed = legs.carrier if leg.stays_away else killed
            if not (yield from self._run_leg(leg)):
                return False
        if legs.can_hand_on:
            return True
        legs.stops_orderly = False
        yield from legs.restart(legs.present)
        return (yield from self._check(has_restarted=True))

    def _run_leg(self, leg: Leg) -> Instructions[bool]:
        """Carry out one leg. Return whether the servers have then returned all data, and take writes."""
        legs = self._legs
        self._tests.update(leg.list_tests(has_returning=bool(legs.away)))
        yield from self._set_point(leg.kill, legs.carrier)
        if leg.has_compaction:
            yield from self._write(self._stretches)
            self._stretches = self._plan.period
        if leg.end is not End.POWER_LOSS:
            yield from self._write([FEW_WRITES])
            yield from self._remove_values()
        if leg.splits_request:
            yield from legs.caller.ask_in_pieces(legs.caller.server, WRITE)
        if leg.end is End.ORDERLY_STOP:
            yield from legs.caller.ask(legs.caller.server, WRITE)
        if self._is_carrier_down() and not (yield from self._follow_kill(leg)):
            return False
        if legs.away:
            yield from self._set_point(leg.returning_kill, legs.away[0])
        legs.loses_power = leg.end is End.POWER_LOSS
        legs.stops_orderly = leg.end is End.ORDERLY_STOP
        legs.cuts_transfers = leg.cuts_transfer
        has_passed = yield from self._end_leg(leg)
        legs.cuts_transfers = False
        if has_passed and leg.stays_away:
            yield from legs.remove_values()
        return has_passed

    def _set_point(self, point: AtDiskCall | None, server: str) -> Instructions[None]:
        """Arrange for a server to be killed at a fault point, if the target lets it crash."""
        if point is not None and self._legs.can_restart(server):
            yield Inject(point.at(server))

    def _follow_kill(self, leg: Leg) -> Instructions[bool]:
        """Go on after the carrier has been killed, and return whether the leg can be ended."""
        legs = self._legs
        if leg.kill is not None and leg.kill.pair:
            self._note_compaction()  # The kill may have come before the files could show it.
        if leg.stays_away:
            yield from legs.await_point()
            legs.let_carrier_leave()
            return True
        if not leg.writes_after_kill:
            # The carrier may have confirmed a write just before the kill, and lost it.
            yield Proceed(ANSWER_SECONDS, is_limit=True)
            return True
        yield from legs.await_point()
        if not (yield from legs.takes_write()):
            return False
        yield from self._write([FEW_WRITES])
        yield from self._remove_values()
        return True

    # ---- writes

    def _write(self, stretches: Sequence[Stretch]) -> Instructions[None]:
        """Fill the servers that are present, unless the carrier has just been killed."""
        legs = self._legs
        if self._is_carrier_down():
            return
        filled = yield from fill(legs, stretches)
        if filled.has_reached_point and not (filled.compactors or self._is_carrier_down()):
            # The point of an earlier leg has hit a companion, without which no write succeeds.
            yield from legs.await_point()
            if (yield from legs.takes_write()):
                filled = yield from fill(legs, stretches)
        if filled.compactors:
            self._note_compaction()
            if legs.carrier not in filled.compactors and not self._is_carrier_down():
                # A follower compacts with the next message. If that is a write, its log has a tail to keep.
                yield from fill(legs, [Stretch(1)])
            if not self._is_carrier_down():
                yield from self._run.work(SETTLING_SECONDS, self._is_carrier_down)

    def _remove_values(self) -> Instructions[None]:
        """The removals of one leg follow its compaction, and precede that of the next."""
        if not self._is_carrier_down():
            yield from self._legs.remove_values()

    def _note_compaction(self) -> None:
        self._has_compacted = True
        self._behind = [*self._legs.away]

    def _is_carrier_down(self) -> bool:
        faults = self._run.session.view.faults
        return is_under_way(fault for fault in faults if fault.nodes == (self._legs.carrier,))

    # ---- the end of a leg

    def _end_leg(self, leg: Leg) -> Instructions[bool]:
        """Test the carrier's copy. Return whether the servers have returned all data, and take writes."""
        legs = self._legs
        carrier = legs.carrier
        restarts = leg.end is not End.NOTHING and not self._is_carrier_down()
        has_restarted = self._is_carrier_down() or (restarts and legs.can_restart(carrier))
        if legs.has_failed():
            return False
        if legs.can_hand_on and legs.away:
            yield from legs.hand_on(
                restarts=restarts, prefers_cuts=leg.cuts_off, strands=leg.strands
            )
        else:
            yield from legs.restart([carrier] if restarts else [])
            legs.choose_carrier(self._run.draws.choice(legs.present))
        return (yield from self._check(has_restarted=has_restarted))

    def _check(self, *, has_restarted: bool) -> Instructions[bool]:
        """Read all data and make a write. Return whether both have succeeded, and note the rows they test.

        `has_restarted` says whether the carrier has had to load its copy from its files.
        """
        legs = self._legs
        tested = self._run.tested_guarantees
        readers = yield from legs.check()
        if self._has_compacted and has_restarted:
            tested.add(COMPACTION)  # The ending of the run reads all data in any case.
        if legs.has_removed and has_restarted:
            tested.add(REMOVALS)
        # Another leader might bring the data back, and so hide that this one has lost it.
        if legs.has_failed() or (legs.course.has_leader and legs.sees_loss()):
            return False
        if not (yield from legs.serve(WRITE)):
            return False
        if not readers and not legs.sees_loss():
            readers = yield from legs.check()
        # A write without those that are now away shows that the others have caught up.
        is_needed = legs.course.has_leader and legs.away
        returned = [server for server in self._behind if server in legs.present]
        if any(is_needed or server in readers for server in returned):
            tested.add(CATCH_UP)
        yield from legs.await_point()
        return not legs.has_failed()
