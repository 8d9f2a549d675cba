"""Watch the first compactions and a catch-up, and list the moments at which a relay will kill a server.

With that list, no compaction is spent on a kill that cannot come, and a search knows when it has tried all.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from demi.faults.clusters.load import WRITE
from demi.faults.clusters.points import (
    COULD_FAIL,
    ENDS_DRAFT,
    IN_ONE_STEP,
    IN_TWO_STEPS,
    RISKY_PAIR,
    AtDiskCall,
    FailingCall,
)
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.relays.caller import FEW_WRITES, Stretch
from demi.fuzzer.clusters.relays.legs import PATIENT_FAILOVERS, Legs
from demi.fuzzer.clusters.relays.opening import SETTLING_SECONDS, FillPlan, Pair, RiskyPairs, fill
from demi.scheduler.clusters.instructions import Inject, Instructions

MAX_PAIRS = 6
"""Only the first so many pairs of each list get a kill of their own, since each costs about one run."""
MAX_STEPS_WITH_PAIR = 2
"""A pair that comes in more steps belongs to ordinary writes."""
MAX_WRITES = 2
"""Only the first so many writes of a compaction or a catch-up get an error, since each needs a relay."""


class Rehearsal:
    """The end of a pilot's run, which has made the shared part of a plan."""

    def __init__(self, plan: FillPlan) -> None:
        self._plan = plan
        self.pairs = RiskyPairs()

    def follow(self, legs: Legs) -> Instructions[None]:
        run = legs.run
        watched = [*filter(legs.can_restart, (*legs.present, *legs.away))]
        if not watched:
            return
        for server in watched:
            yield Inject(AtDiskCall(RISKY_PAIR, only_lists=True).at(server))
        yield from _compact(legs, self._plan.rest)
        # A follower may hold a write that it has confirmed but not applied, so it has more to lose than a
        # leader. A backup gets everything back from its primary, so it has less.
        for server in reversed(legs.present) if legs.can_hand_on else legs.present:
            of_victim = _read_pairs(legs, server)
            if compacting := list_compacting_pairs(of_victim):
                self.pairs = RiskyPairs(server, compacting)
                break
        victim = self.pairs.victim or self._plan.compactor
        counts = Counter(read_calls(run, victim))
        routine = {call.pattern for call, count in counts.items() if count > MAX_STEPS_WITH_PAIR}
        writes = _list_rare_writes([*counts], routine)
        drafting = list_compacting_pairs(_read_drafts(run, victim))[:1]
        self.pairs = self.pairs._replace(compacting_writes=writes[:MAX_WRITES], drafting=drafting)
        if self._plan.spare_compactions:
            earlier = len(_read_pairs(legs, victim))
            yield from _compact(legs, self._plan.period)
            again = list_compacting_pairs(_read_pairs(legs, victim)[earlier:])
            self.pairs = self.pairs._replace(compacting_again=again)
        if not legs.away:
            return
        returning = legs.away[0]
        if legs.can_hand_on:
            yield from legs.hand_on(restarts=False, prefers_cuts=False)
        else:
            yield from legs.restart([])
        # A server that never catches up is left to the relays, which wait for it as long as they must.
        seconds = PATIENT_FAILOVERS * legs.course.failover_seconds
        yield from legs.caller.serve(WRITE, legs.list_callees(), seconds)
        yield from run.work(SETTLING_SECONDS)
        catching_up = list_catching_up_pairs(_read_pairs(legs, returning), of_victim)
        # The first writes belong to its start and to an election, unless a compaction makes them too.
        own = _list_rare_writes(read_calls(run, returning), routine)
        received = [*(call for call in writes if call in own), *reversed(own)]
        self.pairs = self.pairs._replace(
            catching_up=catching_up, catching_up_writes=(*dict.fromkeys(received),)[:MAX_WRITES]
        )


def _compact(legs: Legs, stretches: Sequence[Stretch]) -> Instructions[None]:
    yield from fill(legs, stretches)
    yield from legs.run.work(SETTLING_SECONDS)
    yield from fill(legs, [FEW_WRITES])


def _read_lines(run: ClusterRun, server: str, mark: object = None) -> Iterator[str]:
    index = run.world.names.index(server)
    _, _, output = run.session.log.read_since(mark)
    return (line for node, lines, _ in output if node == index for line in lines)


def read_calls(run: ClusterRun, server: str, mark: object = None) -> list[FailingCall]:
    """Return the writes and syncs that a server's point has listed since a mark of the log, once a step."""
    lines = _read_lines(run, server, mark)
    return [FailingCall.from_line(line) for line in lines if line.startswith(COULD_FAIL)]


def _list_rare_writes(calls: Sequence[FailingCall], routine: set[str]) -> tuple[FailingCall, ...]:
    """Return the writes that are not routine, first those whose files the server syncs."""
    synced = {call.file for call in calls if call.is_sync}
    rare = (call for call in dict.fromkeys(calls) if not (call.is_sync or call.pattern in routine))
    return tuple(sorted(rare, key=lambda call: call.file not in synced))


def _read_pairs(legs: Legs, server: str) -> list[Pair]:
    lines = _read_lines(legs.run, server)
    return [
        Pair(line.removeprefix(beginning), beginning == IN_ONE_STEP)
        for line in lines
        for beginning in (IN_ONE_STEP, IN_TWO_STEPS)
        if line.startswith(beginning)
    ]


def _read_drafts(run: ClusterRun, server: str) -> list[Pair]:
    lines = (line for line in _read_lines(run, server) if line.startswith(ENDS_DRAFT))
    return [Pair(line.removeprefix(ENDS_DRAFT), True) for line in lines]


def _is_routine(pair: Pair, seen: Sequence[Pair]) -> bool:
    """Return whether a point at this pair would be reached in ordinary writes."""
    alike = (other for other in seen if other.is_in_one_step or not pair.is_in_one_step)
    return sum(other.text == pair.text for other in alike) > MAX_STEPS_WITH_PAIR


def list_compacting_pairs(seen: Sequence[Pair]) -> tuple[Pair, ...]:
    """Return the pairs of a compaction, among those of a server that has also taken ordinary writes."""
    rare = [pair for pair in dict.fromkeys(seen) if not _is_routine(pair, seen)]
    if rare and not rare[-1].is_in_one_step:
        rare.pop()  # The compaction is over by then, so this kill would be an ordinary restart.
    return tuple(rare[:MAX_PAIRS])


def list_catching_up_pairs(seen: Sequence[Pair], of_victim: Sequence[Pair]) -> tuple[Pair, ...]:
    """Return the pairs of a server's start and catch-up. Its elections add many that span two steps."""
    compacting = list_compacting_pairs(of_victim)
    telling = (pair for pair in dict.fromkeys(seen) if pair.is_in_one_step or pair in compacting)
    return tuple(pair for pair in telling if not _is_routine(pair, of_victim))[:MAX_PAIRS]
