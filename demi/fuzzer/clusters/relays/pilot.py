"""Find out after how many writes the servers compact their files.

The pilot has a fixed seed, so its result depends only on the target and its settings. It is also the first
execution of what all relays share, and leaves the checkpoints from which they continue.

A long fill costs as much as many runs. So a search begins with a short one, and later has it continued.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from enum import Enum
from weakref import WeakKeyDictionary

from demi.core.branching import ALL_INPUTS, count_system_calls, mark_branch_point
from demi.core.clusters.effects import INSERTS, TRANSACTS
from demi.core.errors import DemiError
from demi.core.events import Program
from demi.core.invariant import CRASH
from demi.core.phase import in_phase
from demi.core.target import Profile
from demi.core.world import World
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.conclusion import MAX_STEPS
from demi.fuzzer.clusters.going_on import ContinuingSession
from demi.fuzzer.clusters.relays.caller import Filled, Stretch
from demi.fuzzer.clusters.relays.legs import Course
from demi.fuzzer.clusters.relays.opening import ENDS_IN_FAILURE, FillPlan, fill, open_relay
from demi.fuzzer.clusters.relays.rehearsal import Rehearsal
from demi.fuzzer.clusters.relays.write_size import WriteSize
from demi.fuzzer.clusters.strategy import ClusterStrategy, follow_prefix
from demi.fuzzer.hangs import session_with_hang_limit
from demi.fuzzer.warm_up import execute_from_start, keeping_start_rule, start_of
from demi.scheduler.clusters.instructions import Instructions
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer, combine_observers

STRETCHES = (
    Stretch(150),
    Stretch(12, 1.0),
    Stretch(950),
    Stretch(20, 1.0),
    *[Stretch(1_100)] * 10,
    Stretch(60, 5.0),
)
"""Libraries ship with thresholds of 100, 1,000, 8,192 and 10,000 entries. Some keep 10,240 entries behind a
snapshot, and look at their threshold only every two to four minutes."""
_WITHOUT_CHECKPOINT = {5, 6, 7, 8, 9, 11, 13}
"""After so many stretches no common threshold is near, and a checkpoint would cost as much as a stretch."""
MOST_WRITES = sum(stretch.writes for stretch in STRETCHES)


class Length(Enum):
    """How many of the `STRETCHES` a fill may have."""

    SHORT = 2
    MEDIUM = 4
    LONG = len(STRETCHES)


MAX_SYSTEM_CALLS = 3_000_000
"""No further stretch begins after so many, which take two or three CPU minutes."""
MAX_WRITTEN_BYTES = 64 << 20
"""No stretch begins that would take a fill beyond this. A server may read all of it at each start."""
QUICK_MARGIN = 48
SLOW_MARGIN = 5
"""The shared part ends so many writes before the compaction. Its last reads may be entries of the log too."""
FAILED_WRITES = "then the writes failed"
FAILED_READS = "then the reads failed or lacked values, perhaps since they return only so many"
TOO_COSTLY = "more would take too long"
TOO_LARGE = "more would take too long with such large values"

_plans = WeakKeyDictionary[World, dict[Length, FillPlan]]()


class _Flight:
    """One run of the pilot.

    Attributes:
        done: The stretches after which all data was read back.
        inputs: How many inputs and faults there were before the first stretch, and after each of those.
        last: How the stretch after them has ended.
        has_error: Whether a violation or an error has ended the run.
    """

    def __init__(
        self,
        course: Course,
        stretches: Sequence[Stretch],
        known: int,
        rehearsal: Rehearsal | None,
        size: WriteSize,
    ) -> None:
        """Earlier flights have left checkpoints after the first `known` stretches."""
        self._rehearsal = rehearsal
        self._course = course
        self._stretches = stretches
        self._known = known
        self._size = size
        self.done: list[Stretch] = []
        self.inputs: list[int] = []
        self.last = Filled()
        self.obstacle = ""
        self.has_error = False
        self.has_crash = False

    def follow(self, run: ClusterRun) -> Instructions[None]:
        assert isinstance(run.session, ContinuingSession)
        legs, is_served = yield from open_relay(run, self._course)
        self.obstacle = "" if is_served else FAILED_WRITES
        write_bytes = self._size.mean_bytes
        while not self.obstacle:
            self.inputs.append(len(run.session.injected))
            is_last = len(self.done) == len(self._stretches)
            if is_last or (
                len(self.done) >= self._known and len(self.done) not in _WITHOUT_CHECKPOINT
            ):
                mark_branch_point(run.world)
            if is_last:
                if self._rehearsal is not None:
                    yield from self._rehearsal.follow(legs)
                return
            if count_system_calls(run.world) > MAX_SYSTEM_CALLS:
                self.obstacle = TOO_COSTLY
                return
            stretch = self._stretches[len(self.done)]
            if write_bytes * sum(one.writes for one in (*self.done, stretch)) > MAX_WRITTEN_BYTES:
                self.obstacle = TOO_LARGE
                return
            self.last = yield from fill(legs, [stretch])
            if self.last.compactors:
                return
            if self.last.writes < stretch.writes:
                self.obstacle = FAILED_WRITES
            elif not self.last.is_read_back or legs.sees_loss():
                self.obstacle = FAILED_READS
            else:
                self.done.append(stretch)


class Pilot:
    """Plans the fills of one search. `observer` sees its runs."""

    def __init__(
        self, subject: Subject, profile: Profile, course: Course, observer: Observer | None
    ) -> None:
        self._subject = subject
        self._profile = replace(profile, postfix=())
        self._course = course
        self._observer = observer

    def plan_fill(self, length: Length) -> FillPlan:
        """Return the plan for a fill of at most some length. The first call for each makes its runs."""
        plans = _plans.setdefault(self._subject.world, {})
        earlier = None
        for one in Length:
            if one not in plans:
                is_final = earlier is not None and (earlier.compactor or earlier.obstacle)
                plans[one] = earlier if earlier and is_final else self._explore(one, earlier)
            if one is length:
                break
            earlier = plans[one]
        return plans[length]

    def _explore(self, length: Length, earlier: FillPlan | None) -> FillPlan:
        stretches = STRETCHES[: length.value]
        flight = self._fly(stretches, len(earlier.shared) if earlier else 0)
        done = tuple(flight.done)
        writes = sum(stretch.writes for stretch in done)
        plan = FillPlan(done, (), flight.inputs[-1] if flight.inputs else 0, writes)
        if flight.has_error and (flight.has_crash or not self._do_reads_grow()):
            # The relays repeat this run, and report its failure.
            failing = stretches[: len(done) + 1]
            return plan._replace(shared=failing, inputs=ALL_INPUTS, obstacle=ENDS_IN_FAILURE)
        if flight.has_error or not flight.last.compactors:
            return plan._replace(obstacle=FAILED_READS if flight.has_error else flight.obstacle)
        plan = self._approach_compaction(plan, flight.last)
        if not plan.compactor:
            return plan
        rehearsal = Rehearsal(plan)
        self._fly(plan.shared, len(plan.shared), rehearsal)
        return plan._replace(pairs=rehearsal.pairs)

    def _do_reads_grow(self) -> bool:
        """Such a read may outgrow a buffer or a page of the user's client, which is no fault of a server."""
        clients = self._profile.steady_clients
        assert clients is not None
        effects = (clients.effects.find(name) for name, _ in clients.operations)
        return any(effect in (INSERTS, TRANSACTS) for effect in effects)

    def _approach_compaction(self, before: FillPlan, last: Filled) -> FillPlan:
        """Return a plan whose shared part includes most of the stretch that has ended in a compaction."""
        stretch, *later = STRETCHES[len(before.shared) :]
        plan = before._replace(
            rest=(stretch, *later[:1]),
            writes=before.writes + last.writes,
            compactor=last.compactors[0],
        )
        margin = SLOW_MARGIN if stretch.pause else QUICK_MARGIN
        if last.writes < 2 * margin:
            return plan
        shared = *before.shared, stretch._replace(writes=last.writes - margin)
        flight = self._fly(shared, len(shared))
        if len(flight.done) == len(shared):
            return plan._replace(shared=shared, inputs=flight.inputs[-1])
        if flight.obstacle == FAILED_READS and self._do_reads_grow():
            return before._replace(obstacle=FAILED_READS)
        return plan  # A timer has brought the compaction forward.

    def _fly(
        self, stretches: Sequence[Stretch], known: int, rehearsal: Rehearsal | None = None
    ) -> _Flight:
        subject = self._subject
        profile = self._profile
        assert profile.steady_clients is not None
        plain = session_with_hang_limit(subject, 0)
        session = ContinuingSession(
            plain, profile.steady_clients, subject.config, goes_past_all=False, limit=0
        )
        start = start_of(subject, self._observer).with_shared_inputs(ALL_INPUTS)
        size = WriteSize(subject.world)
        flight = _Flight(self._course, stretches, known, rehearsal, size)
        opening = follow_prefix(subject.target, profile, start.prefix_items)
        strategy = ClusterStrategy(session, subject.target, profile, opening, flight.follow)
        most = sum(stretch.writes for stretch in stretches)
        phase = f"making up to {most:,} writes, until a server compacts its files"
        if rehearsal is not None:
            phase = "watching how the servers compact their files"
        with keeping_start_rule(subject.world), in_phase(phase):
            try:
                violation = execute_from_start(
                    subject,
                    start,
                    strategy,
                    session,
                    program=Program(),
                    steps=MAX_STEPS,
                    observer=combine_observers(self._observer, size),
                ).violation
            except DemiError:  # A relay that meets it reports it with its seed.
                flight.has_error = True
                return flight
        flight.has_error = violation is not None
        flight.has_crash = violation is not None and violation.invariant == CRASH
        return flight
