"""End a relay with legs in which one write or sync of the carrier fails.

A server may refuse the write, or stop. One that acknowledges it has a copy without it, which its peers would
soon repair. So the carrier restarts, and hands the data on without them.

These legs come last, since whatever follows an error that the target has not listed is only possible.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import cycle, product

from demi.core.clusters.guarantees import FAILED_WRITE, NO_FAILED_WRITES, RequiredTest
from demi.faults import kinds
from demi.faults.clusters.load import WRITE
from demi.faults.clusters.point_remarks import REACHED, has_remark
from demi.faults.clusters.points import (
    IO_ERROR,
    RISKY_PAIR,
    AtDiskCall,
    FailingCall,
)
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.relays.caller import FEW_WRITES
from demi.fuzzer.clusters.relays.legs import ANSWER_SECONDS, PATIENT_FAILOVERS, Course, Legs
from demi.fuzzer.clusters.relays.opening import SETTLING_SECONDS, FillPlan, fill
from demi.fuzzer.clusters.relays.rehearsal import read_calls
from demi.scheduler.clusters.ending import end_run
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed

IN_WRITE, IN_COMPACTION, IN_CATCH_UP = "a write", "a compaction", "a catch-up"
WATCHED_WRITES = 3
"""The calls that a server makes for most of so many writes are those of an ordinary write."""
MAX_FILES = 2
"""Only the first so many files of an ordinary write get an error, since the legs have to share them."""


class FailedWrites:
    """The failing legs of one relay."""

    _legs: Legs

    def __init__(self, run: ClusterRun, course: Course, plan: FillPlan, turn: int) -> None:
        """`turn` is the number of lower seeds with such legs. It selects the calls that fail."""
        self._run = run
        self._course = course
        self._plan = plan
        self._turn = turn
        self._tests: set[RequiredTest] = set()
        """The tests that the legs so far have made. They count only if the remaining legs pass too."""
        self._mark: object = None
        """The place in the run's log at which the latest point was set."""
        self._has_failed_call = False

    def follow(self) -> Instructions[None]:
        run = self._run
        # The earlier faults get their verdict first, so that their failures are not blamed on an error.
        if run.session.has_gone_past_violation or not (yield from end_run(run.executor)):
            return
        legs = self._legs = Legs(run, self._course)
        has_passed = (
            (yield from legs.begin())
            and (yield from self._fail_ordinary_writes())
            and (yield from self._fail_rare_writes())
        )
        if has_passed and self._has_failed_call:
            run.tests_made |= self._tests
            run.tested_guarantees.add(FAILED_WRITE)
        yield from legs.finish()
        yield from run.recover()

    # ---- ordinary writes

    def _find_server(self, *, is_leader: bool) -> str:
        """Return the present server that has taken the latest write, or another one if there is any."""
        legs = self._legs
        ranked = sorted(legs.present, key=lambda server: server != legs.caller.server)
        return ranked[0 if is_leader else -1]

    def _fail_ordinary_writes(self) -> Instructions[bool]:
        legs = self._legs
        roles = [False, True] if len(legs.present) > 1 else [True]
        calls = yield from self._watch_ordinary_writes(roles)
        if not any(calls.values()):
            if not legs.has_failed():
                self._run.left_out[NO_FAILED_WRITES] = "no server writes a file for each write"
            return not legs.has_failed()
        planned: list[tuple[bool, FailingCall, bool]] = []
        # Later writes repair a file that is written as a whole, but are lost behind half a record.
        files = {role: cycle(_choose_files(calls[role], self._turn)) for role in roles}
        for writes_more, role in product((False, True), roles):
            if call := next(files[role], None):
                planned.append((role, call, writes_more))
        role = roles[self._turn % len(roles)]
        syncs = [call for call in calls[role] if call.is_sync]
        planned += [(role, call, True) for call in syncs[:1]]
        for is_leader, call, writes_more in planned:
            legs.choose_carrier(self._find_server(is_leader=is_leader))
            if not (yield from self._set_point(call, legs.carrier)):
                continue
            self._run.tests_required.add(_name_test(call, IN_WRITE))
            yield from legs.caller.fill(FEW_WRITES)
            self._note_test(call, IN_WRITE)
            yield from self._go_on(writes_more)
            yield from self._hand_on()
            if not (yield from self._check()):
                return False
        return True

    def _watch_ordinary_writes(
        self, roles: Sequence[bool]
    ) -> Instructions[dict[bool, list[FailingCall]]]:
        """Return the calls that a follower and a leader make for a write."""
        legs = self._legs
        servers = {role: self._find_server(is_leader=role) for role in roles}
        mark = self._run.session.log.entry
        for server in servers.values():
            yield Inject(AtDiskCall(RISKY_PAIR, only_lists=True).at(server))
        for _ in range(WATCHED_WRITES):
            if not (yield from legs.takes_write()):
                break
            yield Proceed(ANSWER_SECONDS, is_limit=True)
        counts = {role: Counter(read_calls(self._run, servers[role], mark)) for role in roles}
        return {
            role: [call for call, count in counts[role].items() if 2 * count > WATCHED_WRITES]
            for role in roles
        }

    # ---- a compaction and a catch-up

    def _fail_rare_writes(self) -> Instructions[bool]:
        """Each of these legs needs a compaction of its own, since a failed one leaves no snapshot to send."""
        pairs = self._plan.pairs
        compacting = self._list_allowed(pairs.compacting_writes, IN_COMPACTION)
        received = pairs.catching_up_writes if self._legs.away else ()
        catching_up = self._list_allowed(received, IN_CATCH_UP)
        turn = self._turn
        if compacting and catching_up and not self._plan.spare_compactions:
            turn, is_odd = divmod(turn, 2)
            (compacting if is_odd else catching_up).clear()
        if compacting and not (yield from self._fail_compaction(_pick(compacting, turn))):
            return False
        if catching_up and self._legs.away:
            return (yield from self._fail_catch_up(_pick(catching_up, turn)))
        return True

    def _list_allowed(self, calls: Sequence[FailingCall], occasion: str) -> list[FailingCall]:
        """Return those of some calls that can get an error, and require that each does in some relay."""
        allowed = [call for call in calls if self._find_point(call, self._legs.carrier)]
        self._run.tests_required.update(_name_test(call, occasion) for call in allowed)
        return allowed

    def _compact(self) -> Instructions[None]:
        legs = self._legs
        if (yield from fill(legs, self._plan.period)).compactors:
            yield from self._run.work(SETTLING_SECONDS, self._has_met_error)
            if not self._has_met_error():  # A follower compacts with the next message.
                yield from legs.caller.fill(FEW_WRITES)

    def _fail_compaction(self, call: FailingCall) -> Instructions[bool]:
        legs = self._legs
        if legs.can_hand_on:
            legs.choose_carrier(self._find_server(is_leader=self._turn % 2 == 1))
        else:
            legs.choose_carrier(self._plan.pairs.victim or self._plan.compactor)
        yield from self._set_point(call, legs.carrier)
        yield from self._compact()
        self._note_test(call, IN_COMPACTION)
        yield from self._go_on(writes_more=False)
        yield from self._hand_on()
        return (yield from self._check())

    def _fail_catch_up(self, call: FailingCall) -> Instructions[bool]:
        """Fail a write of a server that returns after a compaction, and then let that server carry."""
        legs = self._legs
        returning = legs.away[0]
        yield from self._set_point(call, returning)
        yield from self._compact()
        if legs.has_failed():
            return False
        yield from self._hand_on(restarts=False)
        # That server may rightly refuse all work after its error, so this write need not succeed.
        seconds = PATIENT_FAILOVERS * legs.course.failover_seconds
        yield from legs.caller.serve(WRITE, legs.list_callees(), seconds)
        yield from self._run.work(SETTLING_SECONDS, self._has_met_error)
        self._note_test(call, IN_CATCH_UP)
        legs.choose_carrier(returning)
        yield from self._hand_on()
        return (yield from self._check())

    # ---- what all legs share

    def _find_point(self, call: FailingCall, server: str) -> AtDiskCall | None:
        """Return the point for a call, with an error that the target allows."""
        declared = self._course.declared
        if declared.assumes_faults:
            return call.to_point(assumed=True)
        if call.effect != IO_ERROR and declared.find(kinds.DISK_FULL, server):
            return call.to_point()
        if declared.find(kinds.DISK_ERROR, server):
            return call._replace(effect=IO_ERROR).to_point()
        return None

    def _set_point(self, call: FailingCall, server: str) -> Instructions[bool]:
        point = self._find_point(call, server)
        if point is None or not self._legs.can_restart(server):
            return False
        self._mark = self._run.session.log.entry
        return (yield Inject(point.at(server)))

    def _has_met_error(self) -> bool:
        _, _, output = self._run.session.log.read_since(self._mark)
        return any(has_remark(lines, REACHED) for _, lines, _ in output)

    def _note_test(self, call: FailingCall, occasion: str) -> None:
        """A call that has not come again may never do so. The search says that, and does not wait for it."""
        self._tests.add(_name_test(call, occasion))
        if self._has_met_error():
            self._has_failed_call = True
        elif not self._legs.has_failed():
            self._run.left_out[f"an error in `{call.pattern}`"] = f"it did not recur in {occasion}"

    def _go_on(self, writes_more: bool) -> Instructions[None]:
        """Let the carrier answer the write that has failed, and perhaps take further ones."""
        yield Proceed(ANSWER_SECONDS, is_limit=True)
        if writes_more and not self._legs.has_failed():
            yield from self._legs.caller.fill(FEW_WRITES)

    def _hand_on(self, *, restarts: bool = True) -> Instructions[None]:
        legs = self._legs
        if legs.has_failed():
            return
        if legs.can_hand_on and legs.away:
            yield from legs.hand_on(restarts=restarts, prefers_cuts=False)
        else:
            yield from legs.restart([legs.carrier] if restarts else [])

    def _check(self) -> Instructions[bool]:
        """Return whether the servers return all data, and take a write."""
        legs = self._legs
        if legs.has_failed():
            return False
        yield from legs.check()
        # Another leader might bring the data back, and so hide that this one has lost it.
        if legs.course.has_leader and legs.sees_loss():
            return False
        return (yield from legs.takes_write())


def _name_test(call: FailingCall, occasion: str) -> RequiredTest:
    return RequiredTest(FAILED_WRITE, f"let `{call.pattern}` fail in {occasion}")


def _pick(calls: Sequence[FailingCall], turn: int) -> FailingCall:
    return calls[turn % len(calls)]


def _choose_files(calls: Sequence[FailingCall], turn: int) -> list[FailingCall]:
    """Return the writes that get errors, beginning with the one whose turn it is.

    If a server syncs some of its files, the others are unlikely to hold its data.
    """
    synced = {call.file for call in calls if call.is_sync}
    writes = [call for call in calls if not call.is_sync]
    chosen = ([call for call in writes if call.file in synced] or writes)[:MAX_FILES]
    first = turn % max(1, len(chosen))
    return [*chosen[first:], *chosen[:first]]
